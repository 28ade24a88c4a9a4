"""How commands work with several databases. With one database, nothing here asks anything."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from django.db import connections

from fencewatch.compat import variables
from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db import shards
from fencewatch.workitems.maintenance.per_shard import selected
from fencewatch.workitems.management.terminal import PlainCommand


@contextlib.contextmanager
def decided(warn: Callable[[str], Any], *, role: str = "owner", where: str = shards.MAIN) -> Iterator[None]:
    """Make a change in main, and then carry it to the other databases. `warn` is told which ones it has not reached."""
    with shards.on_shard(where):
        yield
        if role in connections.settings and (faults := metadata_sync.sync(role=role)):
            warn(metadata_sync.not_yet(faults))


class MainShardCommand(PlainCommand):
    """A command about something that is the same in all databases."""

    role = "owner"

    def execute(self, *args: Any, **options: Any) -> Any:
        """Run the command in main, whatever FENCEWATCH_IN says. A list is read where the process is."""
        if "list" in (options.get("verb"), options.get("what")) or options.get("check"):
            return super().execute(*args, **options)
        with decided(self._warn, role=self.role, where=self.database_for(options)):
            return super().execute(*args, **options)

    def database_for(self, options: dict[str, Any]) -> str:
        """The database in which the change is made."""
        return shards.MAIN

    def _warn(self, text: str) -> None:
        self.stderr.write(text)  # `execute` replaces the stream


def give_up_owner() -> None:
    """Forget the owner's address in every database, before a process runs for long."""
    for alias in [alias for alias in connections.settings if alias.partition("@")[0] == "owner"]:
        connections[alias].close()
        del connections[alias], connections.settings[alias]
    variables.drop("FENCEWATCH_OWNER_DATABASE_URL")


def usable() -> tuple[list[str], dict[str, str]]:
    """Those of the chosen databases that can be used, and the courier's fault for each of the others."""
    if len(selected()) == 1 or "owner" not in connections.settings:
        return [shards.current_shard()], {}
    states, faults = metadata_sync.survey()
    return list(states), faults

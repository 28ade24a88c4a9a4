"""Helpers for commands on a sharded installation. Without sharding they run no extra queries."""

import contextlib
from collections.abc import Callable, Iterator
from typing import Any

from django.db import connections

from fencewatch.compat import variables
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import metadata_sync
from fencewatch.workitems.maintenance.per_shard import selected
from fencewatch.workitems.management.terminal import PlainCommand


@contextlib.contextmanager
def decided(warn: Callable[[str], Any], *, role: str = "owner", where: str = shards.MAIN) -> Iterator[None]:
    """Run a `with` block on the shard `where`, then sync metadata to the others. Call `warn` if a sync fails."""
    with shards.on_shard(where):
        yield
        if role in connections.settings and (faults := metadata_sync.sync(role=role)):
            warn(metadata_sync.not_yet(faults))


class MainShardCommand(PlainCommand):
    """Base class of commands that change metadata shared by all shards, such as job types and users' roles."""

    role = "owner"

    def execute(self, *args: Any, **options: Any) -> Any:
        """Run the command on the shard `main`, then sync the others. `list` and `--check` run on the selected shard."""
        if "list" in (options.get("verb"), options.get("what")) or options.get("check"):
            return super().execute(*args, **options)
        with decided(self._warn, role=self.role, where=self.database_for(options)):
            return super().execute(*args, **options)

    def database_for(self, options: dict[str, Any]) -> str:
        """Return the shard on which this command makes its change. That is `main`, unless a subclass overrides this."""
        return shards.MAIN

    def _warn(self, text: str) -> None:
        self.stderr.write(text)  # `execute` replaces the stream


def give_up_owner() -> None:
    """Close and forget the owner role's connections and URL, so that a long-running process cannot use them."""
    for alias in [alias for alias in connections.settings if alias.partition("@")[0] == "owner"]:
        connections[alias].close()
        del connections[alias], connections.settings[alias]
    variables.drop("FENCEWATCH_OWNER_DATABASE_URL")


def usable() -> tuple[list[str], dict[str, str]]:
    """Return the usable shards among those that this command runs on, and an error code for each of the others."""
    if len(selected()) == 1 or "owner" not in connections.settings:
        return [shards.current_shard()], {}
    states, faults = metadata_sync.survey()
    return list(states), faults

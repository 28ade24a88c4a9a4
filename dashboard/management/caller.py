"""The person who calls a command, and the databases in which the command looks for that person."""

from collections.abc import Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path

from django.core.management.base import CommandError

from fencewatch.dashboard.management.token_owner import person_of
from fencewatch.dashboard.people.access import Person, TooSlow, operator_context
from fencewatch.workitems.cluster.sharding import metadata_sync
from fencewatch.workitems.db import shards
from fencewatch.workitems.errors import RightsExpired
from fencewatch.workitems.maintenance.per_shard import selected
from fencewatch.workitems.models import ItemKey, Tenant
from fencewatch.workitems.queries import find, lists
from fencewatch.workitems.queries.overview import Filters


class Caller:
    """The owner of the token. With several databases, each first gets the newest rights. Raises: CommandError."""

    def __init__(self, token_file: Path | None) -> None:
        faults = metadata_sync.sync(role="accounts")
        self._faults = {name: fault for name, fault in faults.items() if name in selected() and fault != "suspended"}
        self._databases = [name for name in selected() if name not in self._faults]
        if not self._databases:
            raise CommandError(metadata_sync.about(self._faults))
        with shards.on_shard(self._databases[0]):
            self._user = person_of(token_file)

    @contextmanager
    def context(self, *, writes: bool = False) -> Iterator[Person]:
        """The person's context in the database in which this thread is. Raises: CommandError."""
        try:
            with operator_context(self._user.pk, username=self._user.get_username(), writes=writes) as person:
                yield person
        except RightsExpired as error:
            raise CommandError(metadata_sync.about({shards.current_shard(): "expired"})) from error

    def query_each[Found](self, reads: Callable[[Person], Found]) -> dict[str, Found]:
        """What `reads` returns in each database that answers. Raises: CommandError."""

        def read() -> list[Found]:
            try:
                with operator_context(self._user.pk, username=self._user.get_username()) as person:
                    return [reads(person)]
            except TooSlow as error:
                raise CommandError(str(error)) from None
            except RightsExpired:
                return []

        if len(selected()) == 1:
            answers = shards.ShardResults({shards.current_shard(): read()}, {})
        else:
            answers = shards.query_each(read, seconds=metadata_sync.SECONDS, among=self._databases)
        self._faults |= {**answers.missing, **{name: "expired" for name, one in answers.found.items() if not one}}
        if not any(answers.found.values()):
            raise CommandError(metadata_sync.about(self._faults))
        return {name: one[0] for name, one in answers.found.items() if one}

    def require_all(self, otherwise: str) -> None:
        """Raises: CommandError, which begins with this sentence, if a database is missing."""
        if self._faults:
            raise CommandError(f"{otherwise} {metadata_sync.about(self._faults)}")

    def where(self, has: Callable[[Person], object]) -> AbstractContextManager[None]:
        """Go into the database that has a thing. If none has it, any of them can say so. Raises: CommandError."""
        found = self._having(has)
        if not found:
            self.require_all("It may be in a database that is missing.")
        return shards.on_shard((found or self._databases)[0])

    def where_items(self, filters: Filters) -> AbstractContextManager[None]:
        """Go into the only database that has such items. Raises: CommandError."""
        found = self._having(lambda person: next(lists.digests(person.scope, filters, most=1, step=1), None))
        self.require_all("Not all items can be seen. To go on in one database, name it with `fencewatch --in NAME …`.")
        if len(found) > 1:
            raise CommandError(
                f"such items are in {' and '.join(found)}. Run this once for each: `fencewatch --in {found[0]} …`."
            )
        return shards.on_shard((found or self._databases)[0])

    def _having(self, has: Callable[[Person], object]) -> list[str]:
        if len(selected()) == 1:
            return self._databases
        return [name for name, found in self.query_each(has).items() if found]


def has_tenant(digest: bytes) -> bool:
    """Whether the tenant lives in this database."""
    return Tenant.objects.for_tenants([digest]).filter(lives_in=None).exists()


def has_item(person: Person, digest: bytes) -> bool:
    """Whether the item is in this database, and is no copy that a move has made or left."""
    keys = ItemKey.objects.for_all().filter(op_digest=find.current(person.scope, digest) or digest)
    return any(has_tenant(bytes(key.tenant_digest)) for key in keys)

"""The user on whose behalf a page, an endpoint or a command reads and acts. One database is the case of one shard."""

from collections.abc import Callable, Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass, replace
from typing import Any

from django.core.exceptions import PermissionDenied
from django.db import InterfaceError, OperationalError

from fencewatch.dashboard.people import sources
from fencewatch.dashboard.people.access import Person, TooSlow, operator_context
from fencewatch.dashboard.people.tokens import Token
from fencewatch.dashboard.routing.access import Access
from fencewatch.dashboard.services import fan_out
from fencewatch.dashboard.services.fan_out import Parts, ShardState
from fencewatch.dashboard.services.ownership import Holds, Locator
from fencewatch.workitems.errors import RightsExpired
from fencewatch.workitems.features.cluster import availability, shards

NO_ROLE = "You have no role that sees work. Ask an administrator for one."


class NotAdmitted(PermissionDenied):
    """The user lacks the role that the route or command needs. `person` has its menu loaded."""

    def __init__(self, person: Person, needs: Access) -> None:
        super().__init__(NO_ROLE if needs is Access.STAFF else f"This is only for {needs.value}.")
        self.person, self.needs = person, needs


class ShardsMissing(Exception):
    """Nothing was done, because the object may be on a shard that does not answer. `faults` has each with its cause."""

    def __init__(self, faults: Mapping[str, str]) -> None:
        super().__init__(", ".join(faults))
        self.faults = dict(faults)


@dataclass(frozen=True, kw_only=True)
class Caller:
    """An authenticated user, with the means to open transactions as that user on the right shard, or on all."""

    user_id: int
    username: str = ""
    token: Token | None = None
    signed_in_at: float | None = None  # in epoch seconds, for job types that demand a recent sign-in
    access: Access = Access.STAFF
    tenant: bytes | None = None  # the only one of the user's tenants to see
    sharding: ShardState | None = None  # None: the current database is the only one
    seconds: float | None = None  # how long to wait for every shard; by default, only briefly once one has answered

    @property
    def missing(self) -> dict[str, str]:
        """The shards that have failed to answer, each with its cause."""
        return dict(sorted(self.sharding.missing.items())) if self.sharding else {}

    @property
    def shard_count(self) -> int:
        """The number of shards that `query_each` covers, reachable or not."""
        return len(shards.names()) if self.sharding and not self.sharding.only else 1

    @contextmanager
    def context(
        self, *, writes: bool = False, only_searches: bool = False, with_menu: bool = False
    ) -> Iterator[Person]:
        """Open the user's `operator_context` on the current shard. Raise NotAdmitted unless the roles meet `access`.

        A user without a role who `writes` is refused only after the commit: the database refuses every action of such a
        user itself, and audits that.
        """
        with operator_context(
            self.user_id,
            username=self.username,
            writes=writes,
            is_poll=not with_menu,
            token=self.token,
            tenant=self.tenant,
            only_searches=only_searches,
            signed_in_at=self.signed_in_at,
        ) as person:
            refusal = self._refusal(person)
            if not refusal or (writes and self.access is Access.STAFF):
                yield person
        if refusal:
            raise refusal

    @contextmanager
    def acting(self, locator: Locator | None = None) -> Iterator[Person]:
        """Open a writable context on the shard that `locator` finds."""
        with self.on_shard_of(locator), self.context(writes=True) as person:
            yield person

    def query_each[Found](
        self,
        reads: Callable[[Person], Found],
        *,
        writes: bool = False,
        only_searches: bool = False,
        use_replica: bool = False,
    ) -> Parts[Found]:
        """Call `reads` as the user on every shard, and return the results by shard. `missing` has the others.

        Raise RightsExpired, TooSlow or OperationalError if no shard answers.
        """

        def read() -> tuple[Found, Person]:
            return self._read(reads, writes=writes, only_searches=only_searches)

        if self.sharding is None or self.sharding.only:
            with self.context(writes=writes, only_searches=only_searches) as person:
                return {shards.shown_name(): reads(person)}
        if found := self._from_all((lambda: sources.reading(read)) if use_replica else read):
            return found
        causes = self.missing.values()
        if "expired" in causes:
            raise RightsExpired
        raise TooSlow if "slow" in causes else OperationalError("no database answers")

    def find_shard(self, locator: Locator) -> str | None:
        """Return the shard that holds an object, or any shard if none does. None if a missing shard may hold it."""
        found = self._from_all(
            lambda: replace(self, access=Access.SIGNED_IN)._read(locator),
            grace=shards.SHORT_GRACE_SECONDS,
            suffices=lambda one: one[0] is Holds.OWNER,
        )
        best = max(found, key=found.__getitem__, default="")
        return best if found.get(best) is Holds.OWNER or not self.missing else None

    @contextmanager
    def on_shard_of(self, locator: Locator | None) -> Iterator[None]:
        """Within the block, work only on the shard that holds an object. Raise ShardsMissing if that is unknown."""
        if locator is None or self.sharding is None or self.sharding.only:
            yield
            return
        name = self.find_shard(locator)
        if name is None:
            raise RightsExpired if set(self.missing.values()) == {"expired"} else ShardsMissing(self.missing)
        with self.on_shard(name):
            yield

    @contextmanager
    def on_shard(self, name: str) -> Iterator[None]:
        """Within the block, work only on the shard `name`, which is a key of the result of `query_each`."""
        if self.sharding is None or self.sharding.only:
            yield
            return
        self.sharding.only = name
        try:
            with shards.watched(name):
                yield
        except OperationalError, InterfaceError:
            availability.start_probe(name, lost_connection=True)
            raise
        finally:
            self.sharding.only = ""

    def _read[Found](self, reads: Callable[[Person], Found], **how: bool) -> tuple[Found, Person]:
        with self.context(**how) as person:
            found, _ = reads(person), person.requests_to_decide  # cached for `_from_all`
            return found, person

    def _from_all[Found](self, read: Callable[[], tuple[Found, Person]], **waiting: Any) -> Parts[Found]:
        sharding = self.sharding
        assert sharding is not None
        found = fan_out.query_shards(sharding, read, seconds=self.seconds, **waiting)
        sharding.to_decide = {name: person.requests_to_decide for name, (_, person) in found.items()}
        sharding.suspensions = {name: person.suspension for name, (_, person) in found.items() if person.suspension}
        return {name: part for name, (part, _) in found.items()}

    def _refusal(self, person: Person) -> NotAdmitted | None:
        match self.access:
            case Access.STAFF:
                is_admitted = bool(person.memberships)
            case Access.ADMINISTRATOR:
                is_admitted = person.menu.administers
            case Access.CONFIRMER:
                is_admitted = person.confirms_accounts
            case Access.ANYBODY | Access.TOKEN | Access.SIGNED_IN:
                is_admitted = True
        if is_admitted:
            return None
        _ = person.menu  # load it now, because the refusal's page is rendered after the context has ended
        return NotAdmitted(person, self.access)

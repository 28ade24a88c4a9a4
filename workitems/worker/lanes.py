"""The scheduler's records of the items, slots and connections that each job type and tenant has in a worker."""

from collections import deque
from collections.abc import Collection, Iterable
from dataclasses import dataclass, field
from itertools import chain

AHEAD_SECONDS = 0.2  # a quick job type prefetches the items for this long


@dataclass(eq=False, slots=True)
class Part:
    """One tenant's part in a lane. A slot that has items of several tenants counts for each."""

    tenant: str = field(repr=False)
    slots: int = 0
    connections: int = 0
    quick: int = 0  # items that have ended quickly since the lane last measured
    ahead: int = 0
    ended_at: float = 0.0


@dataclass(eq=False, slots=True)
class Lane[T]:
    """The state of one job type in a worker, whose claimed items are of the class T."""

    name: str
    prefetches: bool = True
    per_claim: int = 1_000  # items, at most
    per_slot: int = 1  # items that one call of the handler takes, at most
    uses_database: bool | None = None  # None: no run has shown it yet
    is_due: bool = False  # the queue has items for it
    priority: int = 0  # the highest of those
    due_tenants: Collection[str] = field(default=(), repr=False)  # whose they are, if that is known
    held: int = 0  # claims that wait, run, or wait for their last write
    waiting: deque[tuple[float, T, Part]] = field(default_factory=deque)  # each with the time of its claim
    waiting_of: dict[str, int] = field(default_factory=dict, repr=False)  # their number, by tenant
    parts: dict[str, Part] = field(default_factory=dict, repr=False)  # by tenant
    slots: set[Slot[T]] = field(default_factory=set)
    connections: int = 0
    spare: int = 0  # free slots that the last plan has kept for its claim
    hung: int = 0  # slots whose handlers run on beyond their lease
    asking: deque[Slot[T]] = field(default_factory=deque)  # slots that began without a connection, and need one
    turn: int = 0  # the number of its last start
    misses: int = 0
    missed_at: float = 0.0
    rests_until: float = 0.0
    starved_since: float | None = None
    starved_tenant: str | None = field(default=None, repr=False)  # None: all of them
    _measured_at: float = 0.0
    _ahead: int = 0

    def ahead(self, now: float) -> int:
        """Return how many items to prefetch: as many as have lately ended quickly in AHEAD_SECONDS."""
        if (seconds := now - self._measured_at) >= AHEAD_SECONDS:
            self._ahead = int(sum(part.quick for part in self.parts.values()) * AHEAD_SECONDS / seconds)
            self._measured_at = now
            for part in self.parts.values():
                part.ahead, part.quick = int(part.quick * AHEAD_SECONDS / seconds), 0
        return self._ahead if self.prefetches and not self.misses else 0

    def may_claim(self, now: float) -> bool:
        """Return whether the job type has due items, and does not rest."""
        return self.is_due and now >= self.rests_until

    def wanting(self, now: float) -> Iterable[str]:
        """Return the tenants that are known to have items to start, some of them twice."""
        return chain(self.waiting_of, self.due_tenants if self.may_claim(now) else ())

    def is_held_by(self, tenant: str) -> bool:
        """Return whether the job type has slots, and this tenant is in all of them."""
        return tenant in self.parts and self.parts[tenant].slots == len(self.slots) > 0

    def pop(self, most: int, barred: Collection[str] = ()) -> tuple[list[T], dict[Part, int]]:
        """Remove the first waiting items of tenants that are not `barred`. Return them, and how many each part has."""
        items: list[T] = []
        parts: dict[Part, int] = {}
        passed = []
        while self.waiting and len(items) < most:
            _, item, part = entry = self.waiting.popleft()
            if part.tenant in barred:
                passed.append(entry)
                continue
            items.append(item)
            parts[part] = parts.get(part, 0) + 1
            if left := self.waiting_of[part.tenant] - 1:
                self.waiting_of[part.tenant] = left
            else:
                del self.waiting_of[part.tenant]
        if passed:
            self.waiting.extendleft(reversed(passed))
        return items, parts


@dataclass(eq=False, slots=True)
class Slot[T]:
    """A slot in use, with the items of one call of a handler."""

    lane: Lane[T]
    items: list[T]
    parts: dict[Part, int]  # the number of each tenant's items
    started_at: float
    has_connection: bool = False
    is_hung: bool = False

    def set_connection(self, has_connection: bool) -> None:
        """Give the slot a connection or take it away, and count that for its job type and tenants."""
        change, self.has_connection = has_connection - self.has_connection, has_connection
        self.lane.connections += change
        for part in self.parts:
            part.connections += change

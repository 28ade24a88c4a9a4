"""The scheduler, which shares a worker's slots and connections among its job types, and decides what to claim.

It does no I/O, reads no clock and takes no lock. Its rules are in docs/internals/scheduler.md.
"""

from collections import deque
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import count
from typing import Literal

LOWER_EVERY = 10  # while several priorities wait, a lower one gets one in this many slots and turns
AHEAD_SECONDS = 0.2  # a quick job type prefetches the items for this long
QUICK_SECONDS = 0.5  # longer jobs do not count for that
GIVE_BACK_SECONDS = 1.0  # then a prefetched item goes back to the queue
MISSES = 10  # a job type rests after this many items in a row have met an outage of this worker
REST_SECONDS = 10.0

type Lack = Literal["slots", "connections"]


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
    held: int = 0  # claims that wait, run, or wait for their last write
    waiting: deque[tuple[float, T]] = field(default_factory=deque)  # each with the time of its claim
    slots: "set[Slot[T]]" = field(default_factory=set)
    connections: int = 0
    hung: int = 0  # slots whose handlers run on beyond their lease
    asking: "deque[Slot[T]]" = field(default_factory=deque)  # slots that began without a connection, and need one
    turn: int = 0  # the number of its last start
    misses: int = 0
    missed_at: float = 0.0
    rests_until: float = 0.0
    starved_since: float | None = None
    _quick: int = 0  # items that have ended quickly since `_measured_at`
    _measured_at: float = 0.0
    _ahead: int = 0

    def ahead(self, now: float) -> int:
        """Return how many items to prefetch: as many as have lately ended quickly in AHEAD_SECONDS."""
        if (seconds := now - self._measured_at) >= AHEAD_SECONDS:
            self._ahead, self._quick, self._measured_at = int(self._quick * AHEAD_SECONDS / seconds), 0, now
        return self._ahead if self.prefetches and not self.misses else 0

    def note_run(self, items: int, seconds: float) -> None:
        """Note that a call of the handler has ended."""
        if seconds < QUICK_SECONDS:
            self._quick += items

    def may_claim(self, now: float) -> bool:
        """Return whether the job type has due items, and does not rest."""
        return self.is_due and now >= self.rests_until


@dataclass(eq=False, slots=True)
class Slot[T]:
    """A slot in use, with the items of one call of a handler."""

    lane: Lane[T]
    items: list[T]
    started_at: float
    has_connection: bool
    is_hung: bool = False


@dataclass(slots=True)
class Plan[T]:
    """The scheduler's decisions."""

    starts: list[Slot[T]] = field(default_factory=list)
    connects: list[Slot[T]] = field(default_factory=list)  # these have asked for a connection, and now have it
    claims: list[tuple[Lane[T], int]] = field(default_factory=list)  # the most urgent first


class _Supply[T]:
    """The slots or the connections, with the number that each job type holds.

    Some are set aside, so that each job type can have one: all beyond a type's first come out of the rest.
    """

    def __init__(self, size: int, held: dict[Lane[T], int]) -> None:
        self.held = held
        total = sum(held.values())
        self._free = size - total
        self._shared = size - min(len(held), size // 2 + 1) - (total - sum(map(bool, held.values())))

    def room(self, lane: Lane[T]) -> int:
        return max(min(self._free, max(self._shared, 0) + (not self.held[lane])), 0)

    def take(self, lane: Lane[T], number: int) -> None:
        self._free -= number
        self._shared -= number - (not self.held[lane])
        self.held[lane] += number


class Scheduler[T]:
    """The owner of a worker's `slots` and `connections`. Tell it what has happened, and then call `plan`."""

    def __init__(self, lanes: Iterable[Lane[T]], *, slots: int, connections: int) -> None:
        self.lanes = {lane.name: lane for lane in lanes}
        self.slots, self.connections = slots, connections
        self._turns = count(1)
        self._contested = 0  # starts for which job types of different priorities have competed

    def note_due(self, priorities: Mapping[str, int]) -> None:
        """Note which job types have due items in the queue, each with its highest priority."""
        for name, lane in self.lanes.items():
            lane.is_due = name in priorities
            lane.priority = priorities.get(name, lane.priority)

    def add(self, lane: Lane[T], items: list[T], now: float) -> None:
        """Let newly claimed items wait for slots."""
        lane.held += len(items)
        lane.waiting.extend([(now, item) for item in items])

    def finish(self, slot: Slot[T], now: float) -> None:
        """Take back a slot and its connection."""
        lane = slot.lane
        lane.slots.remove(slot)
        lane.hung -= slot.is_hung
        lane.note_run(len(slot.items), now - slot.started_at)
        self.disconnect(slot)

    def end(self, lane: Lane[T], now: float, *, is_miss: bool) -> None:
        """Note that a claim has ended. `is_miss`: for an outage, which the type's other items would meet too."""
        lane.held -= 1
        lane.misses = lane.misses + 1 if is_miss else 0
        lane.missed_at = now
        if lane.misses >= MISSES:
            lane.rests_until = now + REST_SECONDS

    def ask(self, slot: Slot[T]) -> None:
        """Let a job that began without a connection wait for one. A plan's `connects` names it when it has one."""
        slot.lane.uses_database = True
        if slot not in slot.lane.asking:
            slot.lane.asking.append(slot)

    def disconnect(self, slot: Slot[T]) -> None:
        """Take back the connection of a slot, or its request for one."""
        slot.lane.connections -= slot.has_connection
        slot.has_connection = False
        if slot in slot.lane.asking:
            slot.lane.asking.remove(slot)

    def hang(self, slot: Slot[T]) -> None:
        """Note that a handler runs on beyond its lease. It keeps its slot and connection until it returns."""
        slot.lane.hung += not slot.is_hung
        slot.is_hung = True

    def take_waiting(self, *, claimed_before: float) -> list[T]:
        """Remove and return the items that have waited for a slot since that time."""
        items = []
        for lane in self.lanes.values():
            while lane.waiting and lane.waiting[0][0] <= claimed_before:
                items.append(lane.waiting.popleft()[1])
        return items

    def plan(self, now: float) -> Plan[T]:
        """Hand out what is free. Waiting items start in it, and the rest stays free for the claims of the plan."""
        plan: Plan[T] = Plan()
        slots, connections = self._supplies()
        for lane in self.lanes.values():
            while lane.asking and connections.room(lane):
                connections.take(lane, 1)
                plan.connects.append(slot := lane.asking.popleft())
                slot.has_connection = True
                lane.connections += 1
        wanting = [lane for lane in self.lanes.values() if lane.waiting or lane.may_claim(now)]
        highest = max((lane.priority for lane in wanting), default=0)
        wanting = self._in_turn(wanting, highest)
        self._divide(wanting, highest, slots, connections, now)
        is_contested = any(lane.priority < highest for lane in wanting)
        for lane in wanting:
            while lane.waiting and len(lane.slots) < slots.held[lane]:
                plan.starts.append(
                    self._start(lane, now, has_connection=lane.connections < connections.held.get(lane, 0))
                )
                self._contested += is_contested
            if items := self._to_claim(lane, slots.held[lane], now):
                plan.claims.append((lane, items))
        return plan

    def _supplies(self) -> tuple[_Supply[T], _Supply[T]]:
        lanes = self.lanes.values()
        connected = {lane: lane.connections for lane in lanes if lane.uses_database is not False or lane.connections}
        return _Supply(self.slots, {lane: len(lane.slots) for lane in lanes}), _Supply(self.connections, connected)

    def _in_turn(self, lanes: list[Lane[T]], highest: int) -> list[Lane[T]]:
        """Sort job types by priority, and then by their last start. Every tenth time, the lower priorities go first."""
        if self._contested % LOWER_EVERY == LOWER_EVERY - 1:
            return sorted(lanes, key=lambda lane: (lane.priority == highest, lane.turn))
        return sorted(lanes, key=lambda lane: (-lane.priority, lane.turn))

    def _divide(
        self, lanes: list[Lane[T]], highest: int, slots: _Supply[T], connections: _Supply[T], now: float
    ) -> None:
        """Give the free slots, step by step, to whichever job type holds the fewest for its priority."""

        def room(lane: Lane[T]) -> int:
            fits = slots.room(lane)
            if not lane.may_claim(now):  # it has no use for more than its waiting items
                fits = min(fits, len(lane.slots) + -(-len(lane.waiting) // lane.per_slot) - slots.held[lane])
            if lane.uses_database is False:
                return fits
            # Until a run has shown that the type needs a connection, one of its jobs may begin without.
            return min(fits, connections.room(lane) or int(lane.uses_database is None and not slots.held[lane]))

        def load(lane: Lane[T]) -> int:
            return slots.held[lane] * (1 if lane.priority == highest else LOWER_EVERY - 1)

        while lanes := [lane for lane in lanes if room(lane) > 0]:
            lane = min(lanes, key=load)
            step = room(lane) if len(lanes) == 1 else max(room(lane) // (4 * len(lanes)), 1)
            slots.take(lane, step)
            if lane.uses_database is not False and connections.room(lane):
                connections.take(lane, step)

    def _start(self, lane: Lane[T], now: float, *, has_connection: bool) -> Slot[T]:
        items = [lane.waiting.popleft()[1]]
        while lane.waiting and len(items) < lane.per_slot:
            items.append(lane.waiting.popleft()[1])
        lane.slots.add(slot := Slot(lane, items, now, has_connection))
        lane.connections += has_connection
        lane.turn, lane.starved_since = next(self._turns), None
        return slot

    def _to_claim(self, lane: Lane[T], slots: int, now: float) -> int:
        """Return how many items a job type that may use this many slots should claim now."""
        if not lane.may_claim(now) or slots == lane.hung:
            return 0
        if self.slots == 1:  # its claim counts as an attempt if the process ends, so nothing else may be under way
            return int(not any(one.held for one in self.lanes.values()))
        if now >= lane.missed_at + 2 * REST_SECONDS:  # a long job must not keep its type waiting for proof
            lane.misses = 0
        if lane.misses:
            return int(not lane.held)
        ahead = lane.ahead(now)
        room = slots - lane.hung + ahead - lane.held
        return min(room, lane.per_claim) if room >= max(ahead // 2, 1) else 0  # few large claims cost less

    def has_room_for_others(self) -> bool:
        """Return whether a job type that has no due items could start one."""
        slots, _ = self._supplies()
        return any(slots.room(lane) for lane in self.lanes.values() if not lane.is_due)

    def starved(self, now: float) -> dict[Lane[T], Lack]:
        """Return the job types that have work, but nothing that runs and no room. Each gets its `starved_since`."""
        slots, connections = self._supplies()
        lacks: dict[Lane[T], Lack] = {}
        for lane in self.lanes.values():
            has_work = lane.asking or lane.waiting or lane.may_claim(now)
            if has_work and len(lane.slots) <= lane.hung + len(lane.asking):
                if lane.uses_database and not connections.room(lane):
                    lacks[lane] = "connections"
                elif not slots.room(lane):
                    lacks[lane] = "slots"
            if lane not in lacks:
                lane.starved_since = None
            elif lane.starved_since is None:
                lane.starved_since = now
        return lacks

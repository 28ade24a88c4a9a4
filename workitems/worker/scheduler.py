"""The scheduler, which shares a worker's slots and connections among job types and tenants, and plans its claims.

It does no I/O, reads no clock and takes no lock. Its rules are in docs/internals/scheduler.md.
"""

from collections.abc import Callable, Collection, Iterable, Mapping
from dataclasses import dataclass, field
from itertools import chain, count
from typing import Literal

from fencewatch.workitems.worker.lanes import Lane, Part, Slot

LOWER_EVERY = 10  # while several priorities wait, a lower one gets one in this many slots and turns
QUICK_SECONDS = 0.5  # longer jobs are no reason to prefetch
GIVE_BACK_SECONDS = 1.0  # then a prefetched item goes back to the queue
MISSES = 10  # a job type rests after this many items in a row have met an outage of this worker
REST_SECONDS = 10.0
_NO_PART = Part("")

type Lack = Literal["slots", "connections"]


@dataclass(slots=True)
class Plan[T]:
    """The scheduler's decisions."""

    starts: list[Slot[T]] = field(default_factory=list)
    connects: list[Slot[T]] = field(default_factory=list)  # these have asked for a connection, and now have it
    claims: list[tuple[Lane[T], int]] = field(default_factory=list)  # the most urgent first


class _Supply[T]:
    """The slots or the connections, with the number that each job type holds.

    Some are set aside, so that each job type can have one: all beyond a type's first come out of the rest. The same
    holds for the jobs of each tenant by themselves, with one more set aside for the other tenants.
    """

    def __init__(self, size: int, held: dict[Lane[T], int], *, of_tenant: bool = False) -> None:
        self.held = held
        aside, total = min(len(held), size // 2 + 1), sum(held.values())
        if of_tenant and size > aside:
            size -= 1
        self._free = size - total
        self._shared = size - aside - (total - sum(map(bool, held.values())))

    def room(self, lane: Lane[T]) -> int:
        return max(min(self._free, max(self._shared, 0) + (not self.held[lane])), 0)

    def make_up_for(self, of_tenant: _Supply[T]) -> None:
        """Share as many of those set aside as a tenant holds too many, so that the other tenants still have theirs."""
        self._shared += max(-of_tenant._shared, 0)

    def take(self, lane: Lane[T], number: int) -> None:
        self._free -= number
        self._shared -= number - (not self.held[lane])
        self.held[lane] += number


class Scheduler[T]:
    """The owner of a worker's `slots` and `connections`. Tell it what has happened, and then call `plan`."""

    def __init__(
        self, lanes: Iterable[Lane[T]], *, slots: int, connections: int, tenant_of: Callable[[T], str] = lambda _: ""
    ) -> None:
        self.lanes = {lane.name: lane for lane in lanes}
        self.slots, self.connections = slots, connections
        self.has_tenants = False  # more than one, so that each must leave room
        self._tenant_of = tenant_of
        self._turns = count(1)
        self._contested = 0  # starts for which job types of different priorities have competed

    def note_due(self, priorities: Mapping[str, int], tenants: Mapping[str, Collection[str]] | None = None) -> None:
        """Note which job types have due items in the queue, each with its highest priority and their `tenants`."""
        for name, lane in self.lanes.items():
            lane.is_due = name in priorities
            lane.due_tenants = tenants.get(name, ()) if tenants else ()
            lane.priority = priorities.get(name, lane.priority)

    def add(self, lane: Lane[T], items: list[T], now: float) -> None:
        """Let newly claimed items wait for slots."""
        lane.held += len(items)
        for item in items:
            tenant = self._tenant_of(item)
            lane.waiting.append((now, item, lane.parts.get(tenant) or lane.parts.setdefault(tenant, Part(tenant))))
            lane.waiting_of[tenant] = lane.waiting_of.get(tenant, 0) + 1

    def finish(self, slot: Slot[T], now: float) -> None:
        """Take back a slot and its connection."""
        lane = slot.lane
        lane.slots.remove(slot)
        lane.hung -= slot.is_hung
        for part, items in slot.parts.items():
            part.slots -= 1
            part.ended_at = now
            if now - slot.started_at < QUICK_SECONDS:
                part.quick += items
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
        if slot.has_connection:
            slot.set_connection(False)
        if slot in slot.lane.asking:
            slot.lane.asking.remove(slot)

    def hang(self, slot: Slot[T]) -> None:
        """Note that a handler runs on beyond its lease. It keeps its slot and connection until it returns."""
        slot.lane.hung += not slot.is_hung
        slot.is_hung = True

    def take_waiting(self, *, claimed_before: float) -> list[T]:
        """Remove and return the items that have waited for a slot since that time, and forget idle tenants."""
        items = []
        for lane in self.lanes.values():
            while lane.waiting and lane.waiting[0][0] <= claimed_before:
                items += lane.pop(1)[0]
            lane.parts = {
                tenant: part
                for tenant, part in lane.parts.items()
                if part.slots or tenant in lane.waiting_of or part.ended_at > claimed_before
            }
        return items

    def plan(self, now: float) -> Plan[T]:
        """Hand out what is free. Waiting items start in it, and the rest stays free for the claims of the plan."""
        plan: Plan[T] = Plan()
        slots, connections = self._supplies()
        for lane in self.lanes.values():
            if lane.asking:
                plan.connects += self._connect(lane, connections)
        wanting = [lane for lane in self.lanes.values() if lane.waiting or lane.may_claim(now)]
        highest = max((lane.priority for lane in wanting), default=0)
        wanting = self._in_turn(wanting, highest)
        self._divide(wanting, highest, slots, connections, now)
        is_contested = any(lane.priority < highest for lane in wanting)
        for lane in wanting:
            lane.spare = slots.held[lane] - len(lane.slots)
            while lane.waiting and lane.spare and (slot := self._start(lane, now)):
                if lane.connections < connections.held.get(lane, 0):
                    slot.set_connection(lane.uses_database or lane.spare > 0 or self._may_connect(slot))
                plan.starts.append(slot)
                self._contested += is_contested
        for lane in wanting:  # a start of any job type may have used up a tenant's room
            items = self._to_claim(lane, slots.held[lane], now)
            if items and (not lane.due_tenants or any(self.allowance(lane, one, now) for one in lane.due_tenants)):
                plan.claims.append((lane, items))
        return plan

    def allowance(self, lane: Lane[T], tenant: str, now: float) -> int:
        """Return the most items of one tenant that a claim of the last plan may take."""
        room, ahead = self._room_of(lane, tenant), lane.ahead(now)
        part = lane.parts.get(tenant) or _NO_PART
        if part.slots or not room:  # the quick jobs of others are no reason to prefetch for it
            ahead = min(ahead, part.ahead)
        if lane.is_held_by(tenant) and self._has_newcomer(lane, now):
            room = min(room, max(lane.spare - 1, 0))
        return max(room + ahead - lane.waiting_of.get(tenant, 0), 0)

    def _supplies(self) -> tuple[_Supply[T], _Supply[T]]:
        lanes = self.lanes.values()
        connected = {lane: lane.connections for lane in lanes if lane.uses_database is not False or lane.connections}
        connections = _Supply(self.connections, connected)
        if self.has_tenants and any(connected.values()):
            # A job type's first query sets a connection aside, which a tenant may hold by then.
            parts = max(connected, key=connected.__getitem__).parts.values()
            connections.make_up_for(self._connections_of(max(parts, key=lambda part: part.connections).tenant))
        return _Supply(self.slots, {lane: len(lane.slots) for lane in lanes}), connections

    def _slots_for(self, lane: Lane[T], tenant: str) -> int:
        held = {one: one.parts.get(tenant, _NO_PART).slots for one in self.lanes.values()}
        return _Supply(self.slots, held, of_tenant=True).room(lane)

    def _connections_for(self, lane: Lane[T], tenant: str) -> int:
        return self._connections_of(tenant).room(lane)

    def _connections_of(self, tenant: str) -> _Supply[T]:
        held = {
            one: one.parts.get(tenant, _NO_PART).connections
            for one in self.lanes.values()
            if one.uses_database is not False or one.connections
        }
        return _Supply(self.connections, held, of_tenant=True)

    def _room_of(self, lane: Lane[T], tenant: str) -> int:
        """Return how many more jobs of a type a tenant may start. That is at most one less than the type may."""
        fits = self._slots_for(lane, tenant)
        if not fits or lane.uses_database is False:
            return fits
        return min(fits, self._connections_for(lane, tenant) or int(lane.uses_database is None and not lane.slots))

    def _is_barred(self, lane: Lane[T], now: float) -> bool:
        """Return whether all the work of a job type belongs to tenants that have no room."""
        if not self.has_tenants or (lane.is_due and not lane.due_tenants):
            return False
        return not any(self._room_of(lane, tenant) for tenant in lane.wanting(now))

    def _has_newcomer(self, lane: Lane[T], now: float) -> bool:
        """Return whether one tenant is in all the slots of a job type, and another could start a job of it."""
        if not self.has_tenants or not lane.slots:
            return False
        return any(lane.is_held_by(part.tenant) for part in next(iter(lane.slots)).parts) and any(
            not lane.is_held_by(tenant) and self._room_of(lane, tenant) for tenant in lane.wanting(now)
        )

    def _may_connect(self, slot: Slot[T]) -> bool:
        return not self.has_tenants or all(self._connections_for(slot.lane, part.tenant) for part in slot.parts)

    def _connect(self, lane: Lane[T], connections: _Supply[T]) -> list[Slot[T]]:
        """Give connections to the slots that have asked for one, as far as there is room, and return those slots."""
        connected = []
        while connections.room(lane) and (slot := next(filter(self._may_connect, lane.asking), None)):
            connections.take(lane, 1)
            lane.asking.remove(slot)
            slot.set_connection(True)
            connected.append(slot)
        return connected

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
            if slots.held[lane] == len(lane.slots) and self._has_newcomer(lane, now):
                return 0  # as for a job type's first job
            return slots.held[lane] * (1 if lane.priority == highest else LOWER_EVERY - 1)

        if self.has_tenants and len(lanes) > 1:
            lanes = [lane for lane in lanes if room(lane) > 0 and not self._is_barred(lane, now)]
        while lanes := [lane for lane in lanes if room(lane) > 0]:
            lane = lanes[0] if len(lanes) == 1 else min(lanes, key=load)
            step = room(lane) if len(lanes) == 1 else max(room(lane) // (4 * len(lanes)), 1)
            slots.take(lane, step)
            if lane.uses_database is not False and connections.room(lane):
                connections.take(lane, step)

    def _start(self, lane: Lane[T], now: float) -> Slot[T] | None:
        """Put the first waiting items in a spare slot. Return None if their tenants must leave it to others."""
        barred = self._barred_from_last(lane, now) if self.has_tenants and lane.spare == 1 else ()
        if len(barred) == len(lane.waiting_of):
            return None
        if self.has_tenants and lane.per_slot > 1 and (slow := _tenants_in(_slow(lane, now))):
            # The items of one call hang together, so the tenants of slow calls are kept apart from the others.
            is_slow = next(part.tenant in slow for _, _, part in lane.waiting if part.tenant not in barred)
            barred = [*barred, *(tenant for tenant in lane.waiting_of if (tenant in slow) != is_slow)]
        items, parts = lane.pop(lane.per_slot, barred)
        lane.slots.add(slot := Slot(lane, items, parts, now))
        lane.spare -= 1
        lane.turn = next(self._turns)
        for part in parts:
            part.slots += 1
            if lane.starved_tenant in (None, part.tenant):
                lane.starved_since = None
        return slot

    def _barred_from_last(self, lane: Lane[T], now: float) -> list[str]:
        """Return the tenants whose waiting items must not take a job type's last spare slot."""
        has_newcomer = self._has_newcomer(lane, now)
        return [
            tenant
            for tenant in self._may_be_full(lane)
            if tenant in lane.waiting_of
            and ((has_newcomer and lane.is_held_by(tenant)) or not self._room_of(lane, tenant))
        ]

    def _may_be_full(self, lane: Lane[T]) -> Collection[str]:
        """Return the few tenants that may have less room than the job type. One that shares it with another has not."""
        if lane.slots and (lane.uses_database is False or lane.connections == len(lane.slots)):
            return [part.tenant for part in next(iter(lane.slots)).parts if part.slots == len(lane.slots)]
        return _tenants_in(slot for one in self.lanes.values() for slot in one.slots)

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
        if lane.spare and lane.waiting:  # these items are barred, and must not keep the others' in the queue
            for tenant, items in lane.waiting_of.items():
                room += max(items - min(lane.parts[tenant].ahead, ahead), 0)
        if self.has_tenants and lane.per_slot > 1:  # nor must the many items of a slow call
            room += sum(len(slot.items) - 1 for slot in _slow(lane, now) if not slot.is_hung)
        least = 1 if lane.spare and self._has_newcomer(lane, now) else max(ahead // 2, 1)  # few large claims cost less
        return min(room, lane.per_claim) if room >= least else 0

    def has_room_for_others(self, now: float) -> bool:
        """Return whether a job type or a tenant that has no due items could start one."""
        slots, _ = self._supplies()
        return any(slots.room(lane) and (not lane.is_due or self._is_barred(lane, now)) for lane in self.lanes.values())

    def starved(self, now: float) -> dict[Lane[T], Lack]:
        """Return the job types that have work, but nothing that runs and no room, be it only for one tenant.

        Each gets its `starved_since`.
        """
        slots, connections = self._supplies()
        lacks: dict[Lane[T], Lack] = {}
        for lane in self.lanes.values():
            has_work = lane.asking or lane.waiting or lane.may_claim(now)
            lane.starved_tenant = self._starved_tenant(lane, now) if has_work and self.has_tenants else None
            if lane.starved_tenant is not None:
                lacks[lane] = "connections" if self._slots_for(lane, lane.starved_tenant) else "slots"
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

    def _starved_tenant(self, lane: Lane[T], now: float) -> str | None:
        asking = set(lane.asking)
        holding = _tenants_in(slot for one in self.lanes.values() for slot in one.slots)
        running = _tenants_in(slot for slot in lane.slots - asking if not slot.is_hung)
        idle = (holding - running).intersection(chain(lane.wanting(now), _tenants_in(asking)))
        return next((tenant for tenant in idle if not self._room_of(lane, tenant)), None)


def _slow[T](lane: Lane[T], now: float) -> list[Slot[T]]:
    return [slot for slot in lane.slots if now - slot.started_at >= QUICK_SECONDS]


def _tenants_in[T](slots: Iterable[Slot[T]]) -> set[str]:
    return {part.tenant for slot in slots for part in slot.parts}

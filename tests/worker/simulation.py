"""A worker without threads, database or clock: the real scheduler, driven by a queue of timed events."""

import heapq
import itertools
from collections import Counter
from dataclasses import dataclass, field

from fencewatch.workitems.worker.scheduler import GIVE_BACK_SECONDS, Lane, Scheduler

CLAIM_SECONDS, WRITE_SECONDS, WATCH_SECONDS = 0.005, 0.003, 0.5
FOR_EVER = 1e9


@dataclass
class Kind:
    """A job type. `seconds` gives the length of a job that starts at a time, and `queries` is the truth about it."""

    name: str
    seconds: object
    queries: bool = True
    is_known: bool = True
    prefetches: bool = True
    priority: int = 0
    queued: int = 0
    starts: list = field(default_factory=list)
    claims: int = 0


class Worker:
    def __init__(self, kinds, *, slots, connections):
        self.kinds = {kind.name: kind for kind in kinds}
        lanes = [
            Lane(kind.name, prefetches=kind.prefetches, uses_database=kind.queries if kind.is_known else None)
            for kind in kinds
        ]
        self.scheduler = Scheduler(lanes, slots=slots, connections=connections)
        self.lanes = self.scheduler.lanes
        self.now, self.longest_wait, self.is_claiming = 0.0, 0.0, False
        self.enqueued, self.done, self.given_back = Counter(), Counter(), Counter()
        self._events, self._numbers = [], itertools.count()
        self._watch()

    def enqueue(self, name, items=10**6):
        self.kinds[name].queued += items
        self.enqueued[name] += items
        self._dispatch()

    def run(self, seconds):
        end = self.now + seconds
        while self._events[0][0] <= end:
            self.now, _, event = heapq.heappop(self._events)
            event()
            self._dispatch()
        self.now = end

    def rate(self, name, seconds):
        before = self.done[name]
        self.run(seconds)
        return (self.done[name] - before) / seconds

    def _after(self, seconds, event):
        heapq.heappush(self._events, (self.now + seconds, next(self._numbers), event))

    def _dispatch(self):
        self.scheduler.note_due({kind.name: kind.priority for kind in self.kinds.values() if kind.queued})
        plan = self.scheduler.plan(self.now)
        for slot in plan.starts:
            kind = self.kinds[slot.lane.name]
            kind.starts.append(self.now)
            self.longest_wait = max(self.longest_wait, self.now - slot.items[0])
            if kind.queries and not slot.has_connection:
                self.scheduler.ask(slot)
                self._after(0, int)
            else:
                self._work(slot)
        for slot in plan.connects:
            self._work(slot)
        if plan.claims and not self.is_claiming:
            self.is_claiming = True
            self._after(CLAIM_SECONDS, lambda: self._claimed(*plan.claims[0]))
        self._check()

    def _work(self, slot):
        self._after(self.kinds[slot.lane.name].seconds(self.now), lambda: self._finished(slot))

    def _claimed(self, lane, maximum):
        kind, self.is_claiming = self.kinds[lane.name], False
        items = min(maximum, kind.queued)
        kind.queued -= items
        kind.claims += 1
        self.scheduler.add(lane, [self.now] * items, self.now)

    def _finished(self, slot):
        slot.lane.uses_database = self.kinds[slot.lane.name].queries
        self.scheduler.finish(slot, self.now)
        self._after(WRITE_SECONDS, lambda: self._written(slot.lane))

    def _written(self, lane):
        self.done[lane.name] += 1
        self.scheduler.end(lane, self.now, is_miss=False)

    def _watch(self):
        before = {lane: len(lane.waiting) for lane in self.lanes.values()}
        self.scheduler.take_waiting(claimed_before=self.now - GIVE_BACK_SECONDS)
        for lane, waiting in before.items():
            for _ in range(waiting - len(lane.waiting)):
                self.kinds[lane.name].queued += 1
                self.given_back[lane.name] += 1
                self.scheduler.end(lane, self.now, is_miss=False)
        self._after(WATCH_SECONDS, self._watch)

    def _check(self):
        """Assert what holds at every instant."""
        lanes = self.lanes.values()
        assert sum(len(lane.slots) for lane in lanes) <= self.scheduler.slots
        assert sum(lane.connections for lane in lanes) <= self.scheduler.connections
        for name, lane in self.lanes.items():
            assert lane.connections == sum(slot.has_connection for slot in lane.slots)
            assert self.enqueued[name] == self.kinds[name].queued + lane.held + self.done[name]

"""The workers of an application: which are there, how their clocks differ from ours, and whether events are missing."""

from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from typing import Any

SILENT_SECONDS = 30.0
"""Workers send a heartbeat every two seconds. After so long without one, a worker counts as ended."""
GOODBYE_SECONDS = 15 * 60.0
"""A worker that shuts down in order sends no more heartbeats, but goes on with what it runs. So it gets longer."""
FORGOTTEN_SECONDS = 6 * 60 * 60.0
"""A worker may be paused for long, and then go on."""
CLOCK_SECONDS = 60.0
"""How long the difference between two clocks is used, before it is measured again."""
MISSING_SECONDS = 10.0
"""An event may come later than the heartbeat that counts it, but not so much later."""


@dataclass(slots=True, eq=False)
class Clock:
    """Turns the times of a worker into ours.

    An event needs some time to arrive, and never less than none. So the smallest difference between its arrival and its
    time of writing is the best measure of how much the clocks differ.
    """

    least: float = float("inf")
    least_before: float = float("inf")
    measured_since: float = 0.0

    def ours(self, written_at: float, *, arrived_at: float) -> float:
        """When something happened, on our clock. `written_at` is the worker's time of it."""
        if arrived_at - self.measured_since > CLOCK_SECONDS:
            self.least_before, self.least, self.measured_since = self.least, float("inf"), arrived_at
        self.least = min(self.least, arrived_at - written_at)
        return self.convert(written_at)

    def convert(self, written_at: float) -> float:
        """A time of the worker, on our clock."""
        return written_at + min(self.least, self.least_before)


@dataclass(slots=True, eq=False)
class Worker:
    """A worker process. `begun`: how many tasks it began, by its events; `processed`: by its heartbeats."""

    name: str
    pid: int
    process: str
    heard_at: float
    clock: Clock = field(default_factory=Clock)
    begun: int = 0
    processed: int = -1
    due: list[tuple[float, int]] = field(default_factory=list)
    said_goodbye: bool = False
    is_gone: bool = False


class Workers:
    """The worker processes of an application, by their name and process id."""

    def __init__(self) -> None:
        self._workers: dict[tuple[str, int], Worker] = {}
        self._starts = 0
        self._listens_since = float("-inf")
        self.lag = 0.0
        self.counts_events = False
        """Whether every task sends events. Otherwise nobody can say whether events are missing."""

    def of(self, event: Mapping[str, Any], *, now: float) -> Worker:
        """The worker that sent an event."""
        key = str(event.get("hostname"))[:200], int(event.get("pid") or 0)
        worker = self._workers.get(key)
        processed = event.get("processed")
        if worker is not None and processed is not None and processed < worker.processed:
            # In containers, a new process often has the id of the old one. But it counts from the beginning.
            self._workers[worker.name, -self._starts] = worker
            worker.heard_at = min(worker.heard_at, now - SILENT_SECONDS - 1)
            worker = None
        if worker is None:
            self._starts += 1
            worker = Worker(name=key[0], pid=key[1], process=f"{key[0]}/{key[1]}/{self._starts}", heard_at=now)
            self._workers[key] = worker
        worker.heard_at = now
        worker.is_gone = False  # it was only silent
        worker.said_goodbye = event["type"] == "worker-offline"
        return worker

    def happened_at(self, worker: Worker, event: Mapping[str, Any], *, now: float) -> float:
        """When an event happened, on our clock."""
        written_at = event.get("timestamp")
        if not isinstance(written_at, float):
            return now
        at = min(now, worker.clock.ours(written_at, arrived_at=now))
        self.lag = now - at
        return at

    def count(self, worker: Worker, event: Mapping[str, Any], *, now: float) -> None:
        """Count what a worker began, and compare it later with what it says in its heartbeats."""
        if event["type"] == "task-started":
            worker.begun += 1
        elif isinstance(processed := event.get("processed"), int):
            if worker.processed < 0:
                worker.begun = processed
            elif processed > worker.begun:
                worker.due.append((now + MISSING_SECONDS, processed))
            worker.processed = processed

    def missing(self, *, now: float) -> int:
        """How many events got lost since the last call."""
        lost = 0
        for worker in self._workers.values():
            while worker.due and worker.due[0][0] <= now:
                _, processed = worker.due.pop(0)
                lost += max(0, processed - worker.begun)
                worker.begun = max(worker.begun, processed)
        return lost if self.counts_events else 0

    def start_counting(self) -> None:
        """Forget what was counted: events were switched on just now, or the connection was lost."""
        for worker in self._workers.values():
            worker.processed = -1
            worker.due.clear()

    def heard_nothing(self, *, since: float) -> None:
        """The watcher itself was away until now, so that silence before says nothing."""
        self._listens_since = since

    def ended(self, *, now: float) -> list[Worker]:
        """The workers that have ended since the last call. One that was only silent may come back later."""
        found = []
        for key, worker in list(self._workers.items()):
            silent = now - max(worker.heard_at, self._listens_since)
            if silent > FORGOTTEN_SECONDS:
                del self._workers[key]
            elif not worker.is_gone and silent > (GOODBYE_SECONDS if worker.said_goodbye else SILENT_SECONDS):
                worker.is_gone = True
                found.append(worker)
        return found

    @property
    def present(self) -> list[Worker]:
        """Those that are there."""
        return [worker for worker in self._workers.values() if not worker.is_gone and not worker.said_goodbye]

    def heard(self) -> Callable[[str], float | None]:
        """When each process was last heard. None: it has ended, or is about to."""
        return {worker.process: worker.heard_at for worker in self.present}.get

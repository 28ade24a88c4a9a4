"""Tracks a Celery application's workers: their liveness, their clock offsets, and events that were lost."""

from collections.abc import Callable, Collection, Mapping
from dataclasses import dataclass, field
from typing import Any

SILENT_SECONDS = 30.0
"""A worker is presumed dead after this long without an event. Workers send a heartbeat every two seconds."""
GOODBYE_SECONDS = 15 * 60.0
"""The longer limit after a warm shutdown, during which a worker finishes its tasks but sends no heartbeats."""
FORGOTTEN_SECONDS = 6 * 60 * 60.0
"""A silent worker is remembered this long, because it may be paused and resume."""
CLOCK_SECONDS = 60.0
"""The interval at which a worker's clock offset is measured afresh."""
MISSING_SECONDS = 10.0
"""An event counts as lost if it has not arrived this long after the heartbeat that counted it."""


@dataclass(slots=True, eq=False)
class Clock:
    """Converts a Celery worker's timestamps to the clock of the `fencewatch shadow` process.

    An event's arrival time minus its timestamp is the clock offset plus the latency. The smallest such difference has
    the least latency, so it serves as the offset.
    """

    minimum: float = float("inf")
    least_before: float = float("inf")
    measured_since: float = 0.0

    def ours(self, written_at: float, *, arrived_at: float) -> float:
        """Refine the clock offset with an event's timestamp, `written_at`. Return that time on this process's clock."""
        if arrived_at - self.measured_since > CLOCK_SECONDS:
            self.least_before, self.minimum, self.measured_since = self.minimum, float("inf"), arrived_at
        self.minimum = min(self.minimum, arrived_at - written_at)
        return self.convert(written_at)

    def convert(self, written_at: float) -> float:
        """Convert a Celery worker's timestamp to this process's clock."""
        return written_at + min(self.minimum, self.least_before)


@dataclass(slots=True, eq=False)
class Worker:
    """The state of one Celery worker process, as observed by `fencewatch shadow`."""

    name: str
    pid: int
    process: str
    heard_at: float
    clock: Clock = field(default_factory=Clock)
    begun: int = 0  # the task count according to the worker's task-started events
    processed: int = -1  # the task count according to its heartbeats
    due: list[tuple[float, int]] = field(default_factory=list)
    sends_task_events: bool = False
    said_goodbye: bool = False
    is_gone: bool = False


class Workers:
    """A Celery application's worker processes, keyed by host name and process id."""

    def __init__(self) -> None:
        self._workers: dict[tuple[str, int], Worker] = {}
        self._starts = 0
        self._listens_since = float("-inf")
        self.counts_events = False
        """True if every task sends events. Otherwise lost events cannot be detected."""

    def of(self, event: Mapping[str, Any], *, now: float) -> Worker:
        """Return the Celery worker that sent `event`, registering it if it is new, and mark it as alive."""
        key = str(event.get("hostname"))[:200], int(event.get("pid") or 0)
        worker = self._workers.get(key)
        processed = event.get("processed")
        if worker is not None and processed is not None and processed < worker.processed:
            # In containers, a restarted worker often reuses the pid. Its task count starting over reveals that.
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
        worker.sends_task_events |= event["type"].startswith("task-")
        return worker

    def confirm_sending(self, names: Collection[str]) -> None:
        """Record that the Celery workers with these names have replied that their task events are enabled."""
        for worker in self.present:
            worker.sends_task_events |= worker.name in names

    def happened_at(self, worker: Worker, event: Mapping[str, Any], *, now: float) -> float:
        """Return the time of a Celery worker's event, converted to this process's clock."""
        written_at = event.get("timestamp")
        if not isinstance(written_at, float):
            return now
        return min(now, worker.clock.ours(written_at, arrived_at=now))

    def count(self, worker: Worker, event: Mapping[str, Any], *, now: float) -> None:
        """Detect lost events by comparing a Celery worker's task-started events with the count in its heartbeats."""
        if event["type"] == "task-started":
            worker.begun += 1
        elif isinstance(processed := event.get("processed"), int):
            if worker.processed < 0:
                worker.begun = processed
            elif processed > worker.begun:
                worker.due.append((now + MISSING_SECONDS, processed))
            worker.processed = processed

    def missing(self, *, now: float) -> int:
        """Return the number of Celery events found to be lost since the last call."""
        lost = 0
        for worker in self._workers.values():
            while worker.due and worker.due[0][0] <= now:
                _, processed = worker.due.pop(0)
                lost += max(0, processed - worker.begun)
                worker.begun = max(worker.begun, processed)
        return lost if self.counts_events else 0

    def start_counting(self) -> None:
        """Restart the detection of lost Celery events, after events were enabled or the broker connection broke."""
        for worker in self._workers.values():
            worker.processed = -1
            worker.due.clear()

    def heard_nothing(self, *, since: float) -> None:
        """Ignore Celery workers' silence before `since`, because this process was not connected to the broker."""
        self._listens_since = since

    def ended(self, *, now: float) -> list[Worker]:
        """Mark Celery workers as dead after a long silence, and return the newly marked ones. They may reappear."""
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
        """The Celery workers that are alive and not shutting down."""
        return [worker for worker in self._workers.values() if not worker.is_gone and not worker.said_goodbye]

    @property
    def watched(self) -> list[Worker]:
        """The present Celery workers whose tasks are seen. A worker sends heartbeats even without task events."""
        return [worker for worker in self.present if worker.sends_task_events]

    def heard(self) -> Callable[[str], float | None]:
        """Return a function that gives a Celery worker's last event time, or None if it is dead or shutting down."""
        return {worker.process: worker.heard_at for worker in self.present}.get

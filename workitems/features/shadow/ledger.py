"""The in-memory state of `fencewatch shadow`: groups Celery events by task id, and finds repeated and lost runs."""

import uuid
from collections import OrderedDict
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.features.shadow.findings import (
    Finding,
    Heard,
    Operation,
    is_undecided,
    lost,
    overlap,
    recognise,
    repeated,
)
from fencewatch.workitems.features.shadow.runs import BEGAN, ENDED, ENDS, RECEIVED, Outcome, Run, run_of

REMEMBERED = 100_000
"""The number of finished operations kept to detect a rerun. Short and long operations each have this limit."""
LONG_SECONDS = 20.0
"""Operations held longer than this are likely to be redelivered, so short ones must not evict them."""
MAX_OPEN = 500_000
MAX_TASKS = 1_000  # distinct names; a task can override its monitoring name, and could use a new one for each run
MAX_FINDINGS = 2_000  # in one report; all others are only counted
OTHERS = "(other tasks)"


@dataclass(slots=True)
class Count:
    """The run counts and longest durations of one Celery task name, since they were last written to the database."""

    runs: int = 0
    ran_twice: int = 0
    overlapped: int = 0
    ended_late: int = 0
    lost: int = 0
    longest_run: float = 0.0
    longest_held: float = 0.0


class Ledger:
    """Tracks the runs of each Celery task id, and collects those that ran twice or were lost."""

    def __init__(self) -> None:
        self.acked_late: Collection[str] = ()  # the names of the tasks with acks_late
        self.put_back: Collection[str] = ()  # the names of the tasks with reject_on_worker_lost
        self._open: OrderedDict[str, Operation] = OrderedDict()
        self._short: OrderedDict[str, Operation] = OrderedDict()
        self._long: OrderedDict[str, Operation] = OrderedDict()
        self._suspects: set[str] = set()
        self._names: set[str] = set()
        self._counts: dict[str, Count] = {}
        self._findings: dict[uuid.UUID, Finding] = {}

    @property
    def under_way(self) -> int:
        """The number of Celery task ids that have not finished."""
        return len(self._open)

    def take(self, event: Mapping[str, Any], *, process: str, at: float) -> None:
        """Record a Celery task event from the worker `process`. `at` is the event's time on this process's clock."""
        kind, task_id = event["type"], event.get("uuid")
        if not isinstance(task_id, str):
            return
        if kind == "task-received":
            self._received(task_id, event, process=process, at=at)
        elif kind == "task-started":
            self._note(task_id, event, process=process, moment=BEGAN, at=at)
        elif kind in ENDS:
            self._ended(task_id, event, process=process, at=at)
        elif kind == "task-sent":
            self._of(task_id).sent.append(int(event.get("retries") or 0))

    def found_running(self, task_id: str, task: str, *, process: str, began_at: float) -> None:
        """Record a Celery task that was already running when its worker began to send events."""
        operation = self._of(task_id)
        if not any(run.process == process for run in operation.runs):
            run = Run(process=process, task=self._name(task))
            run.times[BEGAN] = began_at
            operation.runs.append(run)

    def process_ended(self, process: str, *, at: float) -> None:
        """End the task runs of a Celery worker presumed dead. Any events that the worker sends later still count."""
        self._close(((task_id, run) for task_id, run in self._running() if run.process == process), Outcome.GONE, at)

    def end_unseen(self, task_ids: Collection[str], *, process: str, at: float) -> None:
        """End task runs that left their Celery worker without a final event, as when a task raises Ignore."""
        found = ((task_id, run) for task_id, run in self._running() if task_id in task_ids and run.process == process)
        self._close(found, Outcome.UNSEEN, at)

    def running_since(self, before: float) -> dict[str, list[str]]:
        """Return the ids of the unfinished Celery tasks that started before the time `before`, keyed by worker."""
        found: dict[str, list[str]] = {}
        for task_id, run in self._running():
            began = run.times[BEGAN]
            if began is not None and began < before:
                found.setdefault(run.process, []).append(task_id)
        return found

    def settle(self, *, now: float, heard: Heard) -> None:
        """Examine the Celery task ids that may have run twice or been lost, and record those that certainly did."""
        for task_id in list(self._suspects):
            operation = self._open.get(task_id) or self._long.get(task_id)
            if operation is None:
                self._suspects.discard(task_id)
                continue
            self._evaluate(task_id, operation, now=now, heard=heard)
            if all(run.has_ended for run in operation.runs):
                self._suspects.discard(task_id)

    def collect(self) -> tuple[dict[str, Count], list[Finding]]:
        """Return and reset the run counts per Celery task, and the repeated or lost runs found since the last call."""
        counts, findings = self._counts, list(self._findings.values())
        self._counts, self._findings = {}, {}
        return counts, findings

    def _received(self, task_id: str, event: Mapping[str, Any], *, process: str, at: float) -> None:
        run = self._note(task_id, event, process=process, moment=RECEIVED, at=at)
        if run is not None:
            run.task = self._name(str(event.get("name")))
            run.retries = int(event.get("retries") or 0)
            run.message = _message(event)
            if not run.retries:  # an earlier run of the same id cannot have had another message
                for other in self._open[task_id].runs:
                    if other.message is None:
                        other.message, other.task = run.message, other.task or run.task

    def _ended(self, task_id: str, event: Mapping[str, Any], *, process: str, at: float) -> None:
        runtime = event.get("runtime")
        began_at = at - runtime if isinstance(runtime, float) else None
        run = self._note(task_id, event, process=process, moment=ENDED, at=at, began_at=began_at)
        if run is None:
            return
        operation = self._open[task_id]
        if run.times[BEGAN] is None:
            run.times[BEGAN] = began_at
        was_closed = run.has_ended
        run.outcome = ENDS[event["type"]]
        if run.outcome is Outcome.GIVEN_BACK and not event.get("requeue"):
            run.outcome = Outcome.FAILED
        elif run.outcome is Outcome.GIVEN_BACK and run.task in self.put_back:  # the event is the same for both
            run.outcome = Outcome.PUT_BACK
            self._suspects.add(task_id)
        elif run.outcome is Outcome.FAILED and _process_died(event):
            run.outcome = Outcome.GONE
            self._suspects.add(task_id)
        elif run.outcome is Outcome.SUCCEEDED and runtime is None and _has_succeeded(operation.runs, run):
            run.outcome = Outcome.SKIPPED
        if not was_closed:
            self._count(run)
        self._retire(task_id, operation)

    def _note(
        self,
        task_id: str,
        event: Mapping[str, Any],
        *,
        process: str,
        moment: int,
        at: float,
        began_at: float | None = None,
    ) -> Run | None:
        operation = self._of(task_id)
        clock = int(event.get("clock") or 0)
        run = run_of(operation.runs, process=process, moment=moment, clock=clock, began_at=began_at)
        if run is not None:
            run.note(moment=moment, clock=clock, at=at)
            if len(operation.runs) > 1 or operation.finding_id:
                self._suspects.add(task_id)
        return run

    def _of(self, task_id: str) -> Operation:
        operation = self._open.get(task_id)
        if operation is None:
            operation = self._short.pop(task_id, None) or self._long.pop(task_id, None) or Operation()
            self._open[task_id] = operation
            if len(self._open) > MAX_OPEN:
                self._open.popitem(last=False)
        return operation

    def _retire(self, task_id: str, operation: Operation) -> None:
        """Move a Celery task id to a bounded cache if all its runs have ended. The cache serves to detect reruns."""
        if not all(run.has_ended for run in operation.runs):
            return
        del self._open[task_id]
        del operation.runs[:-20]  # a chord that waits is retried again and again
        is_long = task_id in self._suspects or any((run.held_seconds or 0) > LONG_SECONDS for run in operation.runs)
        memory = self._long if is_long else self._short
        memory[task_id] = operation
        if len(memory) > REMEMBERED:
            memory.popitem(last=False)

    def _name(self, task: str) -> str:
        task = task[:200].replace("\x00", "")
        if task not in self._names:
            if len(self._names) >= MAX_TASKS:
                return OTHERS
            self._names.add(task)
        return task

    def _running(self) -> Iterator[tuple[str, Run]]:
        return ((task_id, run) for task_id, found in self._open.items() for run in found.runs if not run.has_ended)

    def _close(self, found: Iterator[tuple[str, Run]], outcome: Outcome, at: float) -> None:
        for task_id, run in list(found):
            run.outcome = outcome
            run.times[ENDED] = at
            self._suspects.add(task_id)
            self._count(run)
            self._retire(task_id, self._open[task_id])

    def _count(self, run: Run) -> None:
        if not run.task or run.times[BEGAN] is None:
            return
        count = self._counts.setdefault(run.task, Count())
        count.runs += 1
        if run.outcome is Outcome.UNSEEN:  # its end time is unknown
            return
        ran, held = run.seconds or 0.0, run.held_seconds or 0.0
        count.longest_run = max(count.longest_run, ran)
        # Without acks_late, a message is unacknowledged only until its run starts; a countdown can make that long.
        count.longest_held = max(count.longest_held, held if run.task in self.acked_late else held - ran)

    def _evaluate(self, task_id: str, operation: Operation, *, now: float, heard: Heard) -> None:
        recognise(operation.runs)
        runs = repeated(operation.runs, now=now)
        if is_undecided(runs, heard=heard):
            return
        overlapped, ended_late = overlap(runs, heard=heard)
        is_lost = not runs and bool(runs := lost(operation.runs, acked_late=self.acked_late))
        if not runs and operation.finding_id is None:
            return
        operation.finding_id = operation.finding_id or uuid.uuid4()
        finding = Finding(
            finding_id=operation.finding_id,
            task=(runs or operation.runs)[0].task,
            task_id=task_id,
            runs=tuple(runs),
            overlapped=overlapped,
            ended_late=ended_late,
            lost=is_lost,
            sent=operation.sent.count(runs[0].retries) if runs else 0,
        )
        ends = tuple(run.outcome for run in runs)
        if (finding.what, ends) != (operation.told, operation.ends_told):
            self._tell(finding, before=operation.told)
            operation.told, operation.ends_told = finding.what, ends

    def _tell(self, finding: Finding, *, before: tuple[str, ...]) -> None:
        count = self._counts.setdefault(finding.task, Count())
        for kind in {*finding.what, *before}:
            setattr(count, kind, getattr(count, kind) + (kind in finding.what) - (kind in before))
        if len(self._findings) < MAX_FINDINGS or finding.finding_id in self._findings:
            self._findings[finding.finding_id] = finding


def _message(event: Mapping[str, Any]) -> int:
    """Return a hash that identifies the broker message in a Celery task-received event, and so its redeliveries.

    The hash differs between processes, and is never stored. It covers `parent_id` because a task that replaces itself
    sends a new message with the same task id.
    """
    content = ("name", "retries", "root_id", "parent_id", "eta", "args", "kwargs")
    return hash(tuple(str(event.get(part)) for part in content))


def _process_died(event: Mapping[str, Any]) -> bool:
    """Return whether a Celery task failed with WorkerLostError, which some versions name only in the traceback."""
    last_line = str(event.get("traceback")).rstrip().rpartition("\n")[2]
    names = ("WorkerLostError", "billiard.exceptions.WorkerLostError")
    return str(event.get("exception")).startswith(names) or last_line.startswith(names)


def _has_succeeded(runs: list[Run], than: Run) -> bool:
    return any(run.outcome is Outcome.SUCCEEDED and run.message == than.message and run is not than for run in runs)

"""Detects duplicate, overlapping and lost runs among the runs of one Celery task id."""

import uuid
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from fencewatch.workitems.features.shadow.runs import BEGAN, ENDED, Outcome, Run

SURE_AFTER_SECONDS = 2.0
"""A second run counts only after this long, because Celery may skip a task that has already succeeded."""
SAME_TIME_SECONDS = 0.1
"""The precision with which two workers' clocks can be compared. A shorter overlap is ignored."""
REAL_ENDS = (Outcome.SUCCEEDED, Outcome.FAILED, Outcome.RETRIED)


@dataclass(frozen=True, slots=True)
class Finding:
    """A Celery task id that ran twice or was lost. `runs` is ordered by start time.

    `overlapped` means that two runs were concurrent, `ended_late` that a run finished after the next had started, and
    `lost` that the worker died mid-run and no redelivery follows. `sent` is how often the application sent the task, if
    Celery reports that.
    """

    finding_id: uuid.UUID
    task: str
    task_id: str
    runs: tuple[Run, ...]
    overlapped: bool = False
    ended_late: bool = False
    lost: bool = False
    sent: int = 0

    @property
    def ran_twice(self) -> bool:
        return len(self.runs) > 1

    @property
    def what(self) -> tuple[str, ...]:
        """The names of this finding's flags that are true, among `ran_twice`, `overlapped`, `ended_late` and `lost`."""
        return tuple(name for name in KINDS if getattr(self, name))


KINDS = ("ran_twice", "overlapped", "ended_late", "lost")


@dataclass(slots=True, eq=False)
class Operation:
    """Everything observed about one Celery task id, and what was last reported, so that only changes are reported."""

    runs: list[Run] = field(default_factory=list)
    sent: list[int] = field(default_factory=list)  # the retry count of each broker message sent
    finding_id: uuid.UUID | None = None
    told: tuple[str, ...] = ()  # what went wrong, as last reported
    ends_told: tuple[Outcome | None, ...] = ()  # how each run ended, as last reported


def recognise(runs: Sequence[Run]) -> None:
    """Work out which broker message started each run of a Celery task whose task-received event was missed.

    That happens just after a worker starts. Such a run gets the `message` of another run of the same task id that ended
    without a Celery retry, because only a retry would have sent a different message.
    """
    ends = (Outcome.SUCCEEDED, Outcome.FAILED, Outcome.GONE, Outcome.PUT_BACK)
    known = [run for run in runs if run.message is not None and run.ran and run.outcome in ends]
    for run in runs:
        if known and run.message is None and run.ran and (not known[-1].retries or _began(known[-1]) < _began(run)):
            run.message, run.task = known[-1].message, known[-1].task


def repeated(runs: Sequence[Run], *, now: float) -> list[Run]:
    """Return a Celery task's runs that repeat one broker message. Celery's retries are new messages, not repeats."""
    of_message: dict[int, list[Run]] = defaultdict(list)
    for run in runs:
        if run.message is not None and run.ran:
            of_message[run.message].append(run)
    for same in of_message.values():
        same.sort(key=_began)
        sure = [run for run in same if run.has_ended or now - _began(run) >= SURE_AFTER_SECONDS]
        if len(sure) > 1:
            return sure
    return []


type Heard = Callable[[str], float | None]
"""Returns the time of a worker process's last event, or None if the process has exited."""


def is_undecided(runs: Sequence[Run], *, heard: Heard) -> bool:
    """Return whether it is too early to tell if two runs of a Celery task overlapped.

    That is so while the earlier run is unfinished and its worker has sent no event since the later run began: the
    worker may have died. `heard` returns the time of a worker's last event.
    """
    for earlier, later in pairwise(runs):
        heard_at = heard(earlier.process)
        if earlier.outcome is None and heard_at is not None and heard_at <= _began(later):
            return True
    return False


def overlap(runs: Sequence[Run], *, heard: Heard) -> tuple[bool, bool]:
    """Return whether two runs of a Celery task overlapped, and whether one finished after the next had started."""
    overlapped = ended_late = False
    for earlier, later in pairwise(runs):
        ended = earlier.times[ENDED]
        if earlier.outcome in REAL_ENDS and ended is not None:
            is_late = ended > _began(later) + SAME_TIME_SECONDS
            overlapped, ended_late = overlapped or is_late, ended_late or is_late
        elif earlier.outcome is None:
            overlapped = overlapped or heard(earlier.process) is not None
        elif earlier.outcome is Outcome.STOPPED and ended is not None:
            overlapped = overlapped or ended > _began(later) + SAME_TIME_SECONDS
    return overlapped, ended_late


def lost(runs: Sequence[Run], *, acked_late: Collection[str]) -> list[Run]:
    """Return a list with the first run of a Celery task that was lost, or an empty list.

    A run is lost if its worker died mid-run and no redelivery follows. `acked_late` names the tasks with acks_late,
    which the broker redelivers when their worker dies.
    """
    for run in runs:
        if run.outcome is Outcome.GONE and run.times[BEGAN] is not None:
            was_told = run.clocks[ENDED] is not None  # Celery itself reported the failure
            came_again = any(other.message == run.message and other is not run for other in runs)
            if not came_again and (was_told or run.task not in acked_late):
                return [run]
    return []


def _began(run: Run) -> float:
    began = run.times[BEGAN]
    assert began is not None  # guaranteed by `Run.ran`
    return began

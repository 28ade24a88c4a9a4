"""Detects duplicate, overlapping and lost runs among the runs of one Celery task id."""

import uuid
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from fencewatch.workitems.onboarding.shadow.runs import BEGAN, ENDED, Outcome, Run

SURE_AFTER_SECONDS = 2.0
"""A second run counts only after this long, because Celery may skip a task that has already succeeded."""
SAME_TIME_SECONDS = 0.1
"""The precision with which two workers' clocks can be compared. A shorter overlap is ignored."""
REAL_ENDS = (Outcome.SUCCEEDED, Outcome.FAILED, Outcome.RETRIED)


@dataclass(frozen=True, slots=True)
class Finding:
    """An operation that ran twice or was lost. `runs` is ordered by start time.

    `overlapped` means that two runs were concurrent, `ended_late` that a run finished after the next had started, and
    `lost` that the worker died mid-run and no redelivery follows. `sent` counts the sends, if they are reported.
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
        """The names in KINDS that apply to this finding. They are also columns of `shadow_task`."""
        return tuple(name for name in KINDS if getattr(self, name))


KINDS = ("ran_twice", "overlapped", "ended_late", "lost")


@dataclass(slots=True, eq=False)
class Operation:
    """Everything observed about one task id.

    `sent` holds the retry count of each message sent. `told` and `ends_told` hold what was last reported about it.
    """

    runs: list[Run] = field(default_factory=list)
    sent: list[int] = field(default_factory=list)
    finding_id: uuid.UUID | None = None
    told: tuple[str, ...] = ()
    ends_told: tuple[Outcome | None, ...] = ()


def recognise(runs: Sequence[Run]) -> None:
    """Infer the message of runs whose task-received event was missed, as happens just after a worker starts.

    If another run of the same task id ended without sending a new message, both runs had the same message.
    """
    ends = (Outcome.SUCCEEDED, Outcome.FAILED, Outcome.GONE, Outcome.PUT_BACK)
    known = [run for run in runs if run.message is not None and run.ran and run.outcome in ends]
    for run in runs:
        if known and run.message is None and run.ran and (not known[-1].retries or _began(known[-1]) < _began(run)):
            run.message, run.task = known[-1].message, known[-1].task


def repeated(runs: Sequence[Run], *, now: float) -> list[Run]:
    """Return the runs of a message that ran more than once. A Celery retry is a new message, so it does not count."""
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
    """Return whether an unfinished run's worker has been silent since the next run began, so that it may have died."""
    for earlier, later in pairwise(runs):
        heard_at = heard(earlier.process)
        if earlier.outcome is None and heard_at is not None and heard_at <= _began(later):
            return True
    return False


def overlap(runs: Sequence[Run], *, heard: Heard) -> tuple[bool, bool]:
    """Return whether two of the runs overlapped, and whether one finished after the next had started."""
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
    """Return the first run whose worker died mid-run and that will not be redelivered, as a list of at most one.

    `acked_late` names the tasks with acks_late, which the broker redelivers when their worker dies.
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

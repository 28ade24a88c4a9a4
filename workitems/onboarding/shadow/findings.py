"""Findings: operations that ran twice or were lost, decided from their runs."""

import uuid
from collections import defaultdict
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass, field
from itertools import pairwise

from fencewatch.workitems.onboarding.shadow.runs import BEGAN, ENDED, Outcome, Run

SURE_AFTER_SECONDS = 2.0
"""Celery may notice at once that a task has succeeded before, and then skips it. So a second run must last this long."""
SAME_TIME_SECONDS = 0.1
"""How exactly the clocks of two workers can be compared. Less than this is no overlap."""
REAL_ENDS = (Outcome.SUCCEEDED, Outcome.FAILED, Outcome.RETRIED)


@dataclass(frozen=True, slots=True)
class Finding:
    """What went wrong with one operation. `runs` are in the order of their begin.

    `overlapped`: two runs were under way at the same time. `ended_late`: a run ended after another one had taken over.
    `lost`: its worker ended in the middle, and nobody runs it again. `sent`: how often it was sent, if that is known.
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
        """The names of what is true of it, as the columns of `shadow_task` have them."""
        return tuple(name for name in KINDS if getattr(self, name))


KINDS = ("ran_twice", "overlapped", "ended_late", "lost")


@dataclass(slots=True, eq=False)
class Operation:
    """Everything that was seen of one task id. `sent`: the number of retries in each message that was sent, if told.

    `told` and `ends_told` say what was reported about it so far.
    """

    runs: list[Run] = field(default_factory=list)
    sent: list[int] = field(default_factory=list)
    finding_id: uuid.UUID | None = None
    told: tuple[str, ...] = ()
    ends_told: tuple[Outcome | None, ...] = ()


def recognise(runs: Sequence[Run]) -> None:
    """Find the message of runs whose arrival was not seen, as in the first moment of a new worker.

    If another run of the same id ended without sending a new message, they had the same one.
    """
    ends = (Outcome.SUCCEEDED, Outcome.FAILED, Outcome.GONE, Outcome.PUT_BACK)
    known = [run for run in runs if run.message is not None and run.ran and run.outcome in ends]
    for run in runs:
        if known and run.message is None and run.ran and (not known[-1].retries or _began(known[-1]) < _began(run)):
            run.message, run.task = known[-1].message, known[-1].task


def repeated(runs: Sequence[Run], *, now: float) -> list[Run]:
    """The runs of a message that ran more than once. Retries are messages of their own, so they are not among them."""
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
"""When a worker process was last heard; None if it has ended."""


def is_undecided(runs: Sequence[Run], *, heard: Heard) -> bool:
    """Whether an earlier run may still be under way, or its worker may have died: nobody has heard of it since."""
    for earlier, later in pairwise(runs):
        heard_at = heard(earlier.process)
        if earlier.outcome is None and heard_at is not None and heard_at <= _began(later):
            return True
    return False


def overlap(runs: Sequence[Run], *, heard: Heard) -> tuple[bool, bool]:
    """Whether two of these runs overlapped, and whether one ended after the next one had taken over."""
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
    """A run whose worker ended in the middle, and that nobody repeats; at most one.

    `acked_late`: tasks that Celery acknowledges after their end. If their worker ends, the broker delivers them again.
    """
    for run in runs:
        if run.outcome is Outcome.GONE and run.times[BEGAN] is not None:
            was_told = run.clocks[ENDED] is not None  # Celery itself gave it up
            came_again = any(other.message == run.message and other is not run for other in runs)
            if not came_again and (was_told or run.task not in acked_late):
                return [run]
    return []


def _began(run: Run) -> float:
    began = run.times[BEGAN]
    assert began is not None  # `ran` says so
    return began

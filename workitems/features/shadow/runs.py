"""Matches Celery events to task runs. A run is one delivery of a broker message to a Celery worker."""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

RECEIVED, BEGAN, ENDED = range(3)
"""Indexes into `Run.times` and `Run.clocks`, one for each of a run's three events."""


class Outcome(StrEnum):
    """The ways in which a run of a Celery task can end."""

    SUCCEEDED = "succeeded"
    FAILED = "failed"
    RETRIED = "retried"  # Celery sent a new message with a higher retry count
    GIVEN_BACK = "given_back"  # the task rejected the message and requeued it
    PUT_BACK = "put_back"  # its process was killed, and Celery put the message back
    STOPPED = "stopped"  # revoked, expired or cancelled
    SKIPPED = "skipped"  # the task had already succeeded, so Celery did not run it
    UNSEEN = "unseen"  # the task left its worker without a final event
    GONE = "gone"  # its worker died mid-run


ENDS: Final = {
    "task-succeeded": Outcome.SUCCEEDED,
    "task-failed": Outcome.FAILED,
    "task-retried": Outcome.RETRIED,
    "task-rejected": Outcome.GIVEN_BACK,
    "task-revoked": Outcome.STOPPED,
    "task-cancelled": Outcome.STOPPED,
}
"""The events that end a run."""


@dataclass(slots=True, eq=False)
class Run:
    """One delivery of a Celery task's message to the worker `process`. Times are seconds on this process's clock.

    `message` is a hash of the message, equal for redeliveries, or None if the task-received event was missed. `clocks`
    holds Celery's logical clock for each event, which matches late, duplicate or reordered events to their run.
    """

    process: str
    task: str = ""
    message: int | None = None
    retries: int = 0
    times: list[float | None] = field(default_factory=lambda: [None, None, None])
    clocks: list[int | None] = field(default_factory=lambda: [None, None, None])
    outcome: Outcome | None = None

    @property
    def has_ended(self) -> bool:
        return self.outcome is not None

    @property
    def ran(self) -> bool:
        """True if the Celery task's code ran, and did not itself put its message back in the queue."""
        return self.times[BEGAN] is not None and self.outcome not in (Outcome.GIVEN_BACK, Outcome.SKIPPED)

    @property
    def seconds(self) -> float | None:
        """How long this run of a Celery task took, in seconds, or None if that is unknown."""
        began, ended = self.times[BEGAN], self.times[ENDED]
        return None if began is None or ended is None else max(0.0, ended - began)

    @property
    def held_seconds(self) -> float | None:
        """The seconds from a Celery worker's receipt of the task message to the end of this run, or None if unknown."""
        received, ended = self.times[RECEIVED], self.times[ENDED]
        return None if received is None or ended is None else max(0.0, ended - received)

    def knows(self, *, process: str, moment: int, clock: int) -> bool:
        """Return whether this run already has the Celery event with this worker, kind (`moment`) and logical clock."""
        return self.clocks[moment] == clock and self.process == process

    def fits(self, *, process: str, moment: int, clock: int) -> bool:
        """Return whether a Celery event can belong to this run, by its worker, kind (`moment`) and logical clock."""
        if self.process != process or self.clocks[moment] is not None:
            return False
        if moment != ENDED and self.outcome in (Outcome.GONE, Outcome.UNSEEN):
            return False
        return all(
            known is None or (known < clock if other < moment else known > clock)
            for other, known in enumerate(self.clocks)
        )

    def note(self, *, moment: int, clock: int, at: float) -> None:
        """Record the logical clock and time of a Celery event. `moment` is RECEIVED, BEGAN or ENDED."""
        self.clocks[moment] = clock
        self.times[moment] = at


def run_of(runs: list[Run], *, process: str, moment: int, clock: int, began_at: float | None = None) -> Run | None:
    """Return the one of a task id's `runs` that a Celery event belongs to, or None if the event is a duplicate.

    If no run fits, a new one is appended. If several fit, the one that started closest to `began_at` is chosen.
    """
    fitting = []
    for run in runs:
        if run.knows(process=process, moment=moment, clock=clock):
            return None
        if run.fits(process=process, moment=moment, clock=clock):
            fitting.append(run)
    if moment == ENDED:
        begun = [run for run in fitting if run.times[BEGAN] is not None]
        fitting = begun or fitting
    if len(fitting) > 1 and began_at is not None:
        return min(fitting, key=lambda run: abs((run.times[BEGAN] or began_at) - began_at))
    if fitting:
        return fitting[0]
    new = Run(process=process)
    runs.append(new)
    return new

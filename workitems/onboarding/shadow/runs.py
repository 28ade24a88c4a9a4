"""Runs: one delivery of a Celery message to a worker, and what became of it. Events are matched to runs here."""

from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final

RECEIVED, BEGAN, ENDED = range(3)
"""The three moments of a run, each told by an event."""


class Outcome(StrEnum):
    """How a run ended."""

    SUCCEEDED = "succeeded"
    FAILED = "failed"
    RETRIED = "retried"  # Celery sent a new message, which counts one retry more
    GIVEN_BACK = "given_back"  # the code rejected the message, so that it comes again
    PUT_BACK = "put_back"  # its process was killed, and Celery put the message back
    STOPPED = "stopped"  # revoked, expired or cancelled
    SKIPPED = "skipped"  # Celery knew that it had succeeded before, and did not run the code
    UNSEEN = "unseen"  # its worker does not have it any more, and told no end
    GONE = "gone"  # its worker ended in the middle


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
    """One run. `process` is the worker process that had it. Times are the watcher's, in seconds.

    `message` stands for the content of the message: when a broker delivers a message again, it is the same. None: the
    event that tells it was not seen.

    Celery numbers the events of a process (`clock`). With these numbers, events find their run although they arrive
    late, twice or in another order.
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
        """Whether the task's code ran, and nobody asked for another run of the same message."""
        return self.times[BEGAN] is not None and self.outcome not in (Outcome.GIVEN_BACK, Outcome.SKIPPED)

    @property
    def seconds(self) -> float | None:
        """How long it ran."""
        began, ended = self.times[BEGAN], self.times[ENDED]
        return None if began is None or ended is None else max(0.0, ended - began)

    @property
    def held_seconds(self) -> float | None:
        """How long its worker had the message, from its arrival to the end of the run."""
        received, ended = self.times[RECEIVED], self.times[ENDED]
        return None if received is None or ended is None else max(0.0, ended - received)

    def knows(self, *, process: str, moment: int, clock: int) -> bool:
        """Whether this event is here already."""
        return self.clocks[moment] == clock and self.process == process

    def fits(self, *, process: str, moment: int, clock: int) -> bool:
        """Whether an event of this moment can belong to this run."""
        if self.process != process or self.clocks[moment] is not None:
            return False
        if moment != ENDED and self.outcome in (Outcome.GONE, Outcome.UNSEEN):
            return False
        return all(
            known is None or (known < clock if other < moment else known > clock)
            for other, known in enumerate(self.clocks)
        )

    def note(self, *, moment: int, clock: int, at: float) -> None:
        """Add what an event told."""
        self.clocks[moment] = clock
        self.times[moment] = at


def run_of(runs: list[Run], *, process: str, moment: int, clock: int, began_at: float | None = None) -> Run | None:
    """The run to which an event belongs: a new one if none fits, and None if the event came twice.

    `began_at`: the event of an end tells when the run began. That decides if a worker runs the same task twice at once.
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

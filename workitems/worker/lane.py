"""Per-job-type state of a worker, which decides how many items to claim next."""

import time
from collections import Counter
from dataclasses import dataclass, field

from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.states import Target
from fencewatch.workitems.worker.attempt import ClaimOutcome
from fencewatch.workitems.worker.batch_writer import MAX_BATCH

AHEAD_SECONDS = 0.2  # items of fast job types are prefetched this long before a slot is free
FIRST_BATCH = 100  # items of the first claim, which start while the second is under way
MISSES = 10  # a lane pauses after this many consecutive items hit an unavailable dependency
REST_SECONDS = 10.0  # the length of that pause


@dataclass(eq=False, slots=True)
class Lane:
    """A worker process's counters for one job type: claims held, throughput and backoff. Its clock is monotonic."""

    job: JobType
    claims_ahead: bool  # prefetch items; off if only one handler runs at once
    is_due: bool = False
    is_overdue: bool = False  # leases have expired
    is_outranked: bool = False  # another job type has items of a higher priority
    last_claim: int = 0  # sequence number; the lane with the lowest claims next
    held: int = 0  # claims that have not ended
    ended: Counter[ClaimOutcome] = field(default_factory=Counter)
    paused_until: float = 0.0
    _misses: int = 0
    _rate: float = 0.0
    _rated: tuple[float, int] = (0.0, 0)  # the time of the last measurement, and the total of ended claims then

    def limit(self, free: int) -> int:
        """Return how many items to claim now. `free` is the idle handler slots minus the items waiting for a slot."""
        return 0 if self.missing(free) > 0 else self._at_once(free + self._ahead())

    def limit_for_newcomers(self, free: int) -> int:
        """Return how many items to claim now that will start before the prefetched ones."""
        return 0 if self._misses else self._at_once(max(free, self._ahead()))

    def _at_once(self, items: int) -> int:
        if self._misses or self.job.target == Target.D:
            return min(items, 1)
        return min(items, MAX_BATCH if self.last_claim else FIRST_BATCH)

    def missing(self, free: int) -> int:
        """Return how many of the worker's items must finish before it claims more items of this job type.

        This wait lets the worker claim in large batches. `free` is the number of idle handler slots.
        """
        if self._misses:
            return max(self.held, 1 - free)
        return max(1, self._ahead() // 2) - self._ahead() - free

    def _ahead(self) -> int:
        claims_ahead = self.claims_ahead and not self.is_outranked and self.job.target != Target.D
        return int(self.rate() * AHEAD_SECONDS) if claims_ahead else 0

    def rate(self) -> float:
        """Return how many items of this job type the worker has recently finished per second."""
        now, total = time.monotonic(), self.ended.total()
        if now - self._rated[0] >= AHEAD_SECONDS:
            self._rate, self._rated = (total - self._rated[1]) / (now - self._rated[0]), (now, total)
        return self._rate

    def count(self, ended: ClaimOutcome) -> None:
        """Count a claim that has `ended`. Pause this job type after MISSES claims in a row have met an outage."""
        self.held -= 1
        self.ended[ended] += 1
        self._misses = self._misses + 1 if ended == ClaimOutcome.AWAY else 0
        if self._misses >= MISSES:
            self.paused_until = time.monotonic() + REST_SECONDS

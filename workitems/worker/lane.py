"""Lane: one job type in one worker process, and how many of its items to claim next."""

import time
from collections import Counter
from dataclasses import dataclass, field

from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.states import Target
from fencewatch.workitems.worker.attempt import ClaimOutcome
from fencewatch.workitems.worker.batch_writer import MAX_BATCH

AHEAD_SECONDS = 0.2  # items of quick job types are claimed so long before a slot is free for them
MISSES = 10  # so many items in a row could not run, because something on our side was missing
REST_SECONDS = 10.0  # the pause after that


@dataclass(eq=False, slots=True)
class Lane:
    """Times are on this host's monotonic clock."""

    job: JobType
    claims_ahead: bool  # for quick job types, and not if only one handler runs at once
    is_due: bool = False
    is_overdue: bool = False  # leases have run out
    last_claim: int = 0  # number of its last claim; the lane with the lowest is next
    held: int = 0  # claims that have not ended
    ended: Counter[ClaimOutcome] = field(default_factory=Counter)
    paused_until: float = 0.0
    _misses: int = 0
    _rate: float = 0.0
    _rated: tuple[float, int] = (0.0, 0)  # when, and how many had ended

    def limit(self, free: int) -> int:
        """How many items to claim while so many slots are free, which may be below zero. Zero: none now."""
        if self.missing(free) > 0:
            return 0
        return 1 if self._misses or self.job.target == Target.D else min(free + self._ahead(), MAX_BATCH)

    def missing(self, free: int) -> int:
        """How many items have to end before the next claim. One large claim costs less than many small ones."""
        if self._misses:
            return max(self.held, 1 - free)
        if self.job.target == Target.D:
            return 1 - free
        return max(1, self._ahead() // 2) - self._ahead() - free

    def _ahead(self) -> int:
        return int(self.rate() * AHEAD_SECONDS) if self.claims_ahead else 0

    def rate(self) -> float:
        """How many items end in a second."""
        now, total = time.monotonic(), self.ended.total()
        if now - self._rated[0] >= AHEAD_SECONDS:
            self._rate, self._rated = (total - self._rated[1]) / (now - self._rated[0]), (now, total)
        return self._rate

    def count(self, ended: ClaimOutcome) -> None:
        """Note how a claim ended."""
        self.held -= 1
        self.ended[ended] += 1
        self._misses = self._misses + 1 if ended == ClaimOutcome.AWAY else 0
        if self._misses >= MISSES:
            self.paused_until = time.monotonic() + REST_SECONDS

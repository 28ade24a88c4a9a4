"""The claim cursor, which limits how far back a worker searches for due items.

While any session holds an old snapshot, PostgreSQL keeps the index entries of all items that ran since, and a search
from the start reads them all. So a worker resumes where its last claim ended. Late commits, released items and expired
leases lie before that point, so it also searches further back: the slower that search, the less often. Without an old
snapshot it is cheap.
"""

import time
from collections.abc import Iterable
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from fencewatch.workitems import protocol

SHARE = 0.02  # of the time, for each kind of search
LONGEST_REST_SECONDS = 60.0
QUICK_SECONDS = 0.005
RECENT = timedelta(seconds=2)  # most producers commit within this time


@dataclass(slots=True)
class Throttle:
    """A rate limit that keeps one kind of query to SHARE of the elapsed time."""

    seconds: float = 0.0  # the shorter of the last two durations, since one slow query may be chance
    _last: float = 0.0
    _ended_at: float = 0.0

    def took(self, seconds: float) -> None:
        """Record the duration of a query that has just finished."""
        self.seconds, self._last, self._ended_at = min(seconds, self._last), seconds, time.monotonic()

    def is_throttled(self) -> bool:
        """Return whether it is too early for the next query."""
        return time.monotonic() < self._ended_at + min(self.seconds / SHARE, LONGEST_REST_SECONDS)


@dataclass(slots=True)
class ClaimCursor:
    """A worker's position in each job type's queue. `since` holds the due time at which the next claim starts."""

    since: dict[str, datetime | None] = field(default_factory=dict)
    whole: Throttle = field(default_factory=Throttle)
    recent: Throttle = field(default_factory=Throttle)

    def poll(self, names: Iterable[str], *, is_idle: bool, seconds_ago: float, using: str) -> dict[str, protocol.Due]:
        """Call `protocol.due` from the cursor's position. With `is_idle`, search further back first."""
        since = {name: self.since.get(name) for name in names}
        pace = None
        if not self.whole.is_throttled() or (is_idle and self.whole.seconds < QUICK_SECONDS):
            pace, since = self.whole, dict.fromkeys(since)
        elif not self.recent.is_throttled() or is_idle:
            pace, since = self.recent, {name: at and at - RECENT for name, at in since.items()}
        found = protocol.due(since, seconds_ago=seconds_ago, using=using)
        if pace is not None:
            pace.took(max((due.seconds for due in found.values()), default=0.0))
        self.since |= {name: due.since for name, due in found.items()}
        return found

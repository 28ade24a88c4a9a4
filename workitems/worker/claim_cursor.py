"""The claim cursor, which remembers a worker's position in the queue so that polling stays fast.

While any session holds an old snapshot, PostgreSQL cannot remove the index entries of finished items. A search from
the start of the queue must skip all those entries. So a worker starts its search at the due time of its last claim.
Such a search misses late commits, released items and expired leases. The worker therefore starts further back now and
then. The longer that wider search takes, the less often it runs.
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
    """A rate limit that spaces out a repeated query, so that it takes at most the fraction SHARE of the time."""

    seconds: float = 0.0  # the shorter of the last two durations, since one slow query may be chance
    _last: float = 0.0
    _ended_at: float = 0.0

    def took(self, seconds: float) -> None:
        """Record that a throttled query has just finished after `seconds`, which sets the wait before the next one."""
        self.seconds, self._last, self._ended_at = min(seconds, self._last), seconds, time.monotonic()

    def is_throttled(self) -> bool:
        """Return whether it is too early to repeat the query that this object throttles."""
        return time.monotonic() < self._ended_at + min(self.seconds / SHARE, LONGEST_REST_SECONDS)


@dataclass(slots=True)
class ClaimCursor:
    """A worker's position in the queue. `since` maps each job type to the due time from which to search for items."""

    since: dict[str, datetime | None] = field(default_factory=dict)
    whole: Throttle = field(default_factory=Throttle)
    recent: Throttle = field(default_factory=Throttle)

    def poll(self, names: Iterable[str], *, is_idle: bool, seconds_ago: float, using: str) -> dict[str, protocol.Due]:
        """Return a `Due` for each job type in `names`, which says when its next item is due.

        The search starts at this worker's position in the queue. It starts further back now and then, and always with
        `is_idle`. `seconds_ago` is passed to `protocol.due`.
        """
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

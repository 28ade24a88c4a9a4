"""The claim cursor, which remembers a worker's position in the queue so that polling stays fast.

While any session holds an old snapshot, PostgreSQL cannot remove the index entries of finished items. A search from
the start of the queue must skip all those entries. So a worker remembers where each partition's next item is, and polls
only for items that became due since its last poll. Such a search misses late commits, released items and expired
leases. The worker therefore starts further back now and then. The longer that wider search takes, the less often it
runs.
"""

import time
from collections import defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from datetime import datetime, timedelta

from fencewatch.workitems import protocol
from fencewatch.workitems.protocol.lease import COUNTED
from fencewatch.workitems.worker.backlog import Backlog, Shares

SHARE = 0.02  # of the time, for each kind of search
LONGEST_REST_SECONDS = 60.0
QUICK_SECONDS = 0.005
OVERLAP = timedelta(seconds=0.1)  # of two polls; an enqueue by itself commits within this time
RECENT = timedelta(seconds=2)  # most producers commit within this time
RECOUNTED = 200  # a whole search counts no more items than this of a backlog that is known to be long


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
    """A worker's position in the queue: by job type, the due items that it knows, and the time to poll from."""

    since: dict[str, datetime | None] = field(default_factory=dict)
    backlogs: defaultdict[str, Backlog] = field(default_factory=lambda: defaultdict(Backlog))
    whole: Throttle = field(default_factory=Throttle)
    recent: Throttle = field(default_factory=Throttle)

    def poll(self, names: Iterable[str], *, is_idle: bool, seconds_ago: float, using: str) -> dict[str, protocol.Due]:
        """Return a `Due` for each job type in `names`, and add the due items to its backlog.

        The search starts at this worker's position in the queue. It starts further back now and then, and always with
        `is_idle`. `seconds_ago` is passed to `protocol.due`.
        """
        since = {name: self.since.get(name) for name in names}
        pace = maximum = None
        if not self.whole.is_throttled() or (is_idle and self.whole.seconds < QUICK_SECONDS):
            pace, since = self.whole, dict.fromkeys(since)
            maximum = RECOUNTED if any(self.backlogs[name].exceeds(COUNTED) for name in since) else None
        elif not self.recent.is_throttled() or is_idle:
            pace, since = self.recent, {name: at and at - RECENT for name, at in since.items()}
        found = protocol.due(since, seconds_ago=seconds_ago, most=maximum, using=using)
        if pace is not None:
            pace.took(max((due.seconds for due in found.values()), default=0.0))
        for name, due in found.items():
            self.since[name] = due.at and due.at - OVERLAP
            self.backlogs[name].add(due.partitions)
        return found

    def rewind(self, claim: protocol.Claim) -> None:
        """Let the next poll find an item that has gone back to its old place in the queue."""
        if (since := self.since.get(claim.job_type)) is not None and claim.available_at is not None:
            self.since[claim.job_type] = min(since, claim.available_at)

    def claimed(self, name: str, shares: Shares, claims: Sequence[protocol.Claim]) -> None:
        """Advance the position past the `claims` that were made with these `shares` of a job type's backlog."""
        emptied, since = self.backlogs[name].claimed(shares, claims), self.since.get(name)
        if emptied is not None and since is not None:
            self.since[name] = min(since, emptied)

"""Lookout: how far back a worker looks for due items.

While somebody holds an old snapshot, PostgreSQL keeps the index entries of all items that ran since. A search from the
start reads them all. So a worker goes on from where its last claim ended. Items that were committed late or given back
lie before that place, and so do leases that ran out. For these it looks further back: the longer that takes, the more
seldom. Without an old snapshot it takes no time to speak of.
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
    """Keeps a search to its share of the time."""

    seconds: float = 0.0  # the shorter of the last two searches: a single slow one may be chance
    _last: float = 0.0
    _ended_at: float = 0.0

    def took(self, seconds: float) -> None:
        """Note a search that has just ended."""
        self.seconds, self._last, self._ended_at = min(seconds, self._last), seconds, time.monotonic()

    def is_throttled(self) -> bool:
        """Whether it is too early for the next search."""
        return time.monotonic() < self._ended_at + min(self.seconds / SHARE, LONGEST_REST_SECONDS)


@dataclass(slots=True)
class ClaimCursor:
    """`since`: by job type, where the next claim begins."""

    since: dict[str, datetime | None] = field(default_factory=dict)
    whole: Throttle = field(default_factory=Throttle)
    recent: Throttle = field(default_factory=Throttle)

    def poll(self, names: Iterable[str], *, is_idle: bool, seconds_ago: float, using: str) -> dict[str, protocol.Due]:
        """As `protocol.due`. `is_idle`: if it finds nothing, the worker ends or sleeps, so it looks back sooner."""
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

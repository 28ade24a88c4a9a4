"""Decides when the next scan is due, so that the team's database can sleep between two."""

import math
import time
from collections.abc import Callable

REST_SECONDS = 2  # the shortest interval, and the default


class Cadence:
    """Keeps `seconds` between scans. After a failure it retries sooner, with pauses that double up to `seconds`."""

    def __init__(self, seconds: int, *, clock: Callable[[], float] = time.monotonic) -> None:
        self.seconds, self._clock = seconds, clock
        self._due_at, self._retry = -math.inf, REST_SECONDS

    @property
    def is_due(self) -> bool:
        """True if the pause after the last scan is over."""
        return self.seconds <= REST_SECONDS or self._clock() >= self._due_at

    def note_scan(self, *, has_failed: bool) -> None:
        """Begin the pause after a scan."""
        self._due_at = self._clock() + (self._retry if has_failed else self.seconds)
        self._retry = min(2 * self._retry, self.seconds) if has_failed else REST_SECONDS

"""Timers for the demo's recurring events. Intervals start short, to fill the dashboard, and grow after ten minutes."""

import random
import time
from dataclasses import dataclass, field

SLOWS_DOWN_AFTER = 600.0  # seconds
SLOWDOWN = 4.0


@dataclass(kw_only=True)
class Interval:
    """An event that is due `first` seconds after the start, and then about every `every` seconds."""

    first: float
    every: float
    _due: float = field(init=False)
    _started: float = field(init=False)

    def __post_init__(self) -> None:
        self._started = time.monotonic()
        self._due = self._started + self.first

    def is_due(self) -> bool:
        """Return whether the event is due, and if so schedule the next one."""
        now = time.monotonic()
        if now < self._due:
            return False
        factor = SLOWDOWN if now - self._started > SLOWS_DOWN_AFTER else 1.0
        self._due = now + self.every * factor * random.uniform(0.8, 1.2)
        return True

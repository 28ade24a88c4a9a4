"""The periods that charts cover, and the points of their series."""

import datetime
from collections.abc import Mapping
from dataclasses import dataclass

MINUTE = datetime.timedelta(minutes=1)
_EPOCH = datetime.datetime.fromtimestamp(0, datetime.UTC)


@dataclass(frozen=True)
class Period:
    """The time that a chart covers: `buckets` steps of `minutes` each, aligned to UTC."""

    name: str
    label: str
    minutes: int
    buckets: int

    @property
    def step(self) -> datetime.timedelta:
        """The length of one bucket."""
        return self.minutes * MINUTE

    def starts(self, at: datetime.datetime) -> list[datetime.datetime]:
        """Return the start of each bucket, oldest first. The last one holds the last whole minute before `at`."""
        last = _EPOCH + (at - MINUTE - _EPOCH) // self.step * self.step
        return [last - back * self.step for back in reversed(range(self.buckets))]


HOUR = Period("hour", "Hour", 1, 60)
DAY = Period("day", "Day", 15, 96)
WEEK = Period("week", "Week", 120, 84)
MONTH = Period("month", "30 days", 360, 120)
PERIODS: Mapping[str, Period] = {period.name: period for period in (HOUR, DAY, WEEK, MONTH)}
NEW_CAUSE = Period("new", "Two hours", 5, 24)
OLD_CAUSE = Period("old", "Day", 60, 24)


@dataclass(frozen=True, slots=True)
class Point:
    """One value of a series, from `since` up to but excluding `until`. None is a gap, which is not zero."""

    since: datetime.datetime
    until: datetime.datetime
    value: float | None


type Series = tuple[Point, ...]

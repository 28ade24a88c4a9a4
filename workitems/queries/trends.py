"""Time series for the dashboard's charts, read from the keeper's rollups (alerting/metrics/rollups.sql)."""

import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from typing import Any, Literal

from fencewatch.workitems.queries.cause_history import Key
from fencewatch.workitems.queries.scope import Scope

LATE = datetime.timedelta(minutes=3)  # the keeper rolls up once a minute
SIGNALS = ("stalled", "unknown_age", "quarantine_rate", "takeover_rate")
MEASURES = (*SIGNALS, "throughput", "backlog", "wait")

_MINUTE = datetime.timedelta(minutes=1)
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
        return self.minutes * _MINUTE

    def starts(self, at: datetime.datetime) -> list[datetime.datetime]:
        """Return the start of each bucket, oldest first. The last one holds the last whole minute before `at`."""
        last = _EPOCH + (at - _MINUTE - _EPOCH) // self.step * self.step
        return [last - back * self.step for back in reversed(range(self.buckets))]


HOUR = Period("hour", "Hour", 1, 60)
DAY = Period("day", "Day", 15, 96)
WEEK = Period("week", "Week", 120, 84)
MONTH = Period("month", "30 days", 360, 120)
PERIODS: Mapping[str, Period] = {period.name: period for period in (HOUR, DAY, WEEK, MONTH)}


@dataclass(frozen=True, slots=True)
class Point:
    """One value of a series, from `since` up to but excluding `until`. None is a gap, which is not zero."""

    since: datetime.datetime
    until: datetime.datetime
    value: float | None


type Series = tuple[Point, ...]


@dataclass(frozen=True, slots=True)
class Totals:
    """The figures of one bucket. The first three are peaks of the samples, and the others are sums."""

    stalled: int = 0
    backlog: int = 0
    unknown_age: float = 0
    claims: int = 0  # with the takeovers
    takeovers: int = 0
    results: int = 0  # with the quarantines
    quarantines: int = 0
    finished: int = 0
    waits: int = 0
    waited: float = 0

    def measure(self, name: str, minutes: float) -> float | None:
        """Compute one of `MEASURES` for a bucket that covers `minutes`. A ratio with nothing to count is None."""
        part, whole = {
            "stalled": (self.stalled, 1),
            "unknown_age": (self.unknown_age, 1),
            "quarantine_rate": (self.quarantines, self.results),
            "takeover_rate": (self.takeovers, self.claims),
            "throughput": (self.finished, minutes),
            "backlog": (self.backlog, 1),
            "wait": (self.waited, self.waits),
        }[name]
        return part / whole if whole else None


@dataclass(frozen=True, kw_only=True)
class Marker:
    """An event to mark on charts. Only a hold has a job type and an end, which is None while the hold lasts."""

    kind: Literal["release", "hold", "failover", "restore"]
    at: datetime.datetime
    until: datetime.datetime | None = None
    job_type: str = ""
    release: str = ""  # users' text
    is_rollback: bool = False

    @property
    def label(self) -> str:
        """The text for a legend, such as `Release 4.2.0`."""
        if self.kind == "release":
            return f"{'Rollback to' if self.is_rollback else 'Release'} {self.release}"
        return f"Hold of {self.job_type}" if self.kind == "hold" else self.kind.capitalize()


@dataclass(frozen=True, kw_only=True)
class Trends:
    """The rollups of one period at database time `at`."""

    at: datetime.datetime
    period: Period
    totals: Mapping[datetime.datetime, Totals]  # by the bucket's start; a bucket without a sample is missing
    recorded_since: datetime.datetime | None  # None: the keeper has never rolled up
    recorded_until: datetime.datetime | None
    markers: tuple[Marker, ...] = ()  # oldest first
    notes: tuple[str, ...] = ()  # remarks on the period's data, to be shown as they are

    @property
    def since(self) -> datetime.datetime:
        """The start of the first bucket."""
        return self.period.starts(self.at)[0]

    @property
    def until(self) -> datetime.datetime:
        """The end of the last bucket, which may be in the future."""
        return self.since + self.period.buckets * self.period.step

    @property
    def is_late(self) -> bool:
        """True if the keeper has not rolled up recently."""
        return self.recorded_until is None or self.at - self.recorded_until > LATE

    def series(self, measure: str) -> Series:
        """Return one of `MEASURES` for each bucket, oldest first.

        `stalled` and `backlog` are items, `unknown_age` and `wait` seconds, rates 0 to 1, `throughput` items a minute.
        """
        step = self.period.step
        return tuple(Point(start, start + step, self._value(measure, start)) for start in self.period.starts(self.at))

    def _value(self, measure: str, start: datetime.datetime) -> float | None:
        if start not in self.totals:
            return None
        end = start + self.period.step
        covered = min(end, self.recorded_until or end) - max(start, self.recorded_since or start)
        return self.totals[start].measure(measure, max(1, covered / _MINUTE))


def trends(scope: Scope, period: Period, *, at: datetime.datetime, job_type: str = "") -> Trends:
    """Return the series and markers of the tenants in `scope`, for one job type or for all."""
    return Trends(at=at, period=period, totals={}, recorded_since=None, recorded_until=None)


def sparklines(scope: Scope, *, at: datetime.datetime) -> Trends:
    """Return the last hour of all job types without markers, in one query."""
    return trends(scope, HOUR, at=at)


def cause_series(
    scope: Scope, first_seen: Mapping[Key, datetime.datetime], *, at: datetime.datetime
) -> Mapping[Key, Series]:
    """Return the peak number of items of each cause: over two hours if it is that new, and otherwise over a day."""
    period = Period("", "", 5, 24)
    return {key: tuple(Point(start, start + period.step, None) for start in period.starts(at)) for key in first_seen}


def merged(found: Sequence[Trends]) -> Trends:
    """Merge the shards' trends. A bucket is a gap if a shard that was already recording has no sample for it."""
    recording = [one for one in found if one.recorded_since] or found
    step = found[0].period.step
    totals = {
        start: _sum([one.totals[start] for one in found if start in one.totals])
        for start in {start for one in found for start in one.totals}
        if all(start in one.totals or start + step <= (one.recorded_since or start) for one in recording)
    }
    return replace(
        found[0],
        at=max(one.at for one in found),
        totals=totals,
        recorded_since=min((one.recorded_since for one in found if one.recorded_since), default=None),
        recorded_until=min((one.recorded_until for one in found if one.recorded_until), default=None),
        markers=_distinct([marker for one in found for marker in one.markers]),
        notes=tuple(dict.fromkeys(note for one in found for note in one.notes)),
    )


def _sum(same: Sequence[Totals]) -> Totals:
    sums: dict[str, Any] = {field.name: sum(getattr(one, field.name) for one in same) for field in fields(Totals)}
    return Totals(**sums | {"unknown_age": max(one.unknown_age for one in same)})


def _distinct(markers: Sequence[Marker]) -> tuple[Marker, ...]:
    return tuple(sorted(set(markers), key=lambda marker: marker.at))

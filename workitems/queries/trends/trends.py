"""Time series for the dashboard's charts, read from the keeper's rollups (features/alerting/metrics/rollups.sql)."""

import bisect
import datetime
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, fields, replace
from pathlib import Path
from typing import Any, Literal

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.overview.cause_history import Key
from fencewatch.workitems.queries.trends.flow import MEASURES as OF_FLOW
from fencewatch.workitems.queries.trends.flow import Flow
from fencewatch.workitems.queries.trends.periods import DAY as DAY
from fencewatch.workitems.queries.trends.periods import HOUR as HOUR
from fencewatch.workitems.queries.trends.periods import MINUTE
from fencewatch.workitems.queries.trends.periods import MONTH as MONTH
from fencewatch.workitems.queries.trends.periods import NEW_CAUSE as NEW_CAUSE
from fencewatch.workitems.queries.trends.periods import OLD_CAUSE as OLD_CAUSE
from fencewatch.workitems.queries.trends.periods import PERIODS as PERIODS
from fencewatch.workitems.queries.trends.periods import WEEK as WEEK
from fencewatch.workitems.queries.trends.periods import Period as Period
from fencewatch.workitems.queries.trends.periods import Point as Point
from fencewatch.workitems.queries.trends.periods import Series as Series

LATE = datetime.timedelta(minutes=3)  # the keeper rolls up once a minute
SIGNALS = ("stalled", "unknown_age", "quarantine_rate", "takeover_rate")
MEASURES = (*SIGNALS, "throughput", "backlog", "wait")
SAMPLED = ("stalled", "unknown_age", "backlog", "longest_wait")  # read once a minute; a bucket has their peak
MARKERS = 500  # the newest ones of a period are read

_SQL = Path(__file__).with_name("trends.sql")
_SAME_EVENT = datetime.timedelta(minutes=5)


type _Span = tuple[datetime.datetime, datetime.datetime]


@dataclass(frozen=True, slots=True)
class Totals:
    """The figures of one bucket. The first three and the last are peaks of the samples, and the others are sums."""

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
    longest_wait: float | None = None  # in seconds, of an attached table's due rows, if they have times

    def measure(self, name: str, minutes: float) -> float | None:
        """Compute one of `MEASURES` for a bucket that covers `minutes`. A ratio with nothing to count is None."""
        if name == "longest_wait":
            return self.longest_wait if self.backlog else 0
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
        return f"Pause of {self.job_type}" if self.kind == "hold" else self.kind.capitalize()

    @property
    def word(self) -> str:
        """The first word of `label`, for where there is little room."""
        return self.label.partition(" ")[0]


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
    last_hour: Trends | None = None  # of a longer period, for `current`
    flow: Flow | None = None  # of an attached table, for the same period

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
        if self.flow and measure in OF_FLOW:
            return self.flow.series(measure)
        step = self.period.step
        return tuple(Point(start, start + step, self._value(measure, start)) for start in self.period.starts(self.at))

    def current(self, measure: str) -> Point | None:
        """Return where one of `MEASURES` stands, whatever the period, or None if the last hour has no sample.

        One of `SAMPLED` is its last sample, taken in the minute from `until`. The others cover the last hour, as the
        overview's rates do. The last bucket would not do: it has a peak, or only some minutes.
        """
        hour = self if self.period == HOUR else self.last_hour
        if hour is None or not hour.totals:
            return None
        if measure in SAMPLED:
            last = max(hour.totals)
            return Point(last, last + MINUTE, hour.totals[last].measure(measure, 1))
        return Point(hour.since, hour.until, _sum(list(hour.totals.values())).measure(measure, len(hour.totals)))

    def _value(self, measure: str, start: datetime.datetime) -> float | None:
        if start not in self.totals:
            return None
        end = start + self.period.step
        covered = min(end, self.recorded_until or end) - max(start, self.recorded_since or start)
        return self.totals[start].measure(measure, max(1, covered / MINUTE))


def trends(scope: Scope, period: Period, *, at: datetime.datetime, job_type: str = "") -> Trends:
    """Return the series and markers of the tenants in `scope`, for one job type or for all."""
    found = _without_markers(scope, period, at=at, job_type=job_type)
    if scope.is_empty:
        return found
    params = scope.params | {"sees_all": scope.sees_all, "since": found.since, "job_type": job_type, "most": MARKERS}
    rows = fetch_all(statements(_SQL)["markers"], params, using=DASHBOARD)
    markers = [
        Marker(
            kind="release" if kind == "rollback" else kind,
            at=began,
            until=until if until and until <= at else None,
            job_type=held,
            release=label,
            is_rollback=kind == "rollback",
        )
        for kind, began, until, label, held in rows
        if kind != "note"
    ]
    notes = tuple(label for kind, _, _, label, _ in rows if kind == "note")
    hour = None if period == HOUR else _without_markers(scope, HOUR, at=at, job_type=job_type)
    return replace(found, markers=_distinct(markers), notes=notes, last_hour=hour)


def sparklines(scope: Scope, *, at: datetime.datetime) -> Trends:
    """Return the last hour of all job types without markers, in one query."""
    return _without_markers(scope, HOUR, at=at, job_type="")


def cause_series(
    scope: Scope, first_seen: Mapping[Key, datetime.datetime], *, at: datetime.datetime
) -> Mapping[Key, Series]:
    """Return the peak number of items of each cause: over two hours if it is that new, and otherwise over a day."""
    if not first_seen:
        return {}
    starts = {period: period.starts(at) for period in (NEW_CAUSE, OLD_CAUSE)}
    periods = [NEW_CAUSE if since >= starts[NEW_CAUSE][0] else OLD_CAUSE for since in first_seen.values()]
    columns = zip(("states", "job_types", "codes", "faults"), zip(*first_seen, strict=True), strict=True)
    params = {name: list(column) for name, column in columns} | {
        "tenants": _tenants(scope),
        "minutes": [period.minutes for period in periods],
        "since": [starts[period][0] for period in periods],
    }
    sampled, rows = _read("causes", params)
    items = {place: dict(zip(buckets, counts, strict=True)) for place, (buckets, counts) in rows.items()}
    blank = {period: _blank(sampled, period, starts[period]) for period in set(periods)}
    return {
        key: tuple(
            Point(point.since, point.until, items[place][bucket]) if bucket in items.get(place, ()) else point
            for bucket, point in enumerate(blank[period])
        )
        for place, (key, period) in enumerate(zip(first_seen, periods, strict=True), 1)
    }


def merged(found: Sequence[Trends]) -> Trends:
    """Merge the shards' trends. A bucket is a gap if a shard that was already recording has no sample for it."""
    recording = [one for one in found if one.recorded_since] or found
    step = found[0].period.step
    totals = {
        start: _sum([one.totals[start] for one in found if start in one.totals])
        for start in {start for one in found for start in one.totals}
        if all(start in one.totals or start + step <= (one.recorded_since or start) for one in recording)
    }
    hours = [one.last_hour for one in found if one.last_hour]
    return replace(
        found[0],
        last_hour=merged(hours) if hours else None,
        at=max(one.at for one in found),
        totals=totals,
        recorded_since=min((one.recorded_since for one in found if one.recorded_since), default=None),
        recorded_until=min((one.recorded_until for one in found if one.recorded_until), default=None),
        markers=_distinct([marker for one in found for marker in one.markers]),
        notes=tuple(dict.fromkeys(note for one in found for note in one.notes)),
    )


def _sum(same: Sequence[Totals]) -> Totals:
    names = [field.name for field in fields(Totals) if field.name != "longest_wait"]  # no mirror has shards
    sums: dict[str, Any] = {name: sum(getattr(one, name) for one in same) for name in names}
    sums["unknown_age"] = max(one.unknown_age for one in same)
    return Totals(**sums)


def _distinct(markers: Sequence[Marker]) -> tuple[Marker, ...]:
    """Sort markers by time, dropping the repeats of one event that several shards or worker roles recorded."""
    kept: list[Marker] = []
    last: dict[tuple[str, str], Marker] = {}
    for marker in sorted(markers, key=lambda one: one.at):
        before = last.get((marker.kind, marker.job_type))
        if before is None or not _is_repeat(marker, before):
            kept.append(marker)
            last[marker.kind, marker.job_type] = marker
    return tuple(kept)


def _is_repeat(marker: Marker, before: Marker) -> bool:
    is_after_its_end = before.until is not None and marker.at > before.until
    return marker.release == before.release and marker.at - before.at < _SAME_EVENT and not is_after_its_end


def _without_markers(scope: Scope, period: Period, *, at: datetime.datetime, job_type: str) -> Trends:
    starts = period.starts(at)
    params = {"minutes": period.minutes, "tenants": _tenants(scope), "job_type": job_type, "since": starts[0]}
    sampled, rows = _read("totals", params)
    buckets = [point.since for point in _blank(sampled, period, starts) if point.value is not None]
    return Trends(
        at=at,
        period=period,
        totals={start: Totals(*rows.get(start, ())) for start in buckets},
        recorded_since=sampled[0][0] if sampled else None,
        recorded_until=sampled[-1][1] if sampled else None,
    )


def _tenants(scope: Scope) -> list[bytes]:
    return [b""] if scope.sees_all else list(scope.tenants)


def _read(name: str, params: Mapping[str, Any]) -> tuple[list[_Span], dict[Any, list[Any]]]:
    """Run a statement of trends.sql. Return the sampled spans of time, and the other rows by their first column."""
    rows = fetch_all(statements(_SQL)[name], params, using=DASHBOARD)
    sampled = [(span.lower, span.upper) for key, spans, *_ in rows if key is None for span in spans]
    return sampled, {key: rest for key, _, *rest in rows if key is not None}


def _blank(sampled: Sequence[_Span], period: Period, starts: Sequence[datetime.datetime]) -> Series:
    """Return a series that is zero in each bucket with a sample, and a gap in the others."""
    step, ends = period.step, [until for _, until in sampled]

    def has_sample(start: datetime.datetime) -> bool:
        place = bisect.bisect_right(ends, start)
        return place < len(ends) and sampled[place][0] < start + step

    return tuple(Point(start, start + step, 0 if has_sample(start) else None) for start in starts)

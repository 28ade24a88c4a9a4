"""The flow of an attached table's jobs: how many were done and have failed over time, and how many wait.

A number is None where it is not known, as for a time whose jobs their queue had deleted before a count.
"""

import datetime
import itertools
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any, NamedTuple

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row, statements
from fencewatch.workitems.queries.common.scope import Scope
from fencewatch.workitems.queries.status.unseen import NOTHING, Unseen
from fencewatch.workitems.queries.trends.periods import MINUTE, Period, Point, Series

MEASURES = ("done", "failed", "failure_share")
RECENT = Period("recent", "Three hours", 1, 180)  # mirror/scanning/finished.py counts so many single minutes
FEWEST_OF_BURST = 20  # failures

_SQL = Path(__file__).with_name("flow.sql")

type _Span = tuple[datetime.datetime, datetime.datetime]


@dataclass(frozen=True, kw_only=True)
class Finished:
    """The jobs that finished in a time. Where a number `is_cut`, jobs of a part of that time were not seen."""

    done: int | None = None
    failed: int | None = None
    failure_share: float | None = None  # of the jobs of the times in which successes were seen
    is_done_cut: bool = False
    is_failed_cut: bool = False


@dataclass(frozen=True, kw_only=True)
class TypeFlow:
    """One job type's finished jobs of a period, and its jobs that wait now."""

    name: str
    finished: Finished
    waiting: int | None  # queued rows that are due
    longest_wait: float | None  # in seconds

    @property
    def lacks_successes(self) -> bool:
        """True if it has failures or waiting jobs, and no success was seen. Its queue may be deleting them."""
        return self.finished.done is None and bool(self.finished.failed or self.waiting)


class Burst(NamedTuple):
    """The steps around the one with the most failures, as far as they have a quarter as many."""

    since: datetime.datetime
    until: datetime.datetime
    failed: int
    is_ongoing: bool


@dataclass(frozen=True, kw_only=True)
class Flow:
    """The jobs of one period, in the tenants of a scope."""

    period: Period
    counted_until: datetime.datetime | None  # None before the first count
    fault: str  # why the last count has failed
    has_times: bool  # False if the profile gives a row no time, so that nothing is counted
    steps: Mapping[datetime.datetime, Finished]  # by their start, oldest first
    total: Finished
    types: Sequence[TypeFlow]  # those with the most trouble first

    def series(self, measure: str) -> Series:
        """Return one of `MEASURES` for each step, oldest first."""
        step = self.period.step
        return tuple(Point(start, start + step, getattr(one, measure)) for start, one in self.steps.items())

    @property
    def without_successes(self) -> list[str]:
        """The job types with failures or waiting jobs, of which no success was seen in the period."""
        return [one.name for one in self.types if one.lacks_successes]

    @property
    def burst(self) -> Burst | None:
        """When the failures were worst. None if there were few, or about as many all the time."""
        points = self.series("failed")
        most = max(point.value or 0 for point in points)
        runs = itertools.groupby(points, key=lambda point: 4 * (point.value or 0) >= max(most, 1))
        high = [list(run) for is_high, run in runs if is_high]
        worst = max(high, key=lambda run: sum(point.value or 0 for point in run), default=[])
        failed = int(sum(point.value or 0 for point in worst))
        if failed < FEWEST_OF_BURST or 2 * failed < (self.total.failed or 0) or len(worst) >= len(points) - 1:
            return None
        assert self.counted_until is not None
        # The last step that was counted may have only just begun.
        return Burst(worst[0].since, worst[-1].until, failed, worst[-1].until + self.period.step > self.counted_until)


def recent_flow(scope: Scope, *, at: datetime.datetime, unseen: Unseen = NOTHING) -> Flow:
    """Return the last three hours by the minute, with the minute of `at`."""
    return flow(scope, RECENT, at=at + MINUTE, unseen=unseen)


def flow(scope: Scope, period: Period, *, at: datetime.datetime, job_type: str = "", unseen: Unseen = NOTHING) -> Flow:
    """Return the flow of the tenants in `scope`, for one job type or for all."""
    sql, starts = statements(_SQL), period.starts(at)
    counted_until, fault, has_times, scanned_at, keeps_failures_since = fetch_row(sql["status"], using=DASHBOARD)
    if "queued" in unseen.states:
        scanned_at = None  # no scan has counted the waiting jobs
    if "dead" in unseen.states:
        keeps_failures_since = None
    until = max(starts[0], min(counted_until or starts[0], starts[-1] + period.step))
    params = {"tenants": [b""] if scope.sees_all else list(scope.tenants), "sees_all": scope.sees_all}
    params |= {"job_type": job_type, "seconds": period.minutes * 60, "since": starts[0], "until": until}
    counts = {bucket or name: numbers for bucket, name, *numbers in fetch_all(sql["counts"], params, using=DASHBOARD)}
    kept = [(keeps_failures_since, until)] if keeps_failures_since and keeps_failures_since < until else []
    whole = (starts[0], until)
    types, done_seen, failed_seen = [], list[_Span](), list(kept)
    for name, waiting, since, *seen in fetch_all(sql["job_types"], params, using=DASHBOARD):
        done, failed, all_done, all_failed = ([(span.lower, span.upper) for span in one or ()] for one in seen)
        done_seen, failed_seen = done_seen + done, failed_seen + failed
        finished = _finished(
            counts.get(name),
            is_known=(_touches(done, whole), _touches(failed + kept, whole)),
            is_cut=(not _covers(all_done, whole), not _covers(_joined(all_failed + kept), whole)),
        )
        wait = max(0.0, (scanned_at - since).total_seconds()) if scanned_at and since else None
        types.append(TypeFlow(name=name, finished=finished, waiting=waiting if scanned_at else None, longest_wait=wait))
    # While one job type's successes cannot be seen, no sum of all successes is known to be zero.
    done_seen = [] if any(one.lacks_successes for one in types) else _joined(done_seen)
    failed_seen = _joined(failed_seen)

    def of_step(start: datetime.datetime) -> Finished:
        span = (start, min(start + period.step, until))
        return _finished(counts.get(start), is_known=(_covers(done_seen, span), _covers(failed_seen, span)))

    steps = {start: of_step(start) for start in starts}
    active = [one.finished for one in types if one.name in counts]
    total = _finished(
        [sum(column) for column in zip(*(counts[start] for start in starts if start in counts), strict=True)],
        is_known=(_touches(done_seen, whole), _touches(failed_seen, whole)),
        is_cut=(
            not _covers(done_seen, whole) or any(one.is_done_cut for one in active),
            not _covers(failed_seen, whole) or any(one.is_failed_cut for one in active),
        ),
    )
    return Flow(
        period=period,
        counted_until=counted_until,
        fault=fault,
        has_times=has_times,
        steps=steps,
        total=total,
        types=sorted(types, key=_by_trouble),
    )


def _finished(
    numbers: Sequence[int] | None, *, is_known: tuple[bool, bool], is_cut: tuple[bool, bool] = (False, False)
) -> Finished:
    """Interpret a row of the statement `counts`. Both pairs are for done and failed jobs. A zero must be known."""
    done, failed, seen_done, failed_beside_them = numbers or (0, 0, 0, 0)
    return Finished(
        done=done if done or is_known[0] else None,
        failed=failed if failed or is_known[1] else None,
        failure_share=failed_beside_them / whole if (whole := seen_done + failed_beside_them) else None,
        is_done_cut=is_cut[0],
        is_failed_cut=is_cut[1],
    )


def _by_trouble(one: TypeFlow) -> tuple[Any, ...]:
    is_late = (one.longest_wait or 0) >= 60
    return not is_late, -(one.finished.failed or 0), -(one.finished.done or 0), -(one.waiting or 0), one.name


def _joined(spans: Iterable[_Span]) -> list[_Span]:
    """Join the spans that overlap or touch."""
    joined: list[_Span] = []
    for start, end in sorted(spans):
        if joined and start <= joined[-1][1]:
            joined[-1] = (joined[-1][0], max(end, joined[-1][1]))
        else:
            joined.append((start, end))
    return joined


def _covers(spans: Sequence[_Span], wanted: _Span) -> bool:
    return any(start <= wanted[0] < wanted[1] <= end for start, end in spans)


def _touches(spans: Sequence[_Span], wanted: _Span) -> bool:
    return any(max(start, wanted[0]) < min(end, wanted[1]) for start, end in spans)

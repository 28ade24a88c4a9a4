"""Item lists with keyset pagination and a capped count."""

import datetime
import functools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row, statements
from fencewatch.workitems.models import JobType
from fencewatch.workitems.queries.cursors import Position, seal, unseal
from fencewatch.workitems.queries.reading import database_clock, in_parts, stamp_of
from fencewatch.workitems.queries.rows import Row, rows_of
from fencewatch.workitems.queries.scope import (
    ANY_TIME,
    CAP,
    OPEN,
    UNREGISTERED,
    WAITING,
    Filters,
    IndexRange,
    Scope,
    ranges_of,
)
from fencewatch.workitems.states import State

SIZE = 50  # rows on a page

_SQL = Path(__file__).with_name("overview.sql")
_KEPT = "SELECT *, because AS outcome_code FROM fencewatch.waiting_count"  # aliased so that item filters apply


@dataclass(frozen=True, kw_only=True)
class Page:
    """One page of an item list. Each cursor is None if there is no page in that direction."""

    rows: tuple[Row, ...]
    times: dict[bytes, datetime.datetime]  # each row's sort key, by digest
    at: datetime.datetime
    filters: Filters
    next_cursor: str | None
    previous_cursor: str | None
    count: int | None
    capped: bool
    note: str

    @property
    def count_text(self) -> str:
        """The count for display: `1,234`, `10,000+`, or `not counted in time`."""
        if self.count is None:
            return "not counted in time"
        return f"{self.count:,}{'+' if self.capped else ''}"

    @functools.cached_property
    def stamp(self) -> str:
        """A hash of the displayed data, which polling uses to detect changes."""
        shown = (self.count, self.capped, self.next_cursor is None, self.previous_cursor is None)
        return stamp_of(self.at, *(_without_clock(row) for row in self.rows), *shown, bucket_seconds=60)


def items(scope: Scope, filters: Filters, cursor: str | None = None, size: int = SIZE) -> Page:
    """Return one page of the items in `scope` that match `filters`. Raise BadCursor for an invalid cursor."""
    allowed = scope.only(filters.tenant)
    position = None if cursor is None else unseal(cursor, of_list=filters.name)
    at = database_clock()
    ranges, params = _ranges(allowed, filters, at=at)
    found = _keys(ranges, filters, params, position=position, take=size + 1)
    back = position is not None and position.back
    more, found = len(found) > size, found[:size]
    if back:
        found.reverse()
    with in_parts() as parts:
        total = parts.read("the count", lambda: _count(allowed, ranges, filters, params))
    has_next = back or more
    has_previous = more if back else position is not None
    return Page(
        rows=rows_of([digest for _, digest in found], at=at),
        times={digest: since for since, digest in found},
        at=at,
        filters=filters,
        next_cursor=_cursor(found[-1], filters, back=False) if found and has_next else None,
        previous_cursor=_cursor(found[0], filters, back=True) if found and has_previous else None,
        count=None if total is None else total[0],
        capped=total is not None and total[1],
        note=_note(filters),
    )


def digests(scope: Scope, filters: Filters, *, most: int, step: int) -> Iterator[list[bytes]]:
    """Yield the digests of up to `most` items that match `filters`, in chunks of `step`."""
    at = database_clock()
    ranges, params = _ranges(scope.only(filters.tenant), filters, at=at)
    position, left = None, most
    while left > 0:
        found = _keys(ranges, filters, params, position=position, take=min(step, left))
        if not found:
            return
        yield [digest for _, digest in found]
        left -= len(found)
        position = Position(since=found[-1][0], digest=found[-1][1], back=False)


def counted(scope: Scope, filters: Filters, *, at: datetime.datetime) -> int:
    """Count the items that match `filters`. If counting stopped at `CAP`, add one to signal that there are more."""
    ranges, params = _ranges(scope, filters, at=at)
    count, are_more = _count(scope, ranges, filters, params)
    return count + are_more


def open_kinds() -> list[str]:
    """Return the job types, registered or not, that have queued or claimed items."""
    return [kind for (kind,) in fetch_all(statements(_SQL)["open_kinds"], using=DASHBOARD)]


def _without_clock(row: Row) -> tuple[object, ...]:
    held = (row.condition, row.fence, row.attempts, row.progress, row.lease_owner, row.lease_expires_at)
    times = (row.facts.held_until, row.stored.paused_until, row.since, row.effect_at)
    return row.digest, row.state, row.begun, row.next_owner, *times, row.outcome_code, held


def _ranges(
    scope: Scope, filters: Filters, *, at: datetime.datetime
) -> tuple[list[tuple[IndexRange, list[str]]], dict[str, Any]]:
    if scope.is_empty:
        return [], {}
    params = {**scope.params, "at": at, "window_start": filters.window_start(at)}
    params |= {"because": filters.because, "fault": filters.fault}
    ranges = [
        (found, filters.conditions(state))
        for state in filters.wanted
        for found in ranges_of(state, scope, closed=filters.closed, pending=filters.pending)
    ]
    if scope.sees_all and any(index_range.state in OPEN for index_range, _ in ranges):
        params["kinds"] = list(filters.job_types) or open_kinds()
    if filters.job_types or filters.targets:
        condition, names = _of_types(filters)
        params["types"] = names
        ranges = [(index_range, [*conditions, condition]) for index_range, conditions in ranges]
    return ranges, params


def _of_types(filters: Filters) -> tuple[str, list[str]]:
    """Return an SQL condition on items for the job type and target filters, and the value of its parameter `types`."""
    if not filters.targets and len(filters.job_types) == 1:  # PostgreSQL 16 can use more indexes for `=` than ANY
        return "i.job_type = (%(types)s::text[])[1]", list(filters.job_types)
    if not filters.targets:
        return "i.job_type = ANY (%(types)s::text[])", list(filters.job_types)
    registered = JobType.objects.filter(target__in=filters.targets).values_list("name", flat=True)
    if UNREGISTERED in filters.targets:
        others = JobType.objects.exclude(target__in=filters.targets).values_list("name", flat=True)
        wanted, names = "i.job_type <> ALL (%(types)s::text[])", list(others)
        if not filters.job_types:
            return wanted, names
        return "i.job_type = ANY (%(types)s::text[])", [name for name in filters.job_types if name not in names]
    names = [name for name in registered if not filters.job_types or name in filters.job_types]
    return "i.job_type = ANY (%(types)s::text[])", names


def _keys(
    ranges: Iterable[tuple[IndexRange, list[str]]],
    filters: Filters,
    params: dict[str, Any],
    *,
    position: Position | None,
    take: int,
) -> list[tuple[datetime.datetime, bytes]]:
    """Return the (time, digest) sort keys of the next `take` items of a list, in the direction of `position`."""
    descending = (filters.order == "newest") != (position is not None and position.back)
    arms = []
    for index_range, conditions in ranges:
        sign = "<" if descending else ">"
        beyond = [f"({index_range.since}, i.op_digest) {sign} (%(since)s, %(digest)s)"] if position else []
        columns = f"{index_range.since} AS since, i.op_digest"
        arms.append(f"({index_range.head(columns=columns, conditions=[*conditions, *beyond], descending=descending)})")
    if not arms:
        return []
    way = "DESC" if descending else "ASC"
    merged = " UNION ALL ".join(arms)
    order = f"ORDER BY since {way}, op_digest {way} LIMIT %(take)s"
    sql = f"SELECT since, op_digest FROM ({merged}) i {order}"  # noqa: S608
    ends = {"since": position.since, "digest": position.digest} if position else {}
    return [
        (since, bytes(digest)) for since, digest in fetch_all(sql, {**params, **ends, "take": take}, using=DASHBOARD)
    ]


def _count(
    scope: Scope, ranges: Sequence[tuple[IndexRange, list[str]]], filters: Filters, params: dict[str, Any]
) -> tuple[int, bool]:
    """Return the number of matching items, and whether counting stopped at `CAP`."""
    # Where the filters allow, unknown, quarantined and failed items come from maintained counters, without a cap.
    is_kept = not filters.closed and filters.begun is None
    kept, arms = ["0"], []
    for index_range, conditions in ranges:
        if is_kept and index_range.state in WAITING:
            where = " AND ".join((f"i.state = '{index_range.state}'", scope.condition, *conditions))
            kept.append(f"(SELECT coalesce(sum(i.items), 0) FROM ({_KEPT}) i WHERE {where})")  # noqa: S608
        else:
            arms.append(f"({count_arm(index_range, conditions)})")
    others = f"SELECT FROM ({' UNION ALL '.join(arms)}) i LIMIT {CAP + 1}" if arms else "SELECT WHERE false"
    sql = f"SELECT ({' + '.join(kept)})::bigint, count(*) FROM ({others}) i"  # noqa: S608
    waiting, found = fetch_row(sql, params, using=DASHBOARD)
    return waiting + min(found, CAP), found > CAP


def count_arm(index_range: IndexRange, conditions: Sequence[str]) -> str:
    """Return SQL that selects at most `CAP` + 1 items per scan of `index_range`, so that counting them stays cheap."""
    # The ORDER BY and a LIMIT hidden in a subquery make the planner use an index scan that stops early.
    return index_range.each("1 AS one", conditions, f"ORDER BY {index_range.since} LIMIT (SELECT {CAP + 1})")


def _cursor(end: tuple[datetime.datetime, bytes], filters: Filters, *, back: bool) -> str:
    return seal(Position(since=end[0], digest=end[1], back=back), of_list=filters.name)


def spell_window(hours: int) -> str:
    """Format a list's time window as `24 h`, `7 d` or `Any time`."""
    if hours == ANY_TIME:
        return "Any time"
    return f"{hours} h" if hours < 48 else f"{hours // 24} d"


def _note(filters: Filters) -> str:
    if filters.closed:
        return "Items that a person closed. They need no action."
    if filters.pending:
        return "Their provider has taken them, and has not finished them. They need no action."
    if State.SUCCEEDED in filters.wanted and filters.window_hours != ANY_TIME:
        return (
            f"Finished items of the last {spell_window(filters.window_hours)}. Choose a longer time to see older ones."
        )
    if not filters.states and not filters.stalled and not filters.without_progress:
        return "Unfinished items. Choose a state to see finished ones."
    return ""

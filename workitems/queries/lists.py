"""Lists of items: pages by keyset, and a limited count with the same filters."""

import datetime
import functools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from fencewatch.workitems.db.statements import statements
from fencewatch.workitems.models import JobType
from fencewatch.workitems.queries.cursors import Position, seal, unseal
from fencewatch.workitems.queries.reading import database_clock, in_parts, run, stamp_of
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
_KEPT = "SELECT *, because AS outcome_code FROM fencewatch.waiting_count"  # so that conditions on items fit


@dataclass(frozen=True, kw_only=True)
class Page:
    """One page of a list. `next_cursor` leads to the next page and `previous_cursor` back; None if there is none."""

    rows: tuple[Row, ...]
    times: dict[bytes, datetime.datetime]  # by which the rows are sorted
    at: datetime.datetime
    filters: Filters
    next_cursor: str | None
    previous_cursor: str | None
    count: int | None
    capped: bool
    note: str

    @property
    def count_text(self) -> str:
        """`1,234`, `10,000+`, or `not counted in time`."""
        if self.count is None:
            return "not counted in time"
        return f"{self.count:,}{'+' if self.capped else ''}"

    @functools.cached_property
    def stamp(self) -> str:
        """A text that changes whenever something shown changes; see `stamp_of`."""
        shown = (self.count, self.capped, self.next_cursor is None, self.previous_cursor is None)
        return stamp_of(self.at, *(_without_clock(row) for row in self.rows), *shown, bucket_seconds=60)


def items(scope: Scope, filters: Filters, cursor: str | None = None, size: int = SIZE) -> Page:
    """One page of the items that `scope` may see and that fit `filters`.

    Raises: BadCursor for a cursor that was changed or belongs to other filters.
    """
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
    """The digests of the items that the list has with these filters: at most `most`, in steps."""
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
    """How many items there are. If there are too many to count them, one more than were counted."""
    ranges, params = _ranges(scope, filters, at=at)
    count, are_more = _count(scope, ranges, filters, params)
    return count + are_more


def open_kinds() -> list[str]:
    """The job types that have open work, registered or not."""
    return [kind for (kind,) in run(statements(_SQL)["open_kinds"], {})]


def _without_clock(row: Row) -> tuple[object, ...]:
    held = (row.condition, row.fence, row.attempts, row.progress, row.lease_owner, row.lease_expires_at)
    return (
        row.digest,
        row.state,
        row.begun,
        row.next_owner,
        row.facts.held_until,
        row.stored.paused_until,
        row.since,
        row.effect_at,
        row.outcome_code,
        held,
    )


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
    """The job types that the filters name, by name or by target, as a condition on `i` and its list."""
    if not filters.targets and len(filters.job_types) == 1:  # PostgreSQL 16 searches more indexes by `=` than by ANY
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
    """Up to `take` keys after the position in the order of the list, or before it if the position goes back."""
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
    return [(since, bytes(digest)) for since, digest in run(sql, {**params, **ends, "take": take})]


def _count(
    scope: Scope, ranges: Sequence[tuple[IndexRange, list[str]]], filters: Filters, params: dict[str, Any]
) -> tuple[int, bool]:
    """How many items there are, and whether there are more than that.

    The database keeps the number of items that wait for a person. Others are counted up to the cap.
    """
    is_kept = not filters.closed and filters.begun is None
    kept, arms = ["0"], []
    for index_range, conditions in ranges:
        if is_kept and index_range.state in WAITING:
            where = " AND ".join((f"i.state = '{index_range.state}'", scope.condition, *conditions))
            kept.append(f"(SELECT coalesce(sum(i.items), 0) FROM ({_KEPT}) i WHERE {where})")  # noqa: S608
        else:
            arms.append(f"({count_arm(index_range, conditions)})")
    others = f"SELECT FROM ({' UNION ALL '.join(arms)}) i LIMIT {CAP + 1}" if arms else "SELECT WHERE false"
    ((waiting, found),) = run(f"SELECT ({' + '.join(kept)})::bigint, count(*) FROM ({others}) i", params)  # noqa: S608
    return waiting + min(found, CAP), found > CAP


def count_arm(index_range: IndexRange, conditions: Sequence[str]) -> str:
    """SQL for the rows of a range, up to one more than the cap.

    With an order, and a limit that it cannot see, the planner goes along the index and does not read the whole range.
    """
    return index_range.each("1 AS one", conditions, f"ORDER BY {index_range.since} LIMIT (SELECT {CAP + 1})")


def _cursor(end: tuple[datetime.datetime, bytes], filters: Filters, *, back: bool) -> str:
    return seal(Position(since=end[0], digest=end[1], back=back), of_list=filters.name)


def spell_window(hours: int) -> str:
    """`24 h`, `7 d` or `Any time`."""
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

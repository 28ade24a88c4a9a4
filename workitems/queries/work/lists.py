"""Item lists with keyset pagination and a capped count."""

import datetime
import functools
from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.statements import fetch_all, fetch_row, statements
from fencewatch.workitems.models import JobType
from fencewatch.workitems.queries.common.cursors import Position, seal, unseal
from fencewatch.workitems.queries.common.reading import in_parts, items_clock, stamp_of
from fencewatch.workitems.queries.common.rows import Row, rows_of
from fencewatch.workitems.queries.common.scope import (
    ANY_TIME,
    ATTEMPTS,
    CAP,
    CLOSED,
    MAY_HAVE_ACTED,
    OPEN,
    UNREGISTERED,
    WAITING,
    Filters,
    IndexRange,
    Scope,
    ranges_of,
    visible_code,
)
from fencewatch.workitems.queries.work import error_filter, past
from fencewatch.workitems.states import State

SIZE = 50  # rows on a page, unless the caller names a size
SEARCH_CAP = 1_000  # counts that must read each item stop here,
HISTORY_CAP = 100  # and here if they must pick from succeeded items by history or attempts

_SQL = Path(__file__).with_name("lists.sql")
_KEPT = "SELECT *, because AS outcome_code FROM fencewatch.waiting_count"  # aliased so that item filters apply
# No index has these orders, so a list reads all its items to sort them. Texts are cut to fit a cursor, and compared by
# code point, as Python does when it merges the pages of shards.
_TEXT = "left(coalesce({}, ''), 100) COLLATE \"C\""
_SORT_KEYS = {
    "type": _TEXT.format("i.job_type"),
    "situation": _TEXT.format("concat({code}, ' ', i.fault)"),
    "effect": f"CASE WHEN i.state = 'succeeded' THEN 0 WHEN {MAY_HAVE_ACTED} THEN 2 ELSE 1 END",
    "worker": _TEXT.format(past.LAST_WORKER),
    "attempts": ATTEMPTS,
    "fence": "i.fence",
    "tenant": _TEXT.format("(SELECT lower(t.label) FROM fencewatch.tenant t WHERE t.tenant_digest = i.tenant_digest)"),
}


@dataclass(frozen=True, kw_only=True)
class Page:
    """One page of an item list. Each cursor is None if there is no page in that direction."""

    rows: tuple[Row, ...]
    places: dict[bytes, Position]  # each row's sort key, by digest
    workers: dict[bytes, str]  # the worker that holds each item or held it last, by digest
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


def read_items(scope: Scope, filters: Filters, cursor: str | None = None, size: int = SIZE) -> Page:
    """Return one page of the items in `scope` that match `filters`. Raise BadCursor for an invalid cursor."""
    allowed = scope.only(filters.tenant)
    position = None if cursor is None else unseal(cursor, of_list=filters.name)
    at = items_clock()
    ranges, params = _ranges(allowed, filters, at=at)
    # Such a search is too slow to repeat, so the first page reads as far as its count would.
    reach = max(size, HISTORY_CAP) if position is None and _cap(filters) == HISTORY_CAP else size
    found = _sort_keys(ranges, filters, params, position=position, take=reach + 1)
    total: tuple[int, bool] | None = (min(len(found), reach), len(found) > reach)
    is_counted = position is None and (reach == _cap(filters) or (filters.searches and len(found) <= reach))
    back = position is not None and position.back
    more, found = len(found) > size, found[:size]
    if back:
        found.reverse()
    if not is_counted:
        with in_parts() as parts:
            total = parts.read("the count", lambda: _count(allowed, ranges, filters, params))
    has_next = back or more
    has_previous = more if back else position is not None
    rows = rows_of([place.digest for place in found], at=at)
    return Page(
        rows=rows,
        places={place.digest: place for place in found},
        workers=past.last_workers(rows),
        at=at,
        filters=filters,
        next_cursor=seal(found[-1], of_list=filters.name) if found and has_next else None,
        previous_cursor=seal(replace(found[0], back=True), of_list=filters.name) if found and has_previous else None,
        count=None if total is None else total[0],
        capped=total is not None and total[1],
        note=_note(filters),
    )


def digests(scope: Scope, filters: Filters, *, maximum: int, step: int) -> Iterator[list[bytes]]:
    """Yield the digests of up to `maximum` items that match `filters`, in the order of time and in chunks of `step`."""
    at, filters = items_clock(), replace(filters, sort=None)
    ranges, params = _ranges(scope.only(filters.tenant), filters, at=at)
    position, left = None, maximum
    while left > 0:
        found = _sort_keys(ranges, filters, params, position=position, take=min(step, left))
        if not found:
            return
        yield [place.digest for place in found]
        left -= len(found)
        position = found[-1]


def counted(scope: Scope, filters: Filters, *, at: datetime.datetime) -> int:
    """Count the items that match `filters`. If counting stopped at its cap, add one to signal that there are more."""
    ranges, params = _ranges(scope, filters, at=at)
    count, are_more = _count(scope, ranges, filters, params)
    return count + are_more


def open_job_types() -> list[str]:
    """Return the job types, registered or not, that have queued or claimed items."""
    return [kind for (kind,) in fetch_all(statements(_SQL)["open_job_types"], using=DASHBOARD)]


def _without_clock(row: Row) -> tuple[object, ...]:
    held = (row.condition, row.fence, row.attempts, row.progress, row.lease_owner, row.lease_expires_at)
    times = (row.facts.held_until, row.stored.paused_until, row.since, row.effect_at)
    return row.digest, row.state, row.begun, row.stored.is_denial_final, row.next_owner, *times, row.outcome_code, held


def _ranges(scope: Scope, filters: Filters, *, at: datetime.datetime) -> tuple[list[IndexRange], dict[str, Any]]:
    if scope.is_empty:
        return [], {}
    params = scope.params | filters.params(at)
    ranges = [
        found.where(*filters.conditions(state))
        for state in filters.wanted
        for closed in ((False, True) if filters.of_any_state and state in CLOSED else (filters.closed,))
        for found in ranges_of(state, scope, closed=closed, pending=filters.pending, retrying=filters.retrying)
    ]
    if filters.job_types or filters.targets:
        condition, params["types"] = of_types(filters)
        ranges = [found.where(condition) for found in ranges]
    if filters.error is not None:
        ranges = error_filter.narrow(ranges, params, scope, filters.error)
    ranges = past.narrow(ranges, params, scope, filters)
    if scope.sees_all and any(found.state in OPEN for found in ranges):
        params["kinds"] = list(filters.job_types) or open_job_types()
    return ranges, params


def of_types(filters: Filters) -> tuple[str, list[str]]:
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


def _sort_keys(
    ranges: Iterable[IndexRange], filters: Filters, params: dict[str, Any], *, position: Position | None, take: int
) -> list[Position]:
    """Return the sort keys of the next `take` items of a list, in the direction of `position`."""
    descending = (filters.order == "newest") != (position is not None and position.back)
    way, sign = ("DESC", "<") if descending else ("ASC", ">")
    order = f"ORDER BY sort_key {way}, since {way}, op_digest {way} LIMIT %(take)s"
    arms = []
    for found in ranges:
        beyond = [f"({found.since}, i.op_digest) {sign} (%(since)s, %(digest)s)"] if position else []
        if filters.sort in _SORT_KEYS:
            key = _SORT_KEYS[filters.sort].replace("{code}", visible_code())  # a cursor has the key in clear
            if position:
                beyond = [f"({key}, {found.since}, i.op_digest) {sign} (%(key)s, %(since)s, %(digest)s)"]
            arms.append(found.each(f"{key} AS sort_key, {found.since} AS since, i.op_digest", beyond, order))
            continue
        key = (
            found.state.value if filters.sort == "state" else ""
        )  # the same for a whole range: its index has the order
        if position and key != position.key:
            if (key > str(position.key)) == descending:
                continue
            beyond = []
        columns = f"'{key}'::text COLLATE \"C\" AS sort_key, {found.since} AS since, i.op_digest"
        arms.append(found.head(columns=columns, conditions=beyond, descending=descending))
    if not arms:
        return []
    sql = f"SELECT sort_key, since, op_digest FROM (({') UNION ALL ('.join(arms)})) i {order}"  # noqa: S608
    rows = fetch_all(sql, {**params, **(vars(position) if position else {}), "take": take}, using=DASHBOARD)
    return [Position(key=key, since=since, digest=bytes(digest)) for key, since, digest in rows]


def _count(scope: Scope, ranges: Sequence[IndexRange], filters: Filters, params: dict[str, Any]) -> tuple[int, bool]:
    """Return the number of matching items, and whether counting stopped at a cap."""
    # Where the filters allow, unknown, quarantined and failed items come from maintained counters, without a cap.
    cap = _cap(filters)
    kept, arms = ["0"], []
    for found in ranges:
        if filters.in_counters and found.state in WAITING:
            where = " AND ".join((f"i.state = '{found.state}'", scope.condition, *found.conditions))
            kept.append(f"(SELECT coalesce(sum(i.items), 0) FROM ({_KEPT}) i WHERE {where})")  # noqa: S608
        else:
            arms.append(f"({capped_count_sql(found, (), cap=cap)})")
    others = f"SELECT FROM ({' UNION ALL '.join(arms)}) i LIMIT {cap + 1}" if arms else "SELECT WHERE false"
    sql = f"SELECT ({' + '.join(kept)})::bigint, count(*) FROM ({others}) i"  # noqa: S608
    waiting, rows = fetch_row(sql, params, using=DASHBOARD)
    return waiting + min(rows, cap), rows > cap


def _cap(filters: Filters) -> int:
    if (filters.worker or filters.event or filters.attempts) and State.SUCCEEDED in filters.wanted:
        return HISTORY_CAP
    return SEARCH_CAP if filters.looks_back or filters.attempts else CAP


def capped_count_sql(index_range: IndexRange, conditions: Sequence[str], *, cap: int = CAP) -> str:
    """Return SQL that selects at most `cap` + 1 items per scan of `index_range`, so that counting them stays cheap."""
    # The ORDER BY and a LIMIT hidden in a subquery make the planner use an index scan that stops early.
    return index_range.each("1 AS one", conditions, f"ORDER BY {index_range.order()} LIMIT (SELECT {cap + 1})")


def window_in_words(hours: int) -> str:
    """Format a list's time window as `24 h`, `7 d` or `Any time`."""
    if hours == ANY_TIME:
        return "Any time"
    return f"{hours} h" if hours < 48 else f"{hours // 24} d"


def _note(filters: Filters) -> str:
    if filters.closed:
        return "Items that a person closed or the application cancelled. They need no action."
    if filters.pending:
        return "Their provider has taken them, and has not finished them. They need no action."
    if filters.retrying:
        return "Their last attempt has failed, and they get another by themselves."
    if filters.dead:
        return "Their queue has given up on them. They may have acted, so their state is unknown."
    if is_mirror() and (State.SUCCEEDED in filters.wanted or filters.looks_back):
        return "Not all finished work is here: only what once needed a person, and the last few that scans saw finish."
    if State.SUCCEEDED in filters.wanted and filters.hours != ANY_TIME:
        return f"Finished items of the last {window_in_words(filters.hours)}. Choose a longer time to see older ones."
    if filters.of_any_state:
        return "In any state, shown as they are now."
    if not filters.states and not filters.stalled and not filters.without_progress:
        return "Unfinished items. Choose a state to see finished ones."
    return ""

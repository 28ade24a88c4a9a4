"""Scans the unfinished rows of the team's table in small slices: along an index if one fits, or else by heap pages.

A scan lists only each row's key and version. Each slice is a separate transaction, so a row that changes during a
scan may be missed. Each scan reads all unfinished rows, without relying on timestamps to find changes.
"""

import contextlib
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import psycopg

from fencewatch.workitems.mirror.scanning.scan import UNDATED, Group, Known, Ranked, Scan, slice_query
from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source
from fencewatch.workitems.mirror.table.profile import DEAD
from fencewatch.workitems.mirror.table.rows import BY_INDEX, BY_PAGES, OF_VIEW, Key
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.states import State

# Every claimed, unknown and quarantined row is listed. For the states below, rows beyond the limit are only counted.
LIMITS: Mapping[str, int] = {State.QUEUED.value: 1_000, State.FAILED_TERMINAL.value: 1_000, DEAD: 1_000}
FEW_QUEUED = 100
MOST_DECIDED = 20_000  # the dead limit grows by one for each decided dead row, up to this many
MANY = 10_000  # with more stuck rows, or unlisted dead ones, a scan passes over those that are unchanged
SMALLEST, FIRST, LARGEST = 1, 256, 4096  # slice sizes in pages; an index slice has ROWS_OF_PAGE rows per page
ROWS_OF_PAGE = 8
QUICK_SECONDS, SLOW_SECONDS = 0.1, 0.25  # slices grow after a quick statement, and shrink after a slow one
TRIES = 3
MAX_UNMAPPED = 100
_PASSING = (psycopg.errors.QueryCanceled, psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected)
_PAGES = """
WITH RECURSIVE part (oid) AS (
    SELECT $1::bigint::oid UNION SELECT i.inhrelid FROM pg_inherits i JOIN part ON i.inhparent = part.oid)
SELECT max(pg_relation_size(part.oid)) / current_setting('block_size')::int,
       pg_snapshot_xmin(pg_current_snapshot())::text::bigint,
       array_agg(pg_relation_filenode(part.oid) ORDER BY part.oid)::text
  FROM part
"""
NOT_LISTED = ("unmapped", "no_key")


class Listed(NamedTuple):
    """Rows that a scan lists: their versions, and a list of equal length for each column of their keys."""

    versions: list[int]
    columns: list[list[str]]
    passed: Sequence[int] = ()  # the versions of the rows that the scan passed over, because the mirror has them

    def without(self, known: set[int]) -> set[Key]:
        """Return the keys of the rows whose version is not in `known`."""
        keys = zip(*self.columns, strict=True)
        return {key for version, key in zip(self.versions, keys, strict=True) if version not in known}


class Reader:
    """Scans the team's table in small queries, adapting their size and strategy between scans."""

    def __init__(self, source: Source, *, limits: Mapping[str, int] = LIMITS) -> None:
        self._source, self._limits = source, {**limits, UNDATED: limits[DEAD] + 1}
        self._most_dead = limits[DEAD]
        self._size = FIRST
        self._unfinished = 0  # the number of unfinished rows in the last scan
        self._trusts_index = True
        self._known: Known | None = None
        self._queued: set[int] = set()  # the versions of the oldest queued rows, if they have reached their limit
        self._has_more_dead = False  # there are more recent dead rows than a scan lists
        self._other_dead = 0  # the dead rows that the last scan has not listed, also malformed ones

    def read(self, scan: Scan) -> Iterator[Listed]:
        """Scan `scan.table` once, yielding the listed rows in parts. Raises what `Source.read` raises."""
        self._limits[DEAD] = self._most_dead + min(scan.decided, MOST_DECIDED)
        if scan.table.is_view:
            yield self._slice(scan, lambda _: ("", []), OF_VIEW)[1]
        else:
            yield from self._in_slices(scan)
        self._unfinished = sum(items for items, _ in scan.counts.values())
        self._limit_queued(scan)
        listed_dead = self._limit_dead(scan)
        is_worth_it = listed_dead is not None or scan.stuck > MANY
        self._known = Known(scan.basis, scan.oldest_xid, listed_dead, scan.versions) if is_worth_it else None
        firsts = [row for rows in scan.firsts.values() for row in rows]
        columns = [[row.key[n] for row in firsts] for n in range(len(scan.table.found_by))]
        yield Listed([row.version for row in firsts], columns)

    def _limit_queued(self, scan: Scan) -> None:
        """List only FEW_QUEUED rows of a long queue whose oldest rows have all changed since the last scan.

        Such rows finish before anybody can look at them.
        """
        oldest = scan.firsts[State.QUEUED] if State.QUEUED in scan.cut else []
        before, self._queued = self._queued, {row.version for row in oldest}
        if before and before.isdisjoint(self._queued):
            del oldest[FEW_QUEUED:]

    def _limit_dead(self, scan: Scan) -> set[str] | None:
        """Decide which dead rows the finished scan lists.

        Return their ctids if the next scan may pass over the other dead rows, or else None.
        """
        before = scan.known.listed_dead if scan.known else None
        undated, newest = scan.firsts.pop(UNDATED, []), scan.firsts.get(DEAD, [])
        if len(undated) < self._limits[UNDATED]:
            scan.firsts[UNDATED] = [row for row in undated if before is None or row.ctid in before]
        listed = [*newest, *scan.firsts.get(UNDATED, ())]
        unlisted = scan.dead - len(listed)
        if unlisted > 0:
            scan.cut.add(DEAD)
        # Rows became dead without a write: by the clock, or by a change in another table.
        died_unwritten = scan.passed_dead > self._other_dead
        self._other_dead = sum(items for group, (items, _) in scan.counts.items() if group.state == DEAD) - len(listed)
        self._has_more_dead = (
            len(newest) == self._limits[DEAD] or died_unwritten or (self._has_more_dead and before is not None)
        )
        has_room = self._has_more_dead and len(newest) < self._limits[DEAD] - self._most_dead / 2
        return {row.ctid for row in listed} if unlisted > MANY and not has_room else None

    def _in_slices(self, scan: Scan) -> Iterator[Listed]:
        scan.has_index = self._trusts_index and self._has_index(scan.table)
        ((scan.pages, scan.oldest_xid, scan.files),) = self._source.read(_PAGES, [scan.table.relation.oid])
        scan.known = self._known if self._known and self._known.basis == scan.basis else None
        if scan.known:
            scan.versions = scan.known.versions
            scan.versions.prune(scan.mirrored)
        if not scan.has_index and scan.pages > LARGEST and self._finds_few(scan.table):
            with contextlib.suppress(psycopg.errors.QueryCanceled):
                yield self._slice(scan, lambda _: ("", []), {}, tries=1)[1]
                scan.has_index = True
                return
        # If most rows are unfinished, reading the table page by page beats the index.
        is_sparse = self._unfinished <= max(scan.pages, LARGEST) * ROWS_OF_PAGE
        try:
            yield from self._along_index(scan) if scan.has_index and is_sparse else self._page_by_page(scan)
        except psycopg.errors.QueryCanceled:
            self._trusts_index = not scan.has_index  # the planner may have ignored the index for some slices
            raise
        self._trusts_index = True

    def _has_index(self, table: Table) -> bool:
        """Return whether an index yields the table's unfinished rows, and no others, in key order."""
        if not all(column.is_not_null for column in table.key):
            return False
        key = ", ".join(column.quoted for column in table.key)
        plan = self._plan(table, f"ORDER BY {key} LIMIT {FIRST}", BY_INDEX)
        used = sql_text.names_in(table.unfinished) & table.relation.columns.keys()
        by_state = rf"Filter:.*\b({'|'.join(map(re.escape, used))})\b"  # another filter is row security's
        return not re.search(rf"^[ >-]*({by_state}|(Incremental )?Sort  |Seq Scan)", plan, re.MULTILINE)

    def _finds_few(self, table: Table) -> bool:
        """Return whether an index in any order finds the unfinished rows, and one statement can read them all."""
        plan = self._plan(table, "", {})
        expected = int(re.findall(r" rows=(\d+)", plan)[0])
        return "Seq Scan" not in plan and max(expected, self._unfinished) <= LARGEST * ROWS_OF_PAGE

    def _plan(self, table: Table, rest: str, settings: Mapping[str, str]) -> str:
        asked = f"EXPLAIN SELECT * FROM {table.name} t WHERE ({table.unfinished}) {rest}"
        return "\n".join(line for (line,) in self._source.read(asked, (), {**settings, **table.settings}))

    def _page_by_page(self, scan: Scan) -> Iterator[Listed]:
        start = 0

        def next_pages(size: int) -> tuple[str, list[str]]:
            return "AND t.ctid >= $1::tid AND t.ctid < $2::tid", [f"({start},0)", f"({start + size},0)"]

        while start < scan.pages:
            size, listed, _ = self._slice(scan, next_pages, BY_PAGES)
            start += size
            scan.share = min(1.0, start / scan.pages)
            yield listed

    def _along_index(self, scan: Scan) -> Iterator[Listed]:
        key = ", ".join(f"t.{column.quoted}" for column in scan.table.key)
        marks = ", ".join(f"${n}::text::{column.type}" for n, column in enumerate(scan.table.key, start=1))
        after: list[str] | None = []
        scan.share = None

        def next_rows(size: int) -> tuple[str, list[str]]:
            start = f"AND ({key}) > ({marks})" if after else ""
            return f"{start} ORDER BY {key} LIMIT {size * ROWS_OF_PAGE}", after or []

        while after is not None:
            _, listed, after = self._slice(scan, next_rows, BY_INDEX, is_ordered=True)
            yield listed

    def _slice(
        self,
        scan: Scan,
        of_size: Callable[[int], tuple[str, list[str]]],
        settings: Mapping[str, str],
        *,
        is_ordered: bool = False,
        tries: int = TRIES,
    ) -> tuple[int, Listed, list[str] | None]:
        """Count the next part of the table into `scan`. `of_size` gives the SQL that selects it, and its parameters.

        Return the size used, the listed rows, and for an ordered slice that is full, the key of its last row.
        """
        for left in reversed(range(tries)):
            size = self._size
            try:
                counts, firsts, last, listed = self._ask(
                    scan, *of_size(size), settings, last_of=size * ROWS_OF_PAGE if is_ordered else None
                )
                break
            except _PASSING:  # too slow, or cancelled by a replica's recovery
                self._size = max(SMALLEST, size // 4)
                if not left:
                    raise
        if self._source.last_seconds < QUICK_SECONDS:
            self._size = min(LARGEST, size * 2)
        elif self._source.last_seconds > SLOW_SECONDS:
            self._size = max(FIRST // 8, size // 2)
        for *named, items, oldest, newest in counts or ():
            scan.newest = max(scan.newest, float(newest or 0))
            before, earlier = scan.counts.get(Group(*named), (0, None))
            earliest = min((float(one) for one in (oldest, earlier) if one is not None), default=None)
            scan.counts[Group(*named)] = (before + items, earliest)
        if len({group.state for group in scan.counts}) > MAX_UNMAPPED:
            how = "Name the right column: --column state=…" if scan.table.mapped else "Correct read.state."
            raise CannotWatch(f"the state has over {MAX_UNMAPPED} different values. {how}")
        for kind, limit in self._limits.items():
            new = [Ranked(float(rank), *rest) for of_kind, rank, *rest in firsts or () if of_kind == kind]
            scan.firsts[kind] = sorted([*scan.firsts.get(kind, ()), *new])[:limit]
            if len(scan.firsts[kind]) == limit and kind not in (DEAD, UNDATED):
                scan.cut.add(kind)
        return size, listed, last

    def _ask(
        self, scan: Scan, rest: str, values: list[str], settings: Mapping[str, str], *, last_of: int | None
    ) -> tuple[Any, Any, list[str] | None, Listed]:
        """Run a slice's query. If it has passed over a row that the mirror lacks, run it again to read each row."""
        for known in (scan.known, None):
            statement = slice_query(scan, rest, self._limits, last_of=last_of, known=known)
            ((counts, firsts, last, dead, of_passed, of_read, versions, *columns),) = self._source.read(
                statement, values, {**settings, **scan.table.settings}
            )
            passed = known.versions.find(of_passed) if known else []
            if scan.mirrored.issuperset(passed):
                break
        scan.passed_dead += dead or 0
        scan.stuck += len(passed) + len(versions or ())
        scan.versions.add(of_read, versions or ())
        return counts, firsts, last, Listed(versions or [], [column or [] for column in columns], passed)

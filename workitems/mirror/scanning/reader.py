"""Scans the unfinished rows of the team's table in small slices: along an index if one fits, or else by heap pages.

A scan lists only each row's key and version. Each slice is a separate transaction, so a row that changes during a
scan may be missed. Each scan reads all unfinished rows, without relying on timestamps to find changes.
"""

import itertools
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from typing import Any, NamedTuple

import psycopg

from fencewatch.workitems.mirror.scanning.limits import ALWAYS_LISTED, LIMITS, Admission, Groups, Listing
from fencewatch.workitems.mirror.scanning.scan import RANKS, Group, Known, Ranked, Scan, slice_query
from fencewatch.workitems.mirror.scanning.stamps import Entry, as_bigints
from fencewatch.workitems.mirror.scanning.unreadable import UnreadableRows
from fencewatch.workitems.mirror.table import row_errors, sql_text
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source, is_of_rows
from fencewatch.workitems.mirror.table.row_errors import LARGE_BYTES, Place
from fencewatch.workitems.mirror.table.rows import BY_INDEX, BY_PAGES, OF_VIEW, Key
from fencewatch.workitems.mirror.table.table import Table
from fencewatch.workitems.mirror.table.walk import Extent
from fencewatch.workitems.states import State

FEW_QUEUED = 100
KEYS_AT_ONCE = 1_000
MANY = 10_000  # with more stuck, dead and retrying rows, a scan passes over those that are unchanged
SLACK = 1.5  # how many stamps for each such row may build up before a scan collects them anew
SMALLEST, FIRST, LARGEST = 1, 256, 4096  # slice sizes in pages; an index slice has ROWS_OF_PAGE rows per page
ROWS_OF_PAGE = 8
QUICK_SECONDS, SLOW_SECONDS = 0.1, 0.25  # slices grow after a quick statement, and shrink after a slow one
TRIES = 3
MAX_UNMAPPED = 100
_TOO_SLOW = psycopg.errors.QueryCanceled
_PASSING = (_TOO_SLOW, psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected)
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


class Slice(NamedTuple):
    """A part of the table: the SQL that follows the condition `unfinished`, its parameters, and its settings."""

    rest: str = ""
    values: Sequence[str] = ()
    settings: Mapping[str, str] = {}
    last_of: int | None = None  # the number of rows that a slice along an index has if it is full
    uses_index: bool = False


class SliceResult(NamedTuple):
    """The result of `slice_query`: counts, the unchanged rows that it skipped (`passed`), and the rows that it read."""

    counts: Any
    firsts: Any
    waiting: Any
    last: list[str] | None
    stamps_of_passed: bytes
    passed: list[Entry]
    absent: list[Entry]  # those of `passed` that the mirror lacks
    stamps_of_read: bytes
    read: list[Entry]
    columns: list[list[str] | None]  # of the keys of the rows in `read`


class Reader:
    """Scans the team's table in small queries, adapting their size and strategy between scans."""

    def __init__(self, source: Source, *, limits: Mapping[str, int] = LIMITS) -> None:
        self._source, self._limits = source, limits
        self.unreadable = UnreadableRows(source)
        self.admission = Admission(Listing(), limits, Groups())  # of the latest scan
        self._size = FIRST
        self._unfinished = 0  # the number of unfinished rows in the last scan
        self._has_read_any = False  # whether the last scan ended, and could read a row
        self._trusts_index = True
        self._known: Known | None = None
        self._queued: set[int] = set()  # the versions of the oldest queued rows, if they have reached their limit

    def read(self, scan: Scan) -> Iterator[Listed]:
        """Scan `scan.table` once, yielding the listed rows in parts. Raises what `Source.read` raises."""
        self.unreadable.forget_changed(scan.table)
        if not self._has_read_any:
            self.unreadable.forget_if_mended(scan.table)
        self._has_read_any = False
        if scan.table.is_view:
            self._begin(scan)
            yield self._slice(scan, lambda _: Slice(settings=OF_VIEW))[1]
        else:
            yield from self._in_slices(scan)
        self._unfinished = sum(items for items, _ in scan.counts.values())
        self._has_read_any = self._unfinished > 0
        self._limit_queued(scan)
        known = Known(scan.basis, scan.oldest_xid, scan.stamps, self.admission.groups, scan.tracked)
        self._known = known if scan.tracked > MANY and not scan.table.is_view else None
        firsts = [row for rows in scan.firsts.values() for row in rows]
        columns = [[row.key[n] for row in firsts] for n in range(len(scan.table.found_by))]
        yield Listed([row.version for row in firsts], columns)

    def _begin(self, scan: Scan) -> None:
        known = scan.known = self._known if self._known and self._known.basis == scan.basis else None
        if known and known.stamps.added <= SLACK * known.tracked:
            scan.stamps = known.stamps
        groups = known.groups if known else Groups(scan.listing.job_types)
        self.admission = Admission(scan.listing, self._limits, groups)

    def _limit_queued(self, scan: Scan) -> None:
        """List only FEW_QUEUED rows of a long queue whose oldest rows have all changed since the last scan.

        Such rows finish before anybody can look at them.
        """
        oldest = scan.firsts[State.QUEUED] if State.QUEUED in scan.cut else []
        before, self._queued = self._queued, {row.version for row in oldest}
        if before and before.isdisjoint(self._queued):
            del oldest[FEW_QUEUED:]

    def _in_slices(self, scan: Scan) -> Iterator[Listed]:
        scan.has_index = self._trusts_index and self._has_index(scan.table)
        extent = Extent.of(self._source, scan.table)
        scan.pages, scan.oldest_xid, scan.files = extent.pages, extent.oldest_xid, extent.files
        self._begin(scan)
        if not scan.has_index and scan.pages > LARGEST and self._finds_few(scan.table):
            try:
                yield self._slice(scan, lambda _: Slice(uses_index=True), tries=1)[1]
                scan.has_index = True
                return
            except psycopg.Error as error:
                if not is_of_rows(error):
                    raise
        # If most rows are unfinished, reading the table page by page beats the index.
        is_sparse = self._unfinished <= max(scan.pages, LARGEST) * ROWS_OF_PAGE
        try:
            yield from self._along_index(scan) if scan.has_index and is_sparse else self._page_by_page(scan)
        except _TOO_SLOW:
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

        def next_pages(size: int) -> Slice:
            return Slice(
                "AND t.ctid >= $1::tid AND t.ctid < $2::tid", [f"({start},0)", f"({start + size},0)"], BY_PAGES
            )

        while start < scan.pages:
            size, listed, _ = self._slice(scan, next_pages)
            start += size
            scan.share = min(1.0, start / scan.pages)
            yield listed

    def _along_index(self, scan: Scan) -> Iterator[Listed]:
        key = ", ".join(f"t.{column.quoted}" for column in scan.table.key)
        marks = ", ".join(f"${n}::text::{column.type}" for n, column in enumerate(scan.table.key, start=1))
        after: list[str] | None = []
        scan.share = None

        def next_rows(size: int) -> Slice:
            start, rows = f"AND ({key}) > ({marks})" if after else "", size * ROWS_OF_PAGE
            return Slice(f"{start} ORDER BY {key} LIMIT {rows}", after or [], BY_INDEX, last_of=rows, uses_index=True)

        while after is not None:
            _, listed, after = self._slice(scan, next_rows)
            yield listed

    def _slice(
        self, scan: Scan, of_size: Callable[[int], Slice], *, tries: int = TRIES
    ) -> tuple[int, Listed, list[str] | None]:
        """Count the next part of the table into `scan`.

        Return the size used, the listed rows, and for a slice along an index that is full, the key of its last row.
        """
        failures = 0
        while True:
            size = self._size
            try:
                found, listed = self._ask(scan, of_size(size))
                break
            except psycopg.Error as error:
                if self._sets_rows_aside(scan, of_size(size), error, is_smallest=failures == TRIES - 1):
                    continue
                failures += 1
                if not isinstance(error, _PASSING):  # neither too slow, nor cancelled by a replica's recovery
                    raise
                self._size = max(SMALLEST, size // 4)
                if failures == tries:
                    raise
        if self._source.last_seconds < QUICK_SECONDS:
            self._size = min(LARGEST, size * 2)
        elif self._source.last_seconds > SLOW_SECONDS:
            self._size = max(FIRST // 8, size // 2)
        self._count(scan, found.counts or (), found.firsts or ())
        for tenant_id, job_type, rows, since in found.waiting or ():
            scan.count_waiting((tenant_id, self.admission.groups.job_type(job_type)), rows, since and float(since))
        return size, listed, found.last

    def _count(self, scan: Scan, counts: Sequence[Any], firsts: Sequence[Any]) -> None:
        for tenant_id, state, flaw, job_type, items, oldest, newest in counts:
            scan.newest = max(scan.newest, float(newest or 0))
            of_type = None if job_type is None else self.admission.groups.job_type(job_type)
            scan.count(Group(tenant_id, state, flaw, of_type), items, None if oldest is None else float(oldest))
        if len({group.state for group in scan.counts}) > MAX_UNMAPPED:
            how = "Name the right column: --column state=…" if scan.table.mapped else "Correct read.state."
            raise CannotWatch(f"the state has over {MAX_UNMAPPED} different values. {how}")
        for state in RANKS:
            new = [Ranked(float(rank), *rest) for of_state, rank, *rest in firsts if of_state == state]
            scan.firsts[state] = sorted([*scan.firsts.get(state, ()), *new])[: self._limits[state]]
            if len(scan.firsts[state]) == self._limits[state]:
                scan.cut.add(state)

    def _ask(self, scan: Scan, part: Slice) -> tuple[SliceResult, Listed]:
        """Run a slice's query. If it has passed over rows that are to be listed, run it again to read those too."""
        found = self._query(scan, part, scan.known)
        if scan.known and (wanted := self._stamps_to_read(scan, found)):
            found = self._query(scan, part, scan.known._replace(wanted=wanted))
        if any(number == ALWAYS_LISTED for _, number, _ in found.absent):  # a lease has ended between the two queries
            found = self._query(scan, part, None)
        self.admission.leave_out(found.absent)
        if scan.known and scan.stamps is not scan.known.stamps:
            scan.stamps.add(found.stamps_of_passed, found.passed)
        scan.tracked += len(found.passed) + len(found.read)
        changed = self._changed_rows(scan, found)
        is_listed = [
            entry[0] in scan.mirrored or n in changed or self.admission.admit(entry)
            for n, entry in enumerate(found.read)
        ]
        # Remember listed rows as ALWAYS_LISTED, so that a later scan rereads one whose item has another version.
        pairs = zip(found.read, is_listed, strict=True)
        scan.stamps.add(found.stamps_of_read, ((one[0], ALWAYS_LISTED, 0) if listed else one for one, listed in pairs))
        versions = [version for version, _, _ in itertools.compress(found.read, is_listed)]
        columns = [list(itertools.compress(column or (), is_listed)) for column in found.columns]
        listed = Listed(versions, columns, [version for version, _, _ in found.passed])
        return found, listed

    def _changed_rows(self, scan: Scan, found: SliceResult) -> set[int]:
        """Return the positions in `found.read` of the dead and retrying rows that are listed with another version.

        The limits apply only to new rows, so these stay listed and are not counted.
        """
        groups, columns = self.admission.groups.by_number, [column or [] for column in found.columns]
        unknown = (
            (n, groups[number].pair[0])
            for n, (version, number, _) in enumerate(found.read)
            if number != ALWAYS_LISTED and version not in scan.mirrored
        )
        changed: set[int] = set()
        for batch in itertools.batched(unknown, KEYS_AT_ONCE):
            rows = [(tenant_id, tuple(column[n] for column in columns)) for n, tenant_id in batch]
            changed.update(batch[position][0] for position in scan.find_items(rows))
        return changed

    def _query(self, scan: Scan, part: Slice, known: Known | None) -> SliceResult:
        chosen = f"{self.unreadable.unfinished(scan.table, uses_index=part.uses_index)} {part.rest}"
        statement = slice_query(scan, chosen, self._limits, last_of=part.last_of, known=known)
        ((counts, firsts, waiting, last, of_passed, of_read, versions, groups, *columns),) = self._source.read(
            statement, part.values, {**part.settings, **scan.table.settings}
        )
        passed = known.stamps.find(of_passed) if known else []
        absent = [entry for entry in passed if entry[0] not in scan.mirrored]
        read = list(map(self._entry, versions or (), groups or (), strict=True))
        return SliceResult(
            counts, firsts, waiting, last, of_passed or b"", passed, absent, of_read or b"", read, columns
        )

    def _stamps_to_read(self, scan: Scan, found: SliceResult) -> list[int]:
        """Return the stamps of the skipped rows that are not in the mirror yet, and that the limits now admit."""
        if not any(map(self.admission.admits, {number for _, number, _ in found.absent})):
            return []
        is_absent = (version not in scan.mirrored for version, _, _ in found.passed)
        stamps = itertools.compress(as_bigints(found.stamps_of_passed), is_absent)
        return list(itertools.compress(stamps, self.admission.would_admit(found.absent)))

    def _entry(self, version: int, group: list[Any] | None) -> Entry:
        if group is None:
            return version, ALWAYS_LISTED, 0
        kind, tenant_id, job_type, is_old, updated_at = group
        return version, self.admission.groups.number(kind, tenant_id, job_type, is_old=is_old), updated_at

    def _sets_rows_aside(self, scan: Scan, part: Slice, error: psycopg.Error, *, is_smallest: bool) -> bool:
        """Find the rows that have made a slice fail, and return whether there are any.

        A timeout usually means that the slice was too large. So only its large rows are tried, unless it `is_smallest`.
        """
        table, is_slow = scan.table, isinstance(error, _TOO_SLOW)
        if not is_of_rows(error) or (is_slow and table.is_view):
            return False

        def read(rows: Sequence[Place]) -> list[Any]:
            chosen = row_errors.select(table, rows, table.unfinished)
            statement = slice_query(scan, chosen.condition, self._limits, last_of=None, known=None)
            self._source.read(statement, chosen.values, chosen.settings)
            return []

        if not is_slow:
            read([])  # if this fails too, no row is at fault
        rows = [
            row for row in self._places(table, part) if not is_slow or is_smallest or row.stored_bytes >= LARGE_BYTES
        ]
        before = len(self.unreadable.rows)
        self.unreadable.set_aside(table, rows, read)
        return len(self.unreadable.rows) > before

    def _places(self, table: Table, part: Slice) -> list[Place]:
        """Return the unfinished rows of a slice, all its rows if `unfinished` itself fails, or else none."""
        conditions = [self.unreadable.unfinished(table, uses_index=part.uses_index)]
        if not part.uses_index:
            conditions.append("true")
        for condition in conditions:
            try:
                rows = f"FROM {table.name} t WHERE {condition} {part.rest}"
                return row_errors.places(self._source, table, rows, part.values, part.settings)
            except psycopg.Error as error:
                if not is_of_rows(error) and not isinstance(error, _PASSING):
                    raise
        return []

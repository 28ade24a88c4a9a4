"""Scans a watched table's unfinished rows in small slices: along an index if one fits, or else by heap page ranges.

Each slice is a separate transaction, so a row that changes during a scan may be missed or out of date. Leases are
therefore compared with the scan's start time: a lease that was renewed during the scan must not look expired. Each scan
reads all unfinished rows, without relying on timestamps to find changes.
"""

import itertools
import re
import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NamedTuple

import psycopg

from fencewatch.workitems.onboarding.watch.source import CannotWatch, Source
from fencewatch.workitems.onboarding.watch.table import Names, Table, inspect
from fencewatch.workitems.states import State

# The maximum number of rows listed for each state. Further rows are only counted.
LIMITS: Mapping[str, int] = {
    **dict.fromkeys(("claimed", "unknown", "quarantined"), 10_000),
    "queued": 1_000,
    "failed_terminal": 1_000,
    "succeeded": 200,
}
# The rows with the lowest values come first: the oldest ones, the leases that end first, the newest failures.
_ORDER: Mapping[str, str] = {
    State.QUEUED: "updated_at",
    State.CLAIMED: "lease_expires_at",
    State.UNKNOWN: "updated_at",
    State.QUARANTINED: "updated_at",
    State.FAILED_TERMINAL: "-updated_at",
}
SMALLEST, FIRST, LARGEST = 1, 256, 4096  # slice sizes in pages; an index slice has ROWS_OF_PAGE rows for each
ROWS_OF_PAGE = 8
QUICK_SECONDS, SLOW_SECONDS = 0.1, 0.25  # slices grow after a quick statement, and shrink after a slow one
TRIES = 3
KEYS_AT_ONCE = 1_000
MAX_UNMAPPED = 100
_BY_INDEX = {"enable_seqscan": "off", "enable_bitmapscan": "off", "enable_sort": "off"}
_BY_PAGES = {**_BY_INDEX, "enable_indexscan": "off"}
_PASSING = (psycopg.errors.QueryCanceled, psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected)
# A streaming replica that has replayed all received WAL is up to date, even if its last commit is old.
_CLOCK = """
SELECT date_part('epoch', clock_timestamp()),
       date_part('epoch', CASE WHEN NOT pg_is_in_recovery() THEN clock_timestamp()
                               WHEN pg_last_wal_receive_lsn() <= pg_last_wal_replay_lsn()
                                    AND EXISTS (SELECT FROM pg_stat_wal_receiver) THEN clock_timestamp()
                               ELSE coalesce(pg_last_xact_replay_timestamp(), pg_postmaster_start_time()) END)
"""
_HAS_KEY = "(octet_length(tenant_id) <= 128 AND octet_length(operation_id) <= 2500)"  # null if either is null
_FLAW = """
CASE WHEN state IS NULL THEN 'unmapped'
     WHEN has_key IS NOT TRUE THEN 'no_key'
     WHEN state = 'claimed' AND no_lease THEN 'no_lease'
     WHEN state = 'queued' AND no_attempts THEN 'no_attempts'
     ELSE '' END
"""
NOT_LISTED = ("unmapped", "no_key")

type Key = tuple[str, str]


class Row(NamedTuple):
    """A row of the watched table, with Fencewatch's column names. Times are Unix seconds; a missing column is None."""

    tenant_id: str
    operation_id: str
    state: str
    lease_expires_at: float | None
    updated_at: float | None
    fence: int | None
    attempts: int | None
    max_attempts: int | None
    lease_owner: str | None
    outcome_code: str | None
    payload_hash: str | None
    payload_ref: str | None

    @property
    def key(self) -> Key:
        """The pair that identifies this row of the watched table: its tenant id and operation id."""
        return self.tenant_id, self.operation_id

    def needs_attention(self, *, at: float) -> bool:
        """Return whether the row is unknown or quarantined, or claimed with a lease that had expired by `at`."""
        if self.state == State.CLAIMED:
            return (self.lease_expires_at or 0) < at
        return self.state in (State.UNKNOWN, State.QUARANTINED)


class Group(NamedTuple):
    """The key by which the watched table's rows are grouped for counting."""

    tenant_id: str | None
    state: str  # the table's own value if `flaw` is "unmapped", which means that Fencewatch does not know the state
    flaw: str  # how the rows are malformed, such as "no_lease"; empty if they are not


@dataclass(kw_only=True)
class Scan:
    """The rows and counts that one scan by `fencewatch watch` has read from a work table. It may be incomplete."""

    table: Table
    at: float  # the source's clock at the beginning; on a replica that lags, the time of its last commit
    began: float  # the same moment by time.monotonic
    lag_seconds: float
    has_index: bool
    share: float | None = 0.0  # the fraction of the table scanned so far, or None if unknown
    is_complete: bool = False
    rows: dict[Key, Row] = field(default_factory=dict)
    counts: dict[Group, tuple[int, float | None]] = field(default_factory=dict)  # row count and oldest updated_at
    bounds: dict[str, float] = field(default_factory=dict)  # for each state at its limit, the last rank listed


_ROW = f"json_build_array({', '.join(Row._fields)})"
# JSON has no infinity, and Python no dates beyond the year 9999.
_EARLIEST, _LATEST = 946_684_800.0, 221_845_305_600.0


class Reader:
    """Scans the work table for `fencewatch watch` in small queries, adapting their size and strategy between scans."""

    def __init__(self, source: Source, names: Names, *, limits: Mapping[str, int] = LIMITS) -> None:
        self._source, self._names, self._limits = source, names, limits
        self._zone = {"TimeZone": names.time_zone} if names.time_zone else {}
        self._size = FIRST
        self._last: Scan | None = None
        self._trusts_index = True
        self._needed_attention: set[Key] = (
            set()
        )  # listed rows that were stalled, unknown or quarantined in some reading

    def read(self, *, meanwhile: Callable[[Scan], None] = lambda _: None) -> Scan:
        """Scan the watched table once, passing `meanwhile` each partial result. Raises what `Source.read` raises."""
        table = inspect(self._source, self._names)
        has_index = self._trusts_index and self._has_index(table)
        ((clock, replayed),) = self._source.read(_CLOCK)
        at = replayed if self._last is None or replayed >= clock else max(replayed, self._last.at)
        lag = max(0.0, clock - at)
        scan = Scan(table=table, at=at, began=time.monotonic() - lag, lag_seconds=lag, has_index=has_index)
        scan.bounds |= self._lasting_bounds()
        try:
            for _ in self._along_index(scan) if has_index and self._is_sparse() else self._page_by_page(scan):
                meanwhile(scan)
        except psycopg.errors.QueryCanceled:
            self._trusts_index = not has_index  # the planner may have ignored the index for some slices
            raise
        self._follow_up(scan)
        scan.is_complete, self._last, self._trusts_index = True, scan, True
        return scan

    def _is_sparse(self) -> bool:
        """Return whether so few rows are unfinished that an index scan beats reading the table page by page."""
        rows = sum(items for items, _ in self._last.counts.values()) if self._last else 0
        return not self._last or rows <= max(self._last.table.pages, LARGEST) * ROWS_OF_PAGE

    def _lasting_bounds(self) -> dict[str, float]:
        """If the last scan reached its limit of failed rows, return a bound that makes the next skip older ones."""
        failed = [row for row in self._last.rows.values() if row.state == State.FAILED_TERMINAL] if self._last else []
        is_full = len(failed) == self._limits[State.FAILED_TERMINAL]
        return {State.FAILED_TERMINAL: max(map(_rank, failed)) + 0.001} if is_full else {}

    def _has_index(self, table: Table) -> bool:
        """Return whether an index yields the watched table's unfinished rows in key order, with no filter or sort."""
        if not all(column.is_not_null for column in table.key):
            return False
        key = ", ".join(column.quoted for column in table.key)
        asked = f"EXPLAIN SELECT * FROM {table.name} WHERE {table.unfinished} ORDER BY {key} LIMIT {FIRST}"
        plan = "\n".join(line for (line,) in self._source.read(asked, (), _BY_INDEX))
        return not re.search(r"^[ >-]*(Filter:|(Incremental )?Sort  |Seq Scan)", plan, re.MULTILINE)

    def _page_by_page(self, scan: Scan) -> Iterator[None]:
        start, pages, is_dense = 0, scan.table.pages, False

        def next_pages(size: int) -> tuple[str, list[str]]:
            statement = self._statement(scan, "AND ctid >= $1::tid AND ctid < $2::tid", is_dense=is_dense)
            return statement, [f"({start},0)", f"({start + size},0)"]

        while start < pages:
            size, rows, _ = self._slice(scan, next_pages, _BY_PAGES)
            start, is_dense = start + size, rows > size * ROWS_OF_PAGE
            scan.share = min(1.0, start / pages)
            yield

    def _along_index(self, scan: Scan) -> Iterator[None]:
        table = scan.table
        key = ", ".join(column.quoted for column in table.key)
        texts = ", ".join(f"{column.quoted}::text" for column in table.key)
        marks = ", ".join(f"${n}::text::{column.type}" for n, column in enumerate(table.key, start=1))
        after: list[str] | None = []
        scan.share = None

        def next_rows(size: int) -> tuple[str, list[str]]:
            rows, order = size * ROWS_OF_PAGE, f"{f'AND ({key}) > ({marks})' if after else ''} ORDER BY {key}"
            last = f"SELECT {key} FROM {table.name} WHERE {table.unfinished} {order} OFFSET {rows - 1} LIMIT 1"
            last = f"SELECT ARRAY[{texts}] FROM ({last}) t"
            return self._statement(scan, f"{order} LIMIT {rows}", is_dense=False, last=last), after or []

        while after is not None:
            *_, after = self._slice(scan, next_rows, _BY_INDEX)
            yield

    def _slice(
        self, scan: Scan, of_size: Callable[[int], tuple[str, list[str]]], settings: Mapping[str, str]
    ) -> tuple[int, int, list[str] | None]:
        """Read the next part of the watched table into `scan`, with the query that `of_size` builds for a slice size.

        Return the size used, the number of rows read, and the primary key after which the next slice starts.
        """
        for left in reversed(range(TRIES)):
            size = self._size
            try:
                ((counts, rows, last),) = self._source.read(*of_size(size), {**settings, **self._zone})
                break
            except _PASSING:  # too slow, or cancelled by a replica's recovery
                self._size = max(SMALLEST, size // 4)
                if not left:
                    raise
        if self._source.last_seconds < QUICK_SECONDS:
            self._size = min(LARGEST, size * 2)
        elif self._source.last_seconds > SLOW_SECONDS:
            self._size = max(FIRST // 8, size // 2)
        for *named, items, oldest in counts or ():
            before, earlier = scan.counts.get(Group(*named), (0, None))
            scan.counts[Group(*named)] = (before + items, min(filter(None, (_time(oldest), earlier)), default=None))
        if len({group.state for group in scan.counts}) > MAX_UNMAPPED:
            name = scan.table.columns["state"].name
            raise CannotWatch(
                f"{name} has over {MAX_UNMAPPED} different values. Name the right column: --column state=…"
            )
        self._add(scan, map(_row, rows or ()))
        return size, sum(group[-2] for group in counts or ()), last

    def _statement(self, scan: Scan, rest: str, *, is_dense: bool, last: str = "NULL") -> str:
        """Return the query that counts the unfinished rows in a slice of the watched table, and fetches those to list.

        `rest` is the SQL that selects the slice, and `last` a subquery for its last key. With `is_dense` (most rows are
        unfinished), the slice is read twice, which is cheaper than materialising it.
        """
        table = scan.table
        ranks = {state: f"coalesce({order}, '-infinity')" for state, order in _ORDER.items()}
        within = "".join(f"WHEN '{state}' THEN {ranks[state]} < '{bound}' " for state, bound in scan.bounds.items())
        firsts = " UNION ALL ".join(
            f"(SELECT * FROM listed WHERE state = '{state}' ORDER BY {rank}, operation_id LIMIT {self._limits[state]})"
            for state, rank in ranks.items()
        )
        return f"""
WITH slice AS {"NOT" if is_dense else ""} MATERIALIZED (
    SELECT {table.selected} FROM (SELECT * FROM {table.name} WHERE {table.unfinished} {rest}) t),
listed AS MATERIALIZED (SELECT * FROM slice WHERE CASE state {within} WHEN '' THEN false ELSE true END AND {_HAS_KEY})
SELECT (SELECT json_agg(json_build_array(CASE WHEN octet_length(tenant_id) <= 128 THEN tenant_id END,
                                         coalesce(state, left(own_state, 60), 'NULL'), {_FLAW}, items, oldest))
          FROM (SELECT tenant_id, own_state, state, {_HAS_KEY} AS has_key, lease_expires_at IS NULL AS no_lease,
                       attempts >= max_attempts AS no_attempts, count(*) AS items, min(updated_at) AS oldest
                  FROM slice GROUP BY 1, 2, 3, 4, 5, 6) c),
       (SELECT json_agg({_ROW}) FROM ({firsts}) r),
       ({last})
"""

    def _follow_up(self, scan: Scan) -> None:
        """Look up by key the watched table's rows that the previous scan listed and this one missed.

        Such a row has succeeded, was deleted, is beyond the number of rows listed for its state, or has moved to a heap
        page that was already scanned.
        """
        known = self._last.rows if self._last else {}
        table, found = scan.table, list[Row]()
        for keys in itertools.batched(known.keys() - scan.rows.keys(), KEYS_AT_ONCE):
            same = " AND ".join(
                f"{column.quoted} = wanted.{part}::{column.type}"
                for column, part in zip(reversed(table.key), ("operation_text", "tenant_text"), strict=False)
            )
            statement = (
                f"SELECT json_agg({_ROW}) FROM unnest($1::text[], $2::text[]) AS wanted (tenant_text, operation_text)"
                f" CROSS JOIN LATERAL (SELECT {table.selected} FROM {table.name} WHERE {same} LIMIT 1) t"
                " WHERE state IS NOT NULL"
            )
            values = [list(column) for column in zip(*keys, strict=True)]
            ((rows,),) = self._source.read(statement, values, {**_BY_INDEX, **self._zone})
            found += map(_row, rows or ())
        self._add(scan, (row for row in found if row.state != State.SUCCEEDED))
        # A user may be viewing an item that needed attention, so those are kept longest.
        done = sorted((row for row in found if row.state == State.SUCCEEDED), key=lambda row: -(row.updated_at or 0))
        done.sort(key=lambda row: row.key not in self._needed_attention)
        scan.rows |= {row.key: row for row in done[: self._limits[State.SUCCEEDED]]}
        self._needed_attention = {
            key for key, row in scan.rows.items() if key in self._needed_attention or row.needs_attention(at=scan.at)
        }

    def _add(self, scan: Scan, rows: Iterable[Row]) -> None:
        """Add the watched table's `rows` to `scan`. For each state, keep only as many rows as the dashboard lists."""
        new = {row.key: row for row in rows}
        scan.rows |= new
        for state in {row.state for row in new.values()}:
            found, limit = [row for row in scan.rows.values() if row.state == state], self._limits[state]
            if len(found) >= limit:
                found.sort(key=_rank)
                scan.bounds[state] = _rank(found[limit - 1])
                for row in found[limit:]:
                    del scan.rows[row.key]


def _rank(row: Row) -> float:
    order = _ORDER[row.state]
    value: float | None = getattr(row, order.lstrip("-"))
    return float("-inf") if value is None else -value if order.startswith("-") else value


def _row(values: list[Any]) -> Row:
    return Row(*values[:3], *map(_time, values[3:5]), *values[5:])


def _time(seconds: float | str | None) -> float | None:
    return None if seconds is None else min(max(float(seconds), _EARLIEST), _LATEST)

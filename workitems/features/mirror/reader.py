"""Scans the unfinished rows of the team's table in small slices: along an index if one fits, or else by heap pages.

A scan lists only each row's identity and version. Each slice is a separate transaction, so a row that changes during a
scan may be missed. Each scan reads all unfinished rows, without relying on timestamps to find changes.
"""

import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

import psycopg

from fencewatch.workitems.features.mirror.rows import BY_INDEX, OF_VIEW, Key
from fencewatch.workitems.features.mirror.source import CannotWatch, Source
from fencewatch.workitems.features.mirror.table import Table
from fencewatch.workitems.states import State

# Every claimed, unknown and quarantined row is listed. Of these states, only so many are, and the rest is counted.
LIMITS: Mapping[str, int] = {State.QUEUED.value: 1_000, State.FAILED_TERMINAL.value: 1_000}
_RANK = {State.QUEUED.value: "updated_at", State.FAILED_TERMINAL.value: "-updated_at"}  # the lowest come first
SMALLEST, FIRST, LARGEST = 1, 256, 4096  # slice sizes in pages; an index slice has ROWS_OF_PAGE rows for each
ROWS_OF_PAGE = 8
QUICK_SECONDS, SLOW_SECONDS = 0.1, 0.25  # slices grow after a quick statement, and shrink after a slow one
TRIES = 3
MAX_UNMAPPED = 100
_BY_PAGES = {**BY_INDEX, "enable_indexscan": "off"}
_PASSING = (psycopg.errors.QueryCanceled, psycopg.errors.SerializationFailure, psycopg.errors.DeadlockDetected)
_PAGES = """
WITH RECURSIVE part (oid) AS (
    SELECT $1::bigint::oid UNION SELECT i.inhrelid FROM pg_inherits i JOIN part ON i.inhparent = part.oid)
SELECT max(pg_relation_size(part.oid)) / current_setting('block_size')::int FROM part
"""
_FLAW = """
CASE WHEN state IS NULL THEN 'unmapped'
     WHEN has_key IS NOT TRUE THEN 'no_key'
     WHEN state = 'claimed' AND no_lease THEN 'no_lease'
     WHEN state = 'queued' AND no_attempts THEN 'no_attempts'
     ELSE '' END
"""
NOT_LISTED = ("unmapped", "no_key")


class Group(NamedTuple):
    """The key by which the table's rows are grouped for counting."""

    tenant_id: str | None
    state: str  # the table's own value if `flaw` is "unmapped", which means that Fencewatch does not know the state
    flaw: str  # how the rows are malformed, such as "no_lease"; empty if they are not


class Listed(NamedTuple):
    """Rows that a scan lists, as three lists of equal length."""

    versions: list[int]
    tenant_ids: list[str]
    operation_ids: list[str]

    def without(self, known: set[int]) -> set[Key]:
        """Return the identities of the rows whose version is not in `known`."""
        return {(tenant, operation) for version, tenant, operation in zip(*self, strict=True) if version not in known}


class _Ranked(NamedTuple):
    rank: float
    operation_id: str
    tenant_id: str
    version: int


@dataclass(kw_only=True)
class Scan:
    """The counts and the progress of one scan of the table."""

    table: Table
    has_index: bool = True
    share: float | None = 0.0  # the fraction of the table scanned so far, or None if unknown
    counts: dict[Group, tuple[int, float | None]] = field(default_factory=dict)  # row count and oldest updated_at
    firsts: dict[str, list[_Ranked]] = field(default_factory=dict)  # the rows to list, for each state with a limit
    cut: set[str] = field(default_factory=set)  # the states that have reached their limit


class Reader:
    """Scans the team's table in small queries, adapting their size and strategy between scans."""

    def __init__(self, source: Source, *, limits: Mapping[str, int] = LIMITS) -> None:
        self._source, self._limits = source, limits
        self._size = FIRST
        self._unfinished = 0  # rows, in the last scan
        self._trusts_index = True

    def read(self, scan: Scan) -> Iterator[Listed]:
        """Scan `scan.table` once, yielding the listed rows in parts. Raises what `Source.read` raises."""
        if scan.table.is_view:
            yield self._slice(scan, lambda _: ("", []), OF_VIEW)[1]
        else:
            yield from self._in_slices(scan)
        self._unfinished = sum(items for items, _ in scan.counts.values())
        firsts = [row for rows in scan.firsts.values() for row in rows]
        yield Listed(*([getattr(row, name) for row in firsts] for name in ("version", "tenant_id", "operation_id")))

    def _in_slices(self, scan: Scan) -> Iterator[Listed]:
        scan.has_index = self._trusts_index and self._has_index(scan.table)
        ((pages,),) = self._source.read(_PAGES, [scan.table.relation.oid])
        # If most rows are unfinished, reading the table page by page beats the index.
        is_sparse = self._unfinished <= max(pages, LARGEST) * ROWS_OF_PAGE
        try:
            yield from self._along_index(scan) if scan.has_index and is_sparse else self._page_by_page(scan, pages)
        except psycopg.errors.QueryCanceled:
            self._trusts_index = not scan.has_index  # the planner may have ignored the index for some slices
            raise
        self._trusts_index = True

    def _has_index(self, table: Table) -> bool:
        """Return whether an index yields the table's unfinished rows, and no others, in key order."""
        if not all(column.is_not_null for column in table.key):
            return False
        key = ", ".join(column.quoted for column in table.key)
        asked = f"EXPLAIN SELECT * FROM {table.name} WHERE {table.unfinished} ORDER BY {key} LIMIT {FIRST}"
        plan = "\n".join(line for (line,) in self._source.read(asked, (), BY_INDEX))
        by_state = rf"Filter:.*\b{re.escape(table.columns['state'].name)}\b"  # another filter is row security's
        return not re.search(rf"^[ >-]*({by_state}|(Incremental )?Sort  |Seq Scan)", plan, re.MULTILINE)

    def _page_by_page(self, scan: Scan, pages: int) -> Iterator[Listed]:
        start = 0

        def next_pages(size: int) -> tuple[str, list[str]]:
            return "AND ctid >= $1::tid AND ctid < $2::tid", [f"({start},0)", f"({start + size},0)"]

        while start < pages:
            size, listed, _ = self._slice(scan, next_pages, _BY_PAGES)
            start += size
            scan.share = min(1.0, start / pages)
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
    ) -> tuple[int, Listed, list[str] | None]:
        """Count the next part of the table into `scan`. `of_size` gives the SQL that selects it, and its parameters.

        Return the size used, the listed rows, and for an ordered slice that is full, the key of its last row.
        """
        for left in reversed(range(TRIES)):
            size = self._size
            rest, values = of_size(size)
            statement = self._statement(scan, rest, last_of=size * ROWS_OF_PAGE if is_ordered else None)
            try:
                ((counts, firsts, last, *listed),) = self._source.read(
                    statement, values, {**settings, **scan.table.settings}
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
        for *named, items, oldest in counts or ():
            before, earlier = scan.counts.get(Group(*named), (0, None))
            earliest = min((float(one) for one in (oldest, earlier) if one is not None), default=None)
            scan.counts[Group(*named)] = (before + items, earliest)
        if len({group.state for group in scan.counts}) > MAX_UNMAPPED:
            name = scan.table.columns["state"].name
            raise CannotWatch(
                f"{name} has over {MAX_UNMAPPED} different values. Name the right column: --column state=…"
            )
        for state, limit in self._limits.items():
            new = [_Ranked(float(rank), *rest) for of_state, rank, *rest in firsts or () if of_state == state]
            scan.firsts[state] = sorted([*scan.firsts.get(state, ()), *new])[:limit]
            if len(scan.firsts[state]) == limit:
                scan.cut.add(state)
        return size, Listed(*(column or [] for column in listed)), last

    def _statement(self, scan: Scan, rest: str, *, last_of: int | None) -> str:
        """Return the query that counts and lists the unfinished rows in the slice that `rest` selects.

        With `last_of`, it also returns the key of the row with that number.
        """
        table, value = scan.table, scan.table.values
        firsts = []
        for state, limit in self._limits.items():
            rank = f"coalesce({_RANK[state]}, '-infinity')"
            within = f"AND {rank} < '{scan.firsts[state][-1].rank}'" if state in scan.cut else ""
            firsts.append(
                f"(SELECT state, {rank} AS rank, operation_id, tenant_id, version FROM slice"
                f" WHERE state = '{state}' AND has_key {within} ORDER BY 2, 3 LIMIT {limit})"
            )
        key = ", ".join(f"t.{column.quoted}::text" for column in table.key)
        last = f"CASE WHEN row_number() OVER () = {last_of} THEN ARRAY[{key}] END" if last_of else "NULL::text[]"
        return f"""
WITH slice AS MATERIALIZED (
    SELECT {", ".join(f"{value[name]} AS {name}" for name in ("tenant_id", "operation_id", "state", "own_state"))},
           {value["updated_at"]} AS updated_at, {value["version"]} AS version, {last} AS last,
           octet_length({value["tenant_id"]}) <= 128 AND octet_length({value["operation_id"]}) <= 2500 AS has_key,
           t.{table.columns["lease_expires_at"].quoted} IS NULL AS no_lease,
           {value["attempts"]} >= {value["max_attempts"]} AS no_attempts
      FROM (SELECT * FROM {table.name} t WHERE {table.unfinished} {rest}) t)
SELECT (SELECT json_agg(json_build_array(CASE WHEN octet_length(tenant_id) <= 128 THEN tenant_id END,
                                         coalesce(state, left(own_state, 60), 'NULL'), {_FLAW}, items, oldest))
          FROM (SELECT tenant_id, own_state, state, has_key, no_lease, no_attempts, count(*) AS items,
                       min(updated_at) AS oldest
                  FROM slice GROUP BY 1, 2, 3, 4, 5, 6) c),
       (SELECT json_agg(json_build_array(state, rank, operation_id, tenant_id, version))
          FROM ({" UNION ALL ".join(firsts)}) f),
       (SELECT last FROM slice WHERE last IS NOT NULL),
       array_agg(version), array_agg(tenant_id), array_agg(operation_id)
  FROM slice
 WHERE state IN ('claimed', 'unknown', 'quarantined') AND has_key
"""

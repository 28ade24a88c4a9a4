"""Scans the unfinished rows of the team's table in small slices: along an index if one fits, or else by heap pages.

A scan lists only each row's key and version. Each slice is a separate transaction, so a row that changes during a
scan may be missed. Each scan reads all unfinished rows, without relying on timestamps to find changes.
"""

import contextlib
import re
from collections.abc import Callable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import NamedTuple

import psycopg

from fencewatch.workitems.features.mirror import sql_text
from fencewatch.workitems.features.mirror.profile import DEAD
from fencewatch.workitems.features.mirror.rows import BY_INDEX, MOST_TENANT_BYTES, OF_VIEW, Key, has_identity
from fencewatch.workitems.features.mirror.source import CannotWatch, Source
from fencewatch.workitems.features.mirror.table import Table
from fencewatch.workitems.states import State

# Every claimed, unknown and quarantined row is listed. Of these states, only so many are, and the rest is counted.
LIMITS: Mapping[str, int] = {State.QUEUED.value: 1_000, State.FAILED_TERMINAL.value: 1_000, DEAD: 1_000}
OLD_SECONDS = 7 * 24 * 3600  # a row that died so long before the table was first read is only counted
OVERDUE_SECONDS = 300  # as in fencewatch.take_scan
# Dead rows without a time that were there before the first reading. They may all be old, so all or none are listed.
_UNDATED = "undated"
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
     ELSE coalesce(flaw, '') END
"""
_IS_UTF8 = r"'^([\x01-\x7f]|[\xc2-\xdf][\x80-\xbf]|[\xe0-\xef][\x80-\xbf]{2}|[\xf0-\xf4][\x80-\xbf]{3})*$'"
NOT_LISTED = ("unmapped", "no_key")


class Group(NamedTuple):
    """The key by which the table's rows are grouped for counting."""

    tenant_id: str | None
    state: str  # the table's own value if `flaw` is "unmapped", which means that Fencewatch does not know the state
    flaw: str  # how the rows are malformed, such as "no_lease"; empty if they are not


class Listed(NamedTuple):
    """Rows that a scan lists: their versions, and a list of equal length for each column of their keys."""

    versions: list[int]
    columns: list[list[str]]

    def without(self, known: set[int]) -> set[Key]:
        """Return the keys of the rows whose version is not in `known`."""
        keys = zip(*self.columns, strict=True)
        return {key for version, key in zip(self.versions, keys, strict=True) if version not in known}


class FirstRead(NamedTuple):
    """When the table was first read: in Unix seconds, and by the next transaction id of its server."""

    at: float = 0.0
    xid: int = 0


class _Ranked(NamedTuple):
    rank: float  # the lowest come first
    version: int  # it breaks ties in the same way in each scan
    key: list[str]


@dataclass(kw_only=True)
class Scan:
    """The counts and the progress of one scan of the table."""

    table: Table
    first_read: FirstRead = field(default_factory=FirstRead)
    newest: float = 0.0  # the latest updated_at
    has_index: bool = True
    share: float | None = 0.0  # the fraction of the table scanned so far, or None if unknown
    counts: dict[Group, tuple[int, float | None]] = field(default_factory=dict)  # row count and oldest updated_at
    firsts: dict[str, list[_Ranked]] = field(default_factory=dict)  # the rows to list, for each state with a limit
    cut: set[str] = field(default_factory=set)  # the states of which rows are left out, or may be


class Reader:
    """Scans the team's table in small queries, adapting their size and strategy between scans."""

    def __init__(self, source: Source, *, limits: Mapping[str, int] = LIMITS) -> None:
        self._source, self._limits = source, {**limits, _UNDATED: limits[DEAD] + 1}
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
        if len(scan.firsts.get(_UNDATED, ())) == self._limits[_UNDATED]:
            del scan.firsts[_UNDATED]
        dead = sum(items for group, (items, _) in scan.counts.items() if (group.state, group.flaw) == (DEAD, ""))
        if dead > sum(len(scan.firsts.get(kind, ())) for kind in (DEAD, _UNDATED)):
            scan.cut.add(DEAD)
        firsts = [row for rows in scan.firsts.values() for row in rows]
        columns = [[row.key[n] for row in firsts] for n in range(len(scan.table.found_by))]
        yield Listed([row.version for row in firsts], columns)

    def _in_slices(self, scan: Scan) -> Iterator[Listed]:
        scan.has_index = self._trusts_index and self._has_index(scan.table)
        ((pages,),) = self._source.read(_PAGES, [scan.table.relation.oid])
        if not scan.has_index and pages > LARGEST and self._finds_few(scan.table):
            with contextlib.suppress(psycopg.errors.QueryCanceled):
                yield self._slice(scan, lambda _: ("", []), {}, tries=1)[1]
                scan.has_index = True
                return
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
        tries: int = TRIES,
    ) -> tuple[int, Listed, list[str] | None]:
        """Count the next part of the table into `scan`. `of_size` gives the SQL that selects it, and its parameters.

        Return the size used, the listed rows, and for an ordered slice that is full, the key of its last row.
        """
        for left in reversed(range(tries)):
            size = self._size
            rest, values = of_size(size)
            statement = self._statement(scan, rest, last_of=size * ROWS_OF_PAGE if is_ordered else None)
            try:
                ((counts, firsts, last, versions, *columns),) = self._source.read(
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
        for *named, items, oldest, newest in counts or ():
            scan.newest = max(scan.newest, float(newest or 0))
            before, earlier = scan.counts.get(Group(*named), (0, None))
            earliest = min((float(one) for one in (oldest, earlier) if one is not None), default=None)
            scan.counts[Group(*named)] = (before + items, earliest)
        if len({group.state for group in scan.counts}) > MAX_UNMAPPED:
            how = "Name the right column: --column state=…" if scan.table.mapped else "Correct read.state."
            raise CannotWatch(f"the state has over {MAX_UNMAPPED} different values. {how}")
        for kind, limit in self._limits.items():
            new = [_Ranked(float(rank), *rest) for of_kind, rank, *rest in firsts or () if of_kind == kind]
            scan.firsts[kind] = sorted([*scan.firsts.get(kind, ()), *new])[:limit]
            if len(scan.firsts[kind]) == limit and kind not in (DEAD, _UNDATED):
                scan.cut.add(kind)
        return size, Listed(versions or [], [column or [] for column in columns]), last

    def _statement(self, scan: Scan, rest: str, *, last_of: int | None) -> str:
        """Return the query that counts and lists the unfinished rows in the slice that `rest` selects.

        With `last_of`, it also returns the key of the row with that number.
        """
        table, value = scan.table, scan.table.values
        key = [f"key_{n}" for n in range(len(table.key))]
        found_by = key[: len(table.found_by)]
        last = (
            f"CASE WHEN row_number() OVER () = {last_of} THEN ARRAY[{', '.join(key)}] END"
            if last_of
            else "NULL::text[]"
        )
        has_key = f"{has_identity('tenant_id', 'operation_id')} AND num_nulls({', '.join(key)}) = 0"
        if table.relation.encoding == "SQL_ASCII":  # with a byte replaced, a key would not find its row
            has_key += f" AND concat_ws(' ', tenant_id, operation_id, {', '.join(key)}) ~ {_IS_UTF8}"
        read = {name: value[name] for name in ("tenant_id", "operation_id", "state", "updated_at", "version")}
        read |= {name: f"t.{column.quoted}::text" for name, column in zip(key, table.key, strict=True)}
        read |= {
            "own_state": value["own_state"],
            "sign": _sign(table),
            "xid": "NULL::xid" if table.is_view else "t.xmin",
        }
        return f"""
WITH slice AS MATERIALIZED (
    SELECT tenant_id, state, own_state, updated_at, version, sign, xid, {", ".join(found_by)}, {last} AS last,
           {has_key} AS has_key,
           CASE WHEN sign <> 'due' THEN sign
                WHEN sign = 'due' AND updated_at < (SELECT date_part('epoch', now()) - {OVERDUE_SECONDS})
                THEN 'overdue' END AS flaw
      FROM (SELECT {", ".join(f"{sql} AS {name}" for name, sql in read.items())}
              FROM {table.name} t WHERE ({table.unfinished}) {rest} OFFSET 0) r)
SELECT (SELECT json_agg(json_build_array(CASE WHEN octet_length(tenant_id) <= {MOST_TENANT_BYTES} THEN tenant_id END,
                                         coalesce(state, left(own_state, 60), 'NULL'), {_FLAW}, items, oldest, newest))
          FROM (SELECT tenant_id, own_state, state, has_key, flaw, count(*) AS items, min(updated_at) AS oldest,
                       max(updated_at) AS newest
                  FROM slice GROUP BY 1, 2, 3, 4, 5) c),
       (SELECT json_agg(json_build_array(kind, rank, version, ARRAY[{", ".join(found_by)}]))
          FROM ({" UNION ALL ".join(self._firsts(scan))}) f),
       (SELECT last FROM slice WHERE last IS NOT NULL),
       array_agg(version), {", ".join(f"array_agg({name})" for name in found_by)}
  FROM slice
 WHERE state IN ('claimed', 'unknown', 'quarantined') AND has_key
"""

    def _firsts(self, scan: Scan) -> Iterator[str]:
        """Yield a query for the slice's first rows of each kind with a limit. Rows without a time go by their xmin."""
        at, xid = scan.first_read
        since = f"((xid::text::bigint - {xid}) & 4294967295)"  # transactions since the first reading; xmin has 32 bits
        is_new = f"{since} < (SELECT pg_snapshot_xmax(pg_current_snapshot())::text::bigint - {xid})"
        kinds = {
            "queued": ("state = 'queued'", "updated_at, CASE sign WHEN 'due' THEN xid::text::bigint ELSE 1e12 END"),
            "failed_terminal": ("state = 'failed_terminal'", "-updated_at, -xid::text::bigint"),
        }
        if not scan.table.mapped:
            kinds[DEAD] = (
                f"state = 'dead' AND coalesce(updated_at > {at - OLD_SECONDS}, {is_new})",
                f"-updated_at, -{since}",
            )
            kinds[_UNDATED] = (f"state = 'dead' AND updated_at IS NULL AND ({is_new}) IS NOT TRUE", "0")
        for kind, (condition, ranks) in kinds.items():
            rank, limit, found = f"coalesce({ranks}, 0)::float8", self._limits[kind], scan.firsts.get(kind, [])
            within = f"AND ({rank}, version) < ('{found[-1].rank}', {found[-1].version})" if len(found) == limit else ""
            yield (
                f"(SELECT '{kind}' AS kind, {rank} AS rank, * FROM slice WHERE {condition} AND has_key {within}"
                f" ORDER BY rank, version LIMIT {limit})"
            )


def _sign(table: Table) -> str:
    """Return the SQL for what is notable about a row in its state: that it is due, or a flaw."""
    value = table.values
    return f"""
CASE ({table.profile.read["state"]})::text
     WHEN 'claimed' THEN CASE WHEN {value["lease_expires_at"]} IS NULL THEN 'no_lease' END
     WHEN 'queued' THEN CASE WHEN {value["is_claimable"]} THEN 'due'
                             WHEN {value["attempts"]} >= {value["max_attempts"]} THEN 'no_attempts' END
     WHEN 'failed_terminal' THEN CASE WHEN {table.mapped.may_be_dead if table.mapped else "false"} THEN 'maybe_dead' END
END"""

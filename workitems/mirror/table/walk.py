"""Reads all rows of the team's table in short statements, from its last page to its first, around rows that fail."""

import time
from collections.abc import Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any

import psycopg

from fencewatch.workitems.mirror.table.connection import Reads, is_of_rows
from fencewatch.workitems.mirror.table.rows import BY_PAGES
from fencewatch.workitems.mirror.table.table import Table

# A row's place is its ctid as one number: its page times PAGE, plus its offset. No page holds that many rows.
PAGE = 2048
FIRST, LARGEST = 512 * PAGE, 8192 * PAGE  # the sizes of a part, in places
SMALLEST = 16 * PAGE  # unless a statement fails
MOST_SKIPPED = 1_000  # rows. With more, the profile is at fault
_EXTENT = """
WITH RECURSIVE part (oid) AS (
    SELECT $1::bigint::oid UNION SELECT i.inhrelid FROM pg_inherits i JOIN part ON i.inhparent = part.oid)
SELECT max(pg_relation_size(part.oid)) / current_setting('block_size')::int,
       pg_snapshot_xmin(pg_current_snapshot())::text::bigint,
       pg_snapshot_xmax(pg_current_snapshot())::text::bigint,
       array_agg(pg_relation_filenode(part.oid) ORDER BY part.oid)::text
  FROM part
"""

type Place = tuple[int, int]  # the oid of a row's table or partition, and its place in that one


@dataclass(frozen=True, kw_only=True)
class Extent:
    """The size of the team's table at one moment, and the transactions of its server then."""

    pages: int  # of the table, or of its largest partition
    oldest_xid: int  # the oldest transaction that was running
    next_xid: int  # no transaction from this one on had ended
    files: str  # the table's file nodes. A rewrite changes them, and every row's ctid
    round_trip: float  # the seconds that a trivial statement takes

    @classmethod
    def of(cls, source: Reads, table: Table) -> Extent:
        """Ask the team's server. Raises what `source.read` raises."""
        began = time.monotonic()
        ((pages, oldest_xid, next_xid, files),) = source.read(_EXTENT, [table.relation.oid])
        took = time.monotonic() - began
        return cls(pages=pages, oldest_xid=oldest_xid, next_xid=next_xid, files=files, round_trip=took)


def written_since(xid: int) -> str:
    """Return the SQL condition that the row `t` was last written by the transaction `xid` or a later one."""
    # The age of a very old, frozen row may be negative.
    return f"age(t.xmin) BETWEEN 0 AND (SELECT age('{xid % 2**32}'::xid))"


def at_places(places: Collection[Place]) -> str:
    """Return the SQL condition that the row `t` is at one of these places."""

    def in_partition(oid: int) -> str:
        tids = ",".join(f'"{_tid(place)}"' for of, place in places if of == oid)
        return f"t.tableoid = '{oid}' AND t.ctid = ANY ('{{{tids}}}'::tid[])"

    return f"({' OR '.join(map(in_partition, sorted({oid for oid, _ in places}))) or 'false'})"


def time_limits(seconds: float) -> dict[str, str]:
    """Return the settings that cancel a statement after `seconds`. A wait for a lock fails sooner, as what it is."""
    return {"statement_timeout": f"{seconds}s", "lock_timeout": f"{seconds / 2}s"}


def _tid(place: int) -> str:
    return f"({place // PAGE},{place % PAGE})"


@dataclass(kw_only=True)
class Walk:
    """A position in the team's table. The places below `end` are still to be read.

    If a part fails or is too slow, the walk narrows down to the row at fault, and skips it.
    """

    end: int
    size: int = FIRST
    failed_from: int | None = None  # the start of the last part that failed. Parts do not grow until it is passed
    skipped: list[Place] = field(default_factory=list)
    took: float = 0.0  # the seconds of the last statement

    @classmethod
    def over(cls, extent: Extent) -> Walk:
        """Return a walk that stands at the table's end."""
        return cls(end=extent.pages * PAGE)

    @property
    def is_over(self) -> bool:
        """True if the whole table was read."""
        return self.end <= 0

    def share_of(self, pages: int) -> float:
        """Return the part that was read of a table that had this many pages when the walk began."""
        return 1 - self.end / max(1, pages * PAGE)

    def read(
        self,
        source: Reads,
        table: Table,
        statement_for: Callable[[str], str],
        values: Sequence[Any],
        settings: Mapping[str, str],
    ) -> list[Any] | None:
        """Run the statement for the condition that selects the next part. Call `advance` to go on to the one after.

        Return None if the part has failed, and the walk has chosen another. Raises what `source.read` raises, if no
        row is at fault.
        """
        start, settings = max(0, self.end - self.size), {**BY_PAGES, **settings}
        part = f"t.ctid >= '{_tid(start)}'::tid AND t.ctid < '{_tid(self.end)}'::tid"
        began = time.monotonic()
        try:
            return source.read(statement_for(part), values, settings)
        except psycopg.Error as error:
            if not is_of_rows(error) or len(self.skipped) >= MOST_SKIPPED:
                raise
        finally:
            self.took = time.monotonic() - began
        if self.end - start > 1:
            self.size, self.failed_from = max(1, (self.end - start) // 8), start
            return None
        source.read(statement_for("false"), values, settings)  # if this fails too, no row is at fault
        failing = []
        for (oid,) in source.read(f"SELECT t.tableoid::bigint FROM {table.name} t WHERE {part}", (), settings):
            try:  # each partition may have a row at this place
                source.read(statement_for(at_places([(oid, start)])), values, settings)
            except psycopg.Error as error:
                if not is_of_rows(error):
                    raise
                failing.append((oid, start))
        self.skipped += failing
        self.size, self.failed_from = 1, None
        return source.read(statement_for(f"{part} AND NOT {at_places(failing)}"), values, settings)

    def advance(self, *, seconds: float, round_trip: float) -> None:
        """Go on to the next part, and size it so that it takes the server about `seconds`."""
        self.end = max(0, self.end - self.size)
        if self.failed_from is None or self.end <= self.failed_from:
            growth = min(4.0, seconds / max(self.took - round_trip, 0.001))
            self.size, self.failed_from = min(LARGEST, max(SMALLEST, int(self.size * growth))), None

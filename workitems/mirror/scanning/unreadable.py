"""The rows that scans skip, because reading them fails. Each is tried again when it changes, and after a restart."""

import math
import time
from collections.abc import Callable, Collection, Sequence
from dataclasses import dataclass
from functools import partial

import psycopg

from fencewatch.workitems.mirror.table import row_errors
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source, cause_of
from fencewatch.workitems.mirror.table.row_errors import LARGE_BYTES, MOST_FAILING, Place
from fencewatch.workitems.mirror.table.rows import MOST_OPERATION_BYTES, MOST_TENANT_BYTES, Key, Row, look_up
from fencewatch.workitems.mirror.table.table import NO_TENANT, Table

# A view does not tell when a row changes, and a small row may have timed out only because its server was busy.
AGAIN_SECONDS = 15 * 60
MANY_FAILING = 20  # if so many rows fail and none can be read, the cause may be in another table or a function
_TOO_SLOW = psycopg.errors.QueryCanceled


@dataclass(frozen=True, kw_only=True)
class Unreadable:
    """A row that cannot be read, with as much of its identity as can be."""

    place: Place
    tenant_id: str
    operation_id: str
    job_type: str | None
    cause: str  # it quotes no value
    again_at: float  # by time.monotonic()


class UnreadableRows:
    """Finds the rows that make a scan's statement fail, and remembers them."""

    def __init__(self, source: Source) -> None:
        self._source = source
        self._rows: dict[int, Unreadable] = {}  # by mark
        self._basis: object = None

    @property
    def rows(self) -> Collection[Unreadable]:
        """The rows that are skipped now."""
        return self._rows.values()

    @property
    def keys(self) -> set[Key]:
        """The keys of the rows that are skipped now."""
        return {tuple(row.place.key) for row in self.rows}

    def forget_changed(self, table: Table) -> None:
        """Forget the rows that have changed or are gone, and all of them if the profile has changed."""
        due = [row.place for row in self.rows if row.again_at > time.monotonic() and self._basis == table.profile]
        marks = {mark for mark, _ in row_errors.read_value(self._source, table, "NULL", due)} if due else set()
        self._rows = {mark: row for mark, row in self._rows.items() if mark in marks}
        self._basis = table.profile

    def forget_if_mended(self, table: Table) -> None:
        """Try one of many failing rows again, and forget all if it can be read: their cause was outside the rows."""
        small = [row.place for row in self.rows if row.place.stored_bytes < LARGE_BYTES]

        def read(rows: Sequence[Place]) -> list[Row]:
            row_errors.read_value(self._source, table, table.unfinished, rows)
            return look_up(self._source, table, [tuple(row.key) for row in rows])

        if len(small) >= MANY_FAILING and not row_errors.reads_none(small[:1], read):
            self._rows = {}

    def unfinished(self, table: Table, *, uses_index: bool) -> str:
        """Return the SQL condition for the unfinished rows that are not skipped."""
        if not self._rows:
            return f"({table.unfinished})"
        is_readable = f"{row_errors.mark_of(table)} <> ALL ('{{{','.join(map(str, self._rows))}}}'::bigint[])"
        if uses_index:  # the condition of an index cannot fail, because each write evaluates it
            return f"({table.unfinished}) AND {is_readable}"
        return f"CASE WHEN {is_readable} THEN ({table.unfinished}) END"

    def set_aside[Found](
        self, table: Table, rows: Sequence[Place], read: Callable[[Sequence[Place]], Sequence[Found]]
    ) -> list[Found]:
        """Return what `read` finds in these rows, and skip those for which it fails from now on.

        Raises CannotWatch or psycopg.Error.
        """
        rows = [row for row in rows if row.mark not in self._rows]
        if rows:
            self._source.is_in_a_hurry = True  # all other rows wait for this search
        if len(self._rows) + len(rows) > MOST_FAILING:  # a sample spares their server a search that would be in vain
            sample = sorted(rows, key=lambda row: row.mark)[: row_errors.SAMPLE_ROWS]
            if len(sample) >= MANY_FAILING and row_errors.reads_none(sample, read):
                read(sample)
        found, failing = _large_ones_alone(rows, read)
        if len(self._rows) + len(failing) > MOST_FAILING:
            raise CannotWatch(f"over {MOST_FAILING:,} rows cannot be read: {cause_of(failing[0][1])}")
        places = [place for place, _ in failing]
        tenants, operations, job_types, has_ended = (
            dict(_large_ones_alone(places, partial(row_errors.read_value, self._source, table, sql))[0])
            for sql in (
                _if_within(table.values["tenant_id"], MOST_TENANT_BYTES),
                _if_within(table.values["operation_id"], MOST_OPERATION_BYTES),
                table.values["job_type"],
                f"({table.unfinished}) IS NOT TRUE",
            )
        )
        for place, error in failing:
            if has_ended.get(place.mark):  # no scan reads it again
                continue
            is_slow = isinstance(error, _TOO_SLOW)
            may_recover = table.is_view or (is_slow and place.stored_bytes < LARGE_BYTES)
            self._rows[place.mark] = Unreadable(
                place=place,
                tenant_id=tenants.get(place.mark) or NO_TENANT,
                operation_id=operations.get(place.mark) or ",".join(map(str, place.key))[:500],
                job_type=job_types.get(place.mark),
                cause="reading it takes too long" if is_slow else f"a value causes the error {type(error).__name__}",
                again_at=time.monotonic() + AGAIN_SECONDS if may_recover else math.inf,
            )
        return found


def _large_ones_alone[Found](
    rows: Sequence[Place], read: Callable[[Sequence[Place]], Sequence[Found]]
) -> tuple[list[Found], list[tuple[Place, psycopg.Error]]]:
    """Like `sort_out`, but read each large row alone, so that one that is too large times out only once."""
    found, failing = row_errors.sort_out([row for row in rows if row.stored_bytes < LARGE_BYTES], read)
    for row in rows:
        if row.stored_bytes >= LARGE_BYTES:
            of_row, error = row_errors.sort_out([row], read)
            found += of_row
            failing += error
    return found, failing


def _if_within(sql: str, most_bytes: int) -> str:
    return f"CASE WHEN octet_length({sql}) <= {most_bytes} THEN {sql} END"

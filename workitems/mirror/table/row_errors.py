"""Finds the rows that make a statement fail, such as one whose payload is not valid JSON, or is too large to read."""

import itertools
from collections.abc import Callable, Mapping, Sequence
from typing import Any, NamedTuple

import psycopg

from fencewatch.workitems.mirror.table.connection import Reads, is_of_rows
from fencewatch.workitems.mirror.table.rows import OF_VIEW
from fencewatch.workitems.mirror.table.table import Table

MOST_FAILING = 10_000  # rows. With more, the profile is at fault
LARGE_BYTES = 100_000  # as stored, and so compressed
SAMPLE_ROWS, SAMPLED_ROWS = 100, 100_000  # a sample's size, and the rows from which it is drawn
_PARTS = 10  # into which a failing group of rows is split
_BY_PLACE = {"enable_seqscan": "off"}


class Place(NamedTuple):
    """A row's ctid, version hash, key and size. Reading them evaluates no expression of the profile, so it cannot fail."""

    ctid: str  # empty in a view
    mark: int  # see `mark_of`
    key: list[str]  # the values of `Table.found_by`
    stored_bytes: int


class Selection(NamedTuple):
    """An SQL condition on the row `t`, with its parameters and the settings under which it is quick."""

    condition: str
    values: Sequence[Any]
    settings: dict[str, str]


def mark_of(table: Table) -> str:
    """Return the SQL for a hash that names one version of the row `t`. In a view, it only names the row."""
    if table.is_view:
        return f"hashtextextended({_key(table)}::text, 0)"
    return "hashtextextended(t.xmin::text, hashtidextended(t.ctid, t.tableoid::bigint))"


def places(
    source: Reads, table: Table, rows: str, values: Sequence[Any] = (), settings: Mapping[str, str] | None = None
) -> list[Place]:
    """Return the places of the rows `t` that the SQL `rows` selects, from its FROM on. Raises psycopg.Error."""
    sizes = " + ".join(f"coalesce(pg_column_size(t.{one.quoted}), 0)" for one in table.relation.columns.values())
    statement = f"SELECT {_place(table)}, {0 if table.is_view else sizes} {rows}"
    return [Place(*row) for row in source.read(statement, values, {**(settings or {}), **table.settings})]


def sample(source: Reads, table: Table) -> list[Place]:
    """Return some rows of the table, in any state. Raises psycopg.Error."""
    rows = f"SELECT {_place(table)} FROM {table.name} t LIMIT {SAMPLED_ROWS}"
    statement = f"SELECT *, 0 FROM ({rows}) r ORDER BY 2 LIMIT {SAMPLE_ROWS}"
    return [Place(*row) for row in source.read(statement, (), (OF_VIEW if table.is_view else {}) | table.settings)]


def select(table: Table, rows: Sequence[Place], condition: str = "true") -> Selection:
    """Select those of these rows for which `condition` is true. It is evaluated for no other row."""
    marks = [row.mark for row in rows]
    is_wanted = f"CASE WHEN {mark_of(table)} = ANY ($1::bigint[]) THEN ({condition}) END"
    if table.is_view:
        return Selection(is_wanted, [marks], OF_VIEW | table.settings)
    in_place = "t.ctid = ANY ($2::text[]::tid[])"
    return Selection(f"{in_place} AND {is_wanted}", [marks, [row.ctid for row in rows]], _BY_PLACE | table.settings)


def read_value(source: Reads, table: Table, sql: str, rows: Sequence[Place]) -> list[tuple[int, Any]]:
    """Return each row's mark and its value of `sql`. Raises psycopg.Error."""
    chosen = select(table, rows)
    statement = f"SELECT {mark_of(table)}, {sql} FROM {table.name} t WHERE {chosen.condition}"
    return source.read(statement, chosen.values, chosen.settings)


def sort_out[Row, Found](
    rows: Sequence[Row], read: Callable[[Sequence[Row]], Sequence[Found]]
) -> tuple[list[Found], list[tuple[Row, psycopg.Error]]]:
    """Read the rows, in ever smaller groups where that fails. Return what was read, and each failing row's error.

    Raises psycopg.Error if an error says nothing about a row, or if over MOST_FAILING rows fail.
    """
    found: list[Found] = []
    failing: list[tuple[Row, psycopg.Error]] = []
    groups = [rows] if rows else []
    while groups:
        group = groups.pop()
        try:
            found += read(group)
        except psycopg.Error as error:
            if not is_of_rows(error) or len(failing) >= MOST_FAILING:
                raise
            if len(group) == 1:
                failing.append((group[0], error))
            else:
                groups += reversed(list(itertools.batched(group, len(group) // _PARTS or 1)))
    return found, failing


def reads_none[Row](rows: Sequence[Row], read: Callable[[Sequence[Row]], Sequence[Any]]) -> bool:
    """Return whether `read` fails for each of these rows. It stops at the first that it can read."""
    return all(sort_out([row], read)[1] for row in rows)


def _key(table: Table) -> str:
    return f"ARRAY[{', '.join(f't.{column.quoted}::text' for column in table.found_by)}]::text[]"


def _place(table: Table) -> str:
    return f"{"''" if table.is_view else 't.ctid::text'}, {mark_of(table)}, {_key(table)}"

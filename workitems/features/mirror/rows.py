"""Reads whole rows of the team's table by their identity."""

from collections.abc import Collection, Mapping
from typing import NamedTuple

from fencewatch.workitems.features.mirror.source import Reads
from fencewatch.workitems.features.mirror.table import Table

BY_INDEX = {"enable_seqscan": "off", "enable_bitmapscan": "off", "enable_sort": "off"}
_BY_KEY = {"enable_seqscan": "off", "enable_hashjoin": "off", "enable_mergejoin": "off"}
OF_VIEW = {"statement_timeout": "30s"}  # it cannot be read in slices

type Key = tuple[str, str]  # a tenant id and an operation id


class Row(NamedTuple):
    """A row of the team's table, with Fencewatch's column names. Times are Unix seconds; a missing column is None."""

    tenant_id: str
    operation_id: str
    state: str | None  # None if it is not mapped
    lease_expires_at: float | None
    updated_at: float | None
    fence: int | None
    attempts: int | None
    max_attempts: int | None
    lease_owner: str | None
    outcome_code: str | None
    payload_hash: str | None
    payload_ref: str | None
    job_type: str | None
    version: int
    place: int  # among the rows with this identity, from 1
    is_shared: bool

    @property
    def item_key(self) -> Key:
        """The key of this row's item. Each further row with the same identity gets a number."""
        return self.tenant_id, self.operation_id + (f" (row {self.place})" if self.place > 1 else "")


def look_up(source: Reads, table: Table, keys: Collection[Key]) -> list[Row]:
    """Return all rows that have one of these identities."""
    same = " AND ".join(
        f"t.{column.quoted} = wanted.{part}::{column.type}"
        for column, part in zip(reversed(table.identity), ("operation_id", "tenant_id"), strict=False)
    )
    # Even a unique key may be repeated, by a table that inherits from this one.
    order = ", ".join(f"t.{column.quoted}" for column in table.further_key) or table.values["version"]
    among = f"row_number() OVER (PARTITION BY wanted.n ORDER BY {order}), count(*) OVER (PARTITION BY wanted.n) > 1"
    statement = (
        f"SELECT {', '.join(table.values[name] for name in Row._fields[:-2])}, {among}"
        "  FROM unnest($1::text[], $2::text[]) WITH ORDINALITY AS wanted (tenant_id, operation_id, n)"
        f" JOIN {table.name} t ON {same}"
    )
    settings: Mapping[str, str] = (OF_VIEW if table.is_view else _BY_KEY) | table.settings
    found = source.read(statement, [list(column) for column in zip(*keys, strict=True)], settings) if keys else []
    return [Row._make(values) for values in found]

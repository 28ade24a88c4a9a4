"""Reads whole rows of the team's table by their keys."""

import contextlib
from collections.abc import Collection, Mapping, Sequence
from typing import NamedTuple

import psycopg

from fencewatch.workitems.mirror.table.connection import Reads
from fencewatch.workitems.mirror.table.profile import PARKED, RUN_ELSEWHERE
from fencewatch.workitems.mirror.table.table import NO_TENANT, Table

BY_INDEX = {"enable_seqscan": "off", "enable_bitmapscan": "off", "enable_sort": "off"}
BY_PAGES = {**BY_INDEX, "enable_indexscan": "off"}
SEARCH = "fencewatch.search"  # a profile's `why_not_…` may search its table while this setting is on
_BY_KEY = {"enable_seqscan": "off", "enable_hashjoin": "off", "enable_mergejoin": "off"}
OF_VIEW = {"statement_timeout": "30s"}  # a view cannot be read in slices, so it gets more time
MOST_TENANT_BYTES, MOST_OPERATION_BYTES = 128, 2_500

type Key = tuple[str, ...]  # the values of `Table.found_by`, as text


class Row(NamedTuple):
    """A row of the team's table, as its profile reads it. Times are Unix seconds; what the profile lacks is None."""

    tenant_id: str
    operation_id: str
    state: str | None  # None if it is not understood
    lease_expires_at: float | None
    updated_at: float | None
    updated_early: float | None  # updated_at at two fixed times: see STILL_CLOCKS in table.py
    updated_late: float | None
    due_at: float | None
    failing_since: float | None
    fence: int | None
    attempts: int | None
    max_attempts: int | None
    lease_owner: str | None
    outcome_code: str | None
    payload_hash: str | None
    payload_ref: str | None
    job_type: str | None
    own_state: str | None
    is_claimable: bool
    may_have_lost_attempt: bool | None  # of a dead row: its queue may have retried it while an earlier attempt ran
    claim: int | None  # a hash
    error: int | None  # likewise
    error_excerpt: bytes | None  # of `error`, or else of the uncut `outcome_code`. Only its kind is stored
    payload: str | None  # its SHA-256, unless `payload_hash` is that
    why_not: Mapping[str, str]  # by the names of the SET lists that are unsafe for this row
    may_get_reason: bool  # its write also changes another row, so a reason may arise while this one stays as it is
    rerun_command: str | None  # the library's own
    key: list[str]
    version: int
    xid: int | None  # its xmin; a view has none
    place: int  # among the rows that were found by the same key, from 1
    is_shared: bool

    @property
    def needs_command(self) -> bool:
        """True if only its library's own command can rerun this row."""
        return bool(self.rerun_command) and self.why_not.get("requeue", "").lower().endswith(RUN_ELSEWHERE)

    @property
    def item_operation(self) -> str:
        """The operation id of this row's item. Each further row that the same key finds gets a number."""
        return self.operation_id + (f" (row {self.place})" if self.place > 1 else "")

    @property
    def is_parked(self) -> bool:
        """True if no worker holds the row, and none will claim it."""
        return self.state in PARKED and not self.is_claimable

    def key_in(self, table: Table) -> Key:
        """Return the key by which to look up this row."""
        return tuple(self.key[: len(table.found_by)])


class Item(NamedTuple):
    """What the mirror knows of an item in order to find its row."""

    item_id: int
    tenant_id: str
    operation_id: str  # in the team's table
    item_operation: str
    row_key: Sequence[str] | None  # None under a mapping
    row_state: str
    is_kept: bool

    def key_in(self, table: Table) -> Key | None:
        """Return the key by which to look up the row. None if the row had vanished before the table got this key."""
        if table.mapped:
            return (self.tenant_id, self.operation_id)[-len(table.found_by) :]
        return tuple(self.row_key) if self.row_key and len(self.row_key) == len(table.key) else None

    def is_of(self, row: Row) -> bool:
        """Return whether `row`, found by this item's key, is the item's row. Its tenant or id may have changed."""
        if self.row_key is None or row.is_shared or self.item_operation.startswith(f"{self.operation_id} (row "):
            return (row.tenant_id, row.item_operation) == (self.tenant_id, self.item_operation)
        is_same = (row.operation_id, row.key) == (self.operation_id, self.row_key)
        return is_same and row.tenant_id in (self.tenant_id, NO_TENANT)  # as in fencewatch.with_known_tenants


def look_up(source: Reads, table: Table, keys: Collection[Key], *, searches: bool = False) -> list[Row]:
    """Return all rows that have one of these keys, and an identity that an item can have.

    With `searches`, their reasons against a write include those that need a search of the table, if there is time.
    """
    if not keys:
        return []
    if searches and SEARCH in table.values["why_not"]:
        with contextlib.suppress(psycopg.errors.QueryCanceled):  # a write searches again, in its own condition
            return list(map(Row._make, source.read(*look_up_query(table, keys, searches=True))))
    return list(map(Row._make, source.read(*look_up_query(table, keys, searches=False))))


def look_up_query(
    table: Table, keys: Collection[Key], *, searches: bool
) -> tuple[str, list[list[str]], dict[str, str]]:
    """Return the statement of `look_up`, its parameters and its settings."""
    value = table.values
    # Even a unique key may be repeated, by a table that inherits from this one.
    order = ", ".join(f"t.{column.quoted}" for column in table.key[len(table.found_by) :]) or value["version"]
    rows, values, settings = by_keys(table, keys)
    statement = f"""
SELECT {", ".join(value[name] for name in Row._fields[:-2])},
       row_number() OVER (PARTITION BY fencewatch_n ORDER BY {order}), count(*) OVER (PARTITION BY fencewatch_n) > 1
  {rows}
 WHERE CASE WHEN {_has_key(table)} THEN {has_identity(value["tenant_id"], value["operation_id"])} END
"""
    return statement, values, {**settings, SEARCH: "on" if searches else "off"}


def by_keys(table: Table, keys: Collection[Key]) -> tuple[str, list[list[str]], dict[str, str]]:
    """Return the FROM clause for the rows `t` that have one of these keys, its parameters and its settings."""
    # A profile may name columns without `t.`, so the clause's own names have the prefix fencewatch_ to avoid a clash.
    numbers = range(1, len(table.found_by) + 1)
    rows = f"""
  FROM unnest({", ".join(f"${n}::text[]" for n in numbers)}) WITH ORDINALITY
       AS fencewatch_wanted ({", ".join(f"fencewatch_{n}" for n in numbers)}, fencewatch_n)
  JOIN {table.name} t ON {_has_key(table)}"""
    values = [[key[n - 1] for key in keys] for n in numbers]
    return rows, values, (OF_VIEW if table.is_view else _BY_KEY) | table.settings


def _has_key(table: Table) -> str:
    """Return the join condition of `by_keys`. In a CASE, it keeps a failing expression away from all other rows."""
    columns = enumerate(table.found_by, start=1)
    return " AND ".join(f"t.{column.quoted} = fencewatch_{n}::{column.type}" for n, column in columns)


def has_identity(tenant_id: str, operation_id: str) -> str:
    """Return the SQL condition that these two expressions are neither null nor too long for an item."""
    return (
        f"octet_length({tenant_id}) <= {MOST_TENANT_BYTES} AND octet_length({operation_id}) <= {MOST_OPERATION_BYTES}"
    )

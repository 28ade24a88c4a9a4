"""Searches the team's table for twins: rows that have different keys, but the same tenant and operation id."""

from collections.abc import Callable, Sequence

import psycopg

from fencewatch.workitems.mirror.table.rows import Key, Row, by_keys
from fencewatch.workitems.mirror.table.table import NO_TENANT, Table
from fencewatch.workitems.mirror.writing.changes import TableRefused
from fencewatch.workitems.mirror.writing.transaction import Transaction


def ask_twins(theirs: Transaction, table: Table, rows: Sequence[Row], *, counts_failed: bool) -> Callable[[], set[Key]]:
    """Queue the search. The returned function gives the keys of the rows that have a twin, or raises TableRefused."""
    read = table.profile.read
    if table.mapped or "operation_id" not in read:  # the key has found all of them
        return set
    searches = []
    for by_tenant in (True, False):  # a row without a tenant may belong to any tenant
        keys = [tuple(row.key) for row in rows if by_tenant == ("tenant_id" in read and row.tenant_id != NO_TENANT)]
        if keys:
            wanted, values, _ = by_keys(table, keys)
            statement = _search(theirs, table, wanted, by_tenant=by_tenant, counts_failed=counts_failed)
            searches.append((keys, theirs.ask(statement, values, table.settings)))

    def twins() -> set[Key]:
        try:
            return {keys[n - 1] for keys, reply in searches for (n,) in reply.rows()}
        except psycopg.errors.QueryCanceled:
            raise TableRefused("the search for rows with the same read.operation_id needs an index on it") from None

    return twins


def _search(theirs: Transaction, table: Table, wanted: str, *, by_tenant: bool, counts_failed: bool) -> str:
    """Return the statement. It compares the ids in their own types, so that the team's index can be used."""
    read = table.profile.read
    tenant = f"({read['tenant_id']})" if by_tenant else "NULL"
    key = ", ".join(f"t.{column.quoted}" for column in table.key)
    ids = f"({read['operation_id']}) AS operation, {tenant} AS tenant, ROW({key}) AS key"
    conditions = ["other.key <> own.key"]
    if not counts_failed:
        conditions.append("other.state IS DISTINCT FROM 'failed_terminal'")
    same = "other.operation = own.operation"
    if by_tenant:
        of_type = f"SELECT typcategory = 'S' FROM pg_type WHERE oid = pg_typeof((SELECT {tenant} FROM {table.name} t LIMIT 0))"
        ((is_text,),) = theirs.read(of_type, (), table.settings)
        has_none = "other.tenant IS NULL OR other.tenant = ''" if is_text else "other.tenant IS NULL"
        same += f" AND (other.tenant = own.tenant OR {has_none})"
    # The CASE keeps the state's expression away from all other rows.
    return f"""
SELECT own.fencewatch_n
  FROM (SELECT fencewatch_n, {ids} {wanted} OFFSET 0) own
 WHERE EXISTS (SELECT FROM (SELECT {ids}, {table.values["state"]} AS state FROM {table.name} t) other
                WHERE {same} AND CASE WHEN other.operation = own.operation THEN {" AND ".join(conditions)} END)
"""

"""Staging of a moving tenant's rows: its old shard holds them in the table `set_aside` until the move ends.

The staged rows are deleted after a successful move, and put back after a failed one.
Staging stops all writers, because every action on an item writes or locks the item's row. The DELETE that stages a row
waits for the actions in progress, and later actions find no row. This costs nothing while no tenant moves.
"""

import json
from collections.abc import Mapping, Sequence

from psycopg.types.json import Jsonb

from fencewatch.workitems.features.cluster.moving.preconditions import require_no_row_behind
from fencewatch.workitems.features.cluster.moving.session import Session
from fencewatch.workitems.features.cluster.moving.tables import (
    ARCHIVE,
    BY_DIGEST,
    BY_ID,
    BY_ITEM,
    DIGEST,
    MOVED,
    WORK,
    Table,
)

type Columns = Mapping[str, Sequence[str]]  # column names by table


def set_aside(source: Session, business: Sequence[Table]) -> None:
    """Move the tenant's rows that could still change into the staging table `set_aside`, in the open transaction."""
    for table in MOVED:
        if table.acts:
            _take_out(source, [table])
    for table in business:  # lock them, so that nobody inserts a row that references one
        source.run(f"SELECT count(*) FROM (SELECT FROM {table.name} WHERE {table.rows} FOR UPDATE) locked")
    if business:
        require_no_row_behind(source, business)
        _take_out(source, business)


def _take_out(source: Session, tables: Sequence[Table]) -> None:
    """Move the tenant's rows that could still change from `tables` to the staging table `set_aside`."""
    # All tables are handled in one statement, so that foreign keys impose no order on them.
    columns = {table.name: list(source.columns(table.name)) for table in tables}
    removals = ", ".join(
        f"t{place} AS (DELETE FROM {table.name} WHERE {table.rows} AND {table.acts}"
        f" RETURNING ARRAY[{', '.join(f'{column}::text' for column in columns[table.name])}])"
        for place, table in enumerate(tables)
    )
    rows = " UNION ALL ".join(f"SELECT {DIGEST}, %s::text, * FROM t{place}" for place in range(len(tables)))
    source.run(f"WITH {removals} INSERT INTO set_aside {rows}", *columns)
    source.run(f"UPDATE tenant_move SET columns = columns || %s WHERE {BY_DIGEST}", Jsonb(columns))


def columns_aside(source: Session) -> Columns:
    """Return the columns that each table had when a tenant move staged its rows, without those added since."""
    found: Columns = json.loads(source.value(f"SELECT columns::text FROM tenant_move WHERE {BY_DIGEST}") or "{}")
    return found


def put_back(here: Session, columns: Columns, *, kept_in: str = "set_aside") -> None:
    """Insert a moving tenant's rows from the staging table `kept_in` into their own tables, in one statement."""
    additions = []
    for place, (table, names) in enumerate(columns.items()):
        types = here.columns(table)
        values = ", ".join(f"content[{number}]::{types[name]}" for number, name in enumerate(names, start=1))
        additions.append(
            f"t{place} AS (INSERT INTO {table} ({', '.join(names)}) OVERRIDING SYSTEM VALUE"
            f" SELECT {values} FROM {kept_in} WHERE {BY_DIGEST} AND of_table = %s)"
        )
    here.run(f"WITH {', '.join(additions)} SELECT", *columns)


def send_business_rows(source: Session, target: Session) -> int:
    """Copy a moving tenant's staged rows of the application's own tables to its new shard. Return their number."""
    columns = {
        table: names for table, names in columns_aside(source).items() if "." in table
    }  # only these are schema-qualified
    if not columns:
        return 0
    target.run("CREATE UNLOGGED TABLE arriving (LIKE set_aside)")
    rows = source.send(f"SELECT * FROM set_aside WHERE {BY_DIGEST} AND of_table ~ '[.]'", to=target, into="arriving")
    put_back(target, columns, kept_in="arriving")
    target.run("SET CONSTRAINTS ALL IMMEDIATE; DROP TABLE arriving")
    return rows


def remove_leftovers(source: Session) -> None:
    """Delete a tenant's remaining rows from the source shard after the target has taken over. This is idempotent."""
    names = columns_aside(source)[WORK.name]
    aside = f"FROM set_aside WHERE {BY_DIGEST} AND of_table = '{WORK.name}'"
    with source.connection.transaction():
        source.run("SELECT FROM retention_round, archive_round FOR SHARE")  # so that no item is archived meanwhile
        for table in MOVED:
            if table.rows == BY_ITEM:
                source.run(f"DELETE FROM {table.name} WHERE {BY_ITEM}")
                ids = f"SELECT content[{names.index('item_id') + 1}]::bigint {aside}"
                source.run(f"DELETE FROM {table.name} WHERE item_id IN ({ids})")
        source.run(f"DELETE FROM item_key WHERE {BY_DIGEST}")
        for table in (WORK, ARCHIVE):
            source.run(f"DELETE FROM {table.name} WHERE {table.rows}")
    source.run("SELECT FROM counted FOR UPDATE; SELECT count_events()")  # count the last events before they are deleted
    for table in MOVED:
        source.run(f"DELETE FROM {table.name} WHERE {table.rows}")
    # Cancel previewed erasures. Items that move back get new ids, so an erasure with the old ids would miss their legal
    # holds.
    source.run(
        "WITH ended AS (UPDATE erasure SET stage = 'cancelled', ended_at = clock_timestamp()"
        f" WHERE {BY_DIGEST} AND stage = 'preview' RETURNING erasure_id)"
        " DELETE FROM erasure_item WHERE erasure_id IN (TABLE ended)"
    )
    source.run("SELECT fold_waiting()")


def end(source: Session) -> None:
    """Delete the record of a tenant's move, and its staged rows, from the source shard."""
    source.run(f"DELETE FROM set_aside WHERE {BY_DIGEST}; DELETE FROM tenant_move WHERE {BY_DIGEST}")
    source.run(f"UPDATE tenant SET leaves_for = NULL WHERE {BY_ID}")

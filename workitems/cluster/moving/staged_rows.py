"""Rows at the source of a move: how they are set aside, put back, and removed for good.

Whoever acts on an item writes or locks its row. So the DELETE that sets it aside comes after each such transaction, and
every later one finds no row. This binds workers of any kind, reconcilers, keepers and people alike, and costs them
nothing while no tenant moves.
"""

import json
from collections.abc import Mapping, Sequence

from psycopg.types.json import Jsonb

from fencewatch.workitems.cluster.moving.preconditions import require_no_row_behind
from fencewatch.workitems.cluster.moving.session import Session
from fencewatch.workitems.cluster.moving.tables import ARCHIVE, BY_DIGEST, BY_ID, BY_ITEM, DIGEST, MOVED, WORK, Table

type Columns = Mapping[str, Sequence[str]]  # by table


def set_aside(source: Session, business: Sequence[Table]) -> None:
    """Take out all rows on which somebody could act, within the caller's transaction."""
    for table in MOVED:
        if table.acts:
            _take_out(source, [table])
    for table in business:  # so that nobody adds a row that refers to one of these
        source.run(f"SELECT count(*) FROM (SELECT FROM {table.name} WHERE {table.rows} FOR UPDATE) locked")
    if business:
        require_no_row_behind(source, business)
        _take_out(source, business)


def _take_out(source: Session, tables: Sequence[Table]) -> None:
    """One statement does it, so that foreign keys among the tables need no order."""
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
    """What the values mean that were set aside. The tables may have got more columns since."""
    found: Columns = json.loads(source.value(f"SELECT columns::text FROM tenant_move WHERE {BY_DIGEST}") or "{}")
    return found


def put_back(here: Session, columns: Columns, *, kept_in: str = "set_aside") -> None:
    """Put rows into their tables, in one statement too."""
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
    """Add those of the rows set aside that are not ours to the target's tables, and return their number."""
    columns = {table: names for table, names in columns_aside(source).items() if "." in table}  # with their schema
    if not columns:
        return 0
    target.run("CREATE UNLOGGED TABLE arriving (LIKE set_aside)")
    rows = source.send(f"SELECT * FROM set_aside WHERE {BY_DIGEST} AND of_table ~ '[.]'", to=target, into="arriving")
    put_back(target, columns, kept_in="arriving")
    target.run("SET CONSTRAINTS ALL IMMEDIATE; DROP TABLE arriving")
    return rows


def remove_leftovers(source: Session) -> None:
    """Remove all that has arrived in the other database: first what pages list. It can be repeated."""
    names = columns_aside(source)[WORK.name]
    aside = f"FROM set_aside WHERE {BY_DIGEST} AND of_table = '{WORK.name}'"
    with source.connection.transaction():
        source.run("SELECT FROM retention_round, archive_round FOR SHARE")  # so that no item changes its table
        for table in MOVED:
            if table.rows == BY_ITEM:
                source.run(f"DELETE FROM {table.name} WHERE {BY_ITEM}")
                source.run(
                    f"DELETE FROM {table.name} WHERE item_id IN (SELECT content[{names.index('item_id') + 1}]::bigint {aside})"
                )
        source.run(f"DELETE FROM item_key WHERE {BY_DIGEST}")
        for table in (WORK, ARCHIVE):
            source.run(f"DELETE FROM {table.name} WHERE {table.rows}")
    source.run("SELECT FROM counted FOR UPDATE; SELECT count_events()")  # while the last events are still here
    for table in MOVED:
        source.run(f"DELETE FROM {table.name} WHERE {table.rows}")
    # If the items come back, they have new numbers. An erasure with the old ones would not see their legal holds.
    source.run(
        "WITH ended AS (UPDATE erasure SET stage = 'cancelled', ended_at = clock_timestamp()"
        f" WHERE {BY_DIGEST} AND stage = 'preview' RETURNING erasure_id)"
        " DELETE FROM erasure_item WHERE erasure_id IN (TABLE ended)"
    )
    source.run("SELECT fold_waiting()")


def end(source: Session) -> None:
    """Forget the move, and the rows that it has set aside."""
    source.run(f"DELETE FROM set_aside WHERE {BY_DIGEST}; DELETE FROM tenant_move WHERE {BY_DIGEST}")
    source.run(f"UPDATE tenant SET leaves_for = NULL WHERE {BY_ID}")

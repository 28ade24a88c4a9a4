"""Backfills fill a new column in small transactions, bypassing the triggers that enforce Fencewatch's rules."""

import re
import time
from typing import Any

from django.core.management.base import CommandError
from django.db import connections, transaction

from fencewatch.workitems.db.guards import execute_script, locks
from fencewatch.workitems.db.statements import fetch_row, fetch_value
from fencewatch.workitems.migrating.dependents import TRIGGERS
from fencewatch.workitems.migrating.tables import OnlineOperation, with_archive, with_work_table_locked

PAGES = 32  # table pages per transaction: a few hundred rows, which stay locked until it commits
PAUSE = 0.25  # pause after each transaction, as a fraction of its duration
_SETTING = "fencewatch.backfill"
# Any role can set the first setting. The second condition requires membership in the owner role.
_IS_BACKFILL = (
    f"(coalesce(current_setting('{_SETTING}', true), '') = 'on' AND current_setting('role') = 'fencewatch_owner')"
)
_ON_UPDATE = 16  # the bit in pg_trigger.tgtype
_CONDITION = re.compile(r"(?: WHEN (\(.*\)))? EXECUTE FUNCTION ", re.DOTALL)
_COLUMN = """
SELECT format_type(atttypid, atttypmod), attnum FROM pg_attribute WHERE attrelid = %s::regclass AND attname = %s
"""
_SIZE = """
SELECT max(pg_relation_size(c.oid)) / current_setting('block_size')::int
  FROM pg_class c
 WHERE c.oid = %(table)s::regclass OR c.oid IN (SELECT relid FROM pg_partition_tree(%(table)s::regclass))
"""


class Backfill(OnlineOperation):
    """Migration operation that fills a new column with `value`, an SQL expression over the row's other columns.

    For `work_item`, the archive table is filled too. Workers of the previous release do not know the column, so a
    temporary trigger fills it in each row that they write. The backfill's own updates bypass the table's triggers and
    row-level security. Both arrangements end when the new release's triggers are installed, which must fill the column
    from then on.
    """

    def __init__(self, table: str, column: str, value: str) -> None:
        self.table, self.column, self.value = table, column, value

    def run(self, *, using: str) -> None:
        kind, position = fetch_row(_COLUMN, [f"fencewatch.{self.table}", self.column], using=using)
        value = f"({self.value})::{kind}"
        with_work_table_locked(lambda cursor: self._prepare(cursor, value, position=position), using=using)
        for table in with_archive(self.table):
            self._fill(table, value, using=using)

    def _prepare(self, cursor: Any, value: str, *, position: int) -> None:
        function = f"fencewatch.backfill_{self.table}_{position}"
        execute_script(
            cursor,
            f"CREATE OR REPLACE FUNCTION {function}() RETURNS trigger LANGUAGE plpgsql SECURITY DEFINER"  # noqa: S608
            " SET search_path = pg_catalog, fencewatch, pg_temp AS $fill$ #variable_conflict use_column\n"
            f"BEGIN NEW.{self.column} := (SELECT {value} FROM (SELECT NEW.*) written); RETURN NEW; END $fill$",
        )
        for table in with_archive(self.table):
            _let_backfills_pass(cursor, table, self.column)
            # Triggers run in the order of their names: this one after the guard, and after those of earlier columns.
            execute_script(
                cursor,
                f"CREATE OR REPLACE TRIGGER zz_fill_{position:04} BEFORE INSERT OR UPDATE ON {table} FOR EACH ROW"
                f" WHEN (NOT {_IS_BACKFILL}) EXECUTE FUNCTION {function}();"
                f"ALTER TABLE {table} ENABLE ALWAYS TRIGGER zz_fill_{position:04}",
            )

    def _fill(self, table: str, value: str, *, using: str) -> None:
        """Fill the column in batches. Locked rows are left for another pass, since waiting would block workers too."""
        unfilled = f"{self.column} IS DISTINCT FROM {value}"
        deadline = None
        while _as_backfill(f"SELECT FROM {table} WHERE {unfilled} LIMIT 1", using=using):
            if deadline is not None:
                if time.monotonic() > deadline:
                    raise CommandError(
                        f"Long transactions lock rows of {table}, so {self.column} is not filled in all of them. The"
                        " installed release keeps working. Run this command again when they have finished."
                    )
                time.sleep(0.2)
            size = fetch_value(_SIZE, {"table": table}, using=using)
            for first in range(0, size, PAGES):
                started = time.monotonic()
                rows = f"ctid >= '({first},0)' AND ctid < '({first + PAGES},0)' AND {unfilled}"
                _as_backfill(
                    f"UPDATE {table} SET {self.column} = {value} WHERE {unfilled}"  # noqa: S608
                    f" AND ctid = ANY (ARRAY(SELECT ctid FROM {table} WHERE {rows} FOR NO KEY UPDATE SKIP LOCKED))",
                    using=using,
                )
                time.sleep(PAUSE * (time.monotonic() - started))
            deadline = deadline or time.monotonic() + locks.PATIENCE_SECONDS


def drop_triggers(cursor: Any) -> None:
    """Drop the temporary triggers that fill backfilled columns. Except in an adoption, clear.sql drops them."""
    cursor.execute(
        "SELECT oid::regprocedure::text FROM pg_proc"
        " WHERE pronamespace = 'fencewatch'::regnamespace AND proname ~ '^backfill_.*_[0-9]+$'"
    )
    for (function,) in cursor.fetchall():
        execute_script(cursor, f"DROP FUNCTION {function} CASCADE")


def _let_backfills_pass(cursor: Any, table: str, column: str) -> None:
    """Let backfills update `column` despite the table's triggers, row-level security and privileges.

    The exemption lasts until the new release's triggers and policies are installed.
    """
    triggers = (
        f"SELECT dropped, made FROM ({TRIGGERS}) t WHERE tgrelid = '{table}'::regclass AND tgtype & {_ON_UPDATE} > 0"  # noqa: S608
    )
    for dropped, made in execute_script(cursor, triggers).fetchall():
        if _SETTING not in made:
            exempting = _CONDITION.sub(
                lambda was: f" WHEN ({was[1] or 'true'} AND NOT {_IS_BACKFILL}) EXECUTE FUNCTION ", made, count=1
            )
            execute_script(cursor, f"{dropped}; {exempting}")
    cursor.execute("SELECT row_security_active(%s), has_column_privilege(%s, %s, 'UPDATE')", [table, table, column])
    hides_rows, may_update = cursor.fetchone()
    if hides_rows:
        execute_script(cursor, f"DROP POLICY IF EXISTS backfill ON {table}")
        execute_script(cursor, f"CREATE POLICY backfill ON {table} TO fencewatch_owner USING {_IS_BACKFILL}")
    if not may_update:
        execute_script(cursor, f"GRANT UPDATE ({column}) ON {table} TO fencewatch_owner")


def _as_backfill(statement: str, *, using: str) -> int:
    """Run a statement in its own transaction, flagged so that the table's triggers skip it. Return its row count."""
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        execute_script(cursor, f"SET LOCAL {_SETTING} = on")
        rows = int(execute_script(cursor, statement).rowcount)
        execute_script(cursor, f"SET LOCAL {_SETTING} = off")  # the caller may have a transaction around this one
    return rows

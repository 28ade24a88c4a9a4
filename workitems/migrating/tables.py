"""Changes of a table's definition: columns, indexes, and other short DDL."""

from collections.abc import Callable
from typing import Any

from django.core.management.base import CommandError
from django.db import connections, transaction
from django.db.migrations.operations.base import Operation
from psycopg.errors import DependentObjectsStillExist, FeatureNotSupported

from fencewatch.workitems.db.guards import execute_script, locks
from fencewatch.workitems.migrating.dependents import without_dependents

# Tells a column that an interrupted run has added from one that an adopted table had under the same name.
_OUR_COLUMN = "Added by a migration of Fencewatch"


class OnlineOperation(Operation):
    """An operation that commits by itself. Django's model state has no columns of our tables, so it stays as it is."""

    reversible = False
    reduces_to_sql = False

    def state_forwards(self, app_label: str, state: Any) -> None:
        pass

    def database_forwards(self, app_label: str, schema_editor: Any, from_state: Any, to_state: Any) -> None:
        if schema_editor.atomic_migration:
            raise CommandError(
                f"{type(self).__name__} needs `atomic = False`: one long transaction would stop the work."
            )
        self.run(using=schema_editor.connection.alias)

    def run(self, *, using: str) -> None:
        """Make the change, or finish what an interrupted run has begun."""
        raise NotImplementedError


class AlterTable(OnlineOperation):
    """Run repeatable DDL that reads no rows, in one short transaction.

    Installed functions, policies and triggers that block a change of their column are taken off and put back.
    """

    def __init__(self, sql: str) -> None:
        self.sql = sql

    def run(self, *, using: str) -> None:
        def alter(cursor: Any) -> None:
            try:
                with transaction.atomic(using=using):
                    execute_script(cursor, self.sql)
            except (DependentObjectsStillExist, FeatureNotSupported):
                with without_dependents(cursor):
                    execute_script(cursor, self.sql)

        with_work_table_locked(alter, using=using)


class AddColumn(OnlineOperation):
    """Add a column that may be null or has a constant default. The archive gets each column of the work table too."""

    def __init__(self, table: str, column: str, definition: str) -> None:
        self.table, self.column, self.definition = table, column, definition

    def run(self, *, using: str) -> None:
        with_work_table_locked(self._add, using=using)

    def _add(self, cursor: Any) -> None:
        for table in with_archive(self.table):
            cursor.execute(
                "SELECT col_description(attrelid, attnum) FROM pg_attribute WHERE attrelid = %s::regclass AND attname = %s",
                [table, self.column],
            )
            found = cursor.fetchone()
            if found is None:
                execute_script(cursor, f"ALTER TABLE {table} ADD COLUMN {self.column} {self.definition}")
                execute_script(cursor, f"COMMENT ON COLUMN {table}.{self.column} IS '{_OUR_COLUMN}'")
            elif found[0] != _OUR_COLUMN:
                raise CommandError(
                    f"{table} has a column {self.column} of your own, and this version needs that name. Rename yours, and"
                    f" run this command again: ALTER TABLE {table} RENAME {self.column} TO own_{self.column};"
                )


class AddIndex(OnlineOperation):
    """Build an index while workers write. `definition` is what follows ON, as in `work_item (priority)`."""

    def __init__(self, name: str, definition: str) -> None:
        self.name, self.definition = name, definition

    def run(self, *, using: str) -> None:
        create_index(self.name, f"CREATE INDEX {self.name} ON {self.definition}", using=using)


def create_index(name: str, statement: str, *, using: str) -> bool:
    """Run a CREATE INDEX concurrently, unless a valid index has this name. Returns whether it did.

    Inside a transaction, where PostgreSQL has no concurrent build, this is a plain one.
    """
    way = "INDEX " if connections[using].in_atomic_block else "INDEX CONCURRENTLY "
    # A concurrent build waits for all older transactions, and no worker waits behind it.
    with locks.timeout("0", using=using), connections[using].cursor() as cursor:
        cursor.execute("SELECT indisvalid FROM pg_index WHERE indexrelid = to_regclass(%s)", [f"fencewatch.{name}"])
        found = cursor.fetchone()
        if found is not None and found[0]:
            return False
        if found is not None:  # an invalid index from a run that was stopped
            execute_script(cursor, f"DROP {way}fencewatch.{name}")
        execute_script(cursor, statement.replace("INDEX ", way, 1))
    return True


def with_archive(table: str) -> tuple[str, ...]:
    """Return the qualified name of a table, and that of the archive if it is the work table."""
    return tuple(f"fencewatch.{name}" for name in ((table, "archived_item") if table == "work_item" else (table,)))


def with_work_table_locked(step: Callable[[Any], None], *, using: str) -> None:
    """Run a step in a transaction that locks the work table first, as db/guards/clear.sql does and explains."""

    def attempt() -> None:
        with transaction.atomic(using=using), connections[using].cursor() as cursor:
            execute_script(cursor, "SET LOCAL lock_timeout = '3s'; LOCK TABLE fencewatch.work_item")
            execute_script(cursor, "SET LOCAL lock_timeout = '300ms'")
            step(cursor)

    locks.retrying(attempt, using=using)

"""Online changes to a table's definition: columns, indexes and other short DDL."""

from collections.abc import Callable
from typing import Any

from django.core.management.base import CommandError
from django.db import connections, transaction
from django.db.migrations.operations.base import Operation
from psycopg.errors import DependentObjectsStillExist, FeatureNotSupported

from fencewatch.workitems.db.guards import execute_script, locks
from fencewatch.workitems.migrating.dependents import without_dependents

# This comment distinguishes a column added by an interrupted run from an adopted table's own column of the same name.
_OUR_COLUMN = "Added by a migration of Fencewatch"


class OnlineOperation(Operation):
    """Base class of migration operations that manage their own transactions and leave Django's model state unchanged."""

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
        """Apply this operation's schema change to the database `using`, or finish it after an interrupted run."""
        raise NotImplementedError


class AlterTable(OnlineOperation):
    """Migration operation that runs idempotent DDL in one short transaction. The DDL must not scan any rows.

    Functions, policies and triggers that block a change to a column are removed and then recreated.
    """

    def __init__(self, sql: str) -> None:
        self.sql = sql

    def run(self, *, using: str) -> None:
        def alter(cursor: Any) -> None:
            try:
                with transaction.atomic(using=using):
                    execute_script(cursor, self.sql)
            except DependentObjectsStillExist, FeatureNotSupported:
                with without_dependents(cursor):
                    execute_script(cursor, self.sql)

        with_work_table_locked(alter, using=using)


class AddColumn(OnlineOperation):
    """Migration operation that adds a nullable or constant-default column. For `work_item`, its archive gets it too."""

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
    """Build an index without blocking writes. `definition` is the text after ON, such as `work_item (priority)`."""

    def __init__(self, name: str, definition: str, *, is_unique: bool = False) -> None:
        self.name, self.definition, self.kind = name, definition, "UNIQUE INDEX" if is_unique else "INDEX"

    def run(self, *, using: str) -> None:
        create_index(self.name, f"CREATE {self.kind} {self.name} ON {self.definition}", using=using)


def create_index(name: str, statement: str, *, using: str) -> bool:
    """Run a CREATE INDEX concurrently, unless a valid index of this name exists. Return whether the index was built.

    Inside a transaction, where PostgreSQL cannot build concurrently, this does a plain build.
    """
    way = "INDEX " if connections[using].in_atomic_block else "INDEX CONCURRENTLY "
    # No lock timeout: a concurrent build waits for all older transactions, but blocks no worker meanwhile.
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
    """Return a tuple of qualified table names: `table`, plus the archive table if `table` is `work_item`."""
    return tuple(f"fencewatch.{name}" for name in ((table, "archived_item") if table == "work_item" else (table,)))


def with_work_table_locked(step: Callable[[Any], None], *, using: str) -> None:
    """Run `step` in a transaction that first locks the work table, to avoid deadlocks (see db/guards/clear.sql)."""

    def attempt() -> None:
        with transaction.atomic(using=using), connections[using].cursor() as cursor:
            execute_script(cursor, "SET LOCAL lock_timeout = '3s'; LOCK TABLE fencewatch.work_item")
            execute_script(cursor, "SET LOCAL lock_timeout = '300ms'")
            step(cursor)

    locks.retrying(attempt, using=using)

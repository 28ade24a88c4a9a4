"""After an undo, an empty table has the work table's place, so that the pages, the keeper and migrations still run.

The next adoption drops it. That adoption finds all migrations recorded, so it repeats their changes of the work table.
"""

from typing import Any

from django.db import connections, transaction
from django.db.migrations.executor import MigrationExecutor

from fencewatch.workitems.db.guards import execute_script, install, locks, placeholder, sql
from fencewatch.workitems.migrating.tables import AddIndex, AlterTable, OnlineOperation

# What belongs to single items, or counts them. Items lose their numbers, so nothing would find or remove it any more.
OF_ITEMS = (
    *("work_event", "item_key", "deleted_key", "handler_error", "provider_reference", "reconcile_run", "payload_check"),
    *("second_person_request", "enqueue_conflict", "twin", "payload_seen", "waiting_count", "retention_count"),
    "double_effect",
)


def had_rules(cursor: Any) -> bool:
    """Return whether the rules were ever installed in this database, so that it has an audit log."""
    cursor.execute("SELECT to_regclass('fencewatch.installed') IS NOT NULL")
    if not cursor.fetchone()[0]:
        return False
    cursor.execute("SELECT EXISTS (SELECT FROM fencewatch.installed)")
    return bool(cursor.fetchone()[0])


def put_in_place(*, using: str) -> None:
    """Make the empty table once the work table has left, and install the rules on it. It can be run again."""

    def make() -> None:
        with transaction.atomic(using=using), connections[using].cursor() as cursor:
            cursor.execute("SET LOCAL lock_timeout = '3s'; SET LOCAL search_path = fencewatch")
            cursor.execute("SELECT to_regclass('fencewatch.work_item') IS NULL")
            if not cursor.fetchone()[0]:
                return
            execute_script(cursor, sql("migrations/0001/work_item.sql"))
            cursor.execute(f"ALTER TABLE work_item ADD CONSTRAINT {placeholder.MARK} CHECK (false)")
            cursor.execute("SELECT relid::text FROM pg_partition_tree('work_event')")
            for (part,) in cursor.fetchall():  # the rules bring these triggers back
                cursor.execute(f"DROP TRIGGER IF EXISTS never_truncated ON {part}")
            cursor.execute(
                "SELECT string_agg(t, ', ') FROM unnest(%s::text[]) t WHERE to_regclass(t) IS NOT NULL", [[*OF_ITEMS]]
            )
            cursor.execute(f"TRUNCATE {cursor.fetchone()[0]}")
            cursor.execute("UPDATE installed SET fingerprint = ''")

    locks.retrying(make, using=using)
    repeat_migrations(using=using)
    if not install.pending_migrations(using=using):
        install.install(using=using)


def take_away(*, using: str) -> bool:
    """Before the table moves in: drop the empty one, and the rules with it. False: this is the first adoption."""

    def drop() -> None:
        with transaction.atomic(using=using), connections[using].cursor() as cursor:
            execute_script(cursor, sql("db/guards/clear.sql"))
            cursor.execute("DROP TABLE fencewatch.work_item")
            cursor.execute("UPDATE fencewatch.installed SET fingerprint = ''")
            # Without policies, even the owner would see no row. Installing the rules forces row security again.
            cursor.execute(
                "SELECT string_agg(format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', oid::regclass), '; ')"
                "  FROM pg_class WHERE relnamespace = 'fencewatch'::regnamespace AND relforcerowsecurity"
            )
            execute_script(cursor, cursor.fetchone()[0])

    with connections[using].cursor() as cursor:
        if not had_rules(cursor):
            return False
        cursor.execute("SELECT to_regclass('fencewatch.work_item') IS NULL")
        if cursor.fetchone()[0]:  # an undo was stopped, and the old items' history may still be there
            put_in_place(using=using)
        if placeholder.exists(cursor):
            locks.retrying(drop, using=using)
    return True


def catch_up(*, using: str) -> None:
    """Before the rules are installed again: the later columns, and no tombstone for a row that is in the table."""
    repeat_migrations(using=using)
    with connections[using].cursor() as cursor:
        cursor.execute("DELETE FROM fencewatch.tombstone t USING fencewatch.item_key k WHERE k.op_digest = t.op_digest")


def repeat_migrations(*, using: str) -> None:
    """Give a table of migration 0001 what the recorded later migrations have given the work table."""
    loader = MigrationExecutor(connections[using]).loader
    for key in loader.graph.forwards_plan(loader.graph.leaf_nodes("workitems")[0]):
        if key in loader.applied_migrations:
            for operation in loader.graph.nodes[key].operations:
                if isinstance(operation, OnlineOperation) and _changes_work_table(operation):
                    operation.run(using=using)


def _changes_work_table(operation: OnlineOperation) -> bool:
    if isinstance(operation, AlterTable):
        return "work_item" in operation.sql
    if isinstance(operation, AddIndex):
        return operation.definition.startswith("work_item ")
    return getattr(operation, "table", "") == "work_item"

"""The empty work table with which the schema fencewatch keeps working until `adopt --undo` has saved and dropped it.

It remains if the undo is interrupted, and after the undo of an earlier release. Adopting the table again then drops
this placeholder. Django considers all migrations applied and would skip them, so this module replays their changes on
the newly adopted table.
"""

from typing import Any

from django.db import connections, transaction
from django.db.migrations.executor import MigrationExecutor

from fencewatch.workitems.db.guards import execute_script, install, locks, placeholder, sql
from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.migrating.tables import AddIndex, AlterTable, OnlineOperation

# Tables with per-item rows or item counts. The undo drops item_id, so their rows would be orphaned.
OF_ITEMS = (
    *("work_event", "item_key", "deleted_key", "handler_error", "provider_reference", "reconcile_run", "payload_check"),
    *("second_person_request", "enqueue_conflict", "twin", "payload_seen", "waiting_count", "retention_count"),
    *("double_effect", "task_attempt"),
)


def had_guard(cursor: Any) -> bool:
    """Return whether Fencewatch's triggers and policies were ever installed here. If so, there is an audit log."""
    if not cursor.execute("SELECT to_regclass('fencewatch.installed') IS NOT NULL").fetchone()[0]:
        return False
    return bool(cursor.execute("SELECT EXISTS (SELECT FROM fencewatch.installed)").fetchone()[0])


def create(*, using: str) -> None:
    """Create an empty work table, with triggers and policies, after `adopt --undo` moved the user's out. Idempotent."""

    def make() -> None:
        with transaction.atomic(using=using), connections[using].cursor() as cursor:
            cursor.execute("SET LOCAL lock_timeout = '3s'; SET LOCAL search_path = fencewatch")
            if not cursor.execute("SELECT to_regclass('fencewatch.work_item') IS NULL").fetchone()[0]:
                return
            execute_script(cursor, sql("migrations/0001/work_item.sql"))
            cursor.execute(f"ALTER TABLE work_item ADD CONSTRAINT {placeholder.MARK} CHECK (false)")
            cursor.execute("SELECT relid::text FROM pg_partition_tree('work_event')")
            for (part,) in cursor.fetchall():  # installing the guard recreates these triggers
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


def remove(*, using: str) -> bool:
    """Drop the empty work table that `adopt --undo` left, if any. Return whether this is a repeated adoption."""

    def drop() -> None:
        with transaction.atomic(using=using), connections[using].cursor() as cursor:
            execute_script(cursor, sql("db/guards/clear.sql"))
            cursor.execute("DROP TABLE fencewatch.work_item")
            cursor.execute("UPDATE fencewatch.installed SET fingerprint = ''")
            # Without policies, even the owner would see no row. Installing the guard forces row security again.
            cursor.execute(
                "SELECT string_agg(format('ALTER TABLE %s NO FORCE ROW LEVEL SECURITY', oid::regclass), '; ')"
                "  FROM pg_class WHERE relnamespace = 'fencewatch'::regnamespace AND relforcerowsecurity"
            )
            execute_script(cursor, cursor.fetchone()[0])

    with connections[using].cursor() as cursor:
        if not had_guard(cursor):
            return False
        cursor.execute("SELECT to_regclass('fencewatch.work_item') IS NULL")
        if cursor.fetchone()[0]:  # an undo was stopped, and the old items' history may still be there
            create(using=using)
        if placeholder.exists(cursor):
            locks.retrying(drop, using=using)
    return True


def catch_up(*, using: str) -> None:
    """Replay the migrations on a work table that is adopted again. Delete any tombstone whose item still exists."""
    repeat_migrations(using=using)
    query = "DELETE FROM fencewatch.tombstone t USING fencewatch.item_key k WHERE k.op_digest = t.op_digest"
    execute(query, using=using)


def repeat_migrations(*, using: str) -> None:
    """Replay the work-table operations of all applied migrations on a table that matches migration 0001."""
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

"""Converts the tables of the first release (data format 1), in the caller's transaction as fencewatch_owner."""

from importlib import import_module
from typing import Any

from django.core.management import call_command

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.guards import execute_script, formats, sql
from fencewatch.workitems.features.upgrades import names

# The default permissions of format 1. If a database lacks one, it was revoked on purpose.
DEFAULT_PERMISSIONS = {
    "viewer": "search",
    "operator": "search revoke hold release_hold propose_lossless confirm_lossless withdraw_lossless reconcile redrive"
    " verdict abandon reveal check",
    "approver": "search check approve replace reject reveal reveal_payload",
    "auditor": "search read_audit export_audit",
}
# Format 1 never deleted these kinds of data, and its programs may read finished items in the work table.
KEPT_FOR_EVER = ("work", "payload", "history", "message", "conflict", "reason", "work_table")


def obstacles(cursor: Any) -> list[str]:
    """Return a message for each database object that upgrading the first release's tables would lose or break."""
    cursor.execute("SET LOCAL search_path = pg_catalog")  # so that the messages name each schema
    cursor.execute(
        sql("features/upgrades/obstacles.sql"),
        {"tables": names.TABLES, "triggers": names.TRIGGERS, "policies": names.POLICIES, "functions": names.FUNCTIONS},
    )
    return [sentence for (sentence,) in cursor.fetchall()]


def convert(cursor: Any) -> None:
    """Convert the first release's tables to those of migration 0001, then run the later migrations."""
    cursor.execute("SELECT set_config('fencewatch.format_1_tables', %s::text[]::text, true)", [names.TABLES])
    cursor.execute("SET CONSTRAINTS ALL IMMEDIATE")  # a table with deferred checks cannot be altered
    execute_script(cursor, sql("features/upgrades/clear.sql"))
    # The files also add two columns to auth_user, which is still in public.
    execute_script(cursor, "CREATE SCHEMA fencewatch_0001; SET LOCAL search_path = fencewatch_0001, public")
    for name in (*import_module(f"fencewatch.workitems.migrations.{formats.FIRST_MIGRATION}").TABLES, "work_item"):
        execute_script(cursor, sql(f"migrations/0001/{name}.sql"))
    had = _permissions(cursor, "public")
    first = _permissions(cursor, "fencewatch_0001")
    execute_script(cursor, sql("features/upgrades/tables.sql"))
    call_command("migrate", verbosity=0)
    cursor.execute("SELECT fencewatch.recount_waiting()")
    _settle_permissions(cursor, had=had, first=first)
    with audit_context(reason="upgrade from format 1, which removed nothing by itself"):
        cursor.execute("SELECT fencewatch.keep_by_default(%s)", [list(KEPT_FOR_EVER)])


def _permissions(cursor: Any, schema: str) -> set[tuple[str, str]]:
    cursor.execute(f"SELECT role, verb FROM {schema}.verb_right")  # noqa: S608 - a fixed name
    return set(cursor.fetchall())


def _settle_permissions(cursor: Any, *, had: set[tuple[str, str]], first: set[tuple[str, str]]) -> None:
    """Set the dashboard roles' permissions after an upgrade from the first release.

    Each role keeps the permissions that it `had`, and gains the defaults that the first release lacked. Only those
    gains get audit entries. `first` holds the default permissions of migration 0001.
    """
    given = _permissions(cursor, "fencewatch")
    # The migrations granted every default without audit entries, so revert that without entries too.
    cursor.execute("ALTER TABLE fencewatch.verb_right DISABLE TRIGGER enter_administration")
    cursor.executemany("SELECT fencewatch.take_right(%s, %s)", sorted(given - had))
    cursor.execute("ALTER TABLE fencewatch.verb_right ENABLE ALWAYS TRIGGER enter_administration")
    decided = had | {(role, verb) for role, verbs in DEFAULT_PERMISSIONS.items() for verb in verbs.split()}
    with audit_context(reason="upgrade from format 1, which did not have this right"):
        cursor.executemany("SELECT fencewatch.give_right(%s, %s)", sorted((given | first) - decided))

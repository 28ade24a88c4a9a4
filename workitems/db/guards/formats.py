"""Detection of a database's storage format, so that one that cannot be upgraded is refused before anything changes.

Format 1 (the first release) keeps its tables in the schema `public`. From format 2 on they are in the schema
`fencewatch`, and migrations upgrade each format to the next.
"""

import re
from dataclasses import dataclass
from functools import cache
from typing import Any

from django.db.migrations.loader import MigrationLoader

from fencewatch.workitems.db.guards import PACKAGE, versions
from fencewatch.workitems.errors import FencewatchError

FIRST_MIGRATION = "0001_tables"
FORMAT_1_MIGRATIONS = frozenset({
    "0001_work", "0002_accounts", "0003_read_models", "0004_records", "0005_lean_history", "0006_keys", "0007_adoption",
    "0008_worker_scope", "0009_actions", "0010_audit_publication", "0011_inputs", "0012_notices", "0013_messages",
})  # fmt: skip
FORMAT_1_FINGERPRINT = "df7d8af6b9f5b17ef32e9ec6b2c16fdac12225cd01ccbd737bfd42ab03e504cc"  # of its SQL files
IS_FORMAT_1 = (
    "This database has format 1, which only `fencewatch setup` upgrades (docs/operate/upgrade-from-format-1.md). Nothing was"
    " changed."
)

# Another project may also have a table public.django_migrations. Format 1's table is owned by fencewatch_owner.
_TABLES = """
SELECT n.nspname || '.' || c.relname,
       ARRAY(SELECT a.attname::text FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0),
       has_schema_privilege(n.oid, 'USAGE') AND has_table_privilege(c.oid, 'SELECT'),
       EXISTS (SELECT FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attidentity = 'a')
  FROM pg_class c
  JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p')
   AND (n.nspname = 'fencewatch'
        OR (n.nspname, c.relname, pg_get_userbyid(c.relowner)) = ('public', 'django_migrations', 'fencewatch_owner'))
"""


class UnknownFormat(FencewatchError):
    """This version cannot upgrade the database. The message says why."""


@dataclass(frozen=True)
class _Table:
    columns: list[str]
    is_readable: bool
    has_identity: bool


def is_format_1(cursor: Any) -> bool:
    """Return whether the database has format 1, the first release's table layout.

    It is False for a later format, an empty database or an interrupted first setup. Any role can call this; if it
    cannot read the migrations table, only the catalog is checked. Raises: UnknownFormat.
    """
    version = versions.read(cursor)
    if version and version.schema > versions.SCHEMA:
        if too_new := versions.why_not_migrate(cursor):
            raise UnknownFormat(too_new)
        return False
    cursor.execute(_TABLES)
    tables = {name: _Table(*rest) for name, *rest in cursor.fetchall()}
    if "fencewatch.tenant" not in tables and tables.keys() & {"fencewatch.tenant_key", "public.django_migrations"}:
        _require_format_1(cursor, tables)
        return True
    applied = _applied(cursor, tables, "fencewatch.django_migrations") or set()
    if unknown := applied - {name for app, name in MigrationLoader(None).disk_migrations if app == "workitems"}:
        raise _unknown(f"this version does not know the migrations {_some(unknown)}")
    is_later = applied - {FIRST_MIGRATION} or (version and version.schema > 1)  # it may have dropped columns since
    if (applied or "fencewatch.tenant" in tables) and not is_later:
        _require_format_2(tables)
    return False


def why_not_migrate(cursor: Any) -> str | None:
    """Return an error message if `migrate` and `adopt` cannot handle the database's table layout, otherwise None."""
    try:
        return IS_FORMAT_1 if is_format_1(cursor) else None
    except UnknownFormat as error:
        return str(error)


@cache
def format_2_columns() -> frozenset[str]:
    """Return the columns that the first migration creates, as `table.column`. That migration's files never change."""
    text = "".join(path.read_text(encoding="utf-8") for path in (PACKAGE / "migrations/0001").glob("*.sql"))
    return frozenset(
        f"{table}.{column}"
        for table, body in re.findall(r"^CREATE TABLE (\w+) \((.*?)^\)", text, re.MULTILINE | re.DOTALL)
        for column in re.findall(r"^    ([a-z]\w*) +[a-z]", body, re.MULTILINE)
    )


def _require_format_1(cursor: Any, tables: dict[str, _Table]) -> None:
    if "public.django_migrations" not in tables:
        raise _unknown("public.django_migrations is missing, or does not belong to fencewatch_owner")
    applied = _applied(cursor, tables, "public.django_migrations")
    if applied is None:
        return
    if unknown := applied - FORMAT_1_MIGRATIONS:
        raise _unknown(f"format 1 does not have the migrations {_some(unknown)}")
    finish = "Run `manage.py migrate --database=owner` of format 1 first, or its `adopt` if an adoption broke off."
    if missing := FORMAT_1_MIGRATIONS - applied:
        raise _unknown(f"format 1 also has the migrations {_some(missing)}", finish)
    if "fencewatch.installed" not in tables:
        raise _unknown("it lacks the table fencewatch.installed")
    cursor.execute("SELECT fingerprint FROM fencewatch.installed")
    if cursor.fetchone() != (FORMAT_1_FINGERPRINT,):
        raise _unknown("it has the migrations of format 1, but other functions", finish)


def _require_format_2(tables: dict[str, _Table]) -> None:
    """Raise UnknownFormat if the database lacks a column that the first migration creates (storage format 2).

    Extra columns are allowed. The work table is skipped while `fencewatch adopt` is still adding columns to it.
    """
    found = {
        f"{name.removeprefix('fencewatch.')}.{column}" for name, table in tables.items() for column in table.columns
    }
    missing = format_2_columns() - found
    if (work := tables.get("fencewatch.work_item")) and not work.has_identity:
        missing = frozenset(name for name in missing if not name.startswith("work_item."))
    if missing:
        raise _unknown(f"format 2 also has the columns {_some(missing)}")


def _applied(cursor: Any, tables: dict[str, _Table], table: str) -> set[str] | None:
    """Return the names of our migrations recorded in `table`, or None if the table is missing or unreadable."""
    if table not in tables or not tables[table].is_readable:
        return None
    cursor.execute(f"SELECT name FROM {table} WHERE app = 'workitems'")  # noqa: S608 - one of two fixed names
    return {name for (name,) in cursor.fetchall()}


def _some(names: set[str] | frozenset[str]) -> str:
    return ", ".join(sorted(names)[:3]) + (f" and {len(names) - 3} more" if len(names) > 3 else "")


def _unknown(cause: str, step: str = "Keep using the version of Fencewatch that last migrated it.") -> UnknownFormat:
    return UnknownFormat(f"This database has an unknown format: {cause}. Nothing was changed. {step}")

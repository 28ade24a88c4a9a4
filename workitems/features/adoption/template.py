"""The definition that an adopted table must reach, read from a throwaway work table created by migration 0001."""

from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.db.guards import sql

SCHEMA = "fencewatch_template"


@dataclass(frozen=True)
class Column:
    """The definition that a column must have in an adopted work table. `default` is an SQL expression, or None."""

    name: str
    type: str
    default: str | None
    not_null: bool
    is_identity: bool
    is_constant: bool | None  # the default is the same for every row, so adding the column rewrites nothing


@dataclass(frozen=True, kw_only=True)
class Template:
    """The definition that an adopted work table must reach: columns, constraints, indexes and storage parameters."""

    columns: tuple[Column, ...]
    constraints: dict[str, str]
    indexes: dict[str, str]
    settings: tuple[str, ...]


def read(cursor: Any) -> Template:
    """Create migration 0001's work table in a scratch schema, read its definition, and drop it, in a transaction."""
    cursor.execute(f"CREATE SCHEMA {SCHEMA}")
    (path,) = cursor.execute("SELECT current_setting('search_path')").fetchone()
    cursor.execute(f"SET LOCAL search_path = {SCHEMA}")
    cursor.connection.execute(sql("migrations/0001/work_item.sql").encode())
    table = f"'{SCHEMA}.work_item'::regclass"
    cursor.execute(
        "SELECT a.attname, format_type(a.atttypid, a.atttypmod), pg_get_expr(d.adbin, d.adrelid), a.attnotnull,"
        "       a.attidentity <> '', NOT EXISTS (SELECT FROM pg_depend x WHERE x.classid = 'pg_attrdef'::regclass"
        "           AND x.objid = d.oid AND x.refclassid = 'pg_proc'::regclass)"
        "       AND pg_get_expr(d.adbin, d.adrelid) !~ '\\('"
        "  FROM pg_attribute a LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum"
        f" WHERE a.attrelid = {table} AND a.attnum > 0 ORDER BY a.attnum"
    )
    columns = tuple(Column(*row) for row in cursor.fetchall())
    cursor.execute(
        f"SELECT conname, pg_get_constraintdef(oid) FROM pg_constraint WHERE conrelid = {table} AND contype = 'c'"
    )
    constraints = dict(cursor.fetchall())
    cursor.execute(
        "SELECT i.relname, replace(pg_get_indexdef(x.indexrelid), %s, ' fencewatch.') FROM pg_index x"
        f" JOIN pg_class i ON i.oid = x.indexrelid WHERE x.indrelid = {table} AND NOT x.indisprimary",
        [f" {SCHEMA}."],
    )
    indexes = dict(cursor.fetchall())
    cursor.execute(f"SELECT unnest(reloptions) FROM pg_class WHERE oid = {table}")
    settings = tuple(setting for (setting,) in cursor.fetchall())
    cursor.execute(f"DROP SCHEMA {SCHEMA} CASCADE")
    cursor.execute("SELECT set_config('search_path', %s, true)", [path])
    return Template(columns=columns, constraints=constraints, indexes=indexes, settings=settings)

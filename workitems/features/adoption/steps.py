"""The schema changes of an adoption. Each step checks the catalog first, so it can be interrupted and rerun."""

import time
from typing import Any

from django.db import connections, transaction

from fencewatch.workitems.db.guards import execute_script, install, sql
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value
from fencewatch.workitems.features.adoption import template
from fencewatch.workitems.features.adoption.inspection import (
    COLUMNS,
    CannotAdopt,
    columns,
    hidden,
    literal,
    our_constraints,
    quoted,
)
from fencewatch.workitems.features.adoption.locks import TIMEOUT_SECONDS, Say, holders, with_table_lock
from fencewatch.workitems.features.adoption.rows import UNFILLED, add_tenants, backfill
from fencewatch.workitems.migrating.tables import create_index

LEFT = "adopting_left"
UNNUMBERED = "adopting_item_id"
_CONSTRAINTS = "pg_constraint WHERE conrelid = 'fencewatch.work_item'::regclass"
_INVALID = f"SELECT conname FROM {_CONSTRAINTS} AND NOT convalidated AND conname = ANY (%s) ORDER BY 1"
# Generates the statements that copy the table's grants and column defaults to the view.
_FOR_VIEW = """
SELECT format('GRANT %s %s ON public.work_item TO %s', a.privilege_type, given.columns,
              CASE a.grantee WHEN 0 THEN 'PUBLIC' ELSE a.grantee::regrole::text END)
  FROM pg_class c,
       LATERAL (SELECT c.relacl, '' UNION ALL
                SELECT attacl, format('(%I)', attname) FROM pg_attribute
                 WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) AS given (acl, columns),
       aclexplode(given.acl) a
 WHERE c.oid = 'public.work_item'::regclass AND a.grantee <> c.relowner
   AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE')
UNION ALL
-- The view reads all its columns as its caller. Without USAGE on the schema, the view's own rights still decide.
SELECT format('GRANT SELECT ON fencewatch.work_item TO %s', a.grantee::regrole)
  FROM pg_attribute c, aclexplode(c.attacl) a
 WHERE c.attrelid = 'public.work_item'::regclass AND NOT c.attisdropped
   AND a.privilege_type = 'SELECT' AND a.grantee <> 0
UNION ALL
SELECT format('ALTER VIEW public.work_item ALTER %I SET DEFAULT %s', a.attname, pg_get_expr(d.adbin, d.adrelid))
  FROM pg_attrdef d
  JOIN pg_attribute a ON a.attrelid = d.adrelid AND a.attnum = d.adnum
 WHERE d.adrelid = 'public.work_item'::regclass AND a.attname = ANY (ARRAY[{columns}])
""".replace("{columns}", ", ".join(map(literal, COLUMNS)))


def move(*, using: str, say: Say) -> None:
    """Move public.work_item into the schema fencewatch, and leave a security-invoker view with its name and columns."""

    def step(cursor: Any) -> None:
        names = columns(cursor)
        for_view = [statement for (statement,) in execute_script(cursor, _FOR_VIEW)]
        cursor.execute("ALTER TABLE public.work_item SET SCHEMA fencewatch")
        execute_script(
            cursor,
            "CREATE VIEW public.work_item WITH (security_invoker = true)"
            f" AS SELECT {', '.join(map(quoted, names))} FROM fencewatch.work_item",
        )
        for statement in for_view:
            execute_script(cursor, statement)
        # Later worker roles also resolve work_item to the view. The privileges on the table still restrict them.
        execute_script(cursor, "GRANT SELECT, INSERT, UPDATE ON public.work_item TO fencewatch_worker")
        hide(cursor, names)

    install.make_schema(using=using)
    if fetch_value("SELECT to_regclass('fencewatch.work_item') IS NOT NULL", using=using):
        return
    with_table_lock(step, using=using, say=say, table="public.work_item")
    say("the table is in schema fencewatch now; a view under its old name leads to it")


def hide(cursor: Any, names: list[str]) -> None:
    """Prefix `own_` to the user's own work table columns among `names`. The view public.work_item keeps old names."""
    for name in names:
        if hidden(name) != name:
            cursor.execute(f"ALTER TABLE fencewatch.work_item RENAME {quoted(name)} TO {hidden(name)}")


def add_columns(*, using: str, say: Say) -> None:
    """Add Fencewatch's columns to the table being adopted, without rewriting it, and a trigger that fills them."""

    def step(cursor: Any) -> None:
        wanted = template.read(cursor).columns
        cursor.execute(
            "SELECT attname FROM pg_attribute WHERE attrelid = 'fencewatch.work_item'::regclass AND attnum > 0"
        )
        existing = {name for (name,) in cursor.fetchall()}
        parts = []
        for column in wanted:
            if column.name in existing:
                continue
            if column.is_identity:
                default = ""  # The trigger numbers the rows until the switchover makes the column an identity.
            elif column.default is None or column.is_constant:
                default = f" DEFAULT {column.default}" if column.default else ""
                default += " NOT NULL" if column.not_null else ""
            else:
                # The catalog keeps one value for all existing rows. The trigger later writes each row's own value.
                default = " DEFAULT CURRENT_TIMESTAMP NOT NULL"
            parts.append(f"ADD COLUMN {column.name} {column.type}{default}")
        if parts:
            cursor.execute(f"ALTER TABLE fencewatch.work_item {', '.join(parts)}")
        cursor.execute("SET LOCAL check_function_bodies = off")  # some call functions that are installed later
        execute_script(cursor, sql("db/guards/identity.sql"))
        cursor.connection.execute(sql("features/adoption/adopting.sql").encode())

    if fetch_value("SELECT to_regprocedure('fencewatch.adopting()') IS NOT NULL", using=using):
        return
    with_table_lock(step, using=using, say=say)
    say("columns added; from now on every write fills them")


def add_indexes(*, using: str, say: Say) -> None:
    """Build Fencewatch's indexes on the table being adopted, concurrently, and a temporary one on unconverted rows."""
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        wanted = template.read(cursor)
    create_index(
        LEFT, f"CREATE INDEX {LEFT} ON fencewatch.work_item (tenant_id, operation_id) WHERE {UNFILLED}", using=using
    )
    for name, definition in wanted.indexes.items():
        if create_index(name, definition, using=using):
            say(f"index {name} made")
    execute(f"ALTER TABLE fencewatch.work_item SET ({', '.join(wanted.settings)})", using=using)


def finish_rows(*, using: str, say: Say) -> None:
    """Convert the remaining rows of the table being adopted, then validate that every row has an item_id.

    Raises CannotAdopt if a row stays locked for TIMEOUT_SECONDS.
    """
    deadline = time.monotonic() + TIMEOUT_SECONDS
    reported = False
    while True:
        add_tenants(using=using)
        backfill(using=using, say=say)
        if not fetch_value(f"SELECT 1 FROM fencewatch.work_item WHERE {UNFILLED} LIMIT 1", using=using):
            break
        if time.monotonic() > deadline:
            raise CannotAdopt(
                f"Other sessions locked some rows for {TIMEOUT_SECONDS:.0f} s: end their transactions (now:"
                f" {holders(connections[using])}) and run `fencewatch adopt` again to resume."
            )
        if not reported:
            say(f"waiting for rows that other sessions have locked (now: {holders(connections[using])})")
            reported = True
        time.sleep(0.2)
    is_valid = fetch_value(f"SELECT convalidated FROM {_CONSTRAINTS} AND conname = %s", [UNNUMBERED], using=using)
    if is_valid is None:
        add = f"ALTER TABLE fencewatch.work_item ADD CONSTRAINT {UNNUMBERED} CHECK (item_id IS NOT NULL) NOT VALID"
        with_table_lock(lambda cursor: cursor.execute(add), using=using, say=say)
    if not is_valid:
        _validate([UNNUMBERED], using=using, say=say)


def add_constraints(*, using: str, say: Say) -> None:
    """Give the table being adopted Fencewatch's column defaults, primary key name and constraints (as NOT VALID)."""

    def step(cursor: Any) -> None:
        wanted = template.read(cursor)
        found = cursor.execute(f"SELECT conname, contype, pg_get_constraintdef(oid) FROM {_CONSTRAINTS}").fetchall()
        checks = {name: definition for name, kind, definition in found if kind == "c"}
        changes = [
            f"ALTER COLUMN {column.name} " + (f"SET DEFAULT {column.default}" if column.default else "DROP DEFAULT")
            for column in wanted.columns
            if not column.is_identity
        ]
        changes += [
            f"DROP CONSTRAINT {quoted(name)}"
            for name, definition in checks.items()
            if name not in wanted.constraints and definition in wanted.constraints.values()
        ]
        changes += [
            f"ADD CONSTRAINT {name} {definition} NOT VALID"
            for name, definition in wanted.constraints.items()
            if name not in checks
        ]
        cursor.execute(f"ALTER TABLE fencewatch.work_item {', '.join(changes)}")
        for name, kind, _ in found:
            if kind == "p" and name != "work_item_pkey":
                cursor.execute(f"ALTER TABLE fencewatch.work_item RENAME CONSTRAINT {quoted(name)} TO work_item_pkey")

    with_table_lock(step, using=using, say=say)


def _validate(names: list[str], *, using: str, say: Say) -> None:
    """Validate constraints without blocking writers, then lock the table briefly for the commit.

    Without the lock, PostgreSQL 18.6 can crash if a worker writes just as a constraint becomes valid.
    """
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        validations = ", ".join(f"VALIDATE CONSTRAINT {quoted(name)}" for name in names)
        cursor.execute(f"ALTER TABLE fencewatch.work_item {validations}")
        with_table_lock(lambda cursor: None, using=using, say=say)  # the lock lasts until the commit


def validate(*, using: str, say: Say) -> None:
    """Validate Fencewatch's constraints while workers keep writing, then drop the adoption's temporary index."""
    if invalid := fetch_all(_INVALID, [list(our_constraints())], using=using):  # custom constraints stay as they are
        _validate([name for (name,) in invalid], using=using, say=say)
    execute(f"DROP INDEX CONCURRENTLY IF EXISTS fencewatch.{LEFT}", using=using)
    execute("ANALYZE fencewatch.work_item", using=using)
    say("every row satisfies the constraints")

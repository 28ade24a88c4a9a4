"""The steps of an adoption, except the conversion of rows and the flip.

Each step may be stopped at any moment and run again: the catalog shows what was done already.
"""

import time
from typing import Any

from django.db import connections, transaction

from fencewatch.workitems.db.guards import execute_script, install, sql
from fencewatch.workitems.migrating.tables import create_index
from fencewatch.workitems.onboarding.adoption import template
from fencewatch.workitems.onboarding.adoption.inspection import (
    COLUMNS,
    CannotAdopt,
    columns,
    hidden,
    literal,
    our_constraints,
    quoted,
)
from fencewatch.workitems.onboarding.adoption.locks import PATIENCE_SECONDS, Say, holders, patiently
from fencewatch.workitems.onboarding.adoption.rows import UNFILLED, add_tenants, backfill

LEFT = "adopting_left"
UNNUMBERED = "adopting_item_id"
# The rights and the defaults of the table, as statements that give them to the view. The table gets our defaults later.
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
    """Move the table into our schema. A view with its caller's rights keeps the old name, columns and defaults."""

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
        # Roles that join the workers later find the view first. The table's own rights still bind them.
        cursor.execute("GRANT SELECT, INSERT, UPDATE ON public.work_item TO fencewatch_worker")
        hide(cursor, names)

    install.make_schema(using=using)
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT to_regclass('fencewatch.work_item') IS NOT NULL")
        if cursor.fetchone()[0]:
            return
    patiently(step, using=using, say=say, table="public.work_item")
    say("the table is in schema fencewatch now; a view under its old name leads to it")


def hide(cursor: Any, names: list[str]) -> None:
    """Rename the table's own columns among these. The view keeps their names."""
    for name in names:
        if hidden(name) != name:
            cursor.execute(f"ALTER TABLE fencewatch.work_item RENAME {quoted(name)} TO {hidden(name)}")


def add_columns(*, using: str, say: Say) -> None:
    """Add the missing columns without rewriting the table, and the trigger that fills them from now on."""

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
                default = ""  # The trigger numbers the rows, and the flip makes the column an identity.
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
        cursor.connection.execute(sql("db/guards/identity.sql").encode())
        cursor.connection.execute(sql("onboarding/adoption/adopting.sql").encode())

    with connections[using].cursor() as cursor:
        cursor.execute("SELECT to_regprocedure('fencewatch.adopting()') IS NOT NULL")
        if cursor.fetchone()[0]:
            return
    patiently(step, using=using, say=say)
    say("columns added; from now on every write fills them")


def add_indexes(*, using: str, say: Say) -> None:
    """Create every index while workers write, and a temporary index on the rows that are not converted yet."""
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        wanted = template.read(cursor)
    create_index(
        LEFT, f"CREATE INDEX {LEFT} ON fencewatch.work_item (tenant_id, operation_id) WHERE {UNFILLED}", using=using
    )
    for name, definition in wanted.indexes.items():
        if create_index(name, definition, using=using):
            say(f"index {name} made")
    with connections[using].cursor() as cursor:
        cursor.execute(f"ALTER TABLE fencewatch.work_item SET ({', '.join(wanted.settings)})")


def finish_rows(*, using: str, say: Say) -> None:
    """Convert the rows that were locked or new during the backfill, then prove that each row has its number.

    Raises CannotAdopt when a row stays locked.
    """
    deadline = time.monotonic() + PATIENCE_SECONDS
    reported = False
    while True:
        add_tenants(using=using)
        backfill(using=using, say=say)
        with connections[using].cursor() as cursor:
            cursor.execute(f"SELECT 1 FROM fencewatch.work_item WHERE {UNFILLED} LIMIT 1")
            if cursor.fetchone() is None:
                break
        if time.monotonic() > deadline:
            raise CannotAdopt(
                f"Other sessions locked some rows for {PATIENCE_SECONDS:.0f} s: end their transactions (now:"
                f" {holders(using)}) and run `fencewatch adopt` again, it goes on from here."
            )
        if not reported:
            say(f"waiting for rows that other sessions have locked (now: {holders(using)})")
            reported = True
        time.sleep(0.2)
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT convalidated FROM pg_constraint WHERE conname = %s AND conrelid = 'fencewatch.work_item'::regclass",
            [UNNUMBERED],
        )
        found = cursor.fetchone()
    if found is None:
        patiently(
            lambda cursor: cursor.execute(
                f"ALTER TABLE fencewatch.work_item ADD CONSTRAINT {UNNUMBERED} CHECK (item_id IS NOT NULL) NOT VALID"
            ),
            using=using,
            say=say,
        )
    if found is None or not found[0]:
        _validate([UNNUMBERED], using=using, say=say)


def add_constraints(*, using: str, say: Say) -> None:
    """Give the table its defaults, its constraints and the name of its key. `validate` checks the rows later."""

    def step(cursor: Any) -> None:
        wanted = template.read(cursor)
        cursor.execute(
            "SELECT conname, contype, pg_get_constraintdef(oid) FROM pg_constraint"
            " WHERE conrelid = 'fencewatch.work_item'::regclass"
        )
        found = cursor.fetchall()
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

    patiently(step, using=using, say=say)


def _validate(names: list[str], *, using: str, say: Say) -> None:
    """Check all rows while the workers go on; then lock the table for a moment, and commit.

    Without the lock PostgreSQL 18.6 can crash, if a worker writes at the moment when the constraint becomes valid.
    """
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        validations = ", ".join(f"VALIDATE CONSTRAINT {quoted(name)}" for name in names)
        cursor.execute(f"ALTER TABLE fencewatch.work_item {validations}")
        patiently(lambda cursor: None, using=using, say=say)  # the lock lasts until the commit


def validate(*, using: str, say: Say) -> None:
    """Check every row against the constraints while workers write, then drop the adoption's temporary index."""
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT conname FROM pg_constraint WHERE conrelid = 'fencewatch.work_item'::regclass"
            " AND NOT convalidated AND conname = ANY (%s) ORDER BY 1",
            [list(our_constraints())],  # the table's own constraints stay as they are
        )
        if names := [name for (name,) in cursor.fetchall()]:
            _validate(names, using=using, say=say)
        cursor.execute(f"DROP INDEX CONCURRENTLY IF EXISTS fencewatch.{LEFT}")
        cursor.execute("ANALYZE fencewatch.work_item")
    say("every row satisfies the constraints")

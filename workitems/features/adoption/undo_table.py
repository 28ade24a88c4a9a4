"""The changes that `adopt --undo` makes to the work table: restoring its archived rows and its original definition."""

import time
from typing import Any

from django.db import connections, transaction

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import execute_script, locks
from fencewatch.workitems.features.adoption.inspection import columns, literal, quoted
from fencewatch.workitems.features.adoption.locks import Say
from fencewatch.workitems.features.adoption.original import OUR_SETTINGS, Definition, Original, definition, ours
from fencewatch.workitems.features.adoption.rows import PAUSE

TABLE = "fencewatch.work_item"
BATCH = 2_000  # rows of the archive

# Generates DROP statements, in dependency order, for Fencewatch's objects that depend on the table or its row type.
_DROP_RULES = """
WITH dependent AS (
    SELECT d.classid, d.objid FROM pg_depend d
     WHERE d.refclassid = 'pg_class'::regclass AND d.refobjid = 'fencewatch.work_item'::regclass
        OR d.refclassid = 'pg_type'::regclass
           AND d.refobjid IN ('fencewatch.work_item'::regtype, 'fencewatch.work_item[]'::regtype))
SELECT 1, format('DROP TRIGGER %I ON %s', t.tgname, t.tgrelid::regclass)
  FROM pg_trigger t
  JOIN pg_proc p ON p.oid = t.tgfoid AND p.pronamespace = 'fencewatch'::regnamespace
 WHERE t.tgrelid = 'fencewatch.work_item'::regclass
UNION ALL
SELECT 2, format('DROP POLICY %I ON %s', p.polname, p.polrelid::regclass)
  FROM pg_policy p
  JOIN pg_class c ON c.oid = p.polrelid AND c.relnamespace = 'fencewatch'::regnamespace
 WHERE ('pg_policy'::regclass::oid, p.oid) IN (TABLE dependent)
UNION ALL
SELECT 3, 'DROP FUNCTION ' || string_agg(p.oid::regprocedure::text, ', ') || ' CASCADE'
  FROM pg_proc p
 WHERE p.pronamespace = 'fencewatch'::regnamespace
   AND (('pg_proc'::regclass::oid, p.oid) IN (TABLE dependent) OR p.proname = 'adopting')
HAVING count(*) > 0
ORDER BY 1
"""


def archived(cursor: Any) -> int:
    """Return the number of work items that have been moved from the work table to the archive table."""
    return int(cursor.execute("SELECT count(*) FROM fencewatch.archived_item").fetchone()[0])


def empty_archive(*, using: str, say: Say) -> None:
    """Move all archived rows back into the work table, in short transactions."""

    def step() -> int:
        with transaction.atomic(using=using), connections[using].cursor() as cursor:
            cursor.execute("SET LOCAL lock_timeout = '300ms'")
            return bring_back(cursor, maximum=BATCH)

    total, reported_at = 0, time.monotonic()
    while True:
        started = time.monotonic()
        moved = locks.retrying(step, using=using)
        total += moved
        if moved < BATCH:
            return
        if time.monotonic() - reported_at > 5:
            say(f"{total:,} rows are back from the archive")
            reported_at = time.monotonic()
        time.sleep(PAUSE * (time.monotonic() - started))


def bring_back(cursor: Any, *, maximum: int | None) -> int:
    """Move up to `maximum` archived rows into the work table and return their count. Pauses archiving for an hour."""
    cursor.execute("UPDATE fencewatch.archive_round SET began_at = clock_timestamp(), after_end = NULL")
    cursor.execute(
        "SELECT string_agg(quote_ident(attname), ', ') FROM pg_attribute"
        " WHERE attrelid = 'fencewatch.archived_item'::regclass"
        "   AND attnum > 0 AND NOT attisdropped AND attname <> 'archived_at'"
    )
    (names,) = cursor.fetchone()
    cursor.execute("SET LOCAL fencewatch.moves = 'back'")  # these rows have their history and their keys already
    cursor.execute("ALTER TABLE fencewatch.archived_item DISABLE TRIGGER require_tombstone")
    cursor.execute(
        "WITH gone AS (DELETE FROM fencewatch.archived_item"
        "               WHERE ctid = ANY (ARRAY(SELECT ctid FROM fencewatch.archived_item LIMIT %s)) RETURNING *)"
        f" INSERT INTO {TABLE} ({names}) OVERRIDING SYSTEM VALUE SELECT {names} FROM gone",
        [maximum],
    )
    moved = int(cursor.rowcount)
    cursor.execute("ALTER TABLE fencewatch.archived_item ENABLE ALWAYS TRIGGER require_tombstone")
    return moved


def give_back(cursor: Any, original: Original) -> None:
    """Restore the work table's pre-adoption definition and move it to the schema public. The caller must lock it."""
    live = definition(cursor, TABLE)
    cursor.execute(
        f"SELECT pg_get_serial_sequence('{TABLE}', attname) FROM pg_attribute"
        f" WHERE attrelid = '{TABLE}'::regclass AND attname = 'item_id' AND attidentity = 'a'"
    )
    for (numbers,) in cursor.fetchall():  # tombstones keep their item ids, so the next adoption continues from here
        cursor.execute("CREATE SEQUENCE IF NOT EXISTS fencewatch.adopting_item")
        cursor.execute("SELECT setval('fencewatch.adopting_item', nextval(%s))", [numbers])
    with_grants = {grant["role"] or "" for grant in live["grants"]}
    our_roles = {role for role in with_grants if role.startswith(f"{role_names.prefix()}_")}
    our_roles -= {role_names.of("owner"), role_names.of("backup")}
    statements = [
        "DROP VIEW public.work_item",
        # PostgreSQL 16 keeps the privileges on a dropped column, and they cannot be revoked later.
        *(f"REVOKE ALL ON {TABLE} FROM {quoted(role)}" for role in sorted(our_roles)),
        *(statement for _, statement in execute_script(cursor, _DROP_RULES).fetchall()),
        f"ALTER TABLE {TABLE} DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY",
        *(f"DROP INDEX fencewatch.{name}" for name in _added(live["indexes"], original["indexes"], "index")),
        *_constraints(live, original),
        *_columns(live, original, shown=columns(cursor)),
        *_settings(live, original),
        f"ALTER TABLE {TABLE} SET SCHEMA public",
    ]
    execute_script(cursor, ";\n".join(statements))


def _added(live: list[str], original: list[str], kind: str) -> list[str]:
    return sorted(set(live) & ours(kind) - set(original) - {"work_item_pkey"})


def _constraints(live: Definition, original: Original) -> list[str]:
    """Return SQL that drops the constraints that adoption added to the work table, and restores its original ones.

    If an added constraint equals an original one, it is renamed instead, which avoids validating every row again.
    """
    names = [one["name"] for one in live["constraints"]]
    added = _added(names, [one["name"] for one in original["constraints"]], "constraint")
    ours_by_definition = {
        one["definition"].removesuffix(" NOT VALID"): one["name"]
        for one in live["constraints"]
        if one["name"] in added or one["kind"] == "p"
    }
    statements = []
    for one in original["constraints"]:
        if one["name"] in names or one["definition"] not in ours_by_definition:
            continue
        name, equal = quoted(one["name"]), ours_by_definition[one["definition"]]
        if equal in added or one["kind"] == "p":
            added = [other for other in added if other != equal]
            statements.append(f"ALTER TABLE {TABLE} RENAME CONSTRAINT {quoted(equal)} TO {name}")
        else:  # the table had the same constraint twice
            statements.append(f"ALTER TABLE {TABLE} ADD CONSTRAINT {name} {one['definition']} NOT VALID")
        if one["comment"] is not None:
            statements.append(f"COMMENT ON CONSTRAINT {name} ON {TABLE} IS {literal(one['comment'])}")
    return [f"ALTER TABLE {TABLE} DROP CONSTRAINT {name}" for name in added] + statements


def _columns(live: Definition, original: Original, *, shown: list[str]) -> list[str]:
    """Return SQL that drops Fencewatch's columns from an adopted table, and restores the others' names and defaults."""
    now = {column["name"]: column for column in live["columns"]}
    theirs = {column["name"]: column for column in original["columns"]}
    our_names = ours("column")  # columns that the user added after the adoption stay
    renamed = [name for name in shown if f"own_{name}" in now.keys() - set(shown)]
    changes = [f"DROP COLUMN {name}" for name in now if name in our_names and (name not in theirs or name in renamed)]
    for name in theirs.keys() & now.keys() & our_names - set(renamed):
        was = theirs[name]
        if now[name]["is_identity"] and not was["is_identity"]:
            changes.append(f"ALTER {name} DROP IDENTITY")
        if now[name]["default"] != was["default"]:
            changes.append(f"ALTER {name} " + (f"SET DEFAULT {was['default']}" if was["default"] else "DROP DEFAULT"))
    statements = [f"ALTER TABLE {TABLE} {', '.join(changes)}"] if changes else []
    return statements + [f"ALTER TABLE {TABLE} RENAME own_{name} TO {quoted(name)}" for name in renamed]


def _settings(live: Definition, original: Original) -> list[str]:
    """Return SQL that restores the work table's pre-adoption storage parameters, in their original order."""
    now, was = (dict(one.split("=", 1) for one in table["settings"]) for table in (live, original))
    kept = {name: value for name, value in now.items() if name not in OUR_SETTINGS}
    wanted = {name: value for name, value in was.items() if name in OUR_SETTINGS or name in kept} | kept
    statements = [f"ALTER TABLE {TABLE} RESET ({', '.join(map(quoted, now))})"] if now else []
    return statements + [f"ALTER TABLE {TABLE} SET ({quoted(name)} = {literal(wanted[name])})" for name in wanted]


def to_validate(cursor: Any, original: Original) -> list[str]:
    """Return the names of the work table's constraints that were valid before its adoption and are now NOT VALID."""
    cursor.execute(
        "SELECT conname FROM pg_constraint WHERE conrelid = 'public.work_item'::regclass AND NOT convalidated"
    )
    were_valid = {one["name"] for one in original["constraints"] if not one["definition"].endswith(" NOT VALID")}
    return [name for (name,) in cursor.fetchall() if name in were_valid]

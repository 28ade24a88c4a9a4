"""Turns an empty installation into the mirror of a team's table, and stores its profile or mapping."""

import json
from collections.abc import Iterable
from typing import Any

import psycopg

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.mirror.table.connection import CannotWatch
from fencewatch.workitems.mirror.table.profile import Description, Profile, from_stored
from fencewatch.workitems.mirror.table.statements import text_of
from fencewatch.workitems.mirror.table.table import Table

_TEMPORARY = "`fencewatch watch` only reads"
_HAS_WORK = """
SELECT NOT fencewatch.is_attached()
       AND (EXISTS (SELECT FROM fencewatch.work_item) OR EXISTS (SELECT FROM fencewatch.tombstone)
            OR EXISTS (SELECT FROM fencewatch.adoption)
            OR EXISTS (SELECT FROM fencewatch.job_type WHERE name <> 'legacy' AND declared_at IS NULL))
"""
_ATTACH = """
INSERT INTO fencewatch.attachment AS a (names, is_temporary, read_only, table_name, absent, hides_rows)
VALUES (%s::jsonb, %s, %s, %s, %s, %s)
ON CONFLICT (only_row) DO UPDATE
   SET (names, read_only, table_name, absent, hides_rows, fault)
     = (excluded.names, excluded.read_only, excluded.table_name, excluded.absent, excluded.hides_rows, '')
"""
# Set-up adds a first tenant, which the team's table need not have.
_WITHOUT_TENANTS = """
WITH unused AS (SELECT t.tenant_id FROM fencewatch.tenant t
                 WHERE NOT EXISTS (SELECT FROM fencewatch.membership m WHERE m.tenant_id = t.tenant_id)),
     keys AS (DELETE FROM fencewatch.tenant_key k USING unused u WHERE k.tenant_id = u.tenant_id)
DELETE FROM fencewatch.tenant t USING unused u WHERE t.tenant_id = u.tenant_id
"""
_LONGEST_CLAIM = """
SELECT fencewatch.put_job_type(jsonb_build_object('name', name, 'progress_seconds', %(seconds)s::int))
  FROM fencewatch.job_type WHERE operation_prefix IS NULL AND progress_seconds <> %(seconds)s
"""


def stored_names(connection: psycopg.Connection[Any]) -> Description | None:
    """Return the profile or mapping of the attached table, or None if there is none. Needs the owner's role."""
    ((stored,),) = connection.execute("SELECT fencewatch.mirror_names()::text").fetchall()
    return from_stored(json.loads(stored)) if stored else None


def is_typed_by_column(*, using: str) -> bool:
    """Return whether a column of the attached table names each row's job type."""
    return bool(fetch_value("SELECT fencewatch.mirror_names() -> 'columns' ->> 'job_type'", using=using))


def why_not_served(*, using: str = "keeper") -> str | None:
    """Return why this process must not serve the installation, or None.

    The process's settings and the database must agree on whether a table is attached.
    """
    return why_not_matched(is_attached=fetch_value("SELECT fencewatch.is_attached()", using=using))


def why_not_matched(*, is_attached: bool) -> str | None:
    """Return what `why_not_served` does, for a database that has answered `is_attached`."""
    if is_attached == bool(options.ATTACHED_URL):
        return None
    if options.ATTACHED_URL:
        return (
            "FENCEWATCH_ATTACHED_DATABASE_URL is set, but this installation mirrors no table. Run `fencewatch attach`."
        )
    return "This installation mirrors a table. Set FENCEWATCH_ATTACHED_DATABASE_URL, as `fencewatch attach` wrote it."


def require_no_work(connection: psycopg.Connection[Any]) -> None:
    """Raise CannotWatch if this installation has items or job types of its own. Needs the owner's role."""
    if connection.execute(_HAS_WORK).fetchall() == [(True,)]:
        raise CannotWatch("this installation has work of its own. A mirror needs an empty database.")


def set_longest_claim(connection: psycopg.Connection[Any], *, seconds: int | None) -> None:
    """Let a claim of an undeclared job type count as stalled after `seconds`. None changes nothing."""
    if seconds is not None:
        connection.execute(_LONGEST_CLAIM, {"seconds": seconds})


def attach(
    connection: psycopg.Connection[Any],
    table: Table,
    *,
    longest_claim_seconds: int | None = None,
    is_temporary: bool = False,
    tenants: Iterable[str] = (),
) -> None:
    """Make this installation the mirror of `table`, or change its mapping. Each change is audited.

    `connection` has the owner's role. A claim of an undeclared job type counts as stalled after
    `longest_claim_seconds`. `tenants` are created now, before any row names them. Raises CannotWatch.
    """
    names, read_only = table.resolved, _TEMPORARY if is_temporary else table.read_only
    with connection.transaction():
        connection.execute("SET LOCAL lock_timeout = '10s'")
        require_no_work(connection)
        before = stored_names(connection)
        about = [table.name, table.absent, table.relation.hides_rows]
        connection.execute(_ATTACH, [json.dumps(names.stored), is_temporary, read_only, *about])
        if before is None:
            connection.execute("SELECT fencewatch.guard_mirror()")
            if "tenant_id" in table.profile.read:
                connection.execute(_WITHOUT_TENANTS)
        if before != names:
            statement = "SELECT fencewatch.enter('attach', 'applied', of_subject => %s::jsonb)"
            connection.execute(statement, [json.dumps({"table": table.name} | _subject(before, names))])
            if before and isinstance(names, Profile):
                connection.execute("SELECT fencewatch.void_mirror()")
        set_longest_claim(connection, seconds=longest_claim_seconds)
        connection.execute("SELECT fencewatch.admit_mirrored_tenants(%s::text[])", [list(tenants)])


def _subject(before: Description | None, described: Description) -> dict[str, Any]:
    """Return the subject of the audit entry for `described`. A profile's changed keys go under `was` and `is`."""
    now = _audited(described)
    if before is None or not isinstance(described, Profile):
        return now
    was = _audited(before)
    changed = [key for key in was | now if key != "profile" and was.get(key) != now.get(key)]
    sides = {"was": {key: was.get(key) for key in changed}, "is": {key: now.get(key) for key in changed}}
    return {key: value for key, value in now.items() if key not in changed} | sides


def _audited(described: Description) -> dict[str, Any]:
    if not isinstance(described, Profile):
        return {"mapping": " ".join(described.options)}
    about = {"profile": described.fingerprint, "key": ", ".join(described.key), "late_writes": described.late_writes}
    about |= {"time_zone": described.time_zone} if described.time_zone else {}
    about |= {"unknown_schema": "allowed"} if described.allows_unknown_schema else {}
    about |= {"untested_worker": "allowed"} if described.allows_untested_worker else {}
    sections = {"read": described.read, "write": {name: text_of(write) for name, write in described.write.items()}}
    return about | {f"{name}.{key}": sql for name, section in sections.items() for key, sql in section.items()}

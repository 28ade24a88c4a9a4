"""Creates and inspects the database roles that can run a complete pg_dump."""

import shlex
from dataclasses import dataclass
from functools import partial
from typing import Any

import psycopg
from django.db import connections, transaction
from psycopg.sql import Literal

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import backup, locks, sql
from fencewatch.workitems.features.adoption.hand_over import with_owner_privileges
from fencewatch.workitems.features.project import plain_passwords
from fencewatch.workitems.features.project.table_grants import quoted

ALLOW = "fencewatch backup allow backup --admin-url URL"
BEFOREHAND = f"""\
Backups: once Fencewatch is here, pg_dump fails under the roles of your programs, since they may not read its keys and
its audit log. Snapshots, base backups and dumps by a superuser go on. For a dump, run this before the next one:
  {ALLOW}
It makes the role `backup`, or takes one that you name, and prints the pg_dump command for it.
After a restore or pg_upgrade, no job runs until `fencewatch restored`. From PostgreSQL 16, pg_upgrade needs two
statements first: see docs/operate/backup-and-restore.md.
"""

# `closed` tables make pg_dump fail. From `filtered` ones, pg_dump --enable-row-security omits rows without an error.
_READERS = f"""
WITH tables AS (
    SELECT c.*, format('%I.%I', n.nspname, c.relname) AS name
      FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE c.relkind IN ('r', 'p', 'S') AND n.nspname !~ '^(pg_|information_schema$)')
SELECT r.rolname, it.is_named, r.rolsuper OR r.rolbypassrls,
       ARRAY(SELECT t.name FROM tables t
              WHERE NOT (has_schema_privilege(r.oid, t.relnamespace, 'USAGE')
                         AND has_table_privilege(r.oid, t.oid, 'SELECT'))
             UNION
             SELECT 'the large objects of ' || pg_get_userbyid(o.lomowner) FROM pg_largeobject_metadata o
              WHERE NOT pg_has_role(r.oid, o.lomowner, 'USAGE')
                AND NOT EXISTS (SELECT FROM aclexplode(o.lomacl) a
                                 WHERE a.privilege_type = 'SELECT'
                                   AND (a.grantee = 0 OR pg_has_role(r.oid, a.grantee, 'USAGE')))
              ORDER BY 1),
       ARRAY(SELECT t.name FROM tables t
              WHERE t.relrowsecurity AND NOT (r.rolsuper OR r.rolbypassrls)
                AND (t.relforcerowsecurity OR NOT pg_has_role(r.oid, t.relowner, 'USAGE'))
                AND (SELECT bool_or(p.polpermissive AND pg_get_expr(p.polqual, p.polrelid) = 'true')
                            AND bool_and(p.polpermissive)
                       FROM pg_policy p, unnest(p.polroles) member
                      WHERE p.polrelid = t.oid AND p.polcmd IN ('r', '*')
                        AND (member = 0 OR pg_has_role(r.oid, member, 'USAGE'))) IS NOT TRUE
              ORDER BY 1)
  FROM pg_roles r,
       LATERAL (SELECT EXISTS (SELECT FROM pg_auth_members m
                                WHERE m.member = r.oid AND m.roleid = to_regrole('{backup.ROLE}') AND m.inherit_option
                                  AND has_schema_privilege(m.roleid, 'fencewatch', 'USAGE'))) AS it (is_named)
 WHERE r.rolcanlogin
   AND (it.is_named OR r.rolbypassrls AND NOT r.rolsuper AND pg_has_role(r.oid, 'pg_read_all_data', 'USAGE'))
 ORDER BY 1
"""  # noqa: S608 - a constant

# The owners of the database and its tables, except Fencewatch's roles. Workers count as owners of an adopted table.
OWNERS = """
SELECT r.oid, r.rolname, r.rolsuper FROM pg_roles r
 WHERE r.rolname !~ '^(pg_|fencewatch_)'
   AND (r.oid IN (SELECT datdba FROM pg_database WHERE datname = current_database()
                  UNION SELECT relowner FROM pg_class WHERE relkind IN ('r', 'p', 'S') AND relpersistence <> 't')
        OR to_regnamespace('fencewatch_original') IS NOT NULL AND pg_has_role(r.oid, 'fencewatch_worker', 'USAGE'))
"""


@dataclass(frozen=True)
class Reader:
    """A role meant for pg_dump, with the tables that it cannot read (`closed`) or reads only in part (`filtered`)."""

    name: str
    is_named: bool
    bypasses_policies: bool
    closed: list[str]
    filtered: list[str]

    def command(self, database: str) -> str:
        """Return the pg_dump command line with which this role dumps `database`."""
        flags = [] if self.bypasses_policies else ["--enable-row-security"]
        named = [f"--username={self.name}", f"--dbname={database}", f"--file={database}.dump"]
        return shlex.join(["pg_dump", "--format=custom", *flags, *named])


def readers(cursor: Any) -> list[Reader]:
    """Return the roles meant for pg_dump: those in fencewatch_backup, or with BYPASSRLS and pg_read_all_data."""
    cursor.execute(role_names.apply(_READERS))
    found = [Reader(*row) for row in cursor.fetchall()]
    return [reader for reader in found if reader.is_named or not reader.closed]


def script(role: str) -> str:
    """Return the SQL with which an administrator allows `role` to dump the database."""
    text = role_names.apply(sql("features/project/backup_role.sql"))
    return text.replace("{{role}}", Literal(role).as_string())


def make_role(administrator: psycopg.Connection[Any], role: str, *, password: str) -> bool:
    """Let `role` dump the database. If it is missing, create it with `password`. Return whether it was created.

    Raises FencewatchError.
    """
    is_new = not administrator.execute("SELECT FROM pg_roles WHERE rolname = %s", [role]).rowcount
    within_reach = f"SELECT rolname FROM ({OWNERS}) o WHERE pg_has_role(oid, 'USAGE WITH ADMIN OPTION')"  # noqa: S608
    owners = [name for (name,) in administrator.execute(role_names.apply(within_reach).encode())]

    def make(set_passwords: plain_passwords.Setter) -> None:
        with with_owner_privileges(administrator, keep=True, also=owners):
            administrator.execute(script(role).encode())
            set_passwords()

    plain_passwords.with_passwords(administrator, {role: password} if is_new else {}, make)
    return is_new


def is_member(cursor: Any, role: str) -> bool:
    """Return whether `role` is a member of fencewatch_backup."""
    cursor.execute(
        "SELECT FROM pg_auth_members WHERE roleid = to_regrole(%s) AND member = to_regrole(%s) AND inherit_option",
        [role_names.of("backup"), quoted(role)],
    )
    return bool(cursor.rowcount)


def open_tables(*, using: str = "owner") -> None:
    """Grant fencewatch_backup read access to Fencewatch's tables, locking one at a time so that workers continue."""

    def grant(statements: str) -> None:
        with transaction.atomic(using=using):
            connections[using].connection.execute(f"SET LOCAL lock_timeout = '300ms'; {statements}".encode())

    with connections[using].cursor() as cursor:
        cursor.execute(f"GRANT USAGE ON SCHEMA fencewatch TO {role_names.of('backup')}")
        for statements in backup.missing_grants(cursor):
            locks.retrying(partial(grant, statements), using=using)

"""Lists, transfers and revokes the privileges and policies of database roles, in one database.

PostgreSQL's DROP OWNED cannot serve: it also revokes a role's privileges on other databases, which may still need them.
"""

from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass
from typing import Any

import psycopg

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import sql
from fencewatch.workitems.features.adoption.hand_over import with_owner_privileges
from fencewatch.workitems.features.project.database_setup import APPLICATION, CannotSetUp
from fencewatch.workitems.features.project.table_grants import quoted

_POLICIES = """
SELECT format('POLICY %%I ON %%s', p.polname, p.polrelid::regclass), pg_get_userbyid(c.relowner),
       ARRAY(SELECT CASE member WHEN 0 THEN 'public' ELSE pg_get_userbyid(member) END FROM unnest(p.polroles) member)::text[]
  FROM pg_policy p JOIN pg_class c ON c.oid = p.polrelid
 WHERE p.polroles && ARRAY(SELECT oid FROM pg_roles WHERE rolname = ANY (%s))
"""
_LEFT = """
SELECT DISTINCT pg_describe_object(s.classid, s.objid, s.objsubid)
  FROM pg_shdepend s JOIN pg_roles r ON r.oid = s.refobjid, pg_database d
 WHERE s.refclassid = 'pg_authid'::regclass AND r.rolname = ANY (%s) AND d.datname = current_database()
   AND (s.dbid = d.oid OR s.classid = 'pg_database'::regclass AND s.objid = d.oid)
 ORDER BY 1
 LIMIT 5
"""
# The roles of other programs that are members of a role, and who made them so.
_MEMBERS = r"""
SELECT pg_get_userbyid(m.member)::text, pg_get_userbyid(m.grantor)::text
  FROM pg_auth_members m
 WHERE m.roleid = to_regrole(%s) AND m.inherit_option AND pg_get_userbyid(m.member) !~ '^(beside_)?fencewatch\d*(_|$)'
 ORDER BY 1
"""
_SIGNED_IN = """
SELECT string_agg(DISTINCT usename, ', ') FROM pg_stat_activity
 WHERE datname = current_database() AND usename ^@ (%s || '_') AND application_name <> %s
"""
IS_SHARDED = """
SELECT EXISTS (SELECT FROM fencewatch.this_database WHERE name <> 'main')
       OR EXISTS (SELECT FROM fencewatch.tenant WHERE lives_in <> 'main')
"""
_ONLY_FOR_SUPERUSERS = """
SELECT rolname FROM pg_roles r
 WHERE rolname = ANY (%s) AND current_setting('is_superuser') = 'off'
   AND (rolsuper OR NOT pg_has_role(r.oid, 'USAGE WITH ADMIN OPTION') AND rolname ~ 'fencewatch')
"""

type Connection = psycopg.Connection[Any]


@dataclass(frozen=True)
class Grant:
    """One privilege of a role. The two statements end before the role's name."""

    role: str
    owner: str
    grant: str
    revoke: str


def existing(connection: Connection, prefix: str) -> list[str]:
    """Return the names of the roles with this prefix that the server has."""
    rows = connection.execute("SELECT rolname FROM pg_roles WHERE rolname = ANY (%s)", [role_names.every(prefix)])
    return [name for (name,) in rows]


def why_in_use(connection: Connection, prefix: str) -> str | None:
    """Return a message if other processes are connected to this database as the roles with this prefix."""
    ((roles,),) = connection.execute(_SIGNED_IN, [prefix, APPLICATION])
    return f"Processes are connected as {roles}. Stop workers, keepers and the dashboard." if roles else None


def grants(connection: Connection, roles: Sequence[str]) -> list[Grant]:
    """Return the privileges of `roles` in this database."""
    rows = connection.execute(sql("features/project/role_grants.sql").encode(), {"names": list(roles)})
    return [Grant(*row) for row in rows]


def members(connection: Connection, role: str) -> list[tuple[str, str]]:
    """Return each role of another program that inherits from `role`, with the grantor of that membership."""
    return connection.execute(_MEMBERS, [role]).fetchall()


@contextmanager
def with_control(connection: Connection, roles: Sequence[str]) -> Iterator[None]:
    """Open a transaction in which the administrator may change all that `roles` own or are granted in this database.

    Raises FencewatchError if the administrator cannot get these privileges.
    """
    owners = {grant.owner for grant in grants(connection, roles)}
    owners |= {owner for _, owner, _ in connection.execute(_POLICIES, [list(roles)])}
    needed = sorted((owners | set(roles)) - {"pg_database_owner"})
    if refused := connection.execute(_ONLY_FOR_SUPERUSERS, [needed]).fetchone():
        raise CannotSetUp(
            f"{connection.info.user} has no control over the role {refused[0]}. Give --admin-url the administrator who"
            " ran the set-up, or a superuser. Nothing was changed."
        )
    with with_owner_privileges(connection, keep=True, also=needed):
        connection.execute("SET LOCAL search_path = pg_catalog; SET LOCAL statement_timeout = 0")
        connection.execute("SET LOCAL lock_timeout = '10s'; SET LOCAL idle_in_transaction_session_timeout = 0")
        yield


def move(connection: Connection, heirs: Mapping[str, str | None]) -> None:
    """Give the privileges and policies of each role in `heirs` to its heir. If that is None, remove them."""
    roles, statements = list(heirs), []
    for given in grants(connection, roles):
        if heir := heirs[given.role]:
            statements.append(f"{given.grant} {heir}")
        statements.append(f"{given.revoke} {given.role} CASCADE")
    for policy, _, named in connection.execute(_POLICIES, [roles]).fetchall():
        staying = ", ".join(quoted(heir) for role in named if (heir := heirs.get(role, role)))
        statements.append(f"ALTER {policy} TO {staying}" if staying else f"DROP {policy}")
    database = quoted(connection.execute("SELECT current_database()").fetchall()[0][0])
    for role in roles:
        statements.append(f"ALTER ROLE {role} IN DATABASE {database} RESET ALL")
        if role.endswith("_owner"):  # the first migration revokes it
            statements.append(f"ALTER DEFAULT PRIVILEGES FOR ROLE {role} GRANT EXECUTE ON FUNCTIONS TO PUBLIC")
    connection.execute(";\n".join(statements).encode())


def require_none_left(connection: Connection, roles: Sequence[str]) -> None:
    """Raise CannotSetUp if one of `roles` still owns or is granted something in this database."""
    if left := [what for (what,) in connection.execute(_LEFT, [list(roles)])]:
        raise CannotSetUp(
            f"Fencewatch's roles own these, or have privileges on them that their owner did not grant: {', '.join(left)}."
            " Change that first. Nothing was changed."
        )

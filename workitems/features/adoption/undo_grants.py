"""Builds the SQL with which `adopt --undo` restores the work table's owner and grants, and the database's grants."""

import re
from itertools import groupby
from typing import Any

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import execute_script
from fencewatch.workitems.features.adoption.inspection import CannotAdopt, quoted
from fencewatch.workitems.features.adoption.original import Grant, Original, definition

# The privileges that db/guards/roles.sql revoked from PUBLIC, found by their grants to beside_fencewatch.
_TAKEN = """
SELECT format('%s ON %s', a.privilege_type, o.what), o.what ~ '^(FUNCTION|LANGUAGE)'
  FROM (SELECT format('FUNCTION %s', oid::regprocedure), proacl FROM pg_proc
         WHERE pronamespace = 'pg_catalog'::regnamespace
        UNION ALL SELECT 'LANGUAGE plpgsql', lanacl FROM pg_language WHERE lanname = 'plpgsql'
        UNION ALL SELECT format('DATABASE %I', datname), datacl FROM pg_database WHERE datname = current_database()
        UNION ALL SELECT 'SCHEMA public', nspacl FROM pg_namespace WHERE nspname = 'public') AS o (what, acl),
       aclexplode(o.acl) a
 WHERE a.grantee = to_regrole('beside_fencewatch')
   AND (o.what ~ '^(FUNCTION|LANGUAGE)' OR a.privilege_type IN ('TEMPORARY', 'CREATE'))
 ORDER BY 1
"""
_DATABASES = """
SELECT DISTINCT d.datname
  FROM pg_shdepend s
  JOIN pg_database d ON d.oid = CASE WHEN s.classid = 'pg_database'::regclass THEN s.objid ELSE s.dbid END
 WHERE s.refclassid = 'pg_authid'::regclass AND s.refobjid = (SELECT oid FROM pg_roles WHERE rolname = %s)
"""


def interim(cursor: Any, original: Original) -> list[str]:
    """Return SQL that restores the work table's pre-adoption grants while fencewatch_owner still owns the table."""
    live = definition(cursor, "public.work_item")["grants"]
    staying = role_names.of("owner"), role_names.of("backup")
    return _revoked([grant for grant in live if grant["role"] not in staying]) + [
        statement for _, statement in _granted(original["grants"])
    ]


def of_table(cursor: Any, original: Original) -> list[str]:
    """Return an administrator's SQL that restores the work table's pre-adoption owner, grants and grantors."""
    owner = quoted(original["owner"])
    statements = [f"ALTER TABLE public.work_item OWNER TO {owner}"]
    cursor.execute("SELECT has_schema_privilege(%s, 'public', 'CREATE')", [original["owner"]])
    if not cursor.fetchone()[0]:  # only a superuser can transfer a table to a role without this privilege
        statements = [f"GRANT CREATE ON SCHEMA public TO {owner}", *statements]
        statements.append(f"REVOKE CREATE ON SCHEMA public FROM {owner}")
    statements += _revoked(
        [*original["grants"], *(grant | {"role": original["owner"]} for grant in original["grants"])]
    )
    for grantor, statement in _granted(original["grants"]):
        is_owner = grantor == original["owner"]
        statements += [statement] if is_owner else [f"SET LOCAL ROLE {quoted(grantor)}", statement, "RESET ROLE"]
    return statements


def _on(relation: str) -> str:
    return "public.work_item" if relation == "work_item" else f"SEQUENCE public.{quoted(relation)}"


def _whom(role: str | None) -> str:
    return "PUBLIC" if role is None else quoted(role)


def _revoked(grants: list[Grant]) -> list[str]:
    roles: dict[str, set[str]] = {}
    for grant in grants:
        roles.setdefault(grant["relation"], set()).add(_whom(grant["role"]))
    return [f"REVOKE ALL ON {_on(name)} FROM {', '.join(sorted(whom))} CASCADE" for name, whom in roles.items()]


def _granted(grants: list[Grant]) -> list[tuple[str, str]]:
    """Turn `grants` into (grantor, GRANT statement) pairs, keeping the order of the original access control lists."""
    made = []
    for (relation, column, role, grantor, is_grantable), alike in groupby(
        grants, lambda g: (g["relation"], g["column"], g["role"], g["grantor"], g["is_grantable"])
    ):
        names = [grant["privilege"] for grant in alike]
        if not all(re.fullmatch("[A-Z]+", name) for name in names):  # an administrator runs this text
            raise CannotAdopt("The record in fencewatch_original names a privilege that PostgreSQL does not have.")
        privileges = ", ".join(name if column is None else f"{name} ({quoted(column)})" for name in names)
        option = " WITH GRANT OPTION" if is_grantable else ""
        made.append((grantor, f"GRANT {privileges} ON {_on(relation)} TO {_whom(role)}{option}"))
    return made


def of_database(cursor: Any, original: Original) -> tuple[list[str], list[str]]:
    """Return SQL that restores the database's pre-adoption privileges, and notes on role memberships that remain."""
    cursor.execute("SELECT quote_ident(current_database()), ARRAY(SELECT rolname FROM pg_roles)::text[]")
    database, roles = cursor.fetchone()
    owner, workers, beside = role_names.of("owner"), role_names.of("worker"), f"beside_{role_names.prefix()}"
    statements, stays = to_public(cursor), []
    of_fencewatch = elsewhere(cursor, owner)
    for worker in (name for name in original["workers"] if name in roles):
        if worker not in original["temporary_users"]:
            statements.append(f"REVOKE TEMPORARY ON DATABASE {database} FROM {quoted(worker)}")
        if worker not in original["schema_users"]:
            statements.append(f"REVOKE USAGE ON SCHEMA public FROM {quoted(worker)}")
        if worker in original["members"] or elsewhere(cursor, worker) & of_fencewatch:
            stays.append(f"{worker} stays a member of {workers}: another database may need that.")
            continue
        cursor.execute(
            "SELECT pg_get_userbyid(grantor) FROM pg_auth_members WHERE roleid = %s::regrole"
            " AND inherit_option AND member = (SELECT oid FROM pg_roles WHERE rolname = %s)",
            [workers, worker],
        )
        revoke = f"REVOKE {workers} FROM {quoted(worker)} GRANTED BY"
        statements += [f"{revoke} {quoted(grantor)}" for (grantor,) in cursor.fetchall()]
    if elsewhere(cursor, beside):
        stays.append(f"The role {beside} keeps its members: another database needs it.")
    elif beside in roles:
        statements.append(f"DROP ROLE {beside}")
    statements += [
        f"REVOKE ALL ON SCHEMA public FROM {owner}, {workers}, {role_names.of('reconciler')}, {role_names.of('accounts')}",
        f"REVOKE ALL ON DATABASE {database} FROM {owner}, {', '.join(map(role_names.of, role_names.VARIABLES))}",
    ]
    return statements, stays


def to_public(cursor: Any) -> list[str]:
    """Return SQL that gives back to PUBLIC what the roles script has taken from it in this database."""
    statements = []
    for privilege, is_of_server in execute_script(cursor, _TAKEN).fetchall():
        ours = role_names.apply("beside_fencewatch" + ", fencewatch_owner, fencewatch_actions" * is_of_server)
        statements.append(f"GRANT {privilege} TO PUBLIC; REVOKE {privilege} FROM {ours}")
    return statements


def databases_of(cursor: Any, role: str) -> set[str]:
    """Return the databases in which a role has a privilege or owns an object."""
    cursor.execute(_DATABASES, [role])
    return {name for (name,) in cursor.fetchall()}


def elsewhere(cursor: Any, role: str) -> set[str]:
    """Return `databases_of` a role, without the current one."""
    return databases_of(cursor, role) - set(cursor.execute("SELECT current_database()").fetchone())

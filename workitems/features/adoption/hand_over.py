"""The adoption steps that need an administrator: giving the work table to fencewatch_owner, and its workers access."""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

import psycopg

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import placeholder
from fencewatch.workitems.features.adoption import locks, original
from fencewatch.workitems.features.adoption.inspection import CannotAdopt, checks, literal, quoted

NAME_WORKERS = "Name each role that the table's workers and producers sign in as: --worker NAME."
# Without USAGE on the schema, to_regclass would fail.
IS_MOVED = (
    "(EXISTS (SELECT FROM pg_tables WHERE schemaname = 'fencewatch' AND tablename = 'work_item')"
    f" AND NOT {placeholder.EXISTS})"
)


def script(*, workers: Iterable[str]) -> str:
    """Return SQL with which a DBA makes fencewatch_owner own the work table, and lets the roles in `workers` use it.

    Run it after the `fencewatch roles` script, preferably in the same transaction. The SQL fails before any change if
    the table cannot be adopted. Raises CannotAdopt for invalid role names.
    """
    named = tuple(workers)
    roles = roles_of(named)
    return role_names.apply(f"""\
SET lock_timeout = '1s';
DO $adopt$
BEGIN
    IF {IS_MOVED} THEN
        RAISE NOTICE 'work_item is adopted already, or being adopted: nothing is changed';
        RETURN;
    END IF;
    IF has_database_privilege(to_regrole('fencewatch_owner'), current_database(), 'CREATE') IS NOT TRUE THEN
        RAISE EXCEPTION 'the script of `fencewatch roles` has not run in this database, and nothing is changed'
            USING HINT = 'One command does it all: fencewatch adopt --admin-url URL --worker ROLE';
    END IF;
    EXECUTE $first$
{checks(named)}$first$;
{_table(named)}
{_memberships(roles)}
END
$adopt$;
RESET lock_timeout;
""")


def roles_of(workers: Sequence[str]) -> str:
    """Return the role names in `workers` quoted for a GRANT. Raises CannotAdopt if there are none or one is invalid."""
    if not workers:
        raise CannotAdopt(NAME_WORKERS)
    if any(not role or "\x00" in role or "$" in role or role.startswith(f"{role_names.prefix()}_") for role in workers):
        raise CannotAdopt(
            "Name a worker by the role that it signs in as. The role must be older than Fencewatch, without $ in it."
        )
    return ", ".join(map(quoted, workers))


def _table(workers: Sequence[str]) -> str:
    roles = roles_of(workers)
    return f"""\
    EXECUTE $record$
{original.record()}$record$;
    DECLARE
        former regrole := (SELECT relowner FROM pg_class WHERE oid = 'public.work_item'::regclass);
        deleters text := (SELECT string_agg(quote_ident(r), ', ')
                            FROM unnest(ARRAY[{", ".join(map(literal, workers))}]) r
                           WHERE has_table_privilege(r, 'public.work_item', 'DELETE'));
        numbers regclass;
    BEGIN
        ALTER TABLE public.work_item OWNER TO fencewatch_owner;
        -- The former owner goes on reading, and so do its views.
        EXECUTE format('GRANT SELECT ON public.work_item TO %s', former);
        -- The workers may have had these rights as owners, and need them until the table is adopted.
        GRANT SELECT, INSERT, UPDATE ON public.work_item TO {roles};
        EXECUTE coalesce('GRANT DELETE ON public.work_item TO ' || deleters, 'SELECT');
        FOR numbers IN SELECT c.oid FROM pg_depend d JOIN pg_class c ON c.oid = d.objid AND c.relkind = 'S'
                        WHERE d.classid = 'pg_class'::regclass AND d.refobjid = 'public.work_item'::regclass LOOP
            EXECUTE format('GRANT USAGE ON SEQUENCE %s TO %s', numbers, {literal(roles)});
        END LOOP;
    END;
    GRANT USAGE ON SCHEMA public TO {roles};
    EXECUTE format('GRANT TEMPORARY ON DATABASE %I TO %s', current_database(), {literal(roles)});"""


def _memberships(roles: str) -> str:
    return f"    GRANT fencewatch_worker, beside_fencewatch TO {roles} WITH INHERIT TRUE, SET FALSE;"


# The roles whose privileges the administrator needs but lacks, each with whether it can grant itself that role.
_LACKING = """
SELECT r.rolname, pg_has_role(r.oid, 'USAGE WITH ADMIN OPTION')
  FROM pg_roles r
 WHERE (r.oid = (SELECT datdba FROM pg_database WHERE datname = current_database())
        OR r.rolname IN (SELECT tableowner FROM pg_tables WHERE schemaname = 'public' AND tablename = 'work_item')
        OR r.rolname = ANY (%(also)s))
   AND NOT (pg_has_role(r.oid, 'USAGE') AND (r.rolname <> ALL (%(also)s) OR pg_has_role(r.oid, 'SET')))
 ORDER BY 1
"""


def require_other_administrator(connection: psycopg.Connection[Any], *, workers: Sequence[str]) -> None:
    """Raise CannotAdopt if a role in `workers` is a member of the connected administrator's role.

    Such a worker could act as the work table's owner, and disable the triggers that enforce Fencewatch's rules.
    """
    found = connection.execute(
        "SELECT rolname FROM pg_roles"
        " WHERE rolname = ANY (%s) AND NOT rolsuper AND pg_has_role(oid, current_user, 'MEMBER')",
        [list(workers)],
    ).fetchone()
    if found:
        raise CannotAdopt(
            f"{found[0]} is both a worker and the administrator, so it could disable the guard. Let --admin-url name"
            " another role: a superuser, or one with CREATEROLE that is a member of the table's owner."
        )


def require_schema(cursor: Any) -> None:
    """Raise CannotAdopt if fencewatch_owner lacks CREATE on the schema public, and the current role cannot grant it.

    Adoption needs that privilege to create the view that replaces the table public.work_item.
    """
    cursor.execute(
        "SELECT has_schema_privilege('public', 'CREATE WITH GRANT OPTION')"
        " OR has_schema_privilege('public', 'public', 'CREATE')"
        " OR has_schema_privilege(to_regrole(%s), 'public', 'CREATE'), quote_ident(current_user)",
        [role_names.of("owner")],
    )
    may, me = cursor.fetchone()
    if not may:
        raise CannotAdopt(
            f"the role {me} cannot grant privileges on the schema public. Let its owner run this first:"
            f" GRANT USAGE, CREATE ON SCHEMA public TO {me} WITH GRANT OPTION;"
        )


@contextmanager
def with_owner_privileges(
    connection: psycopg.Connection[Any], *, keep: bool, also: Sequence[str] = ()
) -> Iterator[None]:
    """Open a transaction in which an administrator has the privileges of the database's and the work table's owners.

    With `keep` it commits; otherwise it is read-only and rolled back. An administrator who is not a superuser is
    temporarily granted those owners' roles, and the roles in `also`. Raises CannotAdopt if that is not permitted.
    """
    me = quoted(connection.info.user)
    with connection.transaction(force_rollback=not keep):
        lacking = connection.execute(_LACKING, {"also": [role_names.of("owner"), *also]}).fetchall()
        if refused := [quoted(role) for role, may_grant in lacking if not may_grant]:
            raise CannotAdopt(
                f"the role {connection.info.user} is not a superuser, and needs the privileges of {', '.join(refused)}."
                f" Let a superuser run this first: GRANT {', '.join(refused)} TO {me};"
            )
        for role, _ in lacking:
            connection.execute(f"GRANT {quoted(role)} TO {me} WITH INHERIT TRUE, SET TRUE GRANTED BY {me}".encode())
        if not keep:
            connection.execute("SET TRANSACTION READ ONLY; SET LOCAL statement_timeout = 0")
        yield
        for role, _ in lacking if keep else ():
            connection.execute(f"REVOKE {quoted(role)} FROM {me} GRANTED BY {me}".encode())


def hand_over(connection: psycopg.Connection[Any], *, workers: Sequence[str], say: locks.Say) -> None:
    """Make fencewatch_owner the work table's owner, and let the roles in `workers` use it. Raises CannotAdopt."""
    # The same changes as `script`, without its checks.
    body = f"IF NOT {IS_MOVED} THEN {_table(workers)} END IF; {_memberships(roles_of(workers))}"

    def attempt(milliseconds: int) -> None:
        with with_owner_privileges(connection, keep=True):
            connection.execute(f"SET LOCAL lock_timeout = {milliseconds}".encode())
            connection.execute(role_names.apply(f"DO $adopt$ BEGIN {body} END $adopt$").encode())

    locks.retry_locking(attempt, connection, say=say)

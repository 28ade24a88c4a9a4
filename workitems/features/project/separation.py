"""Moves an installation from roles that another installation uses to roles of its own."""

import psycopg

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import install, versions
from fencewatch.workitems.features.adoption.undo_grants import databases_of
from fencewatch.workitems.features.project import database_setup, installations, role_traces
from fencewatch.workitems.features.project.database_setup import CannotSetUp
from fencewatch.workitems.features.project.restoring import OWNERS_OF_FUNCTIONS
from fencewatch.workitems.features.project.role_traces import Connection
from fencewatch.workitems.features.project.table_grants import quoted

_SCHEMAS = "SELECT nspname FROM pg_namespace WHERE nspowner = to_regrole(%s)"
_MORE_ROLES = """
DO $more$
DECLARE
    neighbour regrole;
BEGIN
    PERFORM set_config('createrole_self_grant', '', true);
    IF to_regrole('{former}_backup') IS NOT NULL AND to_regrole('{new}_backup') IS NULL THEN
        CREATE ROLE {new}_backup NOINHERIT;
    END IF;
    IF to_regrole('beside_{new}') IS NULL THEN
        CREATE ROLE beside_{new};
    END IF;
    FOR neighbour IN SELECT DISTINCT member FROM pg_auth_members
                      WHERE roleid = to_regrole('beside_{former}') AND inherit_option LOOP
        EXECUTE format('GRANT beside_{new} TO %s WITH INHERIT TRUE, SET FALSE', neighbour);
    END LOOP;
END
$more$;
"""


def script(former: str) -> str:
    """Return the SQL that must run before the roles script. It creates the heirs of the roles that are optional."""
    return _MORE_ROLES.format(former=former, new=role_names.prefix())


def require_ready(connection: Connection, former: str) -> None:
    """Raise CannotSetUp if processes use the `former` roles here, or if `take_over` would install another schema."""
    if running := role_traces.why_in_use(connection, former):
        raise CannotSetUp(f"{running} They would lose their privileges. Nothing was changed.")
    found = versions.read(connection.cursor())
    if found and found.schema != versions.SCHEMA:
        raise CannotSetUp(
            f"the database has schema {found.schema}, and this version has {versions.SCHEMA}. Its roles can change only"
            " when both are equal: run `fencewatch migrate` with its present URLs first. Nothing was changed."
        )


def has_second_factors(owner_url: str) -> bool:
    """Return whether a user has a second factor, which needs the present SECRET_KEY. True if that cannot be read."""
    try:
        with database_setup.connect(owner_url) as connection:
            owner = f"{role_names.prefix({role_names.VARIABLES['migrator']: owner_url})}_owner"
            connection.execute(f"SET ROLE {owner}".encode())
            return bool(connection.execute("SELECT FROM fencewatch.second_factor LIMIT 1").rowcount)
    except psycopg.Error:
        return True


def take_over(connection: Connection, *, former: str, project_role: str | None) -> list[str]:
    """Give this installation's roles all that the roles with the prefix `former` have in this database.

    Run it in the transaction that creates the roles. Return notes about the roles of other programs that may need a new
    membership. Raises FencewatchError.
    """
    old, new = role_traces.existing(connection, former), role_names.prefix()
    heirs = {role: role.replace(former, new) for role in old}
    kept_by = set(installations.survey(connection).others(former))
    with role_traces.with_control(connection, [*old, *heirs.values()]):
        notes = _move_members(connection, former=former, project_role=project_role, kept_by=kept_by)
        # Only a superuser can give an object to a role that may not create one in its schema. REASSIGN OWNED has no
        # order, so the schemas go first.
        for (schema,) in connection.execute(_SCHEMAS, [f"{former}_owner"]).fetchall():
            connection.execute(f"ALTER SCHEMA {quoted(schema)} OWNER TO {new}_owner".encode())
        connection.execute(role_names.apply(f"GRANT CREATE ON SCHEMA fencewatch TO {OWNERS_OF_FUNCTIONS}").encode())
        for role, heir in heirs.items():
            connection.execute(f"REASSIGN OWNED BY {role} TO {heir}".encode())
        connection.execute(role_names.apply(f"REVOKE CREATE ON SCHEMA fencewatch FROM {OWNERS_OF_FUNCTIONS}").encode())
        role_traces.move(connection, heirs)
        # The bodies of functions and the conditions of triggers name roles too.
        connection.execute(f"SET LOCAL ROLE {new}_owner; SET LOCAL search_path = fencewatch".encode())
        connection.execute("ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC")
        if connection.execute(role_traces.IS_SHARDED).fetchone() == (True,):
            raise CannotSetUp("this installation has shards, whose roles set-up cannot change. Nothing was changed.")
        install.reinstall(connection.cursor())
        connection.execute("SET LOCAL ROLE NONE")
        role_traces.require_none_left(connection, old)
    return notes


def _move_members(connection: Connection, *, former: str, project_role: str | None, kept_by: set[str]) -> list[str]:
    """Move the memberships of the project's role, and of roles that only this database knows. Name the others."""
    (here,) = connection.execute("SELECT current_database()").fetchall()[0]
    notes = []
    for kind in ("producer", "worker", "backup"):
        was, new = f"{former}_{kind}", role_names.of(kind)
        for member, grantor in role_traces.members(connection, was):
            if member == grantor:  # the administrator, for this transaction
                continue
            known_in = databases_of(connection.cursor(), member)
            grant = f"GRANT {new} TO {quoted(member)} WITH INHERIT TRUE, SET FALSE"
            revoke = f"REVOKE {was} FROM {quoted(member)}"
            if member == project_role or (here in known_in and not known_in & kept_by):
                connection.execute(grant.encode())
                if shared := known_in & kept_by:
                    notes.append(f"{member} stays a member of {was}, since it also uses {', '.join(sorted(shared))}.")
                else:
                    connection.execute(f"{revoke} GRANTED BY {quoted(grantor)}".encode())
            elif here in known_in or not known_in:
                notes.append(f"if {member} belongs to this installation, let an administrator run: {grant}; {revoke};")
    return notes

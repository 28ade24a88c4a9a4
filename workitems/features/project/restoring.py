"""Restores a dump into an empty database, and recreates what a dump lacks: roles, memberships and database grants."""

import os
import re
import shutil
import subprocess
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from tempfile import NamedTemporaryFile
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import backup
from fencewatch.workitems.features.adoption import undo_grants
from fencewatch.workitems.features.project import database_setup, installations, role_traces
from fencewatch.workitems.features.project.database_setup import CannotSetUp
from fencewatch.workitems.features.project.table_grants import quoted

_OUR_SCHEMA = " SCHEMA - fencewatch "  # in the table of contents, followed by its owner
# The roles script grants the privileges on this function, whose signature differs between PostgreSQL versions.
_ALWAYS_OMITTED = re.compile(f"{_OUR_SCHEMA}| ACL pg_catalog FUNCTION pg_logical_emit_message")
# Only a superuser can grant privileges on built-in objects.
_OMITTED = re.compile(f"{_OUR_SCHEMA}| ACL pg_catalog | ACL - LANGUAGE plpgsql ")
OWNERS_OF_FUNCTIONS = "fencewatch_actions, fencewatch_keeping, fencewatch_reconciling"
BACKUP_ROLE = f"""
DO $$ BEGIN IF to_regrole('{backup.ROLE}') IS NULL THEN CREATE ROLE {backup.ROLE} NOINHERIT; END IF; END $$
"""
# As the first migration does. A dump of the schema alone lacks it.
_NOT_FOR_PUBLIC = "ALTER DEFAULT PRIVILEGES FOR ROLE fencewatch_owner REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC"
_ROLES = """
SELECT rolname, pg_has_role(oid, 'USAGE') AND pg_has_role(oid, 'SET'), pg_has_role(oid, 'USAGE WITH ADMIN OPTION')
  FROM pg_roles WHERE rolname <> 'pg_database_owner' ORDER BY 1
"""
_WORKERS = """
SELECT rolname FROM pg_roles
 WHERE rolname IN (SELECT role::text FROM fencewatch.worker_scope)
   AND NOT pg_has_role(oid, 'fencewatch_worker', 'USAGE')
"""


def restore(dump: Path, at: Mapping[str, str], *, variables: Mapping[str, str], say: Callable[[str], Any]) -> bool:
    """Restore a pg_dump file as the administrator whose connection parameters are `at`.

    `variables` supplies the passwords of any Fencewatch roles that must be created. Return False if the tables now
    belong to another installation's roles. Raises FencewatchError or psycopg.Error, in which case none of the dump's
    tables is restored.
    """
    contents = _pg_restore("--list", dump.resolve()).splitlines()
    with role_names.overridden(_prefix_in(dump)), database_setup.administrator(at) as connection:
        if connection.execute("SELECT FROM pg_namespace WHERE nspname = 'fencewatch'").rowcount:
            raise CannotSetUp(f"the database {at['dbname']} has a schema fencewatch. Restore into a new, empty one.")
        passwords = _passwords(connection, variables)
        was_prepared = role_names.prefix() in installations.survey(connection).prepared
        owner = database_setup.check(connection, knows_passwords=True)
        say(f"Making the roles, as {connection.info.user} ...")
        scripts = [*database_setup.statements(None, {}, database=at["dbname"]), role_names.apply(BACKUP_ROLE)]
        for remark in database_setup.commit(connection, scripts, as_member_of=owner, passwords=passwords):
            say(f"  note: {remark}")
        is_own = _are_own(at, variables)
        say("Restoring, in one transaction ...")
        try:
            _load(connection, dump, contents, at)
        except BaseException:
            if not (is_own or was_prepared or connection.broken):
                _shut_out(connection)
            raise
        return is_own


def _load(connection: psycopg.Connection[Any], dump: Path, contents: list[str], at: Mapping[str, str]) -> None:
    is_superuser = connection.info.parameter_status("is_superuser") == "on"
    contents = [line for line in contents if not (_ALWAYS_OMITTED if is_superuser else _OMITTED).search(line)]
    with loading(connection, contents), NamedTemporaryFile("w") as chosen:
        chosen.write("".join(f"{line}\n" for line in contents))
        chosen.flush()
        address = make_conninfo(**{name: value for name, value in at.items() if name != "password"})
        options = ("--single-transaction", f"--use-list={chosen.name}", f"--dbname={address}")
        _pg_restore(*options, dump.resolve(), password=at.get("password"))


@contextmanager
def loading(connection: psycopg.Connection[Any], contents: Sequence[str]) -> Iterator[None]:
    """Let the block load a dump, and then add what dumps lack. Each line of `contents` ends with an object's owner."""
    with _as_owners(connection, contents), _our_schema(connection):
        yield
        for (worker,) in connection.execute(role_names.apply(_WORKERS).encode()).fetchall():
            grant = f"GRANT {role_names.of('worker')} TO {quoted(worker)} WITH INHERIT TRUE, SET FALSE"
            connection.execute(grant.encode())
        connection.execute(role_names.apply(_NOT_FOR_PUBLIC).encode())
        connection.execute("ANALYZE")


def _are_own(at: Mapping[str, str], variables: Mapping[str, str]) -> bool:
    """Return False if the roles of a dump are, on this server, those of another installation than that of `variables`."""
    if not (url := variables.get(role_names.VARIABLES["migrator"])):
        return True
    if role_names.prefix(variables) != role_names.prefix():
        return False
    role = {name: str(value) for name, value in conninfo_to_dict(url).items() if name in ("user", "password")}
    try:
        database_setup.connect(make_conninfo(**{**at, **role})).close()
    except psycopg.OperationalError:
        with database_setup.administrator(at) as connection:
            return not installations.survey(connection).others(role_names.prefix())
    return True


def _shut_out(connection: psycopg.Connection[Any]) -> None:
    """Take back what the roles script has given another installation's roles in this database."""
    roles = role_traces.existing(connection, role_names.prefix())
    with role_traces.with_control(connection, roles):
        for statement in undo_grants.to_public(connection.cursor()):
            connection.execute(statement.encode())
        role_traces.move(connection, dict.fromkeys(roles))


def _prefix_in(dump: Path) -> str:
    """Return the prefix of the roles that own Fencewatch's tables in a dump. Raises CannotSetUp."""
    found = re.search(rf"{_OUR_SCHEMA}(?:(fencewatch\d*)_owner)?", _pg_restore("--list", dump.resolve()))
    if not found:
        raise CannotSetUp(f"{dump} has no schema fencewatch. It is a dump of another database, or of a part of it.")
    return found[1] or role_names.prefix()


def _passwords(connection: psycopg.Connection[Any], variables: Mapping[str, str]) -> dict[str, str]:
    """Return the passwords for creating Fencewatch's roles, or {} if the roles exist or are not those of `variables`."""
    if connection.execute("SELECT FROM pg_roles WHERE rolname = %s", [role_names.of("migrator")]).rowcount:
        return {}  # keep their passwords, since another database may use the roles
    if role_names.VARIABLES["migrator"] in variables and role_names.prefix(variables) != role_names.prefix():
        return {}
    if missing := [name for name in database_setup.VARIABLES.values() if not variables.get(name)]:
        raise CannotSetUp(
            f"the new roles need their passwords. Run this in the folder with fencewatch.env, or set"
            f" {', '.join(missing)}."
        )
    return database_setup.passwords(variables)


@contextmanager
def _as_owners(connection: psycopg.Connection[Any], contents: Sequence[str]) -> Iterator[None]:
    """Temporarily make the administrator a member of each role that owns an object listed in a dump's `contents`."""
    me = quoted(connection.info.user)
    lacking = {
        quoted(role): may_grant
        for role, is_member, may_grant in connection.execute(_ROLES).fetchall()
        if not is_member and (any(line.endswith(f" {role}") for line in contents if not line.startswith(";")))
    }
    if refused := ", ".join(role for role, may_grant in lacking.items() if not may_grant):
        raise CannotSetUp(
            f"the dump has objects of {refused}. Restore it as a superuser, or as a member of these roles."
        )
    for role in lacking:
        connection.execute(f"GRANT {role} TO {me} WITH INHERIT TRUE, SET TRUE GRANTED BY {me}".encode())
    try:
        yield
    finally:
        for role in lacking:
            connection.execute(f"REVOKE {role} FROM {me} GRANTED BY {me}".encode())


@contextmanager
def _our_schema(connection: psycopg.Connection[Any]) -> Iterator[None]:
    """Create the schema fencewatch for a restore. During the block, its functions' owners have CREATE on it.

    They need that privilege if the administrator who restores the dump is not a superuser.
    """
    owner, of_functions = role_names.of("owner"), role_names.apply(OWNERS_OF_FUNCTIONS)
    connection.execute(
        f"CREATE SCHEMA fencewatch AUTHORIZATION {owner}; GRANT CREATE ON SCHEMA fencewatch TO {of_functions}".encode()
    )
    try:
        yield
    finally:
        connection.execute(f"REVOKE CREATE ON SCHEMA fencewatch FROM {of_functions}".encode())
        if not connection.execute("SELECT FROM pg_tables WHERE schemaname = 'fencewatch'").rowcount:
            connection.execute("DROP SCHEMA fencewatch")


def program(name: str) -> str:
    """Return the path of one of PostgreSQL's client programs. Raises CannotSetUp."""
    if found := shutil.which(name):
        return found
    raise CannotSetUp(
        f"{name} is not on PATH. Install PostgreSQL's client programs, as new as the server and its dumps."
    )


def run(name: str, *arguments: str | Path, password: str | None) -> subprocess.CompletedProcess[str]:
    """Run one of PostgreSQL's client programs, with the password in its environment. Raises CannotSetUp."""
    environment = {**os.environ, **({"PGPASSWORD": password} if password else {})}
    return subprocess.run(
        [program(name), *arguments], env=environment, capture_output=True, text=True, errors="replace", check=False
    )


def _pg_restore(*arguments: str | Path, password: str | None = None) -> str:
    done = run("pg_restore", *arguments, password=password)
    if done.returncode:
        said = done.stderr[max(0, done.stderr.find("pg_restore: error")) :].strip()
        hint = "\nMake that role, and run this again." if 'role "' in said and "does not exist" in said else ""
        raise CannotSetUp(f"nothing was restored. {said[:2000]}{hint}")
    return done.stdout

"""The one-time set-up that an administrator runs in a project's database: checks, roles, passwords and grants."""

import os
import re
import secrets
from collections.abc import Callable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from itertools import cycle
from typing import Any
from urllib.parse import quote, urlencode

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import formats
from fencewatch.workitems.db.guards.preconditions import OLDEST_SERVER, refused_function
from fencewatch.workitems.db.guards.role_script import script as role_script
from fencewatch.workitems.db.guards.role_script import without_passwords
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import plain_passwords, table_grants
from fencewatch.workitems.features.project.description import Project

APPLICATION = "fencewatch setup"  # in pg_stat_activity
VARIABLES = role_names.VARIABLES

ROLES_EXIST = (
    "this database has the roles of Fencewatch already, and their URLs are neither in fencewatch.env nor in the"
    " environment. Bring them back. If they are lost, repeat this with --new-passwords."
)

_ADMINISTRATOR = """
SELECT current_setting('server_version_num')::int / 10000, r.rolsuper, r.rolsuper OR r.rolcreaterole,
       pg_has_role(d.datdba, 'USAGE'), pg_has_role(d.datdba, 'USAGE WITH ADMIN OPTION'),
       quote_ident(pg_get_userbyid(d.datdba)),
       ARRAY(SELECT o.rolname FROM pg_roles o WHERE o.rolname ~ '^fencewatch_' ORDER BY 1)::text[],
       (SELECT pg_get_userbyid(n.nspowner) FROM pg_namespace n WHERE n.nspname = 'fencewatch')::text
  FROM pg_roles r, pg_database d
 WHERE r.rolname = current_user AND d.datname = current_database()
"""

_IS_PREPARED = """
SELECT has_database_privilege(current_database(), 'CREATE')
       AND (SELECT count(*) FROM pg_roles WHERE rolname = ANY (%(roles)s)) = cardinality(%(roles)s::text[])
       AND (%(project)s::text IS NULL OR pg_has_role(%(project)s, 'fencewatch_producer', 'USAGE'))
       -- A dump lacks the search path by which workers find the project's other schemas.
       AND (%(schemas)s::text[] <@ '{public}'
            OR EXISTS (SELECT FROM pg_db_role_setting s JOIN pg_database d ON d.oid = s.setdatabase
                        WHERE d.datname = current_database() AND s.setrole = to_regrole('fencewatch_worker')))
"""


# Once the roles script has run on a server, the attributes and settings of the roles are the DBA's.
_KEEP_ROLES = f"""\
SELECT set_config('fencewatch.keep_roles',
                  (count(*) = {len(role_names.ROLES)} AND EXISTS (SELECT FROM pg_db_role_setting
                                             WHERE setrole = to_regrole('fencewatch_migrator')))::text, false)
  FROM pg_roles
 WHERE rolname = ANY ('{{{",".join(f"fencewatch_{role}" for role in role_names.ROLES)}}}');
"""  # noqa: S608 - constants


class CannotSetUp(FencewatchError):
    """A precondition of `fencewatch setup` is not met, and nothing was changed. The message gives the fix."""


def passwords(known: Mapping[str, str]) -> dict[str, str]:
    """Return a password for each Fencewatch login role: from its DSN in the variables `known`, or a new random one."""
    found = {}
    for role, variable in VARIABLES.items():
        address = conninfo_to_dict(known[variable]) if known.get(variable) else {}
        found[role] = str(address.get("password") or secrets.token_urlsafe(24))
    return found


def addresses(
    connection: Mapping[str, str], of_roles: Mapping[str, str], *, known: Mapping[str, str], prefix: str = ""
) -> dict[str, str]:
    """Return a DSN for each role in `of_roles` (role to password), keyed by the environment variable that holds it.

    The DSNs point to the database in `connection`. If `known` already has a DSN for that database, it is kept, because
    a user may have edited it to bypass the project's connection pooler. The roles' names have `prefix`, or else
    that of the roles in `known`.
    """
    prefix = prefix or role_names.prefix(known)
    rest = {name: value for name, value in connection.items() if name.startswith("ssl")}
    hosts, ports = connection.get("host", ""), connection.get("port", "").split(",")
    if hosts.startswith("/"):  # a socket
        rest["host"], hosts = hosts, ""
    servers = ",".join(map(_server, hosts.split(","), cycle(ports)))  # a single port applies to all hosts
    query = f"?{urlencode(rest, quote_via=quote)}" if rest else ""  # libpq takes no + for a space
    place = f"{servers}/{quote(connection['dbname'], safe='')}{query}"
    new = {
        VARIABLES[role]: f"postgresql://{prefix}_{role}:{quote(password, safe='')}@{place}"
        for role, password in of_roles.items()
    }
    return new | {
        variable: known[variable]
        for variable in new.keys() & known.keys()
        if conninfo_to_dict(known[variable]).get("dbname") == connection["dbname"]
    }


def _server(host: str, port: str) -> str:
    name = quote(host.strip("[]"), safe=":")  # an IPv6 address may end with a zone, such as %eth0
    return (f"[{name}]" if ":" in name else name) + (f":{port}" if port else "")


def statements(project: Project | None, of_roles: Mapping[str, str], *, database: str) -> list[str]:
    """Return SQL that creates Fencewatch's roles and lets `project` enqueue.

    `of_roles` maps each role to its password. The SQL contains only hashes of the passwords.
    """
    producers = table_grants.of_producers(project, database=database) if project else []
    roles = f"{role_names.apply(_KEEP_ROLES)}{role_script(passwords=of_roles)}RESET fencewatch.keep_roles;\n"
    return [roles, table_grants.script(producers)]


def connect(address: str) -> psycopg.Connection[Any]:
    """Open an autocommit connection, with an application_name that tells an upgrade that it is not a running worker."""
    return psycopg.connect(
        address, connect_timeout=5, autocommit=True, application_name=APPLICATION, prepare_threshold=None
    )


def administrator(at: Mapping[str, str]) -> psycopg.Connection[Any]:
    """Connect as the database administrator, with the libpq parameters `at`. Raises CannotSetUp."""
    try:
        return connect(make_conninfo(**at))
    except psycopg.OperationalError as error:
        raise CannotSetUp(f"the administrator cannot connect: {' '.join(str(error).split())}") from None


def become_owner(connection: psycopg.Connection[Any]) -> str:
    """Switch to the role fencewatch_owner for this transaction, and return the SQL that switches back.

    An administrator who is not a superuser is made a member of fencewatch_owner until the returned SQL runs.
    """
    undo = "SET LOCAL ROLE NONE"
    owner = role_names.of("owner")
    if connection.execute("SELECT pg_has_role(%s, 'SET')", [owner]).fetchone() != (True,):
        me = table_grants.quoted(connection.info.user)
        connection.execute(f"GRANT {owner} TO {me} WITH INHERIT FALSE, SET TRUE GRANTED BY {me}".encode())
        undo += f"; REVOKE {owner} FROM {me} GRANTED BY {me}"
    connection.execute(f"SET LOCAL ROLE {owner}".encode())
    return undo


def is_prepared(variables: Mapping[str, str], project: Project | None) -> bool:
    """Return whether all Fencewatch roles can log in and have their privileges, so set-up needs no administrator."""
    try:
        for variable in VARIABLES.values():
            connect(variables[variable]).close()
        with connect(variables[VARIABLES["migrator"]]) as connection:
            connection.execute(f"SET ROLE {role_names.of('owner')}".encode())
            asked = {"roles": [*map(role_names.of, role_names.ROLES)], "project": project.role if project else None}
            asked["schemas"] = project.schemas if project else []
            return connection.execute(role_names.apply(_IS_PREPARED).encode(), asked).fetchone() == (True,)
    except psycopg.Error:
        return False


@contextmanager
def as_owner(connection: psycopg.Connection[Any]) -> Iterator[psycopg.Cursor[Any]]:
    """Yield a cursor of the role fencewatch_owner, in a transaction or savepoint that is rolled back."""
    with connection.transaction(force_rollback=True):
        become_owner(connection)
        yield connection.cursor()


def check(connection: psycopg.Connection[Any], *, knows_passwords: bool, upgrades: bool = False) -> str | None:
    """Raise CannotSetUp unless the administrator on `connection` can set Fencewatch up in this database.

    Existing Fencewatch roles are accepted only with `knows_passwords`. A database of the first release (data format 1)
    is accepted only with `upgrades`. If the administrator is neither a superuser nor the database's owner, return the
    owner's role name, so that the caller can make the administrator a temporary member of that role. Else return None.
    """
    row = connection.execute(role_names.apply(_ADMINISTRATOR).encode()).fetchone()
    assert row is not None
    server, is_superuser, may_make_roles, owns_database, may_own_it, owner, roles, owner_of_schema = row
    who = connection.info.user
    if server < OLDEST_SERVER:
        raise CannotSetUp(f"the server is PostgreSQL {server}, and Fencewatch needs {OLDEST_SERVER} or newer.")
    if not may_make_roles:
        raise CannotSetUp(
            f"the role {who} may not create roles. Name an administrator with --admin-url, or let a DBA run the script"
            " that `fencewatch setup --print` writes."
        )
    if not (is_superuser or owns_database or may_own_it):
        raise CannotSetUp(
            f"the role {who} is not a superuser, and does not own the database {connection.info.dbname}. Let a"
            f" superuser run this first: GRANT {owner} TO {table_grants.quoted(who)};"
        )
    if refused := refused_function(connection):
        raise CannotSetUp(refused)
    if owner_of_schema and not re.fullmatch(r"fencewatch\d*_owner", owner_of_schema):
        raise CannotSetUp(
            f"there is a schema fencewatch already, and it belongs to {owner_of_schema}. Rename it first."
        )
    if not upgrades and (wrong_format := formats.why_not_migrate(connection.cursor())):
        raise CannotSetUp(wrong_format)
    if role_names.of("migrator") in roles and not knows_passwords:
        raise CannotSetUp(ROLES_EXIST)
    return None if is_superuser or owns_database else str(owner)


def commit(
    connection: psycopg.Connection[Any],
    scripts: Sequence[str],
    *,
    as_member_of: str | None,
    passwords: Mapping[str, str],
    before_commit: Callable[[], None] = lambda: None,
) -> list[str]:
    """Run the SQL `scripts` and set Fencewatch's role `passwords` in one transaction. Return the server's notices.

    The administrator on `connection` is temporarily made a member of the role `as_member_of`. If the server rejects
    hashed passwords, they are sent as plain text, or NotPrivate is raised if that would expose them.
    """

    def change(set_passwords: plain_passwords.Setter) -> list[str]:
        with connection.transaction():
            remarks = run(connection, [*map(without_passwords, scripts)], as_member_of=as_member_of, then=set_passwords)
            before_commit()
        return remarks

    of_roles = {role_names.of(role): password for role, password in passwords.items()}
    return plain_passwords.with_passwords(connection, of_roles, change)


def run(
    connection: psycopg.Connection[Any],
    scripts: Sequence[str],
    *,
    as_member_of: str | None,
    then: Callable[[], None] = lambda: None,
) -> list[str]:
    """Run SQL `scripts` in one transaction, as a temporary member of the role `as_member_of`. Return server notices."""
    remarks: list[str] = []
    connection.add_notice_handler(lambda said: remarks.append(str(said.message_primary)))
    me = table_grants.quoted(connection.info.user)
    with connection.transaction():
        if as_member_of:
            connection.execute(f"GRANT {as_member_of} TO {me} WITH INHERIT TRUE GRANTED BY {me}".encode())
        for text in scripts:
            connection.execute(text.encode())
        then()
        if as_member_of:
            connection.execute(f"REVOKE {as_member_of} FROM {me} GRANTED BY {me}".encode())
    return [remark for remark in remarks if not re.search("already|has no password", remark)]


def new_secrets() -> dict[str, str]:
    """Generate the dashboard's secret keys and the bearer token for its metrics endpoint."""
    return {
        "FENCEWATCH_SECRET_KEY": secrets.token_urlsafe(64),
        "FENCEWATCH_CONTEXT_KEY": os.urandom(32).hex(),
        "FENCEWATCH_METRICS_TOKEN": secrets.token_urlsafe(32),
    }

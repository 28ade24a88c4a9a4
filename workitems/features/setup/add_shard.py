"""The logic of `fencewatch shard add`: prepare an empty database and join it to the installation."""

import os
import re
from collections.abc import Callable, Mapping
from typing import Any

import psycopg
from django.core.management import call_command
from django.db import connections
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from fencewatch.workitems.conf import databases, role_names
from fencewatch.workitems.db import poolers
from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.cluster.sharding import joining, metadata_sync
from fencewatch.workitems.features.cluster.shards import MAIN
from fencewatch.workitems.features.project import database_setup, environment_file, role_plan, setup_checks, sign_in
from fencewatch.workitems.features.project.database_setup import CannotSetUp

OTHERS = "FENCEWATCH_OTHER_DATABASES"
_IS_ANOTHER = """
SELECT name <> %s AND (EXISTS (SELECT FROM fencewatch.tenant) OR EXISTS (SELECT FROM fencewatch.auth_user))
  FROM fencewatch.this_database
"""


def role_scripts(name: str) -> list[str]:
    """Return the SQL that creates Fencewatch's roles on a new shard. Raise FencewatchError if `name` is invalid."""
    if name == MAIN or not re.fullmatch(databases.NAME_PATTERN, name):
        raise FencewatchError(
            "a name has up to 30 small letters, digits and hyphens, begins with a letter, and is not main."
        )
    if missing := [variable for variable in database_setup.VARIABLES.values() if not os.environ.get(variable)]:
        raise FencewatchError(
            f"the new database gets the passwords of all roles, but these are missing: {', '.join(missing)}."
        )
    return database_setup.statements(None, database_setup.passwords(os.environ), database="")


def add_shard(
    name: str, *, at: str | None, admin_url: str | None, new_passwords: bool, say: Callable[[str], None]
) -> None:
    """Create Fencewatch's roles and tables in an empty database, and register it as the shard `name`. Idempotent."""
    role_scripts(name)  # checks the name and the variables
    address = _register(name, at, admin_url)
    stored = _with_shard(environment_file.read(), name)
    if stored != environment_file.read():
        environment_file.require_writable()
    _create_roles(name, address, admin_url=admin_url, new_passwords=new_passwords, say=say)
    joining.require_free(name)
    say("Making the tables ...")
    with shards.on_shard(name):
        call_command("migrate", verbosity=0)
    joining.join(name)
    if stored:
        environment_file.write(stored)
    say(
        f"The database {name} is ready. Every host needs this line"
        f"{f', which {environment_file.path()} has now' if stored else ''}:\n\n"
        f'  {OTHERS}="{os.environ[OTHERS]}"\n\n'
        f"Restart the dashboard, workers, keepers and intakes. Then: fencewatch tenant add ID --to {name}"
    )


def _with_shard(stored: dict[str, str], name: str) -> dict[str, str]:
    """Return the variables of fencewatch.env with the shard `name`. Its addresses stay, whatever the environment has."""
    if not stored or name in _shards_in(stored):
        return stored
    return stored | {OTHERS: " ".join(map("=".join, (_shards_in(os.environ) | _shards_in(stored)).items()))}


def _shards_in(variables: Mapping[str, str]) -> dict[str, str]:
    return dict(word.partition("=")[::2] for word in variables.get(OTHERS, "").strip('"').split())


def _create_roles(
    name: str, address: dict[str, Any], *, admin_url: str | None, new_passwords: bool, say: Callable[[str], None]
) -> None:
    """Prepare the roles for the shard `name` at `address`, unless that is done. A refusal changes nothing."""
    place = {"port": "", "hostaddr": "", **address}
    there = {one: make_conninfo(os.environ[one], **place) for one in database_setup.VARIABLES.values()}
    owner_url = there[database_setup.VARIABLES["migrator"]]
    if poolers.is_pooler(owner_url):
        raise FencewatchError(poolers.advice(f"the address of {name}"))
    if database_setup.is_prepared(there, None):
        return
    if not admin_url:
        raise FencewatchError(
            "the roles of Fencewatch cannot use this database. Check its host and name. Then name an administrator with"
            " --admin-url, or let a DBA run the script that --print writes."
        )
    try:
        with psycopg.connect(admin_url, connect_timeout=5, autocommit=True) as connection:
            owner = database_setup.check(connection, knows_passwords=True)
            at = {part: str(value) for part, value in conninfo_to_dict(admin_url).items()}
            if connection.info.dbname != address["dbname"]:
                raise CannotSetUp(f"--admin-url names another database than the address of {name}.")
            # Other hosts may reach the server at another address than this administrator does.
            servers = {sign_in.address(at), sign_in.address(address)}
            refused = sign_in.forecast(there, servers=servers, warn=say).need_passwords
            state = role_plan.read(at, None, owner_url)
            if not new_passwords and any(role_names.of(role) in state.roles for role in refused):
                raise FencewatchError(
                    "this server has the roles of Fencewatch, with other passwords. Another installation may use them."
                    " If none does, repeat this with --new-passwords."
                )
            say(f"Making the roles, as {connection.info.user}. The script grants:")
            say("".join(f"  - {grant}.\n" for grant in role_plan.of_roles_script(address["dbname"])))
            remarks = database_setup.commit(
                connection,
                role_scripts(name),
                as_member_of=owner,
                passwords=role_plan.passwords_to_set(state, refused, there, known=there, may_replace=True),
                before_commit=lambda: _require_free(name, connection),
            )
    except psycopg.ProgrammingError as error:  # libpq would quote the password
        raise FencewatchError(
            f"PostgreSQL refused: {error}" if error.sqlstate else "--admin-url is not a PostgreSQL URL."
        ) from None
    except psycopg.Error as error:
        raise FencewatchError(f"the administrator could not make the roles: {' '.join(str(error).split())}") from None
    for remark in remarks:
        say(f"  note: {remark}")
    if not database_setup.is_prepared(there, None):
        raise FencewatchError("the new roles cannot sign in. Check that --at and --admin-url name the same server.")


def _require_free(name: str, administrator: psycopg.Connection[Any]) -> None:
    """Raise FencewatchError if the database could not join as `name`, while its new roles are still uncommitted."""
    setup_checks.require_migratable(administrator)
    with shards.on_shard(MAIN):
        if metadata_sync.state().is_suspended:
            raise FencewatchError(metadata_sync.about({MAIN: "suspended"}))
        is_in_use = fetch_all("SELECT FROM fencewatch.tenant WHERE lives_in = %s LIMIT 1", [name], using="owner")
    with database_setup.as_owner(administrator) as cursor:
        if cursor.execute("SELECT to_regclass('fencewatch.this_database')").fetchone() == (None,):
            if is_in_use:
                raise FencewatchError(f"tenants live in {name}, but this database is empty. Restore its backup.")
        elif cursor.execute(_IS_ANOTHER, [name]).fetchone() == (True,):
            raise FencewatchError("this database has tenants or users of its own. Name an empty database.")


def _register(name: str, at: str | None, admin_url: str | None) -> dict[str, Any]:
    """Add a shard at the address `at` to this process's environment and Django connections. Return its parameters."""
    known = _shards_in(os.environ)
    if at and known.get(name, at) != at:
        raise FencewatchError(f"{name} is at {known[name]}. Take another name, or change the address in {OTHERS}.")
    address = at or known.get(name) or _address_in(admin_url)
    os.environ[OTHERS] = " ".join(f"{one}={where}" for one, where in (known | {name: address}).items())
    for alias, database in databases.of_all().items():
        connections.settings.setdefault(alias, connections.configure_settings({"default": {}, alias: database})[alias])
    return databases.addresses(OTHERS, "")[name]


def _address_in(admin_url: str | None) -> str:
    """Return `host:port/database` from the URL given as --admin-url, without its credentials and parameters."""
    match = re.fullmatch(r"postgres(?:ql)?://(?:[^/]*@)?([^/@?]+/([^/@?]+))(\?.*)?", admin_url or "")
    if not match or match[2] == "postgres":
        raise FencewatchError("name the new database, as in --admin-url postgresql://postgres:...@db2:5432/fencewatch.")
    return match[1]

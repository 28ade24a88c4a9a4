"""The logic of `fencewatch shard add`: prepare an empty database and join it to the installation."""

import os
import re
from collections.abc import Callable
from typing import Any

import psycopg
from django.core.management import call_command
from django.db import connections
from psycopg.conninfo import make_conninfo

from fencewatch.workitems.cluster.sharding import joining
from fencewatch.workitems.conf import databases
from fencewatch.workitems.db import shards
from fencewatch.workitems.db.shards import MAIN
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.onboarding.project import database_setup, environment_file

OTHERS = "FENCEWATCH_OTHER_DATABASES"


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
    scripts = role_scripts(name)
    address = _register(name, at, admin_url)
    _create_roles(address, scripts, admin_url=admin_url, new_passwords=new_passwords, say=say)
    joining.require_free(name)
    say("Making the tables ...")
    with shards.on_shard(name):
        call_command("migrate", verbosity=0)
    joining.join(name)
    if known := environment_file.read():
        environment_file.write(known | {OTHERS: os.environ[OTHERS]})
    say(
        f"The database {name} is ready. Every host needs this line"
        f"{f', which {environment_file.path()} has now' if known else ''}:\n\n"
        f'  {OTHERS}="{os.environ[OTHERS]}"\n\n'
        f"Restart the dashboard, workers, keepers and intakes. Then: fencewatch tenant add ID --to {name}"
    )


def _create_roles(
    address: dict[str, Any],
    scripts: list[str],
    *,
    admin_url: str | None,
    new_passwords: bool,
    say: Callable[[str], None],
) -> None:
    place = {"port": "", "hostaddr": "", **address}
    there = {name: make_conninfo(os.environ[name], **place) for name in database_setup.VARIABLES.values()}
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
            if not new_passwords and _has_other_roles(connection, there["FENCEWATCH_OWNER_DATABASE_URL"]):
                raise FencewatchError(
                    "this server has the roles of Fencewatch, but ours cannot sign in. Another installation may use"
                    " them. If none does, check pg_hba.conf, and repeat this with --new-passwords."
                )
            say(f"Making the roles, as {connection.info.user} ...")
            passwords = database_setup.passwords(os.environ)
            for remark in database_setup.commit(connection, scripts, as_member_of=owner, passwords=passwords):
                say(f"  note: {remark}")
    except psycopg.ProgrammingError as error:  # libpq would quote the password
        raise FencewatchError(
            f"PostgreSQL refused: {error}" if error.sqlstate else "--admin-url is not a PostgreSQL URL."
        ) from None
    except psycopg.Error as error:
        raise FencewatchError(f"the administrator could not make the roles: {' '.join(str(error).split())}") from None
    if not database_setup.is_prepared(there, None):
        raise FencewatchError(
            "the new roles cannot sign in. Check --at, and let pg_hba.conf accept passwords of the roles fencewatch_*."
        )


def _register(name: str, at: str | None, admin_url: str | None) -> dict[str, Any]:
    """Add a shard at the address `at` to this process's environment and Django connections. Return its parameters."""
    known = dict(word.split("=", 1) for word in os.environ.get(OTHERS, "").strip('"').split())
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


def _has_other_roles(administrator: psycopg.Connection[Any], ours: str) -> bool:
    try:
        psycopg.connect(ours, connect_timeout=5).close()
    except psycopg.OperationalError:
        return bool(administrator.execute("SELECT FROM pg_roles WHERE rolname = 'fencewatch_migrator'").rowcount)
    return False

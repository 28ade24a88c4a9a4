"""Checks that let `fencewatch setup` refuse before its first change, instead of failing halfway."""

import os
import re
from collections.abc import Mapping
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from fencewatch.workitems.conf import databases, role_names
from fencewatch.workitems.db.guards import placeholder, preconditions
from fencewatch.workitems.features.project import database_setup, environment_file
from fencewatch.workitems.features.project.database_setup import VARIABLES, CannotSetUp

_SHUT_OUT = """
SELECT rolname FROM pg_roles
 WHERE rolname IN ('fencewatch_migrator', 'fencewatch_accounts')
   AND (NOT rolcanlogin OR rolconnlimit = 0 OR rolvaliduntil < clock_timestamp())
"""


def require_valid(known: Mapping[str, str]) -> None:
    """Raise CannotSetUp if a URL among the variables of fencewatch.env is malformed."""
    for variable in VARIABLES.values():
        try:
            conninfo_to_dict(known.get(variable, ""))
        except psycopg.ProgrammingError:  # libpq would quote the password
            raise CannotSetUp(f"{variable} in {environment_file.path()} is not a PostgreSQL URL.") from None


def require_usable(variables: Mapping[str, str]) -> None:
    """Export `variables`. Raise ImproperlyConfigured or CannotSetUp if a URL or the context key is unusable."""
    os.environ.update({name: value for name, value in variables.items() if "_PEOPLE_" not in name})
    databases.of_all()
    if not re.fullmatch(r"[0-9a-fA-F]{64}", variables["FENCEWATCH_CONTEXT_KEY"]):
        raise CannotSetUp("FENCEWATCH_CONTEXT_KEY must have 64 hexadecimal digits. Nothing was changed.")


def require_migratable(connection: psycopg.Connection[Any]) -> None:
    """Raise CannotSetUp if the migrations would refuse this database. The connection's role may become the owner."""
    for (role,) in connection.execute(role_names.apply(_SHUT_OUT).encode()):
        raise CannotSetUp(f"set-up needs the role {role}, which may not sign in. Nothing was changed.")
    with database_setup.as_owner(connection) as cursor:
        why = placeholder.UNDONE if placeholder.exists(cursor) else preconditions.why_not_migrate(cursor)
    if why:
        raise CannotSetUp(why)


def require_shards(owner_url: str) -> None:
    """Raise CannotSetUp unless each shard other than `main` answers, has its name, and can be migrated."""
    for name, place in databases.addresses("FENCEWATCH_OTHER_DATABASES", "").items():
        try:
            with database_setup.connect(make_conninfo(owner_url, **{"port": "", "hostaddr": "", **place})) as shard:
                require_migratable(shard)
                with database_setup.as_owner(shard) as cursor:
                    if cursor.execute("SELECT name FROM fencewatch.this_database").fetchall() != [(name,)]:
                        raise CannotSetUp("it was not added under this name.")
        except (psycopg.Error, CannotSetUp) as error:
            why = str(error).partition("\n")[0].removesuffix(" Nothing was changed.").rstrip(".")
            raise CannotSetUp(
                f"the database {name}: {why}. Nothing was changed. Check it, and its address in"
                " FENCEWATCH_OTHER_DATABASES. Meanwhile, `fencewatch migrate` upgrades the others."
            ) from None

"""Checks that run before migrating, because a migration that stops halfway leaves the database unusable."""

import re
from contextlib import suppress
from typing import Any

import psycopg
from django.core.management.base import CommandError
from django.db import DatabaseError, OperationalError, connections

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db import poolers
from fencewatch.workitems.db.guards import formats, sql, versions
from fencewatch.workitems.db.guards.install import ADOPTING, UNADOPTED, awaits_adoption

OLDEST_SERVER = 16
(_FUNCTIONS,) = re.findall(r"DO \$functions\$.*?\$functions\$", sql("db/guards/roles.sql"), re.DOTALL)
ASK_DBA = "`fencewatch roles` prints a script: have a DBA run it in this database, then migrate again."

# Returns one row per missing prerequisite. Check the server version first: the query fails on older servers.
_MISSING = """
SELECT 'the role ' || r FROM unnest(%(roles)s::text[]) r WHERE r NOT IN (SELECT rolname FROM pg_roles)
UNION ALL
SELECT 'the privilege to SET ROLE to ' || r.rolname FROM pg_roles r
 WHERE r.rolname IN ('fencewatch_actions', 'fencewatch_keeping', 'fencewatch_reconciling')
   AND NOT pg_has_role(r.oid, 'SET')
UNION ALL
SELECT 'the privilege to create schemas in this database' WHERE NOT has_database_privilege(current_database(), 'CREATE')
"""


def require(*, using: str) -> None:
    """Raise CommandError if a migration could not finish. The message says what is missing and how to fix it."""
    if using != "owner" or using not in connections.settings:
        raise CommandError(
            "Migrations run as the owner of the tables and under no other role: set FENCEWATCH_OWNER_DATABASE_URL, and"
            " run `fencewatch migrate` without --database."
        )
    try:
        connections[using].ensure_connection()
    except OperationalError as error:
        if poolers.has_refused(error):
            raise CommandError(poolers.advice("FENCEWATCH_OWNER_DATABASE_URL")) from error
        raise CommandError(
            "FENCEWATCH_OWNER_DATABASE_URL does not reach a database that accepts its role. Check that the server runs and"
            f" the role exists: {ASK_DBA}"
        ) from error
    except DatabaseError as error:  # authentication succeeded, but SET ROLE failed
        raise CommandError(
            f"The role of FENCEWATCH_OWNER_DATABASE_URL cannot become {role_names.of('owner')}. {ASK_DBA}"
        ) from error
    with connections[using].cursor() as cursor:
        why = why_not_migrate(cursor)
    if why is not None:
        raise CommandError(why)


def refused_function(connection: psycopg.Connection[Any]) -> str | None:
    """Return an error message if the server refuses a built-in function that Fencewatch needs, else None."""
    try:
        # A role that may not use DO cannot run this check. The caller's next step reports that problem.
        with suppress(psycopg.errors.InsufficientPrivilege), connection.transaction():
            connection.execute(_FUNCTIONS.encode())
    except psycopg.errors.RaiseException as error:
        return f"{error.diag.message_primary}. {error.diag.message_hint}"
    return None


def why_not_migrate(cursor: Any) -> str | None:
    """Return why a migration could not finish, or None. The role of `cursor` must be fencewatch_owner."""
    cursor.execute("SELECT current_setting('server_version_num')::int / 10000, current_setting(%s, true)", [ADOPTING])
    server, adopting = cursor.fetchone()
    if server < OLDEST_SERVER:
        return (
            f"This server is PostgreSQL {server}. Fencewatch needs {OLDEST_SERVER} or newer: upgrade the server first."
        )
    if wrong_format := formats.why_not_migrate(cursor):  # checked first, because the roles script would not help here
        return wrong_format
    cursor.execute(role_names.apply(_MISSING), {"roles": [*map(role_names.of, role_names.ROLES)]})
    if missing := [what for (what,) in cursor.fetchall()]:
        return f"Missing: {', '.join(missing)}. {ASK_DBA}"
    if refused := refused_function(cursor.connection):
        return refused
    return UNADOPTED if adopting != "on" and awaits_adoption(cursor) else versions.why_not_migrate(cursor)

"""Detects whether a database still has the first release's layout (data format 1), before `setup` changes it."""

import os
from collections.abc import Iterable, Mapping
from contextlib import suppress
from typing import Any

import psycopg
from psycopg.conninfo import conninfo_to_dict, make_conninfo

from fencewatch.workitems.conf import databases
from fencewatch.workitems.db.guards import formats
from fencewatch.workitems.features.project import database_setup
from fencewatch.workitems.features.project.database_setup import CannotSetUp

OTHERS = "FENCEWATCH_OTHER_DATABASES"
_REFUSE_FORMAT_1 = """\
DO $format$
BEGIN
    IF EXISTS (SELECT FROM pg_tables
                WHERE (schemaname, tablename, tableowner) = ('public', 'django_migrations', 'fencewatch_owner')) THEN
        RAISE EXCEPTION 'this database has format 1, and this script would replace its passwords'
            USING HINT = 'Set OWNER_DATABASE_URL and its other variables, and repeat `fencewatch setup --print`.';
    END IF;
END
$format$;
"""


def is_format_1(at: Mapping[str, str], *, owners: Iterable[str]) -> bool | None:
    """Return whether the database is of the first release (data format 1), or None if no connection succeeds.

    `at` holds the connection parameters. If that role cannot become fencewatch_owner, the DSNs in `owners` for the same
    database are tried too. Raises UnknownFormat.
    """
    result = None
    for dsn in (
        make_conninfo(**at),
        *(one for one in owners if conninfo_to_dict(one).get("dbname") == at["dbname"]),
    ):
        with suppress(psycopg.OperationalError), database_setup.connect(dsn) as connection:
            result, is_sure = _detect(connection)
            if is_sure:
                break
    return result


def unless_format_1(script: str) -> str:
    """Wrap a set-up script so that it fails, changing nothing, on a database of the first release (data format 1)."""
    return f"BEGIN;\n{_REFUSE_FORMAT_1}\n{script}\nCOMMIT;"


def require_others_known(variables: Mapping[str, str]) -> None:
    """Raise CannotSetUp if another reachable shard has the first release's data format or an unknown one."""
    if OTHERS in variables:
        os.environ[OTHERS] = variables[OTHERS]
    for name, place in databases.addresses(OTHERS, "").items():
        dsn = make_conninfo(variables[database_setup.VARIABLES["migrator"]], **{"port": "", "hostaddr": "", **place})
        try:
            with suppress(psycopg.OperationalError), database_setup.connect(dsn) as connection:
                if _detect(connection)[0]:
                    raise CannotSetUp("It has format 1, so it is not part of this installation. Nothing was changed.")
        except (formats.UnknownFormat, CannotSetUp) as error:
            raise CannotSetUp(f"the database {name}: {error}") from None


def _detect(connection: psycopg.Connection[Any]) -> tuple[bool, bool]:
    """Return two flags: whether the database is of the first release, and whether that answer is reliable.

    It is reliable only if the check could run as the role fencewatch_owner.
    """
    with connection.transaction(force_rollback=True):
        try:
            with connection.transaction():
                database_setup.become_owner(connection)
            is_owner = True
        except psycopg.DatabaseError:  # the role does not exist yet, or this role may not switch to it
            is_owner = False
        return formats.is_format_1(connection.cursor()), is_owner

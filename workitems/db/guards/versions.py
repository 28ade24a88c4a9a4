"""Schema version numbers, which decide what code may run against a database (docs/internals/migrations.md).

A database stores its numbers in the comment on the `fencewatch` schema, which any role can read without taking a lock.
"""

import re
from dataclasses import dataclass
from typing import Any

from django.db import connections

from fencewatch.workitems.db.statements import unpooled_cursor

SCHEMA = 35  # rises with each release that changes a table or the text of an installed SQL file
SERVES_FROM = 1  # the oldest code, by its SCHEMA number, that can run against this schema; never raise it

# All releases parse this text, so its format never changes.
_COMMENT = "Fencewatch schema {}, serves code from {}"
NEWER = "a newer version has upgraded this database. This version works with it, and leaves it as it is."


@dataclass(frozen=True, kw_only=True)
class Version:
    """A database's schema version. Code whose own schema version is below `serves_from` cannot run against it."""

    schema: int
    serves_from: int


def read(cursor: Any) -> Version | None:
    """Return the database's schema version, or None if it is not set up or was restored from a dump without comments."""
    cursor.execute("SELECT obj_description(to_regnamespace('fencewatch'), 'pg_namespace')")
    found = re.fullmatch(_COMMENT.format(r"(\d+)", r"(\d+)"), cursor.fetchone()[0] or "")
    return Version(schema=int(found[1]), serves_from=int(found[2])) if found else None


def write(cursor: Any) -> None:
    """Record this code's schema version in the database."""
    cursor.execute(f"COMMENT ON SCHEMA fencewatch IS '{_COMMENT.format(SCHEMA, SERVES_FROM)}'")


def is_newer(*, using: str = "owner") -> bool:
    """Return whether a newer version of Fencewatch has upgraded this database."""
    with connections[using].cursor() as cursor:
        found = read(cursor)
    return found is not None and found.schema > SCHEMA


def why_not_run(alias: str) -> str | None:
    """Return why this code cannot run against the database, or None."""
    with unpooled_cursor(alias) as cursor:
        return why_not_run_on(cursor)


def why_not_run_on(cursor: Any) -> str | None:
    """Return why this code cannot run against the database of an open cursor, or None."""
    found = read(cursor)
    if found and found.schema < SCHEMA:
        return (
            f"The database has schema {found.schema}, and this version needs {SCHEMA}. Run `fencewatch migrate` with"
            " this version first."
        )
    return _too_old(found)


def why_not_migrate(cursor: Any) -> str | None:
    """Return why this code must not migrate the database now, or None."""
    found = read(cursor)
    if found and found.schema < SERVES_FROM:
        cursor.execute("SELECT EXISTS (SELECT FROM fencewatch.present_workers() WHERE slots > 0)")
        if cursor.fetchone()[0]:
            return (
                f"Workers run with schema {found.schema}, and could not go on with schema {SCHEMA}. Upgrade one release"
                " at a time, or stop all processes of Fencewatch first."
            )
    return _too_old(found)


def _too_old(found: Version | None) -> str | None:
    if found is None or found.serves_from <= SCHEMA:
        return None
    return (
        f"This version was made for schema {SCHEMA}, which is too old for the database's schema {found.schema}. Install"
        " the version of Fencewatch that upgraded the database."
    )

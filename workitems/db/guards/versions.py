"""Versions: which code may run with which schema. docs/internals/migrations.md has the rule.

The numbers of a database stand in the comment of its schema. Every role can read that, and never waits for a lock.
"""

import re
from contextlib import closing
from dataclasses import dataclass
from typing import Any

from django.db import connections

SCHEMA = 6  # rises with each release that changes anything in the database
SERVES_FROM = 1  # code that was made for this schema, or for a later one, can run with ours; it never rises

# Every other release reads this text, so its form never changes.
_COMMENT = "Fencewatch schema {}, serves code from {}"
NEWER = "a newer version has upgraded this database. This version works with it, and leaves it as it is."


@dataclass(frozen=True, kw_only=True)
class Version:
    """The number of a schema, and that of the oldest code that it serves."""

    schema: int
    serves_from: int


def read(cursor: Any) -> Version | None:
    """The version of this database. None: it is not set up, or came from a dump without comments."""
    cursor.execute("SELECT obj_description(to_regnamespace('fencewatch'), 'pg_namespace')")
    found = re.fullmatch(_COMMENT.format(r"(\d+)", r"(\d+)"), cursor.fetchone()[0] or "")
    return Version(schema=int(found[1]), serves_from=int(found[2])) if found else None


def write(cursor: Any) -> None:
    """Note that the database has the schema of this version."""
    cursor.execute(f"COMMENT ON SCHEMA fencewatch IS '{_COMMENT.format(SCHEMA, SERVES_FROM)}'")


def is_newer(*, using: str = "owner") -> bool:
    """Whether a newer version has upgraded this database."""
    with connections[using].cursor() as cursor:
        found = read(cursor)
    return found is not None and found.schema > SCHEMA


def why_not_run(alias: str) -> str | None:
    """Why this code cannot work with a database, or None. Like the check of roles, it starts no pool."""
    connection = connections[alias].copy()
    connection.settings_dict["OPTIONS"].pop("pool", None)
    with closing(connection), connection.cursor() as cursor:
        found = read(cursor)
    if found and found.schema < SCHEMA:
        return (
            f"The database has schema {found.schema}, and this version needs {SCHEMA}. Run `fencewatch migrate` with"
            " this version first."
        )
    return _too_old(found)


def why_not_migrate(cursor: Any) -> str | None:
    """Why this code must not migrate a database now, or None."""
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

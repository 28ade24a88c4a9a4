"""Loads a plain dump of Fencewatch's schema, in the caller's transaction.

psql and pg_restore cannot share a transaction with the making of the roles, rename those, or load into an older major
version. And the embedded ones have no TLS.
"""

import re
from collections.abc import Iterator
from typing import Any

import psycopg

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import restoring

_COPY = re.compile(rb"COPY fencewatch\.\S+ .*FROM stdin;\n")
_END_OF_COPY = b"\\.\n"
# Commands of psql, and the schema, which is made beforehand.
_OMITTED = re.compile(
    r"^(\\(un)?restrict \w+|CREATE SCHEMA fencewatch;|ALTER SCHEMA fencewatch OWNER TO \w+;)$", re.MULTILINE
)
_SETTING = re.compile(r"^SET (\w+) = .*;$", re.MULTILINE)
# What the owner has kept on a table. PostgreSQL 17 added the privilege MAINTAIN, which was every owner's before.
_OWN_GRANT = re.compile(r"^GRANT ([A-Z,]+)( ON TABLE \S+ TO fencewatch\d*_owner;)$", re.MULTILINE)
_OWNERS = ("owner", "actions", "keeping", "reconciling")


def load(connection: psycopg.Connection[Any], lines: Iterator[bytes], *, former: str, profile: str | None) -> None:
    """Load a dump whose roles had the prefix `former`, for the present roles. `profile` is that file's new path."""
    settings = {name for (name,) in connection.execute("SELECT name FROM pg_settings")}
    maintain = ["MAINTAIN"] if connection.info.server_version >= 170_000 else []

    def own_grant(found: re.Match[str]) -> str:
        kept = [privilege for privilege in found[1].split(",") if privilege != "MAINTAIN"]
        return found[0] if kept == ["ALL"] else f"GRANT {','.join(kept + maintain)}{found[2]}"

    def run(statements: list[bytes]) -> None:
        text = _OMITTED.sub("", b"".join(statements).decode())
        text = _SETTING.sub(lambda found: found[0] if found[1] in settings else "", text)  # of a newer major version
        connection.execute(_renamed(_OWN_GRANT.sub(own_grant, text), former).encode())

    # After an error, the savepoint lets the blocks around it end.
    with restoring.loading(connection, [f" {role_names.of(one)}" for one in _OWNERS]), connection.transaction():
        statements: list[bytes] = []
        for line in lines:
            if _COPY.fullmatch(line):
                run(statements)
                statements = []
                _copy(connection, line, lines)
            else:
                statements.append(line)
        run(statements)
        if profile:
            moved = "UPDATE fencewatch.attachment SET names = names || jsonb_build_object('source', %s::text)"
            connection.execute(moved, [profile])


def _copy(connection: psycopg.Connection[Any], statement: bytes, lines: Iterator[bytes]) -> None:
    with connection.cursor().copy(statement) as copy:
        for line in lines:
            if line == _END_OF_COPY:
                return
            copy.write(line)
        raise FencewatchError("the dump ends in the middle of a table. Nothing was restored.")


def _renamed(sql: str, former: str) -> str:
    return role_names.apply(re.sub(rf"\b{former}(?=\\?_)|(?<=\bbeside_){former}\b", role_names.FIRST, sql))

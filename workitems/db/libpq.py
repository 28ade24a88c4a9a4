"""Statements sent straight through libpq, for the few that each job needs.

A cursor takes several times as long as such a short statement, and releases Python's interpreter lock (GIL) at each of
its system calls. Execute wrappers and query logs do not see these statements, and a signal does not interrupt them.
"""

from collections.abc import Sequence
from typing import Any

import psycopg
from psycopg.errors import error_from_result
from psycopg.pq import ConnStatus, ExecStatus


def run(session: psycopg.Connection[Any], sql: str, values: Sequence[str] = ()) -> list[str | None]:
    """Run a statement with the parameters $1, $2…, or several without any. Return the first row of the last, as text.

    This begins no transaction. Raises: psycopg.Error.
    """
    pgconn, encoded = session.pgconn, [value.encode() for value in values]  # Django's connections always use UTF-8
    result = pgconn.exec_params(sql.encode(), encoded) if values else pgconn.exec_(sql.encode())
    if result.status not in (ExecStatus.TUPLES_OK, ExecStatus.COMMAND_OK):
        error = error_from_result(result)
        raise psycopg.OperationalError(str(error)) if pgconn.status == ConnStatus.BAD else error
    row = [result.get_value(0, column) for column in range(result.nfields)] if result.ntuples else []
    return [None if value is None else value.decode() for value in row]


def begin(session: psycopg.Connection[Any]) -> None:
    """Begin the transaction that psycopg would begin before its next statement."""
    words = ["BEGIN"]
    if session.isolation_level is not None:
        words.append(f"ISOLATION LEVEL {session.isolation_level.name.replace('_', ' ')}")
    if session.read_only is not None:
        words.append("READ ONLY" if session.read_only else "READ WRITE")
    if session.deferrable is not None:
        words.append("DEFERRABLE" if session.deferrable else "NOT DEFERRABLE")
    run(session, " ".join(words))

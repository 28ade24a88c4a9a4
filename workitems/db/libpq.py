"""Statements sent straight through libpq, for the few that each job needs.

A cursor takes several times as long as such a short statement, and releases Python's interpreter lock (GIL) at each of
its system calls. Execute wrappers and query logs do not see these statements.
"""

import ctypes
import select
import sys
from collections.abc import Callable, Sequence
from functools import cache
from itertools import count
from typing import Any

import psycopg
from psycopg.errors import error_from_result
from psycopg.pq import ConnStatus, ExecStatus
from psycopg.pq.abc import PGconn, PGresult

type Statement = tuple[str, Sequence[str]]  # with the values of its parameters $1, $2…
type Row = list[str | None]

_OK = (ExecStatus.TUPLES_OK, ExecStatus.COMMAND_OK)
_numbers = count()


def run(session: psycopg.Connection[Any], sql: str, values: Sequence[str] = ()) -> Row:
    """Run a statement with the parameters $1, $2…, or several without any. Return the first row of the last, as text.

    This begins no transaction, and a signal does not interrupt it. Raises: psycopg.Error.
    """
    pgconn, encoded = session.pgconn, [value.encode() for value in values]  # Django's connections always use UTF-8
    return _first_row(pgconn, pgconn.exec_params(sql.encode(), encoded) if values else pgconn.exec_(sql.encode()))


def run_all(session: psycopg.Connection[Any], statements: Sequence[Statement]) -> list[Row]:
    """Run statements in one round trip, and return the first row of each. After an error the server skips the rest.

    Raises: psycopg.Error. If the round trip itself fails or is interrupted, the session is closed.
    """
    pgconn, names = session.pgconn, _prepared_names(session)
    results: list[PGresult] = []
    new: dict[int, tuple[str, bytes]] = {}  # the statements that are being prepared, by the position of that result
    try:
        pgconn.enter_pipeline_mode()
        for position, (sql, values) in enumerate(statements):
            encoded = [value.encode() for value in values]
            if names is None or not values:
                pgconn.send_query_params(sql.encode(), encoded)
                continue
            if (name := names.get(sql)) is None:
                name = b"fencewatch_%d" % next(_numbers)
                new[position + len(new)] = sql, name
                pgconn.send_prepare(name, sql.encode())
            pgconn.send_query_prepared(name, encoded)
        _send_pipeline(pgconn)
        _receive(pgconn, results)
        pgconn.exit_pipeline_mode()
    except BaseException as error:
        pgconn.finish()
        # An error from the server says more than libpq's "connection lost".
        if not isinstance(error, psycopg.Error) or all(result.status in _OK for result in results):
            raise
    if names is not None and new:
        names.update(new[at] for at, result in enumerate(results) if at in new and result.status in _OK)
    rows = [_first_row(pgconn, result) for result in results]
    return [row for at, row in enumerate(rows) if at not in new]


def begin_statement(session: psycopg.Connection[Any]) -> str:
    """Return the statement with which psycopg would begin a transaction."""
    words = ["BEGIN"]
    if session.isolation_level is not None:
        words.append(f"ISOLATION LEVEL {session.isolation_level.name.replace('_', ' ')}")
    if session.read_only is not None:
        words.append("READ ONLY" if session.read_only else "READ WRITE")
    if session.deferrable is not None:
        words.append("DEFERRABLE" if session.deferrable else "NOT DEFERRABLE")
    return " ".join(words)


def _prepared_names(session: psycopg.Connection[Any]) -> dict[object, bytes] | None:
    """Return psycopg's own record of a session's prepared statements, or None if it prepares none there.

    At a rollback psycopg deallocates all statements and empties this record, so a separate one would go stale.
    """
    return None if session.prepare_threshold is None else getattr(getattr(session, "_prepared", None), "_names", None)


def _send_pipeline(pgconn: PGconn) -> None:
    """End a pipeline and send it, if possible without the GIL.

    psycopg's C code keeps the GIL during this call. A server on the same machine often gets the caller's core at that
    moment, and all other threads would stand still until it has answered.
    """
    sync, address = _pipeline_sync(), getattr(pgconn, "pgconn_ptr", None)
    if sync is None or address is None:
        pgconn.pipeline_sync()
    elif sync(address) != 1:
        raise psycopg.OperationalError(f"failed to send a pipeline: {pgconn.get_error_message()}")


@cache
def _pipeline_sync() -> Callable[[int], int] | None:
    """Return PQpipelineSync of the libpq that psycopg's C code is linked to, or None."""
    try:
        function = ctypes.CDLL(sys.modules[psycopg.pq.PGconn.__module__].__file__ or "-").PQpipelineSync
    except (OSError, AttributeError):  # such as psycopg's pure Python implementation, which releases the GIL
        return None
    function.argtypes = [ctypes.c_void_p]
    return function


def _receive(pgconn: PGconn, results: list[PGresult]) -> None:
    """Send the rest of a pipeline, and append the result of each of its statements to `results`."""
    poll = select.poll()
    poll.register(pgconn.socket, select.POLLIN | select.POLLOUT)
    while pgconn.flush():
        poll.poll()
        pgconn.consume_input()
    poll.modify(pgconn.socket, select.POLLIN)
    poll.poll()
    pgconn.consume_input()
    while True:
        while pgconn.is_busy():
            poll.poll()
            pgconn.consume_input()
        result = pgconn.get_result()
        if result is None:
            raise psycopg.OperationalError("the connection is lost")
        if result.status == ExecStatus.PIPELINE_SYNC:
            return
        results.append(result)
        pgconn.get_result()  # None, which ends each statement


def _first_row(pgconn: PGconn, result: PGresult) -> Row:
    if result.status not in _OK:
        error = error_from_result(result)
        raise psycopg.OperationalError(str(error)) if pgconn.status == ConnStatus.BAD else error
    row = [result.get_value(0, column) for column in range(result.nfields)] if result.ntuples else []
    return [None if value is None else value.decode() for value in row]

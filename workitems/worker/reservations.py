"""Connections that are reserved for a job, and go to whichever of its threads first needs one.

If the job's first thread kept its reservation, jobs that query in another thread would use up a pool or a role's limit,
and then all wait for a second connection.
"""

from collections.abc import Callable
from threading import Lock
from typing import Any

import psycopg

from fencewatch.workitems.jobs.job_connections import has_input

_reserved: dict[tuple[object, str], tuple[Any, Any]] = {}  # by job and alias: psycopg's connection, and Django's
_lock = Lock()


def reserve(job: object, connection: Any) -> None:
    """Move the session of a Django connection to PostgreSQL that was just opened into a reservation for `job`."""
    if isinstance(connection.connection, psycopg.Connection) and not connection.in_atomic_block:
        with _lock:
            _reserved[job, connection.alias], connection.connection = (connection.connection, connection), None


def offer(job: object, alias: str, session: psycopg.Connection[Any]) -> None:
    """Reserve a session that belongs to no Django connection for `job`."""
    with _lock:
        _reserved[job, alias] = session, None


def use(job: object | None, connection: Any, connect: Callable[[], None]) -> bool:
    """Open `connection`, whose own method is `connect`, with the session reserved for `job`. Return False without one.

    A thread that a job has started may not know its job. It takes the oldest reservation.
    """
    with _lock:
        key = next((key for key in _reserved if key[1] == connection.alias and job in (key[0], None)), None)
        if key is None:
            return False
        session, opener = _reserved.pop(key)
    if has_input(session):
        session.close()
        _give_back(session)
        return False
    if opener is connection:  # it has set the session up already
        connection.connection = session
        return True
    connection.get_new_connection = lambda _: session
    try:
        connect()
    finally:
        del connection.get_new_connection
        if connection.connection is not session:
            _give_back(session)
    return True


def cancel(job: object) -> None:
    """Close the connections that `job` has not used, or return them to their pools."""
    if not _reserved:
        return
    with _lock:
        sessions = [_reserved.pop(key)[0] for key in list(_reserved) if key[0] is job]
    for session in sessions:
        _give_back(session)


def _give_back(session: Any) -> None:
    if pool := getattr(session, "_pool", None):
        pool.putconn(session)
    else:
        session.close()

"""Connections of Django's pool that are reserved for a job, and go to whichever of its threads first needs one.

If the job's first thread kept its reservation, jobs that query in another thread would use up the pool and then all
wait for a second connection.
"""

from collections.abc import Callable
from threading import Lock
from typing import Any

_reserved: dict[tuple[object, str], Any] = {}  # psycopg's connections, by job and alias
_lock = Lock()


def reserve(job: object, connection: Any) -> None:
    """Move the session of an open Django connection into a reservation for `job`, if it came from a pool."""
    if getattr(connection, "pool", None) and not connection.in_atomic_block:
        with _lock:
            _reserved[job, connection.alias], connection.connection = connection.connection, None


def use(job: object | None, connection: Any, connect: Callable[[], None]) -> bool:
    """Let Django's `connect` open `connection` with the session reserved for `job`. Return False if there is none.

    A thread that a job has started may not know its job. It takes the oldest reservation.
    """
    with _lock:
        key = next((key for key in _reserved if key[1] == connection.alias and job in (key[0], None)), None)
        if key is None:
            return False
        session = _reserved.pop(key)
    connection.get_new_connection = lambda _: session
    try:
        connect()
    finally:
        del connection.get_new_connection
        if connection.connection is not session:
            _give_back(session)
    return True


def cancel(job: object) -> None:
    """Return the connections that `job` has not used to their pools."""
    if not _reserved:
        return
    with _lock:
        sessions = [_reserved.pop(key) for key in list(_reserved) if key[0] is job]
    for session in sessions:
        _give_back(session)


def _give_back(session: Any) -> None:
    session._pool.putconn(session)

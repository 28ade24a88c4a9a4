"""Database sessions that a busy worker's thread hands from one `def` job to the next, although CONN_MAX_AGE is 0.

Connecting costs several times as much as all else in a short job. The next job gets a session that has been reset,
inside a new Django connection. A session that a reset cannot make like a new one is closed, as the setting asks.
"""

import os
import time
from contextlib import suppress
from dataclasses import dataclass
from threading import local
from typing import Any

import psycopg
from django.db import Error

from fencewatch.workitems.conf.databases import NAME_KEY
from fencewatch.workitems.db import libpq
from fencewatch.workitems.jobs import fresh_thread, job_connections, sessions
from fencewatch.workitems.worker import reservations

IDLE_SECONDS = 1.0  # then a thread closes its spare sessions


@dataclass(slots=True)
class _Spare:
    session: psycopg.Connection[Any]
    parameters: dict[str, Any]  # with which it was opened
    state: tuple[object, ...]
    ends_at: float
    is_direct: bool = False  # it is known that no pooler is in between


class _OfThread(local):
    def __init__(self) -> None:
        self.kept: dict[str, _Spare] = {}  # by alias
        self.in_use: dict[Any, _Spare] = {}  # by Django's connection


_thread = fresh_thread.inherited(_OfThread())
_forks = 0


def connect(job: object, connection: Any) -> None:
    """Open a Django connection for `job`, with this thread's spare session if it has one. Call `keep` after the job."""
    settings = connection.settings_dict
    # Another backend may set up its sessions in ways that cannot be repeated.
    is_plain = settings["ENGINE"] == "django.db.backends.postgresql" and settings["AUTOCOMMIT"]
    if not is_plain or settings["CONN_MAX_AGE"] != 0 or NAME_KEY in settings or connection.pool:
        connection.ensure_connection()
        return
    parameters, spare = connection.get_connection_params(), _thread.kept.get(connection.alias)
    if spare is not None and spare.parameters == parameters and spare.state == _state(spare.session):
        reservations.offer(job, connection.alias, _thread.kept.pop(connection.alias).session)
    connection.ensure_connection()
    session = connection.connection
    if not isinstance(session, psycopg.Connection):
        return
    if spare is None or spare.session is not session:
        spare = _Spare(session, parameters, _state(session), time.monotonic() + sessions.KEEP_SECONDS)
    _thread.in_use[connection], connection.close_at = spare, None


def keep(*, is_wanted: bool) -> None:
    """Take the sessions from the connections that `connect` has opened. Reset and keep them, or close them."""
    while _thread.in_use:
        connection, spare = _thread.in_use.popitem()
        if connection.connection is not spare.session:  # it is closed, or went to another thread of the job
            continue
        if is_wanted and _is_like_new(connection, spare):
            _thread.kept[connection.alias], connection.connection = spare, None
        else:
            spare.session.close()
            with suppress(Error):
                connection.close()
        job_connections.forget(connection)  # the job may have left values on it


def has_any() -> bool:
    """Return whether this thread has a spare session."""
    return bool(_thread.kept)


def close(alias: str | None = None) -> None:
    """Close this thread's spare session for `alias`, or all of them."""
    for name in [name for name in _thread.kept if alias in (name, None)]:
        _thread.kept.pop(name).session.close()


def _is_like_new(connection: Any, spare: _Spare) -> bool:
    """Reset a session if that makes it like a new one, and return whether it did."""
    session = spare.session
    if time.monotonic() >= spare.ends_at or spare.state != _state(session) or job_connections.has_residue(connection):
        return False
    try:
        # A pooler makes up its own process id. Behind one, the reset could reach another client's session.
        if not spare.is_direct and libpq.run(session, "SELECT pg_backend_pid()") != [str(session.info.backend_pid)]:
            return False
        spare.is_direct = True
        sessions.clear(connection)
    except psycopg.Error:
        return False
    return True


def _state(session: psycopg.Connection[Any]) -> tuple[object, ...]:
    """Return what a reset does not restore. After a fork, the child process shares the session's socket."""
    modes = session.autocommit, session.isolation_level, session.read_only, session.deferrable
    return *modes, session.pgconn.transaction_status, session.cursor_factory, session.row_factory, _forks


def _count_fork() -> None:
    global _forks
    _forks += 1


os.register_at_fork(before=_count_fork)

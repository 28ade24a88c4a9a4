"""The session settings of Fencewatch's connections, and the proof that a connection has a session of its own.

A statement applies the settings after connecting, because a pooler refuses or drops them as startup options. They are
never applied to a session that a pooler shares between clients, as PgBouncer does in transaction and statement mode.
"""

import json
import select
import time
from collections.abc import Mapping
from datetime import UTC
from typing import Any
from weakref import WeakSet

import psycopg

SESSION_KEY = "fencewatch_session"  # under which a DATABASES entry holds its session settings
MAY_SHARE_KEY = "fencewatch_may_share"  # if true there, the connection also works without them
NO_SESSION = "a pooler shares this connection's session with other clients"
END_SECONDS = 10.0  # the wait for a pooler to pass on the end of a session

# A pooler makes up the process id that its client is told. With a null id, this applies the settings in any case.
_APPLY = """
SELECT set_config(key, value, false) FROM json_each_text(%s::text::json) WHERE coalesce(pg_backend_pid() = %s::int, true)
"""
_keeps_sessions: dict[
    tuple[str, ...], bool
] = {}  # by a pooler's address and the role, since each may have its own mode
_prepared: WeakSet[Any] = WeakSet()  # a worker hands a session on from job to job


def apply_settings(connection: Any, **ignored: Any) -> None:
    """Give a new Django connection the session settings of its DATABASES entry. This receives `connection_created`.

    Raises: django.db.OperationalError with the message NO_SESSION, if a pooler shares the session.
    """
    entry, raw = connection.settings_dict, connection.connection
    if not (session := entry.get(SESSION_KEY)):
        return
    if session.get("TimeZone") == "UTC":
        connection.timezone = UTC  # Django then returns aware times, also without USE_TZ
    if raw in _prepared:
        return
    try:
        with connection.wrap_database_errors:
            if not raw.execute(_APPLY, [json.dumps(session), raw.info.backend_pid], prepare=False).rowcount:
                _apply_behind_pooler(connection, session)
    except BaseException:
        raw.close()  # no statement may run without the settings
        connection.close()
        raise
    _prepared.add(raw)


def _apply_behind_pooler(connection: Any, session: Mapping[str, str]) -> None:
    place = tuple(str(connection.settings_dict[part]) for part in ("HOST", "PORT", "NAME", "USER"))
    if place not in _keeps_sessions:
        _keeps_sessions[place] = keeps_sessions(connection.get_connection_params())
    if _keeps_sessions[place]:
        connection.connection.execute(_APPLY, [json.dumps(session), None], prepare=False)
    elif not connection.settings_dict[MAY_SHARE_KEY]:
        raise psycopg.OperationalError(NO_SESSION)


def is_direct(connection: psycopg.Connection[Any]) -> bool:
    """Return whether a connection reaches PostgreSQL without a pooler. A plain TCP proxy is none."""
    return _process_id(connection) == connection.info.backend_pid


def keeps_sessions(parameters: Mapping[str, Any]) -> bool:
    """Return whether each connection with these parameters has one session to itself. Raises psycopg.OperationalError.

    Equal process ids prove nothing, because a busy pooler may hand out the same session by chance. The proof is that
    the connection ends with its session: a pooler that shares sessions only drops a dead one from its pool.
    """
    parameters = {**parameters, "autocommit": True, "prepare_threshold": None}
    with psycopg.connect(**parameters) as connection:
        if is_direct(connection):
            return True
        # This finds nearly every shared session, so that the proof ends none that another client is about to use.
        with psycopg.connect(**parameters) as other:
            first, again, of_other = _process_id(connection), _process_id(connection), _process_id(other)
        return first == again != of_other and _ends_with_its_session(connection)


def _process_id(connection: psycopg.Connection[Any]) -> int:
    return int(connection.execute("SELECT pg_backend_pid()").fetchall()[0][0])


def _ends_with_its_session(connection: psycopg.Connection[Any]) -> bool:
    """Let the server end the session, and return whether the connection is then closed, without sending anything."""
    connection.execute("SET idle_session_timeout = '50ms'")
    until, poll = time.monotonic() + END_SECONDS, select.poll()
    poll.register(connection, select.POLLIN)
    try:
        while poll.poll(max(until - time.monotonic(), 0) * 1_000):
            connection.pgconn.consume_input()
    except psycopg.OperationalError:
        return True
    return False

"""The database connections of a thread that runs job code: renewed before each job, and discarded if it changed them."""

import asyncio
import re
import select
from collections.abc import Callable, Iterator, MutableMapping, Sequence
from contextlib import suppress
from contextvars import Context
from functools import cache
from threading import get_ident, local
from typing import Any

import psycopg
from django.db import Error, connections
from django.db.backends.base.base import BaseDatabaseWrapper
from django.db.backends.signals import connection_created
from psycopg.pq import TransactionStatus

from fencewatch.workitems.conf.databases import NAME_KEY

# Statements, in lower case, whose effect outlasts their transaction and would meet the connection's next job.
_CHANGES_SESSION = re.compile(
    r"(?:^|;)\s*(?:(?:set|reset)\s+(?!local\b|transaction\b|constraints\b)|listen\b|create\s+temp)"
    r"|advisory_lock"
    r"|set_config\s*\((?!(?:[^()]|\([^()]*\))*,\s*true\s*\))"
)
# A session never forgets a custom setting such as app.tenant: after a reset it is empty, and in a new session null.
_DEFINES_SETTING = re.compile(r"""(^|;)\s*set\s+(\w+\s+)?"?\w+"?\.|set_config\s*\(\s*(?!'\w+')""")
_IN_TRANSACTION = (TransactionStatus.INTRANS, TransactionStatus.INERROR)


class _OfThread(local):
    used: list[BaseDatabaseWrapper] | None = None  # None: ask Django again, which is slow


_thread = _OfThread()


class _ByAlias(MutableMapping[str, BaseDatabaseWrapper]):
    """The connection objects that Django has made for the calling code."""

    def __getitem__(self, alias: str) -> BaseDatabaseWrapper:
        if not hasattr(connections._connections, alias):  # type: ignore[attr-defined]
            raise KeyError(alias)
        return connections[alias]

    def __setitem__(self, alias: str, connection: BaseDatabaseWrapper) -> None:
        connections[alias] = connection

    def __delitem__(self, alias: str) -> None:
        del connections[alias]

    def __iter__(self) -> Iterator[str]:
        return (alias for alias in connections if alias in self)

    def __len__(self) -> int:
        return sum(1 for _ in self)


def by_alias() -> MutableMapping[str, BaseDatabaseWrapper]:
    """Return the connection objects that Django has made for this thread. A change to the mapping applies to Django.

    Where possible this is asgiref's own dictionary, because each access to `connections` raises and catches an exception.
    """
    storage = getattr(connections._connections, "_storage", None)  # type: ignore[attr-defined]
    if type(storage) is local and asyncio._get_running_loop() is None and "cvar" not in vars(storage):
        return vars(storage)
    return _ByAlias()


def initialized() -> list[BaseDatabaseWrapper]:
    """Return what `connections.all(initialized_only=True)` does, faster. Aliases outside DATABASES are left out."""
    configured = connections.settings
    return [connection for alias, connection in by_alias().items() if alias in configured]


def changes_session(sql: object) -> bool:
    """Return whether a statement looks as if its effect on the session outlasts its transaction."""
    return _finds(_CHANGES_SESSION, sql)


def defines_setting(sql: object) -> bool:
    """Return whether a statement looks as if it sets a custom setting, even for one transaction."""
    return _finds(_DEFINES_SETTING, sql)


def _finds(pattern: re.Pattern[str], sql: object) -> bool:
    text = str(sql).lower()
    if ";" in text or "set_config" in text or "advisory_lock" in text:
        return bool(pattern.search(text))
    return bool(pattern.match(text))  # searching takes far longer, and could find nothing after the start


class _SessionWatch:
    """An execute wrapper that notices statements which change their connection's session."""

    is_changed = has_residue = False

    def __call__(self, execute: Callable[..., Any], sql: object, *rest: Any) -> Any:
        if not self.is_changed and changes_session(sql):
            self.is_changed = True
        if not self.has_residue and defines_setting(sql):
            self.has_residue = True
        return execute(sql, *rest)


def has_residue(connection: BaseDatabaseWrapper) -> bool:
    """Return whether the last job on a project's connection has defined a custom setting, which no reset removes."""
    return any(isinstance(one, _SessionWatch) and one.has_residue for one in connection.execute_wrappers)


def check_before_use() -> None:
    """Turn CONN_HEALTH_CHECKS on for all databases of this process. Call this when a worker starts.

    A dead connection costs a view one error page, but would make a job's outcome unknown.
    """
    for database in connections.settings.values():
        database["CONN_HEALTH_CHECKS"] = True
    for connection in connections.all(initialized_only=True):
        connection.health_check_enabled = True  # type: ignore[attr-defined]


def used() -> list[BaseDatabaseWrapper]:
    """Return Django's connection objects of this thread, at least those that have ever connected."""
    if _thread.used is None:
        _watch_new_connections()
        _thread.used = initialized()
    return _thread.used


def worth_keeping() -> list[BaseDatabaseWrapper]:
    """Return this thread's connection objects, but not the project's closed ones, on which a job may have left values."""
    return [one for one in initialized() if one.connection is not None or NAME_KEY in one.settings_dict]


def adopt(given: Sequence[BaseDatabaseWrapper], *, instead_of: Sequence[BaseDatabaseWrapper] = ()) -> None:
    """Make another thread's connections this thread's. The other thread must not use them meanwhile."""
    made = by_alias()
    for connection in instead_of:
        if connection not in given:
            del made[connection.alias]
    for connection in given:
        connection._thread_ident = get_ident()  # type: ignore[attr-defined]
        if connection not in instead_of:
            made[connection.alias] = connection
    _thread.used = list(given)


def forget(connection: BaseDatabaseWrapper) -> None:
    """Remove a closed connection from this thread, so that Django makes a new object for its alias."""
    adopt([one for one in used() if one is not connection], instead_of=used())


def in_empty_context[T](function: Callable[..., T], *arguments: Any) -> T:
    """Call `function` in an empty `contextvars.Context`, with this thread's connections."""
    context = Context()
    if asyncio._get_running_loop() is None:
        return context.run(function, *arguments)
    # In a thread with a running event loop, such as a notebook's, Django stores the connections in the context.
    context.run(adopt, connections.all(initialized_only=True))
    try:
        return context.run(function, *arguments)
    finally:
        adopt(context.run(connections.all, initialized_only=True), instead_of=connections.all(initialized_only=True))


def close_if_ended(connection: BaseDatabaseWrapper) -> None:
    """Close an idle connection if its server has ended the session. A sound connection costs no round trip."""
    if connection.connection is not None and not _is_quiet(connection) and not connection.is_usable():
        connection.close()


def renew(*, is_fenced: bool = False) -> None:
    """Close this thread's connections that are broken or too old. Django checks the others at their first use.

    `is_fenced` says that the next job is of target A.
    """
    for connection in used():
        if not connection.force_debug_cursor:
            connection.queries_log.clear()
        if connection.connection is None:
            continue
        if not is_fenced and connection.settings_dict["CONN_MAX_AGE"] == 0 and NAME_KEY not in connection.settings_dict:
            connection.close_at = 0  # it was kept for jobs of target A, which reset their session
        with suppress(Error):
            connection.close_if_unusable_or_obsolete()
        _watch(connection)
        if is_fenced and _is_quiet(connection):  # saves a round trip; such a job is simply retried if this was wrong
            connection.health_check_done = True  # type: ignore[attr-defined]


def discard_changed() -> list[str]:
    """Discard this thread's connections on which a job left a transaction open or changed the session.

    Return the aliases of those on which uncommitted writes were lost.
    """
    rolled_back = []
    for connection in used():
        if connection.connection is None and not connection.in_atomic_block:
            continue
        is_open = connection.in_atomic_block or _status(connection) in _IN_TRANSACTION
        if is_open and _has_written(connection):
            rolled_back.append(connection.alias)
        if is_open or any(getattr(one, "is_changed", False) for one in connection.execute_wrappers):
            _discard(connection)
    return rolled_back


def close() -> None:
    """Close all connections of this thread. Only those that a job has not changed go back to Django's pool."""
    discard_changed()
    for connection in used():
        with suppress(Error):
            connection.close()


def _status(connection: BaseDatabaseWrapper) -> int | None:
    raw = connection.connection
    return raw.pgconn.transaction_status if isinstance(raw, psycopg.Connection) else None


def _is_quiet(connection: BaseDatabaseWrapper) -> bool:
    return _status(connection) == TransactionStatus.IDLE and not has_input(connection.connection)


def has_input(session: psycopg.Connection[Any]) -> bool:
    """Return whether an idle PostgreSQL session has something to read. A server that ends a session says so."""
    poll = select.poll()
    poll.register(session, select.POLLIN)
    return bool(poll.poll(0))


def _has_written(connection: BaseDatabaseWrapper) -> bool:
    """Return whether the open transaction of `connection` may have written."""
    if _status(connection) == TransactionStatus.IDLE:
        return False
    if _status(connection) == TransactionStatus.INTRANS:
        with suppress(psycopg.Error):
            return bool(connection.connection.execute("SELECT pg_current_xact_id_if_assigned()").fetchone()[0])
    return True


def end_session(connection: BaseDatabaseWrapper) -> None:
    """Close a connection for good, even if it belongs to a pool. Raise no database error."""
    if _status(connection) is not None:
        connection.connection.close()  # otherwise Django's pool would hand the session on
    with suppress(Error):
        connection.close()


def _discard(connection: BaseDatabaseWrapper) -> None:
    end_session(connection)
    del connections[connection.alias]  # Django's object has state too, such as its open atomic blocks
    _thread.used = None


@cache
def _watch_new_connections() -> None:
    # Connected at the first job, so that it runs after the project's receivers and does not count their settings.
    connection_created.connect(_on_connect)


def _on_connect(connection: BaseDatabaseWrapper, **_: Any) -> None:
    if connection not in (_thread.used or ()):
        _thread.used = None
    _watch(connection)


def _watch(connection: BaseDatabaseWrapper) -> None:
    """Take the present session of a project's connection as its normal state, and watch for changes."""
    if NAME_KEY in connection.settings_dict:
        return
    for wrapper in connection.execute_wrappers:
        if isinstance(wrapper, _SessionWatch):
            wrapper.is_changed = wrapper.has_residue = False
            return
    connection.execute_wrappers.insert(0, _SessionWatch())  # `execute_wrapper` blocks remove the last one

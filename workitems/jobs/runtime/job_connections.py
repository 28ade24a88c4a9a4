"""Django's connections in job code: each waits for the worker's budget, and borrows its session from the pool.

Django has no hook before it connects or closes, and a subclass of its backend would be another sender of
`connection_created`. So `_Managed` replaces five public attributes of each connection object. No other module does.
"""

import asyncio
import logging
import re
import time
from collections import Counter
from collections.abc import Callable, Iterable, Iterator
from contextlib import nullcontext, suppress
from functools import cache
from itertools import count
from threading import Lock, Thread, current_thread
from typing import Any
from weakref import WeakSet

import psycopg
from django.db import Error, OperationalError, connections
from psycopg.pq import TransactionStatus

from fencewatch.workitems.conf.databases import NAME_KEY
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.jobs.runtime.run import Run, current_run
from fencewatch.workitems.jobs.runtime.session_changes import Changes, is_job_code
from fencewatch.workitems.jobs.runtime.sessions import Session, is_quiet, pool

log = logging.getLogger(__name__)

WAIT_SECONDS = 60.0  # for a server that refuses a job which has started
RETRY_SECONDS = (0.1, 1.0)  # the shortest and longest pause between two tries to connect
# A refused connection has no SQLSTATE. These are the words of PostgreSQL, PgBouncer and psycopg's pool.
_IS_FULL = re.compile("too many (clients|connections)|connection slots|no more connections|couldn't get a connection")
_IN_TRANSACTION = (TransactionStatus.INTRANS, TransactionStatus.INERROR)

# Sessions that were opened before their job began. Whichever of the job's threads first needs one gets it.
_reserved: dict[tuple[Run, str], Session] = {}
_reserving = Lock()
_in_use: dict[_Managed, Thread] = {}
_warned_at: dict[str, float] = {}


class _Driver:
    """A database driver's module with another `connect`."""

    def __init__(self, module: Any, connect: Callable[..., Any]) -> None:
        self._module, self.connect = module, connect

    def __getattr__(self, name: str) -> Any:
        return getattr(self._module, name)


class _Managed(Changes):
    """The worker's part in one of Django's connection objects. It changes nothing while no worker runs."""

    def __init__(self, connection: Any) -> None:
        self.connection, self.is_of_project = connection, NAME_KEY not in connection.settings_dict
        super().__init__(reads_all=self.is_of_project or current_run.get() is not None)
        self.session: Session | None = None
        self._offered: Session | None = None  # to the driver
        self._opened: list[Session] | None = None  # by the driver, during `open`
        self._cursors: WeakSet[Any] = WeakSet()  # of the session
        self._connect, self._get_new, self._close = connection.connect, connection.get_new_connection, connection.close
        connection.connect, connection.get_new_connection, connection.close = self.connect, self.get_new, self.close
        if connection.vendor == "postgresql":  # beneath the backend, so that it sets a reused session up as a new one
            self._driver, self._create_cursor = connection.Database, connection.create_cursor
            connection.create_cursor = self.create_cursor
            connection.Database = _Driver(self._driver, self._reuse_or_connect)
        connection.execute_wrappers.insert(0, self)  # `execute_wrapper` blocks remove the last one

    def create_cursor(self, name: str | None = None) -> Any:
        self._cursors.add(cursor := self._create_cursor(name))
        return cursor

    def connect(self) -> None:
        self._connect()
        self.clear()  # what the receivers of `connection_created` set, they set for each job
        if self.session is not None and self.session.is_psycopg:
            self.session.note_modes()

    def get_new(self, parameters: dict[str, Any]) -> Any:
        run, alias = current_run.get(), self.connection.alias
        if not pool.is_open or (run is None and not self.is_of_project):
            return self._get_new(parameters)
        if run is not None and run.is_over:  # a task has outlived its job
            run = None
        if run is not None:
            run.aliases |= {alias}
            run.host.await_connection(run)
        is_of_no_item = run is None and is_job_code.get()  # such as a scheduled reconcile
        reserved = None if is_of_no_item else _take_reserved(run, alias)
        if reserved is not None and reserved.parameters is None and reserved.asked_for == parameters:
            self.session = reserved
        else:
            self._offered = reserved  # the backend still chooses, as it may by the job's tenant
            if reserved is not None and reserved.parameters is None:
                self._drop_offer()  # first, since it may be the last one of the backend's pool
            try:
                self.session = self._open_for(run, parameters)
            finally:
                self._drop_offer()
        _in_use[self] = current_thread()
        return self.session.raw

    def _open_for(self, run: Run | None, parameters: dict[str, Any]) -> Session:
        """Open a session for job code that runs already. Wait while the server is full, or refuses a job's first one."""
        ends_at, pauses = time.monotonic() + WAIT_SECONDS, _pauses()
        with nullcontext() if run is None else run.waiting():
            while True:
                try:
                    return self.open(parameters)
                except OperationalError as error:
                    may_wait = _IS_FULL.search(str(error)) or (run is not None and len(run.aliases) == 1)
                    if not may_wait or time.monotonic() >= ends_at or (run is not None and run.works[0].is_lost):
                        raise
                    _after_refusal(self.connection.alias, error, next(pauses))

    def open(self, parameters: dict[str, Any]) -> Session:
        """Let the backend make a session, which is an idle one if possible. Raises: django.db.Error."""
        opened: list[Session] = []
        self._opened = opened
        try:
            with self.connection.wrap_database_errors:
                raw = self._get_new(parameters)
        finally:
            self._opened = None
        ours = next((session for session in opened if session.raw is raw), None)
        return ours or Session(raw, self.connection.alias, asked_for=parameters)

    def _reuse_or_connect(self, *arguments: Any, **parameters: Any) -> Any:
        if arguments or self._opened is None:
            return self._driver.connect(*arguments, **parameters)
        alias = self.connection.alias
        session = self._offered
        if session is not None and session.parameters == parameters:
            self._offered = None
        else:
            self._drop_offer()
            session = pool.take(alias, parameters) or Session(self._driver.connect(**parameters), alias, parameters)
        self._opened.append(session)
        return session.raw

    def _drop_offer(self) -> None:
        session, self._offered = self._offered, None
        if session is not None:
            _give_back(session)

    def close(self) -> None:
        connection, session = self.connection, self.session
        connection.validate_thread_sharing()
        self.session = None
        _in_use.pop(self, None)
        if session is not None and session.raw is connection.connection and session.is_psycopg and pool.is_open:
            if not self._clean(session):
                session.raw.close()  # Django's pool would hand it on
            elif session.parameters is not None:
                session.forget_handlers()
                connection.connection, session.used_at = None, time.monotonic()
                pool.keep(session, max_age=connection.settings_dict["CONN_MAX_AGE"])
        self._cursors.clear()
        self._close()

    def _clean(self, session: Session) -> bool:
        """Reset a session if that is possible, and return whether the next job may have it."""
        connection, settings = self.connection, self.connection.settings_dict
        has_open_cursor = any(not cursor.closed for cursor in self._cursors)  # it would write into the next job
        if connection.in_atomic_block or has_open_cursor or not session.is_as_before():
            return False
        is_ours = session.parameters is not None
        must_be_new = is_ours and settings["CONN_MAX_AGE"] == 0
        if self.defines_setting and (must_be_new or self.is_changed):
            return False
        # Another backend's pool may have set the session up in ways that are not repeated.
        if self.is_of_project and (is_ours or settings["ENGINE"].startswith("django.")):
            try:
                if session.reset(time_zone=connection.timezone_name, role=settings["OPTIONS"].get("assume_role")):
                    return True
            except psycopg.Error:
                return False
        return not (self.is_changed or must_be_new)


@cache
def manage_new() -> None:
    """Manage each connection object that Django makes from now on, in any thread."""
    create = connections.create_connection
    connections.create_connection = lambda alias: _Managed(create(alias)).connection  # type: ignore[method-assign]


def _managed(connection: Any) -> _Managed:
    return next((one for one in connection.execute_wrappers if isinstance(one, _Managed)), None) or _Managed(connection)


def reserve(run: Run, aliases: Iterable[str]) -> None:
    """Open a session to each of these databases for a job that has not begun, and wait while one refuses.

    Raises: OwnershipLost once the worker has put the job back in the queue.
    """
    with run.waiting():
        for pause in _pauses():
            if run.works[0].is_lost:
                raise OwnershipLost
            try:
                for alias in aliases:
                    connection = connections[alias]
                    session = _managed(connection).open(connection.get_connection_params())
                    with _reserving:
                        _reserved[run, alias] = session
            except OperationalError as error:
                release(run)  # jobs that each held one of two connections would wait for each other
                _after_refusal(alias, error, pause)
            else:
                return


def release(run: Run) -> None:
    """Give back the sessions that were reserved for `run`, and that it has not used."""
    with _reserving:
        sessions = [_reserved.pop(key) for key in list(_reserved) if key[0] is run]
    for session in sessions:
        _give_back(session)


def _take_reserved(run: Run | None, alias: str) -> Session | None:
    """Return the session reserved for `run`. A thread that does not know its job gets the oldest reservation."""
    with _reserving:
        key = next((key for key in _reserved if key[1] == alias and run in (key[0], None)), None)
        if key is None:
            return None
        session = _reserved.pop(key)
    key[0].aliases |= {alias}
    if session.is_alive():
        return session
    session.raw.close()
    _give_back(session)
    return None


def _give_back(session: Session) -> None:
    if session.parameters is not None and not session.raw.closed:
        pool.keep(session, max_age=connections.settings[session.alias]["CONN_MAX_AGE"])
        return
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        _close_by_backend(session)
    else:  # where Django refuses to close
        Thread(target=_close_by_backend, args=(session,), daemon=True).start()


def _close_by_backend(session: Session) -> None:
    connection = connections.create_connection(session.alias)  # only the backend knows whether it has a pool
    connection.connection = session.raw
    with suppress(Error):
        connection.close()


def _pauses() -> Iterator[float]:
    return (min(RETRY_SECONDS[0] * 2 ** min(tries, 10), RETRY_SECONDS[1]) for tries in count())


def _after_refusal(alias: str, error: OperationalError, pause: float) -> None:
    pool.close_idle(only_expired=False)  # those of other aliases may use up the same limit
    now = time.monotonic()
    if now - _warned_at.get(alias, -WAIT_SECONDS) >= WAIT_SECONDS:
        _warned_at[alias] = now
        why = (
            "the server, the role or the pool has none left. Raise its limit, or lower FENCEWATCH_WORKER_CONNECTIONS."
            if _IS_FULL.search(str(error))
            else "it is unreachable, or refuses the login. Check its server, and its entry in DATABASES."
        )
        log.warning("jobs wait for a connection to the database %s: %s", alias, why)
    time.sleep(pause)


def collect() -> int:
    """Close idle sessions, and the connections that ended threads have left. Return the most in use for one alias."""
    for managed, thread in _in_use.copy().items():
        if not thread.is_alive():
            managed.connection.inc_thread_sharing()
            with suppress(Error):
                managed.connection.close()
    pool.close_idle()
    return max(Counter(managed.connection.alias for managed in _in_use.copy()).values(), default=0)


def check_before_use() -> None:
    """Turn CONN_HEALTH_CHECKS on for all databases of this process. Call this when a worker starts.

    A dead connection costs a view one error page, but would make a job's outcome unknown.
    """
    for database in connections.settings.values():
        database["CONN_HEALTH_CHECKS"] = True


def close_if_ended(connection: Any) -> None:
    """Close an idle connection if its server has ended the session. A sound connection costs no round trip."""
    if connection.connection is not None and not is_quiet(connection.connection) and not connection.is_usable():
        connection.close()


def renew(used: Iterable[Any]) -> None:
    """Prepare the connections that a thread had before a job, as Django does before a request."""
    for connection in used:
        if not connection.force_debug_cursor:
            connection.queries_log.clear()
        with suppress(Error):
            connection.close_if_unusable_or_obsolete()
        _managed(connection).clear()


def discard_changed() -> list[str]:
    """Discard this thread's connections on which a job left a transaction open, or a change that nothing resets.

    Return the aliases of those on which uncommitted writes were lost.
    """
    rolled_back = []
    for connection in connections.all(initialized_only=True):
        if connection.connection is None and not connection.in_atomic_block:
            continue
        is_open = connection.in_atomic_block or _status(connection) in _IN_TRANSACTION
        if is_open and _has_written(connection):
            rolled_back.append(connection.alias)
        managed = _managed(connection)
        if is_open or (managed.is_changed and managed.session is None):
            if _status(connection) is not None:
                connection.connection.close()  # otherwise Django's pool would hand the session on
            with suppress(Error):
                connection.close()
            del connections[connection.alias]  # Django's object has state too, such as its open atomic blocks
    return rolled_back


def close_all() -> None:
    """Close the connections of a thread that has run job code, and is about to end."""
    discard_changed()
    for connection in connections.all(initialized_only=True):
        with suppress(Error):
            connection.close()


def _status(connection: Any) -> int | None:
    raw = connection.connection
    return raw.info.transaction_status if isinstance(raw, psycopg.Connection) else None


def _has_written(connection: Any) -> bool:
    """Return whether the open transaction of `connection` may have written."""
    if _status(connection) == TransactionStatus.IDLE:
        return False
    if _status(connection) == TransactionStatus.INTRANS:
        with suppress(psycopg.Error):
            return bool(connection.connection.execute("SELECT pg_current_xact_id_if_assigned()").fetchone()[0])
    return True

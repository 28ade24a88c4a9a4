"""The connection budget of a worker process. See docs/scale/sizing.md, "Connections".

A job that may use a database takes one of `size` places, and connects, before it begins. A place is good for one
connection per alias. Synchronous jobs' places belong to their threads, which stay connected while nobody else waits.
The worker's short statements in other threads, such as recording an error, share OWN places.

Django's `connect` is wrapped, so that a job which was not expected to connect also waits for a place, and so that a
full server means waiting and not an error. Whoever waits is in `waiting`, where delays.py keeps its lease alive.
"""

import logging
import os
import re
import time
from collections.abc import Callable, Iterable, Iterator, Sequence, Sized
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache, partial
from queue import Empty
from threading import Lock, Thread, current_thread, local
from typing import Any

from django.db import Error, OperationalError, connections
from django.db.backends.base.base import BaseDatabaseWrapper

from fencewatch.workitems.conf.databases import NAME_KEY
from fencewatch.workitems.errors import FencewatchError, OwnershipLost
from fencewatch.workitems.jobs import fresh_thread, job_connections
from fencewatch.workitems.jobs.targets.same_database import alias_of
from fencewatch.workitems.jobs.threads import Threads
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.states import Target
from fencewatch.workitems.worker import reservations, spare_sessions
from fencewatch.workitems.worker.needs import need_of
from fencewatch.workitems.worker.places import Places

log = logging.getLogger(__name__)

ALWAYS = 4  # connections: one for claims, two of the batch writer, one for the leader election
OWN = 3
OWN_WAIT_SECONDS = 5.0  # then the statement goes ahead: an outcome must not wait for a lookup that hangs
WAIT_SECONDS = 60.0  # then an item that has not begun goes back to the queue, where other workers can claim it
IDLE_SECONDS = 10.0  # then a thread closes its connections
IDLE_POLL_SECONDS = 0.05
RETRY_SECONDS = (0.1, 1.0)  # the shortest and longest pause between two tries to connect
# A refused connection has no SQLSTATE. These are the words of PostgreSQL, PgBouncer and psycopg's pool.
_IS_FULL = re.compile("too many (clients|connections)|connection slots|no more connections|couldn't get a connection")
_NONE: frozenset[str] = frozenset()


class NoPlace(FencewatchError):
    """The item has not begun, and no longer waits for a connection in this worker."""


class _OfThread(local):
    is_budgeted = False  # the thread gives its places back, by `Budget.rest`
    has_place = False
    own: BaseDatabaseWrapper | None = None  # the connection for which it has one of the OWN places

    def __init__(self) -> None:
        self.owner = current_thread()  # of its connections; for a job's fresh thread, the one that waits for it


_thread = fresh_thread.inherited(_OfThread())


class Run:
    """A context manager for one call of a handler, which attributes the connections opened inside it to its items."""

    __slots__ = ("_token", "has_place", "is_over", "need", "thread", "used", "works")
    lock = Lock()  # one for all: thousands of async jobs may run at once

    def __init__(self, works: Sequence[Work]) -> None:
        self.works, self.need = works, need_of(works[0].job)
        self.thread: Thread | None = None  # the one whose connections the place is for
        self.has_place = self.is_over = False  # `has_place`: of its own, and not that of its thread
        self.used: frozenset[str] = _NONE

    def __enter__(self) -> "Run":
        self._token = current_run.set(self)
        return self

    def __exit__(self, *_: object) -> None:
        current_run.reset(self._token)
        self.end()

    def note_use(self, alias: str) -> None:
        """Note that the handler has queried the database `alias`, or has tried to connect to it."""
        if alias not in self.used:
            self.used |= {alias}

    def end(self) -> None:
        """Give back what the handler's call has taken."""
        with self.lock:
            self.is_over = True
            if self.has_place:
                budget.places.give_back()
        if self.thread is not None:
            reservations.cancel(self)
            spare_sessions.keep(is_wanted=len(budget.claims) > 1)
        if self.works[0].has_started:
            self.need.note(self.used)


current_run: ContextVar[Run | None] = ContextVar("current_run", default=None)


class Budget:
    """The places of this process, and the items that wait for a connection."""

    def __init__(self) -> None:
        self.size = 0
        self.places, self._own = Places(0), Places(OWN)
        self.waiting: dict[Work, float] = {}  # and since when
        self.claims: Sized = ()  # all that the worker holds
        self._pid = 0
        self._extra: dict[BaseDatabaseWrapper, Thread] = {}  # connections of the threads that jobs start
        self._warned_at: dict[str, float] = {}

    def open(self, size: int) -> None:
        """Let `size` jobs of this process use databases at once."""
        self.size, self._pid = size, os.getpid()
        self.places.resize(size)
        _wrap_new_connections()

    def expect(self, works: Iterable[Work]) -> None:
        """Note that these newly claimed items will wait for a place."""
        self.waiting.update(dict.fromkeys(works, time.monotonic()))

    def dismiss(self, works: Iterable[Work]) -> None:
        """End the wait of these items. Those that have not begun go back to the queue."""
        for work in works:
            self.waiting.pop(work, None)

    def admit(self) -> None:
        """Wait until the job of the current `Run` may begin. Call this in the thread of its queries.

        Raises: NoPlace, OwnershipLost. OperationalError if a database has refused to connect for WAIT_SECONDS.
        """
        run = current_run.get()
        assert run is not None
        work = run.works[0]
        self._close_own(but=alias_of(work.using) if work.job.target == Target.A else "")
        if not run.need.is_expected:
            return
        with self._waits(run):
            # Outside the engine nothing else runs, so there is no place to wait for.
            if work.slot and not self._take_place(run):
                raise OwnershipLost if work.is_lost else NoPlace
            if work.job.target != Target.A:  # whose transaction connects before the handler starts
                wanted = [connections[alias] for alias in run.need.aliases(work.using)]
                for connection in wanted:
                    connection.close_if_health_check_failed()
                new = [connection for connection in wanted if connection.connection is None]
                may_keep = _thread.has_place and not work.job.is_async
                while closed := [connection for connection in wanted if connection.connection is None]:
                    spare_sessions.connect(run, closed[0]) if may_keep else closed[0].ensure_connection()
                for connection in new if work.slot else ():
                    reservations.reserve(run, connection)
                if run.is_over:  # an async job was cancelled while it waited
                    reservations.cancel(run)
        run.used = _NONE

    def _close_own(self, *, but: str = "") -> None:
        """Give back this thread's place for the worker's own statements, and close its connection unless it is `but`."""
        connection, _thread.own = _thread.own, None
        if connection is not None:
            if connection.alias != but:
                _close(connection)
            self._own.give_back()

    def rest(self, idle: float) -> bool:
        """Close what this thread, `idle` seconds after its last task, may not keep. Return whether it has a place left."""
        is_over = idle >= IDLE_SECONDS
        if _thread.own is not None and (is_over or self._own.is_wanted or _thread.own.connection is None):
            self._close_own()
        opened = [one for one in job_connections.initialized() if one.connection is not None]
        for connection in opened:
            if connection.errors_occurred:
                with suppress(Error):
                    connection.close_if_unusable_or_obsolete()
        if idle >= spare_sessions.IDLE_SECONDS:
            spare_sessions.close()
        if not _thread.has_place or is_over or self.places.is_wanted or not (opened or spare_sessions.has_any()):
            spare_sessions.close()
            for connection in opened:
                if connection is not _thread.own:
                    _close(connection)
            if _thread.has_place:
                _thread.has_place = False
                self.places.give_back()
        return _thread.has_place or _thread.own is not None

    @contextmanager
    def thread(self) -> Iterator[None]:
        """Count this thread's connections during the block, and close them after it."""
        _thread.is_budgeted = True
        try:
            yield
        finally:
            self.rest(IDLE_SECONDS)

    def watch(self) -> None:
        """Close the connections that ended threads have left open, and let those of living ones take up places."""
        for connection, thread in self._extra.copy().items():
            if not thread.is_alive():
                connection.inc_thread_sharing()
                _close(connection)
            if connection.connection is None or not thread.is_alive():
                self._extra.pop(connection, None)
        self.places.resize(self.available)

    @property
    def available(self) -> int:
        """Return the number of places. Threads that jobs start cannot be made to wait, but use up to half of them."""
        return self.size - min(len(self._extra), self.size // 2)

    def connect(self, connection: BaseDatabaseWrapper, connect: Callable[[], None]) -> None:
        """Call Django's `connect` for `connection` as soon as the budget and the server allow it."""
        run = current_run.get()
        if self._pid != os.getpid() or (run is not None and not run.works[0].slot):
            connect()  # in a job's child process, or outside the engine
            return
        run = None if run is None or run.is_over else run
        is_of_project = NAME_KEY not in connection.settings_dict
        spare_sessions.close(connection.alias)  # a place is good for one connection per alias
        if (run is not None or not _thread.is_budgeted) and reservations.use(run, connection, connect):
            pass  # the job has waited for it already
        elif run is None or (run.thread is None and not is_of_project):
            if not (is_of_project and _thread.has_place):  # such as a reconciler's query
                self._take_own(connection)
            if is_of_project:
                self._retry(connection, connect, None, is_patient=False)
            else:
                connect()
        else:
            run.note_use(connection.alias)
            with self._waits(run):
                is_unexpected = run.thread is None
                if is_unexpected:
                    run.need.confirm()
                    self._take_place(run)
                is_patient = is_of_project and (is_unexpected or not run.works[0].has_started)
                self._retry(connection, connect, run, is_patient=is_patient)
        if is_of_project and not _thread.is_budgeted and (run is None or run.thread is not current_thread()):
            self._extra[connection] = _thread.owner

    @contextmanager
    def _waits(self, run: Run) -> Iterator[None]:
        added = [work for work in run.works if work not in self.waiting]
        self.expect(added)
        try:
            yield
        finally:
            self.dismiss(added)

    def _is_waiting(self, run: Run) -> bool:
        work = run.works[0]
        return work in self.waiting and not (work.is_lost or run.is_over)

    def _take_place(self, run: Run) -> bool:
        run.thread = current_thread()
        if _thread.has_place:
            return True
        if not self.places.take(waits=partial(self._is_waiting, run)):
            return False
        with run.lock:
            if run.is_over:
                self.places.give_back()
            elif _thread.is_budgeted:
                _thread.has_place = True
            else:
                run.has_place = True
        return not run.is_over

    def _take_own(self, connection: BaseDatabaseWrapper) -> None:
        if not _thread.is_budgeted:  # such as the main thread, whose connection is among ALWAYS
            return
        if _thread.own is None:
            ends_at = time.monotonic() + OWN_WAIT_SECONDS
            if not self._own.take(waits=lambda: time.monotonic() < ends_at):
                self._own.overdraw()
        if _thread.own is None or _thread.own.connection is None:
            _thread.own = connection

    def _retry(
        self, connection: BaseDatabaseWrapper, connect: Callable[[], None], run: Run | None, *, is_patient: bool
    ) -> None:
        """Call `connect` until it succeeds, while the server is full or, with `is_patient`, whatever the reason."""
        pause, ends_at = RETRY_SECONDS[0], time.monotonic() + WAIT_SECONDS
        while True:
            try:
                with connection.wrap_database_errors:
                    return connect()
            except OperationalError as error:
                is_full = _IS_FULL.search(str(error)) is not None
                may_wait = run is None or (self._is_waiting(run) and run.works[0].seconds_left() > 0)
                if not ((is_full or is_patient) and may_wait and time.monotonic() < ends_at):
                    raise
                self._warn(connection.alias, is_full=is_full)
            if run is not None and not run.works[0].has_started and run.works[0].job.target != Target.A:
                connections.close_all()  # jobs that each held one of two connections would wait for each other
            _close(connection)  # it may be half set up
            time.sleep(pause)
            pause = min(2 * pause, RETRY_SECONDS[1])

    def _warn(self, alias: str, *, is_full: bool) -> None:
        now = time.monotonic()
        if now - self._warned_at.get(alias, -WAIT_SECONDS) >= WAIT_SECONDS:
            self._warned_at[alias] = now
            why = (
                "the server, the role or the pool has none left. Raise its limit, or lower FENCEWATCH_WORKER_CONNECTIONS."
                if is_full
                else "it is unreachable, or refuses the login. Check its server, and its entry in DATABASES."
            )
            log.warning("jobs wait for a connection to the database %s: %s", alias, why)


budget = Budget()


class BudgetedThreads[T](Threads[T]):
    """A pool of threads whose connections count towards the budget."""

    def _serve(self) -> None:
        with budget.thread():
            has_place, idle_since = False, 0.0
            while True:
                with suppress(Empty):
                    thing = self._inbox.get(timeout=IDLE_POLL_SECONDS if has_place else None)
                    if thing is None:
                        return
                    self._run(thing)
                    idle_since = time.monotonic()
                has_place = budget.rest(time.monotonic() - idle_since)


def _close(connection: BaseDatabaseWrapper) -> None:
    with suppress(Error):
        connection.close()


def _note_query(execute: Callable[..., Any], sql: object, parameters: Any, many: bool, context: Any) -> Any:
    if (run := current_run.get()) is not None:
        run.note_use(context["connection"].alias)
    return execute(sql, parameters, many, context)


@cache
def _wrap_new_connections() -> None:
    create = connections.create_connection

    def create_connection(alias: str) -> BaseDatabaseWrapper:
        connection: Any = create(alias)
        connection.connect = partial(budget.connect, connection, connection.connect)
        if NAME_KEY not in connection.settings_dict:
            connection.execute_wrappers.append(_note_query)
        return connection  # type: ignore[no-any-return]

    connections.create_connection = create_connection  # type: ignore[method-assign]

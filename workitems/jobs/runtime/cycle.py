"""The counterpart of Django's request cycle: what happens around one call of a handler or reconciler.

Each attempt gets an empty `contextvars.Context`, so the language, time zone, decimal context and all other context
variables start from their defaults. In a worker, each call gets a new thread too. See docs/guides/job-types.md, "What a
job gets".
"""

import asyncio
import time
from collections import deque
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager, suppress
from contextvars import Context
from threading import get_ident
from typing import Any

from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.cache import caches
from django.core.signals import request_finished
from django.db import connections
from django.urls import set_script_prefix

from fencewatch.workitems.db import stand_in, statements
from fencewatch.workitems.errors import BadHandler
from fencewatch.workitems.jobs.producer import job_tenant, tenant_is
from fencewatch.workitems.jobs.runtime import children, fresh_thread, job_connections
from fencewatch.workitems.jobs.runtime.raised import ordinary
from fencewatch.workitems.jobs.runtime.run import Run, current_run
from fencewatch.workitems.jobs.runtime.session_changes import is_job_code
from fencewatch.workitems.jobs.runtime.sync_calls import JobThread
from fencewatch.workitems.jobs.work import Work

_LEFT_OPEN = "the job returned with an open transaction on the database {}, so its writes there were rolled back."
_idle_caches: deque[dict[str, Any]] = deque()  # sets of cache backends, which keep their sockets as under WSGI
_is_worker = False
running: dict[int, tuple[Sequence[Work], int]] = {}
"""The items and the CPU clock of each fresh thread, by its id. Empty on systems without such clocks."""


def prepare_process() -> None:
    """Make the settings that hold for all jobs of this process. Call this when a worker starts."""
    global _is_worker
    _is_worker = True
    job_connections.check_before_use()
    children.reset_signals_at_fork()


def is_worker() -> bool:
    """Return whether this process is a worker, and not a program that only runs some jobs."""
    return _is_worker


def in_empty_context[T](function: Callable[..., T], *arguments: Any) -> T:
    """Call `function` in an empty `contextvars.Context`, with this thread's connections."""
    context = Context()
    try:
        asyncio.get_running_loop()
    except RuntimeError:
        pass
    else:  # in such a thread, as a notebook's, Django stores the connections in the context
        for alias in connections:
            context.run(connections.__setitem__, alias, connections[alias])
    return context.run(function, *arguments)


def begin_attempt(run: Run | None) -> None:
    """In an engine, send the worker's own statements from this context to the connections that it has for them."""
    if run is not None:
        statements.elsewhere.set(run.host.elsewhere)


def end_attempt(work: Work) -> None:
    """Free what an ended attempt has loaded. Errors and their frames form cycles, which a collection finds only late."""
    work.run = work.observer = None
    if work.error is None and work.call.error is None:
        return
    errors: list[BaseException | None] = [work.error, work.call.error]
    work.error = work.call.error = None
    seen = set()
    while errors:
        if (error := errors.pop()) is not None and id(error) not in seen:
            seen.add(id(error))
            error.__traceback__ = None
            errors += [error.__cause__, error.__context__]
            errors += error.exceptions if isinstance(error, BaseExceptionGroup) else ()


def run[T](function: Callable[[Work], T], work: Work, *, only_waits: bool = False) -> T:
    """Call a synchronous handler or reconciler, as a WSGI server calls a view.

    `only_waits` says that the function leaves the job's code to the event loop.

    Raises: what the function raises; BadHandler if it returned with writes that it had not committed.
    """

    def call() -> T:
        with around(work) as rolled_back:
            returned = children.call(function, work)
        if rolled_back:
            raise BadHandler(_LEFT_OPEN.format(rolled_back[0]))
        return returned

    return call() if only_waits else apart(call, (work,))


def apart[T](call: Callable[[], T], works: Sequence[Work]) -> T:
    """Call the job code of `works` in a fresh thread. Outside a worker, as in `run_one`, call it in this one."""
    if not (_is_worker or works[0].run):
        return call()

    def noted() -> T:
        if hasattr(time, "pthread_getcpuclockid"):
            running[get_ident()] = works, time.pthread_getcpuclockid(get_ident())
        try:
            return call()
        finally:
            running.pop(get_ident(), None)

    return fresh_thread.call(noted)


@contextmanager
def around(*works: Work) -> Iterator[list[str]]:
    """Prepare this thread for the job code in the block, and clean up after it.

    The yielded list gets the aliases of the databases on which the block left uncommitted writes.
    """
    rolled_back: list[str] = []
    with _tenant_of(works):
        apply_script_name()
        used = connections.all(initialized_only=True)
        # A test's connections and its transaction are not the job's to close.
        if stand_in.current() or any(connection.in_atomic_block for connection in used):
            yield rolled_back
            return
        job_connections.manage_new()
        job_connections.renew(used)
        outer_run, outer_code = current_run.set(works[0].run), is_job_code.set(True)
        try:
            with _caches():
                try:
                    with JobThread():
                        yield rolled_back
                finally:
                    rolled_back += _finish()
        finally:
            current_run.reset(outer_run)
            is_job_code.reset(outer_code)


async def run_async[T](function: Callable[[Work], Awaitable[T]], work: Work) -> T:
    """Await a function that calls an `async def` handler, as an ASGI server awaits a view.

    The job needs an asyncio task of its own.

    Raises: CancelledError if the lease has expired; otherwise only Exception, so that the event loop survives.
    """
    rolled_back: Sequence[str] = ()
    thread = JobThread.for_task()
    outer_tenant, outer_run = job_tenant.set(work.claim.tenant_id), current_run.set(work.run)
    try:
        apply_script_name()
        returned = await function(work)
    except Exception:
        raise
    except BaseException as error:
        if isinstance(error, asyncio.CancelledError) and work.seconds_left() <= 0:
            raise
        raise ordinary(error) from error
    finally:
        try:
            if thread.is_idle:  # a thread that is still busy closes its connections when it ends
                rolled_back = await sync_to_async(_finish_thread)()
        finally:
            job_tenant.reset(outer_tenant)
            current_run.reset(outer_run)
            thread.end()
    if rolled_back:
        raise BadHandler(_LEFT_OPEN.format(rolled_back[0]))
    return returned


def _tenant_of(works: tuple[Work, ...]) -> AbstractContextManager[None]:
    """Return a context manager that makes the tenant of `works` the default for `enqueue`, if they have only one."""
    tenants = {work.tenant_id for work in works}
    return tenant_is(tenants.pop() if len(tenants) == 1 else "")


def apply_script_name() -> None:
    """Make `reverse()` honour FORCE_SCRIPT_NAME in this context. Django does so only in the one that started it."""
    if settings.FORCE_SCRIPT_NAME:
        set_script_prefix(settings.FORCE_SCRIPT_NAME)


@contextmanager
def _caches() -> Iterator[None]:
    """Lend the block the cache backends of an earlier job. Django stores them in the context, which is new."""
    with suppress(IndexError):
        for alias, backend in _idle_caches.pop().items():
            caches[alias] = backend
    try:
        yield
    finally:
        if caches.all(initialized_only=True):
            backends = {}
            for alias in caches:
                with suppress(Exception):  # a backend that no job uses may lack its library
                    backends[alias] = caches[alias]
            _idle_caches.append(backends)


def _finish() -> list[str]:
    rolled_back = job_connections.discard_changed()
    # Django closes old connections and caches on this signal, and libraries clear their thread-locals.
    # `request_started` is not sent, because its receivers expect an HTTP request.
    request_finished.send_robust(sender=Work)
    return rolled_back


def _finish_thread() -> list[str]:
    try:
        return _finish()
    finally:
        job_connections.close_all()

"""The counterpart of Django's request cycle: what happens around one call of a handler or reconciler.

The worker gives each attempt an empty `contextvars.Context`, so the language, time zone, decimal context and all other
context variables start from their defaults. This module does the rest. See docs/guides/job-types.md, "What a job gets".
"""

import asyncio
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import AbstractContextManager, contextmanager
from threading import get_ident, local
from typing import Any

from asgiref.sync import sync_to_async
from django.conf import settings
from django.core.cache import caches
from django.core.signals import request_finished
from django.urls import set_script_prefix

from fencewatch.workitems.db import stand_in
from fencewatch.workitems.errors import BadHandler
from fencewatch.workitems.jobs import children, fresh_thread, job_connections
from fencewatch.workitems.jobs.job_thread import JobThread
from fencewatch.workitems.jobs.producer import job_tenant, tenant_is
from fencewatch.workitems.jobs.raised import ordinary
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.states import Target

_LEFT_OPEN = "the job returned with an open transaction on the database {}, so its writes there were rolled back."
_of_thread = fresh_thread.inherited(local())
_is_worker = False
running: dict[int, tuple[Sequence[Work], int]] = {}
"""The items and the CPU clock of each fresh thread, by its id. Empty on systems without such clocks."""


def prepare_process() -> None:
    """Make the settings that hold for all jobs of this process. Call this when a worker starts."""
    global _is_worker
    _is_worker = True
    job_connections.check_before_use()
    children.reset_signals_at_fork()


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
    if not (_is_worker or works[0].slot):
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
        # A test's connections and its transaction are not the job's to close.
        if stand_in.current() or any(connection.in_atomic_block for connection in job_connections.used()):
            yield rolled_back
            return
        job_connections.renew(is_fenced=works[0].job.target == Target.A)
        # Django stores cache backends in the context. Hand them on, so that they keep their sockets as under WSGI.
        for alias, backend in getattr(_of_thread, "caches", {}).items():
            caches[alias] = backend
        try:
            with JobThread():
                yield rolled_back
        finally:
            rolled_back += _finish()
            _of_thread.caches = _caches_in_use()


async def run_async[T](function: Callable[[Work], Awaitable[T]], work: Work) -> T:
    """Await a function that calls an `async def` handler, as an ASGI server awaits a view.

    The job needs an asyncio task of its own.

    Raises: CancelledError if the lease has expired; otherwise only Exception, so that the event loop survives.
    """
    rolled_back: Sequence[str] = ()
    thread = JobThread.for_task()
    outer_tenant = job_tenant.set(work.claim.tenant_id)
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


def _caches_in_use() -> dict[str, Any]:
    made = caches._connections  # type: ignore[attr-defined]  # `caches.all` does not tell the aliases
    return {alias: getattr(made, alias) for alias in caches if hasattr(made, alias)}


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
        job_connections.close()

"""One attempt at a task in a worker: the call of its function, its record, and Django's signals."""

import inspect
import json
import logging
from collections.abc import Callable
from functools import wraps
from traceback import format_exception
from typing import Any

from asgiref.sync import async_to_sync, sync_to_async
from django.db import DatabaseError, InterfaceError

from fencewatch.workitems.errors import FencewatchError, OwnershipLost, Terminal
from fencewatch.workitems.features.task_backend import frameworks, options, payload, records, results
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.async_work import AsyncWork
from fencewatch.workitems.jobs.functions import lazy_results
from fencewatch.workitems.jobs.payloads import LIMIT_BYTES, NotUnderstood
from fencewatch.workitems.jobs.runtime import cycle
from fencewatch.workitems.jobs.work import PayloadRefused, Work, kind_of
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.states import QuarantineReason

log = logging.getLogger(__name__)


def function_of(task: Any, fails_on: tuple[type[Exception], ...]) -> Callable[..., Any]:
    """Return the function that `@job` wraps for a task. It is synchronous, also for an `async def` task."""

    @wraps(task.func)
    def call(work: Any) -> Any:
        return work.observer.call()

    to_its_end = lazy_results.finishing(call)

    def run_task(work: Any, /, **_: Any) -> Any:
        return work.observer.run(to_its_end, fails_on)

    vars(run_task)["observe"] = lambda work: Attempt(task, work)  # for `JobType.observe`
    return run_task


class Attempt:
    """The `Observer` of a task's claim. Creating it records the start. Raises: OwnershipLost; PayloadRefused."""

    def __init__(self, task: Any, work: Work) -> None:
        framework = frameworks.of_task(task)
        assert framework is not None
        self._work, self._framework = work, framework
        self._error: BaseException | None = None  # as the task raised it, before the worker wraps it
        try:
            payload.signature_of(task).bind(*work.payload["args"], **work.payload["kwargs"])
        except TypeError:  # the function has gained a required argument
            detail = {"path": "/args", "rule": "minItems", "version": work.payload["version"]}
            raise PayloadRefused(NotUnderstood(QuarantineReason.SCHEMA_INVALID, detail)) from None
        using = with_alias(task, work.payload[payload.USING]) | {"queue_name": getattr(work.job.handler, "queue", None)}
        self._task = payload.task_as_enqueued(task, using)
        record = records.start(work)
        if record is None:
            work.lose(Verb.BEGIN)
            raise OwnershipLost
        self._result = self._result_of(record)

    def run(self, call: Callable[[Work], Any], fails_on: tuple[type[Exception], ...]) -> Any:
        """Call the task, and store its return value. Return only a value that cannot be stored, for `@job` to judge."""
        self._error = None  # a task with an API runs again in the same claim, once a lookup has found its effect
        self._send("task_started")
        try:
            returned = call(self._work)
        except BaseException as error:
            self._error = error
            if isinstance(error, fails_on) and not isinstance(error, FencewatchError):
                raise Terminal(kind_of(error)) from error
            raise
        try:
            text = json.dumps(self._framework.base.normalize_json(returned))
            if len(text) > LIMIT_BYTES:
                raise ValueError(f"The return value has {len(text):,} bytes; the limit is {LIMIT_BYTES:,}.")
        except (TypeError, ValueError, RecursionError) as error:
            item, kind = show(self._work.claim.op_digest), type(returned).__name__
            log.error("%s of %s returned a value (%s) that cannot be stored", item, self._work.job.name, kind)
            self._keep(error)
            return None if isinstance(returned, str) else returned
        if returned is not None:
            records.end(self._work, returned=text)
        return None

    def call(self) -> Any:
        """Call the task's function. An `async def` one gets its own event loop, as under Django's own backends.

        Its queries thus run in this thread, inside the transaction of a same-database task. With an `api` it is left to
        the worker's event loop, to which the Api's async client belongs.
        """
        work, task, result = self._work, self._task, self._result
        has_own_loop = work.job.api is None
        is_async = lazy_results.is_async(inspect.unwrap(task.func, stop=lazy_results.is_async))
        given = AsyncWork(work, sync_to_async(work.send)) if is_async and has_own_loop else work
        context = [self._framework.context(task_result=result, work=given)] if task.takes_context else []
        returned = task.func(*context, *result.args, **result.kwargs)
        if has_own_loop and (inspect.isawaitable(returned) or inspect.isasyncgen(returned)):
            return async_to_sync(lazy_results.finish_async)(returned)
        return returned

    def raised(self, error: Exception) -> None:
        """Store the error that ends this attempt, while the claim still holds."""
        if self._error is None:
            self._error = error
        self._keep(self._error)

    def _keep(self, error: BaseException) -> None:
        text = "".join(format_exception(error)).encode(errors="replace").decode().replace("\x00", "\ufffd")
        try:
            records.end(self._work, error_class=f"{type(error).__module__}.{type(error).__qualname__}", traceback=text)
        except (DatabaseError, InterfaceError) as fault:
            log.warning("could not record the error of %s", show(self._work.claim.op_digest), exc_info=fault)

    def ended(self) -> None:
        """Send `task_finished` if this claim has left the item succeeded or failed."""
        try:
            self._report_end()
        finally:
            self._error = None  # its traceback refers to this object, and holds the task's variables

    def _report_end(self) -> None:
        try:
            record = records.reread(self._work)
        except (DatabaseError, InterfaceError) as fault:
            log.warning("task_finished was not sent for %s", show(self._work.claim.op_digest), exc_info=fault)
            return
        if record is not None and (result := self._result_of(record)).is_finished:
            self._result = result
            cycle.run(lambda _: self._send_finished(), self._work)

    def _send_finished(self) -> None:
        """Send `task_finished`. Receivers find a failed task's error in `sys.exc_info()`, as Django expects."""
        if self._error is None or self._result.status != "FAILED":
            self._send("task_finished")
            return
        traceback = self._error.__traceback__
        try:
            raise self._error
        except BaseException as error:  # noqa: BLE001 - it is raised only to be the error that is being handled
            error.__traceback__ = traceback
            self._send("task_finished")

    def _result_of(self, record: records.Record) -> Any:
        return results.result_of(self._task, results.id_of(self._work.claim.op_digest), record, self._work.payload)

    def _send(self, signal: str) -> None:
        """Send a signal of django.tasks. Django logs a receiver's exception, which must not change the outcome."""
        sender = type(self._task.get_backend())
        getattr(self._framework.module("signals"), signal).send_robust(sender, task_result=self._result)


def with_alias(task: Any, using: Any) -> dict[str, Any]:
    """Return the changes of `Task.using` in a payload, with a `backend` that is one of this backend's aliases today."""
    ours = options.aliases()
    return {**using, "backend": next(alias for alias in (using.get("backend"), task.backend, *ours) if alias in ours)}

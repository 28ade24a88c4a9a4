"""Runs jobs inside a test, in its thread and its transaction, through the worker's own steps (worker/attempt.py)."""

import logging
import sys
from collections.abc import Callable, Iterator, Mapping
from contextlib import ExitStack, contextmanager
from datetime import datetime
from functools import cache
from typing import Any
from unittest import mock

from asgiref.sync import async_to_sync, sync_to_async
from django.db import connections, transaction
from psycopg.pq import TransactionStatus

from fencewatch.workitems.conf import options
from fencewatch.workitems.errors import InDoubt, OwnershipLost
from fencewatch.workitems.features.testing.claim import ALIAS, InlineWork, as_workers, connected, sweep
from fencewatch.workitems.features.testing.enqueued import EnqueuedJob, definition_of, items, listed, names_of, snapshot
from fencewatch.workitems.features.testing.item import Item, clock
from fencewatch.workitems.features.testing.provider import no_network
from fencewatch.workitems.features.testing.queue import queue
from fencewatch.workitems.jobs import async_work
from fencewatch.workitems.jobs.async_work import AsyncWork
from fencewatch.workitems.jobs.payloads import canonical
from fencewatch.workitems.jobs.producer import tenant_is
from fencewatch.workitems.jobs.runtime import aliases
from fencewatch.workitems.jobs.runtime.cycle import apply_script_name, in_empty_context
from fencewatch.workitems.jobs.runtime.raised import Aborted, ordinary
from fencewatch.workitems.jobs.work import Work, kind_of
from fencewatch.workitems.protocol import Write
from fencewatch.workitems.states import State, Target
from fencewatch.workitems.worker import attempt, provider_steps
from fencewatch.workitems.worker.final_write import write

log = logging.getLogger(__name__)

type _Hook = tuple[set[str], Callable[[], object], bool]  # Django's record: savepoints, function, `robust`

_IN_ERROR = TransactionStatus.INERROR
ON_SQLITE = (
    "Fencewatch: on SQLite, tests cannot check row locks, concurrent enqueues, drills, or SQL that only PostgreSQL"
    " understands. Run them on PostgreSQL too."
)


def run_jobs(
    job: Any = None, /, *, scheduled: bool | datetime = False, raises: bool = True, limit: int = 100
) -> list[EnqueuedJob]:
    """Run the enqueued jobs that are due, by priority and then age, and then those they enqueue. Return those that ran.

    `job`: run only this job, and leave the others waiting.
    `scheduled`: also run the jobs that are waiting now for their `at`, a retry or a poll: all of them, or those due by
    this time. A call makes at most one attempt at each job.
    `raises`: raise a job's exception, after its outcome is written. If false, it is the `error` of the result.
    `limit`: the longest chain of jobs that enqueue each other.

    Raises: AssertionError for a longer chain, and for a call to a provider without a scripted reply.
    """
    names = None if job is None else names_of(job)
    if isinstance(scheduled, datetime) and scheduled.tzinfo is None:
        raise TypeError("scheduled must carry its time zone.")
    until = scheduled.timestamp() if isinstance(scheduled, datetime) else float("inf") if scheduled else 0
    ran: dict[bytes, EnqueuedJob] = {}
    links = 0
    while due := [
        item
        for item in items()
        if (names is None or item.job_type in names) and item.op_digest not in ran and _is_due(item, until=until)
    ]:
        _say_limits(connections[options.DATABASE].vendor)
        if (links := links + 1) > limit:
            raise AssertionError(
                f"Jobs still enqueue each other after {limit} links. If this chain ends, pass a higher limit. Next:"
                + listed([snapshot(item) for item in due])
            )
        for seen in sorted(due, key=lambda item: -item.priority):
            item = queue.find(seen.tenant_id, seen.operation_id)  # an earlier job may have settled it
            if item is not None and item.is_waiting:
                error = _run(item, raises=raises)
                if error is not None and raises:
                    error.add_note(f"Raised by the job {snapshot(item)!r}")
                    raise error
                ran[item.op_digest] = snapshot(item, error)
        until = 0
    return list(ran.values())


def make_work(job: Any, *, key: str = "1", tenant: str | None = None, payload: Mapping[str, Any] | None = None) -> Any:
    """Return the `Work` for calling a job directly, or the `AsyncWork` for an `async def` job. It needs no database.

    A call through it reaches a `ScriptedProvider`, never the network. `payload` is for handlers that read
    `work.payload`.
    """
    definition = definition_of(job)
    item = Item.with_body(
        canonical({"version": max(definition.schema), **(payload or {})}),
        tenant_id=queue.tenant_of(tenant),
        operation_id=f"{definition.name}/{key}",
        job_type=definition.name,
    )
    work = InlineWork(item, definition)
    return _for_async(work) if definition.is_async else work


def _is_due(item: Item, *, until: float) -> bool:
    return item.is_waiting and item.available_at <= max(until, clock())


@cache
def _say_limits(vendor: str) -> None:
    if vendor == "sqlite":  # not a warning, which many projects turn into an error
        sys.stderr.write(f"\n{ON_SQLITE}\n")


def _run(item: Item, *, raises: bool) -> BaseException | None:
    """Make one attempt at an item and save its outcome. Return the exception that the test should hear of, if any."""
    job = definition_of(item.job_type)
    if sweep(item, job):
        queue.apply_kept_webhooks(item)
        item.save()
        return None
    work = InlineWork(item, job)
    call, error = work.call, None
    try:
        with no_network(job.api), connected(work), mock.patch.object(async_work, "run", _run_async):
            # As in a worker, the job sees nothing of the caller's language, time zone or other context variables.
            with mock.patch.dict(queue.running, {item.op_digest: item}):
                error = _own(in_empty_context(_attempt_connected, work))
            queue.apply_kept_webhooks(item)
            item.save()
            if work.observer is not None:
                work.observer.ended()
    except AssertionError as unscripted:
        if not raises or error is None or error is unscripted or call.error is not None:
            raise
        # The job raised after its call, so the worker asked the provider. The job's exception matters more.
        error.add_note(f"Afterwards: {unscripted}")
    return error


def _own(error: BaseException | None) -> BaseException | None:
    """Return the job's own exception, if the worker has wrapped it in `error`."""
    cause = error.__cause__ if error else None
    is_wrapped = isinstance(error, Aborted) or (isinstance(error, InDoubt) and cause and error.kind == kind_of(cause))
    return cause if is_wrapped else error


def _attempt(work: InlineWork) -> Exception | None:
    """Take the steps of `attempt.carry_out`, with the test's connection in place of the worker's."""
    hooks: list[_Hook] = []
    apply_script_name()
    with tenant_is(work.tenant_id):
        try:
            if attempt.reconcile_first(work) is not None:
                return None
            _ = work.payload
            work.start()
            if work.job.target == Target.A:
                with _one_transaction(hooks):
                    last = attempt.last_write_for(work, _call(work))
            else:
                with _as_in_autocommit():
                    returned = _call(work)
                last = attempt.last_write_for(work, returned)
            write(work, last)
        except (Exception, SystemExit) as raised:  # noqa: BLE001 - `settle` handles every kind of failure
            error = ordinary(raised)
            is_providers, must_wait = error is work.call.error, provider_steps.is_asked_to_wait(work)
            with _as_in_autocommit():  # it may run the handler again
                attempt.handle_error(error, work)
            if isinstance(error, OwnershipLost) and not work.item.is_waiting:  # a webhook has finished it
                return None
            return None if is_providers and (must_wait or work.item.state == State.SUCCEEDED) else error
        work.item.save()
        return _run_hooks(hooks)


def _call(work: Work) -> object:
    handler: Any = work.job.handler
    return _run_async(handler, work) if work.job.is_async else handler([work] if work.job.together else work)


def _attempt_connected(work: InlineWork) -> Any:
    with connected(work):  # again, because under a running event loop an alias belongs to one context
        return _attempt(work)


def _run_async(handler: Any, work: Work) -> Any:
    """Run an `async def` handler so that its queries come back to this thread, whose connection has the test's rows."""

    async def handle() -> Any:
        return await handler(_for_async(work))

    return async_to_sync(handle)()


def _for_async(work: Work) -> AsyncWork:
    async def send(write: Write) -> State:
        if write.if_webhook and work.claim.op_digest in queue.running:  # this one reads the test's database
            return await sync_to_async(work.send)(write)
        return work.send(write)

    return AsyncWork(work, send)


@contextmanager
def _one_transaction(hooks: list[_Hook]) -> Iterator[None]:
    """Run the block in a transaction, and move its on_commit hooks to `hooks` if it commits."""
    connection: Any = connections[options.DATABASE]
    is_nested, before = connection.in_atomic_block, len(connection.run_on_commit)
    with transaction.atomic(using=options.DATABASE):
        with aliases.all_mean(connection, of_worker=ALIAS), as_workers(connection):
            yield
        if connection.needs_rollback:
            raise transaction.TransactionManagementError("The job returned, but its transaction cannot commit.")
        if is_nested:  # a commit would check the deferred constraints
            connection.check_constraints()
        added = _take_hooks(connection, before)
    hooks += added


@contextmanager
def _as_in_autocommit() -> Iterator[None]:
    """Inside a TestCase, run the block's on_commit hooks at its end, and keep a failed query from breaking the test."""
    nested: list[Any] = [one for one in connections.all(initialized_only=True) if one.in_atomic_block]
    before = {one: len(one.run_on_commit) for one in nested}
    raised: Exception | None = None
    with ExitStack() as savepoints:
        for connection in nested:
            savepoints.enter_context(transaction.atomic(using=connection.alias))
            connection.atomic_blocks[-1]._from_testcase = True  # allows atomic(durable=True) inside
        try:
            yield
        except Exception as error:  # noqa: BLE001 - raised below, so that the writes before it stay
            raised = error
            for connection in filter(_is_aborted, nested):
                connection.set_rollback(True)
    of_hook = _run_hooks([hook for one in nested for hook in _take_hooks(one, before[one])])
    if failure := raised or of_hook:
        raise failure


def _is_aborted(connection: Any) -> bool:
    return bool(connection.vendor == "postgresql" and connection.connection.info.transaction_status == _IN_ERROR)


def _take_hooks(connection: Any, since: int) -> list[_Hook]:
    taken: list[_Hook] = connection.run_on_commit[since:]
    del connection.run_on_commit[since:]
    return taken


def _run_hooks(hooks: list[_Hook]) -> Exception | None:
    """Run on_commit hooks and those that they add. Return the first exception of a hook that is not `robust`."""
    first = None
    for _, hook, is_robust in hooks:
        try:
            with _as_in_autocommit():
                hook()
        except Exception as error:
            if is_robust:
                log.exception("a robust on_commit hook of a job raised")
            else:
                first = first or error
    return first

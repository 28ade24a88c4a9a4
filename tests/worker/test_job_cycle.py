"""The edges of a job's cycle that need no project. tests/in_project/test_request_cycle.py has the rest."""

import asyncio
import decimal
import signal
import sys
from contextvars import ContextVar
from typing import Any

import pytest
from django.db import connections, transaction

from fencewatch.workitems.jobs import AsyncWork, Target, Work
from fencewatch.workitems.jobs.producer import present_tenant
from fencewatch.workitems.jobs.runtime import cycle
from fencewatch.workitems.jobs.runtime.watchdog import Watchdog
from fencewatch.workitems.jobs.stores import payload_store
from fencewatch.workitems.protocol import claim
from fencewatch.workitems.worker.runner import ClaimOutcome, work_until_idle
from tests.factories.jobs import define_and_sync, enqueue, run_once, state_and_outcome

litter: ContextVar[str | None] = ContextVar("litter", default=None)


def test_an_async_job_that_waited_for_a_slot_inherits_nothing(tenants: tuple[str, str]) -> None:
    seen = set()

    async def litters(work: AsyncWork) -> str:
        seen.add((litter.get(), decimal.getcontext().prec))
        litter.set(work.tenant_id)
        decimal.getcontext().prec = 3
        await asyncio.sleep(0.01)
        return "done"

    jobs = [define_and_sync(Target.E, litters, name=f"billing.{name}") for name in "ab"]
    for number in range(100):  # enough for the worker to claim ahead
        enqueue(tenants[number % 2], f"op-{number}", job=jobs[number // 50])

    assert work_until_idle(jobs, seconds=60, concurrency=2) == {ClaimOutcome.COMPLETED: 100}
    assert seen == {(None, 28)}


def test_a_batch_that_exits_is_run_one_by_one_and_has_a_tenant_only_if_it_has_one(tenants: tuple[str, str]) -> None:
    seen = {}

    def exits_for_one(works: list[Work]) -> str:
        seen[tuple(sorted(work.tenant_id for work in works))] = present_tenant(None)
        return sys.exit() if tenants[1] in [work.tenant_id for work in works] else "done"

    job = define_and_sync(Target.A, exits_for_one, together=True, backoff=3600)
    for tenant in tenants:
        enqueue(tenant, job=job)

    assert work_until_idle([job], seconds=60, concurrency=5) == {ClaimOutcome.COMPLETED: 1, ClaimOutcome.RELEASED: 1}
    assert seen == {tuple(sorted(tenants)): None, tenants[:1]: tenants[0], tenants[1:]: tenants[1]}


def in_doubt(work: Work) -> str:
    work.begin()
    raise TimeoutError


@pytest.mark.parametrize("error", [SystemExit, GeneratorExit, asyncio.CancelledError])
def test_a_reconciler_that_exits_cannot_tell(tenants: tuple[str, str], error: type[BaseException]) -> None:
    def exits(work: Work) -> Any:
        raise error

    job = define_and_sync(Target.C, in_doubt, reconcile=exits)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.PARKED
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:TimeoutError")


def test_a_signal_still_ends_the_process_during_a_reconcile(tenants: tuple[str, str]) -> None:
    """Celery's pool processes exit in their signal handlers, and reconcile in the main thread."""
    job = define_and_sync(Target.C, in_doubt, reconcile=lambda work: signal.raise_signal(signal.SIGTERM))
    enqueue(tenants[0], job=job)
    former = signal.signal(signal.SIGTERM, lambda *_: sys.exit(15))
    try:
        with pytest.raises(SystemExit, match="15"):
            run_once(job)
    finally:
        signal.signal(signal.SIGTERM, former)


def test_the_watchdog_takes_its_signal_back_from_a_job() -> None:
    watchdog, former = Watchdog(), signal.getsignal(signal.SIGALRM)
    try:
        watchdog.start()
        watchdog.over(lambda: signal.signal(signal.SIGALRM, signal.SIG_IGN), seconds_left=lambda: 600, lease=600)
        found = watchdog.over(lambda: signal.getsignal(signal.SIGALRM), seconds_left=lambda: 600, lease=600)
    finally:
        signal.signal(signal.SIGALRM, former)

    assert found == watchdog._on_alarm


def test_the_transaction_of_a_caller_survives_the_job(tenants: tuple[str, str]) -> None:
    job = define_and_sync(Target.E)
    enqueue(tenants[0], job=job)
    work = Work(claim(job_type=job.name, worker="host/1/aaaa")[0], job, store=payload_store("worker"))

    with transaction.atomic(using="worker"):
        assert cycle.run(job.handler, work) == "done"
        assert connections["worker"].is_usable()


def test_a_same_database_job_that_leaves_an_atomic_block_open_runs_again(tenants: tuple[str, str]) -> None:
    def forgets(work: Work) -> str:
        transaction.atomic(using=work.using).__enter__()
        return "done"

    job = define_and_sync(Target.A, forgets, backoff=3600)
    enqueue(tenants[0], job=job)

    assert work_until_idle([job], seconds=60) == {ClaimOutcome.RELEASED: 1}
    assert state_and_outcome(tenants[0]) == ("queued", None)


@pytest.mark.parametrize("is_async", [False, True])
def test_no_job_is_in_doubt_because_the_workers_idle_connections_were_ended(
    tenants: tuple[str, str], superuser: Any, is_async: bool
) -> None:
    def end_connections() -> None:
        superuser.execute(
            "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity"
            " WHERE datname = current_database() AND usename = 'fencewatch_worker' AND pid <> %s",
            [main],
        )

    def handler(work: Work) -> str:
        work.heartbeat(1)
        end_connections()
        work.begin()
        return "done"

    async def async_handler(work: AsyncWork) -> str:
        await work.heartbeat(1)
        end_connections()
        await work.begin()
        return "done"

    job = define_and_sync(Target.B, async_handler if is_async else handler)
    enqueue(tenants[0], job=job)
    main = connections["worker"].connection.info.backend_pid

    assert work_until_idle([job], seconds=60, concurrency=2) == {ClaimOutcome.COMPLETED: 1}

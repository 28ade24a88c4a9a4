"""Real workers enqueue each scheduled time once, and it has at most one effect, while they are killed and frozen."""

import signal
from datetime import datetime, timedelta
from functools import partial
from typing import Any

import pytest

from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated
from fencewatch.workitems.jobs.schedule import key_of
from tests.faults.worker_programs import is_stopped
from tests.fixtures.cluster import TENANTS
from tests.fixtures.processes import StartProcess, wait_until

with isolated():  # other tests do not know these jobs
    from tests.faults import periodic_jobs

JOBS = {job.definition.name: job.definition for job in (periodic_jobs.inside, periodic_jobs.outside)}
MODULES = {"FENCEWATCH_JOB_MODULES": "tests.faults.periodic_jobs", "FENCEWATCH_SWEEP_EVERY_SECONDS": "1"}
RUNNING = "SELECT FROM work_item WHERE state = 'claimed' AND split_part(lease_owner, '/', 2) = %s"
EFFECTS = """
    SELECT tenant_id, job || to_char(scheduled_at AT TIME ZONE 'UTC', '/YYYY-MM-DD"T"HH24:MI:SS"Z"') FROM public.effect
"""


@pytest.fixture(autouse=True)
def jobs(superuser: Any) -> None:
    superuser.execute(periodic_jobs.TABLE)
    sync(JOBS)


def value(superuser: Any, query: str) -> Any:
    return superuser.execute(query).fetchone()[0]


def await_times(superuser: Any, count: int) -> datetime:
    """Wait until workers have enqueued so many more times, and return the last."""
    last = value(superuser, "SELECT date_trunc('second', clock_timestamp())") + timedelta(seconds=count)
    is_reached = "SELECT FROM periodic_job HAVING bool_and(coalesce(last_at >= %s, false))"
    wait_until(lambda: superuser.execute(is_reached, [last]).rowcount, what="the times were enqueued")
    return last  # type: ignore[no-any-return]


def assert_each_time_once(superuser: Any, first: datetime, last: datetime) -> None:
    times = [first + timedelta(seconds=seconds) for seconds in range((last - first).seconds + 1)]
    expected = sorted((tenant, f"{name}/{key_of(time)}") for tenant in TENANTS for name in JOBS for time in times)

    def states() -> list[tuple[tuple[str, str], str]]:
        rows = superuser.execute("SELECT tenant_id, operation_id, state FROM work_item").fetchall()
        return [((tenant, name), state) for tenant, name, state in rows if key_of(first) <= name[-20:] <= key_of(last)]

    wait_until(lambda: not {"queued", "claimed"} & {state for _, state in states()}, what="the items ended")
    ended = states()
    assert sorted(identity for identity, _ in ended) == expected
    effects = superuser.execute(EFFECTS).fetchall()
    assert len(effects) == len(set(effects))
    assert {identity for identity, state in ended if state == "succeeded"} <= set(effects)
    assert {state for (_, name), state in ended if name.startswith("tick.inside")} == {"succeeded"}
    assert value(superuser, "SELECT count(*) FROM enqueue_conflict") == 0
    is_early = "SELECT count(*) FROM work_item WHERE enqueued_at < split_part(operation_id, '/', 2)::timestamptz"
    assert value(superuser, is_early) == 0


@pytest.mark.long
def test_killed_and_frozen_workers_neither_repeat_nor_lose_a_time(start_process: StartProcess, superuser: Any) -> None:
    start = partial(start_process, "manage.py", "worker", "--concurrency", "2", **MODULES)
    workers = [start()[0] for _ in range(3)]
    first = await_times(superuser, 1)
    for worker, number in zip(workers, (signal.SIGKILL, signal.SIGSTOP), strict=False):
        wait_until(lambda: superuser.execute(RUNNING, [str(worker.pid)]).rowcount, what="it ran a job")  # noqa: B023
        worker.send_signal(number)
        await_times(superuser, 2)
    # For a while no worker runs at all. Then two wake up with old knowledge, beside one that has none.
    workers[2].send_signal(signal.SIGSTOP)
    wait_until(lambda: is_stopped(workers[2]), what="it was frozen")
    is_behind = "SELECT max(last_at) < clock_timestamp() - interval '3 seconds' FROM periodic_job"
    wait_until(lambda: value(superuser, is_behind), what="times were missed")
    start()
    for worker in workers[1:]:
        worker.send_signal(signal.SIGCONT)
    assert_each_time_once(superuser, first, await_times(superuser, 3))


@pytest.mark.long
def test_celery_workers_enqueue_each_time_once(start_celery: StartProcess, superuser: Any) -> None:
    start_celery("beat", FENCEWATCH_WAKE_EVERY_SECONDS="1")
    for _ in range(2):
        start_celery("worker", "--concurrency", "1", "--max-tasks-per-child", "20", **MODULES)
    first = await_times(superuser, 1)
    assert_each_time_once(superuser, first, await_times(superuser, 5))

"""Real Celery workers with a real broker and a real database: killed, stopped and shut down in the middle of work."""

import os
import signal
from collections.abc import Callable
from contextlib import AbstractContextManager
from pathlib import Path
from threading import Barrier, Event
from typing import Any

import pytest
import redis
from django.conf import settings
from django.db import transaction

from fencewatch.dashboard.celery import app, send_wake_up
from fencewatch.workitems.conf import wake_ups
from fencewatch.workitems.jobs import JobType
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated
from fencewatch.workitems.worker import tasks
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import enqueue
from tests.factories.payment_provider import Provider, act_and_answer
from tests.fixtures.brokers import Broker, RabbitMQ, Valkey
from tests.fixtures.processes import WAIT_SECONDS, StartProcess, wait_until


@pytest.fixture
def jobs(database: Any) -> dict[str, JobType]:
    with isolated():
        from tests.faults.jobs import pay, refund
    job_types = {job.name: job for job in (pay, refund)}
    sync(job_types)
    return job_types


@pytest.fixture
def refunds(superuser: Any) -> Any:
    superuser.execute("CREATE TABLE refund (tenant_id text, operation_id text)")
    superuser.execute("GRANT INSERT ON refund TO fencewatch_worker")
    return lambda: superuser.execute("SELECT tenant_id, operation_id FROM refund").fetchall()


@pytest.fixture
def celery(start_celery: StartProcess, bank: Provider, jobs: dict[str, JobType]) -> Path:
    return start_worker(start_celery, bank)


def start_worker(start_celery: StartProcess, bank: Provider, **variables: str) -> Path:
    """Start a worker with two children, and a beat that wakes it each second. Returns the worker's log."""
    variables |= {
        "FENCEWATCH_JOB_MODULES": "tests.faults.jobs",
        "FENCEWATCH_WAKE_EVERY_SECONDS": "1",
        "FENCEWATCH_SWEEP_EVERY_SECONDS": "1",
        "PROVIDER_URL": bank.url,
    }
    start_celery("beat", **variables)
    _, log = start_celery("worker", "--concurrency", "2", **variables)
    return log


def states(superuser: Any) -> dict[str, int]:
    return dict(superuser.execute("SELECT state, count(*) FROM work_item GROUP BY state").fetchall())


def holder(superuser: Any) -> int:
    """The process id of the worker that holds the only claim."""
    ((owner,),) = superuser.execute("SELECT lease_owner FROM work_item WHERE state = 'claimed'").fetchall()
    return int(owner.split("/")[1])


@pytest.mark.parametrize(
    ("broker", "away"),
    [
        pytest.param("valkey", Broker.away, id="valkey"),
        pytest.param("rabbitmq", RabbitMQ.away, id="the connections of rabbitmq"),
        pytest.param("rabbitmq", Broker.away, id="rabbitmq", marks=pytest.mark.long),
    ],
    indirect=["broker"],
)
def test_a_broker_that_is_killed_loses_and_repeats_no_work(
    away: Callable[[Any], AbstractContextManager[None]],
    tenants: tuple[str, str],
    jobs: dict[str, JobType],
    bank: Provider,
    refunds: Any,
    celery: Path,
    broker: Broker,
    superuser: Any,
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    monkeypatch.setattr(wake_ups, "send", send_wake_up)
    monkeypatch.setattr(app.conf, "broker_url", broker.url)
    # Forget connections to the broker of an earlier test.
    monkeypatch.setattr(app, "_pool", None)
    monkeypatch.setattr(app.amqp, "_producer_pool", None)
    monkeypatch.setattr(tasks.publish, "_paused_until", 0.0)
    unsent = tasks.publish.unsent
    enqueue(tenants[0], "before", job=jobs["fault.pay"])
    wait_until(lambda: states(superuser) == {"succeeded": 1}, what=f"the first item completed (see {celery})")

    if isinstance(broker, RabbitMQ):
        broker.save_queues()
    with away(broker):
        for number in range(20):
            for tenant in tenants:
                for job in jobs.values():
                    with transaction.atomic(using="worker"):
                        enqueue(tenant, f"{job.name} {number}", job=job)
                        tasks.wake_on_commit()
        assert tasks.publish.unsent == unsent + 80

    wait_until(lambda: states(superuser) == {"succeeded": 81}, what=f"every item completed (see {celery})")

    assert len(bank.effects) == 41
    assert bank.repeats == 0
    assert sorted(refunds()) == sorted((tenant, f"fault.refund {number}") for tenant in tenants for number in range(20))

    reported = "SELECT rate > 0, slots FROM worker_presence"
    wait_until(
        lambda: superuser.execute(reported).fetchone() == (True, 2 * settings.WORKER_CONCURRENCY),
        what=f"the worker reported what its processes did (see {celery})",
    )


@pytest.mark.parametrize("broker", ["valkey"], indirect=True)
def test_a_worker_goes_on_after_its_broker_was_away_while_it_held_wake_ups(
    tenants: tuple[str, str],
    jobs: dict[str, JobType],
    bank: Provider,
    start_celery: StartProcess,
    broker: Valkey,
    superuser: Any,
) -> None:
    """It cannot acknowledge them then, and may hold only so many."""
    log = start_worker(start_celery, bank, FENCEWATCH_WORKER_CONCURRENCY="1")
    both, may_answer = Barrier(3, timeout=WAIT_SECONDS), Event()

    def answers_late(handler: Any, known: Provider, key: str, body: object) -> None:
        both.wait()
        may_answer.wait(WAIT_SECONDS)
        act_and_answer(handler, known, key, body)

    bank.answers = [answers_late, answers_late]
    for number in range(2):
        enqueue(tenants[0], f"op-{number}", job=jobs["fault.pay"])
    both.wait()  # each of the two processes is at work
    with redis.Redis.from_url(broker.url) as client:
        wait_until(lambda: client.llen("fencewatch") > 5, what=f"the worker held all wake-ups that it may (see {log})")
    broker.kill()
    may_answer.set()
    wait_until(lambda: "Couldn't ack" in log.read_text(), what=f"the worker lost the broker (see {log})")
    broker.start()
    enqueue(tenants[0], "later", job=jobs["fault.pay"])
    wait_until(lambda: states(superuser) == {"succeeded": 3}, what=f"the worker went on (see {log})")


def test_a_worker_that_sleeps_until_its_lease_ran_out_changes_nothing_when_it_wakes(
    tenants: tuple[str, str], jobs: dict[str, JobType], bank: Provider, celery: Path, superuser: Any
) -> None:
    acted, may_answer = Event(), Event()

    def acts_and_answers_late(handler: Any, known: Provider, key: str, body: object) -> None:
        known.act(key, body)
        acted.set()
        may_answer.wait(120)
        act_and_answer(handler, Provider(), key, body)

    bank.answers = [acts_and_answers_late]
    enqueue(tenants[0], job=jobs["fault.pay"])
    wait_until(acted.is_set, what=f"the first worker called (see {celery})")
    sleeper = holder(superuser)
    os.kill(sleeper, signal.SIGSTOP)
    try:
        let_leases_run_out(superuser)
        wait_until(lambda: states(superuser) == {"succeeded": 1}, what=f"another worker took over (see {celery})")
        settled = row(tenants[0])
    finally:
        may_answer.set()
        os.kill(sleeper, signal.SIGCONT)
    wait_until(
        lambda: f"lost under fence {settled['fence'] - 1}" in celery.read_text(), what="the sleeper noticed its loss"
    )

    assert settled["outcome_code"] == "found_paid"
    assert settled["attempts"] == 2
    assert row(tenants[0]) == settled
    assert len(bank.effects) == 1
    assert bank.repeats == 0


@pytest.mark.every_commit
def test_after_a_worker_was_killed_after_its_effect_the_next_one_asks_and_does_not_repeat_it(
    tenants: tuple[str, str], jobs: dict[str, JobType], bank: Provider, celery: Path, superuser: Any
) -> None:
    acted = Event()
    died = Event()

    def acts_and_never_answers(handler: Any, known: Provider, key: str, body: object) -> None:
        known.act(key, body)
        acted.set()
        died.wait(120)
        handler.close_connection = True

    bank.answers = [acts_and_never_answers]
    enqueue(tenants[0], job=jobs["fault.pay"])
    wait_until(acted.is_set, what=f"the worker called (see {celery})")
    os.kill(holder(superuser), signal.SIGKILL)
    died.set()
    let_leases_run_out(superuser)

    wait_until(lambda: states(superuser) == {"succeeded": 1}, what=f"another worker took over (see {celery})")

    assert row(tenants[0])["outcome_code"] == "found_paid"
    assert len(bank.effects) == 1
    assert bank.repeats == 0
    log = celery.read_text()
    assert tenants[0] not in log
    assert "op-1" not in log


def test_a_wrong_definition_stops_the_start_of_a_worker(start_celery: StartProcess) -> None:
    process, log = start_celery("worker", "--pool", "solo", FENCEWATCH_JOB_MODULES="tests.faults.no_such_jobs")

    wait_until(lambda: process.poll() is not None, what=f"the worker gave up (see {log})")

    assert process.returncode != 0
    assert "names tests.faults.no_such_jobs, which cannot be imported" in log.read_text()


@pytest.mark.every_commit
def test_a_warm_shutdown_finishes_the_current_item(
    tenants: tuple[str, str], jobs: dict[str, JobType], bank: Provider, start_celery: StartProcess, superuser: Any
) -> None:
    called, may_answer = Event(), Event()

    def answers_late(handler: Any, known: Provider, key: str, body: object) -> None:
        called.set()
        may_answer.wait(120)
        act_and_answer(handler, known, key, body)

    bank.answers = [answers_late]
    variables = {
        "FENCEWATCH_JOB_MODULES": "tests.faults.jobs",
        "FENCEWATCH_WAKE_EVERY_SECONDS": "1",
        "FENCEWATCH_WORKER_CONCURRENCY": "1",
        "PROVIDER_URL": bank.url,
    }
    for number in range(3):
        enqueue(tenants[0], f"op-{number}", job=jobs["fault.pay"])
    start_celery("beat", **variables)
    process, log = start_celery("worker", "--concurrency", "1", **variables)
    wait_until(called.is_set, what=f"the worker called (see {log})")

    process.send_signal(signal.SIGTERM)
    wait_until(lambda: "Warm shutdown" in log.read_text(), what="the worker began its shutdown")
    may_answer.set()
    wait_until(lambda: process.poll() is not None, what=f"the worker ended (see {log})")

    assert states(superuser) == {"succeeded": 1, "queued": 2}
    assert len(bank.effects) == 1


@pytest.mark.long
def test_a_job_may_have_children_that_obey_signals(
    start_celery: StartProcess, tenants: tuple[str, str], superuser: Any
) -> None:
    with isolated():
        from tests.faults.parent_jobs import parent
    sync({parent.name: parent})
    enqueue(tenants[0], job=parent)
    variables = {"FENCEWATCH_JOB_MODULES": "tests.faults.parent_jobs", "FENCEWATCH_WAKE_EVERY_SECONDS": "1"}
    start_celery("beat", **variables)
    start_celery("worker", "--concurrency", "1", **variables)

    wait_until(lambda: not states(superuser).keys() & {"queued", "claimed"}, what="the job ended")

    assert row(tenants[0])["outcome_code"] == f"ended:{-signal.SIGTERM}:{-signal.SIGINT}"

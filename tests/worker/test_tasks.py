"""Wake-ups are sent after the commit, carry no data and never delay a producer."""

import logging
from typing import Any

import pytest
from celery import Celery
from celery.beat import Scheduler
from celery.schedules import schedule
from django.conf import settings
from django.db import connections, transaction

from fencewatch.dashboard.celery import app, name_unsent_task, send_wake_up
from fencewatch.workitems import protocol
from fencewatch.workitems.conf import wake_ups
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.worker import tasks
from tests.factories.items import let_leases_run_out
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome


@pytest.fixture
def sent(monkeypatch: pytest.MonkeyPatch, settings_broker: None) -> list[str]:
    calls: list[str] = []
    monkeypatch.setattr(wake_ups, "send", calls.append)
    return calls


@pytest.fixture
def settings_broker(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(tasks.publish, "_paused_until", 0.0)
    monkeypatch.setattr(tasks.publish, "unsent", 0)


def test_a_wake_up_waits_for_the_commit_and_carries_nothing(database: Any, sent: list[str]) -> None:
    with transaction.atomic(using="worker"):
        tasks.wake_on_commit()
        assert sent == []

    assert sent == ["wake"]


def test_after_a_rollback_no_wake_up_is_sent(database: Any, sent: list[str]) -> None:
    with transaction.atomic(using="worker"):
        tasks.wake_on_commit()
        transaction.set_rollback(True, using="worker")

    assert sent == []


@pytest.mark.usefixtures("settings_broker")
def test_an_unreachable_broker_does_not_delay_producers(database: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    tried: list[object] = []

    def is_away(task: str) -> None:
        tried.append(task)
        raise ConnectionError

    monkeypatch.setattr(wake_ups, "send", is_away)

    for _ in range(3):
        with transaction.atomic(using="worker"):
            tasks.wake_on_commit()

    assert tasks.publish.unsent == 3
    assert len(tried) == 1, "after a failure the publisher pauses"


@pytest.mark.usefixtures("settings_broker")
@pytest.mark.timeout(20, func_only=True)
def test_a_broker_that_refuses_connections_is_given_up_quickly(database: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(app.conf, "broker_url", "redis://127.0.0.1:1/0")
    monkeypatch.setattr(wake_ups, "send", send_wake_up)

    tasks.wake_on_commit()

    assert tasks.publish.unsent == 1


@pytest.mark.timeout(20, func_only=True)
def test_a_beat_without_its_broker_logs_one_line(caplog: pytest.LogCaptureFixture) -> None:
    away = Celery("away", broker="redis://127.0.0.1:1/0", set_as_current=False)
    away.conf.update(task_publish_retry=False, broker_transport_options=settings.CELERY_BROKER_TRANSPORT_OPTIONS)
    beat = Scheduler(app=away, lazy=True)
    beat_log = logging.getLogger("celery.beat")
    beat_log.addFilter(name_unsent_task)
    try:
        beat.apply_entry(beat.Entry(name="wake", task="fencewatch.wake", schedule=schedule(2.0), app=away))
    finally:
        beat_log.removeFilter(name_unsent_task)

    (record,) = caplog.records
    assert record.getMessage() == "task not sent, beat will try again (OperationalError)"
    assert record.exc_info is None


def test_a_wake_up_runs_items_of_every_registered_job_type(tenants: tuple[str, str]) -> None:
    for name in ("one.job", "two.job"):
        enqueue(tenants[0], name, job=define_and_sync(Target.A, name=name))

    tasks.wake()

    assert [state_and_outcome(tenants[0], name)[0] for name in ("one.job", "two.job")] == ["succeeded"] * 2


def test_a_wake_up_of_a_worker_that_shuts_down_takes_nothing(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    enqueue(tenants[0], job=define_and_sync(Target.A))
    monkeypatch.setattr(tasks, "shutting_down", lambda: True)

    tasks.wake()

    assert state_and_outcome(tenants[0])[0] == "queued"


def test_a_failed_wake_up_does_not_affect_the_next_one(tenants: tuple[str, str]) -> None:
    enqueue(tenants[0], job=define_and_sync(Target.A))
    with connections["worker"].cursor() as cursor:
        cursor.execute("SET default_transaction_read_only = on")  # as a handler might do
    tasks.wake()
    tasks.wake()
    assert state_and_outcome(tenants[0])[0] == "succeeded"


def test_the_sweep_task_moves_on_items_without_lease_and_attempts(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.D)
    enqueue(tenants[0], job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="first")
    protocol.begin(claim)
    let_leases_run_out(superuser)

    tasks.sweep()
    tasks.sweep()

    assert state_and_outcome(tenants[0])[0] == "unknown"


def test_without_the_database_a_wake_up_ends_without_a_traceback(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch, caplog: pytest.LogCaptureFixture
) -> None:
    define_and_sync(Target.A)

    def is_away(**_: Any) -> None:
        raise ConnectionError

    monkeypatch.setattr(protocol, "due", is_away)
    monkeypatch.setattr(protocol, "sweep", is_away)

    tasks.wake()
    tasks.sweep()

    assert [record.getMessage() for record in caplog.records] == ["wake-up ended early", "sweep ended early"]


def test_wake_ups_have_no_result_and_are_acknowledged_early() -> None:
    app.loader.import_default_modules()
    for task in (app.tasks["fencewatch.wake"], app.tasks["fencewatch.sweep"]):
        assert task.ignore_result is True
        assert task.acks_late is False
        assert task.expires


def test_the_tasks_have_no_time_limit() -> None:
    app.loader.import_default_modules()
    for task in (app.tasks[f"fencewatch.{name}"] for name in ("wake", "reconcile", "check")):
        assert task.soft_time_limit is None
        assert task.time_limit is None

"""The scheduler runs periodic tasks without Celery beat."""

from collections.abc import Callable
from dataclasses import replace
from typing import Any

import psycopg
import pytest
from django.db import connections
from django.test import override_settings

from fencewatch.workitems.maintenance.periodic_tasks import TASKS, PeriodicTask, capabilities, tasks_of
from fencewatch.workitems.maintenance.scheduler import Scheduler
from tests.fixtures.processes import wait_until


def always_due(*names: str) -> list[PeriodicTask]:
    return [replace(task, interval=lambda: 0.0) for task in TASKS if task.name in names]


def test_each_process_has_its_tasks_and_every_task_can_be_imported() -> None:
    def skipped_by(process: Any) -> set[str]:
        return {task.name for task in TASKS if task not in tasks_of(process)}

    assert all(callable(task.load()) and task.interval() > 0 for task in TASKS)
    assert skipped_by("worker") == {"recover"}
    assert skipped_by("keeper") == {"reconcile", "check", "prove"}
    assert skipped_by("embedded worker") == {"seal", "publish", "notify", "relay", "recover"}


def test_the_election_has_the_name_that_earlier_releases_use() -> None:
    assert capabilities() == ""
    with override_settings(MESSAGES="a file", NOTICES="a file", AUDIT_PUBLISH="a folder"):
        assert capabilities() == "/AUDIT_PUBLISH/NOTICES/MESSAGES"


def test_tasks_start_although_their_first_import_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    tried, done = [], []

    def fails_once(task: PeriodicTask) -> Callable[[], None]:
        tried.append(task)
        if len(tried) == 1:
            raise ImportError
        return lambda: done.append(True)

    monkeypatch.setattr(PeriodicTask, "load", fails_once)
    mine = Scheduler(always_due("sweep"), is_leader=lambda: True)
    mine.start()
    try:
        wait_until(lambda: len(done) > 1, what="the task ran again and again")
    finally:
        mine.stop()
        mine.join(30)
    assert len(tried) > 2


def test_a_frequent_task_keeps_its_connection_until_that_breaks_or_leadership_is_lost(
    superuser: psycopg.Connection[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    sessions: dict[str, list[int]] = {"sweep": [], "reconcile": []}
    turn = [True]

    def note(task: str) -> None:
        with connections["keeper"].cursor() as cursor:
            cursor.execute("SELECT pg_backend_pid()")
            sessions[task].append(cursor.fetchone()[0])

    monkeypatch.setattr(PeriodicTask, "load", lambda task: lambda: note(task.name))
    mine = Scheduler(always_due(*sessions), is_leader=lambda: bool(turn))
    mine.start()
    try:
        wait_until(lambda: all(len(used) > 1 for used in sessions.values()), what="both ran twice")
        assert [len(set(used[:2])) for used in sessions.values()] == [1, 2]
        superuser.execute("SELECT pg_terminate_backend(%s)", [sessions["sweep"][0]])
        wait_until(lambda: len(set(sessions["sweep"])) > 1, what="it has connected again")
        turn.clear()
        left = "SELECT 1 FROM pg_stat_activity WHERE pid = ANY(%s)"
        wait_until(lambda: not superuser.execute(left, [sessions["sweep"]]).fetchall(), what="it has let go")
    finally:
        mine.stop()
        mine.join(30)

"""The scheduler runs periodic tasks without Celery beat."""

from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import replace
from threading import Event
from typing import Any

import psycopg
import pytest
from django.test import override_settings

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.maintenance import leader_election, periodic_tasks, scheduler
from fencewatch.workitems.maintenance.periodic_tasks import TASKS, PeriodicTask, capabilities, tasks_of
from fencewatch.workitems.maintenance.scheduler import Scheduler
from fencewatch.workitems.states import State
from tests.factories.audit_log import add_entries
from tests.factories.items import JOB_TYPE, add_job_type, make_item
from tests.fixtures.processes import WAIT_SECONDS, wait_until


def always_due(*names: str) -> list[PeriodicTask]:
    return [replace(task, interval=lambda: 0.01) for task in TASKS if task.name in names]


@contextmanager
def scheduled(*names: str) -> Iterator[Scheduler]:
    """Run a scheduler with these tasks, each due at every poll."""
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(leader_election, "POLL_SECONDS", 0.05)
        mine = Scheduler("keeper", always_due(*names), job_types=[JOB_TYPE])
        mine.start()
        try:
            yield mine
        finally:
            mine.stop()
            mine.join(30)


def test_each_process_has_its_tasks_and_every_task_can_be_imported() -> None:
    def skipped_by(process: Any) -> set[str]:
        return {task.name for task in TASKS if task not in tasks_of(process)}

    assert all(callable(task.load()) and task.interval() > 0 for task in TASKS)
    assert skipped_by("worker") == {"recover"}
    assert skipped_by("keeper") == {"reconcile", "check", "prove"}


def test_the_election_has_the_name_that_earlier_releases_use() -> None:
    assert capabilities() == ""
    with override_settings(MESSAGES="a file", NOTICES="a file", AUDIT_PUBLISH="a folder"):
        assert capabilities() == "/AUDIT_PUBLISH/NOTICES/MESSAGES"


@pytest.mark.usefixtures("database")
def test_tasks_start_although_their_first_import_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    tried, done = [], []

    def fails_once(task: PeriodicTask) -> Callable[[], None]:
        tried.append(task)
        if len(tried) == 1:
            raise ImportError
        return lambda: done.append(True)

    monkeypatch.setattr(PeriodicTask, "load", fails_once)
    with scheduled("sweep"):
        wait_until(lambda: len(done) > 1, what="the task ran again and again")
    assert len(tried) > 2


def test_tasks_share_a_connection_until_that_breaks_or_leadership_is_lost(
    tenants: tuple[str, str], superuser: psycopg.Connection[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    sessions: dict[str, list[int]] = {"sweep": [], "count": [], "reconcile": []}
    monkeypatch.setattr(scheduler, "PATIENCE_SECONDS", WAIT_SECONDS)  # no task is slow here
    add_job_type()
    make_item(State.UNKNOWN, tenants[0])  # so that reconcile has something to do

    def note(task: str) -> Callable[[], None]:
        return lambda: sessions[task].append(fetch_value("SELECT pg_backend_pid()", using="keeper"))

    monkeypatch.setattr(periodic_tasks, "import_string", lambda path: note(path.rpartition(".")[2]))
    with scheduled(*sessions) as mine:
        wait_until(lambda: all(len(used) > 1 for used in sessions.values()), what="all ran twice")
        assert len({*sessions["sweep"][:2], *sessions["count"][:2]}) == 1
        assert len({sessions["sweep"][0], *sessions["reconcile"][:2]}) == 3, "job code gets a new session each time"
        superuser.execute("SELECT pg_terminate_backend(%s)", [sessions["sweep"][0]])
        wait_until(lambda: len(set(sessions["sweep"])) > 1, what="it has connected again")
        monkeypatch.setattr(scheduler, "SPARE_SECONDS", float("inf"))
        monkeypatch.setattr(mine, "is_leader", lambda: False)
        left = "SELECT 1 FROM pg_stat_activity WHERE pid = ANY(%s)"
        wait_until(lambda: not superuser.execute(left, [sessions["sweep"]]).fetchall(), what="it has let go")


@pytest.mark.usefixtures("database")
def test_a_stuck_task_stops_no_other_and_is_started_again_only_after_many_minutes(
    monkeypatch: pytest.MonkeyPatch,
) -> None:
    started: list[str] = []
    may_end = Event()

    def run(name: str) -> None:
        started.append(name)
        if name == "sweep":
            may_end.wait()

    monkeypatch.setattr(PeriodicTask, "load", lambda task: lambda: run(task.name))
    try:
        with scheduled("sweep", "count"):
            wait_until(lambda: started.count("count") > 2, what="the other task goes on")
            assert started.count("sweep") == 1
            monkeypatch.setattr(scheduler, "STUCK_SECONDS", 0.0)
            wait_until(lambda: started.count("sweep") > 1, what="the stuck task is started again")
    finally:
        may_end.set()


def test_a_task_starts_only_once_it_has_something_to_do(superuser: Any, monkeypatch: pytest.MonkeyPatch) -> None:
    started: list[str] = []
    superuser.execute("DELETE FROM audit_unsealed")
    monkeypatch.setattr(PeriodicTask, "load", lambda task: lambda: started.append(task.name))
    with scheduled("seal", "count"):
        wait_until(lambda: started.count("count") > 1, what="two rounds have passed")
        assert "seal" not in started
        add_entries()
        wait_until(lambda: "seal" in started, what="the entry is sealed")

"""The built-in profile of django-tasks-db, on that library's own migrations and workers."""

import json
import os
import re
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass
from pathlib import Path

import pytest
from psycopg.conninfo import make_conninfo

from fencewatch.demo import servers
from tests.factories.node_team import Program
from tests.factories.payment_provider import Provider, provider
from tests.fixtures.cluster import Cluster
from tests.fixtures.processes import wait_until
from tests.mirror.attached import Attached
from tests.mirror.procrastinate_queue import VENV
from tests.mirror.starting import approved_by_two_users, grant_as_printed, start
from tests.mirror.team import Team
from tests.mirror.tenants import assert_apart

pytestmark = pytest.mark.programs

APP = Path(__file__).with_name("django_tasks_app.py")
BUILT_IN = 'extends = "django-tasks-db"\n'
QUARANTINING = f"""{BUILT_IN}read.state = '''CASE status WHEN 'READY' THEN 'queued' WHEN 'RUNNING' THEN 'claimed'
    WHEN 'SUCCESSFUL' THEN 'succeeded' WHEN 'FAILED' THEN 'quarantined' END'''
"""
TABLE = "django_tasks_database_dbtaskresult"
FAILS = {"fails_once": True}


@dataclass(frozen=True)
class Project:
    """Runs the commands of django_tasks_app.py. Tasks are named by their ids."""

    team: Team
    url: str
    bank: Provider
    folder: Path
    stack: ExitStack

    def run(self, *words: str) -> Program:
        log = self.folder / f"{len(list(self.folder.iterdir()))}.log"
        command = [VENV / "bin/python", "-I", APP, self.url, self.bank.url, *words]
        process = servers.spawn(command, log=log, environment={})
        self.stack.callback(servers.end, process)
        return Program(process=process, log=log)

    def enqueue(self, *tasks: dict) -> list[str]:
        return self.run("enqueue", json.dumps(tasks)).finish().split()

    def work(self) -> None:
        self.run("worker", "healthy").finish()

    def freeze_worker(self) -> Program:
        worker = self.run("worker", "frozen")
        self.stack.callback(worker.kill)
        wait_until(lambda: os.waitid(os.P_PID, worker.process.pid, os.WSTOPPED | os.WNOHANG), what="it has a task")
        return worker

    def of(self, task: str, column: str = "status") -> object:
        return self.team.run(f"SELECT {column} FROM {TABLE} t WHERE id = '{task}'").fetchone()[0]

    def let_an_hour_pass(self) -> None:
        self.team.run(f"UPDATE {TABLE} SET enqueued_at = enqueued_at - interval '61 minutes'")
        self.team.run(f"UPDATE {TABLE} SET started_at = started_at - interval '61 minutes'")


@pytest.fixture
def project(team: Team, cluster: Cluster, tmp_path: Path) -> Iterator[Project]:
    if not (VENV / "bin/django-admin").exists():
        pytest.skip("django-tasks-db is not installed. `make test-system` installs it.")
    team.run("DROP TABLE work_item")
    url = make_conninfo(cluster.superuser_url, dbname=team.superuser.info.dbname)
    with provider() as bank, ExitStack() as stack:
        yield Project(team, url, bank, tmp_path, stack)


def redrive(attached: Attached, task: str) -> None:
    attached.let_settle()
    attached.deny(task)
    attached.act(task, "redrive")


def test_a_redriven_django_task_runs_once_and_the_printed_grants_suffice(project: Project, attach) -> None:
    killed, frozen, busy, failed, done, scheduled = project.enqueue({}, {}, {}, FAILS, {}, {"in_days": 1})
    as_enqueued = project.of(failed, row := "to_jsonb(t) - 'enqueued_at' - 'worker_ids'")
    project.freeze_worker().kill()
    project.freeze_worker()
    project.let_an_hour_pass()
    project.freeze_worker()
    project.work()
    grant_as_printed(project.team, "public")
    assert "prune_db_task_results" in " ".join(start(project.team).notes)
    attached = attach(profile=BUILT_IN, may_update=False)

    claimed = dict.fromkeys((killed, frozen, busy), "claimed")
    assert attached.items() == claimed | {failed: "unknown", scheduled: "queued"}
    stalled = attached.ada.get("/work/?stalled=yes").text
    assert [task for task in claimed if attached.page(task) in stalled] == [killed, frozen]
    for path in ("/", "/work/?state=claimed", attached.page(killed), attached.page(busy)):
        text = attached.text(path)
        assert bool(re.search(r"claimed for long(?!er)", text)) == (path != attached.page(busy)), path
        assert not re.findall(r"(?i).{30}(?:unresponsive|stands still|lease (?:expired|r[au]n)|is due)", text), path
    text = attached.text(attached.page(failed)).lower()
    assert ("timeouterror" in text, "__main__.pay" in text, "canary" in text) == (True, True, False)

    attached.act(killed, "revoke")
    assert project.run("error", killed).finish() == "CancelledError"
    for task in (killed, failed):
        redrive(attached, task)
    assert project.of(failed, row) == as_enqueued
    project.work()
    attached.scan()
    assert (list(project.bank.effects), project.bank.repeats) == ([done, killed, failed], 0)
    assert (attached.items()[killed], attached.items()[failed], attached.alarms()) == ("succeeded", "succeeded", {})


def test_a_frozen_worker_overwrites_a_parked_task_and_one_that_ran_again(project: Project, attach) -> None:
    parked, rerun = project.enqueue({}, FAILS)
    workers = [project.freeze_worker(), project.freeze_worker()]
    project.let_an_hour_pass()
    attached = attach(profile=BUILT_IN)
    assert attached.table.profile.late_writes == "accepted"
    for task in (parked, rerun):
        attached.act(task, "revoke")
    redrive(attached, rerun)
    project.work()
    assert [project.of(parked), project.of(rerun)] == ["FAILED", "SUCCESSFUL"]

    for worker in workers:
        worker.wake()
    attached.scan()
    assert [project.of(parked), project.of(rerun)] == ["SUCCESSFUL", "FAILED"]
    assert attached.alarms() == {parked: "contradicted"}


def test_tenants_are_kept_apart_and_an_unknown_migration_stops_actions(project: Project, attach) -> None:
    north, south = project.enqueue(FAILS | {"shop": "north"}, FAILS | {"shop": "south"})
    project.work()
    attached = attach(profile=f"""{BUILT_IN}read.tenant_id = "args_kwargs #>> '{{kwargs,shop}}'" """)
    assert_apart(attached, north=north, south=south)
    attached.let_settle()
    attached.act(north, "verdict", verdict="happened", evidence="it is on the statement")
    assert [project.of(north), project.of(south)] == ["SUCCESSFUL", "FAILED"]

    project.team.run("INSERT INTO django_migrations VALUES (DEFAULT, 'django_tasks_database', '0022_next', now())")
    assert start(project.team).table.read_only.endswith("--profile django-tasks-db")


def test_a_quarantined_task_is_approved_and_runs_once(project: Project, tmp_path: Path) -> None:
    (task,) = project.enqueue(FAILS)
    project.work()
    with approved_by_two_users(project.team, task, profile=QUARANTINING, below=tmp_path):
        project.work()
    assert (list(project.bank.effects), project.bank.repeats, project.of(task)) == ([task], 0, "SUCCESSFUL")

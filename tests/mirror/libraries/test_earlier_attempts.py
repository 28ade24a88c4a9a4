"""A queue may retry a job while an attempt still runs. The retry's error then hides that, and no scan need have seen it."""

from collections.abc import Callable
from typing import Any

import pytest

from tests.factories import batches
from tests.fixtures.processes import wait_until
from tests.mirror.libraries.bank import FAILS, HANGS
from tests.mirror.libraries.delayed_job import DelayedJob
from tests.mirror.libraries.graphile_worker import GraphileWorker
from tests.mirror.libraries.laravel import Laravel
from tests.mirror.libraries.oban import Oban
from tests.mirror.libraries.pg_boss import PgBoss
from tests.mirror.libraries.pg_boss_9 import PgBoss9
from tests.mirror.libraries.procrastinate import Procrastinate
from tests.mirror.libraries.solid_queue import SteadyQueue
from tests.mirror.starting import grant_as_printed

pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]

WARNING = "An earlier worker may still be alive."
THEN_FAILS = {"later_runs": "fails"}


def expired(queue: Any) -> str:
    job = queue.enqueue(HANGS | THEN_FAILS, expireInSeconds=1, retryLimit=1)
    queue.worker()
    wait_until(lambda: queue.of(job, "state = 'failed'"), what="its retry fails")
    return job


def taken_over(queue: Any, *, release: Callable[[str], object] = lambda job: None, **options: Any) -> str:
    queue.freeze_worker(job := queue.enqueue(THEN_FAILS, **options))
    queue.let_pass("8 days", job)
    release(job)
    queue.work_off(job)
    return job


def timed_out(queue: Oban) -> str:
    queue.work_off(job := queue.enqueue(HANGS | THEN_FAILS | {"timeout": 1}))
    queue.call("retry", job)
    queue.work_off(job)
    return job


def retried_as_stalled(queue: Procrastinate) -> str:
    retry = "SELECT procrastinate_retry_job_v2({}, now(), NULL, NULL, NULL)"
    return taken_over(queue, release=lambda job: queue.team.run(retry.format(job)))


def released_by_a_deploy(queue: SteadyQueue) -> str:
    queue.let_pass("1 hour")
    job, old = queue.enqueue(HANGS | THEN_FAILS), queue.worker()
    wait_until(lambda: queue.bank.runs[job], what="it has started")
    old.process.terminate()
    queue.work_off(job)
    return job


def failed_once(queue: Any) -> str:
    queue.work_off(job := queue.enqueue(FAILS))
    if isinstance(queue, SteadyQueue):  # its worker had been up for long
        queue.team.run("UPDATE steady_queue_process SET created_at = created_at - interval '1 hour'")
    return job


CASES = [
    pytest.param(PgBoss, expired, marks=pytest.mark.every_commit, id="pg-boss"),
    pytest.param(PgBoss9, expired, id="pg-boss-9"),
    pytest.param(GraphileWorker, lambda queue: taken_over(queue, maxAttempts=2), id="graphile-worker"),
    pytest.param(DelayedJob, taken_over, id="delayed_job"),
    pytest.param(Laravel, lambda queue: taken_over(queue, tries=2), id="laravel"),
    pytest.param(Oban, timed_out, id="oban"),
    pytest.param(Procrastinate, retried_as_stalled, id="procrastinate"),
    pytest.param(SteadyQueue, released_by_a_deploy, id="steady-queue"),
]


@pytest.mark.parametrize(("library", "lose_an_attempt"), CASES)
def test_a_rerun_asks_about_an_attempt_that_a_later_error_hides(team, tmp_path, attach, library, lose_an_attempt):
    with library.installed(team, tmp_path) as queue:
        grant_as_printed(team, queue.schema, *queue.options)
        plain, job = failed_once(queue), lose_an_attempt(queue)
        attached = attach(profile=queue.profile)
        assert (queue.bank.runs[job], queue.row(attached, job).state) == (2, "dead")
        attached.let_settle()
        assert [WARNING in attached.text(attached.page(one)) for one in (plain, job)] == [False, True]
        for one in (plain, job):
            attached.deny(one)
        assert ["worker_exited" in attached.form(one, "redrive")[1] for one in (plain, job)] == [False, True]
        assert attached.send(attached.form(job, "redrive"), worker_exited="").status_code == 422


@pytest.mark.every_commit
@pytest.mark.parametrize(
    ("key", "doubted"),
    [("", "retried"), ("read.may_have_lost_attempt = \"id = 'once'\"", "once")],
    ids=["default", "own"],
)
def test_a_teams_own_profile_asks_about_earlier_attempts_until_an_exit_is_confirmed(team, attach, key, doubted) -> None:
    team.run("""
        CREATE TABLE jobs (id text PRIMARY KEY, status text DEFAULT 'dead', attempts int, error text DEFAULT 'HTTP 503');
        INSERT INTO jobs (id, attempts) VALUES ('once', 1), ('retried', 2)""")
    team.run(f"GRANT SELECT ON jobs TO {team.role}")
    attached = attach(
        profile=f"""
        table = "jobs"
        key = ["id"]
        read.state = "status"
        read.claimable = "status = 'queued'"
        read.attempts = "attempts"
        read.error = "error"
        write.requeue = "status = 'queued'"
        {key}"""
    )
    attached.let_settle()
    jobs = ("once", "retried")
    assert [job for job in jobs if WARNING in attached.text(attached.page(job))] == [doubted]
    for job in jobs:
        attached.deny(job)
    previews = {job: batches.preview(attached.people["ada"], "redrive", [attached.digest(job)]) for job in jobs}
    assert [job for job in jobs if 'name="worker_exited"' in attached.ada.get(f"/batches/{previews[job]}/").text] == [
        doubted
    ]
    attached.act(doubted, "confirm_exit")
    page = attached.text(attached.page(doubted))
    assert ("HTTP 503" in page, WARNING in page) == (True, False)

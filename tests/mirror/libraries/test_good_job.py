"""Tests that apply only to GoodJob: its advisory locks, heartbeats, cleanup, retries, pauses and versions."""

import json
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from fencewatch.workitems.mirror.table.rows import look_up_query
from tests.fixtures.processes import WAIT_SECONDS, wait_until
from tests.mirror.libraries.bank import FAILS
from tests.mirror.libraries.good_job import GoodJob
from tests.mirror.libraries.on_call import OnCall
from tests.mirror.starting import grant_as_printed, refusal, start
from tests.mirror.team import Team

pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]

LOCK = "SELECT pg_advisory_lock(('x' || left(md5('good_jobs-' || %s), 16))::bit(64)::bigint)"


@pytest.fixture
def queue(request: pytest.FixtureRequest, team: Team, tmp_path: Path) -> Iterator[GoodJob]:
    """GoodJob with its default lock strategy, unless the test names a version."""
    with GoodJob.installed(team, tmp_path, getattr(request, "param", "advisory")) as made:
        yield made


def wait_for_no_locks(queue: GoodJob) -> None:
    locks = "SELECT FROM pg_locks l JOIN pg_database d ON d.oid = l.database"
    locks += " WHERE l.locktype = 'advisory' AND d.datname = current_database()"
    wait_until(lambda: not queue.team.run(locks).rowcount, what="the worker's session ends")


@pytest.mark.parametrize("queue", ["4.0", "advisory"], indirect=True)
def test_good_job_is_read_by_the_url_alone_and_acts_only_when_its_profile_is_named(queue: GoodJob) -> None:
    grant_as_printed(queue.team, queue.schema, *queue.options)
    found, named = start(queue.team).table, start(queue.team, *queue.options).table
    assert (found.profile.source, found.is_known, found.profile.time_zone) == ("good_job", True, "UTC")
    assert "--profile good_job" in found.read_only
    assert named.read_only == ""


def test_the_tables_of_version_3_are_refused_with_their_version(queue: GoodJob, monkeypatch) -> None:
    monkeypatch.chdir(queue.folder)  # the refusal comes with a draft
    queue.team.run("ALTER TABLE good_jobs DROP locked_by_id, DROP locked_at, DROP lock_type")
    queue.team.run("ALTER TABLE good_job_executions DROP duration")
    assert "it has the tables of version 3 or earlier" in refusal(queue.team, *queue.options)


@pytest.mark.parametrize(
    ("queue", "in_batches"),
    [
        ("advisory", False),
        pytest.param("advisory", True, marks=pytest.mark.long),
        pytest.param("4.0", False, marks=pytest.mark.long),
        pytest.param("hybrid", False, marks=pytest.mark.long),
    ],
    indirect=["queue"],
)
def test_a_taken_job_can_be_redriven_only_once_its_advisory_lock_is_free(queue: GoodJob, attach, in_batches) -> None:
    frozen = queue.freeze_worker(job := queue.enqueue(retries=True))
    queue.let_pass("3 minutes")
    attached = attach(profile=queue.profile)
    on_call = OnCall(attached, {"job": job}, version=queue.version_of, in_batches=in_batches)
    assert on_call.do("take") == {"job"}
    attached.let_settle()
    attached.deny(job)
    assert on_call.do("redrive") == set()
    assert "still holds its advisory lock" in attached.text(attached.page(job))

    frozen.kill()
    wait_for_no_locks(queue)
    queue.worker()
    queue.wait_for_end(other := queue.enqueue())
    assert queue.bank.payments == [other], "a free worker leaves a taken job alone"
    attached.ours.execute("UPDATE mirrored_row SET relabel_at = relabel_at - interval '1 minute'")
    attached.scan()
    assert on_call.do("redrive") == {"job"}
    queue.wait_for_end(job)
    assert (queue.bank.payments, on_call.states(), attached.alarms()) == ([other, job], {"job": "succeeded"}, {})


def test_a_job_is_not_cancelled_while_a_worker_has_locked_it_and_has_yet_to_write(queue: GoodJob, attach) -> None:
    job = queue.enqueue()
    on_call = OnCall(attach(profile=queue.profile), {"job": job}, version=queue.version_of, in_batches=False)
    with psycopg.connect(queue.url, autocommit=True) as worker:
        worker.execute(LOCK, [job])
        assert on_call.do("cancel") == set()
    wait_for_no_locks(queue)
    assert on_call.do("cancel") == {"job"}
    wait_for_no_locks(queue)  # the cancellation keeps none


def test_pg_locks_is_read_once_for_all_rows_and_another_databases_lock_does_not_count(queue: GoodJob, attach) -> None:
    jobs = [queue.enqueue(FAILS) for _ in range(3)]
    queue.work_off(*jobs)
    wait_for_no_locks(queue)
    attached = attach(profile=queue.profile)
    with psycopg.connect(queue.url) as here, psycopg.connect(queue.url, dbname=attached.ours.info.dbname) as elsewhere:
        here.execute(LOCK, [jobs[0]])
        elsewhere.execute(LOCK, [jobs[1]])
        assert [set(queue.row(attached, job).why_not) for job in jobs] == [{"requeue"}, set(), set()]
    statement, *others = look_up_query(attached.table, [(job,) for job in jobs], searches=False)
    plan = [line for (line,) in attached.source.read(f"EXPLAIN ANALYZE {statement}", *others)]
    (scan,) = [line for line in plan if "Function Scan on pg_lock_status" in line]
    assert scan.endswith("loops=1)")


@pytest.mark.long
def test_a_long_job_stalls_only_when_its_processes_heartbeat_stops(queue: GoodJob, attach) -> None:
    queue.freeze_worker(job := queue.enqueue())
    attached = attach(profile=queue.profile, url=f"{queue.team.url}?options=-c%20timezone%3DAsia/Tokyo")
    queue.let_pass("1 hour", job)
    row = queue.row(attached, job)
    assert (row.lease_owner.startswith("web1:"), 0 < row.lease_expires_at - queue.now() <= 120) == (True, True)
    queue.let_pass("3 minutes")
    assert queue.row(attached, job).lease_expires_at < queue.now()
    queue.let_pass("3 minutes")
    queue.release_dead_processes()
    row = queue.row(attached, job)
    assert (row.state, row.lease_owner, row.lease_expires_at < queue.now()) == ("claimed", None, True)


def test_a_free_worker_and_the_cleanup_spare_only_a_taken_job(queue: GoodJob, attach) -> None:
    taken, rerun = queue.enqueue(), queue.enqueue()
    queue.freeze_worker(taken, rerun).kill()
    attach(profile=queue.profile).act(taken, "revoke")
    wait_for_no_locks(queue)
    queue.work_off(rerun)
    queue.let_pass("15 days")
    queue.clean()
    assert (queue.bank.payments, queue.of(rerun, "true"), queue.of(taken, "true")) == ([rerun], None, True)


@pytest.mark.long
def test_an_old_workers_late_success_is_read_as_one_although_the_row_keeps_an_error(queue: GoodJob, attach) -> None:
    pays, retries, fails = queue.enqueue(), queue.enqueue(FAILS, retries=True), queue.enqueue(FAILS)
    frozen = queue.freeze_worker(pays, retries, fails)
    attached = attach(profile=queue.profile)
    for job in (pays, retries, fails):
        attached.act(job, "revoke")
    frozen.wake()
    attached.scan()
    assert "Stopped by an operator" in queue.of(pays, "error")
    assert [queue.row(attached, job).state for job in (pays, retries, fails)] == ["succeeded", "unknown", "dead"]
    assert attached.alarms().keys() == {pays, retries, fails}


@pytest.mark.long
def test_a_redrive_counts_the_last_execution_and_renews_no_retries(queue: GoodJob, attach) -> None:
    queue.work_off(job := queue.enqueue(FAILS))
    wait_for_no_locks(queue)
    before = queue.of(job, "serialized_params")
    attach(profile=queue.profile).redrive(job)
    assert queue.of(job, "serialized_params") == before | {"executions": 1}


@pytest.mark.long
def test_a_later_job_bars_a_redrive_only_with_the_same_arguments_and_even_after_a_retry(queue: GoodJob, attach) -> None:
    queue.work_off(first := queue.enqueue(key="invoice"), limited := queue.enqueue(key="account"))
    queue.enqueue(key="invoice", later=True)
    other = queue.enqueue({"invoice": 2}, later=True)
    queue.team.run(f"UPDATE good_jobs SET concurrency_key = 'account' WHERE id = '{other}'")
    queue.team.run(f"UPDATE good_jobs SET created_at = created_at + '1 hour' WHERE id = '{first}'")  # as a retry does
    wait_for_no_locks(queue)
    attached = attach(profile=queue.profile)
    assert [set(queue.row(attached, job, searches=True).why_not) for job in (first, limited)] == [{"requeue"}, set()]


@pytest.mark.long
def test_discarded_superseded_and_throttled_jobs_need_no_operator(queue: GoodJob, attach) -> None:
    queue.work_off(throttled := queue.enqueue(FAILS, retries=True), failing := queue.enqueue(FAILS, retries=True))
    for table in ("good_jobs", "good_job_executions"):
        error = "GoodJob::ActiveJobExtensions::Concurrency::ThrottleExceededError: too many"
        queue.team.run(f"UPDATE {table} SET error = '{error}' WHERE active_job_id = '{throttled}'")
    discarded, superseded = queue.enqueue(), queue.enqueue()
    finish = "UPDATE good_jobs SET finished_at = created_at"
    queue.team.run(f"{finish}, error = 'GoodJob::Job::DiscardJobError: From the dashboard' WHERE id = '{discarded}'")
    queue.team.run(f"{finish}, error = 'Net::ReadTimeout', retried_good_job_id = '{failing}' WHERE id = '{superseded}'")
    attached = attach(profile=queue.profile)
    assert [attached.items()[job] for job in (discarded, superseded)] == ["failed_terminal"] * 2
    assert [queue.row(attached, job).failing_since is None for job in (throttled, failing)] == [True, False]


@pytest.mark.long
def test_a_pause_of_a_queue_a_class_or_a_label_holds_a_job_back_but_allows_its_redrive(queue: GoodJob, attach) -> None:
    queue.work_off(job := queue.enqueue(FAILS))
    wait_for_no_locks(queue)
    queue.team.run("UPDATE good_jobs SET labels = '{urgent}'")
    queue.pause(queues=["default"])
    (attached := attach(profile=queue.profile)).redrive(job)
    queue.let_pass("2 minutes")
    claimable = []
    for pause in ({"queues": ["default"]}, {"job_classes": ["Pay"]}, {"labels": ["urgent"]}, {"queues": ["mail"]}):
        queue.pause(**pause)
        claimable.append(queue.row(attached, job).is_claimable)
    assert claimable == [False, False, False, True]


@pytest.mark.every_commit
def test_a_rerun_and_run_now_wake_the_workers_of_the_jobs_queue(queue: GoodJob, attach) -> None:
    queue.work_off(dead := queue.enqueue(FAILS), retrying := queue.enqueue(FAILS, retries=True))
    wait_for_no_locks(queue)
    queue.team.run(f"UPDATE good_jobs SET queue_name = 'mail' WHERE id = '{retrying}'")
    attached = attach(profile=queue.profile)
    with psycopg.connect(queue.url, autocommit=True) as worker:
        worker.execute("LISTEN good_job")
        attached.redrive(dead)
        attached.act(retrying, "run_now")
        queue.team.run("NOTIFY good_job, '{}'")
        heard = [json.loads(one.payload) for one in worker.notifies(timeout=WAIT_SECONDS, stop_after=3)]
    assert heard == [{"queue_name": "default"}, {"queue_name": "mail"}, {}]


@pytest.mark.every_commit
def test_the_callback_job_of_a_batch_cannot_be_cancelled(queue: GoodJob, attach) -> None:
    jobs = {name: queue.enqueue(later=True) for name in ("callback", "plain")}
    queue.team.run(f"UPDATE good_jobs SET batch_callback_id = gen_random_uuid() WHERE id = '{jobs['callback']}'")
    attached = attach(profile=queue.profile)
    assert OnCall(attached, jobs, version=queue.version_of, in_batches=False).do("cancel") == {"plain"}
    assert "It is the callback of a batch" in attached.text(attached.page(jobs["callback"]))

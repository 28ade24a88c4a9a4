"""Tests that apply only to pg-boss: its retry, queue policies, flows and maintenance."""

import hashlib
import re
from collections.abc import Iterator
from pathlib import Path

import psycopg
import pytest

from fencewatch.workitems.features.readiness.doctor.mirror import attached_table
from fencewatch.workitems.mirror.table.connection import parse_url
from fencewatch.workitems.mirror.writing.access_check import KeeperCheck
from fencewatch.workitems.text.access_faults import REASONS
from tests.fixtures.processes import WAIT_SECONDS
from tests.mirror.libraries.bank import FAILS
from tests.mirror.libraries.pg_boss import PgBossByHand as PgBoss
from tests.mirror.starting import start
from tests.mirror.team import Team

pytestmark = pytest.mark.programs


each_version = pytest.mark.parametrize("queue", PgBoss.cases(), indirect=True)


@pytest.fixture
def queue(request: pytest.FixtureRequest, team: Team, tmp_path: Path) -> Iterator[PgBoss]:
    with PgBoss.installed(team, tmp_path, getattr(request, "param", "")) as made:
        yield made


def test_a_redrive_leaves_a_job_as_the_retry_or_resume_of_pg_boss_does(queue: PgBoss, attach) -> None:
    queue.call("createQueue", "apart", {"partition": True})
    failed, failed_twin = (queue.failed("apart", priority=3) for _ in range(2))
    cancelled, cancelled_twin = queue.enqueue(), queue.enqueue()
    queue.let_pass("2 days")
    attached = attach(profile=queue.profile)
    attached.act(cancelled, "abandon")
    attached.scan()
    attached.redrive(failed, cancelled)
    queue.call("retry", "apart", failed_twin)
    for method in ("cancel", "resume"):
        queue.call(method, "pay", cancelled_twin)
    same = """(to_jsonb(t) - '{id,created_on,started_on,start_after,keep_until}'::text[], started_on IS NULL,
               keep_until - start_after, start_after > now() - interval '1 hour')"""
    for job, twin in ((failed, failed_twin), (cancelled, cancelled_twin)):
        assert queue.of(job, same) == queue.of(twin, same)


@each_version
def test_the_maintenance_of_pg_boss_spares_revoked_and_redriven_jobs(queue: PgBoss, attach) -> None:
    redriven, forgotten = queue.failed(), queue.failed()
    taken, rerun, expired = queue.running(retryLimit=2), queue.running(retryLimit=2), queue.running()
    attached = attach(profile=queue.profile)
    attached.act(taken, "revoke")
    queue.let_pass("30 days")
    queue.team.run(f"UPDATE pgboss.job SET keep_until = now() + interval '1 day' WHERE id = '{rerun}'")
    attached.scan()
    attached.redrive(redriven)
    queue.supervise()
    attached.scan()
    assert set(queue.fetch()) == {redriven, rerun}
    assert (queue.row(attached, taken).state, queue.row(attached, expired).outcome_code) == ("unknown", "job_expired")
    assert attached.alarms()[forgotten] == "vanished"
    attached.let_settle()
    attached.deny(expired)
    assert "worker_exited" in attached.form(expired, "redrive")[1]


@each_version
def test_the_start_says_how_many_queues_retry_and_what_is_deleted(queue: PgBoss, source) -> None:
    queue.call("updateQueue", "letters", {"retryLimit": 0})
    said = "\n".join(start(queue.team).notes)
    assert (said.count("Queues with retries: 1."), said.count("resolved or not")) == (1, 1), said


def test_a_heartbeat_extends_the_lease_and_is_no_new_claim(queue: PgBoss, attach) -> None:
    beating, silent = (queue.running(heartbeatSeconds=300) for _ in range(2))
    queue.let_pass("10 minutes")
    attached = attach(profile=queue.profile, scans=False)
    before = queue.row(attached, beating)
    queue.call("touch", "pay", beating)
    after = queue.row(attached, beating)
    assert before.lease_expires_at < queue.now() < after.lease_expires_at
    assert after.claim == before.claim
    queue.supervise()
    assert [queue.row(attached, job).outcome_code for job in (beating, silent)] == [None, "heartbeat_lost"]


def test_a_later_job_with_the_same_key_bars_a_redrive_unless_the_policy_only_orders_jobs(queue: PgBoss, attach) -> None:
    cases = [
        (policy, key) for policy in ("short", "stately", "exclusive", "singleton", "standard") for key in ("a", "")
    ]
    first, latest = {}, []
    for policy, key in cases:
        queue.call("createQueue", name := f"{policy}-{key}", {"policy": policy})
        options = {"singletonKey": key} if key else {}
        first[policy, key], later = (queue.failed(name, **options) for _ in "12")
        latest += [later, queue.failed(name, singletonKey="b")]
        queue.call("cancel", name, queue.enqueue(to=name, **options))
    attached = attach(profile=queue.profile)
    assert not any(queue.row(attached, job).why_not for job in first.values()), "a scan does not search"
    refused = {case for case, job in first.items() if queue.row(attached, job, searches=True).why_not}
    assert refused == set(cases) - {("singleton", "a"), ("singleton", ""), ("standard", "")}
    assert not any(queue.row(attached, job, searches=True).why_not for job in latest)


def test_only_jobs_that_pg_boss_would_fetch_are_claimable(queue: PgBoss, attach) -> None:
    policies, jobs = ("singleton", "stately", "key_strict_fifo"), [queue.enqueue()]
    queue.call("pauseQueue", "pay")
    for policy in policies:
        queue.call("createQueue", policy, {"policy": policy})
    waits_its_turn = queue.failed("singleton", singletonKey="held")
    holders = [queue.running(policy, singletonKey="held") for policy in policies]
    jobs += [queue.enqueue(to=policy, singletonKey=key) for policy in policies for key in ("held", "free")]
    attached = attach(profile=queue.profile)
    attached.redrive(waits_its_turn)
    queue.let_pass("5 minutes")
    claimable = [job for job in (*jobs, waits_its_turn) if queue.row(attached, job).is_claimable]
    assert claimable == jobs[2::2] == [job for name in ("pay", *policies) for job in queue.fetch(name)]

    attached.scan()
    attached.act(holders[-1], "revoke")
    assert (queue.fetch("key_strict_fifo"), queue.row(attached, jobs[-2]).is_claimable) == ([], True), "it is overdue"


@each_version
def test_a_taken_job_gets_no_copy_in_a_dead_letter_queue_and_can_be_redriven(queue: PgBoss, attach) -> None:
    queue.call("updateQueue", "pay", {"deadLetter": "letters"})
    queue.failed()
    taken = queue.running()
    queue.let_pass("2 hours")
    attached = attach(profile=queue.profile)
    attached.act(taken, "revoke")
    attached.redrive(taken)
    assert (queue.fetch(), len(queue.fetch("letters"))) == ([taken], 1)


def test_a_flow_goes_on_once_its_failed_job_is_found_to_have_happened(queue: PgBoss, attach) -> None:
    step = {"name": "pay", "options": {"retryLimit": 0}}
    jobs = queue.call("flow", [step | {"ref": "first"}, step | {"ref": "second", "dependsOn": ["first"]}])
    queue.call("fail", "pay", queue.fetch())
    attached = attach(profile=queue.profile)
    assert not queue.row(attached, jobs["second"]).is_claimable
    attached.let_settle()
    attached.act(jobs["first"], "verdict", verdict="happened", evidence="it is on the statement")
    queue.call("resolveFlow")
    assert queue.row(attached, jobs["second"]).is_claimable
    assert queue.fetch() == [jobs["second"]]


@each_version
def test_a_frozen_worker_can_write_again_once_its_job_is_redriven(queue: PgBoss, attach) -> None:
    jobs = [queue.enqueue(), queue.enqueue(FAILS)]
    worker = queue.freeze_worker(*jobs)
    queue.let_pass("2 hours")
    attached = attach(profile=queue.profile)
    assert attached.table.profile.late_writes == "rejected while parked"
    for job in jobs:
        attached.act(job, "revoke")
    versions = [queue.of(job, "xmin") for job in jobs]
    for method, job in zip(("complete", "fail"), jobs, strict=True):
        queue.call(method, "pay", job)
    assert [queue.of(job, "xmin") for job in jobs] == versions
    attached.redrive(*jobs)
    assert set(queue.fetch()) == set(jobs)

    worker.wake()
    if queue.version == "12":  # its work() checks the attempt, but a call with a bare id does not
        assert [queue.of(job, "state") for job in jobs] == ["active", "active"]
        for method, job in zip(("complete", "fail"), jobs, strict=True):
            queue.call(method, "pay", job)
    assert [queue.of(job, "state") for job in jobs] == ["completed", "failed"]


@pytest.mark.parametrize("queue", ["10"], indirect=True)
@pytest.mark.long
def test_version_10_is_read_without_planning_each_queues_partition_again(queue: PgBoss, attach) -> None:
    for number in range(300):
        queue.call("createQueue", f"shop-{number}")
    job = queue.failed("shop-7")
    attached = attach(profile=queue.profile)
    assert attached.items() == {job: "unknown"}
    read = ", ".join(sql for name, sql in attached.table.values.items() if name != "why_not")
    plan = "\n".join(line for (line,) in queue.team.run(f"EXPLAIN SELECT {read} FROM job t"))
    partitions = re.findall(r" on (j[0-9a-f]{56}) ", plan)
    assert 300 < len(partitions) == len(set(partitions))
    attached.redrive(job)
    assert queue.fetch("shop-7") == [job]


def test_an_unknown_schema_is_named_everywhere_and_no_privilege_is_blamed(queue: PgBoss, attach) -> None:
    attached = attach(profile=queue.profile)
    check = KeeperCheck(parse_url(queue.team.url), say=(said := []).append)
    check.run(attached.mirror)
    queue.team.run(queue.next_schema)
    attached.scan()
    check.run(attached.mirror)
    doctor = " ".join(map(str, attached_table()))
    for text in (*said, attached.text(), doctor):
        assert re.search("it has 999, and the profile knows 21 to 50, of pg-boss 10.0 to 12.45.*--profile", text)
    health = attached.ada.get("/health/").text
    assert REASONS["unknown_schema"].cause in health
    assert not re.search("(?i)privilege|GRANT", " ".join((*said, attached.text(), doctor, health)))


def test_a_rerun_notifies_the_workers_as_retry_does_if_its_queue_asks_for_that(queue: PgBoss, attach) -> None:
    queue.call("createQueue", "prompt", {"notify": True})
    quiet, job, twin = queue.failed(), queue.failed("prompt"), queue.failed("prompt")
    attached = attach(profile=queue.profile)
    with psycopg.connect(queue.url, autocommit=True) as worker:
        worker.execute(f"LISTEN pgboss_{hashlib.sha224(b'pgboss').hexdigest()[:24]}")
        attached.redrive(quiet, job)
        queue.call("retry", "prompt", twin)
        assert [one.payload for one in worker.notifies(timeout=WAIT_SECONDS, stop_after=2)] == ["prompt", "prompt"]

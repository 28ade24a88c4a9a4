"""The built-in profile of graphile-worker, beside that library's own retry, job keys, named queues and rescue."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from fencewatch.workitems.mirror.table.connection import Source
from tests.factories.payment_provider import answer
from tests.mirror.node_queues import (
    GRAPHILE_WORKER,
    GraphileWorker,
    assert_refused,
    node_queue,
    redrive,
)
from tests.mirror.team import Team

FAILS = {"fails": "declined"}
each_version = pytest.mark.parametrize("queue", GRAPHILE_WORKER, indirect=True)
pytestmark = pytest.mark.programs


@pytest.fixture
def queue(request: pytest.FixtureRequest, team: Team, source: Source, tmp_path: Path) -> Iterator[GraphileWorker]:
    with node_queue(getattr(request, "param", "graphile-worker"), team, source, tmp_path) as made:
        yield made


def test_a_redrive_equals_rescheduling_the_job_with_one_more_attempt(queue: GraphileWorker, attach) -> None:
    job, twin = (queue.add(FAILS, maxAttempts=25, priority=3, jobKey=key) for key in "ab")
    queue.call("rescheduleJobs", [job, twin], {"attempts": 24})
    queue.let_pass("30 days")
    began = queue.now()
    queue.work_off(job, twin)
    attached = attach(profile=queue.profile)
    assert began < queue.row(attached, job).updated_at < queue.now(), "when it failed"
    redrive(attached, job)
    queue.team.run(f"SELECT graphile_worker.reschedule_jobs('{{{twin}}}', run_at := now(), max_attempts := 26)")
    same = "(to_jsonb(t) - '{id,key,run_at,created_at,updated_at}'::text[], run_at <= now())"
    assert queue.of(job, same) == queue.of(twin, same)
    queue.call("cleanup", {"tasks": ["DELETE_PERMAFAILED_JOBS"]})
    assert queue.add(jobKey="a") == job, "it is still there, with its key"


@each_version
def test_a_job_that_was_replaced_or_removed_by_its_key_is_not_redriven(queue: GraphileWorker, attach) -> None:
    running, removed, dead, kept = (queue.add(FAILS, jobKey=key) for key in ("running", "removed", "dead", "kept"))
    worker = queue.freeze_worker(running, removed, dead, kept)
    queue.add(jobKey="running", later=True)
    queue.team.run("SELECT graphile_worker.remove_job('removed')")
    worker.wake()
    queue.add(jobKey="dead", later=True)
    attached = attach(profile=queue.profile)
    redrive(attached, kept)
    for job in (running, removed, dead):
        assert "replaced" in queue.row(attached, job).why_not["requeue"]
    attached.deny(running)
    assert_refused(queue, attached, running, "redrive")


@each_version
def test_a_job_that_holds_a_named_queue_cannot_be_revoked_and_blocks_a_redriven_job(
    queue: GraphileWorker, attach
) -> None:
    queue.work_off(failed := queue.add(FAILS, queueName="ledger"))
    queue.freeze_worker(holder := queue.add(queueName="ledger")).kill()
    attached = attach(profile=queue.profile)
    assert "named queue" in queue.row(attached, holder).why_not["park"]
    assert_refused(queue, attached, holder, "revoke")
    redrive(attached, failed)
    queue.let_pass("5 minutes")
    assert not queue.row(attached, failed).is_claimable
    queue.call("forceUnlockWorkers", [queue.row(attached, holder).lease_owner])
    assert queue.row(attached, failed).is_claimable


def test_a_redriven_batch_repeats_only_the_parts_that_failed(queue: GraphileWorker, attach) -> None:
    job = queue.add([{"name": "a"}, {"name": "b"}])
    attached = attach(profile=queue.profile)
    queue.bank.answers.append(answer(503))
    queue.worker()
    queue.wait_for_end(job)
    attached.scan()
    redrive(attached, job)
    queue.wait_for_end(job)
    attached.scan()
    assert (set(queue.bank.effects), queue.bank.repeats, attached.alarms()) == ({f"{job}-a", f"{job}-b"}, 0, {})


def test_graphile_workers_rescue_after_four_hours_spares_a_revoked_job(queue: GraphileWorker, attach) -> None:
    taken, rerun, single = (queue.add(maxAttempts=attempts) for attempts in (25, 25, 1))
    queue.freeze_worker(taken, rerun, single).kill()
    attached = attach(profile=queue.profile)
    attached.act(taken, "revoke")
    queue.let_pass("241 minutes")
    queue.work_off(taken, rerun, single)
    assert list(queue.bank.effects) == [rerun]
    assert [queue.row(attached, job).state for job in (taken, single)] == ["dead", "dead"]


@each_version
def test_a_frozen_workers_late_success_deletes_a_parked_job_and_raises_an_alarm(queue: GraphileWorker, attach) -> None:
    succeeds, fails = queue.add(maxAttempts=25), queue.add(FAILS, maxAttempts=25)
    worker = queue.freeze_worker(succeeds, fails)
    attached = attach(profile=queue.profile)
    assert attached.table.profile.late_writes == "accepted"
    for job in (succeeds, fails):
        attached.act(job, "revoke")
    version = queue.of(fails, "xmin")
    worker.wake()
    attached.scan()
    assert [queue.of(job, "xmin") for job in (succeeds, fails)] == [None, version]
    assert (list(queue.bank.effects), attached.alarms()) == ([succeeds], {succeeds: "vanished"})


def test_a_reused_job_key_keeps_a_verdict_and_a_withdrawn_job_cannot_be_redriven(queue: GraphileWorker, attach) -> None:
    queue.work_off(decided := queue.add(FAILS, jobKey="a"))
    queue.call("permanentlyFailJobs", [withdrawn := queue.add(jobKey="b", later=True)], "not wanted")
    attached = attach(profile=queue.profile)
    attached.let_settle()
    attached.act(decided, "verdict", verdict="happened", evidence="it is on the statement")
    queue.add(jobKey="a", later=True)
    attached.scan()
    assert (attached.items()[decided], attached.alarms()) == ("succeeded", {})
    assert "withdrawn" in queue.row(attached, withdrawn).why_not["requeue"]

"""Tests that apply only to graphile-worker: its retry, job keys, named queues and rescue of locked jobs."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mirror.libraries.bank import FAILS, IS_INVALID
from tests.mirror.libraries.graphile_worker import GraphileWorker
from tests.mirror.starting import grant_as_printed
from tests.mirror.team import Team

each_version = pytest.mark.parametrize("queue", GraphileWorker.cases(), indirect=True)
pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]


@pytest.fixture
def queue(request: pytest.FixtureRequest, team: Team, tmp_path: Path) -> Iterator[GraphileWorker]:
    with GraphileWorker.installed(team, tmp_path, getattr(request, "param", "")) as made:
        grant_as_printed(team, made.schema)  # its tables have row security
        yield made


def test_a_redrive_equals_rescheduling_the_job_with_one_more_attempt(queue: GraphileWorker, attach) -> None:
    job, twin = (queue.enqueue(FAILS, maxAttempts=25, priority=3, jobKey=key) for key in "ab")
    queue.call("rescheduleJobs", [job, twin], {"attempts": 24})
    queue.let_pass("30 days")
    began = queue.now()
    queue.work_off(job, twin)
    attached = attach(profile=queue.profile)
    assert began < queue.row(attached, job).updated_at < queue.now(), "when it failed"
    attached.redrive(job)
    queue.team.run(f"SELECT graphile_worker.reschedule_jobs('{{{twin}}}', run_at := now(), max_attempts := 26)")
    same = "(to_jsonb(t) - '{id,key,run_at,created_at,updated_at}'::text[], run_at <= now())"
    assert queue.of(job, same) == queue.of(twin, same)
    queue.call("cleanup", {"tasks": ["DELETE_PERMAFAILED_JOBS"]})
    assert queue.enqueue(jobKey="a") == job, "it is still there, with its key"


@each_version
def test_a_job_that_was_replaced_or_removed_by_its_key_is_not_redriven(queue: GraphileWorker, attach) -> None:
    running, removed, dead, kept = (queue.enqueue(FAILS, jobKey=key) for key in ("running", "removed", "dead", "kept"))
    worker = queue.freeze_worker(running, removed, dead, kept)
    queue.enqueue(jobKey="running", later=True)
    queue.team.run("SELECT graphile_worker.remove_job('removed')")
    worker.wake()
    queue.enqueue(jobKey="dead", later=True)
    attached = attach(profile=queue.profile)
    attached.redrive(kept)
    for job in (running, removed, dead):
        assert "replaced" in queue.row(attached, job).why_not["requeue"]


@each_version
def test_a_killed_workers_job_blocks_a_redriven_one_in_its_named_queue(queue: GraphileWorker, attach) -> None:
    queue.work_off(failed := queue.enqueue(FAILS, queueName="ledger"))
    queue.freeze_worker(holder := queue.enqueue(queueName="ledger")).kill()
    attached = attach(profile=queue.profile)
    attached.redrive(failed)
    queue.let_pass("5 minutes")
    assert not queue.row(attached, failed).is_claimable
    queue.call("forceUnlockWorkers", [queue.row(attached, holder).lease_owner])
    assert queue.row(attached, failed).is_claimable


@each_version
def test_a_take_frees_the_named_queue_of_a_killed_worker(queue: GraphileWorker, attach) -> None:
    held = [queue.enqueue(queueName=name, retries=True) for name in ("ledger", "mail")]
    queue.freeze_worker(*held).kill()
    behind, still_behind = (queue.enqueue(queueName=name) for name in ("ledger", "mail"))
    attached = attach(profile=queue.profile, may_update=False)
    attached.act(held[0], "revoke")
    queue.work_off(behind)
    assert (list(queue.bank.payments), queue.bank.runs[held[0]], queue.bank.runs[still_behind]) == ([behind], 1, 0)


# What a start printed before a take could free a named queue.
FORMER_ROLE = "REVOKE UPDATE ON _private_job_queues FROM {0}; DROP POLICY update_by_{0} ON _private_job_queues"
OWN_PARK = 'write.park = "locked_at = NULL, locked_by = NULL, max_attempts = t.attempts"'


@pytest.mark.parametrize(
    ("own", "refusal"),
    [("", "GRANT UPDATE (locked_at, locked_by) ON"), (OWN_PARK, "would stay locked"), ('read.why_not_park = ""', None)],
    ids=["built in", "its own write", "its own reason"],
)
def test_a_role_that_may_not_free_a_named_queue_keeps_its_actions(queue: GraphileWorker, attach, own, refusal) -> None:
    queue.team.run(FORMER_ROLE.format(queue.team.role))
    plain, named = queue.enqueue(), queue.enqueue(queueName="ledger")
    queue.freeze_worker(plain, named).kill()
    waiting = queue.enqueue(queueName="ledger")
    attached = attach(profile=queue.profile + own, may_update=False)
    attached.act(plain, "revoke")
    if own != OWN_PARK:  # which cannot park a job without an attempt
        attached.act(waiting, "abandon")
    if refusal:
        assert (attached.form(named, "revoke"), refusal in attached.text(attached.page(named))) == (None, True)
    else:
        attached.act(named, "revoke")


def test_a_redriven_batch_repeats_only_the_parts_that_failed(queue: GraphileWorker, attach) -> None:
    job = queue.enqueue([{"name": "a"}, {"name": "b"} | FAILS])
    attached = attach(profile=queue.profile)
    queue.worker()
    queue.wait_for_end(job)
    attached.scan()
    attached.redrive(job)
    queue.wait_for_end(job)
    attached.scan()
    assert (queue.bank.payments, attached.alarms()) == ([f"{job}-a", f"{job}-b"], {})


def test_graphile_workers_rescue_after_four_hours_spares_a_revoked_job(queue: GraphileWorker, attach) -> None:
    taken, rerun, single = (queue.enqueue(maxAttempts=attempts) for attempts in (25, 25, 1))
    queue.freeze_worker(taken, rerun, single).kill()
    attached = attach(profile=queue.profile)
    attached.act(taken, "revoke")
    queue.let_pass("241 minutes")
    queue.work_off(taken, rerun, single)
    assert list(queue.bank.payments) == [rerun]
    assert [queue.row(attached, job).state for job in (taken, single)] == ["dead", "dead"]


def test_a_taken_job_stays_unknown_although_an_earlier_attempt_found_its_payload_invalid(queue, attach) -> None:
    queue.work_off(job := queue.enqueue(IS_INVALID, retries=True))
    queue.let_pass("1 day")
    queue.freeze_worker(job)
    queue.let_pass("2 hours")
    attached = attach(profile=f'''{queue.profile}read.invalid_payload = "last_error LIKE 'invalid amount%'"''')
    attached.act(job, "revoke")
    attached.scan()
    assert (queue.row(attached, job).state, attached.items()[job], attached.alarms()) == ("quarantined", "unknown", {})
    attached.let_settle()
    attached.deny(job)
    assert "worker_exited" in attached.form(job, "redrive")[1]


def test_a_reused_job_key_keeps_a_verdict_and_a_withdrawn_job_cannot_be_redriven(queue: GraphileWorker, attach) -> None:
    queue.work_off(decided := queue.enqueue(FAILS, jobKey="a"))
    queue.call("permanentlyFailJobs", [withdrawn := queue.enqueue(jobKey="b", later=True)], "not wanted")
    attached = attach(profile=queue.profile)
    attached.let_settle()
    attached.act(decided, "verdict", verdict="happened", evidence="it is on the statement")
    queue.enqueue(jobKey="a", later=True)
    attached.scan()
    assert (attached.items()[decided], attached.alarms()) == ("succeeded", {})
    assert "withdrawn" in queue.row(attached, withdrawn).why_not["requeue"]

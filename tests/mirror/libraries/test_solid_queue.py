"""Tests that apply only to Solid Queue and steady-queue: their executions, concurrency limits, pauses and retries."""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.fixtures.processes import wait_until
from tests.mirror.libraries.bank import FAILS
from tests.mirror.libraries.solid_queue import SolidQueue, SteadyQueue, WithExecutions
from tests.mirror.starting import start
from tests.mirror.team import Team

pytestmark = pytest.mark.programs

only_rails = pytest.mark.parametrize("queue", [SolidQueue], indirect=True, ids=["solid-queue"])
only_django = pytest.mark.parametrize("queue", [SteadyQueue], indirect=True, ids=["steady-queue"])


@pytest.fixture(params=[SolidQueue, SteadyQueue], ids=lambda library: library.name)
def queue(request: pytest.FixtureRequest, team: Team, tmp_path: Path) -> Iterator[WithExecutions]:
    with request.param.installed(team, tmp_path) as made:
        yield made


def test_a_cancelled_job_never_runs_whichever_execution_it_had(queue: WithExecutions, attach) -> None:
    jobs = [queue.enqueue(is_limited=True), queue.enqueue(is_limited=True), queue.enqueue(later=True)]
    assert [queue.executions(job) for job in jobs] == [["ready"], ["blocked"], ["scheduled"]]
    attached = attach(profile=queue.profile)
    for job in jobs:
        attached.act(job, "abandon")
    queue.let_pass("2 days")
    queue.call("maintain")
    queue.work_off(other := queue.enqueue(is_limited=True))
    assert list(queue.bank.runs) == [other]
    assert {queue.row(attached, job).state for job in jobs} == {"unknown"}


@pytest.mark.long
def test_a_taken_job_keeps_its_slot_until_that_expires_and_its_redrive_waits_for_one(queue: WithExecutions, attach):
    queue.stall(job := queue.enqueue(is_limited=True)).kill()
    attached = attach(profile=queue.profile)
    attached.act(job, "revoke")
    attached.redrive(job)
    queue.worker()
    wait_until(lambda: queue.executions(job) == ["blocked"], what="its limit blocks it")
    queue.call("maintain")
    assert (queue.bank.runs[job], queue.executions(job)) == (1, ["blocked"])
    queue.let_pass("16 minutes")
    attached.scan()
    assert attached.ours.execute("SELECT flaw, items FROM mirror_count").fetchall() == [("held_back", 1)]
    queue.call("maintain")
    queue.wait_for_end(job)
    assert (queue.bank.runs[job], queue.executions(job)) == (2, ["finished"])


@pytest.mark.long
def test_a_job_is_redriven_in_a_paused_queue_and_runs_when_that_is_resumed(queue: WithExecutions, attach) -> None:
    queue.worker()
    queue.wait_for_end(job := queue.enqueue(FAILS, queue="paused"))
    queue.hold_back()
    attach(profile=queue.profile).redrive(job)
    queue.wait_for_end(queue.enqueue())
    assert queue.bank.runs[job] == 1
    queue.team.run(f"DELETE FROM {queue.pauses}")
    queue.wait_for_end(job)
    assert queue.executions(job) == ["finished"]


def test_a_verdict_is_void_after_a_run_that_left_the_jobs_row_unchanged(queue: WithExecutions, attach) -> None:
    queue.worker()
    queue.wait_for_end(job := queue.enqueue(FAILS | {"later_runs": "fails"}))
    (attached := attach(profile=queue.profile)).let_settle()
    attached.deny(job)
    form, written_by = attached.form(job, "redrive"), queue.of(job, "xmin")
    attached.send(form)
    queue.call("retry", job)
    queue.wait_for_end(job)
    assert (queue.bank.runs[job], queue.of(job, "xmin")) == (2, written_by)
    assert attached.agree().status_code == 409
    attached.scan()
    attached.let_settle()
    assert (attached.form(job, "redrive"), queue.executions(job)) == (None, ["failed"])


@only_rails
def test_the_dispatcher_deletes_no_redriven_job_whose_class_discards_on_conflict(queue: SolidQueue, attach) -> None:
    queue.stall(job := queue.enqueue(is_limited=True, of="Shop::PayUnlessBusy")).kill()
    attached = attach(profile=queue.profile)
    attached.act(job, "revoke")
    attached.redrive(job)
    queue.work_off(queue.enqueue())
    assert queue.executions(job) == ["blocked"]


@pytest.mark.long
@only_rails
def test_a_retry_by_active_job_is_a_new_job_that_is_retrying_and_can_run_now(queue: SolidQueue, attach) -> None:
    queue.worker()
    queue.wait_for_end(first := queue.enqueue(FAILS, retries=True))
    attached = attach(profile=queue.profile)
    ((retry, state),) = attached.items().items()
    assert (int(retry), state, queue.executions(first)) == (int(first) + 1, "queued", ["finished"])
    assert attached.page(retry) in attached.ada.get("/work/?retrying=yes").text
    assert queue.now() - 600 < queue.row(attached, retry).failing_since <= queue.now()
    attached.let_settle()
    attached.act(retry, "run_now")
    queue.wait_for_end(retry)
    assert queue.bank.runs[retry] == 1


@pytest.mark.long
@only_rails
def test_a_taken_job_is_not_redriven_once_its_old_worker_has_enqueued_a_retry(queue: SolidQueue, attach) -> None:
    worker = queue.stall(job := queue.enqueue(FAILS, retries=True))
    attached = attach(profile=queue.profile)
    attached.act(job, "revoke")
    worker.wake()
    attached.let_settle()
    attached.deny(job)
    assert "A later job has its Active Job id" in attached.text(attached.page(job))
    assert attached.form(job, "redrive") is None


@only_rails
def test_a_parked_job_has_an_error_of_rails_form_and_times_in_utc(queue: SolidQueue, attach) -> None:
    queue.work_off(dead := queue.enqueue(FAILS))
    parked = queue.enqueue(later=True)
    attached = attach(profile=queue.profile, url=f"{queue.team.url}?options=-c%20timezone%3DAsia/Tokyo")
    attached.act(parked, "abandon")
    failure = "(SELECT {} FROM solid_queue_failed_executions e WHERE e.job_id = t.id)"
    ours, theirs = (json.loads(queue.of(job, failure.format("e.error"))) for job in (parked, dead))
    assert {key: type(value) for key, value in ours.items()} == {key: type(value) for key, value in theirs.items()}
    assert queue.of(parked, failure.format("timezone('UTC', now()) - e.created_at BETWEEN '0' AND '1 hour'"))


@pytest.mark.long
@only_rails
def test_a_job_with_a_nul_in_its_arguments_and_its_error_is_read(queue: SolidQueue, attach) -> None:
    queue.work_off(job := queue.enqueue(FAILS | {"note": "a\0b"}))
    queue.team.run(r"UPDATE solid_queue_failed_executions SET error = replace(error, 'status', '\u0000 status')")
    attached = attach(profile=queue.profile)
    assert "BankError, HTTP 503" in attached.text(attached.page(job))


@only_rails
@pytest.mark.usefixtures("source_at")
def test_the_schemas_with_and_without_batches_are_known_but_none_with_another_execution(queue: SolidQueue) -> None:
    known = [start(queue.team).table.is_known]
    queue.team.run("DROP TABLE solid_queue_batch_executions; ALTER TABLE solid_queue_jobs DROP batch_id")
    known.append(start(queue.team).table.is_known)
    queue.team.run("CREATE TABLE solid_queue_waiting_executions (job_id bigint)")
    assert [*known, start(queue.team).table.is_known] == [True, True, False]


@pytest.mark.long
@only_django
def test_a_job_that_the_admin_has_retried_and_blocked_is_queued_and_can_be_cancelled(queue: SteadyQueue, attach):
    queue.work_off(job := queue.enqueue(FAILS, is_limited=True))
    queue.let_pass("1 hour")
    queue.call("maintain")
    queue.enqueue(is_limited=True)
    queue.call("retry", job)
    attached = attach(profile=queue.profile)
    assert (queue.executions(job), attached.items()[job]) == (["blocked", "failed"], "queued")
    attached.act(job, "abandon")
    assert queue.executions(job) == ["failed"]

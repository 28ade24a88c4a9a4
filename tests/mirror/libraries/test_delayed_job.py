"""Tests that apply only to delayed_job: its kinds of handlers, its rerun of locked jobs, and what a late worker writes."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from tests.mirror.libraries.bank import FAILS
from tests.mirror.libraries.delayed_job import DelayedJob
from tests.mirror.starting import grant_as_printed, start
from tests.mirror.team import Team

pytestmark = [pytest.mark.programs, pytest.mark.usefixtures("source_at")]


@pytest.fixture
def queue(team: Team, tmp_path: Path) -> Iterator[DelayedJob]:
    with DelayedJob.installed(team, tmp_path) as made:
        grant_as_printed(team, made.schema)
        yield made


@pytest.fixture
def attach_queue(queue: DelayedJob, attach):
    return lambda: attach(profile=queue.profile, may_update=False)


def test_the_job_type_names_the_job_inside_a_wrapper_and_never_an_argument(queue: DelayedJob, attach) -> None:
    payload = {"shop": "north", "job_class": "Refund", "method_name": "refund"}
    kinds = {"active_job": "Shop::PayJob", "instance_call": "Shop::Till#pay", "module_call": "Bank.pay"}
    jobs = {str(queue.call(kind, payload)): name for kind, name in kinds.items()} | {queue.enqueue(payload): "Pay"}
    attached = attach(profile=f'{queue.profile}read.tenant_id = "{queue.shop}"')
    rows = {job: queue.row(attached, job) for job in jobs}
    assert {job: (row.job_type, row.tenant_id) for job, row in rows.items()} == {
        job: (name, "north") for job, name in jobs.items()
    }


@pytest.mark.long
def test_the_start_warns_of_deleting_a_schedule_only_if_a_plugin_has_added_its_column(queue: DelayedJob) -> None:
    warning = "is also its schedule"
    assert warning not in " ".join(start(queue.team).notes)
    queue.team.run("ALTER TABLE delayed_jobs ADD cron text")
    assert warning in " ".join(start(queue.team, "--profile", queue.name).notes)


@pytest.mark.long
def test_the_rerun_after_max_run_time_spares_a_taken_job(queue: DelayedJob, attach_queue) -> None:
    taken, rerun = queue.enqueue(), queue.enqueue()
    queue.freeze_worker(taken, rerun).kill()
    attach_queue().act(taken, "revoke")
    queue.let_pass("241 minutes")
    queue.worker(1, DEFAULT_RUN_TIME="1")
    queue.wait_for_end(rerun, last := queue.enqueue())
    assert queue.bank.payments == [rerun, last]


@pytest.mark.long
def test_a_late_failure_raises_an_alarm_and_does_not_make_a_taken_job_run(queue: DelayedJob, attach_queue) -> None:
    jobs = queue.enqueue(FAILS, retries=True), queue.enqueue(FAILS)
    worker = queue.freeze_worker(*jobs)
    attached = attach_queue()
    for job in jobs:
        attached.act(job, "revoke")
    worker.wake()
    attached.scan()
    queue.let_pass("2 days")
    queue.work_off(last := queue.enqueue())
    assert (attached.alarms().keys(), queue.bank.payments) == (set(jobs), [last])


@pytest.mark.long
def test_a_decision_about_a_dead_job_stands_when_its_worker_exits_and_unlocks_it(queue, attach_queue) -> None:
    worker = queue.worker(1)
    queue.wait_for_end(job := queue.enqueue(FAILS))
    attached = attach_queue()
    attached.let_settle()
    attached.act(job, "verdict", verdict="did_not_happen+abandon", evidence="it is not on the statement")
    assert queue.of(job, "locked_by")
    worker.wake()
    attached.scan()
    assert (queue.of(job, "locked_by"), attached.items()[job], attached.alarms()) == (None, "failed_terminal", {})


@pytest.mark.long
def test_a_job_that_the_library_deletes_after_its_last_failure_is_gone_and_not_succeeded(queue, attach_queue) -> None:
    queue.freeze_worker(job := queue.enqueue({"later_runs": "fails"})).kill()
    queue.let_pass("2 hours")
    attached = attach_queue()
    attached.act(job, "revoke")
    attached.redrive(job)
    queue.worker(1, DESTROYS_FAILED_JOBS="1")
    queue.wait_for_end(job)
    attached.scan()
    assert (queue.bank.runs[job], attached.items()[job]) == (2, "gone")

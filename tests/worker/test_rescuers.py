"""First takeovers run side by side in one child of a worker, and all others alone in a bounded number of children."""

import logging
import os
import signal
from threading import Barrier, Event
from types import SimpleNamespace

import pytest

from fencewatch import Limit
from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.protocol import lease, limits
from fencewatch.workitems.worker import rescuers
from fencewatch.workitems.worker.runner import ClaimOutcome, rescue, rescue_together
from tests.factories import limits as limited_jobs
from tests.factories.items import guard_off, row
from tests.factories.jobs import define_and_sync, enqueue

SHARED = ["--side-by-side", "--concurrency=50"]


def crash(superuser, worker="dead"):
    """Make the leases of a worker expire a minute ago."""
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET claimed_at = clock_timestamp() - interval '2 min',"
            " lease_expires_at = clock_timestamp() - interval '1 min' WHERE lease_owner = %s",
            [worker],
        )
        superuser.execute("DELETE FROM limit_cursor")  # it would have expired in that time


def claim_as_dead(job, tenant, *operations, alone=False):
    for operation in operations:
        enqueue(tenant, operation, job=job)
    assert protocol.claim(job_type=job.name, worker="dead", limit=len(operations), alone=alone)


def waiting(job):
    return [kind for kind in ("first", "alone") if lease.overdue([job.name], first=kind == "first")]


def take_over(job):
    is_limited = job.limits is not None
    return lease.take_over(
        job_type=job.name, worker="dead", limit=9, fingerprint=None, with_payload=False, limited=is_limited
    )


@pytest.mark.parametrize("is_limited", [False, True])
def test_only_a_first_takeover_shares_its_process_and_neither_crash_costs_an_attempt(tenants, superuser, is_limited):
    limits.keys_of.cache_clear()
    job = limited_jobs.limited(Limit(running=5)) if is_limited else define_and_sync(Target.C)
    claim_as_dead(job, tenants[0], "op-1")
    assert (waiting(job), take_over(job)) == ([], [])

    crash(superuser)
    assert waiting(job) == ["first"]
    assert len(take_over(job)) == 1

    crash(superuser)
    assert waiting(job) == ["alone"]
    assert take_over(job) == []
    assert len(protocol.claim(job_type=job.name, worker="dead", alone=True)) == 1
    assert (row(tenants[0])["attempts"], row(tenants[0])["unspent_attempts"]) == (3, 2)


@pytest.mark.parametrize(("target", "alone"), [(Target.C, True), (Target.D, False)])
def test_an_item_that_ran_alone_or_is_a_plain_external_call_joins_no_others(tenants, superuser, target, alone):
    job = define_and_sync(target)
    claim_as_dead(job, tenants[0], "op-1", alone=alone)
    crash(superuser)
    assert take_over(job) == []


def test_first_takeovers_run_at_once_and_no_fresh_item_joins_them(tenants, superuser):
    together = Barrier(30, timeout=30)

    def handler(work):
        together.wait()
        return "done"

    job = define_and_sync(Target.E, handler)
    claim_as_dead(job, tenants[0], *(f"op-{number}" for number in range(together.parties)))
    enqueue(tenants[0], "fresh", job=job)
    crash(superuser)

    assert rescue_together([job], concurrency=50) == {ClaimOutcome.COMPLETED: together.parties}
    assert row(tenants[0], "fresh")["attempts"] == 0


def test_a_long_takeover_delays_no_later_one(tenants, superuser):
    has_run = Event()

    def handler(work):
        if work.operation_id == "later":
            has_run.set()
        else:
            crash(superuser)
            assert has_run.wait(30)
        return "done"

    job = define_and_sync(Target.E, handler, backoff=600)
    claim_as_dead(job, tenants[0], "long")
    crash(superuser)
    claim_as_dead(job, tenants[0], "later")

    assert rescue_together([job], concurrency=5) == {ClaimOutcome.COMPLETED: 2}


def test_a_child_that_is_asked_to_stop_starts_no_item_of_another_job_type(tenants, superuser):
    ran = []

    def handler(work):
        ran.append(work.operation_id)
        return "done"

    jobs = [define_and_sync(Target.E, handler, name=name) for name in ("one.job", "other.job")]
    for job in jobs:
        claim_as_dead(job, tenants[0], job.name, alone=True)
    crash(superuser)

    assert rescue(jobs, stop=lambda: bool(ran)) == {ClaimOutcome.COMPLETED: 1}


@pytest.fixture
def children(monkeypatch):
    """The children that were started. None claims anything, or is ready or ends before the test says so."""
    started = []

    def start(command, *, stdin):
        options = command[command.index("--overdue") + 1 :]
        child = SimpleNamespace(options=options, status=None, stdin=os.dup(stdin), signals=[])
        child.get_ready = lambda: os.write(child.stdin, b".")
        child.poll, child.send_signal = lambda: child.status, child.signals.append
        started.append(child)
        return child

    monkeypatch.setattr(rescuers, "subprocess", SimpleNamespace(Popen=start))
    monkeypatch.setattr(rescuers, "CHECK_SECONDS", 0)
    yield started
    for child in started:
        os.close(child.stdin)


def test_a_slow_start_is_not_answered_with_more_children(tenants, superuser, children, monkeypatch):
    job, pool = define_and_sync(Target.C), rescuers.Rescuers()
    claim_as_dead(job, tenants[0], "op-1", alone=True)
    crash(superuser)

    def started():
        for _ in range(3):
            pool.start([job], concurrency=50)
        return len(children)

    assert started() == 1
    children[0].get_ready()
    assert started() == 2
    children[1].status = 1
    assert started() == 3
    monkeypatch.setattr(rescuers, "START_SECONDS", 0)  # the last one hangs
    assert started() == rescuers.MOST_ALONE + 1  # with the one that has ended


def test_first_takeovers_wait_for_their_own_child_to_start_and_delay_no_others(tenants, superuser, children):
    job, pool = define_and_sync(Target.C), rescuers.Rescuers()
    claim_as_dead(job, tenants[0], "first")
    crash(superuser)
    for _ in range(3):
        pool.start([job], concurrency=50)
    assert [child.options for child in children] == [SHARED]

    other = define_and_sync(Target.C, name="other.job")
    claim_as_dead(other, tenants[0], "alone", alone=True)
    crash(superuser)
    children[0].status = 0  # as if a limit had refused its claim
    pool.start([job, other], concurrency=50)

    assert [child.options for child in children] == [SHARED, SHARED, []]


def test_children_are_bounded_and_the_log_names_what_waits(tenants, superuser, children, caplog, monkeypatch):
    monkeypatch.setattr(rescuers, "START_SECONDS", 0)
    job, pool = define_and_sync(Target.C), rescuers.Rescuers()
    claim_as_dead(job, tenants[0], "op-1")
    crash(superuser)

    for _ in range(10):
        pool.start([job], concurrency=50)

    assert [child.options for child in children] == [SHARED, *[[]] * rescuers.MOST_ALONE]
    (warning,) = (record for record in caplog.records if record.name == rescuers.log.name)
    assert (warning.levelno, warning.args[0]) == (logging.WARNING, job.name)


def test_a_child_is_started_only_for_the_kind_of_takeover_that_waits(tenants, superuser, children):
    job, pool = define_and_sync(Target.C), rescuers.Rescuers()
    claim_as_dead(job, tenants[0], "op-1")
    pool.start([job], concurrency=50)
    assert children == []

    crash(superuser)
    pool.start([job], concurrency=50)
    take_over(job)
    children[0].status = -9
    crash(superuser)
    pool.start([job], concurrency=50)

    assert [child.options for child in children] == [SHARED, []]


@pytest.mark.parametrize(("kills", "sent"), [(False, signal.SIGTERM), (True, signal.SIGKILL)])
def test_a_stop_reaches_a_child_that_is_being_started_and_no_other_follows(
    tenants, superuser, children, monkeypatch, kills, sent
):
    job, pool = define_and_sync(Target.C), rescuers.Rescuers()
    claim_as_dead(job, tenants[0], "first")
    claim_as_dead(job, tenants[0], "alone", alone=True)
    crash(superuser)
    start = rescuers.subprocess.Popen

    def interrupted_start(*arguments, **options):
        pool.stop(kills=kills)
        return start(*arguments, **options)

    monkeypatch.setattr(rescuers.subprocess, "Popen", interrupted_start)
    pool.start([job], concurrency=50)

    assert [(child.options, child.signals) for child in children] == [(SHARED, [sent])]

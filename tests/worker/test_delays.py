"""A job that blocks the event loop or the interpreter is named, and costs the others no lease."""

import asyncio
import logging
import threading
import time

import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs import Target
from fencewatch.workitems.worker.runner import ClaimOutcome, work_until_idle
from tests.factories.items import row
from tests.factories.jobs import SHORT_LEASE, define_and_sync, enqueue, state_and_outcome

NEIGHBOURS = 3


class Neighbours:
    """At-most-once jobs that wait until `is_released`, and then need the loop a few more times."""

    def __init__(self, tenant, superuser):
        self.tenant, self.superuser = tenant, superuser
        self.begun, self.works, self.is_released = [], [], False

        async def neighbour(work):
            await work.begin()
            self.works.append(work)
            self.begun.append(time.monotonic())
            while not self.is_released:
                await asyncio.sleep(0.01)
            await work.heartbeat(1)
            return "done"

        self.job = define_and_sync(Target.D, neighbour, name="job.neighbour", lease=SHORT_LEASE)
        for number in range(NEIGHBOURS):
            enqueue(tenant, f"op-{number}", job=self.job)

    async def have_begun(self):
        while len(self.begun) < NEIGHBOURS:
            await asyncio.sleep(0.01)

    def first_leases_are_over(self):
        return time.monotonic() > self.begun[-1] + SHORT_LEASE + 0.5

    def expired(self):
        query = (
            "SELECT count(*) FROM work_item WHERE job_type = 'job.neighbour' AND lease_expires_at < clock_timestamp()"
        )
        return self.superuser.execute(query).fetchone()[0]

    def states(self):
        return {state_and_outcome(self.tenant, f"op-{number}") for number in range(NEIGHBOURS)}


@pytest.fixture
def neighbours(tenants, superuser):
    return Neighbours(tenants[0], superuser)


def warnings(caplog, words):
    return [record.getMessage() for record in caplog.records if words in record.getMessage()]


def sleeps(is_over):
    while not is_over():
        time.sleep(0.05)


def computes(is_over):
    while not is_over():
        sum(range(100_000))


@pytest.mark.parametrize("block", [sleeps, pytest.param(computes, marks=pytest.mark.long)])
def test_a_blocked_loop_is_logged_once_and_its_neighbours_keep_their_claims(neighbours, caplog, block):
    expired = []

    async def blocker(work):
        await neighbours.have_begun()
        block(neighbours.first_leases_are_over)
        expired.append(neighbours.expired())
        neighbours.is_released = True
        return "done"

    job = define_and_sync(Target.E, blocker, name="job.blocker", lease=60)
    enqueue(neighbours.tenant, "blocker", job=job)
    with caplog.at_level(logging.WARNING):
        ended = work_until_idle([neighbours.job, job], seconds=180, concurrency=10)
    assert (ended, expired) == ({ClaimOutcome.COMPLETED: NEIGHBOURS + 1}, [0])
    assert neighbours.states() == {("succeeded", "done")}
    (line,) = warnings(caplog, "blocks the event loop")
    assert line.startswith(f"{show(row(neighbours.tenant, 'blocker')['op_digest'])} of job.blocker ")
    assert any(f"{__file__}:{block.__code__.co_firstlineno + at} in {block.__name__}," in line for at in (1, 2))
    assert "sync_to_async" in line


@pytest.mark.long
def test_many_short_blocks_in_a_task_of_the_job_count_like_one_long_one(neighbours, caplog):
    async def blocks_often():
        while not neighbours.first_leases_are_over():
            time.sleep(0.4)
            await asyncio.sleep(0)

    async def blocker(work):
        await neighbours.have_begun()
        await asyncio.create_task(blocks_often())
        neighbours.is_released = True
        return "done"

    job = define_and_sync(Target.E, blocker, name="job.blocker", lease=60)
    enqueue(neighbours.tenant, "blocker", job=job)
    work_until_idle([neighbours.job, job], seconds=180, concurrency=10)
    assert neighbours.states() == {("succeeded", "done")}
    assert len(warnings(caplog, "of job.blocker blocks the event loop")) == 1


@pytest.mark.long
def test_items_that_were_claimed_but_could_not_start_keep_their_claims(tenants):
    started = []

    async def handler(work):
        started.append(time.monotonic())
        if len(started) == 1:
            await work.heartbeat(1)
        time.sleep(SHORT_LEASE / 3)  # a slow job that blocks the loop, so the last items wait beyond their lease
        return "done"

    job = define_and_sync(Target.E, handler, lease=SHORT_LEASE)
    for number in range(6):
        enqueue(tenants[0], f"op-{number}", job=job)
    assert work_until_idle([job], seconds=180, concurrency=10) == {ClaimOutcome.COMPLETED: 6}
    assert {row(tenants[0], f"op-{number}")["attempts"] for number in range(6)} == {1}


@pytest.mark.long
def test_the_blocker_loses_its_lease_and_is_interrupted(neighbours, superuser, monkeypatch):
    monkeypatch.setattr("fencewatch.workitems.worker.delays.GRACE_SECONDS", SHORT_LEASE)

    async def blocker(work):
        await neighbours.have_begun()
        await work.begin()
        try:
            sleeps(lambda: work.seconds_left() < -60)
        finally:
            swept.append(superuser.execute("SELECT to_state FROM fencewatch.sweep(10)").fetchall())
            neighbours.is_released = True
        return "was_not_interrupted"

    swept = []
    job = define_and_sync(Target.D, blocker, name="job.blocker", lease=SHORT_LEASE)
    enqueue(neighbours.tenant, "blocker", job=job)
    ended = work_until_idle([neighbours.job, job], seconds=180, concurrency=10)
    assert (ended, swept) == ({ClaimOutcome.COMPLETED: NEIGHBOURS, ClaimOutcome.LOST: 1}, [[("unknown",)]])
    tried = superuser.execute("SELECT count(*) FROM work_event e WHERE e::text LIKE '%was_not_interrupted%'")
    assert tried.fetchone() == (0,)


@pytest.mark.long
def test_a_loop_that_stays_blocked_ends_the_engine_and_only_begun_items_are_in_doubt(neighbours, monkeypatch):
    monkeypatch.setattr("fencewatch.workitems.worker.delays.GRACE_SECONDS", 0.5)
    released, waits = threading.Event(), []

    async def has_not_begun(work):
        waits.append(True)
        await asyncio.sleep(60)

    async def blocker(work):
        await neighbours.have_begun()
        while not waits:
            await asyncio.sleep(0.01)
        await work.begin()
        released.wait(60)

    careful = define_and_sync(Target.B, has_not_begun, name="job.careful", max_attempts=1, lease=60)
    job = define_and_sync(Target.D, blocker, name="job.blocker", lease=SHORT_LEASE)
    enqueue(neighbours.tenant, "careful", job=careful)
    enqueue(neighbours.tenant, "blocker", job=job)
    try:
        ended = work_until_idle([neighbours.job, careful, job], seconds=180, concurrency=10)
    finally:
        neighbours.is_released = True
        released.set()
    assert ended == {ClaimOutcome.PARKED: NEIGHBOURS + 1, ClaimOutcome.RELEASED: 1}
    found = row(neighbours.tenant, "careful")
    assert (found["state"], found["unspent_attempts"]) == ("queued", 1)


@pytest.mark.long
def test_a_job_that_keeps_the_gil_is_logged_and_the_others_get_their_time_back(neighbours, caplog):
    def hog(work):
        sleeps(lambda: len(neighbours.begun) == NEIGHBOURS)
        size, took = 1_000_000, 0
        while took < SHORT_LEASE + 0.5:  # until one call lasts longer than the lease
            before = time.monotonic()
            sum(range(size))
            took = time.monotonic() - before
            size = int(size * min(8, 1.5 * SHORT_LEASE / took))
        sleeps(lambda: not neighbours.expired())
        # The database may have got only the extension for an earlier, shorter call so far.
        sleeps(lambda: all(one.seconds_left() > 0 for one in neighbours.works))
        sleeps(lambda: time.monotonic() - before > SHORT_LEASE + 1)
        neighbours.is_released = True
        return "done"

    job = define_and_sync(Target.E, hog, name="job.hog", lease=600)
    enqueue(neighbours.tenant, "hog", job=job)
    work_until_idle([neighbours.job, job], seconds=600, concurrency=10)
    assert neighbours.states() == {("succeeded", "done")}
    assert len(warnings(caplog, "of job.hog kept Python's interpreter lock")) == 1


def test_an_extension_reports_no_progress_and_never_shortens_a_lease(tenants):
    job = define_and_sync(Target.D, lease=60)
    enqueue(tenants[0], job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="w")
    before = row(tenants[0])
    protocol.write(protocol.Write(protocol.Verb.EXTEND, claim, seconds=1))
    assert row(tenants[0]) == before
    protocol.write(protocol.Write(protocol.Verb.EXTEND, claim, seconds=120))
    after = row(tenants[0])
    assert after.pop("lease_expires_at") > before.pop("lease_expires_at")
    assert after == before

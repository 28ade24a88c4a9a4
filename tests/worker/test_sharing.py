"""A worker that is busy with one tenant's backlog starts the job of another at once."""

import asyncio
import threading
from contextlib import contextmanager

import pytest
from django.db import connections

from fencewatch.workitems.jobs import Target
from fencewatch.workitems.worker import engine, presence
from fencewatch.workitems.worker.lane import Lane
from tests.factories.items import guard_off
from tests.factories.jobs import define_and_sync, enqueue
from tests.fixtures.processes import wait_until

SLOTS = 10


class Gate:
    """A job type whose handlers note their start, and end only when the test lets them."""

    def __init__(self, *, is_async):
        self.started, self.permits = [], threading.Semaphore(0)
        self.job = define_and_sync(Target.E, self._awaits if is_async else self._waits)

    def _waits(self, work):
        self.started.append(work.operation_id)
        assert self.permits.acquire(timeout=60)
        return "done"

    async def _awaits(self, work):
        self.started.append(work.operation_id)
        while not self.permits.acquire(blocking=False):
            await asyncio.sleep(0.01)
        return "done"

    def fill(self, tenant, number):
        for place in range(number):
            enqueue(tenant, f"backlog-{place}", job=self.job)


@pytest.fixture(params=["def", "async def"])
def gate(request, tenants):
    return Gate(is_async=request.param != "def")


@contextmanager
def working(gate, *, slots):
    reports, stopped = presence.Presence("host/1/a", [gate.job], slots=slots), threading.Event()
    worker = engine.Engine([gate.job], concurrency=slots, worker="host/1/a", overdue=lambda: None, presence=reports)

    def run():
        worker.run(seconds=600, stop=stopped.is_set, until_idle=False)
        connections.close_all()

    thread = threading.Thread(target=run)
    thread.start()
    try:
        yield reports
    finally:
        stopped.set()
        worker.wake()
        gate.permits.release(1_000)
        thread.join(60)


@pytest.fixture
def no_polls(monkeypatch):
    """Only a notification makes a busy worker look for new items."""
    monkeypatch.setattr(engine, "BUSY_POLL_SECONDS", 3_600)


def claimed(superuser):
    return superuser.execute("SELECT count(*) FROM work_item WHERE state = 'claimed'").fetchone()[0]


def listens(superuser):
    return superuser.execute("SELECT sleeps FROM worker_presence").fetchone() == (True,)


@pytest.mark.usefixtures("no_polls")
def test_a_backlog_of_long_jobs_leaves_one_slot_to_another_tenant(gate, tenants, superuser, monkeypatch):
    monkeypatch.setattr(Lane, "rate", lambda _: 0)
    gate.fill(tenants[0], 3 * SLOTS)
    with working(gate, slots=SLOTS):
        wait_until(lambda: len(gate.started) >= SLOTS - 1 and listens(superuser), what="the backlog runs")
        enqueue(tenants[1], "quiet", job=gate.job)
        wait_until(lambda: "quiet" in gate.started, what="the other tenant's job starts")
        assert len(gate.started) == claimed(superuser) == SLOTS


def test_the_only_tenant_gets_every_slot(gate, tenants, superuser):
    with guard_off(superuser):
        superuser.execute("UPDATE tenant SET erased_since = now() WHERE tenant_id = %s", [tenants[1]])
    gate.fill(tenants[0], 3 * SLOTS)
    with working(gate, slots=SLOTS):
        wait_until(lambda: len(gate.started) == SLOTS, what="every slot is busy")
        assert claimed(superuser) == SLOTS


@pytest.mark.usefixtures("no_polls")
def test_the_job_of_another_tenant_passes_the_prefetched_items(gate, tenants, superuser, monkeypatch):
    monkeypatch.setattr(Lane, "rate", lambda _: 100)
    gate.fill(tenants[0], 40)
    with working(gate, slots=2):
        wait_until(lambda: len(gate.started) == 2 and listens(superuser), what="the backlog runs")
        assert claimed(superuser) == 22
        enqueue(tenants[1], "quiet", job=gate.job)
        wait_until(lambda: claimed(superuser) == 23, what="the other tenant's job is claimed")
        for ended in range(1, 6):  # the first slot may come free just before the job is handed over
            gate.permits.release()
            wait_until(lambda ended=ended: len(gate.started) == 2 + ended, what="one starts")
        assert "quiet" in gate.started


def test_a_worker_stops_listening_while_enqueues_are_frequent(tenants, superuser, monkeypatch):
    monkeypatch.setattr(presence, "FLOOD", 2)
    monkeypatch.setattr(presence, "FLOOD_SECONDS", 3_600)
    monkeypatch.setattr(Lane, "rate", lambda _: 100)
    gate = Gate(is_async=False)
    gate.fill(tenants[0], 40)
    with working(gate, slots=2) as reports:
        wait_until(lambda: len(gate.started) == 2 and listens(superuser), what="it listens")
        superuser.execute("SELECT pg_notify(channel_of('host/1/a'), n::text) FROM generate_series(1, 2) n")
        wait_until(lambda: not listens(superuser), what="it stops listening")
        enqueue(tenants[1], "quiet", job=gate.job)
        wait_until(lambda: claimed(superuser) == 23, what="a poll finds the job")
        assert reports.is_flooded()


def test_an_idle_worker_claims_its_usual_job_type_without_a_poll(tenants, superuser, monkeypatch):
    gate = Gate(is_async=False)
    with working(gate, slots=SLOTS):
        for number in range(3):
            wait_until(lambda: listens(superuser), what="it listens")
            if number == 2:
                monkeypatch.setattr("fencewatch.workitems.protocol.due", lambda *_, **__: {})
            enqueue(tenants[0], f"op-{number}", job=gate.job)
            wait_until(lambda number=number: f"op-{number}" in gate.started, what="the job starts")
        assert claimed(superuser) == 3


def test_prefetched_items_leave_a_tenth_of_the_slots_while_other_tenants_keep_coming(tenants, superuser, monkeypatch):
    monkeypatch.setattr(Lane, "rate", lambda _: 100)
    monkeypatch.setattr(engine, "NEWCOMERS_SECONDS", 3_600)
    monkeypatch.setattr("django.conf.settings.WORKER_CONNECTIONS", 20)
    gate = Gate(is_async=True)
    gate.fill(tenants[0], 70)
    with working(gate, slots=20):
        wait_until(lambda: len(gate.started) == 19 and listens(superuser), what="the backlog runs")
        for number in range(2):
            enqueue(tenants[1], f"quiet-{number}", job=gate.job)
            wait_until(lambda number=number: claimed(superuser) == 40 + number, what="the job is claimed")
        gate.permits.release(3)
        wait_until(lambda: len(gate.started) == 21 and claimed(superuser) == 38, what="three jobs end")
        assert gate.started[19:] == ["quiet-0", "quiet-1"]

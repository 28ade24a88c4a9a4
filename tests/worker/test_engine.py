"""Handlers run concurrently in one process, in threads or an event loop, and share one batch writer."""

import asyncio
import hashlib
import threading
import time
from collections.abc import Callable, Iterator
from functools import partial
from typing import Any

import pytest
from django.db import connections

from fencewatch import Limit
from fencewatch.workitems import protocol
from fencewatch.workitems.errors import InputRefused, OwnershipLost, Terminal
from fencewatch.workitems.jobs import Answer, AsyncWork, JobType, Target, Work, happened
from fencewatch.workitems.jobs.runtime.own_statements import OwnStatements
from fencewatch.workitems.jobs.stores import store
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.worker.batch_writer import BatchWriter
from fencewatch.workitems.worker.claim_cursor import ClaimCursor
from fencewatch.workitems.worker.engine import Engine
from fencewatch.workitems.worker.needs import need_of
from fencewatch.workitems.worker.presence import Presence
from fencewatch.workitems.worker.runner import ClaimOutcome, work_until_idle
from tests.factories.items import row
from tests.factories.jobs import BODY, define_and_sync, enqueue, run_once, state_and_outcome
from tests.fixtures.processes import wait_until

MANY = 8
TARGETS = [Target.B, Target.C, Target.D]


def fill(tenant: str, job: JobType, number: int = MANY) -> None:
    for place in range(number):
        enqueue(tenant, f"op-{place}", job=job)


def run_out(work: Work | AsyncWork, superuser: Any) -> None:
    """End this one lease now, in the database and on the worker's clock."""
    superuser.execute("UPDATE work_item SET lease_expires_at = now() WHERE operation_id = %s", [work.operation_id])
    (work._work if isinstance(work, AsyncWork) else work)._deadline = time.monotonic()


def states(tenant: str, number: int = MANY) -> set[tuple[str, str | None]]:
    return {state_and_outcome(tenant, f"op-{place}") for place in range(number)}


@pytest.mark.parametrize("target", TARGETS)
@pytest.mark.parametrize("is_async", [False, True])
def test_handlers_run_at_the_same_time_and_share_their_commits(
    tenants: tuple[str, str], superuser: Any, target: Target, is_async: bool
) -> None:
    together, async_together = threading.Barrier(MANY), asyncio.Barrier(MANY)

    def waits_for_all(work: Work) -> str:
        with work.effect():
            together.wait(30)
        return "done"

    async def awaits_all(work: AsyncWork) -> str:
        async with work.effect(), asyncio.timeout(30):
            await async_together.wait()
        return "done"

    job = define_and_sync(target, awaits_all if is_async else waits_for_all)
    fill(tenants[0], job)
    assert work_until_idle([job], seconds=60, concurrency=MANY) == {ClaimOutcome.COMPLETED: MANY}
    assert states(tenants[0]) == {("succeeded", "done")}
    ((commits,),) = superuser.execute("SELECT count(DISTINCT xmin::text) FROM work_event WHERE verb = 'complete'")
    assert commits < MANY


def test_type_a_handlers_have_transactions_of_their_own(tenants: tuple[str, str]) -> None:
    together = threading.Barrier(MANY, timeout=30)

    def fails_if_odd(work: Work) -> str:
        with connections["default"].cursor() as cursor:
            cursor.execute("SELECT pg_current_xact_id()")
        together.wait()
        if int(work.operation_id[-1]) % 2:
            raise ValueError
        return "done"

    job = define_and_sync(Target.A, fails_if_odd, backoff=3600)
    fill(tenants[0], job)
    ended = work_until_idle([job], seconds=60, concurrency=MANY)
    assert ended == {ClaimOutcome.COMPLETED: MANY // 2, ClaimOutcome.RELEASED: MANY // 2}


@pytest.mark.parametrize("is_async", [False, True])
def test_every_kind_of_ending_reaches_its_own_item(tenants: tuple[str, str], is_async: bool) -> None:
    raises = {"op-1": ValueError(), "op-2": Terminal("refused"), "op-3": InputRefused("odd"), "op-4": SystemExit()}

    def handler(work: Work) -> str:
        if work.operation_id in raises:
            raise raises[work.operation_id]
        return "done"

    async def async_handler(work: AsyncWork) -> str:
        if work.operation_id in raises:
            raise raises[work.operation_id]
        return "done"

    job = define_and_sync(Target.C, async_handler if is_async else handler, backoff=3600)
    fill(tenants[0], job, 6)
    ended = work_until_idle([job], seconds=60, concurrency=3)
    assert ended == {
        ClaimOutcome.COMPLETED: 2,
        ClaimOutcome.RELEASED: 2,
        ClaimOutcome.FAILED: 1,
        ClaimOutcome.QUARANTINED: 1,
    }
    found = [row(tenants[0], f"op-{number}")["state"] for number in range(6)]
    assert found == ["succeeded", "queued", "failed_terminal", "quarantined", "queued", "succeeded"]


def test_the_outcome_of_an_async_handler_outlives_its_connection(tenants: tuple[str, str], superuser: Any) -> None:
    (started,) = superuser.execute("SELECT clock_timestamp()").fetchone()

    def end_connection() -> None:
        wait_until(lambda: row(tenants[0], "op-0")["state"] == "succeeded", what="an outcome was written before")
        ended = superuser.execute(
            "SELECT pg_terminate_backend(pid, 30000) FROM pg_stat_activity"
            " WHERE query LIKE '-- End claims%%' AND backend_start > %s",  # earlier tests may have left sessions
            [started],
        ).fetchall()
        assert ended == [(True,)]
        connections["worker"].close()  # this thread serves later tests too

    async def handler(work: AsyncWork) -> str:
        if work.operation_id == "op-1":
            await asyncio.to_thread(end_connection)
        return "done"

    job = define_and_sync(Target.C, handler, max_attempts=1)
    fill(tenants[0], job, 2)
    assert work_until_idle([job], seconds=60, concurrency=2) == {ClaimOutcome.COMPLETED: 2}
    assert states(tenants[0], 2) == {("succeeded", "done")}


@pytest.mark.parametrize("is_async", [False, True])
def test_a_handler_that_hangs_keeps_its_slot_and_stops_nobody(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch, is_async: bool
) -> None:
    monkeypatch.setattr("fencewatch.workitems.worker.claims.SPARE_SECONDS", 0.0)
    monkeypatch.setattr("fencewatch.workitems.worker.engine.WATCH_SECONDS", 0.05)
    released = threading.Event()

    def hangs(work: Work) -> str:
        work.begin()
        if work.operation_id == "op-0":
            run_out(work, superuser)
            released.wait()
        return "done"

    async def async_hangs(work: AsyncWork) -> str:
        await work.begin()
        if work.operation_id == "op-0":
            run_out(work, superuser)
            await asyncio.Event().wait()
        return "done"

    job = define_and_sync(Target.C, async_hangs if is_async else hangs, reconcile=lambda work: happened("broken_off"))
    fill(tenants[0], job)
    try:
        assert work_until_idle([job], seconds=60, concurrency=2) == {ClaimOutcome.COMPLETED: MANY}
    finally:
        released.set()
    assert state_and_outcome(tenants[0], "op-0") == ("succeeded", "broken_off")
    assert states(tenants[0]) == {("succeeded", "broken_off"), ("succeeded", "done")}


def test_items_that_have_not_started_are_given_back_at_the_end(tenants: tuple[str, str]) -> None:
    started: list[str] = []

    def handler(work: Work) -> str:
        started.append(work.operation_id)
        return "done"

    job = define_and_sync(Target.C, handler, max_attempts=1, attempts_ceiling=1)
    fill(tenants[0], job, 200)
    ended = work_until_idle([job], seconds=60, concurrency=2, stop=lambda: len(started) > 50)
    assert ended[ClaimOutcome.COMPLETED] == len(started) < 200
    assert work_until_idle([job], seconds=60, concurrency=2) == {
        ClaimOutcome.COMPLETED: 200 - ended[ClaimOutcome.COMPLETED]
    }


def test_slow_handlers_of_one_job_type_leave_a_slot_for_others(tenants: tuple[str, str]) -> None:
    urgent_is_done = threading.Event()

    def slow(work: Work) -> str:
        return "done" if urgent_is_done.wait(30) else "too_late"

    def urgent(work: Work) -> str:
        urgent_is_done.set()
        return "done"

    first = define_and_sync(Target.C, slow, name="job.slow")
    second = define_and_sync(Target.C, urgent, name="job.urgent")
    fill(tenants[0], first)
    enqueue(tenants[0], "urgent", job=second)
    work_until_idle([first, second], seconds=60, concurrency=3)
    assert states(tenants[0]) == {("succeeded", "done")}


def test_the_question_about_a_hung_handler_is_asked_once(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("fencewatch.workitems.worker.claims.SPARE_SECONDS", 0.0)
    monkeypatch.setattr("fencewatch.workitems.worker.engine.WATCH_SECONDS", 0.02)
    released, asked = threading.Event(), []

    def hangs(work: Work) -> str:
        work.begin()
        run_out(work, superuser)
        released.wait()
        return "done"

    def answers_slowly(work: Work) -> Answer:
        asked.append(work.fence)
        released.wait(0.5)  # many times as long as the pause between two looks at late handlers
        return happened("broken_off")

    job = define_and_sync(Target.C, hangs, reconcile=answers_slowly)
    enqueue(tenants[0], "op-0", job=job)
    try:
        assert work_until_idle([job], seconds=60, concurrency=2) == {ClaimOutcome.COMPLETED: 1}
    finally:
        released.set()
    assert len(asked) == 1


def test_a_long_backlog_of_quick_items_does_not_hide_other_job_types(tenants: tuple[str, str]) -> None:
    ran: list[str] = []

    def quick(work: Work) -> str:
        ran.append(work.job.name)
        if len(ran) == 300:
            enqueue(tenants[0], "urgent", job=urgent)
        return "done"

    backlog = define_and_sync(Target.C, quick, name="job.quick")
    urgent = define_and_sync(Target.C, quick, name="job.urgent")
    protocol.enqueue_many(
        [
            protocol.NewItem(
                tenant_id=tenants[0],
                operation_id=f"op-{place}",
                payload_hash=hashlib.sha256(BODY).digest(),
                payload_ref="p",
                job_type=backlog.name,
            )
            for place in range(20_000)
        ]
    )
    store(tenant_id=tenants[0], payload_ref="p", body=BODY)
    work_until_idle([backlog, urgent], seconds=120, concurrency=20, stop=lambda: urgent.name in ran)
    assert urgent.name in ran
    assert len(ran) < 20_000


def test_a_worker_with_one_slot_claims_one_item_at_a_time(tenants: tuple[str, str], superuser: Any) -> None:
    """Each of its claims counts as an attempt if the process ends."""
    claimed: set[int] = set()

    def handler(work: Work) -> str:
        ((number,),) = superuser.execute("SELECT count(*) FROM work_item WHERE state = 'claimed'").fetchall()
        claimed.add(number)
        return "done"

    job = define_and_sync(Target.C, handler)
    fill(tenants[0], job, 100)
    assert work_until_idle([job], seconds=60) == {ClaimOutcome.COMPLETED: 100}
    assert claimed == {1}


def test_async_handlers_share_one_event_loop_for_as_long_as_the_process_lives(tenants: tuple[str, str]) -> None:
    """The connections of a client that they share belong to it."""
    loops: set[int] = set()

    async def handler(work: AsyncWork) -> str:
        loops.add(id(asyncio.get_running_loop()))
        return "done"

    job = define_and_sync(Target.C, handler)
    for concurrency in (1, 5, 5):
        fill(tenants[0], job, 3)
        work_until_idle([job], seconds=60, concurrency=concurrency)
    enqueue(tenants[0], "alone", job=job)
    assert run_once(job) == ClaimOutcome.COMPLETED
    assert len(loops) == 1


@pytest.fixture
def sleeping(monkeypatch: pytest.MonkeyPatch, superuser: Any) -> Iterator[Callable[[JobType], None]]:
    """``sleeping(job)``: start a worker that has nothing to do, and looks for work only once a minute."""
    monkeypatch.setattr("fencewatch.workitems.worker.engine.POLL_SECONDS", (0.04, 60.0))
    stopped = threading.Event()
    workers: list[tuple[Engine, threading.Thread]] = []

    def start(job: JobType) -> None:
        engine = Engine(
            [job], concurrency=2, worker="host/1/a", overdue=lambda: None, presence=Presence("host/1/a", [job], slots=2)
        )

        def run() -> None:
            engine.run(seconds=600, stop=stopped.is_set, until_idle=False)
            connections.close_all()

        workers.append((engine, threading.Thread(target=run)))
        workers[-1][1].start()
        wait_until(
            lambda: superuser.execute("SELECT sleeps FROM worker_presence").fetchone() == (True,), what="it sleeps"
        )

    yield start
    stopped.set()
    for engine, thread in workers:
        engine.wake()
        thread.join(30)


def test_an_enqueue_wakes_a_worker_that_sleeps(tenants: tuple[str, str], sleeping: Callable[[JobType], None]) -> None:
    job = define_and_sync(Target.C)
    sleeping(job)
    for number in range(3):
        enqueue(tenants[0], f"op-{number}", job=job)
        wait_until(lambda: row(tenants[0], f"op-{number}")["state"] == "succeeded", what="it ran")  # noqa: B023


def test_a_worker_that_listens_does_not_poll_again_when_a_job_ends(tenants, sleeping, monkeypatch):
    for name in ("IDLE_SECONDS", "BUSY_POLL_SECONDS"):
        monkeypatch.setattr(f"fencewatch.workitems.worker.engine.{name}", 60)
    sleeping(job := define_and_sync(Target.C))
    polls, due = [], protocol.due
    monkeypatch.setattr(protocol, "due", lambda *names, **options: polls.append(names) or due(*names, **options))
    for number in range(MANY):
        enqueue(tenants[0], f"op-{number}", job=job)
        wait_until(lambda: row(tenants[0], f"op-{number}")["state"] == "succeeded", what="it ran")  # noqa: B023
    assert 0 < len(polls) <= MANY + 1  # the one after it began to listen may be among them


@pytest.fixture
def polls_as_idle(monkeypatch):
    """`is_idle` of each poll. An idle worker may search the whole queue each time, which an old snapshot makes costly."""
    found, poll = [], ClaimCursor.poll

    def recorded(cursor, names, *, is_idle, **options):
        found.append(is_idle)
        return poll(cursor, names, is_idle=is_idle, **options)

    monkeypatch.setattr(ClaimCursor, "poll", recorded)
    return found


def test_a_worker_that_waits_briefly_between_jobs_is_not_idle(tenants, sleeping, polls_as_idle, monkeypatch):
    monkeypatch.setattr("fencewatch.workitems.worker.engine.IDLE_SECONDS", 60)
    sleeping(job := define_and_sync(Target.C))
    for number in range(MANY):
        enqueue(tenants[0], f"op-{number}", job=job)
        wait_until(lambda: row(tenants[0], f"op-{number}")["state"] == "succeeded", what="it ran")  # noqa: B023
    assert set(polls_as_idle) == {False}


def test_a_worker_whose_items_wait_for_a_limit_is_not_idle(tenants, sleeping, polls_as_idle):
    job = define_and_sync(Target.E, limits=[Limit(running=1)], lease=3_600)
    fill(tenants[0], job, 2)
    (elsewhere,) = protocol.claim(job_type=job.name, worker="host/2/b")
    sleeping(job)
    wait_until(lambda: len(polls_as_idle) >= 5, what="it has polled for a while")
    assert set(polls_as_idle) == {False}
    protocol.complete(elsewhere, outcome_code="done")
    wait_until(lambda: polls_as_idle[-1], what="it is idle")
    assert row(tenants[0], "op-1")["attempts"] == 1


def test_an_enqueue_wakes_the_living_worker_among_many_that_died_asleep(tenants, superuser):
    job = define_and_sync(Target.C)
    for number in range(30):
        Presence(f"dead/{number}", [job], slots=1).report(held=0, rate=0, sleeps=True)
    superuser.execute("UPDATE worker_presence SET seen_at = seen_at - interval '15 seconds'")
    living = Presence("host/1/a", [job], slots=2)
    living.listen()
    living.report(held=1, rate=0, sleeps=True)
    for number in range(3):
        enqueue(tenants[0], f"op-{number}", job=job)  # on the connection that listens
        assert living.was_notified()


def test_async_jobs_that_start_together_share_one_begin(tenants, superuser, monkeypatch):
    async def handler(work):
        async with work.effect():
            return "done"

    def ask_slowly(*arguments, ask=BatchWriter.ask):
        ask(*arguments)
        superuser.execute("SELECT")  # the writer could send what it has meanwhile

    monkeypatch.setattr("fencewatch.workitems.worker.batch_writer.GATHER_SECONDS", 60)
    monkeypatch.setattr(BatchWriter, "ask", ask_slowly)
    fill(tenants[0], job := define_and_sync(Target.C, handler))
    need_of(job).note(set())  # as after its first run
    assert work_until_idle([job], seconds=60, concurrency=2 * MANY) == {ClaimOutcome.COMPLETED: MANY}
    assert superuser.execute("SELECT count(DISTINCT xid) FROM work_event WHERE verb = 'begin'").fetchone() == (1,)


def test_a_burst_that_never_ends_delays_only_one_statement(tenants):
    fill(tenants[0], job := define_and_sync(Target.C), 1)
    (claim,) = protocol.claim(job_type=job.name, worker="w")
    writer = BatchWriter(OwnStatements("worker"))
    writer.burst_is_over.clear()  # as by an event loop that a handler then blocks
    assert writer.send(Write(Verb.COMPLETE, claim, "done")) == "succeeded"
    assert writer.burst_is_over.is_set()
    writer.close()


def test_the_clerk_answers_each_of_many_writes(tenants: tuple[str, str], superuser: Any) -> None:
    job = define_and_sync(Target.C)
    fill(tenants[0], job)
    claims = protocol.claim(job_type=job.name, worker="w", limit=MANY)
    superuser.execute(
        "UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second' WHERE operation_id = 'op-3'"
    )
    protocol.claim(job_type=job.name, worker="other")
    writer, answers = BatchWriter(own := OwnStatements("worker")), {}
    with superuser.transaction():
        locked = {f"op-{number}" for number in range(4, MANY)}
        superuser.execute("SELECT FROM work_item WHERE operation_id = ANY (%s) FOR UPDATE", [list(locked)])
        for claim in claims:
            writer.ask(Write(Verb.BEGIN, claim), partial(answers.__setitem__, claim.operation_id))
        wait_until(lambda: len(answers) == MANY - len(locked), what="all but the locked ones have answers")
        assert not locked & answers.keys()
    writer.close()
    own.close()
    assert isinstance(answers.pop("op-3"), OwnershipLost)
    assert set(answers.values()) == {"claimed"}


def test_many_writes_that_found_their_items_locked_are_retried_together(
    tenants: tuple[str, str], superuser: Any
) -> None:
    job = define_and_sync(Target.C)
    fill(tenants[0], job, 40)
    claims = protocol.claim(job_type=job.name, worker="w", limit=40)
    lost = claims[20] = claims[20]._replace(fence=1)
    writer, answers, is_asked = BatchWriter(own := OwnStatements("worker")), {}, threading.Event()

    def hold_up(_: object) -> None:
        is_asked.wait(30)

    with superuser.transaction():
        superuser.execute("SELECT FROM work_item WHERE operation_id <> %s FOR UPDATE", [claims[0].operation_id])
        # The first reply holds the writer up, so that the other writes form one batch.
        writer.ask(Write(Verb.BEGIN, claims[0]), hold_up)
        for claim in claims[1:]:
            writer.ask(Write(Verb.BEGIN, claim), partial(answers.__setitem__, claim.operation_id))
        is_asked.set()
        waits = "SELECT FROM pg_locks l WHERE NOT l.granted AND pg_backend_pid() = ANY (pg_blocking_pids(l.pid))"
        wait_until(lambda: superuser.execute(waits).fetchone() is not None, what="a write waits for its row")
    writer.close()
    own.close()
    assert isinstance(answers.pop(lost.operation_id), OwnershipLost)
    assert list(answers.values()) == ["claimed"] * 38
    (commits,) = superuser.execute("SELECT count(DISTINCT xid) FROM work_event WHERE verb = 'begin'").fetchone()
    assert commits < 20


def test_a_worker_that_exits_stops_waiting_for_a_locked_item(tenants, superuser, monkeypatch):
    monkeypatch.setattr("fencewatch.workitems.jobs.runtime.own_statements.CLOSING_SECONDS", 0)
    enqueue(tenants[0], job=(job := define_and_sync(Target.C)))
    (claim,) = protocol.claim(job_type=job.name, worker="w")
    writer, answers = BatchWriter(own := OwnStatements("worker")), []
    with superuser.transaction():
        superuser.execute("SELECT FROM work_item FOR UPDATE")
        writer.ask(Write(Verb.COMPLETE, claim, "done"), answers.append)
        writer.close()
        own.close()
    assert [type(answer.__cause__).__name__ for answer in answers] == ["LockNotAvailable"]


def test_an_outcome_is_written_although_the_row_changed_while_it_waited(
    tenants: tuple[str, str], superuser: Any
) -> None:
    """For example because a heartbeat of the same claim was under way."""
    job = define_and_sync(Target.C)
    enqueue(tenants[0], job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="w")
    writer, answers = BatchWriter(own := OwnStatements("worker")), []
    with superuser.transaction():
        superuser.execute("UPDATE work_item SET progress = 5")
        writer.ask(Write(Verb.COMPLETE, claim, "done"), answers.append)
        waits = "SELECT FROM pg_locks l WHERE NOT l.granted AND pg_backend_pid() = ANY (pg_blocking_pids(l.pid))"
        wait_until(lambda: superuser.execute(waits).fetchone() is not None, what="the outcome waits for the row")
    writer.close()
    own.close()
    assert answers == ["succeeded"]

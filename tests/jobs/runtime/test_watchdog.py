"""
The watchdog in a thread, and its effect on statements. tests/faults/test_long_handlers.py tests it in real workers.
"""

import signal
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from functools import partial
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.jobs import Target, Work, happened
from fencewatch.workitems.jobs.runtime.watchdog import StoodStill, Watchdog, watchdog
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.items import row
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome


def test_the_watchdog_does_not_interrupt_another_thread(monkeypatch: pytest.MonkeyPatch) -> None:
    set_timers: list[Any] = []
    monkeypatch.setattr(signal, "setitimer", lambda *timer: set_timers.append(timer))
    started = Watchdog()
    started._is_on = True

    with ThreadPoolExecutor() as threads:
        done = threads.submit(started.over, lambda: "done", seconds_left=lambda: 0, lease=1).result()

    assert done == "done"
    assert set_timers == []


@pytest.fixture
def interrupt_after() -> Iterator[Callable[[float], object]]:
    """``interrupt_after(0.1)``: let the watchdog interrupt this process after so many seconds."""

    def break_off(*_: object) -> None:
        raise StoodStill

    former = signal.signal(signal.SIGALRM, break_off)
    yield partial(signal.setitimer, signal.ITIMER_REAL)
    signal.setitimer(signal.ITIMER_REAL, 0)
    signal.signal(signal.SIGALRM, former)


def test_an_interrupted_statement_ends_and_the_outcome_is_recorded(
    tenants: tuple[str, str], superuser: Any, interrupt_after: Callable[[float], object]
) -> None:
    def stands_still(work: Work) -> str:
        work.begin()
        interrupt_after(0.1)
        with connections[work.using].cursor() as cursor:
            cursor.execute("SELECT pg_sleep(600)")
        return "never"

    job = define_and_sync(Target.C, stands_still, reconcile=lambda work: happened("paid"))
    enqueue(tenants[0], job=job)
    run_one(job)

    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")
    # The server needs a moment to end the statement.
    still = (
        "SELECT count(*), pg_sleep(0.05) FROM pg_stat_activity WHERE state = 'active'"
        " AND query = 'SELECT pg_sleep(600)'"
    )
    assert any(superuser.execute(still).fetchone()[0] == 0 for _ in range(200))


def test_an_item_whose_outcome_could_not_be_written_in_time_is_left_to_the_next_claim(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    def strikes_late(*_: object, **__: object) -> None:
        raise StoodStill

    monkeypatch.setattr(watchdog, "over", strikes_late)
    job = define_and_sync(Target.C)
    enqueue(tenants[0], job=job)

    ran = run_one(job)

    assert ran is not None
    assert ran.ended == ClaimOutcome.LEFT
    assert row(tenants[0])["state"] == "claimed"

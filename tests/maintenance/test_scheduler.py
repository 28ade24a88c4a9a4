"""A worker without Celery beat does the regular duties itself."""

from collections.abc import Callable
from typing import Any

import psycopg
import pytest
from django.db import connections

from fencewatch.workitems.maintenance import scheduler
from tests.fixtures.processes import wait_until


def test_duties_start_although_their_first_import_failed(monkeypatch: pytest.MonkeyPatch) -> None:
    tried, done = [], []

    def fails_once(duty: str) -> Callable[[], None]:
        tried.append(duty)
        if len(tried) == 1:
            raise ImportError
        return lambda: done.append(True)

    monkeypatch.setattr(scheduler, "function_of", fails_once)
    monkeypatch.setattr(scheduler, "pause_of", lambda duty: 0.0)
    mine = scheduler.Scheduler(["sweep"], are_mine=lambda: True)
    mine.start()
    try:
        wait_until(lambda: len(done) > 1, what="the duty ran again and again")
    finally:
        mine.end()
        mine.join(30)
    assert len(tried) > 2


def test_a_frequent_duty_keeps_its_connection_until_that_breaks_or_the_turn_is_lost(
    superuser: psycopg.Connection[Any], monkeypatch: pytest.MonkeyPatch
) -> None:
    sessions: dict[str, list[int]] = {"sweep": [], "reconcile": []}
    turn = [True]

    def note(duty: str) -> None:
        with connections["keeper"].cursor() as cursor:
            cursor.execute("SELECT pg_backend_pid()")
            sessions[duty].append(cursor.fetchone()[0])

    monkeypatch.setattr(scheduler, "function_of", lambda duty: lambda: note(duty))
    monkeypatch.setattr(scheduler, "pause_of", lambda duty: 0.0)
    mine = scheduler.Scheduler(sessions, are_mine=lambda: bool(turn))
    mine.start()
    try:
        wait_until(lambda: all(len(used) > 1 for used in sessions.values()), what="both ran twice")
        assert [len(set(used[:2])) for used in sessions.values()] == [1, 2]
        superuser.execute("SELECT pg_terminate_backend(%s)", [sessions["sweep"][0]])
        wait_until(lambda: len(set(sessions["sweep"])) > 1, what="it has connected again")
        turn.clear()
        left = "SELECT 1 FROM pg_stat_activity WHERE pid = ANY(%s)"
        wait_until(lambda: not superuser.execute(left, [sessions["sweep"]]).fetchall(), what="it has let go")
    finally:
        mine.end()
        mine.join(30)

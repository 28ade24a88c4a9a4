"""
Outages of the payload store, the database or the code: an item that never reached its target waits and keeps its
attempts.
"""

import asyncio
from threading import Thread
from typing import Any

import pytest
from django.db import OperationalError, connections

from fencewatch.workitems.jobs import Target, Work
from fencewatch.workitems.jobs.runtime.watchdog import StoodStill
from fencewatch.workitems.jobs.stores import StoreUnreachable, payload_store
from fencewatch.workitems.worker import final_write
from fencewatch.workitems.worker.attempt import ClaimOutcome
from fencewatch.workitems.worker.runner import run_one, work_until_idle
from tests.factories.items import guard_off, let_leases_run_out, row
from tests.factories.jobs import TARGETS, define_and_sync, enqueue, make_due, state_and_outcome


class UnreachableStore:
    """A payload store that raises this error at every call."""

    def __init__(self, error: Exception) -> None:
        self.error = error

    def get(self, **_: Any) -> bytes:
        raise self.error


@pytest.mark.parametrize("target", TARGETS)
@pytest.mark.parametrize(
    ("trouble", "what"),
    [(StoreUnreachable("no answer"), "payloads"), (StoodStill(), "payloads"), (OperationalError("gone"), "database")],
)
def test_an_item_waits_for_the_end_of_an_outage_and_then_runs(
    tenants: tuple[str, str], superuser: Any, target: Target, trouble: Exception, what: str
) -> None:
    def pays(work: Work) -> str:
        if target not in (Target.A, Target.E):
            work.begin()
        return "paid"

    job = define_and_sync(target, pays, max_attempts=1, attempts_ceiling=1, backoff=0)
    enqueue(tenants[0], job=job)
    for _ in range(4):
        run_one(job, store=UnreachableStore(trouble))  # type: ignore[arg-type]
        found = row(tenants[0])
        assert (found["state"], found["outcome_code"]) == ("queued", f"away:{what}")
        assert 0 < (found["available_at"] - found["updated_at"]).total_seconds() <= 300
        make_due(superuser)
    run_one(job)
    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")


@pytest.mark.parametrize(
    ("trouble", "expected"), [(None, ("succeeded", "paid")), (OperationalError("gone"), ("queued", "away:database"))]
)
def test_a_worker_waits_for_the_database_to_write_its_outcome(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch, trouble: Exception | None, expected: tuple[str, str]
) -> None:
    """Otherwise after a short failover a person would have to decide about each running item of type D."""
    worker = connections["worker"]
    port, pauses = worker.settings_dict["PORT"], []

    def goes_away() -> None:
        monkeypatch.setitem(worker.settings_dict, "PORT", "1")
        worker.close()

    def comes_back(seconds: float) -> None:
        pauses.append(seconds)
        if len(pauses) == 4:
            monkeypatch.setitem(worker.settings_dict, "PORT", port)

    def pays(work: Work) -> str:
        work.begin()
        goes_away()
        return "paid"

    class StoreThatEndsTheConnection(UnreachableStore):
        def get(self, **_: Any) -> bytes:
            goes_away()
            return super().get()

    monkeypatch.setattr(final_write, "sleep", comes_back)
    job = define_and_sync(Target.D, pays)
    enqueue(tenants[0], job=job)
    run_one(job, store=StoreThatEndsTheConnection(trouble) if trouble else None)  # type: ignore[arg-type]
    assert state_and_outcome(tenants[0]) == expected
    assert pauses == [0, 1, 2, 4]


@pytest.mark.parametrize("stays_away", [False, True])
def test_after_a_stamp_without_an_answer_the_next_claim_runs_the_item(
    tenants: tuple[str, str], superuser: Any, monkeypatch: pytest.MonkeyPatch, stays_away: bool
) -> None:
    """Otherwise after each failover a person would have to decide about items that were just beginning."""
    started: list[int] = []

    def pays(work: Work) -> str:
        started.append(work.fence)
        if len(started) == 1:
            with connections["worker"].cursor() as cursor:
                cursor.execute("SELECT pg_backend_pid()")
                superuser.execute("SELECT pg_terminate_backend(%s, 5000)", cursor.fetchone())
            if stays_away:
                outage.setitem(connections["worker"].settings_dict, "PORT", "1")
        work.begin()
        return "paid"

    job = define_and_sync(Target.C, pays)
    enqueue(tenants[0], job=job)
    with monkeypatch.context() as outage:
        outage.setattr(final_write, "sleep", lambda _: None)
        run_one(job)
    assert state_and_outcome(tenants[0]) == (("claimed", None) if stays_away else ("queued", "retry"))
    let_leases_run_out(superuser)
    make_due(superuser)
    run_one(job)
    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")


def test_a_broken_import_uses_up_no_attempt(tenants: tuple[str, str], superuser: Any) -> None:
    mended: list[bool] = []

    def imports_late(work: Work) -> str:
        if not mended:
            raise ModuleNotFoundError("No module named 'billing'")
        return "paid"

    job = define_and_sync(Target.C, imports_late, max_attempts=1, attempts_ceiling=1)
    enqueue(tenants[0], job=job)
    for _ in range(3):
        run_one(job)
        assert state_and_outcome(tenants[0]) == ("queued", "away:code")
        make_due(superuser)
    mended.append(True)
    run_one(job)
    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")


def test_an_outage_does_not_use_up_a_clearance(tenants: tuple[str, str], superuser: Any) -> None:
    """After an outage, an item of type D that two persons cleared does not need them again."""
    acts: list[int] = []

    def acts_once(work: Work) -> str:
        work.begin()
        acts.append(work.fence)
        return "sent"

    job = define_and_sync(Target.D, acts_once, attempts_ceiling=2)
    enqueue(tenants[0], job=job)
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET fence = (enqueue_timeline << 32) + 1, attempts = 1, max_attempts = 2,"
            " cleared_for_attempt = 2,"
            " stamping_fence = (enqueue_timeline << 32) + 1, effect_fence = (enqueue_timeline << 32) + 1,"
            " effect_at = now(), first_effect_at = now()"
        )
    run_one(job, store=UnreachableStore(StoreUnreachable("no answer")))  # type: ignore[arg-type]
    make_due(superuser)
    run_one(job)
    assert (state_and_outcome(tenants[0]), len(acts)) == (("succeeded", "sent"), 1)


def test_during_an_outage_a_worker_tries_only_a_few_items(tenants: tuple[str, str]) -> None:
    job = define_and_sync(Target.C, backoff=3_600)
    for number in range(14):
        enqueue(tenants[0], f"op-{number}", job=job)
    store = UnreachableStore(StoreUnreachable("no answer"))
    assert work_until_idle([job], seconds=60, store=store) == {ClaimOutcome.AWAY: 10}  # type: ignore[arg-type]
    found = [row(tenants[0], f"op-{number}") for number in range(14)]
    assert {item["attempts"] - item["unspent_attempts"] for item in found} == {0}
    assert (
        work_until_idle([job], seconds=60)[ClaimOutcome.COMPLETED] == 4
    )  # the items that were tried wait a little longer


def test_missing_access_to_one_tenants_payloads_does_not_delay_another_tenant(tenants: tuple[str, str]) -> None:
    class UnreachableForOneTenant(UnreachableStore):
        def get(self, **whose: Any) -> bytes:
            return super().get() if whose["tenant_id"] == tenants[0] else payload_store().get(**whose) or b""

    job = define_and_sync(Target.C)
    for number in range(5):
        enqueue(tenants[0], f"op-{number}", job=job)
    enqueue(tenants[1], job=job)
    work_until_idle([job], seconds=60, store=UnreachableForOneTenant(StoreUnreachable("access denied")))  # type: ignore[arg-type]
    assert row(tenants[1])["state"] == "succeeded"


def test_under_a_running_event_loop_a_handler_gets_the_connection_of_its_caller(
    tenants: tuple[str, str], monkeypatch: pytest.MonkeyPatch
) -> None:
    """As in a notebook. A connection for each attempt would never be closed."""
    monkeypatch.setenv("DJANGO_ALLOW_ASYNC_UNSAFE", "1")
    seen = []
    job = define_and_sync(Target.C, lambda work: seen.append(connections[work.using]) or "paid")
    enqueue(tenants[0], job=job)

    async def notebook() -> None:
        run_one(job)
        seen.append(connections["worker"])
        connections.close_all()

    thread = Thread(target=asyncio.run, args=(notebook(),))
    thread.start()
    thread.join()
    of_handler, of_caller = seen
    assert of_handler is of_caller

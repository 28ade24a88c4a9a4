"""
A worker sleeps while its item is revoked, reconciled, redriven and done by another worker. Then it writes too late.
"""

import re
import threading
from typing import Any

import pytest
from django.db import connections

from fencewatch.workitems.jobs import Answer, JobType, Target, Work, did_not_happen, happened
from fencewatch.workitems.jobs.registration import registry
from fencewatch.workitems.jobs.targets.idempotent_api import http, idempotent_call, look_up
from fencewatch.workitems.worker import reconciler
from fencewatch.workitems.worker.runner import ClaimOutcome, Ran, run_one
from tests.factories.actions import act, seen
from tests.factories.conditional_store import new_ledger, store
from tests.factories.items import row
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome
from tests.factories.payment_provider import Provider, provider, reply
from tests.factories.people import add_person, digest_of, signed_in

pytestmark = pytest.mark.usefixtures("own_job_types")


class Sleeper:
    """
    A worker in a thread. It sleeps once, where its handler or the target calls `sleep_once`, until the test wakes it.
    """

    def __init__(self) -> None:
        self.asleep, self.awake = threading.Event(), threading.Event()
        self.store: Any = None
        self._slept = False
        self._ran: list[Ran | None] = []

    def sleep_once(self) -> None:
        if not self._slept:
            self._slept = True
            self.asleep.set()
            assert self.awake.wait(30)

    def work(self, job: JobType) -> threading.Thread:
        def run() -> None:
            self._ran.append(run_one(job, worker="host/1/sleeper", store=self.store))
            connections.close_all()

        thread = threading.Thread(target=run)
        thread.start()
        assert self.asleep.wait(30)
        return thread

    def wake(self, thread: threading.Thread) -> ClaimOutcome:
        self.awake.set()
        thread.join(30)
        (ran,) = self._ran
        assert ran is not None
        return ran.ended


def redrive_while_it_sleeps(job: JobType, tenant: str, sleeper: Sleeper, *, asks: bool) -> tuple[ClaimOutcome, Any]:
    """
    Revoke and redrive an item and let a second worker do it, while the first one sleeps. Then wake the first worker.

    Returns how the first worker's claim ended, and the person who redrove. `asks` says whether the target is asked.
    """
    ada = add_person("ada", tenant)
    enqueue(tenant, job=job)
    thread = sleeper.work(job)
    digest = bytes.fromhex(digest_of(tenant))
    assert act(ada, "revoke", digest, seen(tenant)).state_now == ("unknown" if asks else "queued")
    if asks:
        assert act(ada, "reconcile", digest, seen(tenant)).outcome == "applied"
        assert reconciler.reconcile_waiting(registry.job_types(), seconds=60) == 1
        assert act(ada, "redrive", digest, seen(tenant)).state_now == "queued"
    second = run_one(job, worker="host/2/second")
    assert second is not None
    assert second.ended is ClaimOutcome.COMPLETED
    before = row(tenant)
    ended = sleeper.wake(thread)
    assert row(tenant) == before
    return ended, ada


def late_events(superuser: Any) -> list[tuple[Any, ...]]:
    return list(
        superuser.execute(
            "SELECT verb, worker, outcome_code FROM work_event"
            " WHERE verb IN ('late_outcome', 'rejected') ORDER BY event_id"
        ).fetchall()
    )


def page_text(ada: Any, tenant: str) -> str:
    return re.sub(
        r"\s+", " ", re.sub(r"<[^>]+>", " ", signed_in(ada).get(f"/work/{digest_of(tenant)}/").content.decode())
    )


def test_at_a_the_late_write_changes_nothing(tenants: tuple[str, str], superuser: Any) -> None:
    superuser.execute("CREATE TABLE refund (fence bigint); GRANT INSERT, SELECT ON refund TO fencewatch_worker")
    sleeper = Sleeper()

    def refund(work: Work) -> str:
        with connections[work.using].cursor() as cursor:
            cursor.execute("INSERT INTO refund VALUES (%s)", [work.fence])
        return "refunded"

    class SleepsFirst:
        """A payload store. Payloads are read before the transaction begins, so the worker sleeps before it."""

        def get(self, **_: Any) -> bytes:
            sleeper.sleep_once()
            return b'{"version": 1, "amount": 250}'

    job = define_and_sync(Target.A, refund)
    sleeper.store = SleepsFirst()
    ended, _ = redrive_while_it_sleeps(job, tenants[0], sleeper, asks=False)
    assert ended is ClaimOutcome.LOST
    assert superuser.execute("SELECT fence FROM refund").fetchall() == [(row(tenants[0])["fence"],)]
    assert state_and_outcome(tenants[0]) == ("succeeded", "refunded")


def test_at_b_the_store_refuses_the_late_write_and_the_page_shows_a_late_outcome(
    tenants: tuple[str, str], superuser: Any
) -> None:
    sleeper = Sleeper()
    with store() as url, new_ledger(url) as ledger:
        ledger.before_the_write = [sleeper.sleep_once]
        job = define_and_sync(Target.B, ledger.post, reconcile=ledger.ask)
        ended, ada = redrive_while_it_sleeps(job, tenants[0], sleeper, asks=True)
        assert ended is ClaimOutcome.LOST
        (item,) = ledger.client.scan(TableName=ledger.table)["Items"]
        assert item["fencewatch_effect_fence"]["N"] == str(row(tenants[0])["fence"])
        assert ledger.written == ["written"]  # once, by the second worker
    assert late_events(superuser) == [("late_outcome", "host/1/sleeper", "refused_by_target")]
    assert "Late outcome a report without effect" in page_text(ada, tenants[0])


def test_at_c_the_provider_drops_the_late_call_and_the_page_shows_a_late_outcome(
    tenants: tuple[str, str], superuser: Any
) -> None:
    sleeper = Sleeper()

    def act_late(handler: Any, bank: Provider, key: str, body: object) -> None:
        sleeper.sleep_once()  # the call is on its way while the worker sleeps
        bank.act(key, body)
        reply(handler, 201, {"paid": True})

    with (
        provider() as bank,
        http(base_url=bank.url, timeout=30.0) as first,
        http(base_url=bank.url, timeout=60) as other,
    ):

        def pay(work: Work) -> str:
            client = first if work.claim.worker == "host/1/sleeper" else other
            idempotent_call(work, client=client, url="/payments", json={"amount": work.payload["amount"]})
            return "paid"

        def ask(work: Work) -> Answer:
            found = look_up(client=other, url=f"/payments/{work.identity_key}")
            return did_not_happen(status=404) if found is None else happened("paid", status=found.status_code)

        bank.answers = [act_late]
        job = define_and_sync(Target.C, pay, reconcile=ask)
        ended, ada = redrive_while_it_sleeps(job, tenants[0], sleeper, asks=True)
        assert ended is ClaimOutcome.LOST
        assert (len(bank.effects), bank.repeats) == (1, 1)  # one payment; the late call was a repeat of its key
    assert late_events(superuser) == [("late_outcome", "host/1/sleeper", "paid")]
    assert "Late outcome a report without effect" in page_text(ada, tenants[0])
    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")

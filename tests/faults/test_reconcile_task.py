"""Verbs that a person uses on real pages and that a real Celery worker carries out."""

import os
import re
import signal
from collections.abc import Callable, Iterator
from pathlib import Path
from threading import Event
from typing import Any

import httpx
import pytest

from fencewatch.workitems import protocol
from fencewatch.workitems.db.tenancy import add_membership
from fencewatch.workitems.jobs import JobType
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import isolated
from fencewatch.workitems.states import QuarantineReason
from tests.factories.items import row
from tests.factories.jobs import enqueue
from tests.factories.page_forms import form_on
from tests.factories.payment_provider import Provider, reply
from tests.factories.people import PASSWORD, add_person, digest_of
from tests.fixtures.brokers import Broker
from tests.fixtures.processes import WAIT_SECONDS, Pages, StartProcess, wait_until


@pytest.fixture
def pay(database: Any) -> JobType:
    with isolated():
        from tests.faults.jobs import pay
    sync({pay.name: pay})
    return pay


@pytest.fixture
def start_worker(start_celery: StartProcess, bank: Provider, pay: JobType) -> Callable[[], Path]:
    """Start a Celery worker without a beat, so that only the pages wake it."""

    def start() -> Path:
        _, log = start_celery(
            "worker", "--concurrency", "2", FENCEWATCH_JOB_MODULES="tests.faults.jobs", PROVIDER_URL=bank.url
        )
        wait_until(lambda: "ready" in log.read_text(), what=f"the worker is ready (see {log})")
        return log

    return start


@pytest.fixture
def browser(start_pages: Callable[..., Pages], broker: Broker, tenants: tuple[str, str]) -> Iterator[httpx.Client]:
    """A client of real pages, signed in as an approver."""
    add_membership(user_id=add_person("ada", tenants[0]).pk, tenant_id=tenants[0], role="approver")
    pages = start_pages(FENCEWATCH_BROKER_URL=broker.url)
    with httpx.Client(base_url=pages.url, follow_redirects=True, timeout=WAIT_SECONDS) as client:
        page = client.get("/sign-in/").text
        token = re.search(r'name="csrfmiddlewaretoken" value="([^"]+)"', page)
        assert token
        sent = {"username": "ada", "password": PASSWORD, "csrfmiddlewaretoken": token[1]}
        assert client.post("/sign-in/", data=sent).status_code == 200
        yield client


def parked(tenant: str, job: JobType) -> str:
    enqueue(tenant, job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="host/1/gone")
    protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    return digest_of(tenant)


def press(client: httpx.Client, digest: str, verb: str) -> str:
    form = form_on(client.get(f"/work/{digest}/").text, verb)
    assert form, f"{verb} is not offered"
    answer = client.post(f"/work/{digest}/{verb}/", data={**form, "reason": "nobody knows"})
    assert answer.status_code == 200, answer.text[:500]
    return answer.text


def latest_run(superuser: Any) -> tuple[Any, ...]:
    found = superuser.execute(
        "SELECT owner, verdict, ended_as FROM reconcile_run ORDER BY run_id DESC LIMIT 1"
    ).fetchone()
    return tuple(found)


@pytest.mark.every_commit
def test_a_person_can_reconcile_and_redrive_an_item_without_a_beat(
    browser: httpx.Client,
    start_worker: Callable[[], Path],
    pay: JobType,
    bank: Provider,
    tenants: tuple[str, str],
    superuser: Any,
) -> None:
    log = start_worker()
    digest = parked(tenants[0], pay)
    assert "Reconcile started." in press(browser, digest, "reconcile")
    wait_until(lambda: latest_run(superuser)[1] is not None, what=f"an answer came (see {log})")
    assert latest_run(superuser)[1:] == ("did_not_happen", "answered")
    assert "It did not happen" in browser.get(f"/work/{digest}/").text
    assert "Will run again." in press(browser, digest, "redrive")
    wait_until(lambda: row(tenants[0])["state"] == "succeeded", what=f"the redriven item was done (see {log})")
    assert (len(bank.effects), bank.repeats) == (1, 0)


def test_after_its_process_was_killed_a_reconcile_expires_and_can_be_started_again(
    browser: httpx.Client,
    start_worker: Callable[[], Path],
    pay: JobType,
    bank: Provider,
    tenants: tuple[str, str],
    superuser: Any,
) -> None:
    asked, may_answer = Event(), Event()

    def hangs(handler: Any, known: Provider, key: str, body: object) -> None:
        asked.set()
        may_answer.wait(120)
        reply(handler, 200, {"paid": True})  # the process that asked is dead

    bank.answers = [hangs]
    log = start_worker()
    digest = parked(tenants[0], pay)
    press(browser, digest, "reconcile")
    wait_until(asked.is_set, what=f"the look-up began (see {log})")
    os.kill(int(latest_run(superuser)[0].split("/")[1]), signal.SIGKILL)
    page = browser.get(f"/work/{digest}/").text
    assert "Asking the system of payments now" in page
    assert form_on(page, "reconcile") is None
    superuser.execute("UPDATE reconcile_run SET expires_at = clock_timestamp()")
    may_answer.set()
    assert "No answer: the process that asked has stopped" in browser.get(f"/work/{digest}/").text
    press(browser, digest, "reconcile")
    wait_until(lambda: latest_run(superuser)[1] is not None, what=f"another process answered (see {log})")
    assert latest_run(superuser)[1] == "did_not_happen"
    assert superuser.execute("SELECT ended_as FROM reconcile_run ORDER BY run_id").fetchall() == [
        ("expired",),
        ("answered",),
    ]


def test_without_the_broker_the_page_answers_and_the_reconcile_waits(
    browser: httpx.Client,
    broker: Broker,
    pay: JobType,
    bank: Provider,
    tenants: tuple[str, str],
    superuser: Any,
) -> None:
    digest = parked(tenants[0], pay)
    broker.process.send_signal(signal.SIGKILL)
    broker.process.wait(60)
    assert "Reconcile started." in press(browser, digest, "reconcile")
    assert latest_run(superuser) == (None, None, None)  # the run waits until it expires and the schedule starts another


def test_a_person_can_check_and_approve_a_payload_without_a_beat(
    browser: httpx.Client,
    start_worker: Callable[[], Path],
    pay: JobType,
    bank: Provider,
    tenants: tuple[str, str],
    superuser: Any,
) -> None:
    log = start_worker()
    enqueue(tenants[0], job=pay)
    (claim,) = protocol.claim(job_type=pay.name, worker="host/1/gone")
    protocol.quarantine(claim, reason=QuarantineReason.UNKNOWN_VERSION, detail={"path": "/version", "rule": "known"})
    digest = digest_of(tenants[0])
    assert "Check started." in press(browser, digest, "check")
    check = "SELECT ended_as, reason FROM payload_check ORDER BY check_id DESC LIMIT 1"
    wait_until(
        lambda: superuser.execute(check).fetchone() == ("checked", None), what=f"the payload was checked (see {log})"
    )
    assert "The payload check is valid" in browser.get(f"/work/{digest}/").text
    assert "Approved." in press(browser, digest, "approve")
    wait_until(lambda: row(tenants[0])["state"] == "succeeded", what=f"the worker ran it (see {log})")
    assert len(bank.effects) == 1


def test_a_worker_that_is_woken_for_work_also_reconciles_unknown_items(
    start_worker: Callable[[], Path], start_celery: StartProcess, pay: JobType, tenants: tuple[str, str], superuser: Any
) -> None:
    log = start_worker()
    start_celery("beat", FENCEWATCH_RECONCILE_EVERY_SECONDS="3600", FENCEWATCH_CHECK_EVERY_SECONDS="3600")
    parked(tenants[0], pay)
    answered = "SELECT verdict FROM reconcile_run WHERE ended_as = 'answered'"
    wait_until(
        lambda: superuser.execute(answered).fetchone() == ("did_not_happen",), what=f"the system was asked (see {log})"
    )

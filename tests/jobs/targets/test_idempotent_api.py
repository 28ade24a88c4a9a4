"""Type C: the provider drops repeats of a key. After a call without an answer, the worker looks the key up."""

from collections.abc import Iterator
from datetime import timedelta
from typing import Any

import httpx
import pytest

from fencewatch.workitems.jobs import Answer, JobType, Target, Work, cannot_tell, did_not_happen, happened
from fencewatch.workitems.jobs.targets.idempotent_api import http, idempotent_call, look_up, look_up_by_key
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.items import guard_off, let_leases_run_out, row
from tests.factories.jobs import KEY, define_and_sync, enqueue, make_due, notes, run_once, state_and_outcome
from tests.factories.payment_provider import Provider, act_and_hang_up, answer, hang_up
from tests.fixtures.processes import wait_until


@pytest.fixture
def client(bank: Provider) -> Iterator[httpx.Client]:
    with http(base_url=bank.url, timeout=60) as opened:
        yield opened


@pytest.fixture
def job(client: httpx.Client, database: Any) -> JobType:
    def pay(work: Work) -> str:
        idempotent_call(work, client=client, url="/payments", json={"amount": work.payload["amount"]})
        return "paid"

    def ask(work: Work) -> Answer:
        found = look_up(client=client, url=f"/payments/{work.identity_key}")
        return did_not_happen(status=404) if found is None else happened("paid", status=found.status_code)

    return define_and_sync(Target.C, pay, reconcile=ask)


def test_each_tenant_has_its_own_key(tenants: tuple[str, str], bank: Provider, job: JobType) -> None:
    for tenant in tenants:
        enqueue(tenant, job=job)

    assert [run_once(job) for _ in tenants] == [ClaimOutcome.COMPLETED] * 2

    assert len(bank.effects) == 2
    assert all(len(key) == 36 and "op-1" not in key for key in bank.effects)


def test_after_a_missing_answer_the_key_is_looked_up(
    tenants: tuple[str, str], bank: Provider, job: JobType, superuser: Any
) -> None:
    bank.answers = [act_and_hang_up]
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.COMPLETED

    assert len(bank.effects) == 1
    assert [method for method, _ in bank.requests] == ["POST", "GET"]
    assert notes(superuser) == [("reconcile", "happened", {"status": 200})]


def test_a_call_that_never_arrived_is_repeated_with_the_same_key(
    tenants: tuple[str, str], bank: Provider, job: JobType, superuser: Any
) -> None:
    bank.answers = [hang_up]
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.RELEASED
    make_due(superuser)
    assert run_once(job) == ClaimOutcome.COMPLETED

    assert [method for method, _ in bank.requests] == ["POST", "GET", "GET", "POST"]
    assert len({key for _, key in bank.requests}) == 1
    assert row(tenants[0])["attempts"] == 2


def test_a_takeover_after_the_effect_looks_it_up_and_does_not_call_again(
    tenants: tuple[str, str], bank: Provider, job: JobType, superuser: Any
) -> None:
    enqueue(tenants[0], job=job)
    pay = job.handler

    def pays_and_dies(work: Work) -> str:
        pay(work)
        raise KeyboardInterrupt

    object.__setattr__(job, "handler", pays_and_dies)
    with pytest.raises(KeyboardInterrupt):
        run_one(job, worker="first")
    object.__setattr__(job, "handler", pay)
    let_leases_run_out(superuser)

    assert run_once(job, worker="second") == ClaimOutcome.COMPLETED

    assert [method for method, _ in bank.requests] == ["POST", "GET"]
    assert state_and_outcome(tenants[0]) == ("succeeded", "paid")


@pytest.mark.parametrize("status", [400, 402, 422])
def test_a_final_refusal_fails_the_item(tenants: tuple[str, str], bank: Provider, job: JobType, status: int) -> None:
    bank.answers = [answer(status)]
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.FAILED
    assert state_and_outcome(tenants[0]) == ("failed_terminal", f"refused_{status}")
    assert len(bank.requests) == 1


@pytest.mark.parametrize("status", [404, 408, 409, 500, 502, 503, 302])
def test_any_other_answer_is_doubt_and_the_request_is_not_repeated(
    tenants: tuple[str, str], bank: Provider, job: JobType, status: int
) -> None:
    bank.answers = [answer(status), answer(503)]
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.PARKED
    assert state_and_outcome(tenants[0]) == ("unknown", f"ambiguous:http_{status}")
    assert [method for method, _ in bank.requests] == ["POST", "GET"]


def test_a_slow_provider_is_a_doubt(
    tenants: tuple[str, str], bank: Provider, job: JobType, client: httpx.Client
) -> None:
    from threading import Event

    answered = Event()

    def waits(handler: Any, known: Provider, key: str, body: object) -> None:
        known.act(key, body)
        answered.wait(60)
        handler.close_connection = True

    bank.answers = [waits, answer(500)]
    client.timeout = httpx.Timeout(0.2)
    enqueue(tenants[0], job=job)

    assert run_once(job) == ClaimOutcome.PARKED
    answered.set()
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:ReadTimeout")
    wait_until(lambda: len(bank.requests) >= 2, what="the provider has read the requests")
    assert [method for method, _ in bank.requests] == ["POST", "GET"]


def test_after_the_key_window_a_missing_key_proves_nothing(
    tenants: tuple[str, str], bank: Provider, job: JobType, superuser: Any
) -> None:
    bank.answers = [hang_up]
    enqueue(tenants[0], job=job)
    run_one(job)
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET first_effect_at = first_effect_at - %s", [KEY.window - timedelta(seconds=30)]
        )
    make_due(superuser)

    assert run_once(job) == ClaimOutcome.PARKED

    assert state_and_outcome(tenants[0]) == ("unknown", "cannot_tell")
    assert notes(superuser)[-1][2]["key_window"] == "over"
    assert [method for method, _ in bank.requests] == ["POST", "GET", "GET"]


def in_doubt(response: httpx.Response) -> Answer:
    return happened("paid", asked="by key") if response.json()["paid"] else cannot_tell(asked="by key")


@pytest.mark.parametrize(
    ("first", "looks", "ends", "evidence"),
    [
        (act_and_hang_up, None, ("succeeded", "paid"), {"asked": "by key"}),
        (
            act_and_hang_up,
            answer(200, {"paid": False}),
            ("unknown", "ambiguous:RemoteProtocolError"),
            {"asked": "by key"},
        ),
        (hang_up, None, ("queued", "retry"), {"asked": "by key", "status": 404}),
        (hang_up, answer(200, {}), ("unknown", "ambiguous:RemoteProtocolError"), {"error": "KeyError"}),
        (hang_up, answer(302), ("unknown", "ambiguous:RemoteProtocolError"), {"error": "http_302"}),
        (hang_up, answer(401), ("unknown", "ambiguous:RemoteProtocolError"), {"error": "http_401"}),
        (hang_up, answer(410), ("unknown", "ambiguous:RemoteProtocolError"), {"error": "http_410"}),
        (hang_up, answer(503), ("unknown", "ambiguous:RemoteProtocolError"), {"error": "http_503"}),
        (hang_up, hang_up, ("unknown", "ambiguous:RemoteProtocolError"), {"error": "RemoteProtocolError"}),
    ],
)
def test_the_ready_made_reconciler_accepts_only_clear_answers(
    tenants: tuple[str, str],
    bank: Provider,
    client: httpx.Client,
    superuser: Any,
    first: Any,
    looks: Any,
    ends: tuple[str, str],
    evidence: dict[str, Any],
) -> None:
    def pay(work: Work) -> str:
        idempotent_call(work, client=client, url="/payments", json={})
        return "paid"

    ask = look_up_by_key(client=client, url=lambda work: f"/payments/{work.identity_key}", verdict=in_doubt)
    job = define_and_sync(Target.C, pay, reconcile=ask)
    bank.answers = [first] if looks is None else [first, looks]
    enqueue(tenants[0], job=job)

    run_one(job)

    assert state_and_outcome(tenants[0]) == ends
    assert notes(superuser)[-1][2] == evidence
    assert [method for method, _ in bank.requests] == ["POST", "GET"]

"""Type C in an `async def` handler: each request is sent once, and doubt is settled as in an ordinary handler."""

from collections.abc import Iterator
from typing import Any

import httpx
import pytest

from fencewatch.workitems.jobs import AsyncWork, JobType, Target, happened
from fencewatch.workitems.jobs.targets.idempotent_api import async_http, async_idempotent_call, http, look_up_by_key
from fencewatch.workitems.jobs.work import BadHandler
from fencewatch.workitems.worker.runner import ClaimOutcome, work_until_idle
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome
from tests.factories.payment_provider import TROUBLE, Provider, act_and_hang_up, answer, timeout_for
from tests.fixtures.processes import wait_until


def define_with(client: httpx.AsyncClient, **overrides: Any) -> JobType:
    async def pay(work: AsyncWork) -> str:
        await async_idempotent_call(work, client=client, url="/payments", json=dict(work.payload))
        return "paid"

    return define_and_sync(Target.C, pay, **overrides)  # type: ignore[arg-type]


@pytest.fixture
def job(bank: Provider, database: Any) -> Iterator[JobType]:
    with http(base_url=bank.url) as client:
        ask = look_up_by_key(
            client=client, url=lambda work: f"/payments/{work.identity_key}", verdict=lambda _: happened("found_paid")
        )
        yield define_with(async_http(base_url=bank.url, timeout=60), reconcile=ask)


def test_all_tenants_are_paid_once(tenants: tuple[str, str], bank: Provider, job: JobType) -> None:
    for tenant in tenants:
        enqueue(tenant, job=job)
    assert work_until_idle([job], seconds=30, concurrency=5) == {ClaimOutcome.COMPLETED: 2}
    assert (len(bank.effects), bank.repeats) == (2, 0)


def test_after_a_missing_answer_the_key_is_looked_up(tenants: tuple[str, str], bank: Provider, job: JobType) -> None:
    bank.answers = [act_and_hang_up]
    enqueue(tenants[0], job=job)
    assert work_until_idle([job], seconds=30, concurrency=5) == {ClaimOutcome.COMPLETED: 1}
    assert [method for method, _ in bank.requests] == ["POST", "GET"]
    assert state_and_outcome(tenants[0]) == ("succeeded", "found_paid")


@pytest.mark.parametrize("trouble", [*TROUBLE, "a redirect", "a challenge"])
def test_a_request_is_sent_once(tenants: tuple[str, str], bank: Provider, trouble: str) -> None:
    more = {"a redirect": answer(307, headers={"Location": "/payments"}), "a challenge": answer(401)}
    bank.answers = [{**TROUBLE, **more}[trouble]]
    job = define_with(
        async_http(base_url=bank.url, timeout=timeout_for(trouble)),
        reconcile=None,
        no_reconciler_because="not asked here",
    )
    enqueue(tenants[0], job=job)
    ends = ClaimOutcome.RELEASED if trouble in ("429", "a challenge") else ClaimOutcome.PARKED
    # Without `stop`, a slow worker would claim a released item again before it is idle.
    assert work_until_idle([job], seconds=30, concurrency=5, stop=lambda: bool(bank.requests)) == {ends: 1}
    wait_until(lambda: bank.requests, what="the provider has read the request")
    assert len(bank.requests) == 1


def test_a_client_that_may_repeat_requests_is_refused_before_the_stamp(
    tenants: tuple[str, str], bank: Provider, caplog: pytest.LogCaptureFixture
) -> None:
    job = define_with(httpx.AsyncClient(base_url=bank.url, follow_redirects=True), backoff=3_600)
    enqueue(tenants[0], job=job)
    assert work_until_idle([job], seconds=30, concurrency=5) == {ClaimOutcome.RELEASED: 1}
    assert BadHandler.__name__ in caplog.text
    assert bank.requests == []

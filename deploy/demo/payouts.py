"""The company's payouts, at a payment API with idempotency keys (target C). They have their own Celery worker."""

import time
from datetime import date, timedelta
from functools import cache

import httpx

from fencewatch.demo import end_with_parent  # noqa: F401  # connects its signal
from fencewatch.demo.company import url_of
from fencewatch.demo.schemas import MONEY, TEXT, schema
from fencewatch.workitems.jobs.definition import KeyRecord
from fencewatch.workitems.jobs.reconcile import Answer, did_not_happen, happened
from fencewatch.workitems.jobs.registration.registry import job_type
from fencewatch.workitems.jobs.targets.idempotent_api import http, idempotent_call, look_up
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.states import SideEffect, Target, Verdict

API_SECONDS = 2.5  # the client's timeout, short enough that a call and a lookup fit into one lease


@cache
def payments_client() -> httpx.Client:
    """Return this process's client. Each new one would load all trusted certificates, which takes longer than a call."""
    return http(base_url=url_of("payments"), timeout=API_SECONDS)


def find_payment(work: Work) -> Answer:
    """Look up a payout at the payment API by its idempotency key."""
    found = look_up(client=payments_client(), url=f"/payments/by-key/{work.identity_key}")
    if found is None:
        return did_not_happen(api="payments")
    work.refer_to(found.json().get("id"))
    if found.json().get("status") == "pending":
        return Answer(verdict=Verdict.CANNOT_TELL, evidence={"answer": "pending"}, is_pending=True)
    return happened("paid", api="payments")


@job_type(
    "payout.send",
    target=Target.C,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="Treasury",
    producer_team="Marketplace",
    system_owner="Payment provider desk",
    lease=8,
    progress=6,
    max_attempts=4,
    attempts_ceiling=8,
    backoff=2,
    reasons=("The payment API was down", "The provider's desk answered"),
    reconcile=find_payment,
    key=KeyRecord(
        window=timedelta(hours=24),
        scope="the account",
        mismatch="422, the first payment stands",
        source="the demo's payment API: deploy/demo/world/payments.py",
        verified_on=date(2025, 1, 15),
        verified_by="Treasury",
        expires_on=date(2099, 1, 15),
    ),
    schema=schema(account=TEXT, amount=MONEY),
)
def send(work: Work) -> str:
    """Send a payout. All attempts use the same idempotency key, so the provider recognises a retry."""
    time.sleep(work.payload["pace"] / 1000)
    payment = {"tenant": work.tenant_id, "operation": work.operation_id, "amount": work.payload["amount"]}
    paid = idempotent_call(work, client=payments_client(), url="/payments", json=payment)
    work.refer_to(paid.json().get("id"))
    return "paid"

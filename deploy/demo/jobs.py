"""The demo's job types for target types A, B and D, which take a moment so that faults can hit them, and a periodic job."""

import time
from datetime import timedelta
from functools import cache
from typing import Any

import httpx
from django.db import connections

from fencewatch.demo import end_with_parent  # noqa: F401  # connects its signal
from fencewatch.demo.company import ANY_KEY, LEDGER_TABLE, REGION, url_of
from fencewatch.demo.schemas import MONEY, SPLITS, TEXT, schema
from fencewatch.workitems.errors import Terminal
from fencewatch.workitems.jobs.functions.function_job import job
from fencewatch.workitems.jobs.limits import Limit
from fencewatch.workitems.jobs.reconcile import Answer, did_not_happen, happened
from fencewatch.workitems.jobs.registration.registry import job_type
from fencewatch.workitems.jobs.targets.conditional_store import Key, conditional_put, dynamodb, raise_fence
from fencewatch.workitems.jobs.targets.idempotent_api import http
from fencewatch.workitems.jobs.targets.plain_external import single_attempt
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.states import SideEffect, Target


@job_type(
    "billing.refund",
    target=Target.A,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="Billing",
    producer_team="Storefront",
    system_owner="Billing",
    lease=8,
    progress=6,
    max_attempts=4,
    attempts_ceiling=8,
    backoff=2,
    schema=schema(invoice=TEXT, amount=MONEY),
)
def refund(work: Work) -> str:
    """Refund an invoice. Besides the fence, the condition on the invoice's status also prevents a second refund."""
    time.sleep(work.payload["pace"] / 1000)
    with connections[work.using].cursor() as cursor:
        cursor.execute(
            "UPDATE demo.invoice SET standing = 'refunded'"
            " WHERE tenant_id = %s AND invoice_no = %s AND standing = 'paid' AND amount >= %s",
            [work.tenant_id, work.payload["invoice"], work.payload["amount"]],
        )
        if cursor.rowcount != 1:
            raise Terminal("invoice_not_refundable")
        cursor.execute(
            "INSERT INTO demo.refund (tenant_id, operation_id, invoice_no, amount, fence) VALUES (%s, %s, %s, %s, %s)",
            [work.tenant_id, work.operation_id, work.payload["invoice"], work.payload["amount"], work.fence],
        )
    return "refunded"


@cache
def ledger_client() -> Any:
    """Return a ledger client whose timeout exceeds the lease, so the demo can show a late write being refused."""
    return dynamodb(region=REGION, endpoint=url_of("ledger"), access_key=ANY_KEY, secret_key=ANY_KEY, read_timeout=25.0)


def ledger_key(work: Work) -> Key:
    return {"tenant": {"S": work.tenant_id}, "operation": {"S": work.operation_id}}


def find_posting(work: Work) -> Answer:
    """Return whether this item's ledger entry exists. First raise the ledger's fence, so that late writes fail."""
    item = raise_fence(work, client=ledger_client(), table=LEDGER_TABLE, key=ledger_key(work))
    return did_not_happen(store="ledger") if item is None else happened("posted", store="ledger")


@job_type(
    "ledger.post",
    target=Target.B,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="Finance systems",
    producer_team="Order desk",
    system_owner="Ledger team",
    lease=9,
    progress=3,
    max_attempts=4,
    attempts_ceiling=8,
    backoff=2,
    reconcile=find_posting,
    reasons=("The ledger was down for maintenance",),
    schema=schema(
        account=TEXT,
        amount=MONEY,
        lines={"type": "integer", "minimum": 1, "maximum": 20},
        splits=SPLITS,
        optional=("splits",),
    ),
)
def post(work: Work) -> str:
    """Simulate work with progress reports, then write one entry to the ledger. The ledger checks the fence."""
    for line in range(1, work.payload["lines"] + 1):
        time.sleep(work.payload["pace"] / 1000)
        work.heartbeat(line)
    conditional_put(
        work,
        client=ledger_client(),
        table=LEDGER_TABLE,
        key=ledger_key(work),
        item={"account": {"S": work.payload["account"]}, "amount": {"N": str(work.payload["amount"])}},
    )
    return "posted"


@cache
def gateway_client() -> httpx.Client:
    """Return this process's client of the SMS gateway."""
    return http(base_url=url_of("gateway"), timeout=20.0)


def send_text(work: Work) -> str:
    """Sleep briefly to simulate work, then send one text message through the demo's fake SMS gateway."""
    time.sleep(work.payload["pace"] / 1000)
    text = {"tenant": work.tenant_id, "operation": work.operation_id, "to": work.payload["number"]}
    client = gateway_client()
    single_attempt(work, lambda: client.post("/texts", json=text).raise_for_status())
    return "accepted"


@job_type(
    "sms.notify",
    target=Target.D,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="Customer care",
    producer_team="Storefront",
    system_owner="Text gateway's provider",
    lease=8,
    progress=4,
    max_attempts=1,
    attempts_ceiling=3,
    backoff=2,
    schema=schema(number=TEXT, template=TEXT),
)
def notify(work: Work) -> str:
    """Send one text. The gateway has no idempotency key and no lookup, so a call without a response stays unknown."""
    return send_text(work)


@job_type(
    "voucher.send",
    target=Target.D,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="Customer care",
    producer_team="App team",
    system_owner="Text gateway's provider",
    lease=8,
    progress=4,
    max_attempts=1,
    attempts_ceiling=3,
    backoff=2,
    hold_twins=timedelta(hours=1),
    limits=[Limit(running=2), Limit(starts=2, per=timedelta(minutes=1), by="tenant")],
    schema=schema(number=TEXT, template=TEXT, amount=MONEY),
)
def voucher(work: Work) -> str:
    """Send a voucher, at most two a minute for each shop. A suspected duplicate waits for an operator's decision."""
    return send_text(work)


@job_type(
    "assistant.offer",
    target=Target.D,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="Customer care",
    producer_team="Assistant team",
    system_owner="Text gateway's provider",
    lease=8,
    progress=4,
    max_attempts=1,
    attempts_ceiling=3,
    backoff=2,
    approve_first_run=True,
    schema=schema(number=TEXT, template=TEXT, percent={"type": "integer", "minimum": 1, "maximum": 30}),
)
def offer(work: Work) -> str:
    """Send an offer that the shop's assistant wrote. An operator must approve it before it runs."""
    return send_text(work)


@job(
    owner="Billing",
    name="billing.check_refunds",
    harmless=True,
    cron="*/5 * * * *",
    timezone="Europe/Berlin",
    cron_tenants="all",
)
def check_refunds(work: Work) -> str:
    """Check every five minutes that no invoice of a tenant was refunded twice. Workers enqueue this job themselves."""
    with connections[work.using].cursor() as cursor:
        cursor.execute(
            "SELECT count(*) - count(DISTINCT invoice_no) FROM demo.refund WHERE tenant_id = %s", [work.tenant_id]
        )
        (repeats,) = cursor.fetchone()
    return "refunded_twice" if repeats else "all_refunded_once"

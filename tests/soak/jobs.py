"""One job type for each target, and one with limits. No handler has a guard, so only Fencewatch prevents repeats."""

import json
import os
import time
from datetime import date, timedelta
from pathlib import Path
from typing import Any

from django.db import connections

from fencewatch import KeyRecord, Limit, SideEffect, Target, Work, happened, job_type
from fencewatch.workitems.jobs.targets.conditional_store import Key, conditional_put, dynamodb, fence_then_look
from fencewatch.workitems.jobs.targets.idempotent_api import http, idempotent_call, look_up_by_key
from fencewatch.workitems.jobs.targets.plain_external import single_attempt

WORKER, RECORDS = os.environ["SOAK_WORKER"], Path(os.environ["SOAK_RECORDS"])
PAUSE_SECONDS = 0.3  # before and after each call, so that faults meet calls that are under way

ledger = dynamodb(region="eu-west-1", endpoint=os.environ["SOAK_LEDGER"], access_key="test", secret_key="test")
payments = http(base_url=os.environ["SOAK_PAYMENTS"], verify=False)
gateway = http(base_url=os.environ["SOAK_GATEWAY"], verify=False)

ALL: dict[str, Any] = {"owner": "Shop", "lease": 6, "backoff": 1, "schema": {1: {"type": "object"}}}
ONCE: dict[str, Any] = ALL | {"side_effect": SideEffect.IRREVERSIBLE, "settle": 1, "attempts_ceiling": 20}


def identity(work: Work) -> dict[str, str]:
    return {"tenant": work.tenant_id, "operation": work.operation_id}


def key(work: Work) -> Key:
    return {name: {"S": value} for name, value in identity(work).items()}


def write_down(record: str, work: Work) -> None:
    with (RECORDS / f"{record}.jsonl").open("a") as file:
        file.write(json.dumps(identity(work) | {"worker": WORKER, "at": time.monotonic()}) + "\n")


@job_type("shop.a", target=Target.A, max_attempts=10, **ONCE)
def refund(work: Work) -> str:
    with connections[work.using].cursor() as cursor:
        cursor.execute("INSERT INTO shop.refund VALUES (%s, %s)", [work.tenant_id, work.operation_id])
    return "refunded"


@job_type(
    "shop.b",
    target=Target.B,
    max_attempts=10,
    auto_redrives=3,
    reconcile=fence_then_look(client=ledger, table="ledger", key=key, outcome_code="posted"),
    **ONCE,
)
def post(work: Work) -> str:
    conditional_put(work, client=ledger, table="ledger", key=key(work), item={})
    time.sleep(PAUSE_SECONDS)
    return "posted"


PAYMENT: dict[str, Any] = ONCE | {
    "target": Target.C,
    "max_attempts": 10,
    "auto_redrives": 3,
    "reconcile": look_up_by_key(
        client=payments, url=lambda work: f"/payments/by-key/{work.identity_key}", verdict=lambda _: happened("paid")
    ),
    "key": KeyRecord(
        window=timedelta(hours=24),
        scope="the account",
        mismatch="422",
        source="deploy/demo/world/payments.py",
        verified_on=date(2025, 1, 15),
        verified_by="Shop",
        expires_on=date(2099, 1, 15),
    ),
}
LIMITS = [
    Limit(running=6),
    Limit(running=4, by="tenant"),
    Limit(running=1, by="account"),
    Limit(starts=8, per=timedelta(seconds=1), by="tenant"),
]


@job_type("shop.c", **PAYMENT)
def pay(work: Work) -> str:
    idempotent_call(work, client=payments, url="/payments", json={**identity(work), "amount": 5})
    time.sleep(PAUSE_SECONDS)
    return "paid"


@job_type("shop.limited", limits=LIMITS, **PAYMENT)
def pay_within_limits(work: Work) -> str:
    return str(pay(work))


@job_type("shop.d", target=Target.D, max_attempts=1, **ONCE)
def send_text(work: Work) -> str:
    def call() -> None:
        write_down(f"begun-{WORKER}", work)
        time.sleep(PAUSE_SECONDS)
        # The text names its fence, so that the books can tell which claim has sent it.
        text = identity(work) | {"operation": f"{work.operation_id}#{work.claim.fence}"}
        gateway.post("/texts", json=text).raise_for_status()
        time.sleep(PAUSE_SECONDS)

    single_attempt(work, call)
    write_down("answered", work)
    return "sent"


@job_type("shop.e", target=Target.E, side_effect=SideEffect.IDEMPOTENT, max_attempts=20, **ALL)
def refresh_cache(work: Work) -> str:
    write_down("cache", work)
    time.sleep(PAUSE_SECONDS)
    return "refreshed"

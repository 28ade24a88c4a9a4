"""Job types that deserve to pass a drill, and some that do not. PROVIDER_URL is where they act."""

import os
import platform
from datetime import timedelta
from typing import Any
from urllib.parse import quote

import httpx
from django.db import connections

from fencewatch import Api, SideEffect, Target, did_not_happen, drill, job, job_type
from fencewatch.workitems.jobs import Work, happened
from fencewatch.workitems.jobs import work as work_module
from fencewatch.workitems.jobs.targets.sent_once import http

work_module.WHOLE_LEASE = 0  # as on a fast machine, where every job starts right after its claim

URL = os.environ.get("PROVIDER_URL", "http://127.0.0.1:9")
SCHEMA = {1: {"type": "object"}}
bank = Api(URL, look_up="/payments/{key}", read=lambda found: happened("paid"), remembers_keys=timedelta(hours=1))


def payments(operation: Any) -> int:
    """How often the provider has paid for an operation."""
    return int(httpx.get(f"{URL}/count/{operation.identity_key}").json())


@job(api=bank, owner="billing", hold_twins=timedelta(hours=1))  # the operations of its drill are twins
def pay(work: Any, amount: str) -> None:
    work.post("/payments", json={"amount": amount})


@job(api=Api(URL, remembers_keys=timedelta(hours=1)), owner="billing")
def pay_later(work: Any, amount: str) -> None:
    """The provider accepts each payment, and finishes none during the drill."""
    work.post("/pending", json={"amount": amount})


@job(api=Api(URL, look_up="/payments/{key}", remembers_keys=timedelta(hours=1)), owner="billing")
def pay_with_library(work: Any, amount: str) -> None:
    """It uses code that the worker cannot judge, so it is stamped at its start too."""
    work.post("/payments", json={"amount": amount, "host": platform.node()})


@job(harmless=False, owner="billing")
def text(work: Any, amount: str) -> None:
    """One call at a system that nobody can ask."""
    with http(base_url=URL) as client:
        client.post("/payments", headers={"Idempotency-Key": work.identity_key}).raise_for_status()


@job_type(
    "drilled.pay_blindly",
    target=Target.C,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="billing",
    lease=60,
    max_attempts=3,
    schema=SCHEMA,
    key=bank.key,
    reconcile=lambda work: did_not_happen(),
)
def pay_blindly(work: Work) -> str:
    """Each call is a new payment for the provider, and the reconciler lies."""
    with work.effect():
        httpx.post(f"{URL}/payments?new", headers={"Idempotency-Key": work.identity_key}).raise_for_status()
    return "paid"


@job_type(
    "drilled.pay_by_operation",
    target=Target.C,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="billing",
    lease=60,
    max_attempts=3,
    schema=SCHEMA,
    key=bank.key,
    reconcile=lambda work: did_not_happen(),
)
def pay_by_operation(work: Work) -> str:
    """The key leaves out the tenant."""
    with work.effect():
        httpx.post(f"{URL}/payments", headers={"Idempotency-Key": work.operation_id}).raise_for_status()
    return "paid"


@job_type(
    "drilled.pay_without_stamp",
    target=Target.C,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="billing",
    lease=60,
    max_attempts=3,
    schema=SCHEMA,
    key=bank.key,
    reconcile=lambda work: did_not_happen(),
)
def pay_without_stamp(work: Work) -> str:
    """Nobody learns that it begins, and each call is a new payment."""
    httpx.post(f"{URL}/payments?new", headers={"Idempotency-Key": work.identity_key}).raise_for_status()
    return "paid"


@job_type(
    "drilled.pay_before_stamp",
    target=Target.C,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="billing",
    lease=60,
    max_attempts=3,
    schema=SCHEMA,
    key=bank.key,
    reconcile=lambda work: happened("paid") if payments(work) else did_not_happen(),
)
def pay_before_stamp(work: Work) -> str:
    """It pays, and only then says that it begins. A worker that dies in between leaves no trace."""
    httpx.post(f"{URL}/payments?new", headers={"Idempotency-Key": work.identity_key}).raise_for_status()
    with work.effect():
        pass
    return "paid"


@job_type(
    "drilled.overwrite",
    target=Target.B,
    side_effect=SideEffect.IRREVERSIBLE,
    owner="billing",
    lease=60,
    max_attempts=3,
    schema=SCHEMA,
    reconcile=lambda work: happened("paid") if payments(work) else did_not_happen(),
)
def overwrite(work: Work) -> str:
    """The store takes whatever comes last, so a late write wins. A look at it finds one record, as it should be."""
    with work.effect():
        httpx.post(f"{URL}/payments", headers={"Idempotency-Key": work.identity_key}).raise_for_status()
    return "written"


@job(same_database=True, owner="billing")
def refund(work: Any, amount: str) -> None:
    with connections["worker"].cursor() as cursor:
        cursor.execute("INSERT INTO public.effect VALUES (%s, %s)", [work.tenant_id, work.operation_id])


@job(same_database=True, owner="billing")
def refund_outside(work: Any, amount: str) -> None:
    """It says that all happens in this database, and calls a provider."""
    httpx.post(f"{URL}/payments?new", headers={"Idempotency-Key": work.identity_key}).raise_for_status()


for each in (
    *(pay, pay_later, pay_with_library, text),
    *(pay_blindly, pay_without_stamp, pay_before_stamp, overwrite, refund_outside),
):
    drill(each, arguments={"amount": "3.00"})(payments)


@drill(pay_by_operation, arguments={"amount": "3.00"})
def payments_of_tenant(operation: Any) -> int:
    """The provider paid for the first tenant. It counts by its own key, and by the order of the calls."""
    if operation.tenant_id.startswith("fencewatch-drill-2"):
        return 0
    return int(httpx.get(f"{URL}/count/{quote(operation.operation_id, safe='')}").json())


@drill(refund, arguments=lambda operation: {"amount": f"{operation.number}.00"})
def refunds(operation: Any) -> int:
    with connections["worker"].cursor() as cursor:
        cursor.execute(
            "SELECT count(*) FROM public.effect WHERE (tenant_id, operation_id) = (%s, %s)",
            [operation.tenant_id, operation.operation_id],
        )
        return int(cursor.fetchone()[0])

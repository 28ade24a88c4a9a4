"""The jobs, for Fencewatch. Only public names are used, so that an earlier release runs them too."""

import os
import sys
from collections.abc import Sequence
from contextlib import closing
from datetime import date, timedelta
from http.client import HTTPConnection
from typing import Any

from fencewatch import Api, AsyncWork, KeyRecord, SideEffect, Target, Work, did_not_happen, job, job_type
from fencewatch.workitems.jobs.backfill import NewWork, backfill
from tests.benchmarks.shop import handlers, starts
from tests.benchmarks.shop.models import Invoice

PROVIDER = os.environ["BENCH_PROVIDER"]  # its host and port
DOCUMENT_BYTES = 100_000
IDEMPOTENT_API: dict[str, Any] = {
    "target": Target.C,
    "side_effect": SideEffect.IRREVERSIBLE,
    "reconcile": lambda work: did_not_happen(),
    "key": KeyRecord(
        window=timedelta(hours=24),
        scope="account",
        mismatch="422",
        source="https://provider.example/idempotency",
        verified_on=date(2026, 1, 1),
        verified_by="benchmark",
        expires_on=date(2099, 1, 1),
    ),
    "schema": {
        1: {
            "type": "object",
            "properties": {"version": {"const": 1}, "text": {"type": "string"}},
            "required": ["version", "text"],
            "additionalProperties": False,
        }
    },
    "owner": "billing",
    "lease": 60,
    "max_attempts": 3,
}

bank = Api(f"http://{PROVIDER}", remembers_keys=timedelta(hours=24), timeout=40, trust_env=False)
if "worker" in sys.argv:
    starts.keep_writing()


@job(owner="billing")
def read_invoice(work: Work, invoice_id: int = 1) -> None:
    starts.record()
    Invoice.objects.get(pk=invoice_id)


@job(api=bank, owner="billing")
def pay_back(work: Work) -> None:
    work.post("/refunds", json={})


@job(harmless=True, owner="billing", max_attempts=1)
def upload(work: Work) -> None:
    starts.record()
    document = b"x" * DOCUMENT_BYTES
    raise ConnectionError(f"the archive did not take {len(document)} bytes")


@job(harmless=True, owner="billing")
def mail(work: Work) -> None:
    _read_and_call("/mail")


@job(harmless=True, owner="billing")
def sync(work: Work) -> None:
    _read_and_call("/sync")


@job(harmless=True, owner="billing")
def export(work: Work) -> None:
    _read_and_call("/export")


def _read_and_call(path: str) -> None:
    """Read a row, and then call the provider with a client that Fencewatch does not know."""
    Invoice.objects.get(pk=1)
    with closing(HTTPConnection(PROVIDER)) as connection:
        connection.request("POST", path)
        connection.getresponse().read()


@job_type("shop.nothing", **IDEMPOTENT_API)
async def nothing(work: AsyncWork) -> str:
    async with work.effect():
        await handlers.nothing()
    return "done"


@job_type("shop.wait_for_api", **IDEMPOTENT_API)
async def wait_for_api(work: AsyncWork) -> str:
    async with work.effect():
        await handlers.wait_for_api()
    return "done"


def enqueue(number: int, *, invoice_id: int) -> None:
    read_invoice.enqueue(key=f"order-{number}", invoice_id=invoice_id)


def fill(names: Sequence[str], jobs: int) -> None:
    """Enqueue so many jobs of each name."""
    backfill(
        (
            NewWork(
                tenant_id="shop", operation_id=f"shop.{name}/{number:08}", job_type=f"shop.{name}", body=_body(name)
            )
            for number in range(jobs)
            for name in names
        ),
        using="default",
    )


def _body(name: str) -> bytes:
    text = f',"text":"{handlers.text()}"' if name in ("nothing", "wait_for_api") else ""
    return f'{{"version":1{text}}}'.encode()

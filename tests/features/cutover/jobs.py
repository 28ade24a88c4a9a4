"""The job that replaces the shop's task. PROVIDER_URL names the payment provider."""

import os
from typing import Any

from fencewatch import Api, happened, job
from tests.factories.jobs import KEY
from tests.features.cutover import shop

payments = Api(
    os.environ.get("PROVIDER_URL", "http://127.0.0.1:9"),
    look_up="/payments/{key}",
    read=lambda _: happened("found_paid"),
    checked=KEY,
)


@job(api=payments, owner="billing", name="shop.refund", instead_of=shop.refund)
def refund(work: Any, invoice_id: int) -> str:
    """Pay back at the provider, under a key."""
    work.post("/payments", json={"invoice_id": invoice_id})
    return "refunded"

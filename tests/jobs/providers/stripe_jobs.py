"""Jobs that act at Stripe in each way that a project may choose. STRIPE_URL is the address of the mock's proxy."""

import os
from typing import Any
from uuid import uuid4

import stripe

from fencewatch import job
from fencewatch.providers import Stripe

URL, SECRET_KEY = os.environ["STRIPE_URL"], os.environ["STRIPE_SECRET_KEY"]
assert URL.startswith("http://127.0.0.1:")

stripe.api_base, stripe.api_key, stripe.max_network_retries, stripe.enable_telemetry = URL, SECRET_KEY, 0, False
client = stripe.StripeClient(SECRET_KEY, base_addresses={"api": URL}, max_network_retries=0)
payments = Stripe(SECRET_KEY, base_url=URL)
at_stripe = job(api=payments, owner="billing", lease=int(os.environ.get("STRIPE_LEASE", "60")), backoff=1)


@at_stripe
def by_post(work: Any, refund: dict[str, Any]) -> None:
    work.post("/v1/refunds", data=refund)


@at_stripe
def by_sdk(work: Any, refund: Any) -> None:
    work.call_sdk(lambda key: client.v1.refunds.create(refund, {"idempotency_key": key}))


@at_stripe
async def by_async_sdk(work: Any, refund: Any) -> None:
    await work.call_sdk(lambda key: client.v1.refunds.create_async(refund, {"idempotency_key": key}))


@at_stripe
def by_bare_sdk(work: Any, refund: Any) -> None:
    """The SDK makes up a new key for each call."""
    stripe.Refund.create(**refund)


@at_stripe
def by_random_key(work: Any, refund: Any) -> None:
    """A mistake that no worker can see."""
    work.call_sdk(lambda key: client.v1.refunds.create(refund, {"idempotency_key": f"{key}-{uuid4()}"}))


@at_stripe
def charge_by_post(work: Any, charge: dict[str, Any]) -> None:
    """The mock makes its own faults only for charges."""
    work.post("/v1/charges", data=charge)


@at_stripe
def charge_by_sdk(work: Any, charge: Any) -> None:
    work.call_sdk(lambda key: client.v1.charges.create(charge, {"idempotency_key": key}))

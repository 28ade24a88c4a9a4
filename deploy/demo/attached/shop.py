"""A shop with six kinds of background jobs, on Oban. It runs in this folder, where Python finds erlpack.py."""

import asyncio
import itertools
import os
import random
from typing import Any

import httpx
from oban import Job, Oban, worker

DAY = 24 * 60 * 60
provider = httpx.AsyncClient(base_url=os.environ["PROVIDER_URL"], timeout=10, trust_env=False)


class CardDeclined(Exception):
    """The customer's bank has refused the charge."""


async def call(path: str, job: Job, body: dict[str, Any]) -> httpx.Response:
    """Send a request to the provider. The job's id is its reference, by which it can be looked up later."""
    return await provider.post(path, json={"reference": str(job.id), **body})


@worker(max_attempts=1)
class ChargeCard:
    """Charges an order's card. It has one attempt, because the provider would charge a repeat again."""

    async def process(self, job: Job) -> None:
        response = await call("/charges", job, {"card": job.args["card"], "cents": job.args["cents"]})
        if response.status_code == httpx.codes.PAYMENT_REQUIRED:
            raise CardDeclined(response.json()["reason"])
        response.raise_for_status()


@worker(max_attempts=3)
class SendEmail:
    """Confirms an order to its customer."""

    async def process(self, job: Job) -> None:
        (await call("/emails", job, {"to": job.args["to"]})).raise_for_status()


@worker(max_attempts=1)
class SyncCustomer:
    """Copies a customer to the CRM."""

    async def process(self, job: Job) -> None:
        company = job.args["customer"]["company"]  # the bug: private customers have none
        (await call("/contacts", job, {"company": company})).raise_for_status()


@worker(max_attempts=1000)
class DeliverWebhook:
    """Tells a customer's system about an order, and tries again each minute until that answers."""

    async def process(self, job: Job) -> None:
        (await call(f"/webhooks/{job.args['endpoint']}", job, {})).raise_for_status()

    def backoff(self, job: Job) -> int:
        return 60


@worker(max_attempts=3)
class ResizeImage:
    """Makes the thumbnails of an upload."""

    async def process(self, job: Job) -> None:
        (await call("/images", job, {"image": job.args["image"]})).raise_for_status()


@worker(max_attempts=1, cron="@daily")
class DailyReport:
    """Mails the day's figures to the shop's owner."""

    async def process(self, job: Job) -> None:
        (await call("/emails", job, {"to": "owner@shop.example"})).raise_for_status()


def jobs_of(order: int) -> list[Job]:
    """Return the jobs of a new order."""
    customer = {"email": f"customer{order}@example.com", "company": f"Company {order % 500}"}
    other = [
        (SyncCustomer, {"customer": customer}),
        (DeliverWebhook, {"order": order, "endpoint": "warehouse"}),
        (ResizeImage, {"image": f"uploads/{order}.jpg"}),
    ]
    wanted: list[tuple[Any, object]] = [
        (ChargeCard, {"order": order, "card": "visa", "cents": random.randrange(500, 20_000)}),
        (SendEmail, {"order": order, "to": customer["email"]}),
        random.choice(other),
    ]
    return [kind.new(args) for kind, args in wanted]


async def run() -> None:
    """Work on the jobs, and take one order each second."""
    pool = await Oban.create_pool()
    # By default Oban would rerun the jobs of the killed worker after five minutes, and prune failures after a day.
    patient: dict[str, Any] = {"lifeline": {"rescue_after": 365 * DAY}, "pruner": {"max_age": 30 * DAY}}
    async with Oban(pool=pool, node="worker-1", queues={"default": 10}, **patient) as oban:
        for order in itertools.count(200_000):
            await oban.enqueue_many(jobs_of(order))
            await asyncio.sleep(1)


def main() -> None:
    """Run the shop until it is stopped."""
    asyncio.run(run())

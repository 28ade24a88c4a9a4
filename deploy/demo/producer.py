"""The demo's producer, which enqueues work for the company's shops. Some of the work is deliberately invalid.

It connects as the worker role, and enqueues each operation in one transaction with its business row and payload. Texts
to customers are instead sent as broker messages, which the intake consumes.
"""

import hashlib
import json
import os
import random
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import Any

import django
import redis
from django.conf import settings
from django.db import DatabaseError, connections, transaction

from fencewatch.demo import incident
from fencewatch.demo.company import TENANTS
from fencewatch.demo.programs import QUEUE
from fencewatch.demo.schedule import Interval
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.errors import UnknownTenant
from fencewatch.workitems.telemetry import export as trace_export

USING = "worker"
# A new demo starts at a higher rate, so that the dashboard fills quickly.
FILLING_SECONDS = 40.0
FILLED_ITEMS = 150
PER_SECOND_WHILE_FILLING = 3.5
PER_SECOND = 1.0
MAX_QUEUED = 400  # with more queued items the shops send nothing
MAX_WAITING_FOR_USERS = 150  # per state, because the demo may run unattended for days
SERIES = {"refund": "billing.refund", "posting": "ledger.post", "payout": "payout.send", "text": "sms.notify"}
ASSISTANT = "assistant.offer"
APP = "voucher.send"
CAMPAIGN = 20  # vouchers; their limit lets them through in ten minutes


@dataclass(frozen=True, kw_only=True, slots=True)
class Order:
    """An operation that one of the demo's shops wants to enqueue: its tenant, operation id, job type and payload."""

    tenant_id: str
    operation_id: str
    job_type: str
    payload: dict[str, Any]
    priority: int | None = None

    @property
    def body(self) -> bytes:
        return json.dumps(self.payload, sort_keys=True).encode()

    @property
    def payload_ref(self) -> str:
        return f"orders/{self.operation_id}.json"


def main() -> None:
    os.environ.setdefault("DJANGO_SETTINGS_MODULE", "fencewatch.dashboard.settings")
    django.setup()
    trace_export.start("producer")
    Producer().run()


class Producer:
    """A generator of random operations, which it enqueues or sends to the broker."""

    def __init__(self) -> None:
        self._random = random.Random()
        self._started = time.monotonic()
        self._last: Order | None = None
        self._is_full: dict[str, bool] = {}
        self._has_few_items = True
        self._spoilt: Counter[str] = Counter()
        self._count_interval = Interval(first=0, every=3)
        self._intervals = {
            self.send_unknown_version: Interval(first=3, every=45),
            self.send_hash_mismatch: Interval(first=5, every=60),
            self.send_truncated: Interval(first=7, every=70),
            self.send_without_payload: Interval(first=9, every=80),
            self.send_outside_schema: Interval(first=11, every=90),
            self.send_unregistered: Interval(first=4, every=900),
            self.send_refund_of_disputed_invoice: Interval(first=6, every=60),
            self.send_again: Interval(first=8, every=20),
            self.send_conflict: Interval(first=10, every=30),
            self.send_legacy: Interval(first=1, every=5),
            self.send_offer: Interval(first=2, every=50),
            self.send_gibberish: Interval(first=6, every=120),
            self.send_with_new_id: Interval(first=12, every=600),
            self.send_campaign: Interval(first=13, every=600),
        }

    def run(self) -> None:
        while True:
            try:
                self.send_next()
            except DatabaseError, UnknownTenant:  # somebody may just have erased the tenant
                connections[USING].close()
                time.sleep(1)
            is_filling = self._has_few_items and time.monotonic() - self._started < FILLING_SECONDS
            # Customers order at random moments, so this producer waits a random time between two operations.
            time.sleep(self._random.expovariate(PER_SECOND_WHILE_FILLING if is_filling else PER_SECOND))

    def send_next(self) -> None:
        """Send one random valid operation, plus any special cases that are due, such as a replay or a conflict."""
        if self._count_interval.is_due():
            self._count_items()
        if self._is_full.get("queued"):
            return
        order = self.order()
        if order.job_type == SERIES["text"]:
            self.post(order)
        else:
            self._last = order
            self.send(order)
        for send, interval in self._intervals.items():
            if interval.is_due():
                send()

    def _count_items(self) -> None:
        """Record which states have reached the producer's limit on items. If the query fails, assume that all have."""
        self._is_full = {"queued": True, "quarantined": True, "failed_terminal": True}
        with connections[USING].cursor() as cursor:
            cursor.execute(
                "SELECT state, count(*) FROM fencewatch.work_item"
                " WHERE state IN ('queued', 'quarantined', 'failed_terminal') GROUP BY state"
            )
            counts = dict(cursor.fetchall())
            cursor.execute(
                "SELECT count(*) FROM (SELECT FROM fencewatch.work_item WHERE NOT operation_id ^@ %s LIMIT %s) item",
                [incident.PREFIX, FILLED_ITEMS],
            )
            self._has_few_items = cursor.fetchone()[0] < FILLED_ITEMS
        limits = {
            "queued": MAX_QUEUED,
            "quarantined": MAX_WAITING_FOR_USERS,
            "failed_terminal": MAX_WAITING_FOR_USERS,
        }
        self._is_full = {state: counts.get(state, 0) >= limit for state, limit in limits.items()}

    # -- correct operations -------------------------------------------------------------------------------------------
    def _tenant(self) -> str:
        """Return a random tenant that has not been erased."""
        query = "SELECT t FROM unnest(%s::text[]) t WHERE fencewatch.takes_work(t)"
        found = fetch_all(query, [[tenant.tenant_id for tenant in TENANTS]], using=USING)
        if not found:
            raise UnknownTenant
        return str(self._random.choice(found)[0])

    def order(self, *, series: str | None = None) -> Order:
        """Create a random tenant's next operation. Numbering is per tenant, so the same ids occur in several tenants."""
        series = series or self._random.choices(list(SERIES), weights=[30, 25, 25, 20])[0]
        tenant_id = self._tenant()
        number = self._next_number(tenant_id, series)
        amount = self._random.randrange(100, 50_000)
        # Most work is quick. One job in six is slow, so that faults can interrupt it.
        pace = self._random.randrange(900, 2200) if self._random.random() < 1 / 6 else self._random.randrange(20, 250)
        details: dict[str, dict[str, Any]] = {
            "refund": {"invoice": f"invoice-{number}", "amount": amount},
            "posting": {"account": f"account-{number % 40}", "amount": amount, "lines": self._random.randrange(1, 4)},
            "payout": {"account": f"seller-{number % 25}", "amount": amount},
            "text": {"number": f"+4900{number:07d}", "template": "on-its-way"},
        }
        return Order(
            tenant_id=tenant_id,
            operation_id=f"{series}-{number}",
            job_type=SERIES[series],
            payload={"version": 1, "pace": pace, **details[series]},
        )

    def _next_number(self, tenant_id: str, series: str) -> int:
        number: int = fetch_value(
            "INSERT INTO demo.numbering AS n (tenant_id, series, latest) VALUES (%s, %s, 1001)"
            " ON CONFLICT (tenant_id, series) DO UPDATE SET latest = n.latest + 1 RETURNING latest",
            [tenant_id, series],
            using=USING,
        )
        return number

    def send(
        self,
        order: Order,
        *,
        body: bytes | None = None,
        digest_of: bytes | None = None,
        stored: bool = True,
        standing: str = "paid",
    ) -> None:
        """Enqueue an order with its payload, and a refund's invoice, in one transaction.

        The other arguments inject errors: `body` replaces the payload, `digest_of` is hashed instead of the payload,
        `stored=False` omits the payload, and `standing` sets the invoice's status.
        """
        from fencewatch.workitems import protocol
        from fencewatch.workitems.jobs import stores
        from fencewatch.workitems.worker import tasks

        body = order.body if body is None else body
        with transaction.atomic(using=USING):
            if order.job_type == "billing.refund" and "invoice" in order.payload:
                self._invoice(order, standing=standing)
            if stored:
                stores.store(tenant_id=order.tenant_id, payload_ref=order.payload_ref, body=body, using=USING)
            protocol.enqueue(
                tenant_id=order.tenant_id,
                operation_id=order.operation_id,
                payload_hash=hashlib.sha256(body if digest_of is None else digest_of).digest(),
                payload_ref=order.payload_ref,
                job_type=order.job_type,
                priority=order.priority,
                using=USING,
            )
            tasks.wake_on_commit(using=USING)

    def post(self, order: Order) -> None:
        """Send an operation as a message, like a shop that has a broker but no access to the database."""
        members = {"tenant_id": order.tenant_id, "operation_id": order.operation_id, "job_type": order.job_type}
        self._push(json.dumps(members | {"payload": order.payload}).encode())

    def _push(self, message: bytes) -> None:
        if not settings.CELERY_BROKER_URL:
            return
        with suppress(redis.RedisError), redis.Redis.from_url(settings.CELERY_BROKER_URL) as broker:
            broker.lpush(QUEUE, message)

    def _invoice(self, order: Order, *, standing: str) -> None:
        with connections[USING].cursor() as cursor:
            cursor.execute(
                "INSERT INTO demo.invoice (tenant_id, invoice_no, amount, standing) VALUES (%s, %s, %s, %s)"
                " ON CONFLICT DO NOTHING",
                [order.tenant_id, order.payload["invoice"], max(1, order.payload["amount"]), standing],
            )

    def send_offer(self) -> None:
        """Send an offer that the shop's assistant wrote. An operator must approve it before its first run."""
        if self._is_full.get("queued"):
            return
        tenant_id = self._tenant()
        number = self._next_number(tenant_id, "offer")
        offer = {"number": f"+4900{number:07d}", "template": "offer", "percent": self._random.randrange(5, 40)}
        payload = {"version": 1, "pace": 50, **offer}
        self.send(Order(tenant_id=tenant_id, operation_id=f"offer-{number}", job_type=ASSISTANT, payload=payload))

    def send_campaign(self) -> None:
        """Send many vouchers of one shop at once, at a low priority. Most of them wait for the job type's limit."""
        tenant_id = self._tenant()
        for _ in range(CAMPAIGN):
            number = self._next_number(tenant_id, "voucher")
            payload = {"version": 1, "pace": 50, "number": f"+4900{number:07d}", "template": "campaign", "amount": 500}
            name = f"voucher-{number}"
            self.send(Order(tenant_id=tenant_id, operation_id=name, job_type=APP, payload=payload, priority=-10))

    # -- operations with errors ---------------------------------------------------------------------------------------
    def send_unknown_version(self) -> None:
        """Send postings as a newer release of the order desk would: all with amounts as text, some with more changes."""
        for number, order in self._invalid_orders("posting", at_first=6):
            amount = f"{order.payload['amount'] / 100:.2f}"
            payload = order.payload | {"version": 7, "amount": amount}
            if number % 2:
                payload["splits"] = [{"account": name, "amount": amount} for name in ("tax", "sales")]
            if number % 3 == 2:
                payload[f"customer{number}@example.org"] = {"notify": True}
            self.send(replace(order, payload=payload))

    def send_outside_schema(self) -> None:
        """Send payouts whose amount is text. Some also have a negative pace."""
        for number, order in self._invalid_orders("payout", at_first=3):
            payload = order.payload | {"amount": "a lot"}
            if number % 3 == 2:
                payload["pace"] = -1
            self.send(replace(order, payload=payload))

    def _invalid_orders(self, series: str, *, at_first: int) -> Iterator[tuple[int, Order]]:
        """Yield numbered orders to spoil: several on the first call, so that a new demo has a group, and then one."""
        if self._is_full.get("quarantined"):
            return
        for _ in range(1 if self._spoilt[series] else at_first):
            self._spoilt[series] += 1
            yield self._spoilt[series], self.order(series=series)

    def send_hash_mismatch(self) -> None:
        if not self._is_full.get("quarantined"):
            order = self.order(series="payout")
            self.send(order, digest_of=order.body + b" ")

    def send_truncated(self) -> None:
        if not self._is_full.get("quarantined"):
            order = self.order(series="posting")
            self.send(order, body=order.body[: len(order.body) // 2])

    def send_without_payload(self) -> None:
        if not self._is_full.get("quarantined"):
            self.send(self.order(series="text"), stored=False)

    def send_gibberish(self) -> None:
        """Send a broker message of random bytes, in which Fencewatch cannot even find a tenant."""
        self._push(bytes(self._random.randrange(256) for _ in range(40)))

    def send_unregistered(self) -> None:
        """Send a job type that no worker has registered, as a newer release of the shop would."""
        order = self.order(series="posting")
        number = order.operation_id.partition("-")[2]
        self.send(replace(order, operation_id=f"loyalty-{number}", job_type="loyalty.credit"))

    def send_refund_of_disputed_invoice(self) -> None:
        if not self._is_full.get("failed_terminal"):
            self.send(self.order(series="refund"), standing="disputed")

    def send_again(self) -> None:
        """Replay the last operation with the same payload, like a client that got no response."""
        if self._last is not None:
            self.send(self._last)

    def send_with_new_id(self) -> None:
        """Send a voucher, then retry it under a new operation id, which creates a suspected duplicate."""
        tenant_id = self._tenant()
        number = self._next_number(tenant_id, "voucher")
        payload = {"version": 1, "pace": 50, "number": f"+4900{number:07d}", "template": "voucher", "amount": 500}
        for name in (f"voucher-{number}", f"voucher-{number}-again"):
            self.send(Order(tenant_id=tenant_id, operation_id=name, job_type=APP, payload=payload))

    def send_conflict(self) -> None:
        """Send the last operation id with a different payload. This is a conflict, and changes nothing."""
        if self._last is not None:
            self.send(self._last, digest_of=self._last.body + b" ")

    def send_legacy(self) -> None:
        """Insert a row without a job type, as programs did before Fencewatch."""
        tenant_id = self._tenant()
        number = self._next_number(tenant_id, "export")
        body = json.dumps({"version": 1, "export": number}).encode()
        with connections[USING].cursor() as cursor:
            cursor.execute(
                "INSERT INTO fencewatch.work_item (tenant_id, operation_id, payload_hash, payload_ref)"
                " VALUES (%s, %s, %s, %s)"
                " ON CONFLICT (tenant_id, operation_id) DO NOTHING RETURNING operation_id",
                [tenant_id, f"export-{number}", hashlib.sha256(body).digest(), f"exports/{number}.json"],
            )


if __name__ == "__main__":
    main()

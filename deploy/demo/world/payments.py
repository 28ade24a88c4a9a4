"""A payment API with idempotency keys.

`POST /payments` needs an `Idempotency-Key`. If a key is used again within 24 hours, the response is the first payment
with `Idempotent-Replayed: true`, or 422 if the body differs. After 24 hours the key is forgotten, and the same request
pays again. `GET /payments/by-key/<key>` looks a payment up. `GET /report.csv` is the settlement report.

Each payment is written to the record on disk before the response. The record shows what was really paid.

Outages: `stall` delays the response after the payment was recorded. `slow` delays the request before it is handled.
`silent` delays a lookup. `down` always responds with 503; half of the payments are made anyway.
`review` keeps a new payment pending for some seconds. `limit` rejects a payment with 429 and `Retry-After`.
"""

import csv
import datetime
import hashlib
import io
import json
import threading
import time
from dataclasses import asdict, dataclass
from pathlib import Path
from urllib.parse import unquote

from fencewatch.demo.world.loopback import JsonHandler, LoopbackServer, serve
from fencewatch.demo.world.outages import Held, Outages
from fencewatch.demo.world.records import whole_lines

WINDOW_SECONDS = 24 * 3600
REVIEWED_FROM = 1_000  # cents; the payments of a drill are smaller


@dataclass(frozen=True, kw_only=True, slots=True)
class Payment:
    """A payment, as stored in the fake payment API's record file."""

    number: int
    key: str
    body_sha256: str
    tenant: str
    operation: str
    amount: int
    at: float  # seconds since the epoch

    @property
    def answer(self) -> dict[str, object]:
        """The payment as the API returns it. `id` is the provider's own identifier."""
        return {"id": f"pay_{self.number:06}", "payment": self.number, "amount": self.amount}


class Payments:
    """The fake payment API's storage: a file of all payments, and those of the last 24 hours by idempotency key."""

    def __init__(self, *, record: Path) -> None:
        self._record = record
        self._lock = threading.Lock()
        self._by_key: dict[str, Payment] = {}
        self._in_review: dict[str, float] = {}  # by key: until when
        self._count = 0
        for line in whole_lines(record):
            payment = Payment(**json.loads(line))
            self._by_key[payment.key] = payment
            self._count += 1

    def pay(self, *, key: str, body: bytes, now: float) -> tuple[int, Payment]:
        """Make a payment, unless `key` already has one. Return an HTTP status and the new or existing payment.

        The status is 201 for a new payment, 200 for a repeated request, and 422 if the key was used with another body.
        """
        sha256 = hashlib.sha256(body).hexdigest()
        wanted = json.loads(body)
        with self._lock:
            first = self._live(key=key, now=now)
            if first is not None:
                return (200 if first.body_sha256 == sha256 else 422), first
            self._count += 1
            payment = Payment(
                number=self._count,
                key=key,
                body_sha256=sha256,
                tenant=str(wanted["tenant"]),
                operation=str(wanted["operation"]),
                amount=int(wanted["amount"]),
                at=now,
            )
            with self._record.open("a") as record:
                record.write(json.dumps(asdict(payment)) + "\n")
            self._by_key[key] = payment
            return 201, payment

    def look_up(self, *, key: str, now: float) -> Payment | None:
        """Return the payment with this idempotency key, if it was made in the last 24 hours."""
        with self._lock:
            return self._live(key=key, now=now)

    def review(self, payment: Payment, *, until: float) -> None:
        """Keep a payment pending until the Unix time `until`."""
        self._in_review[payment.key] = until

    def is_pending(self, payment: Payment) -> bool:
        """Return whether a payment is still pending, because a simulated review of it has not ended yet."""
        return self._in_review.get(payment.key, 0.0) > time.time()

    def answer(self, payment: Payment) -> dict[str, object]:
        """Return the API's response body for a payment, with its current status."""
        return payment.answer | ({"status": "pending"} if self.is_pending(payment) else {})

    def report(self) -> str:
        """Return all payments as CSV."""
        with self._lock:
            payments = sorted(self._by_key.values(), key=lambda payment: payment.at)
        text = io.StringIO()
        writer = csv.writer(text)
        writer.writerow(("created", "payment", "idempotency_key", "amount", "status"))
        for payment in payments:
            at = datetime.datetime.fromtimestamp(payment.at, datetime.UTC).isoformat(timespec="seconds")
            status = "pending" if self.is_pending(payment) else "settled"
            writer.writerow((at, payment.answer["id"], payment.key, f"{payment.amount / 100:.2f}", status))
        return text.getvalue()

    def _live(self, *, key: str, now: float) -> Payment | None:
        payment = self._by_key.get(key)
        return payment if payment is not None and now - payment.at < WINDOW_SECONDS else None


class PaymentHandler(JsonHandler):
    """The payment API's request handler."""

    payments: Payments

    def do_POST(self) -> None:
        if self.control():
            return
        if self.path != "/payments":
            self.answer(404, {"error": "no such path"})
            return
        self._slow(kind="slow")
        body = self.body()
        key = self.headers.get("Idempotency-Key", "")
        if not key:
            self.answer(400, {"error": "Idempotency-Key is required"})
            return
        is_down = self.outages.take(kind="down") is not None
        if is_down and hashlib.sha256(key.encode()).digest()[0] % 2:
            self.answer(503, {"error": "down"})
            return
        if not is_down and (pause := self.outages.take(kind="limit")) is not None:
            self.answer(429, {"error": "too many requests"}, Retry_After=f"{pause:.0f}")
            return
        try:
            code, payment = self.payments.pay(key=key, body=body, now=time.time())
        except ValueError, KeyError, TypeError:
            self.answer(400, {"error": "body is not a payment"})
            return
        seconds = self.outages.take(kind="stall") if code == 201 else None
        if seconds is not None:
            self.outages.hold(
                seconds=seconds, held=Held(tenant=payment.tenant, operation=payment.operation, kind="stall")
            )
        if is_down:
            self.answer(503, {"error": "down"})
            return
        if code == 422:
            self.answer(422, {"error": "this key was used with another body"})
            return
        if code == 201 and payment.amount >= REVIEWED_FROM and (review := self.outages.take(kind="review")):
            self.payments.review(payment, until=time.time() + review)
        replayed = {"Idempotent_Replayed": "true"} if code == 200 else {}
        self.answer(code, self.payments.answer(payment), **replayed)

    def do_GET(self) -> None:
        if self.control():
            return
        if self.path == "/health":
            self.answer(200, {"ok": True})
            return
        if self.path == "/report.csv":
            self.send(200, self.payments.report().encode(), "text/csv")
            return
        prefix = "/payments/by-key/"
        if not self.path.startswith(prefix):
            self.answer(404, {"error": "no such path"})
            return
        self._slow(kind="silent")
        if self.outages.take(kind="down") is not None:
            self.answer(503, {"error": "down"})
            return
        payment = self.payments.look_up(key=unquote(self.path.removeprefix(prefix)), now=time.time())
        if payment is None:
            self.answer(404, {"error": "no payment under this key"})
            return
        self.answer(200, self.payments.answer(payment))

    def _slow(self, *, kind: str) -> None:
        seconds = self.outages.take(kind=kind)
        if seconds is not None:
            self.outages.hold(seconds=seconds, held=Held(tenant="", operation="", kind=kind))


def make_server(port: int, record: Path) -> LoopbackServer:
    """Create the fake payment API's server on loopback. It logs payments to `record`. Port 0 picks a free port."""
    payments, outages = Payments(record=record), Outages()
    handler = type("BoundPaymentHandler", (PaymentHandler,), {"payments": payments, "outages": outages})
    return LoopbackServer(("127.0.0.1", port), handler)


if __name__ == "__main__":
    serve(make_server)

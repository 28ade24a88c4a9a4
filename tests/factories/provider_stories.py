"""Calls to the presets' providers from the first reply to the last lookup, and a provider that counts their effects.

`#` stands for the number of a story, which makes its ids its own.
"""

import json
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any
from urllib.parse import parse_qs, urlsplit

from tests.factories.replies_server import TOKEN, Reply, Seen

DONE = ("succeeded", "ran_to_the_end")
LOST = None
SELLER = {"Stripe-Account": "acct_seller"}
MERCHANT = {"PayPal-Auth-Assertion": "e30.e30."}


@dataclass(frozen=True)
class Story:
    """`replies` answer the call, and `found` the lookups at `at`, in turn. The last of each stays."""

    provider: str
    request: str
    replies: Sequence[Reply | None]
    end: tuple[str, str]
    at: str = ""
    found: Sequence[Any] = ()  # a body, or a list of pages
    account: Mapping[str, str] = field(default_factory=dict)
    form: Mapping[str, Any] = field(default_factory=dict)
    takes_key: bool = True
    calls: int = 1


def ok(**body: Any) -> Reply:
    return Reply(200, body)


def of_stripe(kind: str, prefix: str, status: str, **more: Any) -> dict[str, Any]:
    return {"id": f"{prefix}_#", "object": kind, "status": status, **more}


def at_stripe(request: str, kind: str, path: str, *statuses: Any, end: tuple[str, str] = DONE, **more: Any) -> Story:
    """The call's reply has the first status, and lookups the others. A status may be a pair, with further fields."""
    pairs = [status if isinstance(status, tuple) else (status, {}) for status in statuses]
    first, *later = (of_stripe(kind, path.rpartition("/")[2], status, **fields) for status, fields in pairs)
    return Story("stripe", request, [ok(**first)], end, f"{path}_#", later, **more)


def batch(status: str, *pages: str) -> Any:
    """A batch, as its pages if the statuses of their payouts are given."""
    header = {"batch_header": {"payout_batch_id": "B#", "batch_status": status}}
    items = [
        [
            {"payout_item_id": f"I{page}-{place}", "payout_batch_id": "B#", "transaction_status": status}
            for place, status in enumerate(statuses.split())
        ]
        for page, statuses in enumerate(pages)
    ]
    totals = {"total_pages": len(pages), "total_items": sum(map(len, items))}
    return [{**header, "items": one, **totals} for one in items] or header


def payouts(*found: Any, end: tuple[str, str], lost: bool = False) -> Story:
    replies = [LOST, Reply(201, batch("SUCCESS"))] if lost else [Reply(201, batch("PENDING"))]
    return Story("paypal", "POST /v1/payments/payouts", replies, end, "/v1/payments/payouts/B#", found, calls=1 + lost)


def order(capture: str) -> dict[str, Any]:
    return {"id": "O#", "status": "COMPLETED", "purchase_units": [{"payments": {"captures": [{"status": capture}]}}]}


def failed(code: str) -> tuple[str, str]:
    return "failed_terminal", f"refused_{code}"


def unknown(code: str) -> tuple[str, str]:
    return "unknown", f"ambiguous:{code}"


DECLINED = ("requires_payment_method", {"last_payment_error": {"code": "card_declined"}})
PAY, INTENT = "POST /v1/invoices/in_#/pay", ("payment_intent", "/v1/payment_intents/pi")
INVOICE, SUBSCRIPTION = ("invoice", "/v1/invoices/in"), ("subscription", "/v1/subscriptions/sub")
RECORD_REFUND = "POST /v2/invoicing/invoices/INV#/refunds"
ADYEN_500 = {"status": 500, "errorCode": "905", "errorType": "configuration"}
AUTHORISED = ok(pspReference="PSP#", resultCode="Authorised")

STORIES = {
    "a refund is recorded on an invoice": Story(
        "paypal", RECORD_REFUND, [ok(refund_id="EXTR-#")], DONE, takes_key=False
    ),
    "the reply of a call without a key is lost": Story(
        "paypal", RECORD_REFUND, [LOST], unknown("RemoteProtocolError"), takes_key=False
    ),
    "a call without a key gets a 500": Story(
        "paypal", RECORD_REFUND, [Reply(500, {})], unknown("http_500"), takes_key=False
    ),
    "a call without a key is refused": Story("paypal", RECORD_REFUND, [Reply(422, {})], failed("422"), takes_key=False),
    "a call without a key is pending": Story(
        "paypal",
        "POST /v1/payments/authorization/A#/capture",
        [Reply(201, {"id": "C#", "state": "pending"})],
        DONE,
        "/v1/payments/capture/C#",
        [{"id": "C#", "state": "completed"}],
        takes_key=False,
    ),
    "the reply of a call outside the table is lost": Story(
        "paypal", "POST /v9/gifts", [LOST], unknown("RemoteProtocolError"), takes_key=False
    ),
    "a status outside the table": Story(
        "stripe", "POST /v1/invoices/in_#/gift", [ok(id="in_#", status="open")], unknown("unknown_status:open")
    ),
    "no status outside the table": Story("stripe", "POST /v1/gifts", [ok(note="thanks")], unknown("no_status")),
    "a lost reply outside Stripe's table": Story("stripe", "POST /v1/gifts", [LOST, ok(id="g_#")], DONE, calls=2),
    "an invoice is paid by a bank debit": at_stripe(PAY, *INVOICE, ("open", {"amount_paid": 0}), "open", "paid"),
    "an invoice is voided before it is paid": at_stripe(PAY, *INVOICE, "open", "void", end=failed("void")),
    "an invoice is finalized": at_stripe("POST /v1/invoices/in_#/finalize", *INVOICE, "open"),
    "a subscription resumes once it is paid": at_stripe(
        "POST /v1/subscriptions/sub_#/resume", *SUBSCRIPTION, "paused", "paused", "active"
    ),
    "the only payout of a repeated batch fails": payouts(batch("SUCCESS", "FAILED"), end=failed("failed"), lost=True),
    "a second card pays": at_stripe(
        "POST /v1/payment_intents", *INTENT, "requires_payment_method", DECLINED, "succeeded"
    ),
    "a debit without a customer is declined": at_stripe(
        "POST /v1/payment_intents", *INTENT, "processing", DECLINED, end=failed("card_declined")
    ),
    "an incomplete subscription is cancelled": at_stripe(
        "DELETE /v1/subscriptions/sub_#", *SUBSCRIPTION, "incomplete_expired", takes_key=False
    ),
    "two payouts are paid": payouts(batch("PROCESSING"), batch("SUCCESS", "SUCCESS SUCCESS"), end=DONE),
    "a payout is returned": payouts(
        batch("SUCCESS", "UNCLAIMED"), batch("SUCCESS", "RETURNED"), end=failed("returned")
    ),
    "a payout on the last page fails": payouts(
        batch("SUCCESS", "SUCCESS", "SUCCESS", "FAILED"), end=unknown("parts_differ")
    ),
    "a payout on the last page is paid late": payouts(
        batch("SUCCESS", "SUCCESS", "PENDING"), batch("SUCCESS", "SUCCESS", "SUCCESS"), end=DONE
    ),
    "an order's capture is declined later": Story(
        "paypal",
        "POST /v2/checkout/orders/O#/capture",
        [Reply(201, order("PENDING"))],
        failed("declined"),
        "/v2/checkout/orders/O#",
        [order("DECLINED")],
        account=MERCHANT,
    ),
    "a seller's payout is paid": at_stripe(
        "POST /v1/payouts", "payout", "/v1/payouts/po", "pending", "in_transit", "paid", account=SELLER
    ),
    "a meter event has no id": Story(
        "stripe", "POST /v1/billing/meter_events", [ok(object="billing.meter_event", identifier="e#")], DONE
    ),
    "a quote is accepted": at_stripe("POST /v1/quotes/qt_#/accept", "quote", "/v1/quotes/qt", "accepted"),
    "an error that is not transient": Story(
        "adyen", "POST /payments", [Reply(500, ADYEN_500)], unknown("not_transient:adyen_905")
    ),
    "a transient error": Story(
        "adyen", "POST /payments", [Reply(500, ADYEN_500, {"transient-error": "true"}), AUTHORISED], DONE, calls=2
    ),
    "a part is authorised": Story(
        "adyen",
        "POST /payments",
        [ok(pspReference="PSP#", resultCode="PartiallyAuthorised")],
        unknown("unclear_status:partiallyauthorised"),
    ),
}


@dataclass
class Teller:
    """A provider that follows stories. It acts for each call, unless the story takes a key and it has seen this one."""

    stories: Mapping[str, Story]
    calls: Counter[str] = field(default_factory=Counter)
    asked: Counter[str] = field(default_factory=Counter)
    effects: dict[str, set[Any]] = field(default_factory=dict)
    holds_back: bool = False  # every lookup finds what the call's own reply said

    def own(self, name: str, text: str) -> str:
        return text.replace("#", str(list(self.stories).index(name)))

    def arguments(self, name: str) -> dict[str, Any]:
        story = self.stories[name]
        options = {"headers": {"Story": name, **story.account}, "json": dict(story.form)}
        return {"request": self.own(name, story.request), "options": options}

    def answer(self, seen: Seen) -> Reply | None:
        if seen.path.endswith("/token"):
            return TOKEN
        return self._look_up(seen) if seen.method == "GET" else self._call(seen.headers["Story"], seen)

    def _call(self, name: str, seen: Seen) -> Reply | None:
        story = self.stories[name]
        key = seen.headers["Idempotency-Key"] or seen.headers["PayPal-Request-Id"]
        self.effects.setdefault(name, set()).add(key if story.takes_key and key else self.calls[name])
        reply = story.replies[min(self.calls[name], len(story.replies) - 1)]
        self.calls[name] += 1
        return reply and Reply(reply.status, self.own(name, reply.text), reply.headers)

    def _look_up(self, seen: Seen) -> Reply:
        url = urlsplit(seen.path)
        for name, story in self.stories.items():
            is_its_account = all(seen.headers[header] == value for header, value in story.account.items())
            if self.own(name, story.at) == url.path and is_its_account and story.found:
                return Reply(
                    200, self.own(name, json.dumps(self._found(name, int(parse_qs(url.query).get("page", "1")[0]))))
                )
        return Reply(404, {})

    def _found(self, name: str, page: int) -> Any:
        story = self.stories[name]
        if self.holds_back:
            return story.replies[-1].body  # type: ignore[union-attr]
        self.asked[name] += page == 1
        found = story.found[min(self.asked[name], len(story.found)) - 1]
        return found[page - 1] if isinstance(found, list) else found

    def results(self, superuser: Any) -> dict[str, Any]:
        """Each story's state and outcome code, its calls and its effects, and whether its last lookup was made."""
        items = superuser.execute("SELECT split_part(operation_id, '/', 2), state, outcome_code FROM work_item")
        return {
            name: ((state, code), self.calls[name], len(self.effects.get(name, ())), self._is_told(name))
            for name, state, code in items
        }

    def _is_told(self, name: str) -> bool:
        return self.asked[name] >= len(self.stories[name].found)

    def expected(self) -> dict[str, Any]:
        return {name: (story.end, story.calls, 1, True) for name, story in self.stories.items()}

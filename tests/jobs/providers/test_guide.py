"""The code of docs/guides/providers.md and its reference runs unchanged. test_replies.py tries every reply."""

import base64
import hmac
import json
import re
from collections.abc import Iterator
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any

import httpx
import pytest
from django.test import Client, RequestFactory, override_settings

from fencewatch import Job, compat
from fencewatch.providers import Adyen, PayPal, Stripe
from fencewatch.workitems.jobs.classification.classifier import REFUSALS
from fencewatch.workitems.jobs.http import webhook_tokens
from fencewatch.workitems.jobs.producer import tenant_is
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker.runner import run_one
from tests.factories.items import let_leases_run_out, row
from tests.factories.jobs import make_due
from tests.factories.provider_replies import (
    ADYEN,
    CONFLICT,
    GOCARDLESS,
    MOLLIE,
    PROVIDERS,
    STRIPE,
    mollie_list,
    stripe_error,
)
from tests.factories.replies_server import GUIDE, REFERENCE, SETTINGS, Reply, Seen, Server, guide, serving

with_sdk = pytest.mark.programs  # Stripe's SDK runs uname


@dataclass
class Page:
    names: dict[str, Any]
    server: Server
    tenant: str
    superuser: Any
    view: str = "stripe_webhook"

    def start(self, name: str, key: str = "7", **arguments: Any) -> str:
        self.job, self.key = self.names[name], key
        self.job.enqueue(tenant=self.tenant, key=key, **arguments)
        return self.run()

    def run(self) -> str:
        let_leases_run_out(self.superuser)
        make_due(self.superuser)
        assert run_one(self.job.definition)
        return self.stands

    @property
    def item(self) -> dict[str, Any]:
        return row(self.tenant, f"{self.job.definition.name}/{self.key}")

    @property
    def stands(self) -> str:
        return f"{self.item['state']} {self.item['outcome_code'] or ''}".strip()


@pytest.fixture
def page(
    request: pytest.FixtureRequest, own_job_types: None, tenants: tuple[str, str], superuser: Any
) -> Iterator[Page]:
    with serving() as server, guide(server, with_sdk="programs" in request.keywords) as names:
        sync(job_types())
        yield Page(names, server, tenants[0], superuser)


@with_sdk
def test_the_worker_sees_that_each_job_with_an_api_acts_only_through_work(page: Page) -> None:
    jobs = [made.definition for made in page.names.values() if isinstance(made, Job) and made.definition.api]
    assert len(jobs) == len(PROVIDERS) + 3
    assert [made.name for made in jobs if not (made.reach.is_only_work and made.reach.calls_work)] == []


@pytest.mark.parametrize("name", [name for name, provider in PROVIDERS.items() if provider.key])
def test_after_a_lost_reply_the_same_call_is_sent_again(page: Page, name: str) -> None:
    provider = PROVIDERS[name]
    succeeded = Reply(provider.succeeded.status, provider.succeeded.text.replace("NUMBER", "7"))
    page.server.plan(None, succeeded)
    of_calls = page.server.answer
    page.server.answer = lambda seen: (
        Reply(200, {"_embedded": {"refunds": []}}) if seen.method == "GET" else of_calls(seen)
    )
    assert [page.start(provider.job, **provider.arguments), page.run()] == ["queued retry", "succeeded done"]
    first, second = (
        (seen.path, seen.body, re.findall(str(provider.key), f"{seen.headers}{seen.body}"))
        for seen in page.server.calls
    )
    assert first == second
    assert first[2] == [str(page.item["idempotency_key"])]


def test_after_a_lost_reply_twilio_is_not_called_again(page: Page) -> None:
    page.server.plan(None)
    assert page.start("send_text", to="+15005550009", text="Hello").startswith("unknown")
    (sent,) = page.server.seen
    assert sent.body == "From=%2B15005550006&To=%2B15005550009&Body=Hello"


def test_after_a_lost_reply_mollies_refund_is_found_by_its_key(page: Page) -> None:
    def answer(seen: Seen) -> Reply | None:
        sent = json.loads(page.server.calls[0].body)
        return None if seen.method == "POST" else Reply(200, mollie_list({**MOLLIE.succeeded.body, **sent}))

    page.server.answer = answer
    assert page.start(MOLLIE.job, **MOLLIE.arguments) == "succeeded done"
    assert len(page.server.calls) == 1


def test_after_a_lost_reply_gocardless_names_the_payment_and_it_is_fetched(page: Page) -> None:
    page.server.plan(None, CONFLICT, Reply(200, GOCARDLESS.succeeded.body))
    assert [page.start(GOCARDLESS.job, **GOCARDLESS.arguments), page.run()] == ["queued retry", "succeeded done"]
    assert page.server.seen[-1].path == "/payments/PMNUMBER"


@with_sdk
@pytest.mark.parametrize("name", ["refund_by_sdk", "refund_by_async_sdk"])
def test_the_sdk_sends_once_for_each_claim_and_always_the_same_key(page: Page, name: str) -> None:
    page.server.plan(None, STRIPE.pending, STRIPE.succeeded)
    stands = [page.start(name, charge="ch_1"), page.run(), page.run()]
    assert stands == ["queued retry", "queued pending", "succeeded done"]
    assert [seen.headers["Idempotency-Key"] for seen in page.server.calls] == [str(page.item["idempotency_key"])] * 2

    page.server.plan(stripe_error(402, "card_error", "card_declined"))
    assert page.start(name, key="8", charge="ch_2") == "failed_terminal refused_card_declined"


def tell(page: Page, kind: str, refund: dict[str, Any], secret: Any = SETTINGS["STRIPE_WEBHOOK_SECRET"]) -> int:
    """Send an event to the guide's view, signed as Stripe signs it."""
    body = json.dumps({"id": "evt_1", "object": "event", "type": kind, "data": {"object": refund}})
    now = int(datetime.now(UTC).timestamp())
    signature = hmac.new(secret.encode(), f"{now}.{body}".encode(), "sha256").hexdigest()
    headers = {"Stripe-Signature": f"t={now},v1={signature}"}
    request = RequestFactory().post("/", body, content_type="application/json", headers=headers)
    with tenant_is(page.tenant):
        return int(page.names[page.view](request).status_code)


@with_sdk
@pytest.mark.parametrize(
    ("reply", "status", "end"),
    [
        (STRIPE.pending, "succeeded", "succeeded settled_by_webhook"),
        (STRIPE.pending, "failed", "failed_terminal refused_by_webhook"),
        (stripe_error(500, "api_error", Stripe_Should_Retry="false"), "succeeded", "succeeded settled_by_webhook"),
    ],
)
def test_the_webhook_settles_an_item_only_if_stripe_has_signed_it(
    page: Page, reply: Reply, status: str, end: str
) -> None:
    page.server.plan(reply)
    before = page.start("pay_back", charge="ch_1", amount=250)
    key = page.server.calls[0].body.partition("metadata%5Bkey%5D=")[2]
    refund = {**STRIPE.pending.body, "status": status, "metadata": {"key": key}}
    others = [
        tell(page, "refund.updated", refund, "guessed"),
        tell(page, "refund.created", {**refund, "status": "pending"}),
        tell(page, "refund.updated", {**refund, "metadata": None}),
        tell(page, "customer.created", {"id": "cus_1", "object": "customer"}),
    ]
    assert (others, page.stands) == ([400, 200, 200, 200], before)
    assert ([tell(page, "refund.updated", refund) for _ in range(2)], page.stands) == ([200, 200], end)


@with_sdk
def test_the_gateway_reports_over_http_only_what_stripe_has_signed(page: Page, monkeypatch: pytest.MonkeyPatch) -> None:
    def post(url: str, *, headers: dict[str, str], json: Any) -> httpx.Response:
        answer = Client().post(httpx.URL(url).path, json, content_type="application/json", headers=headers)
        return httpx.Response(answer.status_code, request=httpx.Request("POST", url))

    monkeypatch.setattr(httpx, "post", post)
    page.view = "stripe_gateway"
    page.server.plan(STRIPE.pending)
    before = page.start("pay_back", charge="ch_1", amount=250)
    key = page.server.calls[0].body.partition("metadata%5Bkey%5D=")[2]
    refund = {**STRIPE.pending.body, "status": "succeeded", "metadata": {"key": key}}
    token = webhook_tokens.add(tenant_ids=[page.tenant], job_types=["billing.pay_back"], label="Stripe", days=1)
    with override_settings(WEBHOOK_TOKEN=token.secret):
        assert (tell(page, "refund.updated", refund, "guessed"), page.stands) == (400, before)
        for one in (refund, refund, refund | {"status": "failed"}):
            assert tell(page, "refund.updated", one) == 200
        assert page.stands == "succeeded settled_by_webhook"
        webhook_tokens.revoke(token.token_id)
        with pytest.raises(httpx.HTTPStatusError, match="401"):
            tell(page, "refund.updated", refund)


def tell_as_adyen(page: Page, code: str, success: str, *, secret: Any = SETTINGS["ADYEN_HMAC_KEY"], **more: str) -> int:
    key = str(page.item["idempotency_key"])
    event = {
        "pspReference": "PSPNUMBER",
        "originalReference": "PAY",
        "merchantAccountCode": "Shop",
        "merchantReference": key,
    }
    event |= more
    signed = ":".join([*event.values(), "250", "EUR", code, success])
    signature = base64.b64encode(hmac.digest(bytes.fromhex(secret), signed.encode(), "sha256")).decode()
    rest = {"amount": {"currency": "EUR", "value": 250}, "additionalData": {"hmacSignature": signature}}
    items = [{"NotificationRequestItem": {**event, **rest, "eventCode": code, "success": success}}]
    request = RequestFactory().post("/", {"live": "false", "notificationItems": items}, content_type="application/json")
    with tenant_is(page.tenant):
        return int(page.names["adyen_webhook"](request).status_code)


@pytest.mark.parametrize("named", [{}, {"merchantReference": "order 7"}], ids=["by our key", "by the payment's name"])
@pytest.mark.parametrize(
    ("events", "end", "contradictions"),
    [
        (["REFUND true"], "succeeded", 0),
        (["REFUND false"], "failed_terminal", 0),
        (["REFUND_FAILED true"], "failed_terminal", 0),
        (["REFUND true", "REFUND_FAILED true"], "succeeded", 1),
        (["REFUND true", "REFUNDED_REVERSED true"], "succeeded", 1),
        (["AUTHORISATION true"], "queued", 0),
    ],
)
def test_adyens_view_takes_no_later_failure_for_a_success(
    page: Page, events: list[str], end: str, contradictions: int, named: dict[str, str]
) -> None:
    page.server.plan(ADYEN.pending)
    page.start(ADYEN.job, **ADYEN.arguments)
    assert (tell_as_adyen(page, "REFUND", "true", secret="00"), page.stands) == (401, "queued pending")
    assert {tell_as_adyen(page, *event.split(), **named) for event in events} == {202}
    late = page.superuser.execute("SELECT FROM work_event WHERE verb = 'late_outcome' AND detail ? 'webhook'")
    assert (page.item["state"], late.rowcount) == (end, contradictions)


def test_adyens_view_finds_a_refund_whose_response_was_lost(page: Page) -> None:
    page.server.plan(Reply(500, {"errorCode": "905"}))
    assert page.start(ADYEN.job, **ADYEN.arguments).startswith("unknown")
    assert (tell_as_adyen(page, "REFUND", "true"), page.stands) == (202, "succeeded settled_by_webhook")


@pytest.mark.parametrize("name", PROVIDERS)
def test_no_example_needs_an_undeclared_status(page: Page, name: str, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(compat, "_warned", set())
    provider = PROVIDERS[name]
    api = page.names[provider.job].definition.api
    request = api.client.build_request("POST", provider.call)
    for reply in (one.reply for one in provider.rows if one.is_of_call):
        api.classify(httpx.Response(reply.status, text=reply.text.replace("NUMBER", "7"), request=request))
    assert compat._warned == set()


@pytest.mark.parametrize(
    ("reply", "end"),
    [
        (Reply(200, {"id": 1, "status": "booked"}), "succeeded done"),
        (Reply(200, {"id": 1, "status": "waitlisted"}), "queued pending"),
        (Reply(409, {"error": "sold_out"}), "failed_terminal refused_sold_out"),
    ],
)
def test_another_provider_gets_a_new_token_and_has_its_own_classifier(page: Page, reply: Reply, end: str) -> None:
    page.server.plan(Reply(401, {}), reply)
    assert page.start("book", seat="7A") == end
    assert [seen.headers["Authorization"] for seen in page.server.calls] == ["Bearer none", "Bearer token-1"]


def test_the_tables_say_what_the_code_has() -> None:
    text = GUIDE.read_text() + REFERENCE.read_text()
    (refused,) = re.findall(r"^\| refused \| [^;]+; ([\d, ]+) \|", text, re.MULTILINE)
    assert set(map(int, refused.split(","))) == REFUSALS
    for api in (Stripe(""), Adyen(""), PayPal("", "")):
        (line,) = re.findall(rf"^\| `{type(api).__name__}\(.*", text, re.MULTILINE)
        _, _, header, window, *_ = (cell.strip(" `") for cell in line.split("|"))
        number, unit = window.split()
        assert (header, timedelta(**{unit: int(number)})) == (api.usage["key_header"], api.key.window)
        assert api.key.source in line

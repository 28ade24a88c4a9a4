"""The presets: what they send, how they sign in, and what they know beyond the default classifier."""

import asyncio
import json
import socket
from collections.abc import Iterator
from datetime import UTC, datetime, timedelta
from decimal import Decimal
from http import HTTPStatus
from typing import Any
from urllib.parse import parse_qsl

import httpx
import pytest

from fencewatch import Api, job
from fencewatch.providers import Adyen, Outcome, PayPal, Stripe
from fencewatch.workitems.errors import BadHandler, BadJobType
from fencewatch.workitems.jobs.http.http_request import Exchange
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.worker.runner import run_one
from tests.factories.items import row
from tests.factories.jobs import make_due
from tests.factories.provider_replies import PAYPAL, STRIPE, adyen_error, paypal_error, stripe_error
from tests.factories.replies_server import TOKEN, Reply, Server, serving

SECRET = "open-sesame"
PRESETS = [
    pytest.param(lambda secret, **options: Stripe(secret, **options), id="Stripe"),
    pytest.param(lambda secret, **options: Adyen(secret, **options), id="Adyen"),
    pytest.param(lambda secret, **options: PayPal("shop", secret, **options), id="PayPal"),
]


@pytest.fixture
def server() -> Iterator[Server]:
    with serving() as running:
        yield running


class Shop:
    """Runs a job that makes one call."""

    def __init__(self, tenant: str, superuser: Any) -> None:
        self.tenant, self.superuser = tenant, superuser

    def call(
        self, api: Api, path: str = "/refunds", *, is_async: bool = False, **options: Any
    ) -> tuple[str, str | None]:
        def refund(work: Any) -> None:
            work.post(path, **options)

        async def refund_async(work: Any) -> None:
            await work.post(path, **options)

        make = job(api=api, name="billing.refund", owner="billing", only_through_work=True)
        self.job = make(refund_async if is_async else refund)
        sync(job_types())
        self.job.enqueue(tenant=self.tenant, key="7")
        return self.run()

    def run(self) -> tuple[str, str | None]:
        make_due(self.superuser)
        assert run_one(self.job.definition)
        self.item = row(self.tenant, "billing.refund/7")
        return self.item["state"], self.item["outcome_code"]


@pytest.fixture
def shop(own_job_types: None, tenants: tuple[str, str], superuser: Any) -> Shop:
    return Shop(tenants[0], superuser)


def judged(api: Api, reply: Reply, path: str = "/refunds", method: str = "POST") -> Outcome:
    request = api.client.build_request(method, path)
    return api.classify(httpx.Response(reply.status, text=reply.text, headers=dict(reply.headers), request=request))


@pytest.mark.parametrize("preset", PRESETS)
def test_a_preset_names_its_source_but_no_verifier_and_never_expires(preset: Any) -> None:
    api = preset(SECRET)
    assert api.drops_repeats
    assert api.source.startswith(api.key.source)
    assert "2026-12-25" in api.source
    assert (api.key.verified_by, api.key.expires_on) == ("", None)


@pytest.mark.parametrize("preset", PRESETS)
def test_an_option_replaces_that_of_the_preset(preset: Any) -> None:
    api = preset(SECRET, remembers_keys=timedelta(hours=2), final={403}, look_up="/own/{key}", timeout=3)
    assert (api.key.window, api.usage["look_up"], api.client.timeout.read) == (timedelta(hours=2), "/own/{key}", 3)
    assert [judged(api, Reply(status, {})).kind for status in (400, 402, 403)] == ["doubt", "refused", "refused"]
    assert not preset(SECRET, remembers_keys=None).drops_repeats


@pytest.mark.parametrize("preset", PRESETS)
def test_a_secret_shows_in_no_repr_and_no_error(preset: Any) -> None:
    api = preset(f"{SECRET}\n")
    assert SECRET not in f"{api!r} {vars(api)} {api.client.headers!r}"
    for wrong in (f"{SECRET}\nmore", f"{SECRET}é", SECRET.encode(), None):
        with pytest.raises(BadJobType, match="one line of ASCII text") as raised:
            preset(wrong)
        assert SECRET not in str(raised.value)


def test_each_preset_knows_its_addresses() -> None:
    apis = (Stripe(""), Adyen(""), Adyen("", live_prefix="17-Shop", version=71), PayPal("", ""))
    assert [str(api.client.base_url).rstrip("/") for api in (*apis, PayPal("", "", sandbox=True))] == [
        "https://api.stripe.com",
        "https://checkout-test.adyen.com/v72",
        "https://17-shop-checkout-live.adyenpayments.com/checkout/v71",
        "https://api-m.paypal.com",
        "https://api-m.sandbox.paypal.com",
    ]
    with pytest.raises(BadJobType, match="only the first part"):
        Adyen("", live_prefix="https://17-Shop-checkout-live.adyenpayments.com")


@pytest.mark.parametrize("name", ["json", "data"])
def test_stripe_gets_a_nested_form(shop: Shop, server: Server, name: str) -> None:
    server.plan(STRIPE.succeeded)
    body = {
        "metadata": {"note": "a&b=ü", "none": None, "cleared": ""},
        "items": [{"price": "price_1", "tax_rates": ("txr_1",)}, {"quantity": HTTPStatus.OK}],
        "confirm": True,
        "percent": Decimal("1E-7"),
        "due": datetime(2026, 1, 1, tzinfo=UTC),
    }
    api = Stripe(f"{SECRET}\n", base_url=server.url)
    assert shop.call(api, params={"expand": ["charge"]}, **{name: body}) == ("succeeded", "done")
    (sent,) = server.seen
    assert sent.path == "/refunds?expand%5B0%5D=charge"
    assert sent.headers["Authorization"] == f"Bearer {SECRET}"
    assert sent.headers["Content-Type"] == "application/x-www-form-urlencoded"
    assert dict(parse_qsl(sent.body, keep_blank_values=True)) == {
        "metadata[note]": "a&b=ü",
        "metadata[cleared]": "",
        "items[0][price]": "price_1",
        "items[0][tax_rates][0]": "txr_1",
        "items[1][quantity]": "200",
        "confirm": "true",
        "percent": "0.0000001",
        "due": "1767225600",
    }


@pytest.mark.parametrize("options", [{"json": [1]}, {"data": "amount=1"}, {"json": {"types": {"card", "ideal"}}}])
def test_a_body_that_makes_no_steady_form_is_not_sent_to_stripe(options: dict[str, Any]) -> None:
    with pytest.raises(BadHandler):
        Stripe(SECRET).prepare(options, "key")


@pytest.mark.parametrize(
    ("second", "end"),
    [
        (stripe_error(402, "card_error", "card_declined"), ("failed_terminal", "refused_card_declined")),
        (stripe_error(400, "invalid_request_error", Idempotent_Replayed="true"), ("failed_terminal", "refused_400")),
        (stripe_error(400, "invalid_request_error"), ("unknown", "ambiguous:refused_400")),
    ],
)
def test_after_a_lost_reply_only_a_refusal_that_stripe_has_saved_fails_the_item(
    shop: Shop, server: Server, second: Reply, end: tuple[str, str]
) -> None:
    server.plan(None, second)
    assert shop.call(Stripe(SECRET, base_url=server.url)) == ("queued", "retry")
    assert shop.run() == end


def test_presets_know_the_objects_and_error_codes_of_their_providers() -> None:
    stripe, adyen, paypal = Stripe(SECRET), Adyen(SECRET), PayPal("shop", SECRET)
    assert (
        judged(stripe, Reply(200, {"id": "tr_1", "object": "transfer"}), "/v1/transfers/tr_1", "GET").kind
        == "succeeded"
    )
    assert judged(stripe, Reply(200, {"id": "sub_1", "status": "active"}), "/v1/subscriptions").kind == "succeeded"
    assert judged(stripe, Reply(200, {"id": "sub_1", "status": "incomplete"}), "/v1/subscriptions").kind == "pending"
    assert judged(stripe, stripe_error(400, "invalid_request_error", "Ada Lovelace may not")).code == "400"
    assert judged(adyen, adyen_error(422, "137", "The amount is invalid")).code == "adyen_137"
    assert judged(adyen, Reply(201, {"id": "PL1", "status": "active"}), "/paymentLinks").kind == "succeeded"
    assert (
        judged(paypal, paypal_error(422, "UNPROCESSABLE_ENTITY", "INSTRUMENT_DECLINED")).code == "instrument_declined"
    )
    created = Reply(201, {"id": "A1", "status": "CREATED"})
    assert judged(paypal, created, "/v2/payments/authorizations/A0/reauthorize").kind == "succeeded"


def test_adyen_gets_its_key_and_json(shop: Shop, server: Server) -> None:
    server.plan(Reply(201, {"pspReference": "PSP1", "status": "received"}))
    api = Adyen(SECRET, base_url=server.url)
    assert shop.call(api, "/payments/PAY1/refunds", json={"amount": {"value": 250}}) == ("queued", "pending")
    (sent,) = server.seen
    assert (sent.headers["X-API-Key"], json.loads(sent.body)) == (SECRET, {"amount": {"value": 250}})


def test_a_payout_at_paypal_gets_the_key_as_its_batch_id_and_is_judged_by_its_items() -> None:
    api = PayPal("shop", SECRET)
    ids = [
        api.prepare({"json": {"sender_batch_header": given}}, "key")["json"]["sender_batch_header"]["sender_batch_id"]
        for given in ({}, {"sender_batch_id": "own"})
    ]
    assert ids == ["key", "own"]
    for statuses, kind in {"SUCCESS": "succeeded", "UNCLAIMED": "pending", "SUCCESS FAILED": "doubt"}.items():
        items = [{"transaction_status": status} for status in statuses.split()]
        batch = {"batch_header": {"payout_batch_id": "B1", "batch_status": "SUCCESS"}, "items": items}
        assert judged(api, Reply(200, batch), "/v1/payments/payouts/B1", "GET").kind == kind


def issue_tokens(server: Server, *, seconds: int = 32_400) -> list[str]:
    """Let the server take only the newest token. Returns the tokens."""
    tokens: list[str] = []

    def answer(seen: Any) -> Reply:
        if seen.path == "/v1/oauth2/token":
            assert (seen.headers["Authorization"], seen.body) == ("Basic c2hvcDpz", "grant_type=client_credentials")
            tokens.append(f"token-{len(tokens)}")
            return Reply(200, {"access_token": tokens[-1], "expires_in": seconds})
        return PAYPAL.succeeded if seen.headers["Authorization"] == f"Bearer {tokens[-1]}" else Reply(401, {})

    server.answer = answer
    return tokens


@pytest.mark.parametrize("is_async", [False, True])
@pytest.mark.parametrize(("seconds", "tokens_for_two"), [(32_400, 1), (30, 2)])
def test_paypals_token_is_kept_until_it_is_old(
    server: Server, is_async: bool, seconds: int, tokens_for_two: int
) -> None:
    api, tokens = PayPal("shop", "s", base_url=server.url), issue_tokens(server, seconds=seconds)

    async def ask_twice() -> list[httpx.Response]:
        async with api.async_client as client:
            return [await Exchange(client.build_request("GET", "/a")).send_async(client) for _ in range(2)]

    replies = asyncio.run(ask_twice()) if is_async else [api.get("/a"), api.get("/a")]
    assert ([reply.status_code for reply in replies], len(tokens)) == ([201, 201], tokens_for_two)


@pytest.mark.parametrize("is_async", [False, True])
def test_after_a_401_paypal_gets_a_new_token_and_the_same_call(shop: Shop, server: Server, is_async: bool) -> None:
    api, tokens = PayPal("shop", "s", base_url=server.url), issue_tokens(server)
    api.get("/a")
    tokens.append("that of another process")
    assert shop.call(api, "/v2/payments/captures/C1/refund", is_async=is_async, json={"note": "sorry"}) == (
        "succeeded",
        "done",
    )
    first, second = ((sent.headers["PayPal-Request-Id"], sent.headers["Prefer"], sent.body) for sent in server.calls)
    assert first == second
    assert first[:2] == (str(shop.item["idempotency_key"]), "return=representation")


@pytest.mark.parametrize(
    ("of_token", "calls"),
    [
        (Reply(401, {"error": "invalid_client"}), 0),
        (Reply(429, {}), 0),
        (Reply(400, {}), 1),
        (Reply(200, {"id": 1}), 1),
    ],
)
def test_without_a_token_from_paypal_the_item_waits(shop: Shop, server: Server, of_token: Reply, calls: int) -> None:
    server.answer = lambda seen: of_token if seen.path.endswith("/token") else Reply(401, {})
    assert shop.call(PayPal("shop", SECRET, base_url=server.url))[0] == "queued"
    assert (len(server.calls), shop.item["effect_at"]) == (calls, None)


@pytest.mark.parametrize("is_async", [False, True])
def test_no_connection_for_paypals_token_is_no_doubt(shop: Shop, is_async: bool) -> None:
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))  # and it does not listen
        api = PayPal("shop", SECRET, base_url=f"http://127.0.0.1:{closed.getsockname()[1]}")
        assert shop.call(api, is_async=is_async)[0] == "queued"
    assert shop.item["effect_at"] is None


def test_the_size_limit_holds_also_behind_paypals_token(shop: Shop, server: Server) -> None:
    server.plan(Reply(201, {"status": "COMPLETED", "note": "x" * 2000}))
    api = PayPal("shop", SECRET, base_url=server.url, max_reply_bytes=len(TOKEN.text), remembers_keys=None)
    assert shop.call(api) == ("unknown", "ambiguous:reply_too_large")


@pytest.mark.parametrize(("by_sdk", "end"), [(False, "succeeded"), (True, "unknown")])
def test_no_look_up_takes_a_cancellation_that_the_job_has_made_for_a_refusal(
    shop: Shop, server: Server, by_sdk: bool, end: str
) -> None:
    cancelled = {"id": "pi_1", "object": "payment_intent", "status": "canceled"}
    server.plan(Reply(200, cancelled))
    errors = [OSError()]

    @job(api=Stripe(SECRET, base_url=server.url), name="billing.refund", owner="billing", only_through_work=True)
    def cancel(work: Any) -> None:
        if by_sdk:
            work.call_sdk(lambda key: {**cancelled, "key": key})
        work.post("/v1/payment_intents/pi_1/cancel")
        if errors:
            raise errors.pop()

    shop.job = cancel
    sync(job_types())
    cancel.enqueue(tenant=shop.tenant, key="7")
    state, _ = shop.run()
    assert (shop.run()[0] if state == "queued" else state) == end

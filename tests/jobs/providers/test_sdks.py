"""The real SDKs against a server on loopback: each sends once, with our key, and its result is judged as its reply is.

Only `stripe` and `boto3` are among the requirements. The tests marked `long` install the others.
"""

import re
import socket
import subprocess
import sys
from collections.abc import Callable, Iterator
from importlib import import_module
from pathlib import Path
from typing import Any
from urllib.error import HTTPError
from urllib.request import urlopen

import httpx
import pytest
import urllib3

from fencewatch.workitems.jobs.classification.classifier import classify
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.classification.sdk import http_reply, reply_of_error, reply_of_result
from tests.factories.provider_replies import CONFLICT, GOCARDLESS, OF_ANY_PROXY, PROVIDERS, Means
from tests.factories.replies_server import REFERENCE, Reply, Server, serving
from tests.fixtures.processes import ROOT

type Call = Callable[[str], Any]

KEY = "0b5f2c1e-7d0a-5c3b-9a41-6e8f1d2c3b4a"
PACKAGES = (
    *("Adyen==16.0.*", "paypal-server-sdk==2.4.*", "squareup==46.1.*", "mollie-api-python==4.0.*"),
    *("gocardless-pro==3.22.*", "twilio==9.14.*", "mollie-api-py==1.10.*"),
)
AWS_HEADERS = {"x-amzn-RequestId": "request-1", "Content-Type": "application/x-amz-json-1.0"}


@pytest.fixture
def server(monkeypatch: pytest.MonkeyPatch) -> Iterator[Server]:
    """An SDK that ignored the address which it is given could not reach its provider either."""
    resolve = socket.getaddrinfo

    def only_loopback(host: str, *more: Any, **options: Any) -> Any:
        assert host == "127.0.0.1"
        return resolve(host, *more, **options)

    monkeypatch.setattr(socket, "getaddrinfo", only_loopback)
    with serving() as running:
        yield running


@pytest.fixture(scope="module")
def other_sdks(tmp_path_factory: pytest.TempPathFactory) -> Iterator[None]:
    folder = tmp_path_factory.mktemp("sdks")
    install = (str(ROOT / ".uv/bin/uv"), "pip", "install", "-q", "--python", sys.executable, "--target", str(folder))
    # Mollie's two SDKs have one package name, and the newer one needs its own __init__.py.
    subprocess.run([*install, *PACKAGES[:-1]], check=True)
    subprocess.run([*install, PACKAGES[-1]], check=True)
    sys.path.append(str(folder))
    yield
    sys.path.remove(str(folder))


def stripe(url: str) -> Call:
    client = import_module("stripe").StripeClient("sk_test_1", base_addresses={"api": url}, max_network_retries=0)
    return lambda key: client.v1.refunds.create({"charge": "ch_1"}, {"idempotency_key": key})


def adyen(url: str) -> Call:
    api = import_module("Adyen").Adyen(xapikey="open-sesame", platform="test").checkout.modifications_api
    api.baseUrl = url
    return lambda key: api.refund_captured_payment({"merchantAccount": "Shop"}, "PAY1", idempotency_key=key)


def paypal(url: str) -> Call:
    login = import_module("paypalserversdk.http.auth.o_auth_2").ClientCredentialsAuthCredentials("shop", "open-sesame")
    config = import_module("paypalserversdk.configuration").Configuration(client_credentials_auth_credentials=login)
    config.get_base_uri = lambda *_: url
    client = import_module("paypalserversdk.paypal_serversdk_client").PaypalServersdkClient(config=config)
    return lambda key: client.orders.capture_order(
        {"id": "O1", "paypal_request_id": key, "prefer": "return=representation"}
    )


def square(url: str) -> Call:
    refunds = import_module("square").Square(token="open-sesame", base_url=url).refunds
    money = {"amount": 250, "currency": "USD"}
    return lambda key: refunds.refund_payment(
        idempotency_key=key, amount_money=money, request_options={"max_retries": 0}
    )


def old_mollie(url: str) -> Call:
    client = import_module("mollie.api.client").Client(api_endpoint=url, retry=0)
    client.set_api_key("test_opensesame")
    return lambda key: client.payments.create({"description": "Order 7"}, idempotency_key=key)


def mollie(url: str) -> Call:
    sdk = import_module("mollie")
    client = sdk.ClientSDK(security=sdk.Security(api_key="test_opensesame"), server_url=url, retry_config=None)
    refund = {"amount": {"currency": "EUR", "value": "2.50"}}
    return lambda key: client.refunds.create(payment_id="tr_1", refund_request=refund, idempotency_key=key)


def gocardless(url: str) -> Call:
    client = import_module("gocardless_pro").Client(access_token="open-sesame", base_url=url)
    refunds = client.refunds
    refunds.max_network_retries = 1
    return lambda key: refunds.create(params={"amount": 250}, headers={"Idempotency-Key": key})


def twilio(url: str) -> Call:
    client = import_module("twilio.rest").Client("AC1", "open-sesame")
    client.api.base_url = url
    return lambda key: client.messages.create(to="+15005550009", from_="+15005550006", body="Hello")


def sqs(url: str, *, retries: bool = False) -> Any:
    Config = import_module("botocore.config").Config  # noqa: N806
    config = Config() if retries else Config(retries={"total_max_attempts": 1})
    login = {"aws_access_key_id": "shop", "aws_secret_access_key": "open-sesame", "region_name": "eu-west-1"}
    return import_module("boto3").client("sqs", endpoint_url=url, config=config, **login)


def send(client: Any) -> Call:
    return lambda key: client.send_message(QueueUrl="mail.fifo", MessageBody="Hello", MessageDeduplicationId=key)


def judged(call: Call) -> Outcome | None:
    """None: the worker learns of no reply, which is doubt."""
    try:
        reply = reply_of_result(call(KEY))
    except Exception as error:  # noqa: BLE001 each SDK has its own errors
        reply = reply_of_error(error)
    return None if reply is None else classify(reply)


def as_the_sdk_wants(reply: Reply, sdk: Callable[[str], Call]) -> Reply:
    text, headers = reply.text.replace("NUMBER", "7"), dict(reply.headers)
    if sdk is gocardless:
        text = text.replace('"payments"', '"refunds"')
    if sdk is mollie:  # it checks every field of a reply
        headers["Content-Type"] = "application/hal+json"
        link = '{"href": "https://example.com", "type": "text/html"}'
        more = (
            '"mode": "test", "description": "", "amount": {"currency": "EUR", "value": "2.50"}, "paymentId": "tr_7",'
            f' "createdAt": "2026-01-01", "_links": {{"self": {link}, "payment": {link}, "documentation": {link}}},'
        )
        text = text.replace('"resource": "refund",', f'"resource": "refund", {more}')
    return Reply(reply.status, text, headers)


@pytest.mark.parametrize(
    ("name", "sdk"),
    [
        pytest.param("Stripe", stripe, marks=pytest.mark.programs),  # it runs uname
        *(
            pytest.param(name, sdk, marks=[pytest.mark.long, pytest.mark.programs])
            for name, sdk in [
                *(("Adyen", adyen), ("PayPal", paypal), ("Square", square), ("Mollie", old_mollie)),
                *(("Mollie", mollie), ("GoCardless", gocardless), ("Twilio", twilio)),
            ]
        ),
    ],
)
def test_an_sdk_sends_once_and_its_result_means_what_the_reply_means(
    name: str, sdk: Callable[[str], Call], server: Server, request: pytest.FixtureRequest
) -> None:
    if sdk is not stripe:
        request.getfixturevalue("other_sdks")
    provider, call = PROVIDERS[name], sdk(server.url)
    rows = [row for row in (*provider.rows, *OF_ANY_PROXY) if row.means != Means.CREATED_BEFORE]
    for row in rows:
        reply = as_the_sdk_wants(row.reply, sdk)
        server.seen.clear()
        server.plan(reply)
        got = judged(call)
        whole = httpx.Response(reply.status, text=reply.text, headers=dict(reply.headers))
        if sdk is paypal:  # only this one says what it has sent
            whole.request = httpx.Request("POST", server.url)
        assert got == classify(whole) or (got is None and row in OF_ANY_PROXY), row.name
        (sent,) = server.calls
        assert provider.key is None or re.findall(provider.key, f"{sent.headers}{sent.body}") == [KEY]

    server.seen.clear()
    server.plan(None)
    assert judged(call) is None
    assert len(server.calls) == 1


@pytest.mark.long
@pytest.mark.programs
@pytest.mark.parametrize("fetched", [GOCARDLESS.pending, *(row.reply for row in GOCARDLESS.rows if row.name == "400")])
def test_a_refusal_of_what_gocardless_fetches_after_a_409_is_no_refusal_of_the_call(
    other_sdks: None, server: Server, fetched: Reply
) -> None:
    server.plan(as_the_sdk_wants(CONFLICT, gocardless), as_the_sdk_wants(fetched, gocardless))
    assert judged(gocardless(server.url)) == Outcome.pending(reference="PM7")


def test_the_results_and_errors_of_boto3_are_judged(server: Server) -> None:
    client = sqs(server.url)
    cases = [
        (Reply(200, {"MessageId": "m-1"}, AWS_HEADERS), Outcome.succeeded(reference="m-1")),
        (Reply(200, {}, AWS_HEADERS), Outcome.succeeded()),
        (Reply(200, "<html>Sign in</html>"), Outcome.doubt("no_status", repeat=False)),
        (Reply(400, {"__type": "InvalidMessageContents"}, AWS_HEADERS), Outcome.refused("400")),
        (Reply(400, {"__type": "RequestThrottled"}, AWS_HEADERS), Outcome.try_later("http_429")),
        (Reply(500, {"__type": "InternalError"}, AWS_HEADERS), Outcome.doubt("http_500")),
        (None, None),
    ]
    for reply, outcome in cases:
        server.plan(reply)
        assert judged(send(client)) == outcome
    assert len(server.calls) == len(cases)

    server.plan(Reply(200, {"Successful": [], "Failed": [{"Id": "1", "SenderFault": True}]}, AWS_HEADERS))
    entries = [{"Id": "1", "MessageBody": "Hello"}]
    outcome = judged(lambda key: client.send_message_batch(QueueUrl="mail", Entries=entries))
    assert outcome == Outcome.doubt("error_in_reply", repeat=False)


def test_boto3_repeats_a_request_by_default_so_its_last_refusal_proves_nothing(server: Server) -> None:
    server.plan(None, Reply(400, {"__type": "InvalidMessageContents"}, AWS_HEADERS))
    assert judged(send(sqs(server.url, retries=True))) is None
    assert len(server.calls) == 2


def test_the_reply_of_an_http_client_keeps_its_status(server: Server) -> None:
    requests = import_module("requests")
    server.plan(Reply(401, {"error": "who are you?"}))
    with pytest.raises(HTTPError) as of_urllib:
        urlopen(server.url)  # noqa: S310
    with httpx.stream("POST", server.url) as unread, of_urllib.value:
        replies = [httpx.post(server.url), requests.post(server.url), urllib3.request("POST", server.url), unread]
        assert [getattr(http_reply(reply), "status_code", None) for reply in (*replies, of_urllib.value)] == [401] * 5
    for reply in replies[:2]:
        assert judged(lambda key, reply=reply: reply.raise_for_status()) == Outcome.try_later("http_401", pauses=False)  # type: ignore[misc]


def test_what_only_looks_like_an_sdks_result_or_error_is_no_reply() -> None:
    class OwnError(Exception):
        status = status_code = http_status = 400

    assert reply_of_error(OwnError()) is None
    assert [reply_of_result(result) for result in (None, True, "re_1", object(), {("a", "b"): 1})] == [None] * 5
    assert [http_reply(value) for value in (None, "done", {"status_code": 500})] == [None] * 3


def test_the_guides_table_of_sdks_says_what_these_tests_do() -> None:
    table = REFERENCE.read_text().partition("| package | pass the key | no retries |")[2].partition("\n\n")[0]
    source = Path(__file__).read_text()
    packages = re.findall(r"^\| `([\w-]+)` ([\d.]+) ", table, re.MULTILINE)
    assert {f"{name}=={version}.*" for name, version in packages if name not in ("stripe", "boto3")} == set(PACKAGES)
    assert [code for code in re.findall(r"`([^`]+)`", table) if code not in source] == []

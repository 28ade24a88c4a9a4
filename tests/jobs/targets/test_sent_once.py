"""HTTP requests are sent once. A client that repeats requests is refused, or stopped before the second request."""

import ssl
from collections.abc import Callable
from typing import Any

import httpcore
import httpx
import pytest

from fencewatch.workitems.jobs import InDoubt, Target, Work
from fencewatch.workitems.jobs.targets.idempotent_api import FINAL, idempotent_call, look_up
from fencewatch.workitems.jobs.targets.plain_external import http, single_attempt
from fencewatch.workitems.jobs.targets.sent_once import once
from fencewatch.workitems.jobs.work import BadHandler
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.items import row
from tests.factories.jobs import define_and_sync, enqueue, state_and_outcome
from tests.factories.payment_provider import TROUBLE, Provider, answer, timeout_for
from tests.fixtures.processes import wait_until


class RepeatingTransport(httpx.BaseTransport):
    """A transport that repeats failed requests, as some packages for httpx do."""

    def __init__(self) -> None:
        self.inner = httpx.HTTPTransport(verify=False)

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        for _ in range(3):
            try:
                response = self.inner.handle_request(request)
            except httpx.TransportError:
                continue
            if response.status_code < 500:
                return response
            response.close()
        return self.inner.handle_request(request)


class RepeatingAuth(httpx.Auth):
    """An authentication that repeats a request after a 401, as with a new token."""

    def auth_flow(self, request: httpx.Request) -> Any:
        response = yield request
        if response.status_code == 401:
            yield request


def by_key(client: httpx.Client) -> Callable[[Work], str]:
    def pay(work: Work) -> str:
        idempotent_call(work, client=client, url="/payments", json={"amount": 1})
        return "paid"

    return pay


def with_single_attempt(client: httpx.Client) -> Callable[[Work], str]:
    def text(work: Work) -> str:
        single_attempt(work, lambda: client.post("/payments", json={"amount": 1}).raise_for_status())
        return "sent"

    return text


def run_handler(target: Target, handler: Callable[[Work], str], tenant: str) -> ClaimOutcome:
    more: dict[str, Any] = {"reconcile": None, "no_reconciler_because": "not asked here"} if target == Target.C else {}
    job = define_and_sync(target, handler, **more)
    enqueue(tenant, job=job)
    ran = run_one(job)
    assert ran is not None
    return ran.ended


@pytest.mark.parametrize("trouble", [*TROUBLE, "a redirect", "a challenge"])
@pytest.mark.parametrize(("target", "handler_of"), [(Target.C, by_key), (Target.D, with_single_attempt)])
def test_our_client_sends_a_request_once_and_leaves_doubt(
    tenants: tuple[str, str], bank: Provider, trouble: str, target: Target, handler_of: Any
) -> None:
    more = {"a redirect": answer(307, headers={"Location": "/payments"}), "a challenge": answer(401)}
    bank.answers = [{**TROUBLE, **more}[trouble]]
    is_turned_away = target == Target.C and trouble in ("429", "a challenge")
    with http(base_url=bank.url, timeout=timeout_for(trouble)) as client:
        ended = run_handler(target, handler_of(client), tenants[0])
    assert ended == (ClaimOutcome.RELEASED if is_turned_away else ClaimOutcome.PARKED)
    wait_until(lambda: bank.requests, what="the provider has read the request")
    assert len(bank.requests) == 1
    assert bank.effects == {}


REPEATING: dict[str, tuple[dict[str, Any], Callable[..., None]]] = {
    "a transport that tries again": ({"transport": RepeatingTransport()}, TROUBLE["503 with Retry-After"]),
    "a transport that tries again after a reset": ({"transport": RepeatingTransport()}, TROUBLE["a reset"]),
    "a sign-in that tries again": ({"auth": RepeatingAuth()}, answer(401)),
    "redirects, followed": ({"follow_redirects": True}, answer(307, headers={"Location": "/payments"})),
    "a digest": (
        {"auth": httpx.DigestAuth("ada", "secret")},
        answer(401, headers={"WWW-Authenticate": 'Digest realm="r", nonce="n", qop="auth", algorithm=MD5'}),
    ),
}


@pytest.mark.parametrize("setting", REPEATING)
def test_the_repeat_of_a_plain_call_is_stopped(tenants: tuple[str, str], bank: Provider, setting: str) -> None:
    options, first = REPEATING[setting]
    bank.answers = [first]
    with http(base_url=bank.url, **options) as client:
        assert run_handler(Target.D, with_single_attempt(client), tenants[0]) == ClaimOutcome.PARKED
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:sent_again")
    assert len(bank.requests) == 1
    assert bank.effects == {}


@pytest.mark.parametrize("setting", [setting for setting in REPEATING if setting.startswith("a transport")])
def test_the_repeat_of_a_call_by_key_is_stopped_with_any_client(
    tenants: tuple[str, str], bank: Provider, setting: str
) -> None:
    options, first = REPEATING[setting]
    bank.answers = [first]
    with httpx.Client(base_url=bank.url, **options) as client:
        assert run_handler(Target.C, by_key(client), tenants[0]) == ClaimOutcome.PARKED
    assert state_and_outcome(tenants[0]) == ("unknown", "ambiguous:sent_again")
    assert len(bank.requests) == 1


@pytest.mark.parametrize("setting", ["redirects, followed", "a digest"])
def test_a_client_with_settings_for_repeats_is_refused_before_the_stamp(
    tenants: tuple[str, str], bank: Provider, setting: str
) -> None:
    with httpx.Client(base_url=bank.url, **REPEATING[setting][0]) as client:
        assert run_handler(Target.C, by_key(client), tenants[0]) == ClaimOutcome.RELEASED
        with pytest.raises(BadHandler):
            look_up(client=client, url="/payments/key")
    assert row(tenants[0])["effect_at"] is None
    assert bank.requests == []


@pytest.mark.parametrize("status", [200, 301, 408, 409, 425, 429, 500, 503])
def test_a_temporary_answer_cannot_be_declared_final(tenants: tuple[str, str], bank: Provider, status: int) -> None:
    def pay(work: Work) -> str:
        idempotent_call(work, client=client, url="/payments", json={}, final={*FINAL, status})
        return "paid"

    with http(base_url=bank.url) as client:
        assert run_handler(Target.C, pay, tenants[0]) == ClaimOutcome.RELEASED
    assert bank.requests == []


def test_a_handler_may_declare_more_answers_final(tenants: tuple[str, str], bank: Provider) -> None:
    def pay(work: Work) -> str:
        idempotent_call(work, client=client, url="/payments", json={}, final=FINAL | {402})
        return "paid"

    bank.answers = [answer(402)]
    with http(base_url=bank.url) as client:
        assert run_handler(Target.C, pay, tenants[0]) == ClaimOutcome.FAILED
    assert state_and_outcome(tenants[0]) == ("failed_terminal", "refused_402")


def test_a_client_sends_many_requests_each_of_them_once(bank: Provider) -> None:
    seen: list[str] = []
    hooks = {"request": [lambda request: seen.append(request.method)]}
    with http(base_url=bank.url, event_hooks=hooks) as client:
        for _ in range(3):
            client.post("/payments", json={}).raise_for_status()
    assert seen == ["POST"] * 3
    assert len(bank.requests) == 3


def test_the_connect_request_to_a_proxy_does_not_count() -> None:
    trace = once()
    for method in (b"CONNECT", b"POST"):
        trace("http11.send_request_headers.started", {"request": httpcore.Request(method, "http://target.example")})
    with pytest.raises(InDoubt, match="sent_again"):
        trace("http2.send_request_headers.started", {"request": httpcore.Request(b"POST", "http://target.example")})


def test_a_client_uses_the_given_tls_context(bank: Provider) -> None:
    class Own(ssl.SSLContext):
        def wrap_socket(self, *_: Any, **__: Any) -> Any:
            raise ssl.SSLError("this one was asked")

    client = http(base_url=bank.url.replace("http:", "https:"), verify=Own(ssl.PROTOCOL_TLS_CLIENT))
    with client, pytest.raises(httpx.ConnectError, match="this one was asked"):
        client.get("/payments")


def test_a_proxy_in_the_environment_is_ignored(bank: Provider, monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setenv("HTTP_PROXY", "http://127.0.0.1:1")
    monkeypatch.setenv("NO_PROXY", "")
    with http(base_url=bank.url, verify=False) as client:
        assert client.get("/payments").status_code < 500

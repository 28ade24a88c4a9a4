"""The answer to a request that lacks a proxy's header. The test of attach-service.md has the real proxy."""

from collections.abc import Iterator

import pytest
from django.http import HttpResponse
from django.test import Client, RequestFactory, override_settings

from fencewatch.dashboard.middleware.proxy import ProxyHeaders
from fencewatch.dashboard.routing.proxy_faults import NO_CLIENT

pytestmark = pytest.mark.usefixtures("database")
NAMED = {"Host": "ops.example"}


@pytest.fixture(autouse=True)
def https_only() -> Iterator[None]:
    with override_settings(SECURE_SSL_REDIRECT=True, ALLOWED_HOSTS=["ops.example"], METRICS_TOKEN="t" * 32):
        yield


@pytest.mark.parametrize(
    ("headers", "named"),
    [
        ({"Host": "127.0.0.1:8100"}, ["Host header names 127.0.0.1", "ALLOWED_HOSTS", "no X-Forwarded-Proto"]),
        ({"Host": "my_upstream"}, ["Host header is missing or malformed"]),
        (NAMED, ["no X-Forwarded-Proto"]),
        (NAMED | {"X-Forwarded-Proto": "https"}, ["192.0.2.7", "FENCEWATCH_PROXY_ADDRESSES"]),
        (NAMED | {"X-Forwarded-Proto": "https, http"}, ["X-Forwarded-Proto header has another value"]),
    ],
)
def test_a_refusal_names_the_header(headers: dict[str, str], named: list[str]) -> None:
    client = Client(headers=headers, REMOTE_ADDR="192.0.2.7")
    page, api = client.get("/sign-in/"), client.get("/api/v1/items")
    assert (page.status_code, api.status_code, api.json()["detail"]) == (400, 400, page.text.strip())
    assert [one for one in named if one not in page.text] == []


def test_plain_http_is_redirected_once() -> None:
    client = Client(headers=NAMED | {"X-Forwarded-Proto": "http"})
    assert client.get("/work/")["Location"] == "https://ops.example/work/"
    assert [cookie["secure"] for cookie in client.cookies.values()] == [True]
    assert "X-Forwarded-Proto" in client.get("/work/").text


@pytest.mark.parametrize("host", ["10.1.2.3:8100", "[::1]:8100", "localhost"])
def test_only_probes_are_answered_by_address(host: str) -> None:
    client = Client(headers={"Host": host})
    assert (client.get("/alive/").status_code, client.get("/metrics").status_code) == (200, 401)
    assert client.get("/metrics", headers={"Authorization": f"Bearer {'t' * 32}"}).status_code == 200
    assert client.get("/health/").text == client.get("/health/", secure=True, headers=NAMED).text
    assert client.get("/health/", headers={"Host": "other.example"}).status_code == 400
    for path in ("/", "/sign-in/", "/runbooks/health/", "/health/more", "/api/v1/items"):
        assert client.get(path, secure=True).status_code == 400


def test_a_form_from_another_origin_names_the_header_that_differs() -> None:
    def said(origin: str, *, secure: bool = True) -> str:
        answer = Client(enforce_csrf_checks=True).post("/sign-in/", secure=secure, headers=NAMED | {"Origin": origin})
        assert answer.status_code == 403
        return answer.text

    assert "Host header, with its port" in said("https://ops.example:8443")
    assert "out of date" in said("https://ops.example")
    with override_settings(SECURE_SSL_REDIRECT=False):
        assert "no X-Forwarded-Proto" in said("https://ops.example", secure=False)


def test_the_log_names_a_missing_client_address_once(caplog: pytest.LogCaptureFixture) -> None:
    client = Client(headers=NAMED)
    for headers, warnings in (({"X-Forwarded-For": "192.0.2.7"}, 0), ({}, 1), ({}, 1)):
        assert client.get("/sign-in/", secure=True, headers=headers).status_code == 200
        assert caplog.messages.count(NO_CLIENT) == warnings


@pytest.mark.parametrize(("path", "status"), [("/static/logo.svg", 400), ("/alive/", 200)])
def test_the_answer_to_head_has_no_body(path: str, status: int) -> None:
    request = RequestFactory().head(path, headers={"Host": "127.0.0.1"})  # Client would drop the body itself
    answer = ProxyHeaders(lambda _: HttpResponse("alive"))(request)
    assert isinstance(answer, HttpResponse)
    assert (answer.status_code, answer.content) == (status, b"")

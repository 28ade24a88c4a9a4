"""Rules common to all endpoints of the HTTP API: tokens, limits, errors and the OpenAPI document."""

import json
import re
from typing import Any

import pytest
from django.db import OperationalError
from django.test import Client, override_settings

from fencewatch.dashboard.api import authentication, bodies, openapi
from fencewatch.dashboard.api.endpoints import ENDPOINTS
from fencewatch.dashboard.people import tokens
from fencewatch.dashboard.people.access import TooSlow
from fencewatch.dashboard.processes.request_buffer import MAX_API_BYTES
from fencewatch.workitems.conf import page_settings
from fencewatch.workitems.states import State
from fencewatch.workitems.verbs import ITEM_VERBS, VERBS
from tests.factories.api_client import Api, api_of, problem
from tests.factories.items import make_item, row
from tests.factories.people import add_person, signed_in
from tests.fixtures.processes import ROOT

# The guide names these as missing from the API.
ONLY_ON_PAGES = {
    *("take", "assign", "leave", "see_to", "prove", "confirm", "cut_over", "switch_back"),
    *("acknowledge", "bring_in", "write_off"),
}


@pytest.fixture
def olga(people: tuple[str, str]) -> Any:
    return add_person("olga", people[0])


def operations() -> list[tuple[str, str, str]]:
    """The method, a path and the id of each operation."""
    paths = Client().get("/api/v1/openapi.json").json()["paths"]
    parts = {"digest": "0" * 64, "cause": "0" * 20, "entry": "1"}
    uuid = "00000000-0000-4000-8000-000000000000"
    return [
        (method.upper(), re.sub(r"{(\w+)}", lambda found: parts.get(found[1], uuid), path), one["operationId"])
        for path, methods in paths.items()
        for method, one in methods.items()
    ]


@pytest.mark.usefixtures("database")
def test_every_action_has_an_endpoint_or_is_known_to_have_none() -> None:
    named = {name for _, _, name in operations()}
    assert named == set(ENDPOINTS)
    assert {f"{verb}_item" for verb in ITEM_VERBS} <= named
    reached = {verb for verb in VERBS if named & {verb, f"{verb}_item", f"{verb}_request", f"{verb}_abandon"}}
    assert set(VERBS) - reached == ONLY_ON_PAGES


def test_no_operation_answers_without_a_token_or_to_a_session(olga: Any) -> None:
    browser = signed_in(olga)
    for method, path, _ in operations():
        answer = browser.generic(method, f"/api/v1{path}", "{}", "application/json")
        assert problem(answer) == (401, "token_required"), path
        assert (answer["WWW-Authenticate"], answer.cookies) == ('Bearer realm="fencewatch"', {})
    assert api_of(olga).client.get("/work/").status_code == 302, "a token opens no page"


def test_a_read_token_is_refused_by_every_operation_that_acts(olga: Any) -> None:
    api = api_of(olga, scope="read")
    for method, path, name in operations():
        if method == "POST" and name not in ("find_items", "settle"):
            assert problem(api.post(path[1:], {})) == (403, "insufficient_scope"), path


@pytest.mark.parametrize(
    "change",
    [
        "UPDATE personal_token SET revoked_at = clock_timestamp()",
        "UPDATE auth_user SET is_active = false",
        "UPDATE auth_user SET password = 'another'",
    ],
)
def test_a_token_that_has_ended_is_refused_like_an_unknown_one(olga: Any, superuser: Any, change: str) -> None:
    api = api_of(olga)
    assert api.get("tenants").status_code == 200
    superuser.execute(change)
    ended, unknown = api.get("tenants"), Api(f"{tokens.PREFIX}é").get("tenants")
    assert problem(ended) == (401, "invalid_token")
    assert (ended.content, dict(ended.headers)) == (unknown.content, dict(unknown.headers))


@override_settings(API_REQUESTS_PER_MINUTE=2)
def test_a_users_tokens_share_a_rate_limit(olga: Any, people: tuple[str, str], superuser: Any) -> None:
    digest = make_item(State.CLAIMED, people[0]).op_digest.hex()
    api, second = api_of(olga), api_of(olga)
    body = api.seen(digest)
    assert second.get("tenants").status_code == 200
    assert superuser.execute("SELECT tries FROM sign_in_limit").fetchall() == [(2,)]
    superuser.execute("UPDATE sign_in_limit SET full_at = full_at + interval '1 hour'")  # however slow this test is
    refused = api.post(f"items/{digest}/revoke", body, key="1")
    assert (*problem(refused), row(people[0])["state"]) == (429, "rate_limited", "claimed")
    assert 3000 < int(refused["Retry-After"]) <= 3630
    assert api_of(add_person("otto", people[0])).get("tenants").status_code == 200
    superuser.execute("UPDATE sign_in_limit SET full_at = clock_timestamp()")
    assert api.post(f"items/{digest}/revoke", body, key="1").json()["repeated"] is False


def test_wrong_tokens_are_limited_but_lock_no_valid_one_out(
    olga: Any, superuser: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(authentication, "FAILURES_PER_MINUTE", 1)
    assert problem(Api("wrong").get("tenants")) == (401, "invalid_token")
    superuser.execute("UPDATE sign_in_limit SET full_at = full_at + interval '1 hour'")
    assert problem(Api("other").get("tenants")) == (429, "rate_limited")
    assert api_of(olga).get("tenants").status_code == 200


def test_a_body_must_be_one_json_object_of_limited_size(olga: Any) -> None:
    api, good = api_of(olga), b'{"q": "order-1"}'
    assert api.post("items/find", good.ljust(MAX_API_BYTES)).status_code == 200
    assert problem(api.post("items/find", good.ljust(MAX_API_BYTES + 1))) == (413, "too_large")
    for body in (
        b"{",
        b"[]",
        b'{"q": "\xff"}',
        b'{"q": "a", "q": "b"}',
        b'{"q": "\\u0000"}',
        b'{"q": "\\ud800"}',
        b'{"q": NaN}',
        b'{"q": 1e999}',
        b'{"q": %b}' % (b"1" * 5000),
        b'{"q": %b}' % (b"[" * 16 + b"]" * 16),
        b"[" * 1_000_000,
    ):
        assert problem(api.post("items/find", body)) == (400, "malformed_json"), body[:30]
    for media_type in ("text/plain", "application/x-www-form-urlencoded", "application/json; charset=latin-1"):
        assert problem(api.client.post("/api/v1/items/find", good, media_type)) == (415, "unsupported_media_type")
    wrong = api.post("items/find", {"q": ["canary"], "more": "canary"})
    assert [error["at"] for error in wrong.json()["errors"]] == ["body.q", "body.more"]
    assert b"canary" not in wrong.content


def test_a_wrong_path_method_or_host_is_a_problem(olga: Any) -> None:
    api = api_of(olga)
    for path in ("/api/", "/api/v1/", "/api/v2/items", "/api/v1/items/", "/api/v1/items/xyz", "/api/v1/a%0Ab"):
        assert problem(api.client.get(path)) == problem(api.client.post(path)) == (404, "no_such_path"), path
    for method, path, allowed in (("DELETE", "holds", "GET, POST"), ("POST", "openapi.json", "GET")):
        answer = api.client.generic(method, f"/api/v1/{path}")
        assert (*problem(answer), answer["Allow"]) == (405, "method_not_allowed", allowed)
    assert problem(api.get(f"items/{'0' * 64}/redrive")) == (405, "method_not_allowed")
    assert problem(api.client.get("/api/v1/items", headers={"Host": "a b"})) == (400, "bad_request")


@pytest.mark.parametrize(
    ("error", "answer"),
    [
        (ZeroDivisionError("canary"), (500, "internal_error")),
        (OperationalError("canary"), (503, "database_down")),
        (TooSlow(), (503, "too_slow")),
    ],
)
def test_a_fault_is_a_problem_and_undoes_the_action(
    olga: Any, people: tuple[str, str], monkeypatch: pytest.MonkeyPatch, error: Exception, answer: tuple[int, str]
) -> None:
    def fail(_: str) -> None:
        raise error

    api, digest = api_of(olga), make_item(State.CLAIMED, people[0]).op_digest.hex()
    api.client.raise_request_exception = False
    with monkeypatch.context() as patch:
        patch.setattr("fencewatch.dashboard.services.actions._wake_for", fail)
        failed = api.post(f"items/{digest}/revoke", api.seen(digest), key="1")
    assert (problem(failed), row(people[0])["state"]) == (answer, "claimed")
    assert b"canary" not in failed.content
    assert (failed.exc_info is not None, "Retry-After" in failed) == (answer[0] == 500, answer[0] == 503)
    assert api.post(f"items/{digest}/revoke", api.seen(digest), key="1").json()["repeated"] is False


@pytest.mark.usefixtures("database")
def test_the_document_names_its_server_and_resolves_its_references() -> None:
    answer = Client().get("/api/v1/openapi.json", SCRIPT_NAME="/ops")
    document = answer.json()
    assert document["servers"] == [{"url": "/ops/api/v1"}]
    references = set(re.findall(r'"#/components/(\w+)/(\w+)"', json.dumps(document)))
    assert len(references) > 50
    assert [name for kind, name in references if name not in document["components"][kind]] == []


def test_the_guide_states_the_limits_statuses_and_actions() -> None:
    guide = (ROOT / "docs/guides/http-api.md").read_text()
    for fact in (
        f"| {page_settings.API_REQUESTS_PER_MINUTE} a minute",
        f"address | {authentication.FAILURES_PER_MINUTE} a minute",
        f"| {MAX_API_BYTES:,} bytes",
        f"| {bodies.MAX_DEPTH} levels, and numbers of {bodies.MAX_DIGITS} digits",
        *(f"`{verb}`" for verb in ITEM_VERBS),
    ):
        assert fact in guide
    statuses = re.findall(r"\d+", " ".join(re.findall(r"^\| ([45][\d, ]+) \|", guide, re.MULTILINE)))
    assert set(map(int, statuses)) == set(openapi._ERRORS)

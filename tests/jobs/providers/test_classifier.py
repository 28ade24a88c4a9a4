"""The default classifier, on replies of no particular provider. Those of real providers are in test_replies.py."""

import json
from typing import Any

import httpx
import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencewatch.workitems.jobs.classification.classifier import classify
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.classification.sdk import UNKNOWN_REQUEST

CALL = httpx.Request("POST", "https://payments.example/refunds")
LOOK_UP = httpx.Request("GET", "https://payments.example/refunds/7")
PROXYS_PAGE = b"<html><body>Please sign in.</body></html>"


def reply(status: int, body: Any, request: httpx.Request = CALL, **headers: str) -> httpx.Response:
    content = body if isinstance(body, bytes) else json.dumps(body).encode()
    named = {name.replace("_", "-"): value for name, value in headers.items()}
    return httpx.Response(status, content=content, headers=named, request=request)


def short(outcome: Outcome) -> str:
    return f"{outcome.kind} {outcome.code}".strip()


@pytest.mark.parametrize(
    ("status", "body", "of_call", "of_look_up"),
    [
        (200, {"id": 7, "status": "Succeeded"}, "succeeded", "succeeded"),
        (200, {"status": "paid", "errors": [], "error": None}, "succeeded", "succeeded"),
        (200, {"id": 7, "status": "paid", "state": "CA"}, "succeeded", "succeeded"),
        (201, {"paid": True}, "succeeded", "succeeded"),
        (200, {"id": 7}, "succeeded", "doubt no_status"),
        (200, {"id": 7, "review_status": None}, "succeeded", "doubt no_status"),
        (200, {"ok": True}, "succeeded", "doubt no_status"),
        (200, {"status": 200, "data": {"id": 7}}, "succeeded", "doubt no_status"),
        (201, b"", "succeeded", "doubt no_status"),
        (204, b"", "succeeded", "doubt no_status"),
        (200, b"OK\n", "succeeded", "doubt unparseable_reply"),
        (202, b"", "pending", "pending"),
        (202, {"id": 7}, "pending", "pending"),
        (202, {"status": "queued"}, "pending", "pending"),
        (200, {"status": "ok", "data": {"id": 7, "status": "pending"}}, "pending", "pending"),
        (200, {"id": "request-1", "data": {"status": "pending"}}, "pending", "pending"),
        (200, {"id": 7, "state": "declined"}, "refused declined", "refused declined"),
        (200, {"id": 7, "paymentStatus": "FAILED"}, "refused failed", "refused failed"),
        (200, {"status": "failed", "error": "no funds"}, "refused failed", "doubt error_in_reply"),
        (200, {"status": "failed", "data": {"id": 7}}, "refused failed", "refused failed"),
        (201, {"refund": {"status": "rejected"}}, "refused rejected", "doubt error_in_reply"),
        (200, {"status": "ok", "data": {"id": 7, "status": "failed"}}, "doubt mixed_statuses", "doubt mixed_statuses"),
        (200, {"status": "completed", "result": "failure"}, "doubt mixed_statuses", "doubt mixed_statuses"),
        (201, {"a": {"id": 7, "status": "failed"}, "b": {"id": 8}}, "doubt mixed_statuses", "doubt mixed_statuses"),
        (200, {"id": 7, "status": "on_ice"}, "doubt unknown_status", "doubt unknown_status"),
        (200, {"id": 7, "status": 3}, "doubt unknown_status", "doubt unknown_status"),
        (200, {"id": 7, "status": False}, "doubt unknown_status", "doubt unknown_status"),
        (200, {"id": 7, "status": None}, "doubt unknown_status", "doubt unknown_status"),
        (200, {"id": 7, "status": {"code": "failed"}}, "doubt unknown_status", "doubt unknown_status"),
        (200, {"id": 7, "error": "no funds"}, "doubt error_in_reply", "doubt error_in_reply"),
        (200, {"success": False, "data": {"id": 7}}, "doubt error_in_reply", "doubt error_in_reply"),
        (200, {"id": 7, "paid": False}, "doubt error_in_reply", "doubt error_in_reply"),
        (200, {}, "doubt no_status", "doubt no_status"),
        (200, [], "doubt no_status", "doubt no_status"),
        (200, {"data": []}, "doubt no_status", "doubt no_status"),
        (207, {"id": 7}, "doubt http_207", "doubt http_207"),
        (200, b"", "doubt unparseable_reply", "doubt unparseable_reply"),
        (200, PROXYS_PAGE, "doubt unparseable_reply", "doubt unparseable_reply"),
        (201, PROXYS_PAGE, "doubt unparseable_reply", "doubt unparseable_reply"),
        (200, b'{"status": "succee', "doubt unparseable_reply", "doubt unparseable_reply"),
        (200, b"\xff\xfe\xfd", "doubt unparseable_reply", "doubt unparseable_reply"),
    ],
)
def test_only_a_plain_success_succeeds(status: int, body: Any, of_call: str, of_look_up: str) -> None:
    assert short(classify(reply(status, body))) == of_call
    assert short(classify(reply(status, body, LOOK_UP))) == of_look_up


@pytest.mark.parametrize(
    ("response", "outcome"),
    [
        (reply(400, {"error": "amount must be positive"}), Outcome.refused("400")),
        (reply(422, {"key": "email", "message": "is already taken"}), Outcome.refused("422")),
        (reply(402, {"error": {"metadata": {"idempotency_key": "k"}}}), Outcome.refused("402")),
        (reply(402, {}, Idempotent_Replayed="true"), Outcome.refused("402", conclusive=True)),
        (reply(422, {"title": "Idempotency-Key is already used"}), Outcome.doubt("key_was_used", repeat=False)),
        (reply(400, {"msg": 'The key "k-1" was used before'}), Outcome.doubt("key_was_used", repeat=False)),
        (reply(400, b"duplicate request"), Outcome.doubt("key_was_used", repeat=False)),
        (reply(422, {"error": "previous request in progress"}), Outcome.doubt("key_was_used")),
        (reply(400, {}, Stripe_Should_Retry="true"), Outcome.doubt("http_400")),
        (reply(401, {}), Outcome.try_later("http_401", pauses=False)),
        (reply(403, {}, Retry_After="60"), Outcome.try_later("http_403")),
        (reply(429, PROXYS_PAGE), Outcome.try_later("http_429")),
        (reply(302, b"", Location="/sign-in"), Outcome.doubt("http_302")),
        (reply(408, b""), Outcome.doubt("http_408")),
        (reply(409, {}), Outcome.doubt("http_409")),
        (reply(500, {"status": "failed"}), Outcome.doubt("http_500")),
        (reply(500, {}, Stripe_Should_Retry="false"), Outcome.doubt("http_500", repeat=False)),
    ],
)
def test_an_error_refuses_only_if_nothing_can_have_happened(response: httpx.Response, outcome: Outcome) -> None:
    assert classify(response) == outcome


@pytest.mark.parametrize(
    ("method", "path", "sent", "status", "expected"),
    [
        ("POST", "/payments/7/cancel", None, "canceled", "succeeded"),
        ("POST", "/authorizations/7/void/", None, "VOIDED", "succeeded"),
        ("DELETE", "/subscriptions/7", None, "cancelled", "succeeded"),
        ("POST", "/messages/7", {"Status": "canceled"}, "canceled", "succeeded"),
        ("PATCH", "/applications/7", {"state": "rejected"}, "rejected", "succeeded"),
        ("POST", "/payments/7/cancel", None, "failed", "refused failed"),
        ("POST", "/refunds", {"metadata": {"status": "failed"}}, "failed", "refused failed"),
        ("POST", "/refunds", None, "canceled", "refused canceled"),
        ("GET", "/payments/cancel", None, "canceled", "refused canceled"),
    ],
)
def test_a_status_that_the_call_asked_for_is_its_success(
    method: str, path: str, sent: Any, status: str, expected: str
) -> None:
    request = httpx.Request(method, f"https://payments.example{path}", json=sent)
    assert short(classify(reply(200, {"id": 7, "status": status}, request))) == expected


def test_a_cancellation_is_doubt_if_an_sdk_hides_what_was_asked_for() -> None:
    outcome = classify(reply(200, {"id": 7, "status": "canceled"}, UNKNOWN_REQUEST))
    assert outcome == Outcome.doubt("cancelled", reference="", repeat=False)


def test_a_project_can_name_its_own_statuses_and_refusals() -> None:
    assert classify(reply(200, {"id": 7, "state": "open"}), succeeded={"OPEN"}) == Outcome.succeeded(reference="7")
    assert classify(reply(200, {"state": "sent"}), pending={"sent"}) == Outcome.pending()
    assert classify(reply(200, {"state": "lost"}), refused={"lost"}) == Outcome.refused("lost")
    assert [classify(reply(status, {}), final={403}).kind for status in (400, 403)] == ["doubt", "refused"]


def test_a_reply_without_its_request_or_its_body_is_judged_too() -> None:
    assert classify(httpx.Response(200, json={"id": 7})) == Outcome.succeeded(reference="7")
    assert classify(httpx.Response(201, content=iter([b"{}"]))) == Outcome.doubt("unparseable_reply", repeat=False)


@pytest.mark.parametrize("part", [b"[", b'{"status":', b"9", b"key ", b"key\\", b'"errorCode": ', b" "])
def test_a_mebibyte_of_one_pattern_is_judged(part: bytes) -> None:
    content = part * (2**20 // len(part))
    assert [classify(reply(status, content)).kind for status in (200, 400, 409)] == ["doubt", "refused", "doubt"]


NAMES = st.sampled_from(
    [
        *("id", "status", "state", "resultCode", "pspReference", "response", "data", "error", "ok", "items"),
        *("batch_header", "batch_status", "purchase_units", "payments", "captures", "last_payment_error"),
    ]
)
WORDS = st.sampled_from(["COMPLETED", "SUCCESS", "failed", "canceled", "pending", "requires_payment_method", ""])
JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | WORDS,
    lambda inner: st.lists(inner, max_size=2) | st.dictionaries(NAMES, inner, max_size=4),
    max_leaves=12,
)


@given(st.sampled_from([200, 201, 202, 400, 409]), st.dictionaries(NAMES, JSON), st.sampled_from([CALL, LOOK_UP]))
def test_no_body_raises_and_none_that_says_failed_succeeds(
    status: int, body: dict[str, Any], request_: httpx.Request
) -> None:
    classify(reply(status, body, request_))
    body.pop("batch_header", None)
    assert classify(reply(status, {**body, "status": "failed"}, request_)).kind != "succeeded"

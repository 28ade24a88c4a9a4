"""The answers of the intake over HTTP."""

import json
from typing import Any

import pytest
from django.test import Client, override_settings

from fencewatch.workitems import protocol
from fencewatch.workitems.features.messages.message import LIMIT_BYTES
from tests.factories.archive import archive_items
from tests.factories.http_producers import Sender, add_sender, count_rows, message, post, send_in_process
from tests.factories.items import JOB_TYPE, add_job_type, claim_one, row

HALF_A_SURROGATE_PAIR = "\ud83d"


# Messages ----------------------------------------------------------------------------------------------------------


def test_a_message_is_an_item_before_its_sender_gets_the_answer(
    client: Client, sender: Sender, tenants: tuple[str, str]
) -> None:
    trace = "00-4bf92f3577b34da6a3ce929d0e0e4736-00f067aa0ba902b7-01"
    answer = post(client, sender, message(payload={"version": 1, "cents": 5}), traceparent=trace)
    found = row(tenants[0])
    assert (answer.status, answer.body) == (
        201, {"outcome": "enqueued", "operation": bytes(found["op_digest"]).hex(), "state": "queued"}
    )  # fmt: skip
    assert (found["state"], found["job_type"], count_rows("payload")) == ("queued", JOB_TYPE, 1)
    assert found["traceparent"] == trace


def test_a_repeated_message_is_answered_with_the_items_state_and_outcome(client: Client, sender: Sender) -> None:
    body = message()
    first = post(client, sender, body)
    again = post(client, sender, body)
    assert again.status == 200
    assert again.body == {**first.body, "outcome": "replay", "outcome_code": None}
    protocol.complete(claim_one(), outcome_code="paid")
    done = post(client, sender, body, message_id="another-delivery")
    assert (done.status, done.body["state"], done.body["outcome_code"]) == (200, "succeeded", "paid")
    assert count_rows("work_item") == 1


def test_an_archived_operation_gets_the_same_answer_as_before(client: Client, sender: Sender, superuser: Any) -> None:
    post(client, sender, message())
    protocol.complete(claim_one(), outcome_code="paid")
    before = post(client, sender, message(), message_id="second")
    assert archive_items(superuser) == 1
    after = post(client, sender, message(), message_id="third")
    assert (after.status, after.body) == (200, before.body)


def test_another_payload_under_the_same_identity_is_a_conflict_and_changes_nothing(
    client: Client, sender: Sender, tenants: tuple[str, str]
) -> None:
    first = post(client, sender, message(payload={"version": 1, "cents": 5}))
    before = row(tenants[0])
    answer = post(client, sender, message(payload={"version": 1, "cents": 6}))
    assert (answer.status, answer.body["outcome"], answer.body["state"]) == (409, "conflict", "queued")
    assert answer.body["operation"] == first.body["operation"]
    assert "Nothing changed" in answer.body["detail"]
    assert row(tenants[0]) == before
    assert count_rows("payload") == 1


def test_an_operation_of_another_job_type_is_a_conflict_without_details(
    client: Client, sender: Sender, tenants: tuple[str, str]
) -> None:
    add_job_type("test.other")
    post(client, sender, message())

    answer = post(client, add_sender(tenants[0], job_type="test.other"), message())

    assert (answer.status, answer.body["outcome"], answer.body["state"]) == (409, "conflict", None)
    assert "another job type" in answer.body["detail"]


@pytest.mark.parametrize(
    ("body", "reason", "fault"),
    [
        (message(sent_by="x"), "schema_invalid", "/* additionalProperties"),
        (b'{"operation_id": "op-1"}', "payload_missing", "/payload exists"),
        (message(available_at="tomorrow"), "schema_invalid", "/available_at date-time"),
        (message(payload=2**60), "unparseable", "/payload canonical"),
        (b'{"operation_id": "op-1", "payload": {"a": 1, "a": 2}}', "unparseable", "unique_keys"),
        (b'{"operation_id": "op-1", "payload": 1e999}', "unparseable", "finite_numbers"),
        (b'{"operation_id": "op-1", "payload": "\\ud83d"}', "unparseable", "whole_surrogate_pairs"),
        (b'{"operation_id": "op-1", "payload": ' + b"[" * 100 + b"]" * 100 + b"}", "unparseable", "depth"),
    ],
)
def test_a_payload_that_cannot_be_understood_is_quarantined(
    body: bytes, reason: str, fault: str, client: Client, sender: Sender, tenants: tuple[str, str]
) -> None:
    answer = post(client, sender, body)
    assert (answer.status, answer.body["state"]) == (202, "quarantined")
    assert (answer.body["reason"], answer.body["fault"]) == (reason, fault)
    assert "Quarantined" in answer.body["detail"]
    assert ("at line 1, column" in answer.body["detail"]) == (not fault.startswith("/"))
    assert row(tenants[0])["state"] == "quarantined"
    again = post(client, sender, body)
    assert (again.status, again.body["outcome_code"], again.body["fault"]) == (200, reason, fault)


@pytest.mark.parametrize(
    ("body", "status", "reason", "advice"),
    [
        (message(tenant_id="tenant-south"), 403, "other_tenant", "that tenant's token"),
        (message(job_type="test.other"), 403, "other_job_type", "that job type's token"),
        (message("a\x00b"), 422, "operation_id", "without NUL"),
        (message(HALF_A_SURROGATE_PAIR), 422, "operation_id", "surrogate"),
        (message("x" * 10_000), 422, "operation_id", "1 to 1,000 characters"),
        (message(""), 422, "operation_id", "1 to 1,000 characters"),
        (message(7), 422, "operation_id", "a text"),
        (message(None), 422, "operation_id", "a text"),
        (b"[]", 422, "object", "one JSON object"),
        (b"[" * 100_000, 422, "depth", "64 levels"),
        (b"", 422, "json", "strict JSON"),
        (b'{"operation_id": "a",\n "payload": }', 422, "json", "not valid JSON at line 2, column 13."),
        (b"\xff\xfe", 422, "utf8", "UTF-8"),
        (b"\xef\xbb\xbf{}", 422, "no_byte_order_mark", "strict JSON"),
        (b'{"operation_id": "a", "operation_id": "b", "payload": 1}', 422, "unique_keys", "occurs twice"),
        (b'{"operation_id": 1' + b"0" * 10_000 + b"}", 422, "json", "strict JSON"),
    ],
)
def test_a_message_without_an_identity_is_rejected_and_stored_for_its_team(
    body: bytes, status: int, reason: str, advice: str, client: Client, sender: Sender, superuser: Any
) -> None:
    for _ in range(2):
        answer = post(client, sender, body)
        assert (answer.status, answer.body["outcome"], answer.body["reason"]) == (status, "rejected", reason)
        assert advice in answer.body["detail"]
        assert "operation" not in answer.body
    assert count_rows("work_item") == 0
    ((source, stored, times),) = superuser.execute("SELECT source, body, times FROM intake_rejected").fetchall()
    assert (source, bytes(stored), times) == (f"http:{sender.number}", body, 2)


@pytest.mark.parametrize("operation_id", ["'; --", "💸" * 500, " ", "../..", "<script>", "é" * 1_000, "%s{}"])
def test_any_unusual_text_can_be_an_operation_id(
    operation_id: str, client: Client, sender: Sender, tenants: tuple[str, str]
) -> None:
    statuses = [post(client, sender, message(operation_id)).status for _ in range(2)]
    assert statuses == [201, 200]
    assert row(tenants[0], operation_id)["state"] == "queued"


def test_two_tenants_have_their_own_work_under_one_operation_id(
    client: Client, sender: Sender, tenants: tuple[str, str]
) -> None:
    other = add_sender(tenants[1])
    answers = [post(client, answer, message(), message_id="same") for answer in (sender, other)]
    assert [answer.status for answer in answers] == [201, 201]
    assert len({answer.body["operation"] for answer in answers}) == 2
    with_tenant = post(client, sender, message("op-2", tenant_id=tenants[0], job_type=JOB_TYPE))
    assert with_tenant.status == 201


def test_a_message_may_set_a_later_time_and_name_a_stored_payload(
    client: Client, sender: Sender, tenants: tuple[str, str]
) -> None:
    stored = {"operation_id": "op-1", "payload_ref": "ref", "payload_sha256": "0f" * 32}
    answer = post(client, sender, json.dumps({**stored, "available_at": "2099-01-01T00:00:00+02:00"}).encode())
    found = row(tenants[0])
    assert (answer.status, found["payload_ref"], bytes(found["payload_hash"])) == (201, "ref", b"\x0f" * 32)
    assert found["available_at"].isoformat() == "2098-12-31T22:00:00+00:00"


# Requests that are no messages --------------------------------------------------------------------------------------


def test_only_one_address_and_one_method_are_answered(client: Client, sender: Sender) -> None:
    body = message()
    for path in ("/", "/intake", "/sign-in/", "/intake/op-1/", "/work/", "/static/app.js", "/%00"):
        assert send_in_process(client, body, sender.signed(body), path=path).status == 404
    for method in ("GET", "HEAD", "PUT", "DELETE", "OPTIONS", "PATCH"):
        headers = sender.signed(body)
        answer = client.generic(method, "/intake/", body, content_type="application/json", headers=headers)
        assert (answer.status_code, answer["Allow"]) == (405, "POST")
    assert (
        send_in_process(client, body, sender.signed(body), SERVER_NAME="evil.example").body["reason"] == "bad_request"
    )
    assert count_rows("work_item") == 0


@pytest.mark.parametrize(
    ("overrides", "reason"),
    [
        ({"Content_Type": "text/plain"}, "content_type"),
        ({"Content_Type": ""}, "content_type"),
        ({"Content_Type": "application/json; charset=utf-16"}, "content_type"),
        ({"Content_Type": "application/jsonx"}, "content_type"),
        ({"Content_Encoding": "gzip"}, "content_encoding"),
    ],
)
def test_a_body_must_be_plain_json_in_utf8(
    overrides: dict[str, str], reason: str, client: Client, sender: Sender
) -> None:
    answer = post(client, sender, message(), **overrides)
    assert (answer.status, answer.body["reason"], count_rows("work_item")) == (415, reason, 0)
    assert post(client, sender, message(), Content_Type="application/json; Charset=UTF-8").status == 201


def test_the_longest_message_is_read_and_a_longer_one_is_not(client: Client, sender: Sender) -> None:
    body = message("x")
    longest = body + b" " * (LIMIT_BYTES - len(body))
    assert post(client, sender, longest).status == 201
    assert post(client, sender, longest + b" ").body["reason"] == "too_large"
    assert send_in_process(client, b"", sender.signed(b""), CONTENT_LENGTH="many").status == 400


def test_a_token_that_came_over_plain_http_is_refused_with_the_advice_to_revoke_it(
    client: Client, sender: Sender
) -> None:
    with override_settings(INSECURE_HTTP=False):
        answer = post(client, sender, message())
        assert (answer.status, answer.body["reason"]) == (403, "https_only")
        assert "revoked" in answer.body["detail"]
        assert send_in_process(client, message(), sender.signed(message()), secure=True).status == 201

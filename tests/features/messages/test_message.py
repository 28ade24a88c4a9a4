"""Reading a message: its identity is certain, or it has none."""

import hashlib
import json
from datetime import UTC, datetime
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencewatch.workitems.features.messages.message import LIMIT_BYTES, Message, Unidentified, read
from fencewatch.workitems.states import QuarantineReason
from tests.factories.messages import JOB, message

PAYLOAD = b'{"amount":250,"version":1}'


def read_message(body: bytes, **limits: Any) -> Message:
    found = read(body, **limits)
    assert isinstance(found, Message), found
    return found


def reason_of(body: bytes, **limits: Any) -> str:
    found = read(body, **limits)
    assert isinstance(found, Unidentified), found
    return found.reason


def test_a_message_is_read_with_its_identity_and_a_canonical_payload() -> None:
    found = read_message(message("north", available_at="2026-12-24T18:00:00+01:00"))

    assert (found.tenant_id, found.operation_id, found.job_type) == ("north", "op-1", JOB)
    assert found.body == PAYLOAD
    assert found.payload_hash == hashlib.sha256(PAYLOAD).digest()
    assert found.available_at == datetime(2026, 12, 24, 17, tzinfo=UTC)
    assert found.reason is None


def test_spaces_and_the_order_of_keys_do_not_change_the_payload_hash() -> None:
    other = (
        b'{ "payload" : {"version":1 , "amount":2.5e2},'
        b' "job_type":"test.job","operation_id":"op-1","tenant_id":"north"}'
    )

    assert read_message(other).payload_hash == read_message(message("north")).payload_hash


def test_different_payloads_of_one_operation_get_different_references() -> None:
    first, other = read_message(message("north")), read_message(message("north", payload={"version": 2}))

    assert first.payload_ref != other.payload_ref


def test_a_message_may_name_a_payload_that_is_stored_already() -> None:
    found = read_message(message("north", payload=..., payload_ref="orders/7", payload_sha256="ab" * 32))

    assert (found.payload_ref, found.payload_hash, found.body) == ("orders/7", b"\xab" * 32, None)


def test_a_sender_with_one_tenant_and_one_job_type_may_leave_them_out() -> None:
    found = read_message(message("", tenant_id=..., job_type=...), tenants=["north"], job_types=[JOB])

    assert (found.tenant_id, found.job_type) == ("north", JOB)


def test_a_sender_cannot_name_another_tenant_or_job_type() -> None:
    assert reason_of(message("south"), tenants=["north"]) == "other_tenant"
    assert reason_of(message("north", job_type="other.job"), job_types=[JOB, "third.job"]) == "other_job_type"
    assert reason_of(message("north", job_type=...), job_types=[JOB, "third.job"]) == "other_job_type"


def test_a_rejected_message_never_reaches_another_tenants_inbox() -> None:
    limits, shared, free = (
        read(message("south"), tenants=["north"]),
        read(message("south"), tenants=["north", "west"]),
        read(message("south", operation_id=""), tenants=["north", "south"]),
    )

    assert [message_read.tenant_id for message_read in (limits, shared, free)] == ["north", None, "south"]


@pytest.mark.parametrize(
    ("body", "reason"),
    [
        (b"", "json"),
        (b"\xff\xfe", "utf8"),
        (b"\xef\xbb\xbf{}", "no_byte_order_mark"),
        (b"null", "object"),
        (b'["tenant_id"]', "object"),
        (b'"text"', "object"),
        (b"{}", "tenant_id"),
        (message("north")[:-1], "json"),
        (message(""), "tenant_id"),
        (message("n" * 101), "tenant_id"),
        (message("north", tenant_id=7), "tenant_id"),
        (message("north", tenant_id=None), "tenant_id"),
        (message("north", operation_id=...), "operation_id"),
        (message("north", operation_id=""), "operation_id"),
        (message("north", operation_id="a\x00b"), "operation_id"),
        (message("north", operation_id="x" * 10_000), "operation_id"),
        (message("north", operation_id={"$ne": ""}), "operation_id"),
        (message("north", operation_id="\ud800"), "operation_id"),
        (
            b'{"tenant_id":"north","operation_id":"a","operation_id":"b","job_type":"test.job","payload":{}}',
            "unique_keys",
        ),
        (b"[" * 100_000, "depth"),
        (b'{"a":' * 100_000, "depth"),
        (b" " * (LIMIT_BYTES + 1), "too_large"),
    ],
    ids=lambda value: str(value)[:60],
)
def test_a_message_without_a_certain_identity_is_refused(body: bytes, reason: str) -> None:
    assert reason_of(body) == reason


@pytest.mark.parametrize(
    ("body", "reason", "fault"),
    [
        (message("north", payload=...), "payload_missing", "/payload exists"),
        (message("north", payload_ref="a"), "schema_invalid", "/payload oneOf"),
        (message("north", payload=..., payload_ref="a"), "schema_invalid", "/payload_sha256 hexadecimal"),
        (message("north", payload=..., payload_ref="", payload_sha256="ab" * 32), "schema_invalid", "/payload_ref reference"),
        (message("north", payload=..., payload_ref="a", payload_sha256="AB" * 32), "schema_invalid", "/payload_sha256 hexadecimal"),
        (message("north", avialable_at="2026-12-24"), "schema_invalid", "/* additionalProperties"),
        (message("north", available_at="2026-12-24T18:00:00"), "schema_invalid", "/available_at date-time"),
        (message("north", available_at=1766595600), "schema_invalid", "/available_at date-time"),
        (message("north", available_at="9999-01-01T00:00:00Z"), "schema_invalid", "/available_at date-time"),
        (message("north", job_type=...), "unknown_job_type", "/job_type name"),
        (message("north", job_type="x" * 101), "unknown_job_type", "/job_type name"),
        (message("north", job_type=["test.job"]), "unknown_job_type", "/job_type name"),
        (message("north", payload={"amount": 2**53}), "unparseable", "/payload canonical"),
        (message("north", payload={"a": "\ud800"}), "unparseable", "whole_surrogate_pairs"),
        (message("north").replace(b"250", b"1e999"), "unparseable", "finite_numbers"),
        (message("north").replace(b"250", b"NaN"), "unparseable", "finite_numbers"),
        (message("north").replace(b"250", b"0.10000000000000000555111512312578270211815834045410156250011"), "unparseable", "exact_numbers"),
        (message("north").replace(b'"amount": 250', b'"amount": 250, "amount": 1'), "unparseable", "unique_keys"),
        (message("north").replace(b"250", b"[" * 80 + b"]" * 80), "unparseable", "depth"),
    ],
    ids=lambda value: str(value)[:60],
)  # fmt: skip
def test_a_message_with_an_identity_and_a_fault_is_quarantined_with_every_byte(
    body: bytes, reason: str, fault: str
) -> None:
    found = read_message(body)

    assert (found.tenant_id, found.operation_id) == ("north", "op-1")
    assert (found.reason, found.fault) == (QuarantineReason(reason), fault)
    assert found.body == body
    assert found.payload_hash == hashlib.sha256(body).digest()


@given(st.binary(max_size=200))
def test_no_bytes_break_the_reader(body: bytes) -> None:
    assert isinstance(read(body), Message | Unidentified)


JSON = st.recursive(
    st.none() | st.booleans() | st.integers() | st.floats() | st.text(max_size=8),
    lambda inner: st.lists(inner, max_size=3) | st.dictionaries(st.text(max_size=8), inner, max_size=3),
    max_leaves=8,
)


@given(
    st.fixed_dictionaries(
        {},
        optional={
            key: JSON | st.just("north")
            for key in ("tenant_id", "operation_id", "job_type", "payload", "payload_ref", "available_at", "x")
        },
    )
)
def test_any_json_object_can_be_read_and_keeps_its_identity(members: dict[str, Any]) -> None:
    found = read(json.dumps(members).encode())

    if isinstance(found, Message):
        assert (found.tenant_id, found.operation_id) == (members["tenant_id"], members["operation_id"])
        assert found.body is None or hashlib.sha256(found.body).digest() == found.payload_hash


def test_the_text_form_of_a_message_shows_no_identifier() -> None:
    assert "north" not in repr(read_message(message("north")))
    assert "op-1" not in repr(read_message(message("north")))

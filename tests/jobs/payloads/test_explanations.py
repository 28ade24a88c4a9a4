"""The sentences with which pages and commands explain why an input was not understood."""

import hashlib

import pytest

from fencewatch.workitems.jobs.payloads import NotUnderstood, check
from fencewatch.workitems.jobs.payloads.explanations import broken_rule, quarantined_because
from fencewatch.workitems.protocol.writes import fault_of
from fencewatch.workitems.states import QuarantineReason


@pytest.mark.parametrize(
    ("reason", "fault", "says"),
    [
        ("hash_mismatch", "sha256", "Payload differs from the enqueued one"),
        ("payload_missing", "exists", "Payload missing"),
        ("unknown_version", "/version known", "Unsupported version"),
        ("unknown_version", "/version known 7", "Unsupported version 7"),
        ("unparseable", "unique_keys", "Payload has the same key twice"),
        ("unparseable", "", "Payload cannot be read"),
        ("schema_invalid", "/amount type integer", "/amount must be an integer"),
        ("schema_invalid", "/amount type", "/amount has the wrong type"),
        ("schema_invalid", "/first name type string", "/first name must be a string"),
        ("schema_invalid", "/my type type string", "/my type must be a string"),
        ("schema_invalid", "/amount minimum 1", "/amount must be 1 or more"),
        ("schema_invalid", '/line required "item type"', "/line/item type is missing"),
        ("schema_invalid", "/lines uniqueItems true", "/lines has the same element twice"),
        ("schema_invalid", "/ required", "Payload lacks a required key"),
        ("schema_invalid", "/amount customRule", "/amount breaks the rule customRule"),
        ("schema_invalid", "", "Payload breaks its schema"),
        ("handler_refused", "/text too_long", "Handler refused /text: too_long"),
        ("handler_refused", "too_long", "Handler refused the payload: too_long"),
        ("", "", "No reason on record"),
    ],
)
def test_a_reason_with_its_place_and_rule_becomes_one_sentence(reason: str, fault: str, says: str) -> None:
    assert quarantined_because(reason, fault) == says


def test_every_reason_has_a_sentence() -> None:
    for reason in QuarantineReason:
        assert "_" not in quarantined_because(reason)


def test_a_broken_rule_of_the_schema_names_the_expected_value() -> None:
    assert broken_rule("/amount", "minimum", "1") == "/amount must be 1 or more"
    assert broken_rule("/", "required", '"account"') == "/account is missing"
    assert broken_rule("/kind", "enum", '["a", "b"]') == '/kind must be "a" or "b"'


def test_a_wrong_type_names_the_expected_one() -> None:
    schemas = {1: {"properties": {"amount": {"type": "integer"}}}}
    body = b'{"version": 1, "amount": "three"}'
    found = check(body=body, payload_hash=hashlib.sha256(body).digest(), schemas=schemas)
    assert isinstance(found, NotUnderstood)
    assert quarantined_because(found.reason, fault_of(found.detail)) == "/amount must be an integer"

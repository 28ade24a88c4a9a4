"""A payload is understood completely or quarantined. The reason never contains a value of the payload."""

import hashlib
import itertools
import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencewatch.workitems.errors import BadItem
from fencewatch.workitems.jobs.payloads import (
    LIMIT_BYTES,
    LIMIT_FAULTS,
    Fault,
    NotUnderstood,
    canonical,
    check,
    faults,
    masked,
    parse,
)
from fencewatch.workitems.states import QuarantineReason
from tests.factories.jobs import BODY, SCHEMA


def checked(body: bytes | None, schemas: Any = SCHEMA) -> Any:
    return check(body=body, payload_hash=hashlib.sha256(body or b"").digest(), schemas=schemas)


def test_a_good_payload_is_parsed() -> None:
    assert checked(BODY) == {"version": 1, "amount": 250}


def test_brackets_in_strings_do_not_count_as_nesting() -> None:
    body = json.dumps({"version": 1, "text": "[" * 500 + '\\" {'}).encode()

    assert checked(body, {1: {}})["text"].startswith("[")


@pytest.mark.parametrize(
    ("body", "rule"),
    [
        (BODY[:-1], "json"),
        (b"", "json"),
        (b"\xef\xbb\xbf" + BODY, "no_byte_order_mark"),
        (BODY.decode().encode("utf-16"), "utf8"),
        (b'{"version": 1, "amount": 250, "amount": 1}', "unique_keys"),
        (b'{"version": 1, "nested": {"a": 1, "\\u0061": 2}}', "unique_keys"),
        (b'{"version": 1, "amount": NaN}', "finite_numbers"),
        (b'{"version": 1, "amount": -Infinity}', "finite_numbers"),
        (b'{"version": 1, "amount": 1e999}', "finite_numbers"),
        (b'{"version": 1, "amount": ' + b"9" * 5_000 + b"}", "json"),
        (b'{"version": 1, "amount": ' + b"[" * 100_000 + b"]" * 100_000 + b"}", "depth"),
        (b'{"version": 1, "amount": ' + b'{"a":' * 65 + b"1" + b"}" * 65 + b"}", "depth"),
        (b'{"version": 1, "name": "\\ud800"}', "whole_surrogate_pairs"),
        (b'{"version": 1, "name": "' + b"x" * LIMIT_BYTES + b'"}', "size"),
        (b"[1]", "object"),
        (BODY + b"{}", "json"),
    ],
)
def test_invalid_json_is_unparseable(body: bytes, rule: str) -> None:
    assert checked(body) == NotUnderstood(QuarantineReason.UNPARSEABLE, {"rule": rule})


def test_a_missing_payload_has_its_own_reason() -> None:
    assert checked(None).reason == QuarantineReason.PAYLOAD_MISSING


def test_valid_bytes_with_another_hash_are_a_mismatch() -> None:
    fault = check(body=BODY + b" ", payload_hash=hashlib.sha256(BODY).digest(), schemas=SCHEMA)

    assert isinstance(fault, NotUnderstood)
    assert fault.reason == QuarantineReason.HASH_MISMATCH


@pytest.mark.parametrize("version", [2, "1", 1.5, True, None, [1]])
def test_an_unknown_version_is_quarantined(version: Any) -> None:
    fault = checked(json.dumps({"version": version, "amount": 1}).encode())

    found = {"found": 2} if version == 2 else {}
    assert fault.reason == QuarantineReason.UNKNOWN_VERSION
    assert fault.detail == {"path": "/version", "rule": "known", "known": [1], **found}


def test_a_large_version_may_be_data_and_is_not_recorded() -> None:
    fault = checked(b'{"version": 4111111111111111, "amount": 1}')

    assert "41111111" not in repr(fault)


def test_a_payload_without_a_version_has_an_unknown_version() -> None:
    assert checked(b'{"amount": 1}').reason == QuarantineReason.UNKNOWN_VERSION


def test_a_broken_schema_rule_is_named_by_path_and_rule() -> None:
    fault = checked(b'{"version": 1, "amount": "4000 secret"}')

    assert fault == NotUnderstood(
        QuarantineReason.SCHEMA_INVALID, {"path": "/amount", "rule": "type", "wanted": "integer", "version": 1}
    )


def test_a_key_that_the_schema_does_not_name_is_not_shown() -> None:
    schema = {1: {"properties": {"people": {"additionalProperties": {"type": "integer"}}}}}

    fault = checked(b'{"version": 1, "people": {"ann@example.org": "x"}}', schema)

    assert fault.detail == {"path": "/people/*", "rule": "type", "wanted": "integer", "version": 1}


@pytest.mark.parametrize(
    ("elements", "is_unique"),
    [
        ([1, 1.0], False),
        ([{"a": 1, "b": [2]}, {"b": [2.0], "a": 1}], False),
        (["x", None, {}, "x"], False),
        ([1, True, 0, False, "1", "true", None, "null", [], {}, [1], [True], 1e300, 10**300], True),
    ],
)
def test_elements_are_compared_by_the_rules_of_json(elements: list[Any], is_unique: bool) -> None:
    body = json.dumps({"version": 1, "list": elements}).encode()

    assert isinstance(checked(body, {1: {"properties": {"list": {"uniqueItems": True}}}}), dict) == is_unique


@pytest.mark.timeout(20, func_only=True)
def test_a_hostile_payload_does_not_take_long() -> None:
    assert checked(b'"\\' * (LIMIT_BYTES // 2)).reason == QuarantineReason.UNPARSEABLE


# ---------------------------------------------------------------------------------------------------------------------
# Numbers
# ---------------------------------------------------------------------------------------------------------------------
@pytest.mark.parametrize("number", [2**53 + 1, 2**63, 2**64, -(2**64) - 1, 10**400])
def test_a_whole_number_is_read_exactly_and_only_the_schema_limits_it(number: int) -> None:
    body = b'{"version": 1, "amount": %d}' % number
    bounded = {1: {"properties": {"amount": {"type": "integer", "maximum": 2**53, "minimum": -(2**53)}}}}

    assert checked(body, {1: {}})["amount"] == number
    assert checked(body, bounded).reason == QuarantineReason.SCHEMA_INVALID


@pytest.mark.parametrize(
    "text",
    [
        *["0.1", "0.10", "1E2", "-0.0", "0e99999999999", "6.02214076e23", "0.10000000000000001", "1.0e-7", "5e-324"],
        *["0.1000000000000000055511151231257827", "1.7976931348623157e308", "1." + "0" * 5_000],
    ],
)
def test_a_number_that_a_double_can_hold_is_read(text: str) -> None:
    assert checked(b'{"version": 1, "n": %s}' % text.encode(), {1: {}})["n"] == float(text)


@pytest.mark.parametrize(
    "text",
    [
        *["9007199254740993.0", "12345678901234567.89", "1.00000000000000000001", "1e-999", "0." + "0" * 400 + "1"],
        *["0.3333333333333333333333333333", "-9007199254740993e0"],
    ],
)
def test_a_number_that_a_double_would_round_is_refused(text: str) -> None:
    fault = checked(b'{"version": 1, "n": %s}' % text.encode(), {1: {}})

    assert fault == NotUnderstood(QuarantineReason.UNPARSEABLE, {"rule": "exact_numbers"})


# ---------------------------------------------------------------------------------------------------------------------
# Faults
# ---------------------------------------------------------------------------------------------------------------------
ORDER: dict[str, Any] = {
    "type": "object",
    "properties": {
        "version": {"const": 1},
        "cents": {"type": "integer", "minimum": 1},
        "a/b~c": {"type": "string", "maxLength": 3},
        "lines": {"type": "array", "items": {"type": "integer"}},
        "people": {"additionalProperties": {"type": "integer"}},
    },
    "required": ["version", "cents", "secret's own name"],
}


def test_each_fault_has_path_rule_and_expectation_but_no_value() -> None:
    value = {"version": 1, "cents": -77_001, "a/b~c": "hidden text", "people": {"ann@example.org": "hidden"}}

    assert faults(value, ORDER) == (
        Fault(path="/", rule="required", detail='"secret\'s own name"'),
        Fault(path="/a~1b~0c", rule="maxLength", detail="3"),
        Fault(path="/cents", rule="minimum", detail="1"),
        Fault(path="/people/*", rule="type", detail='"integer"'),
    )
    assert faults({"version": 1, "cents": 5, "secret's own name": 1}, ORDER) == ()


def test_of_many_faults_always_the_same_twenty_are_shown() -> None:
    value = {"version": 1, "cents": 5, "secret's own name": 1, "lines": ["hidden"] * 300}
    found = faults(value, ORDER)

    assert len(found) == LIMIT_FAULTS
    assert list(found) == sorted(found)
    assert found == faults(dict(reversed(value.items())), ORDER)
    detail = checked(json.dumps(value).encode(), {1: ORDER}).detail
    assert detail == {"path": "/lines/299", "rule": "type", "wanted": "integer", "version": 1, "more": 299}


@pytest.mark.timeout(20, func_only=True)
def test_a_payload_that_is_wrong_everywhere_does_not_take_long() -> None:
    body = json.dumps({"version": 1, "lines": ["x"] * 200_000}).encode()

    assert checked(body, {1: ORDER}).detail["more"] == 999


NESTED_SCHEMA: dict[str, Any] = {"items": {"$ref": "#/$defs/n"}}
for _ in range(8):
    NESTED_SCHEMA = {"allOf": [NESTED_SCHEMA]}
DEEP_VALUE = json.loads("[" * 62 + "1" + "]" * 62)


@pytest.mark.parametrize(
    ("schema", "value"),
    [
        ({"properties": {"n": {"multipleOf": 0.01}}}, 10**400),
        ({"$defs": {"n": NESTED_SCHEMA}, "properties": {"n": {"$ref": "#/$defs/n"}}}, DEEP_VALUE),
    ],
)
def test_a_payload_at_which_the_validator_fails_is_quarantined(schema: dict[str, Any], value: Any) -> None:
    found = checked(json.dumps({"version": 1, "n": value}).encode(), {1: schema})

    assert found.detail == {"path": "/", "rule": "checkable", "version": 1}


def test_a_schema_that_forbids_a_member_names_its_rule() -> None:
    assert checked(BODY, {1: {"properties": {"amount": False}}}).detail["rule"] == "false"


def test_a_recorded_path_shows_only_positions_and_declared_keys() -> None:
    value = {"lines": [{"cents": 1, "4711": 2}], "4711": {"x": 1}}

    assert masked("/lines/0/cents", value, ORDER) == "/lines/0/cents"
    assert masked("/lines/0/4711", value, ORDER) == "/lines/0/*"
    assert masked("/4711/0", value, ORDER) == "/*/*"
    assert masked("/a~1b~0c", {}, ORDER) == "/a~1b~0c"
    assert masked("ann@example.org", value, ORDER) == "/*"
    assert masked("", value, ORDER) == "/"


# ---------------------------------------------------------------------------------------------------------------------
# Canonical bodies
# ---------------------------------------------------------------------------------------------------------------------
def test_equal_values_have_the_same_canonical_body() -> None:
    """The example of RFC 8785, section 3.2.4."""
    value = json.loads(
        r"""{"numbers": [333333333.33333329, 1E30, 4.50, 2e-3, 0.000000000000000000000000001],
        "string": "\u20ac$\u000F\u000aA'\u0042\u0022\u005c\\\"\/", "literals": [null, true, false]}"""
    )
    assert canonical(value) == (
        b'{"literals":[null,true,false],"numbers":[333333333.3333333,1e+30,4.5,0.002,1e-27],'
        b'"string":"\xe2\x82\xac$\\u000f\\nA\'B\\"\\\\\\\\\\"/"}'
    )
    assert canonical({"a": 1, "b": 2}) == canonical({"b": 2, "a": 1.0})


@pytest.mark.parametrize(
    ("value", "why"),
    [
        (2**53, "whole number"),
        (-(10**5_000), "whole number"),
        (2.0**53, "whole number"),
        (-123456789012345678.0, "whole number"),
        (float("nan"), "NaN"),
        (float("-inf"), "NaN"),
        ("\ud800", "surrogate"),
        ({"\udfff": 1}, "surrogate"),
        ({1: 1}, "not text"),
        ({None: 1}, "not text"),
        (b"bytes", "cannot represent"),
        ({"set"}, "cannot represent"),
        ("x" * LIMIT_BYTES, "1,048,601 bytes"),
    ],
    ids=itertools.count(),
)
def test_a_producer_cannot_enqueue_a_value_without_a_canonical_body(value: Any, why: str) -> None:
    with pytest.raises(BadItem, match=why):
        canonical({"version": 1, "member": value})


@pytest.mark.parametrize("depth", [64, 5_000])
def test_a_producer_cannot_enqueue_a_value_that_is_nested_too_deeply(depth: int) -> None:
    value: Any = 1
    for _ in range(depth):
        value = [value]

    with pytest.raises(BadItem, match="deeper than 64"):
        canonical({"member": value})


JSON = st.recursive(
    st.none()
    | st.booleans()
    | st.integers(-(2**53) + 1, 2**53 - 1)
    | st.floats(allow_nan=False, allow_infinity=False).filter(lambda number: not 2**53 <= abs(number) < 1e21)
    | st.text(),
    lambda inner: st.lists(inner, max_size=5) | st.dictionaries(st.text(), inner, max_size=5),
    max_leaves=20,
)


@given(JSON)
def test_a_canonical_body_is_read_back_as_the_same_value_and_has_one_form(value: Any) -> None:
    body = canonical(value)

    assert parse(body) == value
    assert canonical(parse(body)) == body

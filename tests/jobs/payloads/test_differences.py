"""A comparison names each difference from the nearest schema, and no value or undeclared key."""

from typing import Any

import pytest

from fencewatch.workitems.jobs.payloads.arguments import schema_of
from fencewatch.workitems.jobs.payloads.differences import LIMIT, compare, compare_with
from tests.factories.jobs import SCHEMA

SECRET = "jane@example.org"
# In the form that pydantic 2 writes: models under $defs, optional fields as anyOf, a tagged union as oneOf.
ORDER = {
    "$defs": {
        "Address": {"type": "object", "properties": {"post_code": {"type": "string", "maxLength": 5}}, "required": ["post_code"]},
        "Line": {"type": "object", "properties": {"cents": {"type": "integer", "exclusiveMinimum": 0}}, "required": ["cents"], "additionalProperties": False},
        "Card": {"type": "object", "properties": {"kind": {"const": "card", "type": "string"}, "last4": {"type": "string"}, "brand": {"type": "string"}}, "required": ["kind", "last4", "brand"]},
        "Bank": {"type": "object", "properties": {"kind": {"const": "bank", "type": "string"}}, "required": ["kind"]},
    },
    "type": "object",
    "properties": {
        "version": {"const": 1, "type": "integer"},
        "address": {"anyOf": [{"$ref": "#/$defs/Address"}, {"type": "null"}], "default": None},
        "lines": {"type": "array", "items": {"$ref": "#/$defs/Line"}},
        "pay": {"oneOf": [{"$ref": "#/$defs/Card"}, {"$ref": "#/$defs/Bank"}], "discriminator": {"propertyName": "kind"}},
        "limits": {"type": "object", "additionalProperties": {"type": "integer"}},
    },
}  # fmt: skip


def found(value: dict[str, Any], schemas: Any) -> list[tuple[Any, ...]]:
    comparison = compare(value, schemas)
    assert SECRET not in repr(comparison)
    return [(one.path, one.rule, one.wanted, one.found, one.times) for one in comparison.differences]


@pytest.mark.parametrize(
    ("members", "differences"),
    [
        ({"address": None, "lines": [{"cents": 1}]}, []),
        ({"address": SECRET}, [("/address", "type", '["object", "null"]', "string", 1)]),
        ({"address": {}}, [("/address/post_code", "required", '"string"', "", 1)]),
        ({"address": {"postCode": SECRET}}, [("/address/post_code", "required", '"string"', "spelt differently", 1)]),
        ({"address": {"post_code": SECRET}}, [("/address/post_code", "maxLength", "5", "16 characters", 1)]),
        ({"lines": [{"cents": "1"}, {"cents": 1}, {"cents": "2"}]}, [("/lines[]/cents", "type", '"integer"', "string", 2)]),
        ({"lines": [{"cents": 0}]}, [("/lines[]/cents", "exclusiveMinimum", "0", "", 1)]),
        ({"lines": [{"cents": 1, "brand": None}]}, [("/lines[]/brand", "additionalProperties", "", "null", 1)]),
        ({"lines": [{"cents": 1, SECRET: 1}]}, [("/lines[]/*", "additionalProperties", "", "integer under a key of 16 characters", 1)]),
        ({"limits": {SECRET: "x"}}, [("/limits/*", "type", '"integer"', "string", 1)]),
        ({"pay": {"kind": SECRET}}, [("/pay/kind", "enum", '["card", "bank"]', "", 1)]),
        ({"pay": {"kind": "card"}}, [("/pay/brand", "required", '"string"', "", 1), ("/pay/last4", "required", '"string"', "", 1)]),
    ],
)  # fmt: skip
def test_a_difference_is_found_behind_references_and_alternatives(members: Any, differences: Any) -> None:
    assert found({"version": 1, **members}, {1: ORDER}) == differences


@pytest.mark.parametrize(
    ("version", "shown"),
    [({"version": 7}, "7"), ({"version": SECRET}, "string"), ({"version": 10**9}, "integer"), ({}, "missing")],
)
def test_an_unsupported_version_is_the_only_difference_if_the_rest_fits(version: Any, shown: str) -> None:
    assert found({**version, "amount": 5}, SCHEMA) == [("/version", "known", "[1]", shown, 1)]


def test_the_nearest_schema_has_the_fewest_differences_and_then_the_closest_number() -> None:
    schemas = {**SCHEMA, 2: {"required": ["cents", "currency"]}, 3: {"required": ["cents", "currency"]}}
    assert compare({"version": 7, "amount": 5}, schemas).nearest == 1
    assert compare({"version": 7, "cents": 5}, schemas).nearest == 3
    mislabelled = compare({"version": 2, "amount": 5}, schemas)
    assert (mislabelled.nearest, mislabelled.fits) == (2, 1)


def test_the_schema_of_a_signature_shows_missing_and_extra_arguments() -> None:
    def refund(work: Any, invoice_id: int, note: str = "") -> None: ...

    assert found({"version": 1, "invoiceId": 4}, {1: schema_of(refund, "refund")}) == [
        ("/*", "additionalProperties", "", "integer under a key of 9 characters", 1),
        ("/invoice_id", "required", "", "spelt differently", 1),
    ]


def test_a_key_that_matches_a_pattern_is_not_extra() -> None:
    schema = {"patternProperties": {"^x-": True}, "additionalProperties": False}
    (extra,) = compare_with({"x-a": 1, "other": 2}, schema).differences
    assert (extra.path, extra.times) == ("/*", 1)


def test_a_comparison_is_bounded() -> None:
    comparison = compare({"version": 1}, {1: {"required": [f"key{number}" for number in range(100)]}})
    assert (len(comparison.differences), comparison.is_cut) == (LIMIT, True)
    assert len(found({"version": 1, "amount": 1, **{f"k{n}": n for n in range(20_000)}}, SCHEMA)) == 1

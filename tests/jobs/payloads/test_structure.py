"""A preview shows the structure of a payload and none of its values."""

import json
from typing import Any

import pytest
from hypothesis import given
from hypothesis import strategies as st

from fencewatch.workitems.jobs.payloads import LIMIT_BYTES
from fencewatch.workitems.jobs.payloads.structure import DEPTH, NODES, encoding_of, preview, structure
from fencewatch.workitems.states import QuarantineReason
from tests.factories.jobs import BODY, SCHEMA

SECRET = "zebra-4711"


def nodes(node: Any) -> int:
    return 1 + sum(nodes(child.get("value", child)) for child in [*node.get("members", ()), *node.get("elements", ())])


def depth(node: Any) -> int:
    inner = [child.get("value", child) for child in [*node.get("members", ()), *node.get("elements", ())]]
    return 1 + max(map(depth, inner), default=0)


def test_a_structure_has_declared_keys_types_and_lengths() -> None:
    value = {"version": 1, "amount": -1250, SECRET: {"amount": 1.25}, "list": ["a", None, True, [], 5]}

    assert structure(value, SCHEMA[1]) == {
        "type": "object",
        "count": 4,
        "members": [
            {"key": "version", "declared": True, "value": {"type": "integer", "digits": 1}},
            {"key": "amount", "declared": True, "value": {"type": "integer", "digits": 4}},
            {
                "key": "undeclared key of 10 characters",
                "declared": False,
                "value": {
                    "type": "object",
                    "count": 1,
                    "members": [{"key": "amount", "declared": True, "value": {"type": "number", "digits": 3}}],
                },
            },
            {
                "key": "undeclared key of 4 characters",
                "declared": False,
                "value": {
                    "type": "array",
                    "count": 5,
                    "elements": [{"type": "string", "length": 1}, {"type": "null"}, {"type": "boolean"}],
                    "cut": "2 of 5 not shown: too many",
                },
            },
        ],
    }


def test_a_structure_is_limited_and_says_what_was_cut() -> None:
    deep: Any = 1
    for _ in range(60):
        deep = {"a": deep}
    assert depth(structure(deep, {})) == DEPTH
    assert "1 of 1 not shown: too deep" in json.dumps(structure(deep, {}))
    wide = {str(number): {str(inner): 1 for inner in range(80)} for number in range(80)}
    assert nodes(structure(wide, {})) <= NODES
    assert structure(wide, {})["cut"].endswith("of 80 not shown: too many")


@pytest.mark.parametrize(
    ("body", "reason", "rule", "region", "encoding"),
    [
        (BODY, None, "", None, "utf-8"),
        (None, "payload_missing", "exists", None, ""),
        (b"", "unparseable", "json", None, "utf-8"),
        (BODY[:-1], "unparseable", "json", (0, len(BODY) - 2), "utf-8"),
        (b" " * 200 + b"'zebra'", "unparseable", "json", (192, 206), "utf-8"),
        ('{"version": 1, "zebra": "\u00e4"}'.encode("latin-1"), "unparseable", "utf8", (0, 27), "a single-byte encoding, such as latin-1"),
        (BODY.decode().encode("utf-16-le"), "schema", "json", None, "utf-16"),
        (BODY.decode().encode("utf-16"), "unparseable", "utf8", (0, 59), "utf-16"),
        (BODY.decode().encode("utf-32"), "unparseable", "utf8", (0, 63), "utf-32"),
        (b"\xef\xbb\xbf" + BODY, "unparseable", "no_byte_order_mark", (0, len(BODY) + 2), "utf-8 with a byte order mark"),
        (b"\x89PNG\x00\x01\x02\xff" * 20, "unparseable", "utf8", (0, 63), "binary"),
        (b'["zebra"]', "unparseable", "object", None, "utf-8"),
        (b'{"version": 9, "zebra": 1}', "unknown_version", "known", None, "utf-8"),
        (b'{"version": 1, "amount": 0, "zebra": 1}', "schema_invalid", "additionalProperties", None, "utf-8"),
    ],
)  # fmt: skip
def test_a_preview_shows_where_and_why_a_payload_is_invalid(
    body: bytes | None, reason: str | None, rule: str, region: tuple[int, int] | None, encoding: str
) -> None:
    shown = preview(body, SCHEMA)

    if reason == "schema":  # UTF-16 without a mark is valid UTF-8 with many NULs, but no JSON
        reason, region = "unparseable", (0, len(body or b"") - 1)
    assert (shown.reason, shown.rule, shown.region, shown.encoding) == (reason, rule, region, encoding)
    assert shown.size == len(body or b"")
    assert "zebra" not in repr(shown)


def test_a_preview_lists_every_fault_and_the_structure_of_what_parses() -> None:
    shown = preview(b'{"version": 1, "amount": 0, "zebra": 1}', SCHEMA)

    assert [(fault.path, fault.rule) for fault in shown.faults] == [
        ("/", "additionalProperties"),
        ("/amount", "minimum"),
    ]
    assert shown.structure is not None
    assert shown.structure["count"] == 3
    assert shown.version == 1


def test_an_unknown_version_shows_the_keys_that_any_version_declares() -> None:
    shown = preview(b'{"version": 9, "amount": 1, "cents": 1, "zebra": 1}', {**SCHEMA, 2: {"required": ["cents"]}})

    assert shown.structure is not None
    keys = [member["key"] for member in shown.structure["members"]]
    assert keys == ["version", "amount", "cents", "undeclared key of 5 characters"]


@pytest.mark.parametrize(
    ("body", "is_cut_off"),
    [(b'{"a": [1, 2', True), (b'{"a": "x', True), (b'{"a": {}, ', True), (b'{"a": 1,}', False), (b"", False), (b"a{", False)],
)  # fmt: skip
def test_a_preview_tells_a_payload_that_was_cut_off_from_other_invalid_json(body: bytes, is_cut_off: bool) -> None:
    assert preview(body, SCHEMA).ends_early is is_cut_off


def test_of_a_payload_that_is_too_large_only_the_size_is_shown() -> None:
    shown = preview(b'{"version": 1}'.ljust(LIMIT_BYTES + 1), SCHEMA)

    assert (shown.reason, shown.rule, shown.is_cut) == (QuarantineReason.UNPARSEABLE, "size", True)
    assert shown.structure is None


TEXTS = st.text(st.sampled_from("qxzQXZ\u00e9\u4e2d"), min_size=9)  # letters that occur in no word of a preview
VALUE = st.recursive(
    TEXTS | st.integers(10**12, 10**15) | st.floats(1e12, 1e15),
    lambda inner: st.lists(inner, max_size=4) | st.dictionaries(TEXTS, inner, max_size=4),
)


def posted_fields(value: Any) -> list[str]:
    if isinstance(value, dict):
        return [*value, *(text for inner in value.values() for text in posted_fields(inner))]
    if isinstance(value, list):
        return [text for inner in value for text in posted_fields(inner)]
    return [str(value)]


@given(VALUE)
def test_no_value_and_no_undeclared_key_is_ever_in_a_preview(value: Any) -> None:
    body = json.dumps({"version": 1, "amount": value}, ensure_ascii=False).encode()
    for shown in (preview(body, SCHEMA), preview(body[:-1], SCHEMA), preview(body, {})):
        text = repr(shown) + json.dumps(shown.structure)
        assert not [secret for secret in posted_fields(value) if secret in text]


@given(st.binary(max_size=200))
def test_any_bytes_have_a_preview(body: bytes) -> None:
    assert preview(body, SCHEMA).size == len(body)
    assert encoding_of(body)

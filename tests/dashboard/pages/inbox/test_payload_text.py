"""The payload editor's initial text, and the diff of two payloads."""

import hashlib
import json

import pytest

from fencewatch.dashboard.pages.inbox.payload_changes import changes
from fencewatch.dashboard.pages.inbox.payload_text import Original, original_of
from fencewatch.dashboard.services.reveals import Part


def opened(body: bytes, *, enqueued: bytes | None = None) -> Original:
    found = Part(value=body)
    return original_of(found, payload_hash=hashlib.sha256(enqueued or body).hexdigest())


@pytest.mark.parametrize(
    ("body", "text", "note"),
    [
        (rb'{"a":[1.50,{}],"b":"x,\"{"}', '{\n  "a": [\n    1.50,\n    {}\n  ],\n  "b": "x,\\"{"\n}', ""),
        (b'{"a": 1,\r\n"b": 2}', '{"a": 1,\n"b": 2}', ""),
        (b'{"a": 1, "b', '{"a": 1, "b', ""),
        (b'{"a": "M\xfcller\x00"}', r'{"a": "M\xfcller\x00"}', "not text"),
        (b"\xef\xbb\xbf{}", "{}", "byte order mark"),
        ("{}".encode("utf-16"), "{}", "UTF-16"),
        (b"", "", "empty"),
        (bytes(range(256)), None, "binary"),
        (b"\x00\x00\x00\x01\xff\xff\xff\xff\xff", None, "binary"),
        pytest.param(b" " * 100_001, None, "100,001 bytes", id="huge"),
    ],
)
def test_a_payload_becomes_text_or_a_note_says_why_not(body: bytes, text: str | None, note: str) -> None:
    original = opened(body)
    assert (original.text, note in original.note, bool(original.note)) == (text, True, bool(note))


def test_a_payload_that_was_altered_in_its_store_is_marked() -> None:
    assert "hash differs" in opened(b"{}", enqueued=b"[]").note


def test_an_original_counts_only_for_its_own_item() -> None:
    signed = opened(b"{}").signed("one")
    assert (Original.read(signed, "one").text, Original.read(signed, "other").text) == ("{}", None)


@pytest.mark.parametrize(
    ("old", "new", "found"),
    [
        ('{"a": 1, "b": 2}', '{"b":2,\n"a":1}', []),
        ('{"a": 1, "b/c": 2}', '{"a": true, "d": null}', [("/a", "1", "true"), ("/b~1c", "2", ""), ("/d", "", "null")]),
        ('[1, {"a": 1}, 3]', '[0, 1, {"a": 2}]', [("/0", "", "0"), ("/2/a", "1", "2"), ("/2", "3", "")]),
        ('{"a": "x\u200b"}', '{"a": "x"}', [("/a", r'"x\u200b"', '"x"')]),
        ('{"a": NaN,\n"b": 1', '{"a": 0,\n"b": 1}', [("line 1, column 7", "NaN", "0"), ("line 2, column 7", "", "}")]),
        (json.dumps([*range(5_000)]), json.dumps([7, *range(1, 4_999), 7]), [("/0", "0", "7"), ("/4999", "4999", "7")]),
        (f'"{"x" * 900}a"', f'"{"x" * 900}b"', [("Payload", f'…{"x" * 20}a"', f'…{"x" * 20}b"')]),
    ],
    ids=["layout", "keys", "elements", "invisible", "not JSON", "long array", "long text"],
)
def test_each_difference_is_named_with_its_place(old: str, new: str, found: list[tuple[str, str, str]]) -> None:
    assert [(one.where, one.before, one.after) for one in changes(old, new)] == found

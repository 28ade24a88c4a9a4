"""JSON that is refused is told by line and column, and without its content."""

import pytest

from fencewatch.workitems.jobs.payloads import Unparseable, parse
from fencewatch.workitems.jobs.payloads.json_errors import Place, first_fault, why_unparseable
from fencewatch.workitems.jobs.payloads.structure import preview


@pytest.mark.parametrize("end", [b"\n", b"\r\n", b"\r"])
@pytest.mark.parametrize(
    ("rest", "words", "column"),
    [
        (b'"b": secret}', "is not valid JSON", 13),
        (b'"b" 1}', "is not valid JSON", 12),
        (b'"b": ' + b"1" * 5_000 + b"}", "is not valid JSON", 13),
        (b'"b": "\xff"}', "is not UTF-8 text", 14),
        (b'"b": NaN}', "has a number that JSON does not allow", 13),
        (b'"b": [1.5, -1e999]}', "has a number that JSON does not allow", 19),
        (b'"b": 0.12345678901234567890123}', "has a number with too many digits", 13),
        (b'"b": ["\\n", "\\ud800"]}', "has an incomplete character", 20),
        (b'"b": {"a": "a"}, "\\u0061" : 2}', "has the same key twice", 25),
        (b'"b": ' + b"[" * 70, "has too many levels", 76),
    ],
    ids=lambda value: str(value)[:20],
)
def test_each_broken_rule_has_its_place(rest: bytes, words: str, column: int, end: bytes) -> None:
    body = b'{"a": "NaN [ \\" {",' + end + '"é":1, '.encode() + rest
    with pytest.raises(Unparseable) as refused:
        parse(body)
    assert why_unparseable(body, refused.value) == f"Payload {words} at line 2, column {column}"
    assert preview(body, {}).place == Place(2, column)


def test_valid_json_has_no_fault_and_nothing_has_it_at_the_beginning() -> None:
    assert first_fault(b'{"a": 1}') is None
    assert first_fault(b"") == Place(1, 1)

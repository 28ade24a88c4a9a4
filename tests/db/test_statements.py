"""The forms in which workers send their statements and arrays."""

from typing import Any

import pytest

from fencewatch.workitems.db.statements import array_text, fetch_value, shortened

pytestmark = pytest.mark.usefixtures("database")


@pytest.mark.parametrize(
    ("kind", "values"),
    [
        ("text", []),
        ("text", [""]),
        ("text", ["north", "", " south ", "NULL", "{a,b}", "'", "%s", "\n", "é😀"]),
        ("text", ['a","b']),
        ("text", ['a","b', "c"]),
        ("text", ['"', '"']),
        ("text", ["a\\", "b"]),
        ("text", ['\\"', None, "null"]),
        ("bigint", [1, -2, 2**63 - 1]),
        ("bigint", [1, None]),
        ("float8", [0.1, 1e-7, 3.0]),
        ("boolean", [True, False]),
    ],
)
def test_postgresql_reads_the_same_values(kind: str, values: list[Any]) -> None:
    assert fetch_value(f"SELECT %s::{kind}[]", [array_text(values)], using="worker") == values


def test_a_shortened_statement_keeps_its_first_line_and_its_strings() -> None:
    statement = "-- Join them.\n-- That's all.\nSELECT 'a  -- b'   -- the worker's\n       || 'it''s  c'\n"
    assert shortened(statement) == "-- Join them.\nSELECT 'a  -- b' || 'it''s  c'"

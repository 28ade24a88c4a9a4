"""CSV output that is safe from formula injection in spreadsheets."""

import csv
import io
import re
from collections.abc import Iterable, Sequence
from typing import Any

# Matches text that a spreadsheet would run as a formula. Spreadsheets skip leading whitespace and invisible characters,
# and may read a full-width sign as its ASCII form.
_FORMULA = re.compile(r"[\t\r]|[\s\x00-\x20\u200b-\u200f\u2060\ufeff]*[=+\-@\uff1d\uff0b\uff0d\uff20]")


def csv_lines(rows: Iterable[Sequence[Any]]) -> str:
    """Format rows as CSV. Every cell is quoted, and a cell that looks like a formula is prefixed with an apostrophe."""
    text = io.StringIO(newline="")
    writer = csv.writer(text, quoting=csv.QUOTE_ALL, lineterminator="\r\n")
    writer.writerows([_without_formula(cell) for cell in row] for row in rows)
    return text.getvalue()


def _without_formula(value: Any) -> str:
    text = "" if value is None else str(value)
    return f"'{text}" if _FORMULA.match(text) else text

"""Comma-separated values for spreadsheets, which run some texts as formulas."""

import csv
import io
import re
from collections.abc import Iterable, Sequence
from typing import Any

# What a spreadsheet would run as a formula. It skips white space and invisible characters, and it may read a full-width
# sign as the plain one.
_FORMULA = re.compile(r"[\t\r]|[\s\x00-\x20\u200b-\u200f\u2060\ufeff]*[=+\-@\uff1d\uff0b\uff0d\uff20]")


def csv_lines(rows: Iterable[Sequence[Any]]) -> str:
    """Lines of comma-separated values. Every cell is quoted, and a spreadsheet runs none of them as a formula."""
    text = io.StringIO(newline="")
    writer = csv.writer(text, quoting=csv.QUOTE_ALL, lineterminator="\r\n")
    writer.writerows([_without_formula(cell) for cell in row] for row in rows)
    return text.getvalue()


def _without_formula(value: Any) -> str:
    text = "" if value is None else str(value)
    return f"'{text}" if _FORMULA.match(text) else text

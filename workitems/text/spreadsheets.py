"""CSV output that is safe from formula injection in spreadsheets, and cells that stay text there."""

import csv
import io
import re
from collections.abc import Iterable, Sequence
from typing import Any

# Matches text that a spreadsheet would run as a formula. Spreadsheets skip leading whitespace and invisible characters,
# and may read a full-width sign as its ASCII form.
_FORMULA = re.compile(r"[\t\r]|[\s\x00-\x20\u200b-\u200f\u2060\ufeff]*[=+\-@\uff1d\uff0b\uff0d\uff20]")
_WORDS = re.compile(r"[^\W\d_]+")
# The letters that a number, a time or a date can hold, in English and other common languages of spreadsheets.
_PART_OF_VALUE = re.compile(
    r"e|t|z|[ap]m?|eur|usd|gbp|chf|kr|r"
    r"|(?:jan|ene|gen|f[eé][bv]|m[aä]r|mrz|a[pbv]r|ma[iyg]|mei|ju[nli]|giu|lug|aug|ago|aoû|se[pt]|o[ck]t|ott|out|nov"
    r"|d[eéi][cz])\w{0,7}",
    re.IGNORECASE,
)
_CONSTANT = re.compile(r"\s*(?:#.*|true|false|wahr|falsch|vrai|faux|verdadero|falso)\s*", re.IGNORECASE)
_UUID = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}", re.IGNORECASE)


def csv_lines(rows: Iterable[Sequence[Any]]) -> str:
    """Format rows as CSV. Every cell is quoted, and a cell that looks like a formula is prefixed with an apostrophe."""
    text = io.StringIO(newline="")
    writer = csv.writer(text, quoting=csv.QUOTE_ALL, lineterminator="\r\n")
    writer.writerows([_without_formula(cell) for cell in row] for row in rows)
    return text.getvalue()


def as_text(text: str) -> str:
    """Prefix an apostrophe to a CSV cell that a spreadsheet would turn into a formula, number, date or truth value.

    A text that begins with an apostrophe gets one too, so removing one leading apostrophe always gives the text back.
    """
    is_value = (
        any(character.isdigit() for character in text)
        and all(_PART_OF_VALUE.fullmatch(word) for word in _WORDS.findall(text))
        and not _UUID.fullmatch(text)
    )
    return f"'{text}" if is_value or text.startswith("'") or _FORMULA.match(text) or _CONSTANT.fullmatch(text) else text


def _without_formula(value: Any) -> str:
    text = "" if value is None else str(value)
    return f"'{text}" if _FORMULA.match(text) else text

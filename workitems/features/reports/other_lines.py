"""Heuristics that tell titles, totals and notes from payments, by comparing a line with its table's typical rows.

A doubtful line always counts as a payment. Skipping a real one would make it look unpaid, and it could be sent again.
"""

import re
from collections import Counter
from collections.abc import Sequence

from fencewatch.workitems.features.reports.cells import (
    BALANCE,
    COMMENT,
    NOTE,
    TOTAL,
    Kind,
    kind_of,
    may_name_a_total,
    says,
)

_DIGIT = re.compile(r"\d")
_IBAN = re.compile(r"[A-Z]{2}\d\d[A-Z\d]{11,30}")
_LONG_KEY = re.compile(r"[0-9A-Fa-f-]{32}")
_UNIT = re.compile(r"\D{1,3}|[(\[]\D{1,20}[)\]]|[YMDhmsHS./: -]{6,24}")
_MARK = re.compile(r".{0,3}|\d+ \w+")  # a currency, a sign for debit, "5 payments"
_INSTEAD = {  # the cell kinds accepted in a column of each typical kind
    "date": ("date",),
    "amount": ("amount", "number"),
    "number": ("amount", "number", "key"),
    "key": ("key", "number", "text"),
    "text": ("text", "key"),
}


class TableProfile:
    """The typical content (date, amount, id…) of each column of a report, used to tell payments from other lines.

    `kinds` has one entry per column, which is "" for a mostly empty one.
    """

    def __init__(self, rows: Sequence[Sequence[str]], width: int) -> None:
        maximum = sorted(sum(map(bool, fields)) for fields in rows)[-1:]
        full = [fields for fields in rows if 2 * sum(map(bool, fields)) > maximum[0]]
        self.rows = ([fields for fields in full if not _is_labelled(fields)] or full)[:50]
        self.kinds: list[Kind] = []
        for column in range(width):
            found = Counter(kind_of(fields[column]) if column < len(fields) else "" for fields in self.rows)
            empty = found.pop("", 0)
            self.kinds.append(found.most_common(1)[0][0] if found.total() >= max(empty, 1) else "")
        self.filled = [column for column, kind in enumerate(self.kinds) if kind]
        self.values = [column for column in self.filled if self.kinds[column] != "text"]
        self.probe = ([each for each in self.values if self.kinds[each] in ("date", "key")] or self.values or [0])[0]
        self._last = max((each for each in self.values if self.kinds[each] != "key"), default=None)
        self._keys = [column for column in self.filled if self.kinds[column] == "key"][:3]

    def fits(self, fields: Sequence[str]) -> bool:
        """Return whether a line with an unusual number of fields still has dates and amounts in the right columns."""
        pairs = [(usual, kind_of(text)) for usual, text in zip(self.kinds, fields, strict=False) if text]
        return 2 * len(pairs) > max(len(self.filled), 2) and all(
            kind in _INSTEAD.get(usual, (kind,)) for usual, kind in pairs
        )

    def is_title(self, fields: Sequence[str], *, is_in_table: bool = False) -> bool:
        """Return whether a report line is a title. Set `is_in_table` if the line belongs to a second table."""
        texts = list(filter(None, fields))
        kinds = list(map(kind_of, texts))
        if self._is_alike(fields) and not (texts[0].endswith(":") or self.total(fields)):
            return False
        if COMMENT.match(texts[0]) or NOTE.match(texts[0]) or any(text.endswith(":") for text in texts):
            return True
        if kinds[0] == "key" and not _IBAN.fullmatch(texts[0]):
            return len(texts) == 1 and self.kinds[0] != "key" and not _LONG_KEY.search(texts[0])
        if "key" not in kinds and any(says(TOTAL, text) for text in texts):
            return True
        if len(texts) < 4 and _IBAN.search(" ".join(texts)):
            return True
        if len(texts) > 2 and (
            kinds[0] == "date" or ("key" in kinds and is_in_table) or any(map(_LONG_KEY.search, texts))
        ):
            return False
        return len({"date", "amount", "key"} & {*kinds}) < 2

    def total(self, fields: Sequence[str]) -> str:
        """Return "a total" or "a balance" if this report line states a sum or a balance, else an empty string."""
        cells = self._cells(fields)
        if self._has_key(cells):
            return ""
        missing = {self.kinds[column] for column in self.filled if column >= len(fields) or not fields[column]}
        words = [(usual, text) for usual, kind, text in cells if kind == "text" and not _MARK.fullmatch(text)]
        label = next(((usual, text) for usual, kind, text in cells if kind == "text" and says(TOTAL, text)), None)
        if label is None:
            kinds = {kind for _, kind, _ in cells} - {"text"}
            return "a total" if not words and kinds == {"amount"} and {"date", "key"} <= missing else ""
        is_balance = says(BALANCE, label[1])
        # A payee may be called Total, but no payment has that word as its date or lacks every other description.
        has_date = any(kind == "date" for _, kind, _ in cells)
        is_bare = missing and words in ([], [label]) and (is_balance or label[0] == "key" or not has_date)
        if is_bare or label[0] in ("date", "amount") or (label[0] in ("key", "number") and "date" in missing):
            return "a balance" if is_balance else "a total"
        return ""

    def is_note(self, fields: Sequence[str], *, is_short: bool) -> bool:
        """Return whether a line below the header is a comment or footer. `is_short` means it has too few fields."""
        cells = self._cells(fields)
        usual, kind, first = cells[0]
        if self._is_alike(fields) or self._has_key(cells[1:]):
            return False
        if COMMENT.match(first) or (first.startswith("#") and kind == "text"):
            return is_short or len(cells) < len(self.filled) or len(self.kinds) == 1
        if kind != "text" or _LONG_KEY.search(first) or any(kind == "amount" for _, kind, _ in cells):
            return False
        is_misplaced = usual in ("date", "amount", "number") or (usual == "key" and " " in first)
        if NOTE.match(first) or first.endswith(":"):
            return is_misplaced or (len(cells) <= 2 and len(cells) < len(self.filled))
        has_only_words = all(kind == "text" for _, kind, _ in cells)
        if is_short and has_only_words and len(first.split()) > 3:
            return True
        if not (fields[0] and self.values and len(cells) < len(self.filled)):
            return False
        if len(cells) == 1:  # prose, or the name of a group
            return " " in first or (is_misplaced and len(fields) > 1)
        return len(cells) == 2 and usual == "date" and bool(fields[1]) and cells[1][0] != "key" and len(self.filled) > 3

    def may_be_a_sum(self, fields: Sequence[str]) -> bool:
        """Return whether a report line is unlike the payment rows, so it may belong to a separate table of totals."""
        in_place = {kind for usual, kind, _ in self._cells(fields) if kind == usual != "text"}
        return not self._is_alike(fields) and "key" not in in_place and not ("date" in in_place and len(in_place) > 1)

    def has_units(self, fields: Sequence[str]) -> bool:
        """Return whether a line only states column units, such as `EUR` under an amount or `(UTC)` under a date."""
        cells = self._cells(fields)
        return all(_UNIT.fullmatch(text) for _, _, text in cells) and any(
            usual in ("date", "amount", "number") for usual, _, _ in cells
        )

    def has_key(self, fields: Sequence[str]) -> bool:
        """Return whether a line has an identifier in one of the columns that usually hold identifiers."""
        return "key" in [kind_of(fields[column]) for column in self._keys if column < len(fields)]

    def is_plain(self, fields: list[str]) -> bool:
        """Return True if cheap checks show that a report line with one field per column is certainly a data row."""
        if self.has_key(fields):
            return True
        is_filled = len(fields) - fields.count("") >= min(3, len(self.filled))
        return (
            is_filled and (not self.values or bool(_DIGIT.search(fields[self.probe]))) and not may_name_a_total(fields)
        )

    def ends_in_place(self, fields: Sequence[str]) -> bool:
        """Return whether a line's last date or amount is in its usual column, so that no field has shifted."""
        return self._last is not None and kind_of(fields[self._last]) == self.kinds[self._last]

    def _cells(self, fields: Sequence[str]) -> list[tuple[Kind, Kind, str]]:
        """Return (the column's usual kind of content, this cell's kind, its text) for each non-empty cell of a line."""
        usual = dict(enumerate(self.kinds))
        return [(usual.get(column, ""), kind_of(text), text) for column, text in enumerate(fields) if text]

    def _has_key(self, cells: Sequence[tuple[Kind, Kind, str]]) -> bool:
        return any(kind == "key" and (usual == "key" or _LONG_KEY.search(text)) for usual, kind, text in cells)

    def _is_alike(self, fields: Sequence[str]) -> bool:
        """Return whether a line has a date, amount, number or id in every column where the table's rows usually do."""
        return bool(self.values) and all(
            column < len(fields) and kind_of(fields[column]) == self.kinds[column] for column in self.values
        )


def _is_labelled(fields: Sequence[str]) -> bool:
    return any(says(TOTAL, text) for text in fields) or bool(COMMENT.match(fields[0]) or NOTE.match(fields[0]))

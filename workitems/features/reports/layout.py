"""Separation of a sheet's or text file's lines into headings, data rows and other lines.

No line is dropped silently: each non-empty one becomes a row, is recorded as skipped, or raises BadFile.
"""

import re
from collections import Counter
from collections.abc import Iterator, Sequence
from itertools import chain, islice
from operator import itemgetter
from unicodedata import normalize

from fencewatch.workitems.features.reports import record_types
from fencewatch.workitems.features.reports.cells import COMMENT, NOTE, is_usual_heading, kind_of
from fencewatch.workitems.features.reports.headings import (
    FIRST_LINES,
    header_score,
    is_summary,
    names_of,
    no_headings,
    place_in,
)
from fencewatch.workitems.features.reports.other_lines import TableProfile
from fencewatch.workitems.features.reports.parts import Parts
from fencewatch.workitems.features.reports.table import (
    MAX_COLUMNS,
    BadFile,
    Notes,
    Row,
    Table,
    cut_off,
    misfit,
    too_wide,
)
from fencewatch.workitems.text.invisible import visible

MAX_DOUBTFUL_CELLS = 300_000  # limit for lines that need the slow classification
_SIGNS = frozenset("#/=*`")  # characters that start a comment
_DIGIT = re.compile(r"\d")
_DIGITS = re.compile(r"\d+")


def table_of(
    rows: Iterator[Row],
    *,
    format: str,  # noqa: A002 - as in Table
    encoding: str = "",
    separator: str = "",
    may_be_cut: bool = False,
) -> Table:
    """Find the header and data rows among a report's stripped, non-empty lines. Raise BadFile if there is no table.

    Pass `separator` for a CSV file: there, a line with too many or too few fields may have shifted columns.
    `may_be_cut` means that the file does not end with a line break, so its last line may be truncated.
    """
    lines, notes = rows, Notes()
    first = list(islice(lines, FIRST_LINES))
    if not first:
        raise BadFile("The file is empty. Download it again from the provider.")
    if record_types.are_in(first):
        headings = record_types.headings_in(first)
        rows = record_types.rows_of(first, lines, notes, may_be_cut=may_be_cut)
    else:
        place = place_in(first)
        layout = _Layout(first, place, notes, is_text=bool(separator))
        headings, rows = layout.headings, layout.rows_of(chain(first[place + 1 :], lines), may_be_cut=may_be_cut)
    headings = [" ".join(normalize("NFC", visible(heading)).split()) for heading in headings]
    return Table(format=format, headings=headings, rows=rows, notes=notes, encoding=encoding, separator=separator)


def tidied(number: int, fields: list[str]) -> list[str]:
    """Strip a line's fields and drop those beyond `MAX_COLUMNS`. Raise BadFile if a dropped field is not empty."""
    if len(fields) > MAX_COLUMNS and "".join(fields[MAX_COLUMNS:]).strip():
        raise too_wide(number)
    return [*map(str.strip, fields[:MAX_COLUMNS])]


class _Layout:
    """The column layout of a provider report, inferred from its first lines and used to pick out its data rows."""

    def __init__(self, first: Sequence[Row], place: int, notes: Notes, *, is_text: bool) -> None:
        self._notes, self._parts, self._is_text = notes, Parts(), is_text
        self._headings_at, names = first[place]
        below = [fields for _, fields in first[place + 1 :] if fields != names]
        whole = TableProfile(below, max(map(len, [names, *below])))
        # A column without a heading counts if most rows fill it. In a text file, the header row must have a field for
        # it.
        named = [column for column, name in enumerate(names) if visible(name)] or [0]
        columns = named + [column for column in whole.filled if column < len(names) or not is_text]
        if 2 * len(named) < len(whole.filled):
            raise no_headings(next(number for number, fields in first[place:] if fields in whole.rows))
        self._start, self._end = min(columns), max(columns) + 1
        self.headings = self._padded(names[self._start : self._end])
        self._names = names_of(names)
        self._usual = TableProfile([fields[self._start :] or [""] for fields in below], len(self.headings))
        lengths = Counter(len(fields) for fields in whole.rows if len(fields) >= self._end)
        self._length = lengths.most_common(1)[0][0] if lengths else len(names)  # with trailing separators
        self._fields_of_headings = len(names) if is_text else MAX_COLUMNS
        self._titles: set[str] = set()
        # Prefixes of repeated lines.
        self._beginnings = set() if self._usual.values else {name[:4] for name in self._names}
        self._doubtful_cells = 0
        self._is_in_summary = self._is_in_table = False  # true below a second header row
        for number, fields in first[:place]:
            self._skip_title(number, fields)
        self._is_in_summary = False

    def rows_of(self, lines: Iterator[Row], *, may_be_cut: bool) -> Iterator[Row]:
        """Yield the data rows among the lines below the header row. Raise BadFile for a line that does not fit."""
        start, end, length, usual = self._start, self._end, self._length, self._usual
        # Fast path: most lines fill the usual columns and have a digit where a total's label would be.
        probe = start + usual.probe
        needed = itemgetter(probe, probe, *(start + column for column in usual.filled))
        has_digit, is_trimmed = _DIGIT.search, start > 0 or length > end
        count = last_row = number = 0
        follows_row = False
        fields: list[str] = []
        for line in lines:
            number, fields = line
            is_plain = len(fields) == length and all(needed(fields)) and has_digit(fields[probe])
            if is_plain and not is_trimmed and not self._is_in_summary:
                yield line
            elif row := self._plain_row(fields, is_plain=bool(is_plain)):
                yield number, row
            elif why := self._why_no_row(number, fields):
                self._skip(number, fields, why)
                follows_row = last_row == number - 1
                continue
            else:
                yield number, self._row(number, fields)
            count += 1
            last_row = number
        self._notes.partial = self._parts.sentence(count, last_row)
        if may_be_cut and number:
            self._check_last(number, fields, is_row=last_row == number, follows_row=follows_row)

    def _plain_row(self, fields: list[str], *, is_plain: bool) -> list[str] | None:
        """Return a line's cells if cheap checks show that it is a data row, or None if it needs a closer look."""
        start, end, length, usual = self._start, self._end, len(fields), self._usual
        if self._is_in_summary or (length > end and any(fields[end:])) or (start and any(fields[:start])):
            return None
        row = (fields if length >= end else fields + [""] * (end - length))[start:end]
        if is_plain:
            return row
        if self._is_text and length not in (self._length, end) and not usual.ends_in_place(row):
            return None
        first = row[0].casefold()
        is_known = first[:1] in _SIGNS or first[:4] in self._beginnings
        return row if not is_known and usual.is_plain(row) else None

    def _skip_title(self, number: int, fields: list[str]) -> None:
        own = fields if any(fields[: self._start]) else fields[self._start :]
        is_title = self._usual.is_title(own, is_in_table=self._is_in_table)
        if not is_title and not (self._is_in_summary and self._usual.may_be_a_sum(own)):
            raise BadFile(
                f"Line {number:,} looks like a payment, but it is above the headings in line {self._headings_at:,}."
                " Send each table as a file of its own, or remove this line if it is no payment."
            )
        if header_score(fields) > 1:
            self._is_in_summary = is_summary(fields)
            self._is_in_table = self._is_in_table or header_score(fields) > 3
        self._titles.add(_label(fields))
        if kind_of(own[0]) == "text":
            self._beginnings.add(own[0].casefold()[:4])
        self._skip(number, fields, "a title")

    def _why_no_row(self, number: int, fields: list[str]) -> str:
        """Return why a line is skipped, such as "a total", or an empty string for a data row. May raise BadFile."""
        self._doubtful_cells += max(4, len(fields) - fields.count(""), len(fields) // 4)
        if self._doubtful_cells > MAX_DOUBTFUL_CELLS:
            raise BadFile(f"Up to line {number:,}, too many lines are totals, notes or unlike the first rows.")
        own = fields if any(fields[: self._start]) else fields[self._start :]
        if not self._is_text:
            own = self._padded(own)
        if self._usual.has_key(own) and _label(fields) not in self._titles and not COMMENT.match(own[0]):
            self._is_in_summary = False
            return ""
        if names_of(fields) == self._names:
            self._is_in_summary = False
            return "the headings again"
        is_repeated = _label(fields) in self._titles and self._usual.is_title(own) and self._usual.values
        if is_repeated and sum(map(bool, fields)) < len(self._usual.filled):
            return "a title"
        if self._are_other_headings(fields):
            self._is_in_summary = is_summary(fields)
            if self._is_in_summary:
                return "the headings of totals"
            raise BadFile(
                f"Line {number:,} has other headings than those before. Send each table as a file of its own."
            )
        if number == self._headings_at + 1 and self._usual.has_units(own):
            return "units"
        if total := self._usual.total(own):
            return total
        if self._is_in_summary and self._usual.may_be_a_sum(own):
            return "a total"
        if self._usual.is_note(own, is_short=self._is_text and len(fields) < self._end):
            return "a comment" if COMMENT.match(own[0]) else "a note"
        self._is_in_summary = False
        return ""

    def _are_other_headings(self, fields: list[str]) -> bool:
        if sorted(names_of(fields)) == sorted(self._names):
            return True
        lacks_values = bool(self._usual.values) and not any(map(_DIGIT.search, fields))
        return lacks_values and sum(map(is_usual_heading, fields)) + is_summary(fields) > 1

    def _row(self, number: int, fields: list[str]) -> list[str]:
        own = fields[self._start : self._end]
        if any(fields[: self._start]) or (any(fields[self._end :]) and len(fields) <= self._fields_of_headings):
            raise BadFile(
                f"Line {number:,} has a text in a column without a heading. Name the column, or correct the line."
            )
        may_have_slipped = self._is_text and len(fields) not in (self._length, self._end)
        if any(fields[self._end :]) or (may_have_slipped and not self._usual.fits(own)):
            raise misfit(number, len(fields), self._end)
        return self._padded(own)

    def _check_last(self, number: int, fields: list[str], *, is_row: bool, follows_row: bool) -> None:
        """Check a file's last line for truncation. Raise BadFile if it lacks fields; warn if a field seems cut."""
        if not is_row:
            text = next(filter(None, fields))
            is_plain_note = NOTE.match(text) or COMMENT.match(text) or len(text.split()) > 3 or len(fields) >= self._end
            if follows_row and not is_plain_note and (len(fields) == 1 or not self._usual.total(fields)):
                raise cut_off(number)
        elif len(fields) < self._end:
            raise cut_off(number)
        elif len(fields) == self._end and self._is_shortened(fields):
            self._notes.partial = f"The file seems to be cut off within its last line, line {number:,}."

    def _is_shortened(self, fields: list[str]) -> bool:
        text, own = fields[-1], fields[self._start :]
        others = {self._padded(row)[len(own) - 1] for row in self._usual.rows if row != own}
        if not others or text in others or "" in others or self._usual.kinds[-1] in ("amount", "number"):
            return False
        lengths = {len(other) for other in others}
        is_fixed = len(others) > 2 and len(lengths) == 1 and len(text) < min(lengths) > 9
        return is_fixed or any(
            other.startswith(text) and kind_of(other) == "text" and other.isalpha() for other in others
        )

    def _padded(self, fields: Sequence[str]) -> list[str]:
        return [*fields, *[""] * (self._end - self._start - len(fields))]

    def _skip(self, number: int, fields: list[str], why: str) -> None:
        self._notes.skip(number, why)
        self._parts.note(number, fields)


def _label(fields: Sequence[str]) -> str:
    """Return a fingerprint of a report's title line that ignores numbers, to recognise the title on later pages."""
    first = next(filter(None, fields))
    return f"{sum(map(bool, fields))} {_DIGITS.sub('0', first)}" if kind_of(first) == "text" else "\0".join(fields)

"""A parser for the list of operation ids to erase, as users paste it or export it from shells and spreadsheets.

An id may contain any character, so a quotation mark or comma may be either syntax or part of the id. Each line
therefore yields several candidate forms, the literal one first, and the database uses the first that exists.
"""

import csv
import io
import json
import re
from collections import Counter
from collections.abc import Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import chain, islice
from typing import IO

from fencewatch.workitems.errors import BadIdentifier
from fencewatch.workitems.identifiers import check_operation_id
from fencewatch.workitems.operations.search import forms_for_item
from fencewatch.workitems.text.files import BadText, encoding_of, read_text
from fencewatch.workitems.text.invisible import plain, visible, with_codes

MAX_BYTES = 5 * 1024 * 1024
MAX_LINES = 100_000
MAX_IDS = 10_000
_TOP = 20  # the leading lines that are searched for a header row
_MAX_LAYOUT = 100  # distinct layout lines, which are looked up too
_SEPARATORS = ",;\t|"

_OTHER_FILES = {
    b"PK\x03\x04": "an Excel workbook (xlsx) or another ZIP file",
    b"\xd0\xcf\x11\xe0": "an Excel workbook (xls) or a Word document",
    b"%PDF-": "a PDF",
    b"{\\rtf": "a document in RTF",
    b"\x1f\x8b": "a gzip file",
}
_MARKUP = re.compile(r"\s*+<(\?xml|!doctype|html)", re.IGNORECASE)
# The only column that is read from a table. A column named `id` may hold numbers that match other operations' ids.
_COLUMN = re.compile(r"operation[ _-]?ids?", re.IGNORECASE)
_HEADING = re.compile(r"(?i:([a-z _-]{1,30}[ _-])?(id|key|reference|operation)s?|operationids?)|[A-Za-z]{1,30}I[dD]s?")
# Layout lines: empty rows, the brackets of a JSON list, and what Excel, psql and PowerShell write around a column.
_LAYOUT = re.compile(r'[-+|,;"\[\]\s\x1a]*+|"?sep=."?[,;\t]*+|\(\d++ rows?\)|#TYPE [\w.]++')
_AS_TEXT = re.compile(r'="(.+)"|\'([-+=@\d].*)')  # how spreadsheets escape a number or formula as text
_OPENS_FIELD = re.compile(r'[,;\t]"[^"]*+$')

_ONE_A_LINE = "Write one id a line."
_NAME_THE_COLUMN = "Write one id a line, or give the column of ids the heading operation_id."
_DOUBTS = {
    r"\d([.,]\d++)?E\+\d++": "A spreadsheet has rounded it. Export the list again, with the column as text.",
    r"[\[{].*|\"[^\"]*+\"\s*+:.*": f"It looks like JSON. {_ONE_A_LINE}",
}
_DIGEST = re.compile(r"op_[A-Z2-7-]{19}|[0-9a-f]{64}")  # only a hint, since many ids are hashes
_REVEAL = "It looks like a digest. Reveal shows the operation id on the item's page."


@dataclass(frozen=True, kw_only=True, slots=True)
class Listed:
    """One line of a user's list of operation ids to erase, with each id that the line's text could mean."""

    line: int
    forms: tuple[str, ...]  # the most literal one first
    written: str
    doubt: str = ""  # why the line may have been misread
    is_layout: bool = False  # such as a heading; it counts only if an operation has this id


@dataclass(frozen=True, slots=True)
class Remark:
    """A warning about a line in a list of operation ids to erase."""

    line: int
    shown: str  # the raw id, with control and invisible characters escaped; show it only to the list's author
    says: str


@dataclass(frozen=True, slots=True)
class _Row:
    line: int
    whole: str
    cell: str = ""  # the part that is the id; empty if that is uncertain
    doubt: str = ""
    is_layout: bool = False
    is_field: bool = False  # the line is a row of a table


def read(file: IO[bytes]) -> list[Listed]:
    """Decode a file and parse its operation ids. Raises BadText or BadIdentifier."""
    data = file.read(MAX_BYTES + 1)
    if kind := next((kind for start, kind in _OTHER_FILES.items() if data.startswith(start)), ""):
        raise BadText(f"is {kind}. Save the ids as CSV or as text.")
    try:
        return ids_in(read_text(io.BytesIO(data), most_bytes=MAX_BYTES))
    except BadText:
        if len(data) > MAX_BYTES or encoding_of(data) in ("utf-8-sig", "utf-16", "utf-32"):  # it has a byte order mark
            raise
    # Assume Excel's plain CSV. If the file has another code page, its non-ASCII ids are reported as not found.
    return ids_in(data.decode("cp1252", errors="replace"))


def ids_in(text: str) -> list[Listed]:
    """Parse a text into distinct ids with their first line numbers. Raises BadIdentifier, which never quotes an id."""
    lines = text.replace("\r\n", "\n").replace("\r", "\n").removesuffix("\n").split("\n", MAX_LINES)
    if len(lines) > MAX_LINES:
        raise BadIdentifier(f"The list has more than {MAX_LINES:,} lines. Erase at most {MAX_IDS:,} ids at once.")
    if _MARKUP.match(text):
        raise BadIdentifier(f"The list is XML or HTML. {_ONE_A_LINE}")
    if len(lines) > 1 and _is_nested_json(text):
        raise BadIdentifier(f"The list is JSON with objects or inner lists. {_ONE_A_LINE}")
    distinct: dict[tuple[str, str], _Row] = {}
    for row in _rows(lines):
        distinct.setdefault((row.whole, row.cell), row)
    if (count := sum(not row.is_layout for row in distinct.values())) > MAX_IDS:
        raise BadIdentifier(f"There are {count:,} ids. Erase at most {MAX_IDS:,} at once.")
    if len(distinct) - count > _MAX_LAYOUT:
        raise BadIdentifier(f"The list has more than {_MAX_LAYOUT} kinds of headings and rules. {_ONE_A_LINE}")
    return [listed for row in distinct.values() if (listed := _listed(row)).forms]


def remarks(listed: Sequence[Listed], unknown_lines: Collection[int]) -> list[Remark]:
    """Return warnings for the lines of an erasure's id list that match no operation, or that were taken as headings."""
    unknown, found = set(unknown_lines), []
    for one in listed:
        shown = with_codes(one.written.strip(" "))
        if one.line in unknown:
            cause = _REVEAL if _DIGEST.fullmatch(plain(one.written)) else one.doubt
            found.append(Remark(one.line, shown, f"was not found. {cause}".strip()))
        elif one.is_layout and not _is_layout(one.written):
            found.append(Remark(one.line, shown, "is taken for a heading, unless an operation has this id."))
    return found


def _is_nested_json(text: str) -> bool:
    """Return True for a JSON object or nested list, which cannot be parsed line by line as a flat list can."""
    try:
        value = json.loads(text)
    except ValueError:
        return False
    except RecursionError:
        return True
    return isinstance(value, dict) or (isinstance(value, list) and any(isinstance(one, list | dict) for one in value))


def _rows(lines: list[str]) -> Iterator[_Row]:
    for top, line in enumerate(lines[:_TOP]):
        for separator in _SEPARATORS if _COLUMN.search(plain(line)) else ():
            headings = _cells(line, separator)
            named = [place for place, heading in enumerate(headings) if _COLUMN.fullmatch(plain(heading))]
            if len(named) > 1:
                raise BadIdentifier(f"Line {top + 1}: several columns have this heading. Keep one of them.")
            # The other columns may have no heading, such as one that numbers the rows.
            if named and headings[1:] and any(_has_fields(one, separator) for one in lines[top : top + 3]):
                return chain(_single(lines[:top]), _table(lines, top, separator, named[0]))
    return _single(lines)


def _single(lines: list[str]) -> Iterator[_Row]:
    """Parse a list with one operation id per line. A line with several fields gets a warning: any could be the id."""
    # If any line has several fields, a lone field next to a separator may belong to another column.
    open_quotes = [index for index, line in enumerate(lines) if line.count('"') % 2]
    if (opens := next((index for index in open_quotes[:-1] if _OPENS_FIELD.search(lines[index])), None)) is not None:
        raise BadIdentifier(f"Line {opens + 1}: a field goes on in the next line. {_NAME_THE_COLUMN}")
    between = [one for one in _SEPARATORS if any(_has_fields(line, one) for line in lines)]
    is_first = True
    for number, line in enumerate(lines, start=1):
        if _is_layout(line):
            yield _Row(number, line, is_layout=True)
            continue
        bare = line.strip(" ")
        around = next((one for one in (bare[-1], bare[0]) if one in _SEPARATORS), "")
        cell = "" if around in between else bare.strip(around) if around else line
        doubt = f"It has several fields. {_NAME_THE_COLUMN}" if any(_cells(line, one)[1:] for one in between) else ""
        yield _Row(number, line, cell, doubt, is_layout=is_first and bool(_HEADING.fullmatch(plain(cell))))
        is_first = False


def _table(lines: list[str], top: int, separator: str, column: int) -> Iterator[_Row]:
    """Parse CSV from the header row `top` on, taking ids from `column`. A quoted field may span lines."""
    is_padded = f"{separator} " in lines[top]
    reader = csv.reader(
        (f"{one}\n" for one in lines[top:]), delimiter=separator, skipinitialspace=is_padded, strict=True
    )
    rows, begins = [], top
    try:
        for cells in reader:
            rows.append((begins, len(cells), "".join(cells[column : column + 1])))
            begins = top + reader.line_num
    except csv.Error:
        raise BadIdentifier(
            f"Line {begins + 1}: a field is too long, or its quotation marks do not enclose it."
        ) from None
    widths = Counter(width for index, width, _ in rows[1:] if not _is_layout(lines[index]))
    usual = max([rows[0][1], *(width for width, times in widths.most_common(1) if times > 1)])
    for index, width, cell in rows:
        if lines[index] == lines[top] or _is_layout(lines[index]):
            yield _Row(index + 1, lines[index], is_layout=True)
        elif width > usual:  # a separator inside a field may have shifted the columns
            yield _Row(index + 1, lines[index], doubt="It has more fields than the others.")
        elif not cell.strip():
            yield _Row(index + 1, lines[index], doubt="Its column of ids is empty.")
        else:
            yield _Row(index + 1, lines[index], cell, is_field=True)


def _listed(row: _Row) -> Listed:
    written = row.cell if row.is_field else row.whole
    seen = plain(row.cell or row.whole)
    doubt = next((text for form, text in _DOUBTS.items() if re.fullmatch(form, seen)), row.doubt)
    if not row.is_layout:
        try:
            check_operation_id(row.cell.strip() or row.whole.strip())
        except BadIdentifier as error:
            raise BadIdentifier(f"Line {row.line}: {error} {doubt}".rstrip()) from None
    literal = [row.whole, row.whole.strip(" "), row.cell, row.cell.strip(), *_unquoted(visible(row.cell))]
    forms = [text for text in literal if _may_be_id(text)]
    forms += [form for text in dict.fromkeys(literal[2:]) if _may_be_id(text) for form in forms_for_item(text)]
    return Listed(
        line=row.line, forms=tuple(dict.fromkeys(forms)), written=written, doubt=doubt, is_layout=row.is_layout
    )


def _may_be_id(text: str) -> bool:
    try:
        check_operation_id(text)
    except BadIdentifier:
        return False
    return bool(text.strip())


def _unquoted(cell: str) -> Iterator[str]:
    """Yield a cell's value without CSV or JSON quoting, and without a spreadsheet's text escape."""
    if len(cell) > 2 and cell[0] == cell[-1] == '"':
        yield (inner := cell[1:-1].replace('""', '"'))
        with suppress(ValueError):
            yield json.loads(cell)
        cell = inner
    if as_text := _AS_TEXT.fullmatch(cell):
        yield as_text[1] or as_text[2]


def _cells(line: str, separator: str) -> list[str]:
    try:
        return next(csv.reader([line], delimiter=separator, skipinitialspace=True)) if separator in line else [line]
    except csv.Error:  # a field of more than 128 KiB
        return [line]


def _has_fields(line: str, separator: str) -> bool:
    if separator not in line or _is_layout(line):
        return False
    filled = filter(visible, filter(None, _cells(line, separator)))
    return any(islice(filled, 1, None))


def _is_layout(line: str) -> bool:
    return bool(_LAYOUT.fullmatch(visible(line)))

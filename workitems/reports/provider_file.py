"""A provider's CSV file, read line by line: its encoding, its separator, its headings.

Every fault names its line and the next step. Nothing is guessed about a line that does not fit.
"""

import csv
import hashlib
import re
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from io import TextIOWrapper
from itertools import batched, islice
from typing import IO

from fencewatch.workitems.reports.table import MOST_COLUMNS, MOST_LINES, BadFile, Notes, Row, Table

ENCODINGS = {"": "Recognise it", "cp1252": "Windows-1252 (Western Europe)", "cp1250": "Windows-1250 (Central Europe)"}
SEPARATORS = ",;\t|"
MOST_LINE_CHARS = 1_000_000
MOST_VALUES, MOST_VALUE_CHARS = 30, 60  # of a column that may hold a status
MOST_HEADING_CHARS = 100
SAMPLE_LINES = 3
_MARKS = ((b"\xef\xbb\xbf", "utf-8-sig"), (b"\xff\xfe", "utf-16"), (b"\xfe\xff", "utf-16"))
_OTHER_FILES = ((b"PK\x03\x04", "an Excel workbook or a ZIP file"), (b"%PDF", "a PDF"), (b"\x1f\x8b", "a gzip file"))
_DATA = re.compile(r"[-+(]?[\d.,: /-]+\)?|[0-9A-Fa-f-]{32,}")  # what no column is called
_PLAIN = re.compile(  # a word, an amount, a time
    r"[^\W\d]{0,12}"
    r"|([A-Z]{3} |\W{0,3})(\d{1,3}|\d{1,3}([,.' ]?\d{3})*[.,]\d{1,3})(\W{0,3}| [A-Z]{3})"
    r"|\d{4}-\d\d-\d\d([T ][\d:.]+ ?(Z|[-+][\d:]+)?)?"
)


@dataclass(frozen=True, kw_only=True)
class Described:
    """What is in a file. `values` of a column are None if there are too many for a status.

    In the `sample`, keys and names are shortened.
    """

    encoding: str
    separator: str
    headings: Sequence[str]
    lines: int  # without the headings
    sha256: str
    sample: Sequence[Sequence[str]]
    values: Sequence[Sequence[str] | None]
    key: int | None = None  # the column in which known keys were found
    format: str = ""  # empty: an earlier release described the file, by other rules
    first_rows: Sequence[Row] = ()  # those of the sample, unshortened
    skipped: Sequence[tuple[int, str]] = ()
    skipped_count: int = 0
    partial: str = ""

    @property
    def headings_hash(self) -> bytes:
        """Files of the same kind have the same one."""
        return hashlib.sha256("\x1f".join(self.headings).encode()).digest()


def describe(file: IO[bytes], *, encoding: str = "") -> Described:
    """Read the whole file once. `encoding`: as the person said; empty: recognise it. Raises: BadFile."""
    table = open_table(file, encoding=encoding)
    headings = table.headings
    few: list[set[str] | None] = [set() for _ in headings]

    def repeats(values: set[str] | None) -> bool:
        return values is not None and 2 * len(values) <= count

    sample: list[Row] = []
    count = 0
    for some in batched(table.rows, 2_000):
        sample += some[: SAMPLE_LINES - len(sample)]
        count += len(some)
        for column, values in enumerate(zip(*(fields for _, fields in some), strict=True)):
            few[column] = _with(few[column], values)
    if not count:
        raise BadFile("The file has headings, but no line below them. Choose a longer time at the provider.")
    return Described(
        encoding=table.encoding,
        separator=table.separator,
        headings=[heading.strip()[:MOST_HEADING_CHARS] for heading in headings],
        lines=count,
        sha256=_sha256(file),
        sample=[list(map(_shortened, fields, map(repeats, few))) for _, fields in sample],
        values=[None if values is None else sorted(values) for values in few],
        format=table.format,
        first_rows=[(number, [text[:MOST_HEADING_CHARS] for text in fields]) for number, fields in sample],
        skipped=table.notes.skipped,
        skipped_count=table.notes.skipped_count,
        partial=table.notes.partial,
    )


def open_table(file: IO[bytes], *, encoding: str = "") -> Table:
    """The file as a table, whatever its format. `encoding`: as in `describe`. Raises: BadFile."""
    encoding = encoding or _encoding(file)
    separator = _separator(file, encoding)
    rows = _records(file, encoding, separator)
    first = next(rows, None)
    if first is None:
        raise BadFile("The file is empty. Download it again from the provider.")
    _check_headings(first[1])
    return Table(format="CSV", headings=first[1], rows=rows, notes=Notes(), encoding=encoding, separator=separator)


def _records(file: IO[bytes], encoding: str, separator: str) -> Iterator[Row]:
    """Each line with its fields; the headings come first, and empty lines are left out.

    Raises: BadFile at the first line that cannot be read, or that has more or fewer fields than the headings.
    """
    reader = csv.reader(_texts(file, encoding), delimiter=separator, strict=True)
    width, count = 0, 0
    try:
        for fields in reader:
            if not fields:
                continue
            width = width or len(fields)
            if len(fields) != width:
                raise BadFile(
                    f"Line {reader.line_num:,} has {_fields(len(fields))}, but the headings have {width}. Remove totals"
                    " and notes from the file, or correct this line, then send it again."
                )
            count += 1
            if count > MOST_LINES + 1:
                raise BadFile(f"The file has more than {MOST_LINES:,} lines. Choose a shorter time at the provider.")
            yield reader.line_num, fields
    except csv.Error as error:
        raise BadFile(
            f"Line {reader.line_num:,}: {_csv_fault(error)} Download the file again, or correct this line."
        ) from None


def _shortened(text: str, repeats: bool) -> str:
    """A field for people. Whole are times, amounts, words, and short values that the column repeats."""
    text = text.strip()
    is_plain = (repeats and len(text) < 16) or (len(text) < 32 and _PLAIN.fullmatch(text))
    return text if is_plain else f"{text[:3]}…"


def _texts(file: IO[bytes], encoding: str) -> Iterator[str]:
    """The physical lines. A field in quotes may go over several of them."""
    file.seek(0)
    text = TextIOWrapper(file, encoding, newline="")
    try:
        for number, line in enumerate(iter(partial(text.readline, MOST_LINE_CHARS), ""), start=1):
            if "\0" in line:
                raise BadFile(
                    f"Line {number:,} has a NUL character, so this is not plain text. Export the file again as CSV, in"
                    " UTF-8."
                )
            if len(line) == MOST_LINE_CHARS:
                raise BadFile(f"Line {number:,} has more than {MOST_LINE_CHARS:,} characters. Is this a CSV file?")
            yield line
    except UnicodeError:
        raise _undecodable(file, encoding) from None
    finally:
        with suppress(ValueError):  # somebody else has closed the file
            text.detach()  # or else this would close it


def _undecodable(file: IO[bytes], encoding: str) -> BadFile:
    if encoding.startswith("utf-16"):
        return BadFile("The file is not whole: it ends or breaks within a character. Download it again.")
    file.seek(0)
    number = next((number for number, line in enumerate(file, start=1) if not _decodes(line, encoding)), 0)
    if encoding in ENCODINGS:
        return BadFile(f"Line {number:,} is not {ENCODINGS[encoding]} either. Export the file again, in UTF-8.")
    return BadFile(
        f"Line {number:,} is not UTF-8. Older Windows programs write Windows-1252: choose this below, then send the file"
        " again.",
        encoding="cp1252",
    )


def _decodes(line: bytes, encoding: str) -> bool:
    try:
        line.decode(encoding)
    except UnicodeError:
        return False
    return True


def _encoding(file: IO[bytes]) -> str:
    file.seek(0)
    start = file.read(4)
    for mark, name in _OTHER_FILES:
        if start.startswith(mark):
            raise BadFile(f"This is {name}. Save the report as CSV, in UTF-8, then send that file.")
    return next((encoding for mark, encoding in _MARKS if start.startswith(mark)), "utf-8")


def _separator(file: IO[bytes], encoding: str) -> str:
    """The one that splits the first lines into the most fields. Best is one that splits each of them alike."""

    def fields(separator: str) -> tuple[bool, int]:
        rows = csv.reader(islice(_texts(file, encoding), 50), delimiter=separator)
        try:
            widths = [len(row) for row in islice(rows, 10) if row]
        except csv.Error:
            return False, 0
        return len(set(widths)) == 1 and widths[0] > 1, widths[0] if widths else 0

    return max(SEPARATORS, key=fields)


def _check_headings(headings: list[str]) -> None:
    if len(headings) > MOST_COLUMNS:
        raise BadFile(f"The first line has {len(headings):,} fields. Fencewatch reads up to {MOST_COLUMNS} columns.")
    data = next((number for number, text in enumerate(headings, start=1) if _DATA.fullmatch(text.strip())), None)
    if data or not any(heading.strip() for heading in headings):
        raise BadFile(
            f"Line 1 has no headings: its field {data or 1} is {'a value' if data else 'empty'}. Remove lines above the"
            " headings, or write a line that names the columns."
        )


def _with(values: set[str] | None, more: tuple[str, ...]) -> set[str] | None:
    if values is None:
        return None
    found = values | {text.strip() for text in set(more)}
    is_few = len(found) <= MOST_VALUES and all(len(text) <= MOST_VALUE_CHARS for text in found)
    return found if is_few else None


def _csv_fault(error: csv.Error) -> str:
    text = str(error)
    if "field larger" in text:
        return f"a field has more than {csv.field_size_limit():,} characters; perhaps a quotation mark is missing."
    if "end of data" in text:
        return "a quotation mark is opened here or before, and never closed."
    return "a quotation mark is in the wrong place."


def _fields(count: int) -> str:
    return f"{count} field{'' if count == 1 else 's'}"


def _sha256(file: IO[bytes]) -> str:
    file.seek(0)
    digest = hashlib.sha256()
    for part in iter(partial(file.read, 1_000_000), b""):
        digest.update(part)
    return digest.hexdigest()

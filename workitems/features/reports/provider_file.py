"""The entry point for reading a provider report: format detection, shared size limits, and a summary of the file."""

import hashlib
import marshal
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from io import SEEK_END
from itertools import batched, chain, islice
from operator import itemgetter
from typing import IO

from fencewatch.workitems.features.reports import camt_file, csv_file, json_file, other_files, xlsx_file
from fencewatch.workitems.features.reports.cells import kind_of
from fencewatch.workitems.features.reports.charsets import encoding_in
from fencewatch.workitems.features.reports.table import (
    BATCH_ROWS,
    MAX_BYTES,
    MAX_COLUMNS,
    MAX_LINES,
    BadFile,
    Row,
    Table,
)

ENCODINGS = {
    "": "Detect automatically",
    "cp1252": "Windows-1252 (Western Europe)",
    "cp1250": "Windows-1250 (Central Europe)",
    "cp1251": "Windows-1251 (Cyrillic)",
    "mac_roman": "Mac Roman",
}
MAX_VALUES, MAX_VALUE_CHARS = 60, 60  # limits for a column that may hold a status
MAX_HEADING_CHARS = 100
SAMPLE_LINES = 5
_XML = re.compile(r"<(?:[?!]|[A-Za-z][\w:.-]*+(?:[\s/]|>(?![,;|\t])))")
_JSON = re.compile(r"\{(?!\d:)|\[\s*+[\[{\]\"]|\[\s*+-?\d++\s*+[,\]]|\[\s*+$")
_WORD = re.compile(r"[^\W\d]{0,12}|[-+(]?\d{1,3}[-)]?")
_FIGURE = re.compile(r"[-+(\u2212]?\d[\d.,'\s]{0,13}[-)]?")  # in a column headed like an amount or a time
_OF_FIGURES = re.compile(
    r"amount|gross|\bnet|fee|price|total|betrag|montant|importe?|bedrag|date|time|created|datum|_at$"
)
_OF_NUMBERS = re.compile(r"card|phone|account|iban|ref|number|(?<![a-z])id\b")


@dataclass(frozen=True, kw_only=True)
class Described:
    """A summary of a provider report's file: format, headings, and `sample` rows in which ids and names are masked.

    `values` has each column's distinct values, or None for a column with too many to be a status column.
    """

    encoding: str
    separator: str
    headings: Sequence[str]
    lines: int  # without the headings
    sha256: str
    sample: Sequence[Sequence[str]]
    values: Sequence[Sequence[str] | None]
    key: int | None = None  # the column in which known keys were found
    format: str = ""  # empty if an earlier release described the file, by other rules
    first_rows: Sequence[Row] = ()  # those of the sample, unshortened
    skipped: Sequence[tuple[int, str]] = ()
    skipped_count: int = 0
    partial: str = ""
    learned: Mapping[str, Sequence[str]] = field(default_factory=dict)  # see learned_types.py

    @property
    def is_camt(self) -> bool:
        """True for an ISO 20022 bank statement, whose columns are those of `camt_file.HEADINGS`."""
        return self.format.startswith("camt")

    @property
    def headings_hash(self) -> bytes:
        """A hash of the headings, which identifies reports of the same layout."""
        return hashlib.sha256("\x1f".join(self.headings).encode()).digest()


def describe(file: IO[bytes], *, encoding: str = "", spool: IO[bytes] | None = None) -> Described:
    """Read a provider report once and summarise it. Raise BadFile if it cannot be read.

    If `encoding` is empty, it is detected. If the file `spool` is given, the parsed rows are cached in it, and
    `spooled` reads them back.
    """
    table = open_table(file, encoding=encoding)
    headings = table.headings
    few: list[set[str] | None] = [set() for _ in headings]

    def repeats(values: set[str] | None) -> bool:
        return values is not None and 2 * len(values) <= count

    sample: list[Row] = []
    count = 0
    for some in batched(table.rows, BATCH_ROWS):
        sample += some[: SAMPLE_LINES - len(sample)]
        count += len(some)
        if spool is not None:
            data = marshal.dumps(some)
            spool.writelines((len(data).to_bytes(4), data))
        lines = [fields for _, fields in some]
        few = [None if old is None else _with(old, map(itemgetter(column), lines)) for column, old in enumerate(few)]
    if not count:
        raise BadFile("The file has headings, but no line below them. Choose a longer period at the provider.")
    return Described(
        encoding=table.encoding,
        separator=table.separator,
        headings=shown_headings(table),
        lines=count,
        sha256=_sha256(file),
        sample=[list(map(_shortened, fields, headings, map(repeats, few), strict=False)) for _, fields in sample],
        values=[None if values is None else sorted(values) for values in few],
        format=table.format,
        first_rows=[(number, [text[:MAX_HEADING_CHARS] for text in fields]) for number, fields in sample],
        skipped=table.notes.skipped,
        skipped_count=table.notes.skipped_count,
        partial=table.notes.partial,
    )


def shown_headings(table: Table) -> list[str]:
    """Return a table's headings as a `Described` has them."""
    return [heading.strip()[:MAX_HEADING_CHARS] for heading in table.headings]


def spooled(spool: IO[bytes]) -> Iterator[Row]:
    """Yield the rows that `describe` cached in the file `spool`, which is much faster than parsing the report again."""
    spool.seek(0)
    while size := int.from_bytes(spool.read(4)):
        yield from marshal.loads(spool.read(size))  # noqa: S302  # written by `describe`


def open_table(file: IO[bytes], *, encoding: str = "") -> Table:
    """Open a file as a table, detecting its format and, if not given, its encoding. May raise BadFile."""
    if file.seek(0, SEEK_END) > MAX_BYTES:
        raise BadFile(f"The file is larger than {MAX_BYTES >> 20} MB. Choose a shorter period at the provider.")
    table = _table_of(file, encoding)
    if len(table.headings) > MAX_COLUMNS:
        raise BadFile(f"The file has more than {MAX_COLUMNS} columns. Export fewer columns.")
    return replace(table, rows=_limited(table.rows))


def _table_of(file: IO[bytes], encoding: str) -> Table:
    file.seek(0)
    start = file.read(8_192)
    if start.startswith((b"PK\x03\x04", b"PK\x05\x06")):
        return xlsx_file.table_of(file, encoding)
    other_files.check_bytes(start)
    encoding = encoding or encoding_in(file)
    text = start.decode(encoding, "replace").lstrip("\ufeff \t\r\n")
    if _XML.match(text):
        return camt_file.table_of(file, encoding)
    if _JSON.match(text):
        return json_file.table_of(file, encoding)
    other_files.check_text(text)
    return csv_file.table_of(file, encoding)


def _limited(rows: Iterator[Row]) -> Iterator[Row]:
    def no_more() -> Iterator[Row]:
        if next(rows, None):
            raise BadFile(f"The file has more than {MAX_LINES:,} lines. Choose a shorter period at the provider.")
        yield from ()

    return chain(islice(rows, MAX_LINES), no_more())


def _shortened(text: str, heading: str, repeats: bool) -> str:
    """Mask a cell that may hold an id or name. Dates, amounts, plain words and short repeated values are kept."""
    text, heading = text.strip(), heading[:MAX_HEADING_CHARS].lower()
    kind, digits = kind_of(text), sum(map(str.isdigit, text))
    if _OF_FIGURES.search(heading) and not _OF_NUMBERS.search(heading):
        is_plain = kind == "amount" or bool(_FIGURE.fullmatch(text))
    else:  # 415.555.0123 is no amount
        is_plain = kind == "amount" and digits < 12 and not re.search(r"\.\d+\.\d+$", text)
    is_repeated = repeats and len(text) < 16 and digits < 7
    return text if is_plain or is_repeated or kind == "date" or _WORD.fullmatch(text) else f"{text[:3]}…"


def _with(values: set[str], more: Iterator[str]) -> set[str] | None:
    found = values | {text.strip() for text in set(more) - values}
    is_few = len(found) <= MAX_VALUES and all(len(text) <= MAX_VALUE_CHARS for text in found)
    return found if is_few else None


def _sha256(file: IO[bytes]) -> str:
    file.seek(0)
    digest = hashlib.sha256()
    for part in iter(partial(file.read, 1_000_000), b""):
        digest.update(part)
    return digest.hexdigest()

"""The CSV reader: it detects the separator, checks quoting, and strips spreadsheet text markers such as `="0012"`."""

import csv
import re
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing, suppress
from io import SEEK_END, StringIO, TextIOWrapper
from itertools import chain, islice
from typing import IO

from fencewatch.workitems.features.reports import layout
from fencewatch.workitems.features.reports.cells import is_usual_heading, kind_of
from fencewatch.workitems.features.reports.charsets import STRAY_BYTES
from fencewatch.workitems.features.reports.headings import FIRST_LINES, header_score
from fencewatch.workitems.features.reports.other_files import refusal
from fencewatch.workitems.features.reports.table import (
    MAX_COLUMNS,
    MAX_LINES_IN_ALL,
    BadFile,
    Row,
    Table,
    too_many_lines,
)

SEPARATORS = ",;\t|"
MAX_LINE_CHARS = 1_000_000
_PART_CHARS = 65_536
_NAMED_SEPARATOR = re.compile(r"\s*\"?sep=([^\w\"\r\n])", re.IGNORECASE)


def table_of(file: IO[bytes], encoding: str) -> Table:
    """Read a CSV file as a table. Raise BadFile if it cannot be read."""
    with closing(_parts(file, encoding)) as parts:
        start = next(parts, [])
    separator, width = _separator(start)
    file.seek(max(0, file.seek(0, SEEK_END) - 12))
    may_be_cut = not file.read().rstrip(b"\0\x1a ").endswith((b"\n", b"\r"))
    rows = _rows(file, encoding, separator, width)
    return layout.table_of(rows, format="CSV", encoding=encoding, separator=separator, may_be_cut=may_be_cut)


def _rows(file: IO[bytes], encoding: str, separator: str, width: int) -> Iterator[Row]:
    """Yield each non-empty record's fields, with the number of the line on which it starts."""
    done = 0
    has_ended = has_marks = has_spaces = False
    outer_space = re.compile(rf' (?:(?<=" )|[{re.escape(separator)}"\r\n]|$)')
    other_spaces = {"\t", "\u00a0", "\u3000"} - {separator}

    def parts() -> Iterator[list[str]]:
        nonlocal has_ended, has_marks, has_spaces
        waiting = seen = 0
        for part in _parts(file, encoding):
            if waiting > MAX_LINE_CHARS and done == seen:
                raise _too_long(done + 1)
            text = "".join(part)
            waiting, seen = len(text) + (waiting if done == seen else 0), done
            is_within = done < reader.line_num  # a record that began in the previous chunk
            has_marks = (has_marks and is_within) or "'" in text or ("=" in text and '="' in text)
            has_spaces = is_within or bool(outer_space.search(text)) or any(space in text for space in other_spaces)
            yield part
        has_ended = True

    # Parse leniently, since banks write "Shop "Rose" Ltd". The loop below checks for lines that this could swallow.
    reader = csv.reader(chain.from_iterable(parts()), delimiter=separator, skipinitialspace=separator != " ")
    try:
        for fields in reader:
            number, done = done + 1, reader.line_num
            if has_ended or (done > number and _has_swallowed_a_line(fields, separator, width)):
                raise BadFile(
                    f"Line {number:,}: a quotation mark is opened, and not closed in its field. Download the file"
                    " again, or correct this line."
                )
            line = fields
            if len(line) == 1 and len(inner := _unwrapped(line, separator)) >= width:
                line = list(map(_unmarked, layout.tidied(number, inner)))
            elif has_marks or has_spaces or len(line) > MAX_COLUMNS:
                line = layout.tidied(number, line)
                line = [_unmarked(text) if text[:1] in "'=" else text for text in line] if has_marks else line
            if any(line):
                yield number, line
    except csv.Error:
        raise BadFile(
            f"Line {done + 1:,}: a field has more than {csv.field_size_limit():,} characters; perhaps a quotation mark"
            " is missing. Download the file again, or correct this line."
        ) from None


def _parts(file: IO[bytes], encoding: str) -> Generator[list[str]]:
    """Yield the file's physical lines in chunks."""
    file.seek(0)
    text = TextIOWrapper(file, encoding, STRAY_BYTES if encoding.startswith("utf-8") else "strict", newline="")
    count = 0
    try:
        while part := text.read(_PART_CHARS):
            rest = text.readline(MAX_LINE_CHARS)
            # Concatenated files have one byte order mark each, and DOS ends a file with Ctrl-Z.
            part = (part + rest).replace("\ufeff", "").replace("\x1a", "")
            lines = StringIO(part, newline="").readlines()
            if "\0" in part:
                number = count + next(number for number, line in enumerate(lines, start=1) if "\0" in line)
                raise BadFile(f"Line {number:,} has a NUL character, so this is not plain text. Download it again.")
            count += len(lines)
            if len(rest) == MAX_LINE_CHARS or (lines and len(lines[-1]) > MAX_LINE_CHARS):
                raise _too_long(count)
            if count > MAX_LINES_IN_ALL:
                raise too_many_lines()
            yield lines
    except UnicodeError:
        raise _undecodable(file, encoding) from None
    finally:
        with suppress(ValueError):  # the file is already closed
            text.detach()  # otherwise the wrapper would close the file


def _separator(lines: Sequence[str]) -> tuple[str, int]:
    """Return a CSV file's separator and column count, choosing the separator that gives the likeliest header row."""
    named = _NAMED_SEPARATOR.match("".join(lines[:1]))
    separators = named[1] if named and named[1] in "".join(lines[1:]) else SEPARATORS
    ranks = {separator: _rank(lines, separator) for separator in separators}
    best = max(ranks, key=ranks.__getitem__)
    _, _, has_headings, width = ranks[best]
    if not has_headings:
        _check_is_table(lines, has_one_column=width == 1)
    return best, width


def _rank(lines: Sequence[str], separator: str) -> tuple[bool, bool, int, int]:
    rows: list[list[str]] = []
    reader = filter(any, csv.reader(lines, delimiter=separator, skipinitialspace=True))
    with suppress(csv.Error):
        rows.extend(_unwrapped(fields, separator)[: MAX_COLUMNS + 1] for fields in islice(reader, FIRST_LINES))
    rows = [[_unmarked(text).strip() for text in fields] for fields in rows]
    best = (False, False, 0, max(map(len, rows), default=0))
    for place, fields in enumerate(rows):
        if len(fields) > 1 and (found := header_score(fields)):
            is_followed = any(len(other) > 1 and abs(len(other) - len(fields)) < 2 for other in rows[place + 1 :][:5])
            best = max(best, (is_followed, any(map(is_usual_heading, fields)), found, len(fields)))
    return best


def _unwrapped(fields: list[str], separator: str) -> list[str]:
    """Split a line that was saved as one quoted cell, as spreadsheets do when they expect another separator."""
    if len(fields) == 1 and separator in fields[0]:
        with suppress(csv.Error):
            return next(csv.reader(fields, delimiter=separator, skipinitialspace=True))
    return fields


def _unmarked(text: str) -> str:
    """Strip the markers in `="0012"` and `'0012`, which stop a spreadsheet from converting text to a number."""
    if text.startswith("'"):
        return text[1:].removesuffix("'")
    return text[2:-1] if text.startswith('="') and text.endswith('"') else text


def _has_swallowed_a_line(fields: Sequence[str], separator: str, width: int) -> bool:
    """Return whether an unclosed quotation mark has made the CSV parser read a whole further line into one field."""
    for text in fields:
        lines = text.splitlines()
        if len(lines) > 1 and text.count(separator) >= width - 1:
            pieces = separator.join(lines).split(separator, 2 * MAX_COLUMNS)
            if any(kind_of(piece.strip()) in ("date", "key", "amount") for piece in pieces):
                return True
    return False


def _check_is_table(lines: Sequence[str], *, has_one_column: bool) -> None:
    """Raise BadFile if a file without a recognisable header row looks like another format, such as YAML."""
    # A single column of ids passes.
    texts = [text[:1_000] for line in lines[:FIRST_LINES] if (text := line.strip())]

    def most_have(pattern: str) -> bool:
        return 2 * sum(bool(re.search(pattern, text)) for text in texts) > len(texts)

    if most_have(r"^[\w.-]++(?:: | ?= ?[^=])"):
        raise refusal("a YAML or TOML file, or a list of settings")
    if most_have(r"\S {2,}+\S") or (has_one_column and most_have(r"^\S{200}")):
        raise refusal("a text with columns of fixed width")
    for sign in " :~^!" if has_one_column else "":
        counts = [text.count(sign) for text in texts]
        is_a_table = (
            counts and counts[0] > (sign == " ") and 2 * sum(count >= counts[0] for count in counts) > len(counts) + 1
        )
        if is_a_table or most_have(r"^(?:\S++ ++){3}"):
            raise refusal("a text whose columns have no commas, semicolons, tabs or bars between them")


def _too_long(number: int) -> BadFile:
    return BadFile(f"Line {number:,} has more than {MAX_LINE_CHARS:,} characters. Is this a CSV file?")


def _undecodable(file: IO[bytes], encoding: str) -> BadFile:
    if encoding.startswith("utf"):
        return BadFile("The file is not whole: it ends or breaks within a character. Download it again.")
    file.seek(0)
    number = 0
    try:
        file.read().decode(encoding)
    except UnicodeDecodeError as error:
        number = 1 + max(error.object.count(end, 0, error.start) for end in b"\r\n")
    name = encoding.replace("cp125", "Windows-125")
    return BadFile(f"Line {number:,} is not {name}. Choose another encoding, or export the file again in UTF-8.")

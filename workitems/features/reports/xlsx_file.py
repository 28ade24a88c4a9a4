"""The reader for xlsx provider reports. Sheets with the same headings as the main one are joined into one table."""

import marshal
import re
import shutil
import subprocess
import sys
import zipfile
import zlib
from collections import deque
from collections.abc import Generator, Iterator
from contextlib import closing, suppress
from dataclasses import replace
from functools import partial
from itertools import chain
from typing import IO, Any

from fencewatch.workitems.features.reports import layout, xlsx_cells
from fencewatch.workitems.features.reports.table import MAX_COLUMNS, MAX_LINES, BadFile, Row, Table

MAX_MEMBERS = 1_000
MAX_UNPACKED_BYTES = 256 << 20
MAX_MEMORY_BYTES = 512 << 20  # address space limit of the subprocess

_MAX_OTHER_LINES = 500  # allowance for titles and totals beyond MAX_LINES
_PART_BYTES = 1 << 20
_SAVE_AS_CSV = "Save the sheet with the payments as CSV, then send that file."
_DAMAGED = "The workbook (xlsx) is damaged or not whole. Download it again."
_OTHER_FILES = {  # identified by a ZIP member's name
    "xl/workbook.bin": "a binary Excel workbook (xlsb)",
    "content.xml": "an OpenDocument file (such as ods)",
    "word/document.xml": "a Word document (docx)",
    "ppt/presentation.xml": "a PowerPoint file (pptx)",
    "index/document.iwa": "an Apple Numbers or Pages file",
}
# Matches a formula without a cached value. An empty string result has `t="str"`, and totals are not needed.
_UNCOMPUTED = re.compile(
    rb'<c r="([A-Z]{1,3}\d{1,7})"(?: s="\d+"| t="n")*+><f>(?!SUM\(|SUBTOTAL\()[^<]*+</f>(?:<v ?/>|<v></v>)?</c>'
)


def table_of(file: IO[bytes], encoding: str) -> Table:
    """Read a workbook as a table; `encoding` is unused. Raise BadFile for a damaged workbook or another ZIP file."""
    messages = _messages(file)
    try:
        sheets: list[tuple[str, int, int]] = next(messages)
        for name, width, height in sheets:
            if height > MAX_LINES + _MAX_OTHER_LINES:
                raise BadFile(
                    f"The sheet {_quoted(name)} has more than {MAX_LINES:,} lines. Choose a shorter period at the"
                    " provider, or remove cells far below the table."
                )
            if width > MAX_COLUMNS:
                raise BadFile(
                    f"The sheet {_quoted(name)} has {width:,} columns. Fencewatch reads up to {MAX_COLUMNS}: remove"
                    " those that are not needed."
                )
        table = layout.table_of(_sheet(messages) if sheets else iter(()), format="xlsx")
    except BaseException:
        messages.close()
        raise
    return replace(table, rows=_joined(table, sheets[1:], messages))


def _sheet(messages: Iterator[Any]) -> Iterator[Row]:
    return chain.from_iterable(iter(partial(_batch, messages), []))


def _batch(messages: Iterator[Any]) -> list[Row]:
    rows: list[Row] | None = next(messages, None)
    if rows is None:  # the subprocess exited in the middle of a sheet
        raise BadFile(_DAMAGED)
    return rows


def _joined(table: Table, others: list[tuple[str, int, int]], messages: Generator[Any]) -> Iterator[Row]:
    """Yield the rows of all sheets with the same headings, numbered as if each sheet continued the previous one."""
    with closing(messages):
        last = 0
        for row in table.rows:
            last = row[0]
            yield row
        for name, width, _ in others:
            rows, before = _sheet(messages), last
            other = None
            with suppress(BadFile):  # it holds no table
                other = layout.table_of(rows, format="xlsx")
            if other and list(other.headings) == list(table.headings):
                for number, fields in other.rows:
                    last = before + number
                    yield last, fields
                for number, why in other.notes.skipped:
                    table.notes.skip(before + number, why)
                table.notes.skipped_count += other.notes.skipped_count - len(other.notes.skipped)
                table.notes.partial = table.notes.partial or other.notes.partial
                continue
            table.notes.skip(before + 1, f"the sheet {_quoted(name)}, which has other headings")
            if width > 2 or len(table.headings) <= 2 or (other and set(other.headings) & set(table.headings)):
                table.notes.partial = f"The sheet {_quoted(name)} has other headings, and was not read."
            deque(rows, maxlen=0)  # up to the next sheet
        next(messages, None)


def _quoted(name: str) -> str:
    return f"“{''.join(filter(str.isprintable, name[:31]))}”"


def _messages(file: IO[bytes]) -> Generator[Any]:
    """Parse a workbook in a subprocess; yield its sheet list, then chunks of rows. Closing the generator kills it."""
    command = [sys.executable, "-P", xlsx_cells.__file__, str(MAX_MEMORY_BYTES)]
    with _archive(file) as archive, subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE) as program:
        assert program.stdin
        assert program.stdout
        try:
            file.seek(0)
            with suppress(BrokenPipeError), program.stdin:
                shutil.copyfileobj(file, program.stdin)
            _check_members(archive)  # while the program loads them
            while size := int.from_bytes(program.stdout.read(4)):
                if len(data := program.stdout.read(size)) == size:
                    yield marshal.loads(data)  # noqa: S302  # from our own program
            code = program.wait()
        finally:
            program.kill()
    if code == xlsx_cells.UNREADABLE:
        raise BadFile(_DAMAGED)
    if code == xlsx_cells.TOO_LARGE or code < 0:
        raise BadFile(
            f"The workbook needs more than {MAX_MEMORY_BYTES >> 20} MiB of memory: it has too many cells, or one far"
            f" away from the others. {_SAVE_AS_CSV}"
        )
    if code:
        raise RuntimeError("The program that reads workbooks did not start.")


def _archive(file: IO[bytes]) -> zipfile.ZipFile:
    """Open a workbook's ZIP archive. Raise BadFile if it is damaged, has too many members or is not xlsx."""
    file.seek(0)
    if sum(part.count(b"PK\1\2") for part in iter(partial(file.read, _PART_BYTES), b"")) > MAX_MEMBERS:
        raise BadFile(f"This ZIP file or workbook has more than {MAX_MEMBERS:,} parts. {_SAVE_AS_CSV}")
    try:
        archive = zipfile.ZipFile(file)
    except zipfile.BadZipFile, NotImplementedError, ValueError, OSError:
        raise BadFile("This ZIP file or workbook (xlsx) is damaged or not whole. Download it again.") from None
    names = {name.lower().replace("\\", "/") for name in archive.namelist()}
    if "xl/workbook.xml" in names:
        return archive
    if kind := next((kind for member, kind in _OTHER_FILES.items() if member in names), ""):
        raise BadFile(f"This is {kind}. Save the report as CSV or xlsx, then send that file.")
    raise BadFile("This is a ZIP file. Unpack it, then send the report that is in it.")


def _check_members(archive: zipfile.ZipFile) -> None:
    """Decompress every member to enforce the size limit, since ZIP headers can understate the size."""
    too_large = BadFile(f"The workbook is larger than {MAX_UNPACKED_BYTES >> 20} MiB when unpacked. {_SAVE_AS_CSV}")
    if sum(member.file_size for member in archive.infolist()) > MAX_UNPACKED_BYTES:
        raise too_large
    size = 0
    try:
        for member in archive.infolist():
            if member.compress_type not in (zipfile.ZIP_STORED, zipfile.ZIP_DEFLATED):  # others decompress unbounded
                raise BadFile(_DAMAGED)
            member.file_size = sys.maxsize  # or else `zipfile` stops where the header says
            with archive.open(member) as content:
                end = b""
                while part := content.read(_PART_BYTES):
                    size += len(part)
                    if size > MAX_UNPACKED_BYTES:
                        raise too_large
                    _check_formulas(end + part)
                    end = part[-10_000:]
    except zipfile.BadZipFile, zlib.error, EOFError, RuntimeError, ValueError, OSError:
        raise BadFile(_DAMAGED) from None


def _check_formulas(xml: bytes) -> None:
    """Raise BadFile if a formula cell has no saved result, because it would wrongly be read as an empty cell."""
    if b"</f>" in xml and (cell := _UNCOMPUTED.search(xml)):
        raise BadFile(
            f"Cell {cell[1].decode()} has a formula, but no value. Open the workbook in a spreadsheet and save it, then"
            " send it again."
        )

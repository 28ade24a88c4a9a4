"""The format-independent table that every report reader returns, with the shared limits and errors."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from fencewatch.workitems.errors import FencewatchError

MAX_BYTES = 64 * 1024 * 1024
MAX_LINES = 500_000
MAX_LINES_IN_ALL = 1_100_000  # including empty ones; a spreadsheet may save all its 1,048,576 rows
MAX_SKIPPED = 50_000
MAX_COLUMNS = 200
MAX_SKIPPED_SHOWN = 20
BATCH_ROWS = 200  # larger batches would trigger the garbage collector

type Row = tuple[int, list[str]]
"""A row's line number in the file, and its fields."""


class BadFile(FencewatchError):
    """A report file cannot be read. The message names the line and the next step."""


@dataclass(kw_only=True)
class Notes:
    """Remarks collected while a report's rows are read: the skipped lines, and a warning if the export is partial."""

    skipped: list[tuple[int, str]] = field(default_factory=list)  # the first skipped lines, with reasons
    skipped_count: int = 0
    partial: str = ""  # a message if the file shows that it is only part of an export

    def skip(self, number: int, why: str) -> None:
        """Record a skipped non-empty line. `why` names its kind, such as "a total", and must not quote its text."""
        self.skipped_count += 1
        if self.skipped_count > MAX_SKIPPED:
            raise BadFile(f"The file has more than {MAX_SKIPPED:,} totals and notes. Export it without them.")
        if len(self.skipped) < MAX_SKIPPED_SHOWN:
            self.skipped.append((number, why))


@dataclass(frozen=True, kw_only=True)
class Table:
    """A report as headings and a one-shot iterator of rows of the same width. Iterating may raise BadFile."""

    format: str  # CSV, xlsx, camt.053, JSON or JSON Lines
    headings: Sequence[str]
    rows: Iterator[Row]
    notes: Notes
    encoding: str = ""
    separator: str = ""


def too_wide(number: int) -> BadFile:
    """Return the error for a line with too many columns."""
    return BadFile(f"Line {number:,} has more than {MAX_COLUMNS} columns. Export fewer columns.")


def misfit(number: int, fields: int, headings: int) -> BadFile:
    """Return the error for a line whose number of fields does not match the headings."""
    return BadFile(
        f"Line {number:,} has {fields} field{'' if fields == 1 else 's'}, but the headings have {headings}. Correct"
        " this line, or remove it if it is no payment. Then send the file again."
    )


def cut_off(number: int) -> BadFile:
    """Return the error for a file that is truncated within this line."""
    return BadFile(f"Line {number:,} is cut off, so the file is not whole. Download it again.")


def too_many_lines() -> BadFile:
    """Return the error for a file with too many lines, counting empty ones."""
    return BadFile(f"The file has more than {MAX_LINES_IN_ALL:,} lines, with empty ones. Choose a shorter period.")

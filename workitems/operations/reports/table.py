"""A provider's file of any format as a table of texts, and the limits that hold for every format."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from fencewatch.workitems.errors import FencewatchError

MAX_BYTES = 64 * 1024 * 1024
MAX_LINES = 500_000
MAX_LINES_IN_ALL = 1_100_000  # with empty ones; a spreadsheet may save all of its 1,048,576
MAX_SKIPPED = 50_000
MAX_COLUMNS = 200
MAX_SKIPPED_SHOWN = 20
BATCH_ROWS = 200  # more at a time would wake the garbage collector

type Row = tuple[int, list[str]]
"""The number by which a person finds a line in the file, and its fields."""


class BadFile(FencewatchError):
    """This file cannot be read. The message names the line and the next step."""


@dataclass(kw_only=True)
class Notes:
    """Facts about a file beside its rows. They are complete once all rows have been read."""

    skipped: list[tuple[int, str]] = field(default_factory=list)  # the first lines that are no rows, with the reason
    skipped_count: int = 0
    partial: str = ""  # a sentence, if the file itself says that it is only a part of the export

    def skip(self, number: int, why: str) -> None:
        """Note a line that is neither empty nor a row. `why` names its kind, such as "a total", and none of its text."""
        self.skipped_count += 1
        if self.skipped_count > MAX_SKIPPED:
            raise BadFile(f"The file has more than {MAX_SKIPPED:,} totals and notes. Export it without them.")
        if len(self.skipped) < MAX_SKIPPED_SHOWN:
            self.skipped.append((number, why))


@dataclass(frozen=True, kw_only=True)
class Table:
    """The rows can be read once, and each has as many fields as there are headings. Reading them raises BadFile."""

    format: str  # CSV, xlsx, camt.053, JSON or JSON Lines
    headings: Sequence[str]
    rows: Iterator[Row]
    notes: Notes
    encoding: str = ""
    separator: str = ""


def too_wide(number: int) -> BadFile:
    """The refusal of a line with too many columns."""
    return BadFile(f"Line {number:,} has more than {MAX_COLUMNS} columns. Export fewer columns.")


def misfit(number: int, fields: int, headings: int) -> BadFile:
    """The refusal of a line that does not fit the headings."""
    return BadFile(
        f"Line {number:,} has {fields} field{'' if fields == 1 else 's'}, but the headings have {headings}. Correct this"
        " line, or remove it if it is no payment. Then send the file again."
    )


def cut_off(number: int) -> BadFile:
    """The refusal of a file that ends within this line."""
    return BadFile(f"Line {number:,} is cut off, so the file is not whole. Download it again.")


def too_many_lines() -> BadFile:
    """The refusal of a file that has too many lines, with the empty ones."""
    return BadFile(f"The file has more than {MAX_LINES_IN_ALL:,} lines, with empty ones. Choose a shorter time.")

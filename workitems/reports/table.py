"""A provider's file of any format as a table of texts, and the limits that hold for every format."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from fencewatch.workitems.errors import FencewatchError

MOST_BYTES = 64 * 1024 * 1024
MOST_LINES = 500_000
MOST_COLUMNS = 200
MOST_SKIPPED_SHOWN = 20

type Row = tuple[int, list[str]]
"""The number by which a person finds a line in the file, and its fields."""


class BadFile(FencewatchError):
    """This file cannot be read. The message names the line and the next step."""

    def __init__(self, message: str, *, encoding: str = "") -> None:
        super().__init__(message)
        self.encoding = encoding  # with which the person could try again


@dataclass(kw_only=True)
class Notes:
    """Facts about a file beside its rows. They are complete once all rows have been read."""

    skipped: list[tuple[int, str]] = field(default_factory=list)  # the first lines that are no rows, with the reason
    skipped_count: int = 0
    partial: str = ""  # a sentence, if the file itself says that it is only a part of the export

    def skip(self, number: int, why: str) -> None:
        """Note a line that is neither empty nor a row. `why` names its kind, such as "a total", and none of its text."""
        self.skipped_count += 1
        if len(self.skipped) < MOST_SKIPPED_SHOWN:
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

"""A program that turns the cells of a workbook into texts. `xlsx_file.py` starts it and reads what it writes.

calamine keeps the whole rectangle of a sheet in memory, with a copy of the text in each cell, and ends its process when it
gets no more. A file of two kilobytes can ask for gigabytes. So it runs here, with limited memory, and not in the pages.
"""

import datetime
import marshal
import os
import resource
import sys
from collections.abc import Callable
from contextlib import suppress
from decimal import Decimal
from io import BytesIO
from itertools import batched
from typing import Any

UNREADABLE, TOO_LARGE = 3, 4  # exit codes
CPU_SECONDS = 60


def _number(value: float) -> str:
    """A spreadsheet keeps 15 digits, and fills a longer id up with zeros. The exponent shows that loss, as in its CSV."""
    text = f"{value:.15g}"
    if "e" not in text:
        return text
    if abs(value) < 1:
        return f"{Decimal(text):f}"
    return f"{value:.0f}" if abs(value) < 2**53 and value % 10 else text.upper()


_TEXTS: dict[type, Callable[[Any], str]] = {
    float: _number,
    int: str,
    bool: lambda value: str(value).upper(),
    datetime.datetime: datetime.datetime.isoformat,
    datetime.date: datetime.date.isoformat,
    datetime.time: datetime.time.isoformat,
    datetime.timedelta: str,
}


def _send(message: list[Any]) -> None:
    data = marshal.dumps(message)
    sys.stdout.buffer.writelines((len(data).to_bytes(4), data))


def _limit(kind: int, most: int) -> None:
    with suppress(ValueError, OSError):  # a lower limit holds already, or the system has no such limit
        resource.setrlimit(kind, (most, most))


def main(most_bytes: int) -> None:
    """Write the name and size of each filled sheet, then the rows of each in batches, and an empty batch after each."""
    from python_calamine import CalamineWorkbook, SheetTypeEnum, SheetVisibleEnum

    _limit(resource.RLIMIT_AS, most_bytes)
    _limit(resource.RLIMIT_CPU, CPU_SECONDS)
    _limit(resource.RLIMIT_CORE, 0)  # a core file would hold the payments
    os.environ["RUST_BACKTRACE"] = "0"  # printing one needs memory
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)  # the library's last words may quote them
    try:
        workbook = CalamineWorkbook.from_filelike(BytesIO(sys.stdin.buffer.read()))
        with workbook:
            names = [sheet.name for sheet in workbook.sheets_metadata if sheet.typ == SheetTypeEnum.WorkSheet]
            sheets = [sheet for sheet in map(workbook.get_sheet_by_name, names) if sheet.end]
            hidden = {sheet.name for sheet in workbook.sheets_metadata if sheet.visible != SheetVisibleEnum.Visible}
        # The likeliest data comes first. A summary may be longer, but it is narrow: a label and a few values.
        sheets.sort(key=lambda sheet: (sheet.name in hidden, sheet.width < 3, -sheet.height * sheet.width**2))
        _send([(sheet.name, sheet.width, sheet.height) for sheet in sheets])
        for sheet in sheets:
            texts = ([v.strip() if type(v) is str else _TEXTS[type(v)](v) for v in row] for row in sheet.iter_rows())
            for rows in batched((row for row in enumerate(texts, start=1) if any(row[1])), 200):
                _send([*rows])
            _send([])
    except BaseException as error:  # noqa: BLE001  # a panic in Rust is no Exception
        sys.exit(TOO_LARGE if isinstance(error, MemoryError) or "limit exceeded" in str(error) else UNREADABLE)


if __name__ == "__main__":
    main(int(sys.argv[1]))

"""A standalone script that converts a workbook's cells to text. xlsx_file.py runs it as a subprocess.

The xlsx library, calamine, allocates memory even for a sheet's empty cells, and aborts the process if that fails. A 2
kB file can demand gigabytes, so the library runs here under resource limits instead of in the web process.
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
    """Format a numeric cell. A long id that the spreadsheet rounded keeps its exponent, so the damage is visible."""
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


def _limit(kind: int, maximum: int) -> None:
    with suppress(ValueError, OSError):  # a lower limit already applies, or the system lacks this one
        resource.setrlimit(kind, (maximum, maximum))


def main(most_bytes: int) -> None:
    """Read a workbook from stdin, using at most `most_bytes` of memory, and write its sheets' rows to stdout."""
    # The output is the non-empty sheets' names and sizes, then each sheet's rows in batches, ending with an empty one.
    from python_calamine import CalamineWorkbook, SheetTypeEnum, SheetVisibleEnum

    _limit(resource.RLIMIT_AS, most_bytes)
    _limit(resource.RLIMIT_CPU, CPU_SECONDS)
    _limit(resource.RLIMIT_CORE, 0)  # a core file would hold the payments
    os.environ["RUST_BACKTRACE"] = "0"  # printing one needs memory
    os.dup2(os.open(os.devnull, os.O_WRONLY), 2)  # the library's crash messages may quote payments
    try:
        workbook = CalamineWorkbook.from_filelike(BytesIO(sys.stdin.buffer.read()))
        with workbook:
            names = [sheet.name for sheet in workbook.sheets_metadata if sheet.typ == SheetTypeEnum.WorkSheet]
            sheets = [sheet for sheet in map(workbook.get_sheet_by_name, names) if sheet.end]
            hidden = {sheet.name for sheet in workbook.sheets_metadata if sheet.visible != SheetVisibleEnum.Visible}
        # Put the likeliest data sheet first. A summary may be longer, but it is narrow.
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

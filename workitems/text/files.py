"""Decoding of text files as editors, shells and spreadsheets save them: UTF-8 or UTF-16, with or without a BOM."""

import codecs
import os
import stat
from pathlib import Path
from typing import IO

from fencewatch.workitems.errors import FencewatchError

_MARKS = {
    "utf-32": (codecs.BOM_UTF32_LE, codecs.BOM_UTF32_BE),  # before UTF-16, whose mark begins alike
    "utf-16": (codecs.BOM_UTF16_LE, codecs.BOM_UTF16_BE),
    "utf-8-sig": (codecs.BOM_UTF8,),
}


class BadText(FencewatchError):
    """A file is not valid text, or is too large. The message is meant to follow the file's name."""


def encoding_of(start: bytes) -> str:
    """Detect a file's encoding from its first four or more bytes. The default is UTF-8."""
    marked = next((name for name, marks in _MARKS.items() if start.startswith(marks)), "")
    if not marked and len(start) > 1 and start[:2].count(0) == 1:  # UTF-16 without a mark
        return "utf-16-le" if start[0] else "utf-16-be"
    return marked or "utf-8"


def read_text(file: IO[bytes], *, most_bytes: int) -> str:
    """Read and decode a file, drop the byte order mark, and normalise line endings to LF. Raises: BadText."""
    data = file.read(most_bytes + 1)
    if len(data) > most_bytes:
        size = f"{most_bytes >> 20} MiB" if most_bytes >= 1 << 20 else f"{most_bytes >> 10} KiB"
        raise BadText(f"is larger than {size}.")
    encoding = encoding_of(data).removesuffix("-sig")
    try:
        text = data.decode(encoding)
    except UnicodeDecodeError as error:
        line = data[: error.start].decode(encoding, errors="replace").count("\n") + 1
        raise BadText(f"is not valid {encoding.upper()} in line {line}. Save the file as UTF-8.") from None
    return text.lstrip("\ufeff").replace("\r\n", "\n").replace("\r", "\n")


def read_path(path: Path, *, most_bytes: int) -> str:
    """Open the regular file or named pipe at `path`, and decode it with `read_text`. Raises: BadText."""
    try:
        # Without O_NONBLOCK, opening a pipe that has no writer would block forever.
        with open(path, "rb", opener=lambda name, flags: os.open(name, flags | os.O_NONBLOCK)) as file:
            mode = os.fstat(file.fileno()).st_mode
            if not (stat.S_ISREG(mode) or stat.S_ISFIFO(mode)):
                raise BadText("is a device, not a file.")
            os.set_blocking(file.fileno(), True)
            text = read_text(file, most_bytes=most_bytes)
    except OSError as error:
        raise BadText(f"cannot be read: {error.strerror}.") from None
    if stat.S_ISFIFO(mode) and not text:
        raise BadText("is a pipe that nobody writes to.")
    return text

"""Chunked decoding for XML and JSON reports, whose lines may have any length."""

import codecs
from collections.abc import Iterator
from io import IncrementalNewlineDecoder
from typing import IO

from fencewatch.workitems.operations.reports.table import BadFile

PART_BYTES = 1 << 18


def text_parts(file: IO[bytes], encoding: str) -> Iterator[str]:
    """Yield a file's text in chunks, with line endings normalised to LF. Raise BadFile on a decoding error."""
    file.seek(0)
    decoder = IncrementalNewlineDecoder(codecs.getincrementaldecoder(encoding)(), translate=True)
    line = 1
    try:
        while data := file.read(PART_BYTES):
            text = decoder.decode(data)
            line += text.count("\n")
            yield text
        yield decoder.decode(b"", final=True)
    except UnicodeError as error:
        if isinstance(error, UnicodeDecodeError):
            line += error.object[: error.start].count(b"\n")
        name = encoding.removesuffix("-sig").upper()
        raise BadFile(f"Line {line:,} is not {name}. Download the file again, or save it as UTF-8.") from None

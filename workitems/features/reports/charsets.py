"""Encoding detection and chunked decoding for provider reports, which may use an undeclared legacy code page."""

import codecs
import re
from collections.abc import Iterator
from functools import partial
from io import IncrementalNewlineDecoder
from typing import IO

from fencewatch.workitems.features.reports.table import BadFile
from fencewatch.workitems.text.files import encoding_of

PART_BYTES = 1 << 18
STRAY_BYTES = "fencewatch.stray_bytes"
"""The name of a codec error handler that decodes stray bytes in UTF-8 as Windows-1252."""
_MAX_STRAY_BYTES = 10_000
_SAMPLE_BYTES = 50_000
_LATIN = ("cp1252", "cp1250", "mac_roman", "cp850")  # the most likely one first
_OTHERS = ["cp1251", "cp1253", "cp1255", "cp1256", "cp874", "cp932", "gb18030", "cp949", "cp950"]
_HIGH = re.compile(rb"[\x80-\xff][^\r\n]{0,200}")
_RUN = re.compile(rb"[\x80-\xff]{4}|(?:[\x81-\x9f][\x40-\xfc]){3}")  # Latin words have ASCII letters in between
_SIGNS = "€£¥§°©®™«»\u2013\u2014\u2018\u2019\u201c\u201d\u201e\u2026\u2022\u00a0\u00ad\u00b4\u00b7\u00d7ºª¿¡"
_INSIDE = "\u2019\u00b4\u00a0\u00ad\u2013\u2014\u00b7"  # signs that may stand between two letters


def encoding_in(file: IO[bytes]) -> str:
    """Detect an encoding that can decode the whole file."""
    file.seek(0)
    start = file.read(400)
    if start[:8].count(0) == 6 and (start[0] or start[3]):
        return "utf-32-le" if start[0] else "utf-32-be"
    encoding = encoding_of(start)
    if encoding.endswith(("-le", "-be")) and 20 * start.count(0) < len(start):
        return "utf-8"  # too few zeros for UTF-16, so this is binary data
    if not encoding.startswith("utf-8"):
        return encoding
    file.seek(0)
    decoder = codecs.getincrementaldecoder("utf-8")("surrogateescape")
    good = stray = 0
    sample, used = b"", set[int]()
    for part in iter(partial(file.read, 1_000_000), b""):
        if (text := decoder.decode(part)).isascii():
            continue
        valid = text.encode(errors="ignore").decode()
        stray += len(text) - len(valid)
        good += len(valid) - len(valid.encode("ascii", "ignore"))
        if len(valid) < len(text):
            used.update(part.translate(None, bytes(range(128)) + bytes(used)))
            for found in _HIGH.finditer(part):
                if len(sample) > _SAMPLE_BYTES:
                    break
                sample += part[max(0, found.start() - 2) : found.end()] + b"\n"
    if stray <= min(good, _MAX_STRAY_BYTES) and (not stray or not _RUN.search(sample) or good > 10 * stray):
        return encoding
    return _code_page(sample, bytes(used))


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


def _code_page(sample: bytes, used: bytes) -> str:
    """Guess a file's legacy code page from a `sample` of its text and the non-ASCII bytes `used` in it."""
    # Statistical detection fails on short Latin texts. For those, pick the code page with the fewest odd characters.
    if 8 * len(_RUN.findall(sample)) > len(re.findall(rb"[\x80-\xff]", sample)):
        from charset_normalizer import from_bytes

        guess = from_bytes(sample, cp_isolation=_OTHERS).best()
        if guess:
            return guess.encoding
    possible = [name for name in _LATIN if "\ufffd" not in used.decode(name, "replace")]
    return min(possible, key=lambda name: _oddities(sample.decode(name, "replace")) * (1 if name == _LATIN[0] else 2))


def _oddities(text: str) -> int:
    count = 0
    for before, each, after in zip(f" {text}", text, f"{text[1:]} ", strict=False):
        if each.isascii():
            continue
        if each.isalpha() and each not in "ƒ\u02c6\u02c7µ":
            count += each.isupper() and (before.islower() or (before.isalpha() and after.islower()))
        elif each in _SIGNS:
            count += before.isalpha() and after.isalpha() and each not in _INSIDE
        else:
            count += before.isalpha() or after.isalpha()
    return count


def _as_windows_1252(error: UnicodeError) -> tuple[str, int]:
    if not isinstance(error, UnicodeDecodeError) or error.reason == "unexpected end of data":
        raise error
    return error.object[error.start : error.end].decode("cp1252", "replace"), error.end


codecs.register_error(STRAY_BYTES, _as_windows_1252)

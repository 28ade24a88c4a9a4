"""TOML parsing with size limits. Errors give the position and the likely cause, and never quote a value."""

import re
import tomllib
import unicodedata
from typing import Any

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.text.invisible import visible

MAX_DEPTH = 64  # tomllib recurses for each bracket, and needs quadratic memory for the parts of a key
MAX_TABLES = 50_000  # each may take a kilobyte
MAX_WORD_CHARS = 1_000
# Unterminated strings and comments match too, so that no part of the input is scanned twice.
_TOKEN = re.compile(
    r'"""(?:[^"\\]++|\\.|"(?!""))*+"{0,5}|"(?:[^"\\\n]++|\\.)*+"?'
    r"|'''(?:[^']++|'(?!''))*+'{0,5}|'[^'\n]*+'?|#[^\n]*+"
    r"|(?P<word>[\w-]++)|(?P<sign>[][{}.,=\n])",
    re.DOTALL,
)
_PLACE = re.compile(r"(.*) \(at (?:line (\d+), column (\d+)|end of document)\)", re.DOTALL)


class BadToml(FencewatchError):
    """A text is not valid TOML. The message gives the cause. `line` and `column` are 0 if a value is never closed."""

    def __init__(self, cause: str, line: int = 0, column: int = 0) -> None:
        super().__init__(cause)
        self.line, self.column = line, column


def parse(text: str) -> dict[str, Any]:
    """Parse a TOML document. Raises: BadToml."""
    _require_limits(text)
    try:
        return tomllib.loads(text)
    except tomllib.TOMLDecodeError as error:
        found = _PLACE.fullmatch(str(error))
        if not found or not found[2]:
            raise BadToml("A string, list or table is not closed.") from None
        line, column = int(found[2]), int(found[3])
        raise BadToml(f"{found[1][:200]}.{_advice(text.split('\n')[line - 1], column)}", line, column) from None


def _require_limits(text: str) -> None:
    depth = dots = tables = 0
    for token in _TOKEN.finditer(text):
        if sign := token["sign"]:
            depth += (sign in "[{") - (sign in "]}")
            dots = dots + 1 if sign == "." else 0
            tables += sign in "[{."
        if depth > MAX_DEPTH or dots >= MAX_DEPTH:
            cause = f"It is too deep: at most {MAX_DEPTH} levels are read."
        elif tables > MAX_TABLES:
            cause = f"It has too many tables and lists: at most {MAX_TABLES:,} are read."
        elif len(token["word"] or "") > MAX_WORD_CHARS:
            cause = f"A number or key is too long: at most {MAX_WORD_CHARS:,} characters are read."
        else:
            continue
        raise BadToml(cause, text.count("\n", 0, token.start()) + 1, token.start() - text.rfind("\n", 0, token.start()))


def _advice(line: str, column: int) -> str:
    sign = line[column - 1 : column]
    if not sign.isascii() and not visible(sign):
        name = unicodedata.name(sign, "without a name").lower()
        return f" The line has an unusual space or an invisible character (U+{ord(sign):04X}, {name}): type it again."
    if sign == "`":
        return " Remove the backticks."
    if re.search("[“”„‘’«»]", line):
        return ' Use straight quotes (").'
    if "\\" in line[max(column - 3, 0) : column]:
        return " Put a string with backslashes in single quotes (')."
    return ""

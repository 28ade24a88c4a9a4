"""Parser for fencewatch.env, compatible with shells, python-dotenv and systemd. Errors never quote a value.

A value is rejected if a shell and python-dotenv would interpret it differently. Earlier releases took values
literally. For compatibility, so does this parser if the file has the header comment that those releases wrote. In a
file without any header comment, it takes unquoted values literally.
"""

import os
import re
import unicodedata
from collections import ChainMap
from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from fencewatch.workitems.text.files import BadText
from fencewatch.workitems.text.invisible import visible

PREFIX = "FENCEWATCH_"
MAX_BYTES = 256 * 1024
HEADING = "# Written by `fencewatch setup`, in the syntax of a shell. It holds passwords and keys: keep it private."
EARLIER_HEADING = "# Written by `fencewatch setup`. It holds passwords and keys: keep it private."
_KEY = "FENCEWATCH_SECRET_KEY"
_LISTS = ("FENCEWATCH_OTHER_DATABASES", "FENCEWATCH_REPLICAS")
_MEANT_FOR_US = re.compile(r"FENCEWATCH(?:_|\b)", re.IGNORECASE)

_SPACE = r"[^\S\n]"
_QUOTED = r""""(?:[^"\\]++|\\[\s\S])*+"|'[^']*+'"""
_COMMENT = rf"(?:{_SPACE}++#.*+|{_SPACE}*+)$"
_ASSIGNMENT = re.compile(
    rf"(?P<before>(?:{_SPACE}|[\ufeff\u200b])*+(?:export{_SPACE}++)?(?P<name>[^\s=#]++){_SPACE}*+="
    rf"(?:{_SPACE}++(?=[^\s#]))?)"
    rf"(?P<value>{_QUOTED}|\S*+(?:{_SPACE}++[^\s#]\S*+)*+)(?P<after>{_COMMENT})",
    re.MULTILINE,
)
_NO_ASSIGNMENT = re.compile(r"(?:set [-+](?:a|o allexport)|export(?: +\w+)+)?\s*+(?:#.*)?")
_REFERENCE = re.compile(r"\$\{([A-Za-z_]\w*+)(?::-([\w./:@,+=-]*+))?\}", re.ASCII)
_EXPANDED = re.compile(r"`|\$[\w{(\[@*#?$!-]")  # by a shell, also in double quotes
_SPECIAL = re.compile(r"""[ "'\\$`&;|<>()]|^[#~=]|:~""")  # to a shell, outside quotes
_SYNTAX = re.compile(r"""^["']|\$\{""")  # to both a shell and python-dotenv
_TYPOGRAPHIC = re.compile("^[“”„‘’‚«»]|[“”„‘’‚«»]$")
_DIFFER = "which a shell and python-dotenv read differently"


@dataclass(frozen=True)
class Line:
    """A line of fencewatch.env, split into parts. Only an assignment has a `name`, and it may span several lines."""

    number: int
    before: str
    name: str = ""
    value: str = ""  # as written, with quotes and escapes
    after: str = ""

    def __str__(self) -> str:
        return f"{self.before}{self.value}{self.after}\n"


def lines_of(text: str) -> Iterator[Line]:
    """Split the text of fencewatch.env into parsed lines. Raises BadText for a malformed line."""
    start, number = 0, 1
    while start < len(text):
        end = len(text) if (end := text.find("\n", start)) < 0 else end
        if _NO_ASSIGNMENT.fullmatch(visible(text[start:end])):
            yield Line(number, text[start:end])
        elif (found := _ASSIGNMENT.match(text, start)) and re.fullmatch(r"[\w.-]+", visible(found["name"])):
            end = found.end()
            yield Line(number, found["before"], visible(found["name"]), found["value"], found["after"])
        else:
            raise BadText(f"is wrong in line {number}: each line is NAME=value, or a comment that begins with #.")
        start, number = end + 1, number + 1 + text.count("\n", start, end)


def variables_of(text: str) -> dict[str, str]:
    """Return the FENCEWATCH_ variables in the text of fencewatch.env. A name's last assignment wins. Raises BadText."""
    lines = list(lines_of(text))
    is_earlier = any(map(is_earlier_heading, lines))
    is_by_hand = HEADING not in text
    # Earlier releases treated quotes as part of the secret key, and data was encrypted with that key. But they could
    # not start with quotes around other values, so such a file has been edited since.
    quotes_count = is_earlier and not any(
        re.match("[\"']", line.value)
        for line in lines
        if line.name.startswith(PREFIX) and line.name not in (_KEY, *_LISTS)
    )
    found: dict[str, str | None] = {}  # None: another program's variable with an ambiguous value
    known: Mapping[str, str | None] = ChainMap(found, dict(os.environ))
    room = MAX_BYTES
    for line in (line for line in lines if line.name):
        may_stand = is_earlier or (is_by_hand and not _SYNTAX.search(line.value))
        try:
            value = _as_earlier(line, as_it_stands=quotes_count and line.name == _KEY) if may_stand else None
            value = _value_of(line, known, room=room) if value is None else value
            found[line.name], room = value, room - len(value)
        except BadText as error:
            if _MEANT_FOR_US.match(line.name):
                raise BadText(f"is wrong in line {line.number}: {error}") from None
            found[line.name] = None
    return {name: value for name, value in found.items() if name.startswith(PREFIX) and value is not None}


def is_earlier_heading(line: Line) -> bool:
    """Return whether this line is the header comment that earlier releases wrote at the top of fencewatch.env."""
    return " ".join(visible(line.before).split()) == EARLIER_HEADING


def spelled(value: str) -> str:
    """Quote a value for fencewatch.env only if it needs quotes, because Docker's env files keep quotes in the value."""
    is_odd = _invisible(value) or _TYPOGRAPHIC.search(value)
    if not (is_odd or _SPECIAL.search(value)):
        return value
    fits_single_quotes = "'" not in value and not value.endswith("\\")  # python-dotenv would read on after \'
    if fits_single_quotes and (_EXPANDED.search(value) or (is_odd and "\\" not in value)):
        return f"'{value}'"
    return '"' + re.sub(rf'(?=[\\"]|{_EXPANDED.pattern})', r"\\", value) + '"'


def _as_earlier(line: Line, *, as_it_stands: bool) -> str | None:
    """Return the value of a fencewatch.env line as earlier releases read it: literally, without unquoting.

    Return None if those releases rejected the line; the caller then applies today's syntax. Also return None if the
    value has quotes or invisible characters, unless `as_it_stands` is set. Those releases kept them in the value.
    """
    if visible(line.before) != f"{line.name}=" or line.after.strip():
        return None
    if line.name in _LISTS:
        found = re.fullmatch(r'"([^"]*)"|([^"\']*)', line.value)
        return None if not found or _invisible(line.value) else found[1] or found[2] or ""
    if not line.name.startswith(PREFIX) or re.search(r"\s", line.value):
        return None
    was_typed = re.fullmatch(_QUOTED, line.value) or _TYPOGRAPHIC.search(line.value) or _invisible(line.value)
    return line.value if as_it_stands or not was_typed else None


def _value_of(line: Line, known: Mapping[str, str | None], *, room: int) -> str:
    """Return a fencewatch.env line's value, unquoted and with each `${NAME}` expanded from `known`. Raises BadText."""
    if _MEANT_FOR_US.match(line.name) and not re.fullmatch(rf"{PREFIX}[A-Z0-9_]+", line.name):
        raise BadText(f"a name begins with {PREFIX}, and has only capital letters, digits and underscores.")
    if "\n" in line.value:
        raise BadText("the value goes on in the next line. Close its quotes.")
    quote = line.value[0] if re.fullmatch(_QUOTED, line.value) else ""
    inner = line.value[1:-1] if quote else line.value
    literal = _unescaped(inner) if quote == '"' else inner
    if line.value == spelled(literal) and "\0" not in literal:
        return literal  # a few values can only be written this way, even if python-dotenv misreads them
    if cause := _ambiguity(inner, quote, may_have_spaces=line.name in _LISTS):
        raise BadText(cause)

    def replaced(reference: re.Match[str]) -> str:
        nonlocal room
        name, default = reference.groups()
        value = known.get(name, default)
        if value is None or (not value and default):
            raise BadText("the value has a ${NAME} that is not set, or not plainly. Write the value itself.")
        if (room := room - len(value)) < 0:
            raise BadText(f"with each ${{NAME}} replaced, the values are larger than {MAX_BYTES >> 10} KiB.")
        return value

    return _REFERENCE.sub(replaced, literal)


def _ambiguity(inner: str, quote: str, *, may_have_spaces: bool) -> str:
    """Return why a shell and python-dotenv might not both read a value as intended, or "" if it is unambiguous."""
    if sign := _invisible(inner):
        name = unicodedata.name(sign, "a control character").lower()
        return f"the value has an invisible character (U+{ord(sign):04X}, {name}). Type it again."
    if quote == "'":
        if re.search(r"\\\\|\\$|\$\{", inner):
            return f"the value has \\ or ${{ in single quotes, {_DIFFER}. Use double quotes, and \\\\ for a backslash."
        return ""
    # Replace each reference with a letter, so that a $ or a backslash before it is still found.
    rest = _REFERENCE.sub("a", inner.replace("\\\\", "/") if quote else inner)
    if not quote and _TYPOGRAPHIC.search(rest):
        return 'the value has typographic quotes. Use straight ones (").'
    if not quote and re.search("[\"']", rest):
        return "the quotes are not closed, or do not stand around the whole value."
    if _EXPANDED.search(rest):
        return f"the value has $ or `, {_DIFFER}. Put it in single quotes, or write a variable as ${{NAME}}."
    if re.search(r"\\['abfnrtv$]" if quote else r"\\", rest):
        return f"the value has a backslash, {_DIFFER}. Put it in single quotes."
    if not quote and re.search("^~|:~(?:[/:]|$)", rest):
        return f"the value has ~, {_DIFFER}. Write the full path, or put the value in quotes."
    if not quote and (re.search(rf";$|;{PREFIX}", rest) or (" " in rest and not may_have_spaces)):
        return f"the value has a space or a semicolon, {_DIFFER}. Put it in quotes, and a comment after a space and #."
    return ""  # & ; | < > ( ) are taken literally: nobody intends the command that a shell would run


def _unescaped(inner: str) -> str:
    return re.sub(r'\\([\\"$`])', r"\1", inner)


def _invisible(value: str) -> str:
    """Return the first invisible character in `value` other than a plain space, or an empty string."""
    return next((sign for sign in value if sign != " " and not (sign.isprintable() and visible(sign))), "")

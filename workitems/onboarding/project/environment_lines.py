"""The lines of an environment file, as a shell, python-dotenv and systemd read them. No message repeats a value.

A value to which a shell and python-dotenv give different meanings is refused. But earlier releases took each value as
it stood. So that is how a file with their heading is read, and a value without quotes in a file without any heading.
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
    rf"(?P<before>(?:{_SPACE}|[\ufeff\u200b])*+(?:export{_SPACE}++)?(?P<name>[^\s=#]++){_SPACE}*+=(?:{_SPACE}++(?=[^\s#]))?)"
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
    """A line, which is the sum of its parts. Only a variable has a name, and its value may go on over further lines."""

    number: int
    before: str
    name: str = ""
    value: str = ""  # as it is spelled
    after: str = ""

    def __str__(self) -> str:
        return f"{self.before}{self.value}{self.after}\n"


def lines_of(text: str) -> Iterator[Line]:
    """The lines of a text. Raises: BadText."""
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
    """The variables of Fencewatch in a text. If a name is there twice, the last one counts. Raises: BadText."""
    lines = list(lines_of(text))
    is_earlier = any(map(is_earlier_heading, lines))
    is_by_hand = HEADING not in text
    # Quotes were part of the key, and it has sealed data. But with quotes elsewhere, no earlier release could start.
    quotes_count = is_earlier and not any(
        re.match("[\"']", line.value)
        for line in lines
        if line.name.startswith(PREFIX) and line.name not in (_KEY, *_LISTS)
    )
    found: dict[str, str | None] = {}  # None: another program's, and we cannot tell what it means
    known: Mapping[str, str | None] = ChainMap(found, dict(os.environ))
    room = MAX_BYTES
    for line in (line for line in lines if line.name):
        may_stand = is_earlier or (is_by_hand and not _SYNTAX.search(line.value))
        try:
            value = _as_earlier(line, as_it_stands=quotes_count and line.name == _KEY) if may_stand else None
            value = _meaning(line, known, room=room) if value is None else value
            found[line.name], room = value, room - len(value)
        except BadText as error:
            if _MEANT_FOR_US.match(line.name):
                raise BadText(f"is wrong in line {line.number}: {error}") from None
            found[line.name] = None
    return {name: value for name, value in found.items() if name.startswith(PREFIX) and value is not None}


def is_earlier_heading(line: Line) -> bool:
    """True if this line says that an earlier release wrote the file."""
    return " ".join(visible(line.before).split()) == EARLIER_HEADING


def spelled(value: str) -> str:
    """A value as it stands in a line. It has quotes only if it needs them, since Docker takes them for part of it."""
    is_odd = _unseen(value) or _TYPOGRAPHIC.search(value)
    if not (is_odd or _SPECIAL.search(value)):
        return value
    fits_single_quotes = "'" not in value and not value.endswith("\\")  # python-dotenv would read on after \'
    if fits_single_quotes and (_EXPANDED.search(value) or (is_odd and "\\" not in value)):
        return f"'{value}'"
    return '"' + re.sub(rf'(?=[\\"]|{_EXPANDED.pattern})', r"\\", value) + '"'


def _as_earlier(line: Line, *, as_it_stands: bool) -> str | None:
    """The value as earlier releases read it. None if they did not, or misread what a person had typed."""
    if visible(line.before) != f"{line.name}=" or line.after.strip():
        return None
    if line.name in _LISTS:
        found = re.fullmatch(r'"([^"]*)"|([^"\']*)', line.value)
        return None if not found or _unseen(line.value) else found[1] or found[2] or ""
    if not line.name.startswith(PREFIX) or re.search(r"\s", line.value):
        return None
    was_typed = re.fullmatch(_QUOTED, line.value) or _TYPOGRAPHIC.search(line.value) or _unseen(line.value)
    return line.value if as_it_stands or not was_typed else None


def _meaning(line: Line, known: Mapping[str, str | None], *, room: int) -> str:
    """Raises: BadText, whose message is the cause."""
    if _MEANT_FOR_US.match(line.name) and not re.fullmatch(rf"{PREFIX}[A-Z0-9_]+", line.name):
        raise BadText(f"a name begins with {PREFIX}, and has only capital letters, digits and underscores.")
    if "\n" in line.value:
        raise BadText("the value goes on in the next line. Close its quotes.")
    quote = line.value[0] if re.fullmatch(_QUOTED, line.value) else ""
    inner = line.value[1:-1] if quote else line.value
    literal = _unescaped(inner) if quote == '"' else inner
    if line.value == spelled(literal) and "\0" not in literal:
        return literal  # a few values have no other spelling, even if python-dotenv misreads this one
    if cause := _fault(inner, quote, may_have_spaces=line.name in _LISTS):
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


def _fault(inner: str, quote: str, *, may_have_spaces: bool) -> str:
    """Why a value has no certain meaning; empty if it has one."""
    if sign := _unseen(inner):
        name = unicodedata.name(sign, "a control character").lower()
        return f"the value has an invisible character (U+{ord(sign):04X}, {name}). Type it again."
    if quote == "'":
        if re.search(r"\\\\|\\$|\$\{", inner):
            return f"the value has \\ or ${{ in single quotes, {_DIFFER}. Use double quotes, and \\\\ for a backslash."
        return ""
    # A letter takes the place of a reference, so that a $ or a backslash before it is found.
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
    return ""  # with & ; | < > ( ) a shell would run a command, which nobody means


def _unescaped(inner: str) -> str:
    return re.sub(r'\\([\\"$`])', r"\1", inner)


def _unseen(value: str) -> str:
    """The first character that is neither visible nor a plain space."""
    return next((sign for sign in value if sign != " " and not (sign.isprintable() and visible(sign))), "")

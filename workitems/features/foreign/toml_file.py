"""Typed access to a TOML file, with errors that give the line number. Errors never quote a value: it may be secret."""

import re
import tomllib
from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, NoReturn, Self

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.text import toml as toml_text
from fencewatch.workitems.text.files import BadText, read_path
from fencewatch.workitems.text.spelling import suggest

LIMIT_BYTES = 256 * 1024
_SEARCHED_CHARS = 4 * LIMIT_BYTES  # the search for a key's line gives up after parsing this many characters
_UNITS = {"s": 1, "m": 60, "h": 3_600, "d": 86_400}
_DURATION = re.compile(r"([0-9]{1,9}) ?(s|sec|seconds?|m|min|minutes?|h|hours?|d|days?)")
_KINDS = {
    str: "a string in quotes",
    int: "a whole number without quotes",
    bool: "true or false",
    list: "a list",
    dict: "a table",
}

type Keys = tuple[str, ...]


class BadFile(FencewatchError):
    """A configuration file is invalid. The message gives the file, the line and the cause."""


def read_text(path: Path) -> str:
    """Read a text file of at most LIMIT_BYTES. Raises BadFile."""
    try:
        return read_path(path, most_bytes=LIMIT_BYTES)
    except BadText as error:
        raise BadFile(f"{path} {error}") from None


@dataclass(frozen=True)
class Table:
    """A table in a TOML file. Its accessors raise BadFile for an invalid value."""

    path: Path
    source: str = field(repr=False)
    keys: Keys
    values: Mapping[str, Any] = field(repr=False)

    @classmethod
    def read(cls, path: Path) -> Self:
        """Parse a TOML file and return its root table."""
        text = read_text(path)
        try:
            return cls(path, text, (), toml_text.parse(text))
        except toml_text.BadToml as error:
            line = error.line or max((line for line, _, _ in _statements(text)), default=1)
            column = f" at column {error.column}" if error.column else ""
            raise BadFile(f"{path}, line {line}: this is not valid TOML{column}. {error}") from None

    def __contains__(self, key: str) -> bool:
        return key in self.values

    def line(self, key: str = "") -> int:
        """Return the number of the TOML file's line that sets `key`, or else that of the closest enclosing table."""
        wanted, best = (*self.keys, key) if key else self.keys, (0, 1)
        for line, table, content in _statements(self.source):
            depth = _depth(wanted, table, content)
            best = (depth, line) if depth > best[0] else best
        return best[1]

    def refuse(self, key: str, cause: str) -> NoReturn:
        """Raise BadFile with the message "<key> <cause>". An empty key refers to the table itself."""
        subject = key or (f"[{'.'.join(self.keys)}]" if self.keys else "the file")
        subject = subject if subject.isprintable() else ascii(subject)
        raise BadFile(f"{self.path}, line {self.line(key)}: {subject[:200]} {cause}") from None

    def only(self, known: Collection[str], *, hints: Mapping[str, str] | None = None) -> None:
        """Raise BadFile if this TOML table has a key outside `known`. `hints` maps common mistakes to advice."""
        for key in self.values:
            if key not in known:
                self.refuse(key, f"is not a known key. {(hints or {}).get(key) or _advice(key, known)}")

    def get[T](self, key: str, kind: type[T], default: T) -> T:
        """Return the value at `key`, which must have the type `kind`."""
        value = self.values.get(key, default)
        if type(value) is not kind:
            self.refuse(key, f"must be {_KINDS[kind]}.")
        return value

    def table(self, key: str) -> Table:
        """Return the nested table at `key`, or an empty one if it is missing."""
        return Table(self.path, self.source, (*self.keys, key), self.get(key, dict, {}))

    def text(self, key: str, default: str = "", *, maximum: int = 200) -> str:
        """Return the string at `key`, which must be one printable line of at most `maximum` characters."""
        value = self.get(key, str, default)
        if sign := next((sign for sign in value if not (sign.isascii() or sign.isprintable())), ""):
            self.refuse(key, f"has an unusual space or an invisible character (U+{ord(sign):04X}). Type it again.")
        if key in self and not (value.strip() and len(value) <= maximum and value.isprintable()):
            self.refuse(key, f"must be one line of 1 to {maximum:,} characters.")
        return value

    def texts(self, key: str) -> list[str]:
        """Return the list of non-empty strings at `key`."""
        values = self.get(key, list, [])
        if not all(isinstance(value, str) and value for value in values):
            self.refuse(key, 'must be a list of strings, such as ["paid"].')
        return values

    def choice(self, key: str, choices: Collection[str]) -> str:
        """Return the choice that `key` is set to, ignoring case and separators. The first choice is the default."""
        value = self.get(key, str, next(iter(choices))).lower()
        found = [choice for choice in choices if re.sub(r"[\s_-]", "", value) == re.sub(r"[\s_-]", "", choice)]
        if not found:
            self.refuse(key, f"""must be one of {", ".join(f'"{choice}"' for choice in choices)}.""")
        return found[0]

    def number(self, key: str, default: int, *, maximum: int) -> int:
        """Return the integer at `key`, which must be from 1 to `maximum`."""
        value = self.get(key, int, default)
        if not 1 <= value <= maximum:
            self.refuse(key, f"must be from 1 to {maximum:,}.")
        return value

    def seconds(self, key: str, default: str = "", *, minimum: str = "1s", maximum: str = "365d") -> int:
        """Return the duration at `key`, such as "90s", in seconds."""
        value = _seconds(str(self.values.get(key, default)))
        if value is None:
            self.refuse(key, 'must be a duration with its unit, such as "30s", "5m", "24h" or "7d".')
        if not (_seconds(minimum) or 0) <= value <= (_seconds(maximum) or 0):
            self.refuse(key, f"must be from {minimum} to {maximum}.")
        return value


def _seconds(text: str) -> int | None:
    found = _DURATION.fullmatch(text.strip())
    return int(found[1]) * _UNITS[found[2][0]] if found else None


def _advice(key: str, known: Collection[str]) -> str:
    return suggest(key.lower(), known) or f"The keys are {', '.join(known)}."


def _statements(text: str) -> Iterator[tuple[int, Keys, Mapping[str, Any]]]:
    """Split TOML text into headers and assignments, and yield (line number, table path, parsed content) for each.

    tomllib reports no positions, so this feeds it line after line until they parse as a complete statement. If the text
    ends in an incomplete statement, that one is yielded with empty content.
    """
    table: Keys = ()
    statement, first, searched = "", 1, 0
    for number, line in enumerate(text.split("\n"), start=1):
        may_end = not statement or re.search(r"""[\]}]|'''|\"\"\"""", line)
        statement += f"{line}\n"
        if not may_end:
            continue
        if (searched := searched + len(statement)) > _SEARCHED_CHARS:
            break
        try:
            content = tomllib.loads(statement)
        except tomllib.TOMLDecodeError:
            continue
        if statement.lstrip().startswith("["):
            table, content = _keys_of(content), {}
        yield first, table, content
        statement, first = "", number + 1
    if statement:
        yield first, table, {}


def _keys_of(header: Any) -> Keys:
    return next(((key, *_keys_of(inner)) for key, inner in header.items()), ()) if isinstance(header, dict) else ()


def _depth(wanted: Keys, table: Keys, content: Any) -> int:
    """Return how many leading keys of the path `wanted` match a TOML statement, to find the line that sets a key.

    `table` is the path of the TOML table that holds the statement, and `content` is the parsed statement.
    """
    for depth, key in enumerate(wanted):
        if depth < len(table):
            if table[depth] != key:
                return depth
        elif isinstance(content, dict) and key in content:
            content = content[key]
        else:
            return depth
    return len(wanted)

"""An incremental JSON parser, so that a large file is never held in memory as objects."""

import json
import re
from collections.abc import Iterator
from contextlib import suppress
from itertools import chain
from typing import Any, cast

from fencewatch.workitems.features.reports.table import BadFile

MAX_VALUE_CHARS = 1_000_000
MAX_DEPTH = 20
MAX_NAMES = 5_000
MAX_NAME_CHARS = 500
_SOME_CHARS = 20_000

type Object = tuple[tuple[str, Value], ...]
"""A JSON object as ordered pairs. A dict would hide duplicate names."""

type Value = Object | list[Value] | str | bool | None
"""A JSON value. Numbers are kept as their source text."""

_DECODE = json.JSONDecoder(object_pairs_hook=tuple, parse_float=str, parse_int=str, parse_constant=str).raw_decode
_FILLED = re.compile(r"[^ \t\n\ufeff\x1e]")  # also skips the marks between concatenated files
_NO_TEXT = re.compile("[\0\ud800-\udfff]")  # valid in JSON, but not storable


class TooLarge(BadFile):
    """The next JSON value exceeds the size limit for decoding in one piece."""


class Values:
    """A cursor that reads JSON values one by one from streamed text. Its buffer fits the largest allowed value."""

    def __init__(self, parts: Iterator[str]) -> None:
        self._parts = parts
        self._text, self._at = "", 0
        self._fill_at = self._singly_until = 0
        self._line, self._counted = 1, 0
        self._column = 0  # of the beginning of `_text`

    def peek(self) -> str:
        """Skip whitespace and return the next character, or an empty string at the end."""
        while True:
            if self._at >= self._fill_at:
                self._fill()
            found = _FILLED.search(self._text, self._at)
            self._at = found.start() if found else len(self._text)
            if self._at < self._fill_at:
                return found[0] if found else ""

    def line(self) -> int:
        self._line += self._text.count("\n", self._counted, self._at)
        self._counted = self._at
        return self._line

    def take(self) -> Value:
        """Decode and consume the value at the cursor. Raise BadFile if it is invalid."""
        value, self._at = self._decode()
        return value

    def take_some(self, *, in_list: bool) -> list[Value]:
        """Consume and return at least one JSON value. Consecutive objects are decoded in one call where possible."""
        # For speed. It applies to objects that share a line or take one line each.
        text, start = self._text, self._at
        if start >= self._singly_until:
            self._singly_until = until = start + min(_SOME_CHARS, MAX_VALUE_CHARS)
            gaps = ("},{", "}, {", "},\n{") if in_list else ("}\n{",)
            span = text[start : max(start, *(text.rfind(gap, start, until) + 1 for gap in gaps))]
            listed = f"[{span}]" if in_list else "[" + span.replace("}\n{", "},{") + "]"
            with suppress(json.JSONDecodeError, RecursionError):  # invalid JSON, or the cut fell inside an object
                values, end = _DECODE(listed)  # the list of a page may end earlier
                lines = span.count("\n", 0, end - 2) + 1
                are_lines = lines == len(values) == span.count("}\n{") + 1 and end == len(listed)
                if values and (lines in (1, len(values)) if in_list else are_lines):
                    self._at = self._singly_until = start + end - 2
                    return cast("list[Value]", values)
        return [self.take()]

    def look(self) -> tuple[Value, bool]:
        """Decode the next JSON value without consuming it. Return the value, and whether it is the file's last."""
        value, end = self._decode()
        return value, not _FILLED.search(self._text, end)

    def each(self, closing: str) -> Iterator[str]:
        """Yield the first character of each element of a JSON list or object. The caller must consume each element."""
        self._at += 1
        if (first := self.peek()) != closing:
            yield first
            while self.peek() == ",":
                self._at += 1
                yield self.peek()
            if self.peek() != closing:
                raise self.invalid(f"expecting ',' or '{closing}'")
        self._at += 1

    def members(self) -> Iterator[str]:
        """Iterate over the JSON object at the cursor, yielding member names. The caller must consume each value."""
        for first in self.each("}"):
            if first != '"':
                raise self.invalid("expecting a name in double quotes")
            name = str(self.take())
            if self.peek() != ":":
                raise self.invalid("expecting ':'")
            self._at += 1
            self.peek()
            yield name

    def invalid(self, why: str) -> BadFile:
        start = self._text.rfind("\n", 0, self._at)
        column = self._at - start + (self._column if start < 0 else 0)
        why = why if self._at < len(self._text) else "the file ends too early"
        return BadFile(
            f"The file is not valid JSON in line {self.line():,}, column {column:,}: {why}. Download it again."
        )

    def _decode(self) -> tuple[Value, int]:
        try:
            value, end = _DECODE(self._text, self._at)
        except RecursionError:
            raise too_deep(self.line()) from None
        except json.JSONDecodeError as error:
            end = len(self._text) if error.msg.startswith("Unterminated") else error.pos
            if end - self._at <= MAX_VALUE_CHARS:
                self._at = error.pos
                raise self.invalid(error.msg.removesuffix(" at").removesuffix(" starting").lower()) from None
        if end - self._at > MAX_VALUE_CHARS:
            raise TooLarge(
                f"The object in line {self.line():,} has more than {MAX_VALUE_CHARS:,} characters. Export a list with"
                " one object for each payment."
            )
        return value, end

    def _fill(self) -> None:
        self.line()
        start = self._text.rfind("\n", 0, self._at)
        self._column = self._at - start - 1 + (self._column if start < 0 else 0)
        self._text, self._at, self._counted = self._text[self._at :], 0, 0
        self._singly_until = 0
        ahead = MAX_VALUE_CHARS + 100  # slack for a token that the chunk boundary cuts
        for part in self._parts:
            self._text += part
            if len(self._text) > 2 * ahead:
                self._fill_at = len(self._text) - ahead
                return
        self._fill_at = len(self._text) + 1


class Flattener:
    """A flattener of nested objects into text fields with dotted names. List values are joined with commas."""

    def __init__(self) -> None:
        self._below: dict[str, dict[str, str]] = {}
        self._count = 0
        self._outer: set[str] = set()  # names that stay as they are

    def fields_of_all(self, objects: list[Any], line: int) -> list[dict[str, str]]:
        """Flatten JSON objects into dicts with dotted field names. `line` is their line number, for error messages."""
        if len(objects) > 1:
            flat = list(map(dict, objects))
            with suppress(TypeError):
                is_plain = "".join(chain.from_iterable(map(dict.values, flat))).isprintable()
                is_whole = sum(map(len, flat)) == sum(map(len, objects))
                if is_plain and is_whole and self._outer.issuperset(chain.from_iterable(flat)):
                    return flat
        return [self.fields(members, line) for members in objects]

    def fields(self, members: Object, line: int) -> dict[str, str]:
        """Flatten a JSON object into a dict with dotted names. Raise BadFile for too many levels or names."""
        fields: dict[str, str] = {}
        more: list[tuple[str, str]] = []
        self._add(members, "", fields, more, line, 1)
        if more:
            lists = {name: [fields[name]] for name, _ in more}
            for name, text in more:
                lists[name].append(text)
            fields |= {name: ", ".join(filter(None, texts)) for name, texts in lists.items()}
        if not "".join(fields.values()).isprintable():
            return {name: _NO_TEXT.sub("\ufffd", text) for name, text in fields.items()}
        return fields

    def _add(
        self, members: Object, above: str, fields: dict[str, str], more: list[tuple[str, str]], line: int, depth: int
    ) -> None:
        if depth > MAX_DEPTH:
            raise too_deep(line)
        names = self._below.get(above) or self._below.setdefault(above, {})
        for key, value in members:
            name = names.get(key) or self._name(above, key, line)
            if type(value) is not str:
                if type(value) is tuple:
                    self._add(value, name, fields, more, line, depth + 1)
                    continue
                if type(value) is list:
                    self._add(tuple([(key, each) for each in value]), above, fields, more, line, depth + 1)
                    continue
                value = "" if value is None else "true" if value else "false"
            if name in fields:
                more.append((name, value))
            else:
                fields[name] = value

    def _name(self, above: str, key: str, line: int) -> str:
        name = _NO_TEXT.sub("\ufffd", f"{above}.{key}" if above else key or '""')
        self._count += 1
        if self._count > MAX_NAMES or len(name) > MAX_NAME_CHARS:
            raise BadFile(
                f"Up to line {line:,}, the objects have more than {MAX_NAMES:,} different names, or one of more than"
                f" {MAX_NAME_CHARS} characters. Export a list with one object for each payment."
            )
        self._below[above][key] = name
        if name == key:
            self._outer.add(name)
        return name


def too_deep(line: int) -> BadFile:
    """Return the error for JSON that is nested too deeply."""
    return BadFile(f"The JSON in line {line:,} has more than {MAX_DEPTH} levels. Export a list of flatter objects.")

"""Location of JSON errors by line and column, without quoting the content."""

import json
import re
from dataclasses import dataclass

from fencewatch.workitems.jobs.payloads import LIMIT_DEPTH, Unparseable, parse
from fencewatch.workitems.jobs.payloads.explanations import unreadable

# Matches a string (with its colon if it is a key), a bracket or another value. It never backtracks.
_TOKEN = re.compile(rb'("(?:[^"\\]++|\\.)*+"?)(\s*+:)?|[\[\]{}]|[^\s"\[\]{},:]++', re.DOTALL)
_SURELY_VALID = re.compile(rb'"[^\\]*+|-?[0-9]{1,99}|true|false|null')


@dataclass(frozen=True, slots=True)
class Place:
    """The line and column of an error in a payload's JSON text. Both count from 1, and columns count characters."""

    line: int
    column: int

    def __str__(self) -> str:
        return f"line {self.line}, column {self.column}"


def place_of(body: bytes, refused: Unparseable) -> Place | None:
    """Return the line and column in the payload `body` of the parse error `refused`, or None if it cannot be found."""
    offset = _offset_of(body, refused.rule) if refused.offset is None else refused.offset
    if offset is None:
        return None
    lines = body[:offset].replace(b"\r\n", b"\n").replace(b"\r", b"\n")
    return Place(lines.count(b"\n") + 1, len(lines.rpartition(b"\n")[2].decode(errors="replace")) + 1)


def why_unparseable(body: bytes, refused: Unparseable) -> str:
    """Describe a parse error, such as `Payload is not valid JSON at line 3, column 7`."""
    place = place_of(body, refused)
    return f"{unreadable(refused.rule)}{f' at {place}' if place else ''}"


def first_fault(body: bytes) -> Place | None:
    """Return the line and column at which the payload `body` first breaks a rule of strict JSON, or None."""
    try:
        parse(body)
    except Unparseable as refused:
        return place_of(body, refused)
    return None


def is_too_deep(body: bytes) -> bool:
    """Return whether the JSON objects and arrays in the payload `body` nest deeper than LIMIT_DEPTH."""
    return _offset_of(body, "depth") is not None


def ends_early(body: bytes) -> bool:
    """Return whether the payload `body` ends inside a JSON object or array, as one does that was cut off."""
    depth = 0
    for token in _TOKEN.finditer(body):
        depth += (token[0] in b"[{") - (token[0] in b"]}")
    return depth > 0 and body.lstrip()[:1] in b"[{" and body.rstrip()[-1:] != b"}"


def _offset_of(body: bytes, rule: str) -> int | None:
    """Return the byte offset at which `body` first breaks the strict JSON rule named `rule`, or None."""
    keys: list[set[str]] = []  # of each open object or array
    for token in _TOKEN.finditer(body):  # Python's parser gives no offset for the strict rules
        broken = ""
        if token[0] in b"[{":
            keys.append(set())
            broken = "depth" if len(keys) > LIMIT_DEPTH else ""
        elif token[0] in b"]}":
            del keys[-1:]
        elif rule == "unique_keys":
            if token[2] and keys:
                key = json.loads(token[1])
                broken = rule if key in keys[-1] else ""
                keys[-1].add(key)
        elif rule != "depth":
            broken = _broken_by(token[1] or token[0])
        if broken == rule:
            return token.start()
    return None


def _broken_by(value: bytes) -> str:
    try:
        if not _SURELY_VALID.fullmatch(value):
            parse(value)
    except Unparseable as refused:
        return refused.rule
    return ""

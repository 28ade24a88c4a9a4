"""Lays out a payload or an error for reading. The result is plain text."""

import json
import re
from collections.abc import Iterator
from typing import Any, NamedTuple

MOST_CHARACTERS = 400_000  # of an indented text, which deep nesting would make huge
LONGEST_MESSAGE = 2_000  # characters
_TOKEN = re.compile(r'"(?:[^"\\]++|\\.)*+"|\[\s*+\]|\{\s*+\}|[\[\]{},:]|[^\s"\[\]{},:]++')
_FRAME = re.compile(r'^( *\| |)  File "', re.MULTILINE)  # in an exception group, each line has a margin
_TIME = re.compile(r"^\d{4}-\d\d-\d\d \d\d:\d\d:\d\d UTC\n", re.MULTILINE)  # heads each error of Fencewatch's own queue
_MESSAGES, _NAMES = ("message", "error", "msg"), ("name", "class", "exception", "type")
_TRACES = ("stack", "backtrace", "traceback", "stacktrace", "trace")


class Error(NamedTuple):
    """An error's message, and all else that it has. The message is empty if it could not be told."""

    message: str
    details: str


def indented(text: str) -> str:
    """Give each member of one-line JSON its own line. Only white space changes, so numbers keep their digits.

    Any other text is returned as it is.
    """
    if "\n" in text.strip() or not isinstance(_parsed(text), dict | list):
        return text
    parts, depth, size = [], 0, 0
    for piece in _TOKEN.findall(text):
        depth += (piece in ("[", "{")) - (piece in ("]", "}"))
        if piece in ("]", "}"):
            parts.append(f"\n{'  ' * depth}{piece}")
        elif piece in ("[", "{", ","):
            parts.append(f"{piece}\n{'  ' * depth}")
        else:
            parts.append(": " if piece == ":" else piece)
        size += len(parts[-1])
        if size > MOST_CHARACTERS:
            return text
    return "".join(parts)


def error_of(text: str, *, is_cut: bool = False) -> Error:
    """Find the message of an error, and write its trace as lines. It may be JSON, a Python traceback, or other text."""
    value = _parsed(text)
    while isinstance(value, dict) and value.keys() == {"value"}:  # as pg-boss wraps what is no error
        value = value["value"]
    if isinstance(value, dict):
        try:
            return _of_object(value)
        except RecursionError:
            return Error("", text)
    if isinstance(value, list):
        return Error("", indented(text))
    if is_cut and text.startswith("{"):
        return Error("", re.sub(r"\\.", lambda escape: "\n" if escape[0] == r"\n" else escape[0], text))
    return _of_text(value if isinstance(value, str) else text, is_cut=is_cut)


class _Number(str):
    """A JSON number with the digits that it was written with."""

    __slots__ = ()


def _parsed(text: str) -> Any:
    try:
        return json.loads(text, parse_float=_Number, parse_int=_Number)
    except ValueError, RecursionError:
        return None


def _of_text(text: str, *, is_cut: bool) -> Error:
    newest = next((one for one in _TIME.split(text) if one.strip()), "").strip()
    message = newest.partition("\n")[0]
    if frames := list(_FRAME.finditer(newest)):  # Python names the exception below its last frame
        lines, margin = newest[frames[-1].start() :].split("\n"), frames[-1][1]
        lines = [line.removeprefix(margin) for line in lines if line.startswith(margin)]
        first = next((n for n, line in enumerate(lines) if not line.startswith(" ")), len(lines))
        message = "" if is_cut else "\n".join(lines[first:]).strip()
    if len(message) > LONGEST_MESSAGE:
        return Error(f"{message[:LONGEST_MESSAGE]}…" if message != text.strip() else "", text)
    return Error(message, "" if message == text.strip() else text)


def _of_object(value: dict[str, Any]) -> Error:
    texts = {key: one for key, one in value.items() if isinstance(one, str) and one.strip()}
    key, name = (next((one for one in keys if one in texts), "") for keys in (_MESSAGES, _NAMES))
    trace = next((one for one in _TRACES if one in texts), "")
    rest = dict(value)
    message = _of_text(texts[key or trace], is_cut=False).message if key or trace else ""
    if key and message == texts[key].strip():
        del rest[key]
    if key and name and not message.startswith(texts[name]):
        message = f"{rest.pop(name)}: {message}"
    lines = rest.pop(trace).splitlines() if trace else []
    return Error(message, "\n".join((*lines, *_outline(rest, ""))))


def _outline(value: dict[str, Any] | list[Any], indent: str) -> Iterator[str]:
    """Yield the members of a JSON value as lines. A text's own lines stand below its name."""
    members = value.items() if isinstance(value, dict) else (("", one) for one in value)
    for key, one in members:
        name = f"{indent}{key}:" if isinstance(value, dict) else f"{indent}-"
        if one and isinstance(one, dict | list):
            yield name
            yield from _outline(one, f"{indent}  ")
        elif isinstance(one, str) and "\n" in one:
            yield name
            yield from (f"{indent}  {line}" for line in one.split("\n"))
        else:
            yield f"{name} {one if isinstance(one, str) else json.dumps(one)}"

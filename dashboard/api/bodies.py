"""Request bodies of the HTTP API: one JSON object in UTF-8, of limited size, depth and width."""

import json
import re
from typing import Any

from django.http import HttpRequest, UnreadablePostError

from fencewatch.dashboard.api.problems import Problem, invalid
from fencewatch.dashboard.processes.request_buffer import MAX_API_BYTES

MAX_DEPTH = 16
MAX_DIGITS = 30
MAX_MEMBERS = 100  # of one object; the widest that an endpoint takes is a batch's filter
MAX_VALUES = 50_000  # members and elements at all levels; a batch that lists the most items has 40,002

# Skips to the next bracket or comma outside a string, or to the end. It never backtracks.
_NEXT_MARK = re.compile(rb'(?:[^"\[\]{},]++|"(?:[^"\\]++|\\.)*+"?)*+(.?)', re.DOTALL)


def refuse_large(request: HttpRequest) -> None:
    """Raise a problem if the request announces a body that is too large. It reads nothing."""
    length = request.META.get("CONTENT_LENGTH", "")
    if length.isascii() and length.isdecimal() and int(length.lstrip("0")[:18] or 0) > MAX_API_BYTES:
        raise _too_large()


def read(request: HttpRequest) -> dict[str, Any]:
    """Read and parse the body, and keep it for `request.body`. Raise a problem with the cause if it is unfit."""
    charset = (request.content_params or {}).get("charset", "utf-8")
    if (
        request.content_type != "application/json"
        or charset.lower() != "utf-8"
        or "Content-Encoding" in request.headers
    ):
        raise wrong_media_type()
    # Django takes a chunked body for an empty one.
    is_chunked = not request.META.get("CONTENT_LENGTH") and request.META.get("wsgi.input_terminated")
    try:
        body = (request.META["wsgi.input"] if is_chunked else request).read(MAX_API_BYTES + 1)
    except UnreadablePostError, OSError:
        raise _malformed("is incomplete") from None
    if len(body) > MAX_API_BYTES:
        raise _too_large()
    request._body = body
    _check_shape(body)
    try:
        found = json.loads(
            body.decode("utf-8-sig"), object_pairs_hook=_object, parse_int=_int, parse_constant=_constant
        )
    except UnicodeDecodeError:
        raise _malformed("is not UTF-8") from None
    except json.JSONDecodeError as error:
        raise _malformed(f"is not JSON: see line {error.lineno}, column {error.colno}") from None
    if not isinstance(found, dict):
        raise _malformed("must be a JSON object")
    _check_values(found)
    return found


def wrong_media_type() -> Problem:
    """Return the problem for a body that is not declared as JSON in UTF-8."""
    return Problem(415, "unsupported_media_type", "Send uncompressed JSON in UTF-8, as Content-Type: application/json.")


def _check_shape(body: bytes) -> None:
    """Raise a problem if the text is nested too deeply or has too many values.

    Parsed values take up to a hundred times the memory of their text, so this counts brackets and commas beforehand,
    and stops at the first limit. Invalid JSON is left to the parser, which stops no later than this scan.
    """
    room: list[int] = []  # for further members or elements, in each open object or array
    values = 0
    for found in _NEXT_MARK.finditer(body):
        mark = found[1]
        if mark in (b"{", b"["):
            room.append(MAX_MEMBERS if mark == b"{" else MAX_VALUES)
        elif mark != b",":
            del room[-1:]
        if not room:
            return
        if mark in (b"{", b"[", b","):
            room[-1] -= 1
            values += 1
        if len(room) > MAX_DEPTH:
            raise _malformed(f"is nested more than {MAX_DEPTH} deep")
        if values > MAX_VALUES:
            raise invalid(("body", f"It may have at most {MAX_VALUES:,} members and elements in all."))
        if room[-1] < 0:
            raise invalid(("body", f"An object may have at most {MAX_MEMBERS} members. Leave out the unknown ones."))


def _check_values(value: Any) -> None:
    if isinstance(value, str):
        try:
            value.encode()
        except UnicodeEncodeError:
            raise _malformed("has half of a surrogate pair") from None
        if "\0" in value:
            raise _malformed("has a NUL character")
    elif isinstance(value, dict | list):
        for part in [*value, *value.values()] if isinstance(value, dict) else value:
            _check_values(part)
    elif isinstance(value, float) and abs(value) >= 10**MAX_DIGITS:
        raise _too_many_digits()


def _object(pairs: list[tuple[str, Any]]) -> dict[str, Any]:
    found = dict(pairs)
    if len(found) < len(pairs):
        raise _malformed("has a member twice")
    return found


def _int(text: str) -> int:
    if len(text.lstrip("-")) > MAX_DIGITS:
        raise _too_many_digits()
    return int(text)


def _constant(text: str) -> None:
    raise _malformed(f"has {text}, which is not JSON")


def _malformed(fault: str) -> Problem:
    return Problem(400, "malformed_json", f"The body {fault}.")


def _too_many_digits() -> Problem:
    return _malformed(f"has a number of more than {MAX_DIGITS} digits")


def _too_large() -> Problem:
    return Problem(413, "too_large", f"The body may have at most {MAX_API_BYTES:,} bytes.")

"""Size-limited reading of a WSGI request body, without trusting its Content-Length."""

from collections.abc import Mapping
from typing import Any


class TooLarge(Exception):
    """The request body exceeds the size limit."""


class CutShort(Exception):
    """The request body is truncated, or its HTTP framing is invalid."""


def read_body(environ: Mapping[str, Any], *, maximum: int) -> bytes:
    """Return the body of a WSGI request, of at most `maximum` bytes. Raises TooLarge or CutShort."""
    length = _length(environ)
    if length is not None and length > maximum:
        raise TooLarge
    try:
        body: bytes = environ["wsgi.input"].read(maximum + 1 if length is None else length)
    except Exception as error:
        raise CutShort from error
    if len(body) > maximum:
        raise TooLarge
    if length is not None and len(body) < length:
        raise CutShort
    return body


def _length(environ: Mapping[str, Any]) -> int | None:
    """Return the number of body bytes to read, or None to read until the input ends."""
    length = environ.get("CONTENT_LENGTH", "")
    if length:
        if not (length.isascii() and length.isdigit()) or len(length) > 18:
            raise CutShort
        return int(length)
    return None if environ.get("wsgi.input_terminated") else 0  # only some servers allow reading to the end

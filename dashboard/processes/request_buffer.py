"""A buffer that detects when an HTTP request is complete.

It validates nothing: gunicorn's parser reads the bytes afterwards, and rejects a malformed or truncated request.
"""

import re

MAX_HEAD_BYTES = 65_536
MAX_CHUNKS = 50_000
"""The limit for a chunked body. gunicorn's parser needs microseconds per chunk, even for a chunk of one byte."""

MAX_FILE_BYTES = 64 * 1024 * 1024
FILES_GO_TO = b"POST /reports/ HTTP/"
"""The upload of a provider's report, which may be larger than any other request."""

MAX_API_BYTES = 4 * 1024 * 1024
"""The limit for a body in the HTTP API. It holds a payload of 1 MiB, also if JSON escapes every character."""

_MAX_LINE_BYTES = 8_190
_TO_API = re.compile(rb"[A-Z]+ /api/")
_LENGTH = re.compile(rb"\r\ncontent-length:[ \t]*([0-9]+)[ \t]*\r\n", re.IGNORECASE)
_CHUNKED = re.compile(rb"\r\ntransfer-encoding:", re.IGNORECASE)
_EXPECTS = re.compile(rb"\r\nexpect:[ \t]*100-continue", re.IGNORECASE)


class Incoming:
    """The bytes received so far of one HTTP request. `maximum` is the size limit of the body, in bytes."""

    def __init__(self, *, maximum: int) -> None:
        self.data = bytearray()
        self.has_head = False
        self.is_whole = False
        self.expects_continue = False  # the client waits for permission to send the body
        self.has_file = False
        self._maximum = maximum
        self._is_refused = False  # the API answers an announced body that is too large at once
        self._chunked = False
        self._chunks = 0
        self._at = 0  # the end of the request, or how far it was searched

    @property
    def is_for_api(self) -> bool:
        """True if the request's path is in the HTTP API, even if its head is incomplete."""
        return _TO_API.match(self.data) is not None

    def add(self, data: bytes) -> bool:
        """Append bytes. Return True if the request can be handled now, because it is complete or too large."""
        self.data += data
        if not self.has_head:
            end = self.data.find(b"\r\n\r\n", max(self._at - 3, 0))
            self._at = len(self.data)
            if end < 0:
                return len(self.data) > MAX_HEAD_BYTES
            self._read_head(end + 4)
        if self._chunked:
            return self._has_last_chunk() or len(self.data) > 2 * self._maximum + MAX_HEAD_BYTES
        self.is_whole = len(self.data) >= self._at
        return self.is_whole or self._is_refused or self._at > self._maximum + MAX_HEAD_BYTES

    def _read_head(self, size: int) -> None:
        head = bytes(self.data[:size])
        self.has_file = head.startswith(FILES_GO_TO)
        if self.has_file:
            self._maximum = MAX_FILE_BYTES
        if self.is_for_api:
            self._maximum = min(self._maximum, MAX_API_BYTES)
        length = _LENGTH.search(head)
        self.has_head = True
        is_chunked = _CHUNKED.search(head) is not None
        self._chunked = is_chunked and not length  # gunicorn refuses a request with both headers
        # 18 digits are enough to see that it is too large. Leading zeros are ignored, as in gunicorn's parser.
        digits = length[1].lstrip(b"0")[:18] if length and not is_chunked else b""
        self._at = size + int(digits or b"0")
        self._is_refused = self.is_for_api and self._at - size > self._maximum
        self.expects_continue = _EXPECTS.search(head) is not None

    def _has_last_chunk(self) -> bool:
        """Return True if the chunked body is complete or invalid, and False if more bytes are needed."""
        while (end := self.data.find(b"\r\n", self._at)) >= 0:  # `_at` is where the next chunk's size line starts
            try:
                size = int(self.data[self._at : end].partition(b";")[0], 16)
            except ValueError:
                return True
            if size <= 0:
                self.is_whole = self.data.find(b"\r\n\r\n", end) >= 0  # there may be trailers before it
                return self.is_whole or len(self.data) - end > _MAX_LINE_BYTES
            self._at = end + 2 + size + 2
            self._chunks += 1
            if self._chunks > MAX_CHUNKS:
                return True
        return len(self.data) - self._at > _MAX_LINE_BYTES

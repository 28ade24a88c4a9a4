"""A gunicorn worker that buffers each request completely before a thread handles it.

Otherwise a few slow clients could occupy all threads. An incomplete request costs only memory and one of the
`worker_connections`. When connections run out, the oldest is closed; when memory does, the largest.
"""

import json
import socket
import sys
import threading
import time
from collections.abc import Iterator
from contextlib import suppress
from functools import partial
from http import HTTPStatus
from selectors import EVENT_READ, EVENT_WRITE
from typing import Any

from django.conf import settings
from gunicorn import util
from gunicorn.http.errors import LimitRequestHeaders, LimitRequestLine, ParseException
from gunicorn.http.parser import RequestParser
from gunicorn.workers.gthread import TConn, ThreadWorker

from fencewatch.dashboard.processes.request_buffer import Incoming

HEAD_SECONDS, BODY_SECONDS, FILE_SECONDS = 10, 30, 300
SEND_SECONDS = 30
"""The timeout for sending one part of a response."""

LINGER_SECONDS, DRAINED_BYTES = 10, 8 * 1024 * 1024
"""Limits for input that is read and discarded after the last response. Closing at once could lose that response."""

HELD_BYTES = 160 * 1024 * 1024
"""The memory limit for incomplete requests in one process: two large uploads, plus ordinary requests."""

_READ_BYTES = 65_536
_PARSED_BYTES = 8_192  # fed to the parser at a time, because it copies its buffer for each chunk
_SEND_BUFFER_BYTES = 1024 * 1024  # larger than a page, so that no thread waits for a slow client
# Some builds of Python, such as conda-forge's, lack this name, though the kernel has the option.
_NOTSENT_LOWAT: int | None = getattr(socket, "TCP_NOTSENT_LOWAT", {"linux": 25, "darwin": 0x201}.get(sys.platform))
_UNPARSED: dict[type[Exception], tuple[int, str, str]] = {
    LimitRequestLine: (414, "too_large", "The request line is too long. Use fewer or shorter filters."),
    LimitRequestHeaders: (431, "too_large", "The headers are too large, or too many."),
}
_MALFORMED = (400, "bad_request", "The request is not valid HTTP.")


class Connection(TConn):
    """A client connection, with its buffered request and its deadline."""

    incoming: Incoming
    rest: Iterator[bytes]
    timeout: float
    is_finished = False  # the last response was sent; further input is discarded
    ignored_bytes = 0


class BufferingWorker(ThreadWorker):
    """A threaded gunicorn worker whose event loop reads requests and whose threads handle only complete ones."""

    def __init__(self, *args: Any, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self._waiting: dict[Connection, None] = {}  # an ordered set, oldest first
        self._held = 0
        self._thread = threading.local()

    def accept(self, listener: socket.socket) -> None:
        """Accept a connection. If there are too many, close the one that waited longest."""
        try:
            client, address = listener.accept()
        except BlockingIOError, ConnectionAbortedError:
            return  # another process accepted it, or the client left
        self.nr_conns += 1
        if self.nr_conns >= self.worker_connections and self._waiting:
            self._drop(next(iter(self._waiting)))
        with suppress(OSError):  # the client may have left
            client.setsockopt(socket.SOL_SOCKET, socket.SO_SNDBUF, _SEND_BUFFER_BYTES)
        self._expect(Connection(self.cfg, client, address, listener.getsockname()), seconds=HEAD_SECONDS)

    def handle(self, conn: Connection) -> Any:
        """Parse and handle a buffered request. Runs in a pool thread."""
        self._thread.is_for_api = conn.incoming.is_for_api
        return super().handle(conn)

    def handle_error(self, req: Any, client: socket.socket, addr: Any, exc: Exception) -> None:
        """Answer a request that cannot be parsed, in the HTTP API with a problem instead of gunicorn's page."""
        if not (isinstance(exc, ParseException) and self._thread.is_for_api):
            super().handle_error(req, client, addr, exc)
            return
        self.log.warning("Invalid request to the HTTP API: %s", type(exc).__name__)  # its text may quote a token
        with suppress(OSError):
            _send_problem(client, *_UNPARSED.get(type(exc), _MALFORMED))

    def handle_request(self, req: Any, conn: Connection) -> Any:
        """Handle a buffered request. Runs in a pool thread."""
        req._expected_100_continue = False  # the body is complete, or too large
        if not conn.incoming.is_whole:
            req.force_close()
        conn.sock.settimeout(SEND_SECONDS)
        return super().handle_request(req, conn)

    def finish_request(self, conn: Connection, fs: Any) -> None:
        """After a response, keep the connection open for its next request, or close it if it cannot be reused."""
        self._held -= len(conn.incoming.data)
        if fs.cancelled() or fs.exception() or not fs.result():
            self._finish(conn)
            return
        begun = conn.parser.unreader.take_buffered() + b"".join(conn.rest)
        conn.parser = None  # frees its buffer
        self._expect(conn, seconds=self.cfg.keepalive)
        if begun:
            self._add(conn, begun)

    def murder_pending(self) -> None:
        """Close connections that are past their deadline, with status 408 if a request had begun."""
        now = time.monotonic()
        for conn in [waiting for waiting in self._waiting if waiting.timeout <= now]:
            if conn.is_finished or not conn.incoming.data:
                self._drop(conn)
                continue
            with suppress(OSError):
                seconds = _body_seconds(conn) if conn.incoming.has_head else HEAD_SECONDS
                text = f"The request took more than {seconds} seconds. Send it again."
                self.send_timeout(conn, text)
            self._forget(conn)
            self._finish(conn)

    def send_timeout(self, conn: Connection, text: str) -> None:
        """Send status 408 without blocking."""
        if conn.incoming.is_for_api:
            _send_problem(conn.sock, 408, "too_slow", text)
        else:
            util.write_error(conn.sock, 408, "Request Timeout", text)

    def _cap_keepalive(self, deadline: float) -> None:
        """At shutdown, shorten the deadline of idle connections, so that only requests in progress are awaited."""
        for conn in self._waiting:
            if conn.is_finished or not conn.incoming.data:
                conn.timeout = min(conn.timeout, deadline)

    def _expect(self, conn: Connection, *, seconds: float) -> None:
        conn.incoming = Incoming(maximum=settings.DATA_UPLOAD_MAX_MEMORY_SIZE)
        self._wait(conn, seconds=seconds)

    def _wait(self, conn: Connection, *, seconds: float) -> None:
        conn.timeout = time.monotonic() + seconds
        conn.sock.setblocking(False)
        self._waiting[conn] = None
        self.poller.register(conn.sock, EVENT_READ, partial(self._read, conn))

    def _read(self, conn: Connection, _: Any) -> None:
        if conn not in self._waiting:
            return  # it was closed for another connection in the same round of events
        try:
            data = conn.sock.recv(_READ_BYTES)
        except BlockingIOError:
            return
        except OSError:
            self._drop(conn)
            return
        if conn.is_finished:
            conn.ignored_bytes += len(data)
            if not data or conn.ignored_bytes > DRAINED_BYTES:
                self._drop(conn)
        elif data:
            self._add(conn, data)
        elif conn.incoming.data:
            self._hand_over(conn)  # the client stopped sending, but may still read the response
        else:
            self._drop(conn)

    def _add(self, conn: Connection, data: bytes) -> None:
        begins, had_head = not conn.incoming.data, conn.incoming.has_head
        self._held += len(data)
        if conn.incoming.add(data):
            self._hand_over(conn)
            return
        if conn.incoming.has_head and not had_head:
            conn.timeout = time.monotonic() + _body_seconds(conn)
            if conn.incoming.expects_continue:
                with suppress(OSError):
                    conn.sock.send(b"HTTP/1.1 100 Continue\r\n\r\n")
        elif begins:
            conn.timeout = time.monotonic() + HEAD_SECONDS
        if self._held > HELD_BYTES:
            self._drop(max(self._waiting, key=lambda waiting: len(waiting.incoming.data)))

    def _hand_over(self, conn: Connection) -> None:
        """Pass the buffered request to a thread as soon as the connection's previous response has been sent."""
        conn.timeout = time.monotonic() + SEND_SECONDS
        _count_as_full(conn.sock, above=1)
        self.poller.modify(conn.sock, EVENT_WRITE, partial(self._dispatch, conn))

    def _dispatch(self, conn: Connection, _: Any) -> None:
        """Queue the request for a thread, which parses the buffered bytes and so never blocks on reading the socket."""
        if conn not in self._waiting:
            return
        self._leave(conn)
        _count_as_full(conn.sock, above=0)
        conn.rest = _chunks(conn.incoming.data)
        conn.parser = RequestParser(self.cfg, conn.rest, conn.client)
        conn.data_ready = True
        self.enqueue_req(conn)

    def _finish(self, conn: Connection) -> None:
        """Shut down the sending side and wait for the client to close, so that no TCP reset cuts off the response."""
        conn.is_finished, conn.incoming, conn.parser = True, Incoming(maximum=0), None
        try:
            conn.sock.shutdown(socket.SHUT_WR)
        except OSError:  # the client left, or the thread closed it
            self.nr_conns -= 1
            conn.close()
        else:
            self._wait(conn, seconds=LINGER_SECONDS)

    def _leave(self, conn: Connection) -> None:
        del self._waiting[conn]
        self.poller.unregister(conn.sock)

    def _forget(self, conn: Connection) -> None:
        self._leave(conn)
        self._held -= len(conn.incoming.data)

    def _drop(self, conn: Connection) -> None:
        self._forget(conn)
        self.nr_conns -= 1
        conn.close()


class IntakeWorker(BufferingWorker):
    """The HTTP intake's worker, which reports timeouts as JSON."""

    def send_timeout(self, conn: Connection, text: str) -> None:
        """Send status 408 with a JSON body, like the intake's other refusals."""
        _send_json(conn.sock, 408, "application/json", {"outcome": "refused", "reason": "too_slow", "detail": text})


def _send_problem(client: socket.socket, status: int, code: str, detail: str) -> None:
    """Send an error in the format of dashboard/api/problems.py."""
    body = {"type": "about:blank", "title": HTTPStatus(status).phrase, "status": status, "code": code, "detail": detail}
    _send_json(client, status, "application/problem+json", body)


def _send_json(client: socket.socket, status: int, media_type: str, value: dict[str, Any]) -> None:
    body = json.dumps(value)
    head = f"HTTP/1.1 {status} {HTTPStatus(status).phrase}\r\nConnection: close\r\nContent-Type: {media_type}\r\n"
    util.write_nonblock(client, f"{head}Content-Length: {len(body)}\r\n\r\n{body}".encode())


def _body_seconds(conn: Connection) -> int:
    return FILE_SECONDS if conn.incoming.has_file else BODY_SECONDS


def _count_as_full(connection: socket.socket, *, above: int) -> None:
    """Make a socket poll as writable only while it has fewer than `above` unsent bytes (TCP_NOTSENT_LOWAT).

    A value of 0 restores the system's default.
    """
    if _NOTSENT_LOWAT is None:
        return
    with suppress(OSError):  # Unix sockets have no such limit, and their client is a proxy
        connection.setsockopt(socket.IPPROTO_TCP, _NOTSENT_LOWAT, above)


def _chunks(data: bytearray) -> Iterator[bytes]:
    for start in range(0, len(data), _PARSED_BYTES):
        yield bytes(data[start : start + _PARSED_BYTES])

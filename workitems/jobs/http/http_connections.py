"""httpx transports that lend each request a connection of its own.

The pool of httpcore counts a connection as idle until the request that it is assigned to begins. Another request may
then close it during the call, which puts the outcome in doubt (encode/httpcore, issue 1110). So no two requests use one
pool at the same time: each borrows a whole transport, until its response is closed.
"""

import math
import threading
import time
from collections import deque
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Mapping
from functools import partial
from typing import Any

import httpx

# Connections are unlimited, because a pool timeout would put the outcome in doubt.
DEFAULT_LIMITS = httpx.Limits(max_connections=None, max_keepalive_connections=100)


def must_share(options: Mapping[str, Any]) -> bool:
    """Return whether a client's options make its requests share connections, so that it needs httpx's own transport."""
    return bool(options.get("http2")) or options.get("limits", DEFAULT_LIMITS).max_connections is not None


class _Transports[T]:
    """The transports that no request uses. Each keeps at most one connection to a host open."""

    def __init__(
        self, kind: Callable[..., T], limits: httpx.Limits, *, verify: Any = True, cert: Any = None, **options: Any
    ) -> None:
        each = httpx.Limits(keepalive_expiry=limits.keepalive_expiry)
        self._create = partial(kind, verify=httpx.create_ssl_context(verify=verify, cert=cert), limits=each, **options)
        self._create()  # a bad option must raise now, and not after an effect has begun
        self._max_idle = math.inf if limits.max_keepalive_connections is None else limits.max_keepalive_connections
        self._idle_seconds = math.inf if limits.keepalive_expiry is None else limits.keepalive_expiry
        self._idle: deque[tuple[float, T]] = deque()  # by the time of expiry
        self._lock = threading.Lock()

    def borrow(self) -> T:
        with self._lock:
            return self._idle.pop()[1] if self._idle else self._create()

    def give_back(self, transport: T) -> list[T]:
        """Take a transport back, and return those that the caller must close."""
        with self._lock:
            now = time.monotonic()
            self._idle.append((now + self._idle_seconds, transport))
            return self._surplus(now)

    def close(self) -> list[T]:
        """Keep no more transports, and return those that the caller must close."""
        with self._lock:
            self._max_idle = 0
            return self._surplus(time.monotonic())

    def _surplus(self, now: float) -> list[T]:
        surplus = []
        while self._idle and (len(self._idle) > self._max_idle or self._idle[0][0] < now):
            surplus.append(self._idle.popleft()[1])
        return surplus


class Transport(httpx.BaseTransport):
    """A transport that threads can share. It takes the arguments of httpx.HTTPTransport."""

    def __init__(self, *, limits: httpx.Limits = DEFAULT_LIMITS, **options: Any) -> None:
        self._transports = _Transports(httpx.HTTPTransport, limits, **options)

    def handle_request(self, request: httpx.Request) -> httpx.Response:
        """Send a request on a connection that no other request has."""
        transport = self._transports.borrow()
        try:
            response = transport.handle_request(request)
        except BaseException:
            self._give_back(transport)
            raise
        assert isinstance(response.stream, httpx.SyncByteStream)
        response.stream = _Body(response.stream, partial(self._give_back, transport))
        return response

    def close(self) -> None:
        """Close the idle connections now, and the others when their responses are closed."""
        for transport in self._transports.close():
            transport.close()

    def _give_back(self, transport: httpx.HTTPTransport) -> None:
        for unused in self._transports.give_back(transport):
            unused.close()


class AsyncTransport(httpx.AsyncBaseTransport):
    """A transport that the tasks of an event loop can share. It takes the arguments of httpx.AsyncHTTPTransport."""

    def __init__(self, *, limits: httpx.Limits = DEFAULT_LIMITS, **options: Any) -> None:
        self._transports = _Transports(httpx.AsyncHTTPTransport, limits, **options)

    async def handle_async_request(self, request: httpx.Request) -> httpx.Response:
        """Send a request on a connection that no other request has."""
        transport = self._transports.borrow()
        try:
            response = await transport.handle_async_request(request)
        except BaseException:
            await self._give_back(transport)
            raise
        assert isinstance(response.stream, httpx.AsyncByteStream)
        response.stream = _AsyncBody(response.stream, partial(self._give_back, transport))
        return response

    async def aclose(self) -> None:
        """Close the idle connections now, and the others when their responses are closed."""
        for transport in self._transports.close():
            await transport.aclose()

    async def _give_back(self, transport: httpx.AsyncHTTPTransport) -> None:
        for unused in self._transports.give_back(transport):
            await unused.aclose()


class _Body(httpx.SyncByteStream):
    def __init__(self, stream: httpx.SyncByteStream, on_close: Callable[[], None]) -> None:
        self._stream, self._on_close = stream, on_close

    def __iter__(self) -> Iterator[bytes]:
        return iter(self._stream)

    def close(self) -> None:
        try:
            self._stream.close()
        finally:
            self._on_close()


class _AsyncBody(httpx.AsyncByteStream):
    def __init__(self, stream: httpx.AsyncByteStream, on_close: Callable[[], Awaitable[None]]) -> None:
        self._stream, self._on_close = stream, on_close

    def __aiter__(self) -> AsyncIterator[bytes]:
        return aiter(self._stream)

    async def aclose(self) -> None:
        try:
            await self._stream.aclose()
        finally:
            await self._on_close()

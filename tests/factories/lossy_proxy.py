"""An HTTP proxy on loopback that loses requests or replies, by a plan or by seeded chance."""

import random
from collections.abc import Callable, Iterator, Mapping
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass, field
from enum import StrEnum
from http.client import HTTPConnection
from http.server import BaseHTTPRequestHandler
from threading import Lock, Thread

from tests.factories.payment_provider import Server

_OF_ONE_HOP = {"connection", "content-length", "host", "keep-alive", "transfer-encoding"}


class Fate(StrEnum):
    DELIVERED = "delivered"
    REQUEST_LOST = "request lost"  # the server never sees it
    REPLY_LOST = "reply lost"  # the server has answered


@dataclass(kw_only=True)
class Exchange:
    """One request, and the server's reply if it got there. The names of headers are in lower case."""

    method: str
    path: str
    headers: Mapping[str, str]
    body: bytes
    fate: Fate
    status: int | None = None
    reply_headers: Mapping[str, str] = field(default_factory=dict)
    reply: bytes = b""

    @property
    def key(self) -> str | None:
        return self.headers.get("idempotency-key")


@dataclass(kw_only=True)
class LossyProxy:
    """A client sees both losses alike: the connection closes after it has sent its request.

    `plan`: the fates of the next POSTs. `meanwhile` is called after the server has answered or the request was lost,
    while the client still waits. It may kill the client, or change the reply.
    """

    url: str = ""
    exchanges: list[Exchange] = field(default_factory=list)
    plan: list[Fate] = field(default_factory=list)
    meanwhile: Callable[[Exchange], None] = lambda exchange: None
    _shares: tuple[float, float] = (0, 0)
    _chance: random.Random = field(default_factory=random.Random)
    _turn: Lock = field(default_factory=Lock)

    @property
    def calls(self) -> list[Exchange]:
        """The POSTs, without look-ups."""
        return [exchange for exchange in self.exchanges if exchange.method == "POST"]

    def lose(self, *, requests: float, replies: float, seed: int = 0) -> None:
        """From now on lose these shares. The same seed gives the same series of fates."""
        with self._turn:
            self._shares, self._chance = (requests, replies), random.Random(seed)

    def next_fate(self, method: str) -> Fate:
        with self._turn:
            if self.plan and method == "POST":
                return self.plan.pop(0)
            fates = (Fate.REQUEST_LOST, Fate.REPLY_LOST, Fate.DELIVERED)
            return self._chance.choices(fates, (*self._shares, 1 - sum(self._shares)))[0]


def _end_to_end(headers: list[tuple[str, str]]) -> dict[str, str]:
    return {name.lower(): value for name, value in headers if name.lower() not in _OF_ONE_HOP}


def _forward(exchange: Exchange, port: int) -> None:
    with closing(HTTPConnection("127.0.0.1", port)) as server:
        server.request(exchange.method, exchange.path, exchange.body or None, exchange.headers)
        reply = server.getresponse()
        exchange.reply_headers, exchange.reply = _end_to_end(reply.getheaders()), reply.read()
        exchange.status = reply.status


@contextmanager
def lossy_proxy(url: str) -> Iterator[LossyProxy]:
    """A running proxy before the server at `url`, which is on 127.0.0.1."""
    port, proxy = int(url.removeprefix("http://127.0.0.1:")), LossyProxy()

    class Handler(BaseHTTPRequestHandler):
        """It speaks HTTP/1.0, so each request has its own connection."""

        def do_POST(self) -> None:
            length = int(self.headers.get("Content-Length", 0))
            body = self.rfile.read(length)
            if len(body) < length:  # the client died while it was sending
                return
            headers, fate = _end_to_end(self.headers.items()), proxy.next_fate(self.command)
            exchange = Exchange(method=self.command, path=self.path, headers=headers, body=body, fate=fate)
            proxy.exchanges.append(exchange)
            if fate != Fate.REQUEST_LOST:
                _forward(exchange, port)
            proxy.meanwhile(exchange)
            if fate == Fate.DELIVERED:
                self.pass_on(exchange)

        def do_GET(self) -> None:
            self.do_POST()

        def pass_on(self, exchange: Exchange) -> None:
            assert exchange.status
            self.send_response_only(exchange.status)
            for name, value in {**exchange.reply_headers, "content-length": str(len(exchange.reply))}.items():
                self.send_header(name, value)
            self.end_headers()
            self.wfile.write(exchange.reply)

        def handle(self) -> None:
            with suppress(BrokenPipeError, ConnectionResetError):  # the client was killed
                super().handle()

    server = Server(("127.0.0.1", 0), Handler)
    thread = Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True)
    thread.start()
    proxy.url = f"http://127.0.0.1:{server.server_port}"
    try:
        yield proxy
    finally:
        server.shutdown()
        server.server_close()
        thread.join()

"""Receivers of notices: a webhook whose answer the test chooses, and a mail server that keeps its mails."""

import json
import socket
import socketserver
import threading
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from itertools import chain, repeat
from typing import Any
from unittest.mock import Mock, patch
from urllib.parse import urlsplit

from requests.adapters import HTTPAdapter

from fencewatch.workitems.features.alerting.notifications import channels

SECRET = "canary-secret-0123456789"


@dataclass
class Webhook:
    """The notices that a server got. It answers with `status`, and waits until `may_answer` is set."""

    port: int = 0
    status: int = 200
    answer: bytes = b""
    refuses: str = ""  # a request with this text gets 404
    got: list[dict[str, Any]] = field(default_factory=list)
    paths: list[str] = field(default_factory=list)
    may_answer: threading.Event = field(default_factory=threading.Event)

    @property
    def url(self) -> str:
        """An address as the file of channels has it, with a secret in its path and in its header."""
        query = f"rto=60&+X-Token={SECRET}-header"  # apprise's own read timeout is four seconds
        return f"json://{SECRET}-user:{SECRET}-password@127.0.0.1:{self.port}/{SECRET}/?{query}"

    @property
    def texts(self) -> list[str]:
        """Title and text of each message."""
        return [f"{notice['title']}\n{notice['message']}" for notice in self.got]


@contextmanager
def webhook(*, status: int = 200, hangs: bool = False) -> Iterator[Webhook]:
    """Run a webhook's server on the loopback address. With `hangs` it does not answer."""
    receiver = Webhook(status=status)
    if not hangs:
        receiver.may_answer.set()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            body = json.loads(self.rfile.read(int(self.headers["Content-Length"])))
            receiver.may_answer.wait(180)
            receiver.paths.append(self.path)
            status = 404 if receiver.refuses and receiver.refuses in json.dumps(body) else receiver.status
            if status == 200:
                receiver.got.append(body)
            self.send_response(status)
            self.send_header("Content-Length", str(len(receiver.answer)))
            self.end_headers()
            self.wfile.write(receiver.answer)

        def log_message(self, *_: object) -> None:
            """Quiet."""

    server = ThreadingHTTPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    receiver.port = server.server_port
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02})
    thread.start()
    try:
        yield receiver
    finally:
        receiver.may_answer.set()
        server.shutdown()
        thread.join()
        server.server_close()


@contextmanager
def hosted_service() -> Iterator[Webhook]:
    """Stand in for every service with a fixed address, whose host begins the path. No other host can be looked up."""
    send, look_up = HTTPAdapter.send, socket.getaddrinfo

    def send_here(adapter: HTTPAdapter, request: Any, **options: Any) -> Any:
        if (host := urlsplit(request.url).hostname) != "127.0.0.1":
            request.url = f"http://127.0.0.1:{receiver.port}/{host}{request.path_url}"
        return send(adapter, request, **options | {"proxies": {}, "timeout": 60})

    def only_loopback(host: str, *more: Any, **options: Any) -> Any:
        assert host in ("127.0.0.1", "localhost"), f"a request to {host}"
        return look_up(host, *more, **options)

    with (
        webhook() as receiver,
        patch.object(HTTPAdapter, "send", send_here),
        patch.object(socket, "getaddrinfo", only_loopback),
        patch.multiple(channels, PAUSE_SECONDS=0),
    ):
        receiver.answer = b'{"requestId": "1"}'
        yield receiver


def send_until(messages: list[channels.Message], *, answers: int) -> list[channels.Sent]:
    """Send with a deadline of 60 seconds, on a clock that jumps to it when so many URLs have answered."""
    clock = Mock(monotonic=Mock(side_effect=chain(repeat(0, 1 + answers), repeat(60))))
    with patch.multiple(channels, time=clock, READ_SECONDS=60):
        return channels.send(messages, seconds=60)


@dataclass
class Mailbox:
    """The mails that a mail server got."""

    port: int = 0
    got: list[str] = field(default_factory=list)

    @property
    def url(self) -> str:
        return f"mailto://{SECRET}:{SECRET}-password@127.0.0.1:{self.port}?from=fencewatch@example.org&to=oncall@example.org&smtp=127.0.0.1&mode=insecure"


@contextmanager
def mail_server() -> Iterator[Mailbox]:
    """Run a mail server with the few commands of SMTP (RFC 5321) that one mail needs. It refuses `left@`."""
    box = Mailbox()

    class Handler(socketserver.StreamRequestHandler):
        def handle(self) -> None:
            self.say("220 ready")
            while line := self.rfile.readline().decode().strip():
                match line.split(" ")[0].upper():
                    case "EHLO":
                        self.say("250-here\r\n250 AUTH PLAIN LOGIN")
                    case "AUTH":
                        self.say("235 signed in")
                    case "RCPT" if "<left@" in line:
                        self.say("550 no such user")
                    case "DATA":
                        self.say("354 go on")
                        box.got.append(self.message())
                        self.say("250 taken")
                    case "QUIT":
                        self.say("221 bye")
                        return
                    case _:
                        self.say("250 fine")

        def message(self) -> str:
            lines = []
            while (line := self.rfile.readline().decode().rstrip("\r\n")) != ".":
                lines.append(line)
            return "\n".join(lines)

        def say(self, text: str) -> None:
            self.wfile.write(f"{text}\r\n".encode())

    server = socketserver.ThreadingTCPServer(("127.0.0.1", 0), Handler)
    server.daemon_threads = True
    box.port = server.server_address[1]
    thread = threading.Thread(target=server.serve_forever, kwargs={"poll_interval": 0.02})
    thread.start()
    try:
        yield box
    finally:
        server.shutdown()
        thread.join()
        server.server_close()

"""HTTP server code for the demo's fake payment API and SMS gateway: JSON on loopback, and `/control` for outages."""

import argparse
import json
from collections.abc import Callable
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from typing import ClassVar

from fencewatch.demo.world.outages import Outages


class LoopbackServer(ThreadingHTTPServer):
    """A threaded HTTP server that can exit while responses are still delayed."""

    daemon_threads = True
    request_queue_size = 64


class JsonHandler(BaseHTTPRequestHandler):
    """A base JSON request handler for the fake services. It serves `/control`, the path that schedules outages."""

    protocol_version = "HTTP/1.1"
    outages: ClassVar[Outages]

    def answer(self, code: int, body: dict[str, object], **headers: str) -> None:
        """Send a JSON response."""
        self.send(code, json.dumps(body).encode(), "application/json", **headers)

    def send(self, code: int, content: bytes, kind: str, **headers: str) -> None:
        """Send a response. Ignore a client that has already closed the connection."""
        try:
            self.send_response(code)
            self.send_header("Content-Type", kind)
            self.send_header("Content-Length", str(len(content)))
            for name, value in headers.items():
                self.send_header(name.replace("_", "-"), value)
            self.end_headers()
            self.wfile.write(content)
        except ConnectionError:
            self.close_connection = True

    def body(self) -> bytes:
        """Read the request's body."""
        return self.rfile.read(int(self.headers.get("Content-Length") or 0))

    def control(self) -> bool:
        """Serve the request if it is for `/control`, which schedules outages. Return False for any other path."""
        if self.path != "/control":
            return False
        self.answer(200, self.outages.control(self.command, self.body()))
        return True

    def do_DELETE(self) -> None:
        if not self.control():
            self.answer(404, {"error": "no such path"})

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002  # the base class's name
        """Suppress the access log, because each fake service already logs its effects to a file."""


def parse_arguments() -> tuple[int, Path]:
    """Parse a fake service's command line: `--port` to listen on, and `--record`, the file that logs its effects."""
    parser = argparse.ArgumentParser()
    parser.add_argument("--port", type=int, required=True)
    parser.add_argument("--record", type=Path, required=True)
    options = parser.parse_args()
    return options.port, options.record


def serve(make_server: Callable[[int, Path], LoopbackServer]) -> None:
    """Run a server until it is interrupted."""
    server = make_server(*parse_arguments())
    try:
        server.serve_forever(poll_interval=0.2)
    except KeyboardInterrupt:
        pass
    finally:
        server.server_close()

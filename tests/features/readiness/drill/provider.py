"""A provider for drills, which tells how often it has paid for a key."""

import json
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from urllib.parse import unquote


class Bank(ThreadingHTTPServer):
    """It drops repeats of a key, unless a call asks for a new payment."""

    daemon_threads = True

    def __init__(self) -> None:
        super().__init__(("127.0.0.1", 0), Desk)
        self.paid: Counter[str] = Counter()

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.server_port}"


class Desk(BaseHTTPRequestHandler):
    server: Bank

    def do_POST(self) -> None:
        key = self.headers["Idempotency-Key"]
        self.server.paid[key] += 1 if self.path.endswith("?new") else not self.server.paid[key]
        self._answer(201, {"id": "re_1"} | ({"status": "pending"} if self.path == "/pending" else {}))

    def do_GET(self) -> None:
        times = self.server.paid[unquote(self.path.rpartition("/")[2])]
        if self.path.startswith("/count"):
            self._answer(200, times)
        else:
            self._answer(200 if times else 404, {"id": "re_1"})

    def _answer(self, status: int, body: object) -> None:
        content = json.dumps(body).encode()
        self.send_response(status)
        self.send_header("Content-Length", str(len(content)))
        self.end_headers()
        self.wfile.write(content)

    def log_message(self, *_: object) -> None:
        pass


@contextmanager
def running() -> Iterator[Bank]:
    with Bank() as server:
        thread = Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05})
        thread.start()
        yield server
        server.shutdown()
        thread.join()

"""A payment provider on loopback that can fail, and can keep its callers waiting."""

import json
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Event, Thread

from tests.benchmarks.shop.handlers import CALL_SECONDS


class Provider(ThreadingHTTPServer):
    """A server that answers `fault` for `fault_seconds` from its first call. Later calls wait until `gate` is set."""

    request_queue_size = 500

    def __init__(self, *, fault: int = 0, fault_seconds: float = 0) -> None:
        super().__init__(("127.0.0.1", 0), _Handler)
        self.fault, self.fault_seconds = fault, fault_seconds
        self.gate = Event()
        self.arrivals: list[float] = []  # the times of all calls
        self.waiting: list[str] = []  # the paths of the calls at the gate
        self.succeeded: set[str] = set()  # idempotency keys

    @property
    def address(self) -> str:
        return f"127.0.0.1:{self.server_port}"

    def is_past_fault(self) -> bool:
        return bool(self.arrivals) and time.monotonic() >= self.arrivals[0] + self.fault_seconds

    @contextmanager
    def serving(self) -> Iterator[None]:
        with self:
            Thread(target=self.serve_forever, args=[0.05], daemon=True).start()
            try:
                yield
            finally:
                self.gate.set()
                self.shutdown()

    def status_of(self, path: str, key: str) -> int:
        """Take one call, and return its HTTP status when its response is due."""
        self.arrivals.append(time.monotonic())
        if not self.is_past_fault():
            time.sleep(CALL_SECONDS)
            return self.fault
        self.waiting.append(path)
        self.gate.wait()
        self.waiting.remove(path)
        time.sleep(CALL_SECONDS)
        self.succeeded.add(key)
        return 200


class _Handler(BaseHTTPRequestHandler):
    protocol_version = "HTTP/1.1"
    disable_nagle_algorithm = True
    server: Provider

    def handle(self) -> None:
        with suppress(ConnectionError):  # a run ends by killing its worker
            super().handle()

    def do_POST(self) -> None:
        self.rfile.read(int(self.headers["Content-Length"]))
        key = self.headers.get("Idempotency-Key", "")
        status = self.server.status_of(self.path, key)
        body = json.dumps({"id": key, "status": "succeeded"} if status == 200 else {}).encode()
        self.send_response(status)
        if status == 429:
            self.send_header("Retry-After", "1")
        self.send_header("Content-Type", "application/json")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_: object) -> None:
        """Write no line for each call."""

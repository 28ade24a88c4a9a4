"""The bank that every job of the contract calls. It counts the runs, and decides how each of them ends.

A job only sends its id and its payload, and raises the answer's text unless it is a success. The payload's `first_run`
says what becomes of the job's first run. Each later run pays, unless `later_runs` says otherwise.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from http.server import BaseHTTPRequestHandler
from threading import Event, Lock, Thread

from tests.factories.payment_provider import Server

CUSTOMER = "ann@example.com"  # each error quotes her, and no page may
FAILS, HANGS, IS_INVALID = {"first_run": "fails"}, {"first_run": "hangs"}, {"first_run": "is invalid", "amount": ""}
_ERRORS = {"fails": (503, f"status 503 for {CUSTOMER}"), "is invalid": (422, f"invalid amount for {CUSTOMER}")}


class Bank:
    """A call can be held at a gate: a job that hangs has one of its own, and all jobs of a slow worker share one."""

    def __init__(self) -> None:
        self.url = ""
        self.runs: Counter[str] = Counter()
        self.payments: list[str] = []
        self._gates: defaultdict[str, Event] = defaultdict(Event)
        self._lock = Lock()

    def open(self, gate: str) -> None:
        self._gate(gate).set()

    def _gate(self, name: str) -> Event:
        with self._lock:
            return self._gates[name]

    def run(self, job: str, payload: dict, *, gate: str) -> tuple[int, str]:
        with self._lock:
            self.runs[job] += 1
            fate = payload.get("first_run") if self.runs[job] == 1 else payload.get("later_runs")
        if gate or fate == "hangs":
            self._gate(gate or job).wait()
        if fate in _ERRORS:
            return _ERRORS[fate]
        self.payments.append(job)
        return 201, "paid"


@contextmanager
def running_bank() -> Iterator[Bank]:
    """POST /<gate>/<job> is a run, with an empty gate if the worker is healthy. GET /payments/<job> is a lookup."""
    bank = Bank()

    class Handler(BaseHTTPRequestHandler):
        def do_POST(self) -> None:
            gate, _, job = self.path.removeprefix("/").rpartition("/")
            self.reply(*bank.run(job, json.loads(self.rfile.read(int(self.headers["Content-Length"]))), gate=gate))

        def do_GET(self) -> None:
            job = self.path.rpartition("/")[2]
            is_paid = job in bank.payments
            self.reply(200 if is_paid else 404, json.dumps({"status": "paid"} if is_paid else {"error": "no payment"}))

        def reply(self, status: int, text: str) -> None:
            with suppress(ConnectionError):  # its worker was killed
                self.send_response(status)
                self.send_header("Content-Type", "application/json")
                self.send_header("Content-Length", str(len(text)))
                self.end_headers()
                self.wfile.write(text.encode())

        def log_message(self, *_: object) -> None:
            pass

    with Server(("127.0.0.1", 0), Handler) as server:
        server.block_on_close = False  # the calls of killed workers are held for ever
        Thread(target=server.serve_forever, kwargs={"poll_interval": 0.05}, daemon=True).start()
        bank.url = f"http://127.0.0.1:{server.server_port}"
        try:
            yield bank
        finally:
            server.shutdown()

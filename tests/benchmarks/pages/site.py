"""The pages of one database under gunicorn, and a browser that asks for them."""

import os
import socket
import subprocess
import sys
import time
from collections.abc import Iterator, Mapping
from contextlib import contextmanager
from dataclasses import dataclass
from http.client import HTTPConnection
from pathlib import Path

from tests.benchmarks.server import Void

PLAIN = "/work/find/"  # the frame of every page for a person who is signed in, and one sentence


@dataclass(frozen=True, kw_only=True)
class Answer:
    milliseconds: float
    status: int
    tag: str


@contextmanager
def served(database: str, *, log: Path, settings: Mapping[str, str]) -> Iterator[int]:
    """Serve the pages as in production, and give their port. The environment names another database of this server."""
    urls = {name: f"{url.rpartition('/')[0]}/{database}" for name, url in os.environ.items() if "DATABASE_URL" in name}
    usual = {"FENCEWATCH_POOL_SIZE": "8", "FENCEWATCH_LOG_LEVEL": "INFO"}
    with socket.create_server(("127.0.0.1", 0)) as listener, log.open("a") as errors:
        port, bind = listener.getsockname()[1], {"FENCEWATCH_BIND": f"fd://{listener.fileno()}"}
        server = subprocess.Popen(
            [sys.executable, "-m", "gunicorn", "--config", "python:fencewatch.dashboard.gunicorn_pages"],
            env={**os.environ, **urls, **usual, **bind, **settings},
            pass_fds=[listener.fileno()],
            stderr=errors,
        )
    with server:
        try:
            yield port
        finally:
            server.terminate()


def ask(port: int, address: str, *, session: str, tag: str = "", may_be_empty: bool = False) -> Answer:
    """Load a page; or, with the tag of an earlier answer, ask for news. Raises: Void, unless the answer is whole."""
    headers = {"Host": "localhost", "Cookie": f"fencewatch_session={session}"}
    if tag:
        headers |= {"HX-Request": "true", "If-None-Match": tag}
    connection = HTTPConnection("127.0.0.1", port, timeout=60)
    try:
        connection.connect()
        started = time.perf_counter()
        connection.request("GET", address, headers=headers)
        response = connection.getresponse()
        body = response.read()
        took = time.perf_counter() - started
    finally:
        connection.close()
    if response.status not in ((400,) if address == PLAIN else (200, 304)):
        raise Void(f"{address} answered {response.status}")
    if b"took too long" in body or b"not counted in time" in body or (b"Nothing matches" in body and not may_be_empty):
        raise Void(f"{address} left something out")
    if b"The database is suspended" in body:
        raise Void(f"{address} shows a suspended database, which has no causes and no actions")
    return Answer(milliseconds=1000 * took, status=response.status, tag=response.getheader("ETag", ""))

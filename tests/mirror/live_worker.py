"""A team's worker in a thread, with plain SQL. It pays once for each claim, and a test may freeze it before it pays."""

import contextlib
import threading
from collections import Counter
from collections.abc import Iterator

import psycopg

from tests.factories.plain_worker import CLAIM, COMPLETE
from tests.fixtures.processes import wait_until


class LiveWorker(threading.Thread):
    def __init__(self, url: str, **more: str) -> None:
        super().__init__(daemon=True)
        self.paid: Counter[str] = Counter()
        self.completed: Counter[str] = Counter()
        self.lost: Counter[str] = Counter()  # completions that the fence stopped
        self.holds = ""
        self.thawed, self._ends = threading.Event(), threading.Event()
        self.thawed.set()
        self._connection = psycopg.connect(url, autocommit=True, **more)

    def run(self) -> None:
        with self._connection as connection:
            while not self._ends.wait(0.005):
                for tenant, operation, fence, *_ in connection.execute(CLAIM, {"worker": "live"}).fetchall():
                    self.holds = operation
                    self.thawed.wait()
                    self.paid[operation] += 1
                    mine = {"tenant": tenant, "operation": operation, "fence": fence}
                    (self.completed if connection.execute(COMPLETE, mine).rowcount else self.lost)[operation] += 1

    def wait_for(self, operation: str, times: int = 1) -> None:
        wait_until(lambda: self.completed[operation] + self.lost[operation] >= times, what=f"{operation} has run")

    def end(self) -> None:
        self._ends.set()
        self.thawed.set()
        self.join()


@contextlib.contextmanager
def working(connection: psycopg.Connection) -> Iterator[LiveWorker]:
    """Run a worker in the database of this connection."""
    worker = LiveWorker(connection.info.dsn, password=connection.info.password)
    worker.start()
    try:
        yield worker
    finally:
        worker.end()

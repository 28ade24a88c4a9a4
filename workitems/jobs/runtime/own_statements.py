"""The connections for a worker's occasional statements, such as error texts. No job can hold one, or block it by a lock."""

import time
from collections.abc import Callable
from concurrent.futures import Future
from functools import partial

from django.db import Error, connections
from psycopg.errors import LockNotAvailable

from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.jobs.runtime.job_connections import close_if_ended
from fencewatch.workitems.jobs.runtime.threads import Threads

CONNECTIONS = 3
CLOSING_SECONDS = 10.0  # then a worker that exits no longer waits for row locks
LOCK_TIMEOUT = "250ms"  # then a statement lets the others pass, and tries again


class OwnStatements:
    """A few threads that each have a connection with the alias `using`, and run short transactions for all others."""

    def __init__(self, using: str) -> None:
        self.using = using
        self._threads = Threads(CONNECTIONS)
        self._gives_up_at = float("inf")

    def submit[T](self, transaction: Callable[[], T], reply: Callable[[T | Exception], None]) -> None:
        """Queue a function that runs one transaction. Another thread calls `reply` with its result or its error."""
        self._threads.submit(partial(self._run, transaction, reply))

    def call[T](self, transaction: Callable[[], T]) -> T:
        """Do as `submit`, but wait, and return the result or raise the error."""
        answer: Future[T | Exception] = Future()
        self.submit(transaction, answer.set_result)
        result = answer.result()
        if isinstance(result, Exception):
            raise result
        return result

    def close(self) -> None:
        """Wait for the queued transactions, and close the connections."""
        self._gives_up_at = time.monotonic() + CLOSING_SECONDS
        self._threads.close(waits=True)

    def _run[T](self, transaction: Callable[[], T], reply: Callable[[T | Exception], None]) -> None:
        connection = connections[self.using]
        try:
            close_if_ended(connection)
            if connection.connection is None:
                execute(f"SET lock_timeout = '{LOCK_TIMEOUT}'", using=self.using)
            result = transaction()
        except Exception as error:  # noqa: BLE001 - it is passed to the caller
            if (
                isinstance(error, Error)
                and isinstance(error.__cause__, LockNotAvailable)
                and time.monotonic() < self._gives_up_at
            ):
                self.submit(transaction, reply)
            else:
                reply(error)
        else:
            reply(result)

"""The link between running job code and the worker that has given it a slot."""

import time
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from contextvars import ContextVar
from threading import Lock
from typing import Protocol

from fencewatch.workitems.jobs.work import SlotUse, Work

_starting = Lock()  # an item either starts or goes back to the queue, never both


class Host(Protocol):
    """The services of a worker to its runs."""

    def has_connection(self, run: Run) -> bool:
        """Return whether a connection of the worker's budget belongs to `run`."""

    def await_connection(self, run: Run) -> None:
        """Block until the worker's budget has a connection for `run`. Return at once if it has one already."""

    def in_background(self, run: Run, task: Callable[[], object]) -> None:
        """Run a blocking call of async job code in one of the threads of its job type."""

    def elsewhere[T](self, statement: Callable[[], T], using: str) -> T:
        """Run one of the worker's own statements on a connection that no job can hold."""


class Run:
    """One use of a worker's slot: the attempt at an item, or at several that share a transaction."""

    __slots__ = ("aliases", "host", "is_over", "waits_since", "works")

    def __init__(self, works: Sequence[Work], host: Host) -> None:
        self.works, self.host = works, host
        self.aliases: frozenset[str] = frozenset()  # to which job code has connected, or tried to
        self.waits_since: float | None = None  # for a connection, on the monotonic clock
        self.is_over = False

    def start(self) -> list[Work]:
        """Mark the items as running and return them, but for those that have gone back to the queue."""
        with _starting:
            works = [work for work in self.works if not work.is_lost]
            for work in works:
                work.slot = SlotUse.HELD
        return works

    def withdraw(self) -> list[Work]:
        """Keep the items from starting that still wait for their thread or their first connection, and return them."""
        with _starting:
            is_waiting = self.waits_since is not None
            works = [
                work
                for work in self.works
                if not (work.is_lost or work.has_started or work.has_begun)
                and (is_waiting or work.slot == SlotUse.AWAITED)
            ]
            for work in works:
                work.is_lost, work.slot = True, SlotUse.RETURNED
        return works

    @contextmanager
    def waiting(self) -> Iterator[None]:
        """Mark the block as a wait for a connection, during which the worker extends the items' leases."""
        self.waits_since = time.monotonic()
        try:
            yield
        finally:
            with _starting:
                self.waits_since = None


current_run: ContextVar[Run | None] = ContextVar("current_run", default=None)
"""The run whose job code this is. It is None in the worker's own code, and in threads that a job starts."""

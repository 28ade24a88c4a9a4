"""Threads: what may wait runs in them side by side."""

from collections.abc import Callable, Iterable
from itertools import count
from queue import Empty, SimpleQueue
from threading import Thread

from django.db import connections

SLOTS = count(1)
"""Numbers for the runs of handlers in this process."""
RETURNED = -1
"""Instead of such a number: no handler runs, and only the last write is missing."""


class Threads[T]:
    """Calls `run` with one thing after another, at most `slots` at once.

    Threads start when they are needed. They never keep the process from ending.
    """

    def __init__(self, *, slots: int, run: Callable[[T], None]) -> None:
        self._slots = slots
        self._run = run
        self._inbox: SimpleQueue[T | None] = SimpleQueue()
        self._threads: list[Thread] = []

    def add(self, things: Iterable[T]) -> None:
        """Run these as soon as threads are free."""
        for thing in things:
            self._inbox.put(thing)
        while len(self._threads) < self._slots and self._inbox.qsize() > 0:
            thread = Thread(target=self._serve, daemon=True)
            self._threads.append(thread)
            thread.start()

    def drain(self) -> list[T]:
        """The things that have not started. They never will."""
        things: list[T] = []
        while True:
            try:
                thing = self._inbox.get_nowait()
            except Empty:
                return things
            if thing is not None:
                things.append(thing)

    def close(self, *, waits: bool) -> None:
        """Let the threads end, and wait for that."""
        for _ in self._threads:
            self._inbox.put(None)
        for thread in self._threads if waits else ():
            thread.join()

    def _serve(self) -> None:
        while (thing := self._inbox.get()) is not None:
            self._run(thing)
            for connection in connections.all(initialized_only=True):
                # Another project may want its connections closed after each use.
                if connection.errors_occurred or connection.settings_dict["CONN_MAX_AGE"] == 0:
                    connection.close_if_unusable_or_obsolete()
        connections.close_all()

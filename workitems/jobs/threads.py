"""A small pool of daemon threads for blocking work."""

from collections.abc import Callable, Iterable
from itertools import count
from queue import Empty, SimpleQueue
from threading import Thread

from django.db import connections

SLOTS = count(1)
"""The source of `Work.slot`, which numbers the handler runs in this process."""
RETURNED = -1
"""The value of `Work.slot` when no handler is running and only the final write is outstanding."""


class Threads[T]:
    """A pool that calls `run` for each queued value, at most `slots` at once. Its daemon threads start on demand."""

    def __init__(self, *, slots: int, run: Callable[[T], None]) -> None:
        self._slots = slots
        self._run = run
        self._inbox: SimpleQueue[T | None] = SimpleQueue()
        self._threads: list[Thread] = []

    def add(self, things: Iterable[T], *, first: bool = False) -> None:
        """Queue each of `things` for this pool's `run` function; with `first`, ahead of those that wait."""
        for thing in [*things, *self.drain()] if first else things:
            self._inbox.put(thing)
        while len(self._threads) < self._slots and self._inbox.qsize() > 0:
            thread = Thread(target=self._serve, daemon=True)
            self._threads.append(thread)
            thread.start()

    def drain(self) -> list[T]:
        """Remove and return the values in this pool's queue that no thread has started on."""
        things: list[T] = []
        while True:
            try:
                thing = self._inbox.get_nowait()
            except Empty:
                return things
            if thing is not None:
                things.append(thing)

    def close(self, *, waits: bool) -> None:
        """Stop this pool's threads once its queue is empty. With `waits`, block until they have exited."""
        for _ in self._threads:
            self._inbox.put(None)
        for thread in self._threads if waits else ():
            thread.join()

    def _serve(self) -> None:
        while (thing := self._inbox.get()) is not None:
            self._run(thing)
            for connection in connections.all(initialized_only=True):
                # A host project may want its connections closed after each use.
                if connection.errors_occurred or connection.settings_dict["CONN_MAX_AGE"] == 0:
                    connection.close_if_unusable_or_obsolete()
        connections.close_all()

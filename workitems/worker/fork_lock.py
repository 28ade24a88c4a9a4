"""A lock for the threads of a process that forks, such as the parent of Celery's pool."""

import os
from threading import Lock

FORK_WAITS_SECONDS = 20.0  # a thread may hang. It then holds no lock that a child needs


class ForkLock:
    """A lock that a thread holds while it has a connection or another lock, which no forked child may inherit."""

    def __init__(self) -> None:
        self._lock = Lock()
        self._is_held_for_fork = False

    def __enter__(self) -> None:
        self._lock.acquire()

    def __exit__(self, *_: object) -> None:
        self._lock.release()

    def acquire(self, *, timeout: float) -> bool:
        """Take the lock, and return whether that succeeded within `timeout` seconds."""
        return self._lock.acquire(timeout=timeout)

    def delay_forks(self) -> None:
        """From now on, make each fork of this process wait for the lock."""
        os.register_at_fork(before=self._before_fork, after_in_parent=self._in_parent, after_in_child=self._in_child)

    def _before_fork(self) -> None:
        self._is_held_for_fork = self.acquire(timeout=FORK_WAITS_SECONDS)

    def _in_parent(self) -> None:
        if self._is_held_for_fork:
            self._lock.release()

    def _in_child(self) -> None:
        self._lock = Lock()  # nobody would release the old one, and the child's own forks would wait for it

"""A first-come, first-served semaphore whose size may change, and whose waiters may give up."""

from collections import deque
from collections.abc import Callable
from threading import Event, Lock

POLL_SECONDS = 0.1


class Places:
    """A limited number of places, which threads get in the order in which they ask."""

    def __init__(self, size: int) -> None:
        self._size, self._taken = size, 0
        self._queue: deque[Event] = deque()
        self._lock = Lock()

    @property
    def is_wanted(self) -> bool:
        """Return whether a thread waits for a place."""
        return bool(self._queue)

    def take(self, *, waits: Callable[[], bool]) -> bool:
        """Take a place, and wait for one as long as `waits` returns true. Return whether the caller has one."""
        turn = Event()
        with self._lock:
            self._queue.append(turn)
            self._hand_out()
        while not turn.wait(POLL_SECONDS) and waits():
            pass
        with self._lock:
            if not turn.is_set():
                self._queue.remove(turn)
            return turn.is_set()

    def overdraw(self) -> None:
        """Take a place at once, even if none is free."""
        with self._lock:
            self._taken += 1

    def give_back(self) -> None:
        """Give a place back."""
        with self._lock:
            self._taken -= 1
            self._hand_out()

    def resize(self, size: int) -> None:
        """Change the number of places. Those that are taken stay taken."""
        with self._lock:
            self._size = size
            self._hand_out()

    def _hand_out(self) -> None:
        while self._queue and self._taken < self._size:
            self._taken += 1
            self._queue.popleft().set()

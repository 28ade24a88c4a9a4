"""The watchdog, a timer that interrupts a stalled handler or reconciler running in a process's main thread.

When the lease expires, it raises StoodStill in the handler. A handler may catch that, or hang in a library that ignores
signals, so the process exits after a grace period. By then another worker may have the item.
"""

import faulthandler
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event, Thread, current_thread, main_thread

from fencewatch.workitems.errors import FencewatchError

GRACE_SECONDS = 30.0  # time to reconcile and to write the outcome
_SPARE_SECONDS = 1.0  # lets the statement timeout fire first, which keeps the connection usable


class StoodStill(FencewatchError):
    """The lease expired without progress. Send heartbeats, or give the job type a longer lease."""


class Watchdog:
    """A SIGALRM timer that interrupts work whose lease has expired. It acts only after `start`, in the main thread."""

    def __init__(self) -> None:
        self._is_on = False
        self._seconds_left: Callable[[], float] | None = None
        self._lease = 0.0

    def start(self) -> None:
        """Activate this watchdog, so that it interrupts work whose lease expires. Call this in the main thread."""
        signal.signal(signal.SIGALRM, self._on_alarm)
        self._is_on = True

    def over[T](self, work: Callable[[], T], *, seconds_left: Callable[[], float], lease: float) -> T:
        """Call `work`, and raise StoodStill inside it once `seconds_left()` shows that its lease has expired."""
        if not self._is_on or current_thread() is not main_thread():
            return work()
        signal.signal(signal.SIGALRM, self._on_alarm)  # an earlier job may have set its own
        try:
            try:
                self._seconds_left, self._lease = seconds_left, lease
                self._arm()
                return work()
            finally:
                self._seconds_left = None  # from here on nothing is raised
        finally:
            signal.setitimer(signal.ITIMER_REAL, 0)
            faulthandler.cancel_dump_traceback_later()

    @contextmanager
    def pulse(self, *, within: float) -> Iterator[None]:
        """Guard the block: exit the process if a C call stalls all Python threads for `within` seconds."""
        if not self._is_on:
            yield
            return
        ends = Event()

        def beat() -> None:
            while not ends.is_set():
                self._end_process_in(within)
                ends.wait(1)

        thread = Thread(target=beat, daemon=True)
        thread.start()
        try:
            yield
        finally:
            ends.set()
            thread.join()
            faulthandler.cancel_dump_traceback_later()

    def end_process(self) -> None:
        """Exit the process at once, so that its supervisor restarts it."""
        if self._is_on:
            os._exit(1)

    def _arm(self) -> None:
        assert self._seconds_left is not None
        left = max(self._seconds_left(), 0) + _SPARE_SECONDS
        signal.setitimer(signal.ITIMER_REAL, left)
        # C code can keep Python from handling the alarm, and the lease may have been extended just before it blocked.
        self._end_process_in(left + self._lease + GRACE_SECONDS)

    def _on_alarm(self, *_: object) -> None:
        if self._seconds_left is None:
            return
        if self._seconds_left() > 0:
            self._arm()
            return
        self._seconds_left = None
        self._end_process_in(GRACE_SECONDS)
        raise StoodStill

    def _end_process_in(self, seconds: float) -> None:
        # This works even if Python cannot run. It prints each thread's traceback to stderr before exiting.
        faulthandler.dump_traceback_later(seconds, exit=True, file=2)


watchdog = Watchdog()

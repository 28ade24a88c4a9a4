"""Watchdog: it ends what makes no progress in the main thread of a process, such as a reconciler.

When the lease of a claim has run out, the watchdog raises StoodStill in the handler. Some handlers catch that, and some
hang in a library that handles no signals. So the process itself ends some time later. By then another worker may have
the item.
"""

import faulthandler
import os
import signal
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from threading import Event, Thread, current_thread, main_thread

from fencewatch.workitems.errors import FencewatchError

GRACE_SECONDS = 30.0  # to ask the target and to write down the outcome
_SPARE_SECONDS = 1.0  # the database ends a slow statement first, and the connection stays usable


class StoodStill(FencewatchError):
    """The lease ran out and there was no progress. Send heartbeats, or give the job type a longer lease."""


class Watchdog:
    """One for each process. Before `start`, and in other threads than the main one, it does nothing."""

    def __init__(self) -> None:
        self._is_on = False
        self._seconds_left: Callable[[], float] | None = None
        self._lease = 0.0

    def start(self) -> None:
        """Watch this process from now on. Call this in the main thread, which gets the signals."""
        signal.signal(signal.SIGALRM, self._on_alarm)
        self._is_on = True

    def over[T](self, work: Callable[[], T], *, seconds_left: Callable[[], float], lease: float) -> T:
        """Do some work for as long as its lease lasts, however often that is extended.

        Raises: StoodStill, in the middle of the work.
        """
        if not self._is_on or current_thread() is not main_thread():
            return work()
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
        """End this process if one call in C keeps all its threads from running for so many seconds."""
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
        """End this process at once, so that whatever started it starts a new one."""
        if self._is_on:
            os._exit(1)

    def _arm(self) -> None:
        assert self._seconds_left is not None
        left = max(self._seconds_left(), 0) + _SPARE_SECONDS
        signal.setitimer(signal.ITIMER_REAL, left)
        # Code in C may stop Python from handling the alarm. It may have extended the lease once more just before.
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
        # This works even if Python cannot run. It first writes to stderr where each thread is in the code.
        faulthandler.dump_traceback_later(seconds, exit=True, file=2)


watchdog = Watchdog()

"""Detection, from another thread, of an event loop that does not turn, and of the job that blocks it."""

import asyncio
import ctypes
import logging
import sys
import sysconfig
import time
import traceback
from collections import Counter
from threading import get_ident
from types import FrameType

from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.runtime.run import current_run
from fencewatch.workitems.jobs.work import Work

log = logging.getLogger(__name__)

BLOCKED_SECONDS = 1.0  # a function that blocks the loop this long within WINDOW_SECONDS is logged
WINDOW_SECONDS = 10.0
_LIBRARIES = (*(sysconfig.get_path(name) for name in ("stdlib", "purelib", "platlib")), "<")
_WORKER = ("fencewatch.workitems.", "asyncio.", "selectors.", "threading.", "contextlib.")


class LoopWatch:
    """A probe of an event loop. Call `sample` at short intervals, from one other thread."""

    def __init__(self, loop: asyncio.AbstractEventLoop) -> None:
        self.blocker: Work | None = None  # whose code ran in the loop at the last sample, if the loop was late
        self._loop = loop
        self._thread = 0
        self._asked_at: float | None = None  # when the callback was queued that the loop has not yet run
        self._blocker_since = self._window_ends_at = 0.0
        self._seconds: Counter[tuple[str, str, str]] = Counter()  # by job type, file and function
        self._logged: set[tuple[str, str, str]] = set()
        self._ask()

    @property
    def is_blocked(self) -> bool:
        """Return whether the loop has not turned for BLOCKED_SECONDS."""
        asked_at = self._asked_at
        return asked_at is not None and time.monotonic() - asked_at >= BLOCKED_SECONDS

    @property
    def blocker_seconds(self) -> float:
        """Return for how long the same code has kept the loop from turning."""
        asked_at = self._asked_at
        return 0.0 if asked_at is None else time.monotonic() - max(asked_at, self._blocker_since)

    def sample(self, seconds: float, *, is_late: bool = False) -> bool:
        """Return whether the loop has failed to turn in the `seconds` since the last call, and if so set `blocker`.

        `is_late` says that the caller knows it already.
        """
        if self._asked_at is None:
            self._ask()
            if not is_late:
                self.blocker = None
                return False
        frame, task = sys._current_frames().get(self._thread), asyncio.current_task(self._loop)
        run = None if task is None else task.get_context().get(current_run)  # a job's own tasks inherit it
        blocker = None if run is None else run.works[0]
        if blocker is not self.blocker:
            self.blocker, self._blocker_since = blocker, time.monotonic()
        if frame is not None and (place := _place_of(frame)) is not None:
            self._count(*place, seconds=seconds)
        return True

    def interrupt(self) -> None:
        """Raise CancelledError in the code that blocks the loop. A call into C gets it only when it returns."""
        ctypes.pythonapi.PyThreadState_SetAsyncExc(
            ctypes.c_ulong(self._thread), ctypes.py_object(asyncio.CancelledError)
        )

    def _ask(self) -> None:
        self._asked_at = time.monotonic()
        self._loop.call_soon_threadsafe(self._answer)

    def _answer(self) -> None:
        self._thread, self._asked_at = get_ident(), None

    def _count(self, file: str, line: int, function: str, *, seconds: float) -> None:
        if time.monotonic() > self._window_ends_at:
            self._seconds.clear()
            self._window_ends_at = time.monotonic() + WINDOW_SECONDS
        work = self.blocker
        key = (work.job.name if work else "", file, function)
        self._seconds[key] += seconds  # type: ignore[assignment]
        if self._seconds[key] >= BLOCKED_SECONDS and key not in self._logged:
            self._logged.add(key)
            log.warning(
                "%s blocks the event loop at %s:%d in %s, so all async jobs of this worker wait. Await an async call"
                " there, move the call to a thread with sync_to_async, or make the job a plain `def`.",
                f"{show(work.claim.op_digest)} of {work.job.name}" if work else "a callback",
                *(file, line, function),
            )


def place_in(thread: int) -> tuple[str, int, str] | None:
    """Return the file, line and function of the job code that a thread is running, if any."""
    frame = sys._current_frames().get(thread)
    return None if frame is None else _place_of(frame)


def _place_of(innermost: FrameType) -> tuple[str, int, str] | None:
    """Return the innermost place of a stack in the project's code, or else the outermost one in a library."""
    places = [
        (frame.f_code.co_filename, line, frame.f_code.co_name)
        for frame, line in traceback.walk_stack(innermost)
        if not f"{frame.f_globals.get('__name__')}.".startswith(_WORKER)
    ]
    return next((place for place in places if not place[0].startswith(_LIBRARIES)), places[-1] if places else None)

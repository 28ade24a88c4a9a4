"""Forked child processes for drills, which can be paused and killed like real workers.

All code that calls the job's target system runs in a child. Otherwise the parent would open connections to it, and
later children would inherit and share them.
"""

import logging
import os
import pickle
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from tempfile import TemporaryFile
from typing import Any, Self

from django.db import connections

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.maintenance.parent_death import tied_to_parent

TIMEOUT_SECONDS = 60.0


class CannotDrill(FencewatchError):
    """A drill cannot produce a result. The message gives the reason and the fix."""


class Process:
    """A forked child process of a drill. It passes itself to `task`, so that the task can call `pause` or `die`."""

    def __init__(self, task: Callable[[Process], Any], *, quiet: bool = False) -> None:
        connections.close_all()  # connections must not be shared across a fork
        sys.stdout.flush()
        self._returned = TemporaryFile()  # noqa: SIM115  # `end` closes it
        self._wakes, self._wake = os.pipe()
        tie = tied_to_parent(signal.SIGKILL)  # a paused child would otherwise outlive a killed parent
        self.pid = os.fork()
        if self.pid == 0:
            self._run(task, tie=tie, quiet=quiet)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *error: object) -> None:
        self.end()

    def _run(self, task: Callable[[Process], Any], *, tie: Callable[[], None], quiet: bool) -> None:
        """Call `tie` and run `task` in the forked child, save the result for the parent, and exit."""
        try:
            signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C stops the parent, which kills its children
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            tie()
            if quiet:
                logging.disable()
            try:
                answer: tuple[Any, str] = (task(self), "")
            except Exception as error:
                logging.getLogger(__name__).exception("a function of the job's drill failed")
                answer = (None, f"{type(error).__name__}: {error}"[:500])
            self._returned.write(pickle.dumps(answer))
            self._returned.flush()
            sys.stdout.flush()
        finally:
            os._exit(0)

    def pause(self) -> None:
        """Suspend the child until the parent calls `wake`. Call this in the child."""
        os.kill(os.getpid(), signal.SIGSTOP)
        os.read(self._wakes, 1)  # the signal may reach another thread first, and this one must not run on

    def die(self) -> None:
        """Kill the child with SIGKILL, as the out-of-memory killer would. Call this in the child."""
        os.kill(os.getpid(), signal.SIGKILL)
        os.read(self._wakes, 1)

    def wake(self) -> None:
        """Resume a paused child."""
        os.write(self._wake, b".")
        os.kill(self.pid, signal.SIGCONT)

    def wait(self) -> bool:
        """Wait until the child pauses or exits, and return True if it paused. Raises CannotDrill on timeout."""
        deadline = time.monotonic() + TIMEOUT_SECONDS
        while self.pid:
            changed, status = os.waitpid(self.pid, os.WNOHANG | os.WUNTRACED)
            if changed and os.WIFSTOPPED(status):
                return True
            if changed:
                self.pid = 0
            elif time.monotonic() > deadline:
                raise CannotDrill(f"the handler has not ended within {TIMEOUT_SECONDS:.0f} seconds.")
            else:
                time.sleep(0.005)
        return False

    def result(self) -> Any:
        """Wait for the child to exit, and return the task's result, or None if it was killed. Raises CannotDrill."""
        if self.wait():
            raise CannotDrill("a process of the drill was stopped by somebody else.")
        self._returned.seek(0)
        written = self._returned.read()
        value, error = pickle.loads(written) if written else (None, "")  # noqa: S301  # our own fork wrote it
        if error:
            raise CannotDrill(error)
        return value

    def end(self) -> None:
        """Kill the child if it is still alive, and close its pipe and result file."""
        if self.pid:
            with suppress(ProcessLookupError, ChildProcessError):
                os.kill(self.pid, signal.SIGKILL)
                os.waitpid(self.pid, 0)
            self.pid = 0
        self._returned.close()
        for end in (self._wakes, self._wake):
            with suppress(OSError):
                os.close(end)


def in_child_process[T](task: Callable[[], T]) -> T:
    """Call a function in a child process and return its result. Raises CannotDrill if it fails."""
    with Process(lambda _: task()) as process:
        result: T = process.result()
        return result

"""Processes of a drill: forks of the command, so that each can be stopped and killed like a worker.

Everything that touches the target runs in one of them. The command itself opens no connection to a target, which its
forks would then share.
"""

import ctypes
import logging
import os
import pickle
import signal
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from tempfile import TemporaryFile
from typing import Any

from django.db import connections

from fencewatch.workitems.errors import FencewatchError

PATIENCE_SECONDS = 60.0
_PR_SET_PDEATHSIG = 1


class CannotDrill(FencewatchError):
    """The drill cannot show anything. The message says why, and what to do."""


class Process:
    """A fork that runs `task` and keeps what it returns. `task` gets the process, and may call `pause` or `die`."""

    def __init__(self, task: Callable[["Process"], Any], *, quiet: bool = False) -> None:
        connections.close_all()  # a connection belongs to one process
        sys.stdout.flush()
        self._returned = TemporaryFile()  # noqa: SIM115  # `end` closes it
        self._wakes, self._wake = os.pipe()
        command = os.getpid()
        self.pid = os.fork()
        if self.pid == 0:
            self._run(task, command=command, quiet=quiet)

    def _run(self, task: Callable[["Process"], Any], *, command: int, quiet: bool) -> None:
        """In the fork: it never returns."""
        try:
            signal.signal(signal.SIGINT, signal.SIG_IGN)  # Ctrl-C ends the command, which ends its forks
            signal.signal(signal.SIGTERM, signal.SIG_DFL)
            if sys.platform == "linux":  # a fork that is stopped would otherwise outlive a killed command
                ctypes.CDLL(None).prctl(_PR_SET_PDEATHSIG, int(signal.SIGKILL), 0, 0, 0)
            if os.getppid() != command:
                os._exit(1)
            if quiet:
                logging.disable()
            try:
                answer: tuple[Any, str] = (task(self), "")
            except Exception as error:
                logging.getLogger(__name__).exception("a function beside the job failed")
                answer = (None, f"{type(error).__name__}: {error}"[:500])
            self._returned.write(pickle.dumps(answer))
            self._returned.flush()
            sys.stdout.flush()
        finally:
            os._exit(0)

    def pause(self) -> None:
        """In the fork: stop here, until the command calls `wake`."""
        os.kill(os.getpid(), signal.SIGSTOP)
        os.read(self._wakes, 1)  # the signal may reach another thread first, and this one must not run on

    def die(self) -> None:
        """In the fork: end at once, like a process that runs out of memory."""
        os.kill(os.getpid(), signal.SIGKILL)
        os.read(self._wakes, 1)

    def wake(self) -> None:
        """Let a stopped fork go on."""
        os.write(self._wake, b".")
        os.kill(self.pid, signal.SIGCONT)

    def wait(self) -> bool:
        """Wait until the fork stops or ends. Returns whether it has stopped, and can go on.

        Raises: CannotDrill.
        """
        deadline = time.monotonic() + PATIENCE_SECONDS
        while self.pid:
            changed, status = os.waitpid(self.pid, os.WNOHANG | os.WUNTRACED)
            if changed and os.WIFSTOPPED(status):
                return True
            if changed:
                self.pid = 0
            elif time.monotonic() > deadline:
                raise CannotDrill(f"the handler has not ended within {PATIENCE_SECONDS:.0f} seconds.")
            else:
                time.sleep(0.005)
        return False

    def result(self) -> Any:
        """Wait for the end, and return what the task returned; None if it was killed. Raises: CannotDrill."""
        if self.wait():
            raise CannotDrill("a process of the drill was stopped by somebody else.")
        self._returned.seek(0)
        written = self._returned.read()
        value, error = pickle.loads(written) if written else (None, "")  # noqa: S301  # our own fork wrote it
        if error:
            raise CannotDrill(error)
        return value

    def end(self) -> None:
        """Kill the fork if it is still there."""
        if self.pid:
            with suppress(ProcessLookupError, ChildProcessError):
                os.kill(self.pid, signal.SIGKILL)
                os.waitpid(self.pid, 0)
            self.pid = 0
        self._returned.close()
        for end in (self._wakes, self._wake):
            with suppress(OSError):
                os.close(end)


def apart[T](task: Callable[[], T]) -> T:
    """Run a function in a process of its own, and return what it returns. Raises: CannotDrill if it fails."""
    process = Process(lambda _: task())
    try:
        answer: T = process.result()
        return answer
    finally:
        process.end()

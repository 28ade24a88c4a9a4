"""Rescuers: the child processes in which a worker runs takeovers, since such an item may crash its process.

One child runs all first takeovers side by side. If it crashes, no fresh item and no item of target D dies with it, and
none is charged an attempt. Its items are then taken over again, each alone in one of a few more children.
"""

import fcntl
import logging
import os
import select
import signal
import stat
import subprocess
import sys
import time
from collections.abc import Iterable
from contextlib import suppress
from ctypes import c_bool
from multiprocessing.sharedctypes import RawValue
from threading import Thread

from django.db import connections

from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.protocol import lease
from fencewatch.workitems.worker.fork_lock import ForkLock
from fencewatch.workitems.worker.sources import OVERDUE_SECONDS

log = logging.getLogger(__name__)

MOST_ALONE = 4  # children that run one item at a time
CHECK_SECONDS = 5.0
START_SECONDS = 60.0  # a child that is not ready by then may hang, and no longer delays the next one
WARN_SECONDS = 60.0
FLAG_SECONDS = 0.2  # between two looks at the flag of a pool


class _Child:
    """A process `fencewatch worker --overdue`. Its standard input is the writing end of a pipe, for `report_ready`."""

    def __init__(self, *options: str) -> None:
        command = [sys.executable, "-P", "-m", "fencewatch", "worker", "--overdue", *options]
        self._pipe, childs_end = os.pipe()
        try:
            self.process = subprocess.Popen(command, stdin=childs_end)
        except OSError:
            os.close(self._pipe)
            raise
        finally:
            os.close(childs_end)
        self._started_at = time.monotonic()

    def is_starting(self) -> bool:
        report = select.poll()
        report.register(self._pipe, select.POLLIN)
        return not report.poll(0) and time.monotonic() < self._started_at + START_SECONDS

    def close(self) -> None:
        os.close(self._pipe)


def report_ready() -> None:
    """In a child, tell the worker that this process has loaded the project, and is about to claim."""
    if sys.__stdin__ is None or not stat.S_ISFIFO(os.fstat(0).st_mode):
        return
    if fcntl.fcntl(0, fcntl.F_GETFL) & os.O_ACCMODE != os.O_WRONLY:  # no worker has started this process
        return
    with suppress(BrokenPipeError):  # the worker has died
        os.write(0, b".")
    with open(os.devnull) as nothing:
        os.dup2(nothing.fileno(), 0)


class Rescuers:
    """The rescuers of one worker: at most one that runs items side by side, and MOST_ALONE others.

    Those of one kind start one after the other. A start imports the whole project, so on a busy host each further one
    would only delay the first claim.
    """

    def __init__(self) -> None:
        self._together: list[_Child] = []
        self._alone: list[_Child] = []
        self._check_at = self._warn_at = 0.0
        self._lock = ForkLock()
        self._is_wanted: c_bool | None = None  # a flag that the processes of a pool share with their parent
        self._stop_signal: signal.Signals | None = None

    def start(self, job_types: Iterable[JobType], *, concurrency: int, using: str = "worker") -> None:
        """Start the children that the waiting takeovers need, or warn if all are busy. Raises: django.db.Error."""
        if self._is_wanted is not None:
            self._is_wanted.value = True
            return
        with self._lock:  # a program may run several engines in threads
            self._start([job.name for job in job_types], concurrency, using)

    def serve_pool(self, job_types: Iterable[JobType], *, concurrency: int) -> None:
        """Start the children from a thread of this process, whenever one that it forks from now on calls `start`.

        The limits then hold for the whole pool, also when its processes are killed and replaced.
        """
        self._is_wanted = RawValue(c_bool)
        self._lock.delay_forks()
        arguments = self._is_wanted, [job.name for job in job_types], concurrency
        Thread(target=self._serve, args=arguments, name="rescuers", daemon=True).start()

    def stop(self, *, kills: bool = False) -> None:
        """Start no more children, and ask the present ones to exit after their running items, or kill them.

        This is safe in a signal handler.
        """
        self._stop_signal = signal.SIGKILL if kills else signal.SIGTERM
        for child in (*self._together, *self._alone):
            child.process.send_signal(self._stop_signal)

    def end(self) -> None:
        """Ask the children to exit after their running items, and wait for them."""
        self.stop()
        for child in (*self._together, *self._alone):
            child.process.wait()

    def _is_stopped(self) -> bool:
        return self._stop_signal is not None

    def _serve(self, is_wanted: c_bool, names: list[str], concurrency: int) -> None:
        while not self._is_stopped():
            if not is_wanted.value or time.monotonic() < self._check_at:
                time.sleep(FLAG_SECONDS)
                continue
            is_wanted.value = False
            with self._lock:
                try:
                    self._start(names, concurrency, "worker")
                except Exception as error:  # noqa: BLE001 - the next wake-up asks again
                    log.warning("this worker could not look for takeovers (%s)", type(error).__name__)
                finally:
                    connections.close_all()  # otherwise a forked process would share them

    def _start(self, names: list[str], concurrency: int, using: str) -> None:
        if time.monotonic() < self._check_at:
            return
        self._check_at = time.monotonic() + CHECK_SECONDS
        for children in (self._together, self._alone):
            for ended in [child for child in children if child.process.poll() is not None]:
                children.remove(ended)
                ended.close()
        waiting = lease.overdue(names, first=True, seconds_ago=OVERDUE_SECONDS, using=using)
        if waiting and not self._together:
            self._add(self._together, "--side-by-side", f"--concurrency={concurrency}")
        if any(child.is_starting() for child in self._together):
            waiting.clear()
        waiting |= lease.overdue(names, first=False, seconds_ago=OVERDUE_SECONDS, using=using)
        if not waiting or any(child.is_starting() for child in self._alone):
            return
        if len(self._alone) < MOST_ALONE:
            self._add(self._alone)
        elif time.monotonic() >= self._warn_at:
            self._warn_at = time.monotonic() + WARN_SECONDS
            log.warning(
                "takeovers of %s wait: all %d processes in which this worker runs them are busy",
                ", ".join(sorted(waiting)),
                len(self._together) + len(self._alone),
            )

    def _add(self, children: list[_Child], *options: str) -> None:
        """Start a child, unless the worker is stopping."""
        if self._is_stopped():
            return
        try:
            children.append(_Child(*options))
        except OSError as error:
            log.error("no process could be started for overdue items", exc_info=error)
            return
        if self._stop_signal is not None:  # `stop` ran meanwhile, and may have missed this child
            children[-1].process.send_signal(self._stop_signal)


rescuers = Rescuers()

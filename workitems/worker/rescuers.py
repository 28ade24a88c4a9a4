"""Rescuers: the child processes in which a worker runs takeovers, since such an item may crash its process.

One child runs all first takeovers side by side. If it crashes, no fresh item and no item of target D dies with it, and
none is charged an attempt. Its items are then taken over again, each alone in one of a few more children.
"""

import logging
import subprocess
import sys
import time
from collections.abc import Iterable
from threading import Lock

from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.protocol import lease
from fencewatch.workitems.worker.sources import OVERDUE_SECONDS

log = logging.getLogger(__name__)

MOST_ALONE = 4  # children that run one item at a time
START_SECONDS = 5.0  # a child gets this long to claim, before another one is started
WARN_SECONDS = 60.0


class Rescuers:
    """The rescuers of one process: at most one that runs items side by side, and MOST_ALONE others."""

    def __init__(self) -> None:
        self._together: list[subprocess.Popen[bytes]] = []
        self._alone: list[subprocess.Popen[bytes]] = []
        self._start_at = self._warn_at = 0.0
        self._lock = Lock()  # Celery may run several engines in threads

    def start(self, job_types: Iterable[JobType], *, concurrency: int, using: str = "worker") -> None:
        """Start the children that the waiting takeovers need, or warn if all are busy. Raises: django.db.Error."""
        with self._lock:
            if time.monotonic() < self._start_at:
                return
            self._start_at = time.monotonic() + START_SECONDS
            for children in (self._together, self._alone):
                children[:] = [child for child in children if child.poll() is None]
            names = [job.name for job in job_types]
            waiting = lease.overdue(names, first=True, seconds_ago=OVERDUE_SECONDS, using=using)
            if waiting and not self._together:
                self._together += _started("--side-by-side", f"--concurrency={concurrency}")
                waiting.clear()
            waiting |= lease.overdue(names, first=False, seconds_ago=OVERDUE_SECONDS, using=using)
            if waiting and len(self._alone) < MOST_ALONE:
                self._alone += _started()
            elif waiting and time.monotonic() >= self._warn_at:
                self._warn_at = time.monotonic() + WARN_SECONDS
                log.warning(
                    "takeovers of %s wait: all %d processes in which this worker runs them are busy",
                    ", ".join(sorted(waiting)),
                    len(self._together) + len(self._alone),
                )

    def end(self) -> None:
        """Ask the children to exit after their running items, and wait for them."""
        children = (*self._together, *self._alone)
        for child in children:
            child.terminate()
        for child in children:
            child.wait()


def _started(*options: str) -> list[subprocess.Popen[bytes]]:
    """Start `fencewatch worker --overdue`, and return a list with the process, or an empty one if it cannot start."""
    try:
        return [subprocess.Popen([sys.executable, "-P", "-m", "fencewatch", "worker", "--overdue", *options])]
    except OSError as error:
        log.error("no process could be started for overdue items", exc_info=error)
        return []


rescuers = Rescuers()

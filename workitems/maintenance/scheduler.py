"""The in-process scheduler of periodic tasks, for keepers and workers. Under Celery, Celery beat replaces it."""

import logging
import time
from collections.abc import Callable, Iterable
from queue import SimpleQueue
from threading import Event, Thread

from django.db import close_old_connections, connections

from fencewatch.workitems.maintenance.periodic_tasks import PeriodicTask

log = logging.getLogger(__name__)

STUCK_SECONDS = 900.0
OFTEN_SECONDS = 5.0  # a task this frequent keeps its connection: connecting costs the server more than the task


class Scheduler(Thread):
    """A thread that starts due periodic tasks, each in its own thread, while this process is the elected leader."""

    def __init__(self, tasks: Iterable[PeriodicTask], *, is_leader: Callable[[], bool]) -> None:
        super().__init__(name="scheduler", daemon=True)
        self._is_leader = is_leader
        self._stopped = Event()
        self._runners: dict[PeriodicTask, _Runner] = {}
        self._due_at = {task: time.monotonic() + task.interval() for task in tasks}

    def run(self) -> None:
        """Start each periodic task whenever it is due, until `stop` is called."""
        while not self._stopped.wait(0.5):
            for task, due_at in self._due_at.items():
                if not self._is_leader():
                    self._dismiss(task)  # its connection may lead to a server that is gone
                elif due_at <= time.monotonic():
                    self._start(task)
        for task in self._due_at:
            self._dismiss(task)

    def stop(self) -> None:
        """Start no more periodic tasks. Those that are running finish."""
        self._stopped.set()

    def _start(self, task: PeriodicTask) -> None:
        if task in self._runners and self._runners[task].is_busy:
            if time.monotonic() - self._due_at[task] <= STUCK_SECONDS:
                return
            log.error("%s has been running for many minutes; starting a second run", task.name)
            self._dismiss(task)
        if task not in self._runners:
            self._runners[task] = _Runner(task)
            self._runners[task].start()
        self._due_at[task] = time.monotonic() + task.interval()
        self._runners[task].is_busy = True
        self._runners[task].requests.put(True)

    def _dismiss(self, task: PeriodicTask) -> None:
        if runner := self._runners.pop(task, None):
            runner.requests.put(False)


class _Runner(Thread):
    """A thread that runs one periodic task each time True is put on its queue `requests`, and exits on False."""

    def __init__(self, task: PeriodicTask) -> None:
        super().__init__(name=task.name, daemon=True)
        self.is_busy = False
        self.requests: SimpleQueue[bool] = SimpleQueue()
        self._task = task

    def run(self) -> None:
        # Tasks that the keeper cannot run call job code, which may change the session's state.
        stays_connected = "keeper" in self._task.processes and self._task.interval() <= OFTEN_SECONDS
        while self.requests.get():
            try:
                close_old_connections()
                self._task.load()()
            except BaseException as error:  # not even SystemExit may stop this thread
                log.error("%s ended early", self.name, exc_info=error)
            if not stays_connected:
                connections.close_all()
            self.is_busy = False
        connections.close_all()

"""The in-process scheduler of periodic tasks, for keepers and workers. Under Celery, Celery beat replaces it.

The statement that renews the leadership also asks which of the due tasks have nothing to do (idle_tasks.sql). The others
run one after the other on one connection. A task that takes long keeps that connection, and the next gets another.
"""

import logging
import time
from collections.abc import Iterable
from queue import SimpleQueue
from threading import Event, Thread
from typing import Any

from django.db import connections

from fencewatch.workitems.maintenance.leader_election import LeaderElection
from fencewatch.workitems.maintenance.periodic_tasks import PeriodicTask, capabilities

log = logging.getLogger(__name__)

PATIENCE_SECONDS = 0.5  # the longest wait of a task for the one before it
SPARE_SECONDS = 10.0  # then an unused runner ends, and closes its connection
STUCK_SECONDS = 900.0

_POLL = """
SELECT CASE WHEN fencewatch.take_turn(%s) THEN fencewatch.idle_tasks(%s::text[], %s::float8[], %s::text[]) END
"""


class Scheduler(LeaderElection):
    """A thread that competes for leadership, and starts the due periodic tasks while this process has it.

    Processes share an election if they have the same `group`, and the same optional tasks. `job_types` names those
    whose code this process has.
    """

    def __init__(self, group: str, tasks: Iterable[PeriodicTask], *, job_types: Iterable[str] = ()) -> None:
        self._due_at = {task: time.monotonic() + task.interval() for task in tasks if task.is_configured()}
        super().__init__(group + capabilities(self._due_at))
        self._job_types = list(job_types)
        self._ended: dict[PeriodicTask, Event] = {}  # of each task's last run
        self._rounds: SimpleQueue[list[tuple[PeriodicTask, Event]]] = SimpleQueue()  # one for each poll
        self._chosen: list[PeriodicTask] = []  # by the last poll

    def run(self) -> None:
        """Take part in the election, and start each periodic task whenever it is due, until `stop` is called."""
        Thread(target=self._dispatch, name="scheduler", daemon=True).start()
        super().run()

    def _take_turn(self, cursor: Any) -> bool:
        now = time.monotonic()
        due = [task for task, due_at in self._due_at.items() if due_at <= now and self._may_start(task, now - due_at)]
        names, intervals = [task.name for task in due], [float(task.interval()) for task in due]
        cursor.execute(_POLL, [self.name, names, intervals, self._job_types])
        (idle,) = cursor.fetchone()
        if idle is not None:
            self._due_at |= {task: now + task.interval() for task in due}
            self._chosen = [task for task in due if task.name not in idle]
        return idle is not None

    def _may_start(self, task: PeriodicTask, overdue_seconds: float) -> bool:
        if task not in self._ended or self._ended[task].is_set():
            return True
        if overdue_seconds > STUCK_SECONDS and self.is_leader():
            log.error("%s has been running for many minutes; starting a second run", task.name)
            return True
        return False

    def _after_poll(self) -> None:
        runs, self._chosen = {task: Event() for task in self._chosen}, []
        self._ended |= runs
        self._rounds.put(list(runs.items()))

    def _dispatch(self) -> None:
        runners: list[_Runner] = []
        while not self._stopped.is_set():
            for task, ended in self._rounds.get():
                if self.is_leader() and self._start(task, ended, runners):
                    ended.wait(PATIENCE_SECONDS)
                else:
                    ended.set()
            # A follower keeps no connection, because it may lead to a server that is gone.
            for runner in [one for one in runners if not self.is_leader() or one.is_spare()]:
                runners.remove(runner)
                runner.dismiss()
        for runner in runners:
            runner.dismiss()

    def _start(self, task: PeriodicTask, ended: Event, runners: list[_Runner]) -> bool:
        """Give a run to the first free one of the `runners`, so that the others end. Return False if there is no thread.

        Job code may change a session's state, so a task that calls it gets a runner for this run only.
        """
        is_shared = "keeper" in task.processes
        runner = next((one for one in runners if one.is_free()), None) if is_shared else None
        if runner is None:
            runner = _Runner()
            try:
                runner.start()
            except RuntimeError as error:
                log.error("%s could not start", task.name, exc_info=error)
                return False
            if is_shared:
                runners.append(runner)
        runner.submit(task, ended)
        if not is_shared:
            runner.dismiss()
        return True


class _Runner(Thread):
    """A thread that runs periodic tasks one after the other, and keeps its connections until it is dismissed."""

    def __init__(self) -> None:
        super().__init__(name="periodic tasks", daemon=True)
        self._requests: SimpleQueue[tuple[PeriodicTask, Event] | None] = SimpleQueue()
        self._free_since: float | None = None

    def submit(self, task: PeriodicTask, ended: Event) -> None:
        self._free_since = None
        self._requests.put((task, ended))

    def dismiss(self) -> None:
        self._requests.put(None)

    def is_free(self) -> bool:
        return self._free_since is not None

    def is_spare(self) -> bool:
        return self._free_since is not None and time.monotonic() - self._free_since > SPARE_SECONDS

    def run(self) -> None:
        while request := self._requests.get():
            task, ended = request
            try:
                task.load()()
            except BaseException as error:  # not even SystemExit may stop this thread
                log.error("%s ended early", task.name, exc_info=error)
            self._free_since = time.monotonic()
            ended.set()
        connections.close_all()

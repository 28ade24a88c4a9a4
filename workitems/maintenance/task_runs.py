"""Recording of the periodic tasks' runs in the table `task_run`. late_tasks.py reads it."""

import logging
import sys
import time
from collections.abc import Callable
from contextvars import ContextVar
from threading import Event, Thread

from django.db import connections

from fencewatch.workitems.db.statements import execute

log = logging.getLogger(__name__)

REPORT_SECONDS = 15.0  # a frequent task reports an unchanged result this often, and a long run that it goes on

_errors: ContextVar[list[str] | None] = ContextVar("errors", default=None)


def _note_error(record: logging.LogRecord) -> bool:
    """Note the class of a logged error for the current run. Its message may quote a row, and is not kept."""
    errors = _errors.get()
    if errors is not None and record.levelno >= logging.ERROR:
        errors.append(type(sys.exception() or Exception()).__name__)
    return True


class RecordedTask:
    """A runner of one periodic task that reports to the database how its runs end, and that a long one goes on.

    A run has failed if the task raises, or logs an error in its own module.
    """

    def __init__(self, name: str, *, using: str) -> None:
        self._name, self._using = name, using
        self._error: str | None = None
        self._report_at = 0.0

    def run(self, function: Callable[[], None], *, every: float) -> None:
        """Call the task's `function`, which is due `every` so many seconds. Its exceptions propagate."""
        logging.getLogger(function.__module__).addFilter(_note_error)
        errors: list[str] = []
        ended, token = Event(), _errors.set(errors)
        watcher = Thread(target=self._watch, args=[ended, every], name=f"{self._name} watcher", daemon=True)
        watcher.start()
        try:
            function()
        except BaseException as error:
            errors.append(type(error).__name__)
            raise
        finally:
            _errors.reset(token)
            ended.set()
            watcher.join()  # so that the end is the last report
            self.report_end(errors[0] if errors else None, every=every)

    def report_end(self, error: str | None, *, every: float) -> None:
        """Report the end of a run, unless the same result was reported within REPORT_SECONDS."""
        if error != self._error or time.monotonic() >= self._report_at:
            self._error, self._report_at = error, time.monotonic() + REPORT_SECONDS
            self._report(every, error, None)

    def _watch(self, ended: Event, every: float) -> None:
        started = time.monotonic()
        while not ended.wait(REPORT_SECONDS):
            self._report_at = 0.0
            self._report(every, None, time.monotonic() - started)
            connections.close_all()

    def _report(self, every: float, error: str | None, running_seconds: float | None) -> None:
        values = [self._name, every, error and error[:100], running_seconds]
        try:
            execute("SELECT fencewatch.report_task(%s, %s, %s, %s)", values, using=self._using)
        except Exception as failure:  # noqa: BLE001 - the task has logged that the database is unreachable
            log.debug("the run of %s was not recorded (%s)", self._name, type(failure).__name__)

"""A worker reports to the database every few seconds that it runs, which job types it has, and whether wake-ups arrive.

If no wake-ups arrive, the reporting thread also sends the notices, because they would otherwise wait for a wake-up.
"""

import json
import logging
import os
import subprocess
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Mapping, Sequence
from contextlib import suppress
from typing import Any

from celery import Celery, signals
from celery.worker import state
from django.conf import settings
from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems.worker.runner import worker_name

log = logging.getLogger(__name__)

REPORT_SECONDS = 5.0
RATED_REPORTS = 7  # the rate is that of the last half a minute
# The longest normal time without a wake-up of beat. By default, beat sends one every two seconds.
SILENT_SECONDS = max(20.0, 3.0 * min(settings.RELAY_EVERY_SECONDS, settings.SWEEP_EVERY_SECONDS))
FORK_WAITS_SECONDS = 20.0
# Only beat sends these tasks.
OF_BEAT = frozenset(f"fencewatch.{name}" for name in ("sweep", "seal", "publish", "notify", "relay"))


class Presence(threading.Thread):
    """The reporting thread.

    `job_types`: the names and fingerprints of the job types in this worker's code. `processes`: how many work for it.
    `ended`: how many items they have ended so far.
    """

    def __init__(
        self,
        *,
        app: Celery,
        job_types: Mapping[str, Sequence[str]],
        processes: Callable[[], int],
        ended: Callable[[], int],
        silent_seconds: float = SILENT_SECONDS,
    ) -> None:
        super().__init__(name="presence", daemon=True)
        self._app = app
        self._job_types = json.dumps(dict(job_types))
        self._processes = processes
        self._ended = ended
        self._counted = deque([(time.monotonic(), 0)], maxlen=RATED_REPORTS)
        self._silent_seconds = silent_seconds
        self._worker = worker_name()
        self._woken = time.monotonic()
        self._sender: subprocess.Popen[bytes] | None = None
        self._sent_at = 0.0
        self._busy = threading.Lock()

    def start(self) -> None:
        """Start the thread. The process then forks only between reports, so that a child inherits no closed locks."""
        signals.task_received.connect(self.hear)
        signals.worker_shutdown.connect(self.leave)
        os.register_at_fork(before=self._pause, after_in_parent=self._resume, after_in_child=self._reset_in_child)
        super().start()

    def hear(self, request: Any, **ignored: Any) -> None:
        """Note a wake-up from beat."""
        if request.name in OF_BEAT:
            self._woken = time.monotonic()

    def leave(self, **ignored: Any) -> None:
        """Report that this worker ends. No other report may follow, so the lock is kept."""
        if self._busy.acquire(timeout=REPORT_SECONDS):
            with suppress(DatabaseError, InterfaceError), connections["keeper"].cursor() as cursor:
                cursor.execute("SELECT fencewatch.report_end(%s)", [self._worker])

    def run(self) -> None:
        """Report until the process ends."""
        while True:
            with self._busy:
                try:
                    self.report()
                except Exception as error:  # noqa: BLE001 - the next report tries again
                    log.warning("this worker could not report that it runs (%s)", type(error).__name__)
            time.sleep(REPORT_SECONDS)  # the pause between two reports

    def report(self) -> None:
        """Report once. Raises the database's errors."""
        if len(state.reserved_requests) > len(state.active_requests):
            self._woken = time.monotonic()  # a wake-up arrived and waits for a free process
        silent = time.monotonic() - self._woken
        answers = self._broker_answers() if silent > self._silent_seconds else None
        if answers is not None:
            self._send_notices()
        slots = self._processes() * settings.WORKER_CONCURRENCY
        try:
            with connections["keeper"].cursor() as cursor:
                cursor.execute(
                    "SELECT fencewatch.report_worker(%s, %s::jsonb, %s, %s, %s, %s)",
                    [self._worker, self._job_types, silent, answers, slots, self._rate()],
                )
        finally:
            connections["keeper"].close()  # otherwise a forked child would share it

    def _rate(self) -> float:
        """How many items end in a second. Processes count them when a wake-up ends, so this looks at some reports."""
        self._counted.append((time.monotonic(), self._ended()))
        (since, before), (now, total) = self._counted[0], self._counted[-1]
        return (total - before) / max(now - since, 1.0)

    def _broker_answers(self) -> bool:
        try:
            with self._app.connection_for_read() as connection:
                connection.default_channel  # noqa: B018 - this needs an answer of the broker
        except Exception:  # noqa: BLE001 - drivers raise many types
            return False
        return True

    def _send_notices(self) -> None:
        """Send the notices in a new process, because sending starts threads, and this process may fork at any time."""
        due = time.monotonic() - self._sent_at >= settings.NOTIFY_EVERY_SECONDS
        if not settings.NOTICES or not due or (self._sender is not None and self._sender.poll() is None):
            return
        self._sent_at = time.monotonic()
        self._sender = subprocess.Popen([sys.executable, "-m", "django", "notices", "send"], cwd=settings.ROOT)

    def _pause(self) -> None:
        # With a time limit, because a report may hang. Then it holds no lock that a child needs.
        self._is_paused = self._busy.acquire(timeout=FORK_WAITS_SECONDS)

    def _resume(self) -> None:
        if self._is_paused:
            self._busy.release()

    def _reset_in_child(self) -> None:
        self._busy = threading.Lock()  # the child does not have the thread that may hold the old lock

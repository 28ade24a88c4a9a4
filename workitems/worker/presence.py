"""A worker's liveness reports, which also tell the database when an enqueue should wake it."""

import json
import time
from collections.abc import Iterable
from typing import Any

from django.db import connections

from fencewatch.workitems.conf import options
from fencewatch.workitems.db.statements import execute, fetch_value
from fencewatch.workitems.jobs.definition import JobType

REPORT_SECONDS = 5.0
RELEASE_SECONDS = 60.0


def fingerprints_as_json(job_types: Iterable[JobType]) -> str:
    """Return JSON that maps each job type's name to the hashes of its definitions, for a worker's liveness report."""
    return json.dumps({job.name: [one.fingerprint for one in job.definitions] for job in job_types})


def report_release(worker: str, *, using: str) -> None:
    """Record the application's release for a worker that has reported, if the release is known."""
    if options.RELEASE:
        execute("SELECT fencewatch.report_release(%s, %s)", [worker, options.RELEASE], using=using)


def report_end(worker: str, *, using: str) -> None:
    """Record in the database that this worker has exited."""
    execute("SELECT fencewatch.report_end(%s)", [worker], using=using)


class Presence:
    """A worker's liveness record in the database. Use this object only from the thread that claims items."""

    def __init__(self, worker: str, job_types: Iterable[JobType], *, slots: int, using: str = "worker") -> None:
        self.sleeps = False
        self._worker = worker
        self._job_types = fingerprints_as_json(job_types)
        self._slots = slots
        self._using = using
        self._reported_at = 0.0
        self._release_due = 0.0
        self._listens: Any = None

    def report(self, *, held: int, rate: float, sleeps: bool) -> None:
        """Tell the database how many claims this worker holds, its items per second, and whether it `sleeps` (is idle).

        A report is sent only every REPORT_SECONDS, and whenever `sleeps` changes.
        """
        now = time.monotonic()
        if sleeps == self.sleeps and now - self._reported_at < REPORT_SECONDS:
            return
        parameters = [self._worker, self._job_types, self._slots, held, rate, sleeps]
        execute("SELECT fencewatch.report_work(%s, %s::jsonb, %s, %s, %s, %s)", parameters, using=self._using)
        self.sleeps, self._reported_at = sleeps, now
        if now >= self._release_due:  # repeated, because a long silence deletes the record
            report_release(self._worker, using=self._using)
            self._release_due = now + RELEASE_SECONDS

    def listen(self) -> Any:
        """Make sure that this worker LISTENs for notifications of new items, and return the psycopg connection."""
        connections[self._using].ensure_connection()
        connection = connections[self._using].connection
        if self._listens is not connection:
            channel = fetch_value("SELECT fencewatch.channel_of(%s)", [self._worker], using=self._using)
            execute(f"LISTEN {channel}", using=self._using)
            self._listens = connection
        return connection

    def leave(self) -> None:
        """Record in the database that this worker is exiting."""
        report_end(self._worker, using=self._using)

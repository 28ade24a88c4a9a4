"""Stores what `fencewatch shadow` observes in a Celery application, with times converted to the database's clock."""

import json
import re
import time
import uuid
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import asdict
from datetime import UTC, datetime
from typing import Any

from django.db import Error as DatabaseError
from django.db import transaction

from fencewatch.workitems import identifiers
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.shadow.causes import sentence
from fencewatch.workitems.features.shadow.facts import Facts
from fencewatch.workitems.features.shadow.findings import Finding
from fencewatch.workitems.features.shadow.ledger import Count
from fencewatch.workitems.features.shadow.runs import BEGAN, ENDED, RECEIVED, Run


class TakenOver(FencewatchError):
    """Another process has taken over watching this application, so this one must exit."""


def name_of(broker_url: str) -> str:
    """Return a broker's URL without credentials and options, for use as the application's name."""
    return re.sub(r"//[^/;]*@", "//", broker_url.partition("?")[0])[:300]


class Record:
    """Writes what `fencewatch shadow` sees in one Celery application to the database. Takes `time.monotonic` times."""

    def __init__(self, application: str) -> None:
        self._application = application
        self._watcher = uuid.uuid4()
        self._id_key = b""
        self._ahead = 0.0

    def begin(self) -> bool:
        """Register as the only observer of this Celery application. Return False if another was active within 10 s."""
        key = self._call("begin_shadow")
        self._id_key = bytes(key or b"")
        return key is not None

    def end(self) -> None:
        """Deregister, so that another `fencewatch shadow` for this Celery application can start immediately."""
        with suppress(DatabaseError):
            self._call("end_shadow")

    def report(self, facts: Facts, *, sees_all: bool, is_whole: bool) -> None:
        """Store a heartbeat of `fencewatch shadow` with its statistics, and resynchronise with the database clock.

        `sees_all` is False while Celery's events arrive late. `is_whole` is False if some events were lost. Raises
        TakenOver if another process now observes the same Celery application.
        """
        asked_at = time.monotonic()
        clock = self._call("report_shadow", json.dumps(asdict(facts)), sees_all, is_whole)
        if clock is None:
            raise TakenOver
        self._ahead = clock.timestamp() - (asked_at + time.monotonic()) / 2

    def add(self, counts: Mapping[str, Count], findings: Sequence[Finding], facts: Facts) -> None:
        """Store run counts per Celery task, and the runs found to be repeated or lost, in one transaction."""
        with transaction.atomic(using="keeper"):
            if counts:
                seen = [{"task": task} | asdict(count) for task, count in counts.items()]
                self._call("add_shadow_tasks", json.dumps(seen))
            if findings:
                self._call("put_shadow_findings", json.dumps([self._row(finding, facts) for finding in findings]))

    def label(self, task_id: str) -> str:
        """Return a Celery task id for display. Any id but a random UUID is hashed, as it may identify a customer."""
        with suppress(ValueError):
            if str(known := uuid.UUID(task_id)) == task_id and known.version == 4:
                return task_id
        return identifiers.show(identifiers.task_digest(self._id_key, task_id=task_id), prefix="id")

    def time_of(self, at: float | None) -> datetime | None:
        """Convert a `time.monotonic` value to database time."""
        return None if at is None else datetime.fromtimestamp(at + self._ahead, tz=UTC)

    def _row(self, finding: Finding, facts: Facts) -> dict[str, Any]:
        return {
            "finding_id": str(finding.finding_id),
            "task": finding.task,
            "label": self.label(finding.task_id),
            "overlapped": finding.overlapped,
            "ended_late": finding.ended_late,
            "lost": finding.lost,
            "because": sentence(finding, facts, now=time.monotonic()),
            "runs": [self._run(run) for run in finding.runs],
        }

    def _run(self, run: Run) -> dict[str, Any]:
        times = [self.time_of(run.times[moment]) for moment in (RECEIVED, BEGAN, ENDED)]
        received, began, ended = (at and at.isoformat() for at in times)
        return {
            "worker": run.process.partition("/")[0],
            "received_at": received,
            "began_at": began,
            "ended_at": ended,
            "outcome": run.outcome,
        }

    def _call(self, function: str, *arguments: Any) -> Any:
        given = [self._application, self._watcher, *arguments]
        return fetch_value(f"SELECT fencewatch.{function}({', '.join(['%s'] * len(given))})", given, using="keeper")

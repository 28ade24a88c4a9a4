"""The record: writes what the watcher saw to the database, and learns the database's time from it."""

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
from django.db import connections, transaction

from fencewatch.workitems import identifiers
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.onboarding.shadow.causes import sentence
from fencewatch.workitems.onboarding.shadow.facts import Facts
from fencewatch.workitems.onboarding.shadow.findings import Finding
from fencewatch.workitems.onboarding.shadow.ledger import Count
from fencewatch.workitems.onboarding.shadow.runs import BEGAN, ENDED, RECEIVED, Run


class TakenOver(FencewatchError):
    """Another process watches this application now. One is enough, so this one ends."""


def name_of(broker_url: str) -> str:
    """The address of a broker without user, password and options."""
    return re.sub(r"//[^/;]*@", "//", broker_url.partition("?")[0])[:300]


class Record:
    """What is written about one application. Times of the watcher are those of `time.monotonic`."""

    def __init__(self, application: str) -> None:
        self._application = application
        self._watcher = uuid.uuid4()
        self._id_key = b""
        self._ahead = 0.0

    def begin(self) -> bool:
        """Begin to watch. False: another process does, or did until a moment ago."""
        key = self._call("begin_shadow")
        self._id_key = bytes(key or b"")
        return key is not None

    def end(self) -> None:
        """Let another process begin at once."""
        with suppress(DatabaseError):
            self._call("end_shadow")

    def report(self, facts: Facts, *, sees_all: bool, is_whole: bool) -> None:
        """Say how the watcher is doing. Raises: TakenOver."""
        asked_at = time.monotonic()
        clock = self._call("report_shadow", json.dumps(facts.as_stored()), sees_all, is_whole)
        if clock is None:
            raise TakenOver
        self._ahead = clock.timestamp() - (asked_at + time.monotonic()) / 2

    def add(self, counts: Mapping[str, Count], findings: Sequence[Finding], facts: Facts) -> None:
        """Write what is new."""
        with transaction.atomic(using="keeper"):
            if counts:
                seen = [{"task": task} | asdict(count) for task, count in counts.items()]
                self._call("add_shadow_tasks", json.dumps(seen))
            if findings:
                self._call("put_shadow_findings", json.dumps([self._row(finding, facts) for finding in findings]))

    def label(self, task_id: str) -> str:
        """What people see of a task id. Celery's own are random, so they say nothing; others may name a customer."""
        try:
            if str(known := uuid.UUID(task_id)) == task_id and known.version == 4:
                return task_id
        except ValueError:
            pass
        return identifiers.show(identifiers.task_digest(self._id_key, task_id=task_id), prefix="id")

    def time_of(self, at: float | None) -> datetime | None:
        """The database's time for a time of the watcher."""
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
        with connections["keeper"].cursor() as cursor:
            cursor.execute(f"SELECT fencewatch.{function}({', '.join(['%s'] * len(given))})", given)
            return cursor.fetchone()[0]

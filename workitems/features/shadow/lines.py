"""Terminal output of `fencewatch shadow`: a line for each Celery task that ran twice or was lost, and a summary."""

import time
from collections.abc import Callable, Sequence
from uuid import UUID

from fencewatch.workitems.features.shadow.causes import sentence
from fencewatch.workitems.features.shadow.facts import Facts, format_duration, warning
from fencewatch.workitems.features.shadow.findings import Finding
from fencewatch.workitems.features.shadow.ledger import Count
from fencewatch.workitems.features.shadow.record import Record
from fencewatch.workitems.features.shadow.runs import Run

SUMMARY_SECONDS = 60.0
MAX_LINES = 20  # per report; the dashboard shows the rest


class Lines:
    """Prints what `fencewatch shadow` observes in a Celery application."""

    def __init__(self, record: Record, *, say: Callable[[str], None]) -> None:
        self._record = record
        self._say = say
        self._told: dict[UUID, tuple[str, ...]] = {}
        self._warned: set[str] = set()
        self._runs = self._wrong = 0
        self._summary_at = 0.0

    def tell(self, counts: dict[str, Count], findings: list[Finding], facts: Facts) -> None:
        """Print the Celery tasks newly found to have run twice or been lost, warnings, and a periodic summary."""
        new = [finding for finding in findings if set(finding.what) - set(self._told.get(finding.finding_id, ()))]
        for finding in new[:MAX_LINES]:
            self._say(self._line(finding, facts))
        if len(new) > MAX_LINES:
            self._say(f"... and {len(new) - MAX_LINES:,} more operations.")
        self._told |= {finding.finding_id: finding.what for finding in new}
        while len(self._told) > 10_000:
            del self._told[next(iter(self._told))]
        self._runs += sum(count.runs for count in counts.values())
        self._wrong += sum(count.ran_twice + count.lost for count in counts.values())
        for task, count in counts.items():
            said = warning(facts, longest_held=count.longest_held)
            if said and task not in self._warned and not count.ran_twice:
                self._warned.add(task)
                self._say(f"{task}: {said}")
        if time.monotonic() > self._summary_at and facts.workers:
            self._summary_at = time.monotonic() + SUMMARY_SECONDS
            self._say(self._summary(facts))

    def _line(self, finding: Finding, facts: Facts) -> str:
        why = sentence(finding, facts, now=time.monotonic())
        return f"{finding.task} {self._record.label(finding.task_id)} {what(finding)}\n    {why}"

    def _summary(self, facts: Facts) -> str:
        state = f"Watching {facts.workers:,} worker{'s' * (facts.workers != 1)}. {self._runs:,} runs so far"
        if facts.behind_seconds:
            return f"{state}. Events arrive {format_duration(facts.behind_seconds)} late, so this is not complete."
        return f"{state}. Operations that went wrong: {self._wrong:,}." if self._wrong else f"{state}, and all is well."


def what(finding: Finding) -> str:
    """Return what went wrong with a Celery task, as a phrase without a subject, such as "was lost: …"."""
    if finding.lost:
        return f"was lost: {_ran(finding.runs[0])}."
    how = "at the same time" if finding.overlapped else "one after the other"
    late = " The earlier run ended after the later one had taken over." if finding.ended_late else ""
    return f"ran {_times(finding.runs)}, {how}: {', then '.join(map(_ran, finding.runs))}.{late}"


def _times(runs: Sequence[Run]) -> str:
    return "twice" if len(runs) == 2 else f"{len(runs)} times"


def _ran(run: Run) -> str:
    seconds = run.seconds
    where = run.process.partition("/")[0]
    return f"{where} (still running)" if seconds is None else f"{where} ({format_duration(seconds)})"

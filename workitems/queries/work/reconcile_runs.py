"""Queries for an item's reconcile runs: who started each, its verdict, and how long the verdict stays valid."""

import datetime
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.models import ReconcileRun
from fencewatch.workitems.queries.common.reading import select
from fencewatch.workitems.states import State, Verdict

SHOWN = 20
_DEFAULT_VALID = 300  # seconds, for an item without a registered job type; the database uses the same value


@dataclass(frozen=True, kw_only=True)
class Run:
    """One reconcile of an item, or a user's manual verdict. `started_by` is None for a scheduled reconcile."""

    run_id: int
    fence: int
    by_person: bool
    started_at: datetime.datetime
    started_by: int | None
    owner: str | None
    asked_at: datetime.datetime | None
    expires_at: datetime.datetime
    ended_at: datetime.datetime | None
    status: str  # waits, asks, expired, overtaken, answered
    verdict: str | None
    outcome_code: str | None
    evidence: Any
    redrove: bool
    purpose: str | None  # `last` before the item runs again, `recount` after it has
    valid_until: datetime.datetime | None  # until when a redrive or abandon can rely on it; None if it cannot

    @property
    def is_under_way(self) -> bool:
        """True if the reconcile is queued or running."""
        return self.status in ("waits", "asks")

    @property
    def counts(self) -> bool:
        """True if this reconcile's `did_not_happen` verdict still permits requeueing or abandoning the item."""
        return self.valid_until is not None


def runs_of(item: Any, *, at: datetime.datetime) -> tuple[Run, ...]:
    """Return an item's latest reconcile runs, newest first. `at` is the database time."""
    rest = f"WHERE i.item_id = %(item)s AND i.tenant_digest = %(tenant)s ORDER BY i.run_id DESC LIMIT {SHOWN}"
    found = select(ReconcileRun, rest, {"item": item.item_id, "tenant": item.tenant_digest})
    return tuple(_run(row, item, at) for row in found)


def _run(row: ReconcileRun, item: Any, at: datetime.datetime) -> Run:
    status = row.ended_as or ("expired" if row.expires_at <= at else "asks" if row.asked_at else "waits")
    names = set(Run.__dataclass_fields__) - {"status", "valid_until"}
    return Run(**{name: getattr(row, name) for name in names}, status=status, valid_until=_valid_until(row, item, at))


def _valid_until(row: ReconcileRun, item: Any, at: datetime.datetime) -> datetime.datetime | None:
    if (
        row.verdict != Verdict.DID_NOT_HAPPEN
        or row.asked_at is None
        or item.state not in (State.UNKNOWN, State.QUARANTINED)
        or row.fence != item.fence
        or item.is_fence_old
    ):
        return None
    registered = item.registered
    if registered and not row.by_person and registered.outdates(job_type=row.job_type, asked_at=row.asked_at):
        return None
    until = row.asked_at + datetime.timedelta(seconds=registered.answers_last_seconds if registered else _DEFAULT_VALID)
    return until if until > at else None

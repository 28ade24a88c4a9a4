"""The cut-over from a Celery task to the job that replaces it, and the way back. See docs/migrate/cutover.md."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from uuid import UUID

from django.db import connections

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import fetch_row, fetch_value
from fencewatch.workitems.operations.actions import ActionResult, submit_action


@dataclass(frozen=True, kw_only=True, slots=True)
class CutOverStatus:
    """The cut-over status of a job type that replaces a Celery task."""

    name: str
    task: str
    is_cut_over: bool
    switched_at: datetime | None  # None if it was never switched
    clean_since: datetime | None  # None if shadow mode has findings for the task, or does not watch it
    drilled_at: datetime | None  # None if the drill has not passed
    missing: Sequence[str]  # codes of the unmet preconditions
    reasons: Sequence[str]  # the job type's suggested reasons


def replacing(*, using: str = DASHBOARD) -> tuple[CutOverStatus, ...]:
    """Return the cut-over status of each job type that replaces a Celery task, sorted by name."""
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT * FROM fencewatch.cut_overs()")
        names = [column.name for column in cursor.description or ()]
        return tuple(CutOverStatus(**dict(zip(names, row, strict=True))) for row in cursor.fetchall())


def may_switch(*, using: str = DASHBOARD) -> tuple[datetime, bool]:
    """Return the database time, and whether this user may switch a job type from Celery to Fencewatch and back."""
    allowed = "fencewatch.person_may('cut_over', NULL) AND fencewatch.person_may('switch_back', NULL)"
    at, may = fetch_row(f"SELECT clock_timestamp(), {allowed}", using=using)
    return at, bool(may)


def switch(
    verb: str, job_type: str, *, seen_at: datetime | None, anyway: str, reason: str, token: UUID | None
) -> ActionResult:
    """Switch a job type from its Celery task to Fencewatch (`verb` is `cut_over`) or back (`switch_back`).

    `seen_at` is the time of the last switch that the user saw; if there is a newer one, nothing happens. `anyway="yes"`
    overrides unmet preconditions.
    """
    given = {"seen_at": seen_at, "anyway": anyway}
    return submit_action(verb, subject=job_type, inputs=given, reason=reason, token=token, using=DASHBOARD)


def switch_by_command(job_type: str, *, to_old: bool, anyway: bool, reason: str, using: str = "owner") -> str | None:
    """Switch a job type from its Celery task to Fencewatch, or back if `to_old`, for the command line.

    `anyway` overrides unmet preconditions. Return the refusal code, or None on success.
    """
    sql = (
        "SELECT fencewatch.switch_by_command(%s, %s, (SELECT r.switched_at FROM fencewatch.cut_overs() r"
        " WHERE r.name = %s), %s, %s)"
    )
    with audit_context(reason=reason, using=using):
        because = fetch_value(sql, [job_type, to_old, job_type, anyway, reason], using=using)
    return None if because is None else str(because)

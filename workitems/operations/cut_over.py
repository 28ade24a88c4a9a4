"""Cut over: a job runs its own code instead of the Celery task that it replaces, and back. See docs/migrate/cutover.md."""

from collections.abc import Sequence
from dataclasses import dataclass
from datetime import datetime
from uuid import UUID

from django.db import connections

from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.operations.actions import ActionResult, press


@dataclass(frozen=True, kw_only=True, slots=True)
class Replacing:
    """How a job type stands that replaces a Celery task.

    `switched_at`: None if it still runs as it did at first. `clean_since`: None if the shadow is not clean, or does not
    watch the task. `drilled_at`: None if the drill has not passed. `missing`: codes of what should come before the
    cut-over. `reasons`: usual ones of the job type.
    """

    name: str
    task: str
    is_cut_over: bool
    switched_at: datetime | None
    clean_since: datetime | None
    drilled_at: datetime | None
    missing: Sequence[str]
    reasons: Sequence[str]


def replacing(*, using: str = "default") -> tuple[Replacing, ...]:
    """The job types that replace a Celery task, by name."""
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT * FROM fencewatch.cut_overs()")
        names = [column.name for column in cursor.description or ()]
        return tuple(Replacing(**dict(zip(names, row, strict=True))) for row in cursor.fetchall())


def may_switch(*, using: str = "default") -> tuple[datetime, bool]:
    """The database's clock, and whether the person of the signed context may cut over and switch back."""
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT clock_timestamp(),"
            " fencewatch.person_may('cut_over', NULL) AND fencewatch.person_may('switch_back', NULL)"
        )
        at, may = cursor.fetchone()
    return at, bool(may)


def switch(
    verb: str, job_type: str, *, seen_at: datetime | None, anyway: str, reason: str, token: UUID | None
) -> ActionResult:
    """Use `cut_over` or `switch_back`, if the job type was last switched when the page says so."""
    given = {"seen_at": seen_at, "anyway": anyway}
    return press(verb, subject=job_type, given=given, reason=reason, token=token, using="default")


def switch_by_command(job_type: str, *, to_old: bool, anyway: bool, reason: str, using: str = "owner") -> str | None:
    """The same for the command line. None: done. Otherwise the code of the reason why not."""
    with audit_context(reason=reason, using=using), connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT fencewatch.switch_by_command(%s, %s, (SELECT r.switched_at FROM fencewatch.cut_overs() r"
            " WHERE r.name = %s), %s, %s)",
            [job_type, to_old, job_type, anyway, reason],
        )
        because = cursor.fetchone()[0]
    return None if because is None else str(because)

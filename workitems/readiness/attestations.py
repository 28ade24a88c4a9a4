"""What people state about job types: fields with what is known already, the statement itself, and what ends soon."""

import datetime
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from uuid import UUID

from django.db import DEFAULT_DB_ALIAS, connections

from fencewatch.workitems.alerting.runbooks import site
from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.models import JobType, RetentionRule, Statement
from fencewatch.workitems.operations.actions import ActionResult, submit_action
from fencewatch.workitems.queries.key_records import WARN_BEFORE
from fencewatch.workitems.readiness.controls import STATEMENTS
from fencewatch.workitems.states import LEGACY

TERMS = (3, 6, 12)  # months
USUAL_TERM = 12
REVIEW = "data_flow_review"  # takes a right of its own


@dataclass(frozen=True, kw_only=True)
class Stated:
    """One thing that a person states about a job type: a name or an address."""

    job_type: str
    kind: str
    says: str


@dataclass(frozen=True, kw_only=True)
class Question:
    """One field of the form. Its answer counts for all these job types. `known`: what the field holds at first."""

    kind: str
    job_types: tuple[str, ...]
    known: str

    @property
    def title(self) -> str:
        """What is to be stated."""
        return STATEMENTS[self.kind]

    @property
    def about(self) -> str:
        """The name of the field in a form: the kind and the job types."""
        return " ".join((self.kind, *self.job_types))


def newest(*, job_type: str = "", using: str = DEFAULT_DB_ALIAS) -> Mapping[tuple[str, str], Statement]:
    """The newest statement of each kind about each job type, or about one."""
    rows = Statement.objects.using(using).order_by("job_type", "kind", "-statement_id").distinct("job_type", "kind")
    return {(row.job_type, row.kind): row for row in (rows.filter(job_type=job_type) if job_type else rows)}


def questions(
    *, at: datetime.datetime, kinds: Collection[str] = tuple(STATEMENTS), job_type: str = ""
) -> tuple[Question, ...]:
    """What people should state now: everything that nobody has stated, or that ends within 30 days. Of one job type it
    is everything, so that each statement can be changed.

    Job types for which the same is known share a field. `at` is the database's clock.
    """
    stated = newest(job_type=job_type)
    of_code = JobType.objects.filter(declared_at=None).exclude(name=LEGACY)
    rows = JobType.objects.filter(name=job_type) if job_type else of_code.order_by("name")
    keepers = {rule.job_type: rule.owner for rule in RetentionRule.objects.filter(kind="work").exclude(owner="")}
    fields: dict[tuple[str, str], list[str]] = {}
    for row in rows:
        for kind in kinds:
            last = stated.get((row.name, kind))
            if job_type or last is None or last.expires_on <= at.date() + WARN_BEFORE:
                known = last.says if last else _known(kind, row, keepers)
                fields.setdefault((kind, known), []).append(row.name)
    order = list(STATEMENTS)
    return tuple(
        Question(kind=kind, job_types=tuple(names), known=known)
        for (kind, known), names in sorted(fields.items(), key=lambda field: order.index(field[0][0]))
    )


def _known(kind: str, row: JobType, keepers: Mapping[str, str]) -> str:
    """What Fencewatch knows already from the job type and from the rules of retention; empty: nothing."""
    general = f"{site()}runbooks/" if site() else ""
    return {
        "end_to_end_owner": row.owner,
        "runbook": row.runbook or general,
        "retention_owner": keepers.get(row.name) or keepers.get("") or row.owner,
    }.get(kind, "")


def confirm(
    said: Sequence[Stated], *, months: int, seen: int, token: UUID | None, using: str = "default"
) -> ActionResult:
    """State all this for some months. `seen` is the newest statement when the form was made (0: there was none)."""
    names = list(dict.fromkeys(one.job_type for one in said))
    subject = f"{names[0]} and {len(names) - 1} more" if len(names) > 1 else "".join(names)
    given = {"said": _listed(said), "months": months, "seen": seen}
    return submit_action("confirm", subject=subject, given=given, reason=None, token=token, using=using)


def prove(job_type: str, *, token: UUID | None, using: str = "default") -> ActionResult:
    """Let workers repeat the checks of a job type at once; '' means all of them."""
    return submit_action("prove", subject=job_type, reason=None, token=token, using=using)


def confirm_by_command(said: Sequence[Stated], *, months: int, using: str = "owner") -> str | None:
    """The same from the command line. Returns the code for why nothing was stated, or None."""
    with audit_context(using=using), connections[using].cursor() as cursor:
        cursor.execute("SELECT fencewatch.confirm_by_command(%s::jsonb, %s)", [_listed(said), months])
        (because,) = cursor.fetchone()
    return None if because is None else str(because)


def _listed(said: Iterable[Stated]) -> str:
    return json.dumps([asdict(one) for one in said])


def last_number() -> int:
    """The number of the newest statement; 0 if there is none. Read it before what a form shows."""
    return Statement.objects.order_by("-statement_id").values_list("statement_id", flat=True).first() or 0


@dataclass(frozen=True, kw_only=True)
class Ending:
    """Statements that end within 30 days, or ended in the last 30: how many, the first day, and who must confirm them.

    A statement that ended earlier is missing on the board only, so that a retired job type is not reported for ever.
    """

    statements: int
    job_types: tuple[str, ...]
    owners: tuple[str, ...]
    first_on: datetime.date
    is_over: bool  # at least one has ended


def ending(*, at: datetime.datetime, using: str = DEFAULT_DB_ALIAS) -> Ending | None:
    """What ends soon, all together; None: nothing does. `at` is the database's clock."""
    today = at.date()
    soon = [one for one in newest(using=using).values() if today - WARN_BEFORE < one.expires_on <= today + WARN_BEFORE]
    if not soon:
        return None
    known = JobType.objects.using(using).filter(name__in={one.job_type for one in soon}).order_by("owner", "name")
    owners = dict(known.values_list("name", "owner"))
    soon = [one for one in soon if one.job_type in owners]  # others were renamed or removed
    if not soon:
        return None
    first_on = min(one.expires_on for one in soon)
    return Ending(
        statements=len(soon),
        job_types=tuple(sorted(owners)),
        owners=tuple(dict.fromkeys(owners.values())),
        first_on=first_on,
        is_over=first_on <= today,
    )

"""Attestations: expiring facts that users declare about job types, such as the owner or runbook (table `statement`)."""

import datetime
import json
from collections.abc import Collection, Iterable, Mapping, Sequence
from dataclasses import asdict, dataclass
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.audit_context import audit_context
from fencewatch.workitems.db.statements import fetch_all, fetch_value
from fencewatch.workitems.features.alerting.runbooks import site
from fencewatch.workitems.features.readiness.controls import ATTESTATIONS
from fencewatch.workitems.models import JobType, RetentionRule, Statement
from fencewatch.workitems.operations.actions import ActionResult, submit_action
from fencewatch.workitems.queries.overview.key_records import WARN_BEFORE
from fencewatch.workitems.states import LEGACY

TERMS = (3, 6, 12)  # months
USUAL_TERM = 12
REVIEW = "data_flow_review"  # needs a separate permission


@dataclass(frozen=True, kw_only=True)
class Attestation:
    """A fact that a user declares about a job type, such as its owner or runbook. `says` is the name, URL or text."""

    job_type: str
    kind: str
    says: str


@dataclass(frozen=True, kw_only=True)
class FormField:
    """A form field in which a user attests one fact, such as the owner, for several job types. `known` prefills it."""

    kind: str
    job_types: tuple[str, ...]
    known: str

    @property
    def title(self) -> str:
        """The label of this form field, which names the fact to attest."""
        return ATTESTATIONS[self.kind]

    @property
    def about(self) -> str:
        """The HTML name of this form field: the kind of fact to attest, followed by the job types concerned."""
        return " ".join((self.kind, *self.job_types))


def newest(*, job_type: str = "", using: str = DASHBOARD) -> Mapping[tuple[str, str], Statement]:
    """Return the newest attestation for each (job type, kind), optionally for one job type only."""
    rows = Statement.objects.using(using).order_by("job_type", "kind", "-statement_id").distinct("job_type", "kind")
    return {(row.job_type, row.kind): row for row in (rows.filter(job_type=job_type) if job_type else rows)}


def questions(
    *, at: datetime.datetime, kinds: Collection[str] = tuple(ATTESTATIONS), job_type: str = ""
) -> tuple[FormField, ...]:
    """Return form fields for the facts, such as a job type's owner, that users still have to attest or renew.

    A fact of one of `kinds` gets a field if its attestation is missing or expires within 30 days of `at` (database
    time). With `job_type`, return that job type's fields, due or not. Job types with equal prefills share a field.
    """
    stated = newest(job_type=job_type)
    of_code = JobType.objects.filter(declared_at=None, retired_at=None).exclude(name=LEGACY)
    rows = JobType.objects.filter(name=job_type) if job_type else of_code.order_by("name")
    keepers = {rule.job_type: rule.owner for rule in RetentionRule.objects.filter(kind="work").exclude(owner="")}
    fields: dict[tuple[str, str], list[str]] = {}
    for row in rows:
        for kind in kinds:
            last = stated.get((row.name, kind))
            if job_type or last is None or last.expires_on <= at.date() + WARN_BEFORE:
                known = last.says if last else _known(kind, row, keepers)
                fields.setdefault((kind, known), []).append(row.name)
    order = list(ATTESTATIONS)
    return tuple(
        FormField(kind=kind, job_types=tuple(names), known=known)
        for (kind, known), names in sorted(fields.items(), key=lambda field: order.index(field[0][0]))
    )


def _known(kind: str, row: JobType, keepers: Mapping[str, str]) -> str:
    """Return a value to prefill an attestation's form field, from the job type or its retention rules, or ""."""
    general = f"{site()}runbooks/" if site() else ""
    return {
        "end_to_end_owner": row.owner,
        "runbook": row.runbook or general,
        "retention_owner": keepers.get(row.name) or keepers.get("") or row.owner,
    }.get(kind, "")


def confirm(
    said: Sequence[Attestation], *, months: int, seen: int, token: UUID | None, using: str = DASHBOARD
) -> ActionResult:
    """Record the attestations that a user submitted in a dashboard form (`said`). They are valid for `months` months.

    `seen` is the id of the newest attestation when the form was shown, and is used to detect concurrent changes.
    """
    names = list(dict.fromkeys(one.job_type for one in said))
    subject = f"{names[0]} and {len(names) - 1} more" if len(names) > 1 else "".join(names)
    given = {"said": _listed(said), "months": months, "seen": seen}
    return submit_action("confirm", subject=subject, inputs=given, reason=None, token=token, using=using)


def prove(job_type: str, *, token: UUID | None, using: str = DASHBOARD) -> ActionResult:
    """Ask workers to rerun a job type's readiness checks now. An empty name means all job types."""
    return submit_action("prove", subject=job_type, reason=None, token=token, using=using)


def confirm_by_command(said: Sequence[Attestation], *, months: int, using: str = "owner") -> str | None:
    """Record attestations from the command line. Return an error code if they were rejected, or else None."""
    with audit_context(using=using):
        query = "SELECT fencewatch.confirm_by_command(%s::jsonb, %s)"
        error: str | None = fetch_value(query, [_listed(said), months], using=using)
    return error


def _listed(said: Iterable[Attestation]) -> str:
    return json.dumps([asdict(one) for one in said])


def last_number() -> int:
    """Return the id of the newest attestation, or 0. A form reads this first, to detect later changes on submit."""
    return Statement.objects.order_by("-statement_id").values_list("statement_id", flat=True).first() or 0


@dataclass(frozen=True, kw_only=True)
class Expiring:
    """A summary of the attestations that expire within 30 days, or expired in the last 30 days.

    Older ones are left out, so that a retired job type does not cause a warning forever. The readiness board still
    shows them as missing.
    """

    statements: int
    job_types: tuple[str, ...]
    owners: tuple[str, ...]
    first_on: datetime.date
    is_over: bool  # at least one has expired


def expiring(*, at: datetime.datetime, using: str = DASHBOARD) -> Expiring | None:
    """Summarise the attestations that expire around `at` (database time), or return None if there are none."""
    today = at.date()
    soon = fetch_all(
        "SELECT j.name, j.owner, s.expires_on"
        " FROM (SELECT DISTINCT ON (job_type, kind) job_type, expires_on FROM fencewatch.statement"
        " ORDER BY job_type, kind, statement_id DESC) s"
        " JOIN fencewatch.job_type j ON j.name = s.job_type AND j.retired_at IS NULL"
        " WHERE s.expires_on > %s AND s.expires_on <= %s ORDER BY j.owner, j.name",
        [today - WARN_BEFORE, today + WARN_BEFORE],
        using=using,
    )
    if not soon:
        return None
    owners = {name: owner for name, owner, _ in soon}
    first_on = min(expires_on for _, _, expires_on in soon)
    return Expiring(
        statements=len(soon),
        job_types=tuple(sorted(owners)),
        owners=tuple(dict.fromkeys(owners.values())),
        first_on=first_on,
        is_over=first_on <= today,
    )

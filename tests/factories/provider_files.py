"""Unknown payments, and files about them as a provider writes them."""

import csv
import datetime
import io
from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from fencewatch.workitems import protocol
from tests.factories.items import add_job_type, claim_one, enqueue, moving_times

HEADINGS = ("Created", "Idempotency key", "Amount", "Status")
AT = datetime.datetime(2026, 1, 1, 12, tzinfo=datetime.UTC)  # when the unknown payments may have been made


def provider_file(
    lines: Iterable[Sequence[object]], *, headings: Sequence[str] = HEADINGS, encoding: str = "utf-8", **options: Any
) -> io.BytesIO:
    """A CSV file with these lines. `options` are those of `csv.writer`."""
    text = io.StringIO(newline="")
    csv.writer(text, **options).writerows([headings, *lines])
    file = io.BytesIO(text.getvalue().encode(encoding))
    file.name = "report.csv"
    return file


def line(key: str, status: str = "paid", *, amount: str = "12.50", hours: float = 0) -> tuple[str, ...]:
    """One line of such a file, about a payment some hours after `AT`."""
    return ((AT + datetime.timedelta(hours=hours)).isoformat(), key, amount, status)


def covering(*lines: Sequence[object]) -> list[Sequence[object]]:
    """These lines, between two failed payments that begin and end the day."""
    return [line("first of the day", "failed", hours=-12), *lines, line("last of the day", "failed", hours=12)]


def unknown_payments(superuser: Any, tenant: str, *operations: str, job_type: str = "test.job") -> dict[str, str]:
    """Unknown items that may have acted at `AT`. Returns the key of each at the provider."""
    add_job_type(job_type, system="C pay.example", settle_seconds=0)
    for operation in operations:
        enqueue(tenant, operation, job_type=job_type)
        claim = claim_one(job_type=job_type)
        protocol.begin(claim)
        protocol.park(claim, outcome_code="timeout")
    with moving_times(superuser):
        superuser.execute(
            "UPDATE work_item SET first_effect_at = %(at)s, effect_at = %(at)s, updated_at = %(at)s"
            " WHERE state = 'unknown' AND tenant_id = %(tenant)s",
            {"at": AT, "tenant": tenant},
        )
    return {operation: key_of(superuser, tenant, operation) for operation in operations}


def succeeded_payments(superuser: Any, tenant: str, job_type: str = "test.job", **hours: float) -> dict[str, str]:
    """Items that have succeeded, each some hours after `AT`. Returns the key of each at the provider."""
    add_job_type(job_type, system="C pay.example", settle_seconds=0)
    for operation in hours:
        enqueue(tenant, operation, job_type=job_type)
        claim = claim_one(job_type=job_type)
        protocol.begin(claim)
        protocol.complete(claim, outcome_code="paid")
    with moving_times(superuser):
        for operation, later in hours.items():
            superuser.execute(
                "UPDATE work_item SET first_effect_at = %(at)s, effect_at = %(at)s, updated_at = %(at)s"
                " WHERE tenant_id = %(tenant)s AND operation_id = %(operation)s",
                {"at": AT + datetime.timedelta(hours=later), "tenant": tenant, "operation": operation},
            )
    return {operation: key_of(superuser, tenant, operation) for operation in hours}


def note_references(superuser: Any, references: Mapping[str, str]) -> None:
    """Note what the provider has called the last try of these operations."""
    for operation, reference in references.items():
        superuser.execute(
            "INSERT INTO provider_reference (item_id, fence, reference)"
            " SELECT item_id, effect_fence, %s FROM work_item WHERE operation_id = %s",
            [reference, operation],
        )


def findings_by_operation(superuser: Any, report: object) -> dict[str, str]:
    """The finding of a report for each item, by its operation id."""
    return dict(
        superuser.execute(
            "SELECT k.operation_id, i.finding FROM report_item i JOIN item_key k USING (op_digest) WHERE report_id = %s",
            [report],
        ).fetchall()
    )


def key_of(superuser: Any, tenant: str, operation: str) -> str:
    """The idempotency key that the provider got for an item."""
    return str(superuser.execute("SELECT fencewatch.identity_key(%s, %s)", [tenant, operation]).fetchone()[0])

"""Messages of producers, and the items and rejections that they became."""

import json
from typing import Any

from fencewatch.workitems.features.messages.intake import Received, Result, store_messages
from tests.factories.items import add_job_type

JOB = "test.job"


def message(tenant: str, operation: str = "op-1", **members: Any) -> bytes:
    """A message as a producer writes it. The value `...` leaves a member out."""
    members_of_all = {
        "tenant_id": tenant,
        "operation_id": operation,
        "job_type": JOB,
        "payload": {"version": 1, "amount": 250},
    }
    return json.dumps({key: value for key, value in (members_of_all | members).items() if value is not ...}).encode()


def take_in(*bodies: bytes, source: str = "queue:test", **more: Any) -> list[Result]:
    """Take in messages that arrived together. Returns what each became."""
    return store_messages([Received(body=body, **more) for body in bodies], source=source)


def items(superuser: Any) -> list[tuple[str, str, str, str, str | None]]:
    """Every item: tenant, operation, job type, state and outcome code."""
    return list(
        superuser.execute(
            "SELECT tenant_id, operation_id, job_type, state, outcome_code FROM work_item ORDER BY 1, 2"
        ).fetchall()
    )


def rejected(superuser: Any) -> list[tuple[str | None, str, str, bytes, int]]:
    """Every rejected message: tenant, source, reason, bytes, and how often it came."""
    return [
        (tenant, source, reason, bytes(body), times)
        for tenant, source, reason, body, times in superuser.execute(
            "SELECT tenant_id, source, reason, body, times FROM intake_rejected ORDER BY rejected_id"
        ).fetchall()
    ]


def register_job_type() -> str:
    """Write the job type of these messages to the database."""
    return add_job_type(JOB)

"""Job types that are defined in code, with stored payloads and enqueued work."""

import hashlib
import json
from collections.abc import Callable
from datetime import date, timedelta
from typing import Any

from fencewatch.workitems import protocol
from fencewatch.workitems.jobs import JobType, KeyRecord, SideEffect, Target, Work, did_not_happen, job_type
from fencewatch.workitems.jobs.registration.job_type_table import sync
from fencewatch.workitems.jobs.registration.registry import job_types
from fencewatch.workitems.jobs.stores import store
from fencewatch.workitems.protocol import Claim
from fencewatch.workitems.worker.runner import ClaimOutcome, run_one
from tests.factories.items import moving_times, row

# Seconds, for tests of the worker's own timers, which no back-dated row sets off. The work within takes milliseconds.
SHORT_LEASE = 10
SCHEMA = {
    1: {
        "type": "object",
        "properties": {"version": {"const": 1}, "amount": {"type": "integer", "minimum": 1}},
        "required": ["version", "amount"],
        "additionalProperties": False,
    }
}
KEY = KeyRecord(
    window=timedelta(hours=24),
    scope="account",
    mismatch="422",
    source="provider's reference, Idempotent requests",
    verified_on=date(2026, 1, 1),
    verified_by="A. Reader",
    expires_on=date(2099, 1, 1),
)
TARGETS = tuple(target for target in Target if target != Target.F)  # F is set by `instead_of` alone
BODY = json.dumps({"version": 1, "amount": 250}).encode()


def do_nothing(work: Work) -> str:
    return "done"


def answer_not_there(work: Work) -> Any:
    return did_not_happen(checked="by key")


def arguments(target: Target, /, **overrides: Any) -> dict[str, Any]:
    """Valid arguments of `job_type` for this target. Further arguments replace some of them."""
    right: dict[str, Any] = {
        "target": target,
        "side_effect": SideEffect.IDEMPOTENT if target == Target.E else SideEffect.IRREVERSIBLE,
        "owner": "billing",
        "producer_team": "checkout",
        "system_owner": "payments",
        "lease": 60,
        "progress": 30,
        "max_attempts": 1 if target == Target.D else 3,
        "attempts_ceiling": 1 if target == Target.D else 5,
        "schema": SCHEMA,
    }
    if target in (Target.B, Target.C):
        right["reconcile"] = answer_not_there
    if target == Target.C:
        right["key"] = KEY
    return right | overrides


def define(
    target: Target, handler: Callable[[Work], str] = do_nothing, *, name: str = "billing.refund", **overrides: Any
) -> JobType:
    return job_type(name, **arguments(target, **overrides))(handler)


def define_and_sync(
    target: Target, handler: Callable[[Work], str] = do_nothing, *, name: str = "billing.refund", **overrides: Any
) -> JobType:
    """Define a job type and write it to the job_type table."""
    job = define(target, handler, name=name, **overrides)
    sync(job_types())
    return job


def enqueue(
    tenant_id: str,
    operation_id: str = "op-1",
    *,
    job: JobType,
    body: bytes = BODY,
    payload_hash: bytes | None = None,
    keep: bool = True,
    priority: int | None = None,
) -> None:
    reference = f"payload of {operation_id}"
    if keep:
        store(tenant_id=tenant_id, payload_ref=reference, body=body)
    protocol.enqueue(
        tenant_id=tenant_id,
        operation_id=operation_id,
        payload_hash=payload_hash or hashlib.sha256(body).digest(),
        payload_ref=reference,
        job_type=job.name,
        priority=priority,
    )


def run_once(job: JobType, **options: Any) -> ClaimOutcome:
    """Let a worker run one item of this job type. Returns how its claim ended."""
    ran = run_one(job, **options)
    assert ran is not None, "nothing was due"
    return ran.ended


def state_and_outcome(tenant_id: str, operation_id: str = "op-1") -> tuple[str, str | None]:
    item = row(tenant_id, operation_id)
    return item["state"], item["outcome_code"]


def make_due(superuser: Any) -> None:
    """End every backoff."""
    with moving_times(superuser):
        superuser.execute(
            "UPDATE work_item SET available_at = clock_timestamp() - interval '1 second' WHERE state = 'queued'"
        )


def make_retries_due(superuser: Any) -> None:
    """End the backoff of each attempt in doubt. Unlike `make_due`, this leaves the guard on, so workers may run."""
    superuser.execute(
        "UPDATE work_item SET available_at = clock_timestamp()"
        " WHERE state = 'queued' AND outcome_code = 'retry' AND available_at > clock_timestamp()"
    )


def notes(superuser: Any) -> list[tuple[str, str, dict[str, Any]]]:
    """The history entries of reconciles and payload checks, oldest first: verb, code, detail."""
    return list(
        superuser.execute(
            "SELECT verb, outcome_code, detail FROM work_event WHERE verb IN ('reconcile', 'check') ORDER BY event_id"
        ).fetchall()
    )


def expire_key_records(superuser: Any, *, days_ago: int = 0) -> None:
    """Let the key record of every type C expire `days_ago`, by the database's calendar."""
    superuser.execute(
        "UPDATE job_type SET key_verified_on = '2020-01-01',"
        " key_expires_on = (clock_timestamp() AT TIME ZONE 'UTC')::date - %s::int WHERE target = 'C'",
        [days_ago],
    )


def parked(tenant_id: str, job: Any, operation_id: str = "op-1") -> Claim:
    enqueue(tenant_id, operation_id, job=job)
    (claim,) = protocol.claim(job_type=job.name, worker="host/1/aaaa")
    protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    return claim


def request_reconcile(ada: Any, claim: Claim) -> None:
    from tests.factories.actions import act, seen  # it imports the pages, which workers of the tests do not need

    assert act(ada, "reconcile", claim.op_digest, seen(claim.tenant_id, claim.operation_id)).outcome == "applied"

"""Job types, items in each state, and changes that no verb can make."""

import hashlib
import json
import uuid
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from typing import Any

from django.db import connections

from fencewatch.workitems import protocol
from fencewatch.workitems.protocol import Verb
from fencewatch.workitems.states import QuarantineReason, State

HASH = hashlib.sha256(b"{}").digest()
JOB_TYPE = "test.job"


def add_job_type(
    name: str = JOB_TYPE, *, target: str = "C", max_attempts: int = 3, ceiling: int = 5, lease: int = 60, **more: Any
) -> str:
    """Write a row of job_type as `fencewatch sync_job_types` does. Returns the name."""
    columns: dict[str, Any] = {
        "name": name,
        "target": target,
        "side_effect": "idempotent" if target == "E" else "irreversible",
        "owner": "billing",
        "producer_team": "checkout",
        "system_owner": "payments",
        "lease_seconds": lease,
        "progress_seconds": 120,
        "max_attempts": max_attempts,
        "attempts_ceiling": ceiling,
        "reconciles": target in "BC",
        "no_reconciler_because": "" if target in "BC" else "no look-up",
        "fingerprint": "test",
    }
    if target == "C":
        columns |= {
            "key_window_seconds": 86_400,
            "key_scope": "account",
            "key_mismatch": "422",
            "key_source": "provider's reference",
            "key_verified_on": "2026-01-01",
            "key_verified_by": "somebody",
            "key_expires_on": "2099-01-01",
        }
    columns |= more
    with connections["owner"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.put_job_type(%s::jsonb)", [json.dumps(columns, default=str)])
    return name


def enqueue(tenant_id: str, operation_id: str = "op-1", *, job_type: str = JOB_TYPE, **more: Any) -> protocol.Enqueued:
    return protocol.enqueue(
        **{
            "tenant_id": tenant_id,
            "operation_id": operation_id,
            "payload_hash": HASH,
            "payload_ref": "ref",
            "job_type": job_type,
            **more,
        }
    )


def claim_one(worker: str = "host/1/aaaa", *, job_type: str = JOB_TYPE) -> protocol.Claim:
    (claim,) = protocol.claim(job_type=job_type, worker=worker)
    return claim


def row(tenant_id: str, operation_id: str = "op-1") -> dict[str, Any]:
    """The whole row, as the worker role reads it."""
    with connections["worker"].cursor() as cursor:
        cursor.execute("SELECT * FROM work_item WHERE tenant_id = %s AND operation_id = %s", [tenant_id, operation_id])
        names = [column.name for column in cursor.description]
        return dict(zip(names, cursor.fetchone(), strict=True))


@contextmanager
def guard_off(superuser: Any) -> Iterator[None]:
    """Switch the triggers of the work table off, to make a row that no verb can make. Afterwards every item has a key."""
    superuser.execute("ALTER TABLE work_item DISABLE TRIGGER USER")
    try:
        yield
    finally:
        (triggers,) = superuser.execute(
            "SELECT string_agg('ENABLE ALWAYS TRIGGER ' || tgname, ', ') FROM pg_trigger"
            " WHERE tgrelid = 'work_item'::regclass AND NOT tgisinternal"
        ).fetchone()
        superuser.execute(f"ALTER TABLE work_item {triggers}; SELECT fencewatch.recount_waiting()")
        superuser.execute(
            "INSERT INTO item_key SELECT op_digest, tenant_digest, tenant_id, operation_id FROM work_item"
            " WHERE op_digest IS NOT NULL ON CONFLICT DO NOTHING"
        )
        superuser.execute(
            "DELETE FROM item_key k WHERE NOT EXISTS (SELECT FROM items() w WHERE w.op_digest = k.op_digest)"
        )


_SWITCH_TRIGGERS = "UPDATE pg_trigger SET tgenabled = %s WHERE tgrelid = 'work_item'::regclass AND NOT tgisinternal"
# An ALTER TABLE that is rolled back makes this session, and no other, read the table's triggers again.
_REREAD_TRIGGERS = """
DO 'BEGIN ALTER TABLE work_item ENABLE TRIGGER USER; RAISE raise_exception; EXCEPTION WHEN raise_exception THEN END'
"""


@contextmanager
def moving_times(superuser: Any) -> Iterator[None]:
    """
    Like `guard_off`, but only for the superuser's own statements that change times. The block is one transaction.

    After `guard_off`, each session plans all its statements on the work table again. After this they keep their plans.
    """
    try:
        with superuser.transaction():
            superuser.execute(_SWITCH_TRIGGERS, ["D"])
            superuser.execute(_REREAD_TRIGGERS)
            yield
            superuser.execute(_SWITCH_TRIGGERS, ["A"])
    finally:
        superuser.execute(_REREAD_TRIGGERS)  # after the commit: waiting for the table with locked rows could deadlock


def let_leases_run_out(superuser: Any) -> None:
    superuser.execute(
        "UPDATE work_item SET lease_expires_at = clock_timestamp() - interval '1 second' WHERE state = 'claimed'"
    )


def fail_over(superuser: Any) -> None:
    """Move every fence to the timeline before the present one, as if the server had failed over since."""
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET fence = fence & 4294967295, stamping_fence = stamping_fence & 4294967295"
        )
        superuser.execute("UPDATE reconcile_run SET fence = fence & 4294967295")


def write_all(verb: Verb, claims: Sequence[protocol.Claim], **details: Any) -> list[State | None]:
    """Write the same under several claims, in one commit. None: that claim is over."""
    return protocol.send([protocol.Write(verb, claim, **details) for claim in claims], using="worker")


def make_item(state: State, tenant_id: str, operation_id: str = "op-1", *, job_type: str = JOB_TYPE) -> protocol.Claim:
    """Bring a new item into `state` by the protocol's own verbs. Returns its last claim."""
    enqueue(tenant_id, operation_id, job_type=job_type)
    if state is State.QUEUED:  # claimed in a batch, and released before its turn came
        claims = protocol.claim(job_type=job_type, worker="host/1/aaaa", limit=100)
        write_all(Verb.RELEASE, claims, waiting=True)
        return next(c for c in claims if (c.tenant_id, c.operation_id) == (tenant_id, operation_id))
    claim = claim_one(job_type=job_type)
    match state:
        case State.SUCCEEDED:
            protocol.complete(claim, outcome_code="done")
        case State.FAILED_TERMINAL:
            protocol.fail(claim, outcome_code="refused")
        case State.UNKNOWN:
            protocol.park(claim, outcome_code="timeout")
        case State.QUARANTINED:
            protocol.quarantine(claim, reason=QuarantineReason.UNPARSEABLE)
    return claim


WORKER_VERBS: dict[str, Callable[[protocol.Claim], object]] = {
    "begin": protocol.begin,
    "heartbeat": lambda claim: protocol.heartbeat(claim, progress=1_000),
    "complete": lambda claim: protocol.complete(claim, outcome_code="done"),
    "fail": lambda claim: protocol.fail(claim, outcome_code="refused"),
    "release": protocol.release,
    "park": lambda claim: protocol.park(claim, outcome_code="timeout"),
    "quarantine": lambda claim: protocol.quarantine(claim, reason=QuarantineReason.UNPARSEABLE),
    "note_reconcile": lambda claim: protocol.note_reconcile(claim, verdict="happened", evidence={"asked": "by key"}),
}


def make_retrying(tenant_id: str, operation_id: str) -> protocol.Claim:
    """Make an item, of a job type of its own, that waits for a retry and could be run now. Returns its claim."""
    job_type = add_job_type(f"test.retrying_{uuid.uuid4().hex}", settle_seconds=0, backoff_seconds=86_400)
    claim = make_item(State.CLAIMED, tenant_id, operation_id, job_type=job_type)
    protocol.release(claim)
    return claim


def quarantine(
    tenant: str, operation: str, *, job_type: str = "test.job", path: str = "/amount", rule: str = "type"
) -> protocol.Claim:
    enqueue(tenant, operation, job_type=job_type)
    claim = claim_one(job_type=job_type)
    protocol.quarantine(claim, reason=QuarantineReason.SCHEMA_INVALID, detail={"path": path, "rule": rule})
    return claim


def parked(tenant_id: str, *, begun: bool = True, target: str = "C", **more: Any) -> protocol.Claim:
    """Make a job type and an unknown item of it. Returns the item's last claim."""
    add_job_type(target=target, **{"settle_seconds": 0, **more})
    enqueue(tenant_id)
    claim = claim_one()
    if begun:
        protocol.begin(claim)
    protocol.park(claim, outcome_code="timeout")
    return claim


def run_out(tenant_id: str, operation_id: str = "op-1", *, target: str = "C", **more: Any) -> protocol.Claim:
    """Make a job type with `redrive_failed`, and an item whose only attempt ended before it began. Returns that claim."""
    add_job_type(target=target, **{"max_attempts": 1, "redrive_failed": True, **more})
    claim = make_item(State.CLAIMED, tenant_id, operation_id)
    assert write_all(Verb.RELEASE, [claim]) == [State.FAILED_TERMINAL]
    return claim

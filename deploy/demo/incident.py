"""The incident in the demo's generated history: after a release, one worker's payouts time out for an hour.

Other workers take most of them over. The rest stay unknown, because the look-ups time out too until none is scheduled
any more. The items are real rows, and each payout that took effect is in the payment API's record.
"""

import hashlib
import json
import random
from dataclasses import dataclass
from datetime import datetime, timedelta
from typing import Any

import httpx
import psycopg

from fencewatch.demo.company import TENANTS, url_of

JOB_TYPE = "payout.send"
PREFIX = "generated-payout-"  # of the operation ids
SLOW_WORKER = "payouts-2/4117/9c1e07d2"
OTHER_WORKERS = ("payouts-1/3980/51b6a4f0", "payouts-3/4052/e8d3327b")
ITEMS = 320  # enough for a takeover rate above 5% at the busiest hour of the day, too
UNKNOWN_EVERY = 22
RECONCILES = 8  # as many as are scheduled for an item
BEGINS, ENDS = timedelta(minutes=2), timedelta(minutes=58)  # the release and its rollback, within the hour
TIMED_OUT = "ambiguous:ReadTimeout"

_ITEM = """
INSERT INTO fencewatch.work_item (
    tenant_id, operation_id, payload_hash, payload_ref, job_type, state, outcome_code, attempts, max_attempts, fence,
    stamping_fence, effect_fence, effect_system, effect_at, first_effect_at, enqueued_at, available_at, claimed_at,
    progress_at, updated_at, enqueue_timeline, op_digest, tenant_digest, digest_key_version, idempotency_key)
SELECT %(tenant)s, %(operation)s, %(hash)s, %(ref)s, j.name, %(state)s, %(code)s, %(attempts)s, n.max_attempts,
       %(base)s + %(claims)s, %(base)s + %(attempts)s, %(base)s + 1, j.system, %(begun)s, %(begun)s, %(enqueued)s,
       %(enqueued)s, %(claimed)s, %(claimed)s, %(ended)s, fencewatch.timeline(), n.op_digest, n.tenant_digest,
       n.digest_key_version, n.idempotency_key
  FROM fencewatch.job_type j, fencewatch.new_item(%(tenant)s, %(operation)s, j.name, 'queued', now(), now()) n
 WHERE j.name = %(job_type)s
RETURNING item_id, tenant_digest, idempotency_key::text"""
# The keeper does not count events with xid -1. The generated rollups already have these.
_EVENT = """
INSERT INTO fencewatch.work_event (item_id, tenant_digest, job_type, at, verb, state_before, state_after, fence,
                                   attempts, worker, outcome_code, detail, db_role, xid, part)
VALUES (%s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, -1, fencewatch.open_part())"""
_RUN = """
INSERT INTO fencewatch.reconcile_run (tenant_id, operation_id, item_id, tenant_digest, job_type, fence, owner,
                                      started_at, asked_at, ended_at, expires_at, ended_as, verdict, evidence)
VALUES (%s, %s, %s, %s, %s, %s, %s, %s, %s, %s, %s, 'answered', 'cannot_tell', '{"error": "ReadTimeout"}')"""
_TRIGGERS = """
SELECT string_agg('ENABLE ALWAYS TRIGGER ' || tgname, ', ') FROM pg_trigger
 WHERE tgrelid = 'fencewatch.work_item'::regclass AND NOT tgisinternal"""


@dataclass(frozen=True, kw_only=True, slots=True)
class Payout:
    """A payout whose call timed out. `taken_by` is the worker that took it over; without one it stays unknown."""

    tenant_id: str
    operation_id: str
    amount: int
    is_paid: bool
    worker: str
    taken_by: str | None
    claimed_at: datetime
    ended_at: datetime


def payouts(hour: datetime, chance: random.Random) -> list[Payout]:
    """Invent the payouts that time out in this hour, oldest first."""
    found = []
    for number in range(ITEMS):
        claimed_at = hour + BEGINS + timedelta(minutes=1 + 53 * ((number + chance.random()) / ITEMS) ** 0.8)
        # The reconciles of an unknown payout take ten minutes, and end before the rollback.
        is_unknown = number % UNKNOWN_EVERY == 3 and claimed_at < hour + ENDS - timedelta(minutes=10)
        slow = SLOW_WORKER if is_unknown or chance.random() < 0.9 else OTHER_WORKERS[0]
        found.append(
            Payout(
                tenant_id=TENANTS[number % len(TENANTS)].tenant_id,
                operation_id=f"{PREFIX}{number + 1}",
                amount=chance.randrange(100, 50_000),
                is_paid=not is_unknown or chance.random() < 0.6,
                worker=slow,
                taken_by=None if is_unknown else chance.choice([one for one in OTHER_WORKERS if one != slow]),
                claimed_at=claimed_at,
                ended_at=claimed_at + timedelta(seconds=6 if is_unknown else chance.uniform(10, 25)),
            )
        )
    return found


def add_items(superuser: psycopg.Connection[Any], incident: list[Payout]) -> None:
    """Write the payouts with their history, and make the payments. Call this in a transaction."""
    base, triggers = superuser.execute(f"SELECT fencewatch.timeline() << 32, ({_TRIGGERS})").fetchall()[0]
    superuser.execute("ALTER TABLE fencewatch.work_item DISABLE TRIGGER USER")  # they would put in the present time
    # On a reused connection, each response would wait 40 ms for a delayed acknowledgement.
    with httpx.Client(base_url=url_of("payments"), headers={"Connection": "close"}, trust_env=False) as payments:
        for payout in incident:
            _add_item(superuser, payments, payout, base=base)
    superuser.execute(f"ALTER TABLE fencewatch.work_item {triggers}".encode())
    superuser.execute(
        "INSERT INTO fencewatch.item_key (op_digest, tenant_digest, tenant_id, operation_id)"
        " SELECT op_digest, tenant_digest, tenant_id, operation_id FROM fencewatch.work_item;"
        " SELECT fencewatch.recount_waiting()"
    )


def _add_item(superuser: psycopg.Connection[Any], payments: httpx.Client, payout: Payout, *, base: int) -> None:
    body = json.dumps({"account": "seller-7", "amount": payout.amount, "pace": 50, "version": 1}).encode()
    reference = f"orders/{payout.operation_id}.json"
    enqueued, begun = payout.claimed_at - timedelta(seconds=1), payout.claimed_at + timedelta(seconds=0.2)
    taken = payout.ended_at - timedelta(seconds=0.4)
    superuser.execute(
        "INSERT INTO fencewatch.payload (tenant_id, payload_ref, body, stored_at) VALUES (%s, %s, %s, %s)",
        [payout.tenant_id, reference, body, enqueued],
    )
    item = {
        "tenant": payout.tenant_id,
        "operation": payout.operation_id,
        "hash": hashlib.sha256(body).digest(),
        "ref": reference,
        "job_type": JOB_TYPE,
        "base": base,
        "enqueued": enqueued,
        "begun": begun,
        "ended": payout.ended_at,
    }
    if payout.taken_by:
        item |= {"state": "succeeded", "code": "paid", "attempts": 2, "claims": 2, "claimed": taken}
    else:
        item |= {"state": "unknown", "code": TIMED_OUT, "attempts": 1, "claims": 1 + RECONCILES}
        item |= {"claimed": payout.claimed_at}
    item_id, tenant, key = superuser.execute(_ITEM, item).fetchall()[0]

    def event(at: datetime, verb: str, before: str | None, after: str, claims: int, **more: Any) -> None:
        attempts = min(claims, 2 if payout.taken_by else 1)
        role = "fencewatch_reconciler" if verb == "reconcile" else "fencewatch_worker"
        facts = [claims and base + claims, attempts, more.get("worker"), more.get("code"), more.get("detail"), role]
        superuser.execute(_EVENT, [item_id, tenant, JOB_TYPE, at, verb, before, after, *facts])

    event(enqueued, "enqueue", None, "queued", 0)
    event(payout.claimed_at, "claim", "queued", "claimed", 1, worker=payout.worker)
    event(begun, "begin", "claimed", "claimed", 1, worker=payout.worker)
    if payout.is_paid:
        payment = {"tenant": payout.tenant_id, "operation": payout.operation_id, "amount": payout.amount}
        paid = payments.post("/payments", json=payment, headers={"Idempotency-Key": key}).raise_for_status()
    if payout.taken_by:
        event(taken, "takeover", "claimed", "claimed", 2, worker=payout.taken_by)
        event(payout.ended_at, "complete", "claimed", "succeeded", 2, worker=payout.taken_by, code="paid")
        superuser.execute(
            "INSERT INTO fencewatch.provider_reference (item_id, operation_id, reference, fence, at)"
            " VALUES (%s, %s, %s, %s, %s)",
            [item_id, payout.operation_id, paid.json()["id"], base + 2, payout.ended_at],
        )
        return
    event(payout.ended_at, "park", "claimed", "unknown", 1, worker=payout.worker, code=TIMED_OUT)
    for run in range(1, RECONCILES + 1):
        asked = payout.ended_at + timedelta(seconds=2 ** (run + 1) + 3 * run)
        ended = asked + timedelta(seconds=2.5)
        whose = [payout.tenant_id, payout.operation_id, item_id, tenant, JOB_TYPE, base + 1 + run, payout.worker]
        superuser.execute(_RUN, [*whose, asked, asked, ended, asked + timedelta(minutes=2)])
        detail = json.dumps({"verdict": "cannot_tell", "error": "ReadTimeout"})
        event(
            ended, "reconcile", "unknown", "unknown", 1 + run, worker=payout.worker, code="cannot_tell", detail=detail
        )

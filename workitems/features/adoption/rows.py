"""Converts the existing rows of a table being adopted: each is updated once, so that a trigger fills and repairs it."""

import json
import time
from contextlib import suppress
from typing import Any

from django.db import IntegrityError, connections, transaction

from fencewatch.workitems.db.statements import fetch_all
from fencewatch.workitems.db.tenancy import add_tenant
from fencewatch.workitems.features.adoption.locks import Say

SMALLEST_BATCH, FIRST_BATCH, LARGEST_BATCH = 50, 200, 2_000  # rows
BATCH_SECONDS = 0.1  # target duration of a batch, and so the time that a worker may wait for one of its rows
PAUSE = 0.25  # the pause after a batch, as a fraction of the batch's duration
UNFILLED = "item_id IS NULL OR op_digest IS NULL"
# Each kind of correction, with a condition that compares a row before (b) and after (w) the trigger has run.
NORMALISED = {
    "a claim without a lease became unknown": "b.state = 'claimed' AND w.state = 'unknown'",
    "queued with its attempts used up became unknown": "b.state = 'queued' AND w.state = 'unknown'",
    "lease on a row that is not claimed, cleared": (
        "w.state <> 'claimed' AND (b.lease_owner IS NOT NULL OR b.lease_expires_at IS NOT NULL)"
    ),
    "lease of more than a day, cut to a day": "w.lease_expires_at < b.lease_expires_at",
    "lease owner empty or over 200 characters": "w.state = 'claimed' AND w.lease_owner IS DISTINCT FROM b.lease_owner",
    "outcome code empty or over 100 characters": "w.outcome_code IS DISTINCT FROM b.outcome_code",
    "attempts, or their limit, below what the state needs": (
        "w.attempts <> b.attempts OR w.max_attempts <> b.max_attempts"
    ),
    "fence below zero": "w.fence <> b.fence",
    "last change in the future or before 2000": "w.updated_at <> b.updated_at",
}
# A loose index scan: one index lookup for each tenant.
_TENANTS = """
WITH RECURSIVE each (tenant_id) AS (
    (SELECT tenant_id FROM public.work_item ORDER BY tenant_id LIMIT 1)
    UNION ALL
    SELECT (SELECT w.tenant_id FROM public.work_item w WHERE w.tenant_id > each.tenant_id ORDER BY w.tenant_id LIMIT 1)
      FROM each WHERE each.tenant_id IS NOT NULL)
SELECT tenant_id FROM each WHERE tenant_id IS NOT NULL
"""
_COUNTS = ",\n       ".join(f"count(*) FILTER (WHERE {changed})" for changed in NORMALISED.values())
# This skips locked rows; the next run of backfill finds them. The update can use ctid, because locked rows do not move.
_CONVERT = """
WITH b AS MATERIALIZED (
    SELECT ctid, tenant_id, operation_id, item_id, state, fence, lease_owner, lease_expires_at, attempts, max_attempts,
           outcome_code, updated_at
      FROM fencewatch.work_item
     WHERE ({unfilled}) {later}
     ORDER BY tenant_id, operation_id
     LIMIT {batch}
       FOR UPDATE SKIP LOCKED
),
w AS (
    UPDATE fencewatch.work_item u
       SET state = u.state
     WHERE u.ctid = ANY (ARRAY(SELECT ctid FROM b))
    RETURNING u.*
),
events AS (
    INSERT INTO fencewatch.work_event (item_id, tenant_digest, verb, state_before, state_after, fence, attempts,
                                       outcome_code, job_type, worker)
    SELECT w.item_id, w.tenant_digest, 'adopt', b.state, w.state, w.fence, w.attempts, w.outcome_code, w.job_type,
           left(nullif(b.lease_owner, ''), 200)
      FROM w
      JOIN b USING (tenant_id, operation_id)
     WHERE (w.state <> b.state
            OR w.state = 'unknown' AND b.lease_owner <> '')   -- keep the name of a worker that may still run
       AND w.tenant_digest IS NOT NULL
),
last AS (
    SELECT tenant_id, operation_id
      FROM b
     ORDER BY tenant_id DESC, operation_id DESC
     LIMIT 1
)
SELECT (SELECT tenant_id FROM last), (SELECT operation_id FROM last), count(*) FILTER (WHERE b.item_id IS NULL),
       {counts}
  FROM w
  JOIN b USING (tenant_id, operation_id)"""


def counted(normalised: Any) -> dict[str, int]:
    """Return an adoption's counts of repaired rows, by kind of repair, as a dict. `normalised` may be JSON text."""
    return dict(json.loads(normalised) if isinstance(normalised, str) else normalised)


def add_tenants(*, using: str) -> None:
    """Create a tenant, with the key for its digests, for each unregistered tenant id in the work table."""
    found = [tenant_id for (tenant_id,) in fetch_all(_TENANTS, using=using)]
    known = {tenant_id for (tenant_id,) in fetch_all("SELECT tenant_id FROM fencewatch.tenant", using=using)}
    for tenant_id in found:
        if tenant_id not in known:
            with suppress(IntegrityError):  # another session has just added it
                add_tenant(tenant_id=tenant_id, using=using)


def backfill(*, using: str, say: Say) -> None:
    """Fill the adoption's new columns in short transactions, skipping locked rows. Record how many were repaired."""
    total = 0
    after: tuple[str, str] | None = None
    batch = FIRST_BATCH
    reported_at = time.monotonic()
    while True:
        started = time.monotonic()
        rows, after = _convert(after, batch, using=using)
        if after is None:
            return
        total += rows
        if time.monotonic() - reported_at > 5:
            say(f"{total:,} rows converted")
            reported_at = time.monotonic()
        took = time.monotonic() - started
        # Without this pause, the backfill would saturate the server and starve the existing workers.
        time.sleep(PAUSE * took)
        batch = next_batch(batch, took)


def next_batch(batch: int, took: float) -> int:
    """Return a batch size that should take about BATCH_SECONDS, given that `batch` rows took `took` seconds."""
    return max(SMALLEST_BATCH, min(round(batch * BATCH_SECONDS / took), 2 * batch, LARGEST_BATCH))


def _convert(after: tuple[str, str] | None, batch: int, *, using: str) -> tuple[int, tuple[str, str] | None]:
    later = "AND (tenant_id, operation_id) > (%(tenant)s, %(operation)s)" if after else ""
    statement = _CONVERT.format(unfilled=UNFILLED, later=later, batch=batch, counts=_COUNTS)
    with transaction.atomic(using=using), connections[using].cursor() as cursor:
        # The new columns have no statistics, so the planner would scan and sort the whole table for each batch.
        cursor.execute("SET LOCAL enable_sort = off")
        cursor.execute(statement, {"tenant": after[0], "operation": after[1]} if after else {})
        tenant_id, operation_id, rows, *changed = cursor.fetchone()
        if tenant_id is None:
            return 0, None
        cursor.execute("SELECT normalised FROM fencewatch.adoption FOR UPDATE")
        so_far = counted(cursor.fetchone()[0])
        for correction, count in zip(NORMALISED, changed, strict=True):
            if count:
                so_far[correction] = so_far.get(correction, 0) + count
        cursor.execute(
            "UPDATE fencewatch.adoption SET rows = rows + %s, normalised = %s::jsonb", [rows, json.dumps(so_far)]
        )
    return rows, (tenant_id, operation_id)

"""The plain SQL of a worker that knows leases and fences and nothing else of Fencewatch."""

import json

from django.db import connections

from fencewatch.workitems.db.audit_context import audit_context
from tests.factories.items import HASH, guard_off, row

INSERT = """
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref)
VALUES (%(tenant)s, %(operation)s, %(hash)s, 'r')
ON CONFLICT (tenant_id, operation_id) DO NOTHING
RETURNING operation_id
"""

CLAIM = """
WITH candidate AS (
  SELECT tenant_id, operation_id FROM work_item
  WHERE attempts < max_attempts
    AND (state = 'queued' OR (state = 'claimed' AND lease_expires_at < now()))
  ORDER BY updated_at
  FOR UPDATE SKIP LOCKED
  LIMIT 1
)
UPDATE work_item w
SET state = 'claimed', fence = w.fence + 1, lease_owner = %(worker)s,
    lease_expires_at = now() + interval '60 seconds', attempts = w.attempts + 1, updated_at = now()
FROM candidate c
WHERE w.tenant_id = c.tenant_id AND w.operation_id = c.operation_id
RETURNING w.tenant_id, w.operation_id, w.fence, w.attempts, w.payload_ref
"""

MINE = "WHERE tenant_id = %(tenant)s AND operation_id = %(operation)s AND fence = %(fence)s AND state = 'claimed'"

COMPLETE = f"""
UPDATE work_item
SET state = 'succeeded', outcome_code = 'ok', lease_owner = NULL, lease_expires_at = NULL, updated_at = now()
{MINE}
"""

SWEEP = (
    "UPDATE work_item SET state = 'unknown', updated_at = now() WHERE state = 'claimed'"
    " AND lease_expires_at < now() AND attempts >= max_attempts"
)

QUARANTINE = f"UPDATE work_item SET state = 'quarantined', outcome_code = 'bad_amount', updated_at = now() {MINE}"


def claimed_by(foreign, tenant_id, operation_id="op-1"):
    """Insert a row and claim it. Returns the parameters of the worker's next statements."""
    key = {"tenant": tenant_id, "operation": operation_id, "hash": HASH, "worker": "node-1"}
    foreign.execute(INSERT, key)
    return key | {"fence": foreign.execute(CLAIM, key).fetchone()[2]}


def swept(foreign, superuser, tenant_id, operation_id="op-1", *, seconds_ago=600):
    """A row whose worker died five times, and which the plain sweep has parked. Returns its digest."""
    claimed_by(foreign, tenant_id, operation_id)
    with guard_off(superuser):
        superuser.execute("UPDATE work_item SET attempts = 5, lease_expires_at = now() WHERE state = 'claimed'")
    assert foreign.execute(SWEEP).rowcount == 1
    with guard_off(superuser):
        superuser.execute(
            "UPDATE work_item SET updated_at = now() - make_interval(secs => %s) WHERE operation_id = %s",
            [seconds_ago, operation_id],
        )
    return row(tenant_id, operation_id)["op_digest"]


def quarantined_by(foreign, tenant_id, operation_id="op-1"):
    """A row whose worker could not read its payload. Returns its digest."""
    assert foreign.execute(QUARANTINE, claimed_by(foreign, tenant_id, operation_id)).rowcount == 1
    return row(tenant_id, operation_id)["op_digest"]


def declare(*definitions):
    """Declare job types as a file does, and give the rows theirs. Returns the names that changed."""
    whole = [{"name": "payouts", "fingerprint": json.dumps(one), **one} for one in definitions]
    with audit_context(reason="the file changed", using="owner"), connections["owner"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.declare_job_types(%s::jsonb)", [json.dumps(whole)])
        (changed,) = cursor.fetchone()
    with connections["keeper"].cursor() as cursor:
        cursor.execute("SELECT fencewatch.assign_job_types(1000)")
    return changed

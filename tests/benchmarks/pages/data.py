"""What the databases of the page benchmark hold: tenants, job types, people, and items with their history."""

from typing import Any

from tests.benchmarks.pages.rollups import add_rollups

TENANTS = tuple(f"tenant-{number:02}" for number in range(20))
JOB_TYPES = {"payout.send": "C", "invoice.book": "A", "record.store": "B", "letter.post": "D"}
OPEN_STATES = ("unknown", "quarantined", "failed_terminal", "claimed", "queued")
EVERY_TENANT, ONE_TENANT = "all tenants", "one tenant"
# The tenant that each person sees. None: all of them.
PEOPLE = {EVERY_TENANT: None, ONE_TENANT: TENANTS[0]} | {f"team {n}": TENANTS[n] for n in range(1, 5)}
# Eight workers share the work. Another has one item in 20,000, and only the history names it.
WORKER, RARE_WORKER = "payments-worker-7d9f8c6b54-x2k4p/7/5c1e90a", "letters-worker-0/7/0b7d22f4"

# Spread over the last day. Each tenant has items of each job type, with two outcome codes. Every claim is stalled.
# One item in 101 took ten minutes and two attempts.
_ITEMS = """
INSERT INTO work_item (tenant_id, operation_id, payload_hash, payload_ref, state, fence, stamping_fence, attempts,
    lease_owner, lease_expires_at, outcome_code, job_type, updated_at, available_at, enqueued_at, claimed_at,
    effect_fence, effect_at, op_digest, tenant_digest, digest_key_version, enqueue_timeline)
SELECT (%(tenants)s::text[])[i.tenant], i.id, sha256(n::text::bytea), i.id, %(state)s, i.fence, i.fence,
       least(i.fence, 1 + i.again),
       CASE %(state)s WHEN 'claimed' THEN 'host/1/gone' END, CASE %(state)s WHEN 'claimed' THEN i.at END,
       CASE %(state)s WHEN 'succeeded' THEN 'done'
                      WHEN 'unknown' THEN (ARRAY['timeout', 'cannot_tell'])[1 + n / 7 %% 2]
                      WHEN 'quarantined' THEN 'unparseable'
                      WHEN 'failed_terminal' THEN 'refused' END,
       (%(types)s::text[])[1 + n / 20 %% 4], i.at, i.at, i.at - i.again * interval '10 minutes',
       CASE WHEN i.fence > 0 THEN i.at END,
       CASE WHEN i.has_begun THEN i.fence END, CASE WHEN i.has_begun THEN i.at END,
       sha256(i.id::bytea), (%(digests)s::bytea[])[i.tenant], 1, 1
  FROM generate_series(1, %(rows)s::int) n
 CROSS JOIN LATERAL (SELECT %(state)s || '-' || lpad(n::text, 9, '0') AS id, 1 + n %% 20 AS tenant,
                            (n %% 101 = 20)::int AS again,
                            now() - (%(rows)s - n) * interval '1 day' / %(rows)s AS at,
                            CASE %(state)s WHEN 'queued' THEN 0 ELSE (1::bigint << 32) + 1 END AS fence,
                            %(state)s IN ('succeeded', 'unknown', 'claimed') AS has_begun) i
"""
_KEYS = """
INSERT INTO item_key SELECT op_digest, tenant_digest, tenant_id, operation_id FROM work_item WHERE state = ANY (%s)
 ORDER BY op_digest
"""
# Of the last six hours only, which is one event for each finished item. More would take too long to write.
_HISTORY = f"""
INSERT INTO work_event (item_id, tenant_digest, at, verb, state_before, state_after, fence, attempts, job_type,
                        worker, part)
SELECT w.item_id, w.tenant_digest, w.updated_at, e.verb, e.before, e.after, w.fence, w.attempts, w.job_type,
       CASE WHEN e.verb = 'enqueue' THEN NULL
            WHEN w.item_id %% 20001 = 0 THEN '{RARE_WORKER}'
            ELSE '{WORKER}' || w.item_id / 20 %% 8 END,
       11 - floor(date_part('epoch', now() - w.updated_at) / 2000)   -- over the parts, as if it were a year
  FROM work_item w
 CROSS JOIN LATERAL (VALUES ('enqueue', NULL, 'queued'), ('claim', 'queued', 'claimed'),
                            (CASE w.attempts WHEN 1 THEN 'begin' ELSE 'takeover' END, 'claimed', 'claimed'),
                            (CASE w.state WHEN 'succeeded' THEN 'complete' ELSE 'park' END, 'claimed', w.state))
       AS e (verb, before, after)
 WHERE w.state = ANY (%s) AND w.state IN ('succeeded', 'unknown') AND w.updated_at > now() - interval '6 hours'
"""
# For each tenth finished item, one more that is eight days older.
_ARCHIVE = """
CREATE TEMPORARY TABLE older AS SELECT *, now() AS archived_at
  FROM work_item WHERE state = 'succeeded' AND item_id / 20 % 10 = 0;
UPDATE older SET operation_id = 'old-' || operation_id, payload_ref = 'old-' || payload_ref, item_id = -item_id,
                 op_digest = sha256(op_digest), updated_at = updated_at - interval '8 days',
                 enqueued_at = enqueued_at - interval '8 days';
INSERT INTO archived_item ({columns}) SELECT {columns} FROM older;
INSERT INTO item_key SELECT op_digest, tenant_digest, tenant_id, operation_id FROM older ORDER BY op_digest;
INSERT INTO tombstone (op_digest, tenant_digest, digest_key_version, item_id, job_type, payload_hash, state,
                       outcome_code, fence, ended_at, item_stays)
SELECT op_digest, tenant_digest, 1, item_id, job_type, payload_hash, state, outcome_code, fence, updated_at, true
  FROM older;
DROP TABLE older
"""
_TRIGGERS = """
SELECT string_agg('ENABLE ALWAYS TRIGGER ' || tgname, ', ') FROM pg_trigger WHERE tgrelid = 'work_item'::regclass
"""


def add_people() -> dict[str, str]:
    """Add the tenants, the job types and the people. Returns the session of each person. Django has to be set up."""
    from django.conf import settings

    from fencewatch.workitems.db.tenancy import add_tenant
    from tests.factories.items import add_job_type
    from tests.factories.people import add_person, signed_in

    for tenant_id in TENANTS:
        add_tenant(tenant_id=tenant_id, label=tenant_id.replace("-", " ").title())
    for name, target in JOB_TYPES.items():
        add_job_type(name, target=target, max_attempts=1 if target == "D" else 3)
    clients = {name: signed_in(add_person(name, tenant_id)) for name, tenant_id in PEOPLE.items()}
    return {name: client.cookies[settings.SESSION_COOKIE_NAME].value for name, client in clients.items()}


def add_items(superuser: Any, *, finished: int, each: int) -> None:
    """Add so many succeeded items and so many in each other state, and count them as a keeper would."""
    states = {
        state: rows for state, rows in ({"succeeded": finished} | dict.fromkeys(OPEN_STATES, each)).items() if rows
    }
    digests = dict(superuser.execute("SELECT tenant_id, tenant_digest FROM tenant").fetchall())
    values = {"tenants": list(TENANTS), "digests": [digests[name] for name in TENANTS], "types": list(JOB_TYPES)}
    superuser.execute("SET work_mem = '256MB'")
    superuser.execute("ALTER TABLE work_item DISABLE TRIGGER USER")
    for state, rows in states.items():
        superuser.execute(_ITEMS, values | {"state": state, "rows": rows})
    superuser.execute(f"ALTER TABLE work_item {superuser.execute(_TRIGGERS).fetchone()[0]}")
    superuser.execute(_KEYS, [list(states)])
    if finished:
        columns = [column.name for column in superuser.execute("SELECT * FROM archived_item LIMIT 0").description]
        superuser.execute(_ARCHIVE.format(columns=", ".join(columns)))
    superuser.execute(_HISTORY, [list(states)])
    superuser.execute("SELECT fencewatch.count_events(), fencewatch.recount_waiting()")
    add_rollups(superuser)
    superuser.execute("VACUUM ANALYZE")

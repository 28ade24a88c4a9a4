-- The statements that workers run, by name. Each one that changes an item names its tenant, operation, state and fence,
-- so that a worker that has lost its claim changes nothing. The table is in migrations/0001/work_item.sql. In short:
--
-- - (tenant_id, operation_id) is the primary key; payload_hash, payload_ref and job_type never change;
-- - state is queued, claimed, succeeded, failed_terminal, unknown or quarantined; only a claimed item has a lease;
-- - each claim raises the fence: the guard makes it greatest(fence + 1, (timeline << 32) + 1);
-- - a queued item has attempts < max_attempts.
--
-- Times are the database's. They are written as clock_timestamp() and compared with (SELECT clock_timestamp()), because
-- now() is the start of the transaction and would shorten leases.
--
-- Batch statements lock rows in the order of their arrays, which callers sort by key, and skip locked rows, so they
-- never wait for each other. If a row is missing from the result, the caller retries that item alone, and waits for
-- its lock. Only that result shows that a claim is lost. writes.py fills these placeholders for the two cases:
--
-- - {skip_locked} is SKIP LOCKED in a batch, and empty otherwise.
-- - {same_row} joins by ctid in a batch, and otherwise by key, since the row may have a new version after the wait.
-- - {set_lock_timeout} is always true. In a batch it sets a short timeout, because a new reference may have to wait for
--   the transaction of a webhook's view. The batch then gives up, and its writes are retried alone, without one.
--
-- In `claim`, lease.py fills {overdue}, {by_partition} and {limited} with true or false.

-- name: claim
-- Claim items of one job type: `overdue` ones, whose lease has expired; or due ones. Those are a number of the oldest
-- from each given partition, or else the oldest of all (then one at a time at target D). The items of a `limited` job
-- type are chosen by admission.sql, and this statement then runs inside that of limited_claim.sql. Zero rows: there
-- are none, or other workers were quicker.
--
-- An overdue item needs an attempt left, unless it shared its process with others: any of them may have crashed it, so
-- that claim does not count. Unless the worker runs nothing else (`alone`), it gets only first takeovers.
--
-- `since` skips items that were due earlier. While an old snapshot keeps the index entries of claimed items alive,
-- every claim would otherwise read them all. It is in a sub-select, because under row security PostgreSQL does not use
-- a bare `coalesce` as an index condition.
--
-- A tenant's items are skipped shortly before it moves to another shard. With `<> ALL` instead of `nullif`, the planner
-- would expect no rows where there are few tenants.
--
-- Rows are joined by ctid, not by key. They are locked, so their ctid cannot change, and no statistics can turn the
-- join into a table scan. `w.state || ''` keeps the planner from rereading the whole index of queued items, which it
-- does if its statistics date from an empty queue.
WITH t AS MATERIALIZED (   -- or the table of job types would be searched again for each item
    SELECT t.target, least(t.lease_seconds, %(lease)s::int) AS lease_seconds, t.system, t AS type
      FROM fencewatch.job_type t
     WHERE t.name = %(job_type)s
       AND (t.limits IS NOT NULL) = {limited}
       AND t.fingerprint = coalesce(%(fingerprint)s, t.fingerprint))   -- this worker has the current definition
UPDATE fencewatch.work_item w
   SET state = 'claimed',
       fence = w.fence + 1,
       stamping_fence = w.fence + 1,
       lease_owner = %(worker)s,
       lease_expires_at = clock_timestamp() + make_interval(secs => t.lease_seconds),
       attempts = w.attempts + 1,
       max_attempts = CASE t.target WHEN 'D' THEN w.attempts + 1 ELSE w.max_attempts END,   -- type D: one claim
       waiting_in_worker = t.target = 'D',   -- until its handler starts
       runs_alone = %(alone)s OR t.target = 'D',
       outcome_code = 'knows_pending'   -- for the guard, which removes it
  FROM t
 WHERE w.ctid = ANY (CASE WHEN {limited} THEN
                     (SELECT fencewatch.admit(%(job_type)s, {overdue}, %(digests)b::bytea[],
                                              %(priorities)b::smallint[], %(heads)b::timestamptz[], %(shares)b::int[],
                                              %(limit)s::int, %(free_keys)b::bytea[]))::tid[]
                     WHEN {overdue} THEN
                     ARRAY(SELECT q.ctid FROM fencewatch.work_item q
                            WHERE q.state = 'claimed'
                              AND q.attempts > 0
                              AND q.job_type = %(job_type)s
                              AND q.lease_expires_at < (SELECT clock_timestamp())
                              AND (q.attempts < q.max_attempts OR fencewatch.ran_beside_others(q))
                              AND (%(alone)s OR fencewatch.is_first_takeover(q))
                              AND fencewatch.hold_key(q.job_type, q.tenant_digest)
                                  <> ALL ((SELECT fencewatch.held_work())::text[])
                            ORDER BY q.claimed_at
                            LIMIT %(limit)s::bigint
                              FOR UPDATE SKIP LOCKED)
                     WHEN {by_partition} THEN
                     ARRAY(SELECT mine.at
                             FROM unnest(%(digests)b::bytea[], %(priorities)b::smallint[], %(heads)b::timestamptz[],
                                         %(shares)b::int[]) AS p (tenant_digest, priority, head, share)
                            CROSS JOIN LATERAL (
                                  SELECT q.ctid FROM fencewatch.work_item q
                                   WHERE nullif(q.state, 'queued') IS NULL   -- as in the index work_item_partition
                                     AND q.job_type = %(job_type)s
                                     AND q.tenant_digest = p.tenant_digest
                                     AND q.claim_priority = p.priority
                                     AND q.available_at >= p.head
                                     AND q.available_at <= (SELECT clock_timestamp())
                                     AND (q.fence > 0
                                          OR NOT coalesce((SELECT d.approve_first_run FROM fencewatch.job_type d
                                                            WHERE d.name = %(job_type)s),
                                                          false))
                                   ORDER BY q.available_at
                                   LIMIT p.share
                                     FOR UPDATE SKIP LOCKED) mine (at)
                            WHERE p.tenant_digest <> ALL ((SELECT fencewatch.resting_tenants())::bytea[])
                              -- or the policy would reject a paused tenant's whole backlog, row by row
                              AND fencewatch.hold_key(%(job_type)s, p.tenant_digest)
                                  <> ALL ((SELECT fencewatch.held_work())::text[])
                            LIMIT (SELECT %(limit)s::bigint))
                     ELSE
                     ARRAY(SELECT q.ctid FROM fencewatch.work_item q
                            WHERE q.state = 'queued'
                              AND q.job_type = %(job_type)s
                              AND q.available_at <= (SELECT clock_timestamp())
                              AND nullif(q.tenant_digest = ANY ((SELECT fencewatch.resting_tenants())::bytea[]), true)
                                  IS NOT NULL
                              AND q.available_at >= (SELECT coalesce(%(since)s::timestamptz, '-infinity'))
                              -- The job type may demand an approval of the first run only since the enqueue. Such an
                              -- item waits too (fencewatch.hold_first_runs).
                              AND (q.fence > 0
                                   OR NOT coalesce((SELECT d.approve_first_run FROM fencewatch.job_type d
                                                     WHERE d.name = %(job_type)s),
                                                   false))
                            ORDER BY q.available_at
                            LIMIT coalesce((SELECT CASE d.target WHEN 'D' THEN 1 ELSE %(limit)s::bigint END
                                              FROM fencewatch.job_type d
                                             WHERE d.name = %(job_type)s),
                                           0)
                              FOR UPDATE SKIP LOCKED)
                     END)
   AND (w.state || '' = 'queued' OR w.state || '' = 'claimed' AND w.lease_expires_at < (SELECT clock_timestamp()))
   AND (NOT {overdue} OR %(alone)s OR fencewatch.is_first_takeover(w))   -- admission.sql does not check this
   AND %(job_type)s <> ALL ((SELECT fencewatch.held_types())::text[])   -- checked once, before any item is read
RETURNING w.tenant_id, w.operation_id, w.job_type, t.target, w.fence, w.lease_owner AS worker, w.attempts,
          w.max_attempts, w.payload_ref, w.payload_hash, t.lease_seconds,
          fencewatch.may_have_acted(w, t.type, fencewatch.timeline()) AS must_reconcile,
          w.cleared_for_attempt IS NOT DISTINCT FROM w.attempts AS cleared, w.op_digest, w.first_effect_at,
          fencewatch.window_from(w, t.system, fencewatch.timeline()) AS window_from, t.system,
          fencewatch.acted_in(w, t.type, fencewatch.timeline()) AS effect_system, w.traceparent,
          -- Small payloads are returned too, which saves a query per item. Null: read it from the store.
          CASE WHEN %(with_payload)s
               THEN (SELECT p.body FROM fencewatch.payload p
                      WHERE p.tenant_id = w.tenant_id AND p.payload_ref = w.payload_ref
                        AND octet_length(p.body) <= 8192) END AS payload,
          w.available_at, w.idempotency_key::text,
          date_part('epoch', w.claimed_at - w.pending_since) AS pending_seconds, w.claim_priority, w.claimed_at,
          -- For the high-water mark.
          (pg_current_wal_insert_lsn() - '0/0')::bigint AS lsn;

-- name: due
-- Return, by job type, the seconds until its first queued item is due, and whether a lease expired some seconds ago.
-- Leases are checked only without `since` (worker/claim_cursor.py). Job types on hold are omitted.
--
-- There is a row for each partition that has items due, with their number. If `most` items or more are due, they are
-- not read. Instead the query skips through the index from one partition to the next, and their numbers are null. The
-- partitions of paused tenants are dropped last, so that no search reads through their backlog.
SELECT t.name, date_part('epoch', q.available_at - clock_timestamp()) AS due_in,
       o.found IS NOT NULL AS overdue,
       least(q.available_at, asked.at) AS since,
       date_part('epoch', clock_timestamp() - asked.at) AS seconds, asked.at,
       p.tenant_id, p.tenant_digest, p.priority, p.head, p.items
  FROM (SELECT clock_timestamp() AS at, %(job_types)s::text[] AS names) asked   -- so the clock is read first
 CROSS JOIN LATERAL unnest(asked.names, %(since)s::timestamptz[]) AS t (name, since)
  LEFT JOIN LATERAL (SELECT i.available_at FROM fencewatch.work_item i
                      WHERE i.state = 'queued' AND i.job_type = t.name
                        AND i.available_at >= (SELECT coalesce(t.since, '-infinity'))
                        AND nullif(i.tenant_digest = ANY ((SELECT fencewatch.resting_tenants())::bytea[]), true)
                            IS NOT NULL
                      ORDER BY i.available_at
                      LIMIT 1) q ON true
  LEFT JOIN LATERAL (SELECT true AS found FROM fencewatch.work_item i
                      WHERE i.state = 'claimed' AND i.attempts > 0 AND i.job_type = t.name
                        AND t.since IS NULL
                        -- Most claims are younger, and the index leaves them out.
                        AND i.claimed_at <= (SELECT clock_timestamp() - make_interval(secs => %(seconds_ago)s))
                        AND i.lease_expires_at < (SELECT clock_timestamp() - make_interval(secs => %(seconds_ago)s))
                        AND (i.attempts < i.max_attempts OR fencewatch.ran_beside_others(i))
                        AND fencewatch.hold_key(t.name, i.tenant_digest)
                            <> ALL ((SELECT fencewatch.held_work())::text[])
                      LIMIT 1
                        -- a transaction of type A may outlive its lease
                        FOR KEY SHARE SKIP LOCKED) o ON true
  LEFT JOIN LATERAL (
       WITH RECURSIVE oldest AS MATERIALIZED (
           SELECT i.tenant_id, i.tenant_digest, i.claim_priority, i.available_at FROM fencewatch.work_item i
            WHERE i.state = 'queued' AND i.job_type = t.name AND i.available_at BETWEEN q.available_at AND asked.at
            ORDER BY i.available_at
            LIMIT %(most)s::bigint),
       heads (tenant_id, tenant_digest, priority, head) AS (
           SELECT NULL::text, ''::bytea, 0::smallint, NULL::timestamptz FROM oldest HAVING count(*) = %(most)s::bigint
           UNION ALL
           SELECT next.* FROM heads h
            CROSS JOIN LATERAL (SELECT i.tenant_id::text, i.tenant_digest, i.claim_priority, i.available_at
                                  FROM fencewatch.work_item i
                                 WHERE nullif(i.state, 'queued') IS NULL AND i.job_type = t.name
                                   AND (i.tenant_digest, i.claim_priority) > (h.tenant_digest, h.priority)
                                   AND i.available_at >= q.available_at   -- or finished items would be read
                                 ORDER BY i.tenant_digest, i.claim_priority, i.available_at
                                 LIMIT 1) next)
       SELECT h.*, NULL AS items FROM heads h WHERE h.head <= asked.at
       UNION ALL
       SELECT f.tenant_id, f.tenant_digest, f.claim_priority, min(f.available_at), count(*) FROM oldest f
        WHERE NOT EXISTS (SELECT FROM heads)
        GROUP BY 1, 2, 3) p
    ON p.tenant_digest <> ALL ((SELECT fencewatch.resting_tenants())::bytea[])
   AND fencewatch.hold_key(t.name, p.tenant_digest) <> ALL ((SELECT fencewatch.held_work())::text[])
 WHERE t.name <> ALL ((SELECT fencewatch.held_types())::text[]);

-- name: overdue
-- Return the job types with an item that could have been taken over some seconds ago: as a `first` takeover, or else
-- only alone. Job types on hold are omitted.
SELECT t.name
  FROM unnest(%(job_types)s::text[]) AS t (name)
 CROSS JOIN LATERAL (SELECT FROM fencewatch.work_item i
                      WHERE i.state = 'claimed' AND i.attempts > 0 AND i.job_type = t.name
                        AND i.claimed_at <= (SELECT clock_timestamp() - make_interval(secs => %(seconds_ago)s))
                        AND i.lease_expires_at < (SELECT clock_timestamp() - make_interval(secs => %(seconds_ago)s))
                        AND (i.attempts < i.max_attempts OR fencewatch.ran_beside_others(i))
                        AND fencewatch.is_first_takeover(i) = %(first)s
                        AND fencewatch.hold_key(t.name, i.tenant_digest)
                            <> ALL ((SELECT fencewatch.held_work())::text[])
                      LIMIT 1
                        FOR KEY SHARE SKIP LOCKED) o   -- as in `due`
 WHERE t.name <> ALL ((SELECT fencewatch.held_types())::text[]);

-- name: begin
-- Record that external effects may start now. A row is missing from the result if its claim is lost, or if a failover
-- or restore since then may have lost a later claim that acted. The worker must then not act.
WITH mine AS MATERIALIZED (
    SELECT w.ctid AS at, w.tenant_id, w.operation_id, w.fence, mine.system, mine.place
      FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[],
                  %(systems)s::text[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, system, place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
       AND ((w.fence >> 32) - w.timeline_shift >= fencewatch.timeline()
            OR NOT fencewatch.may_be_lost((w.fence >> 32) - w.timeline_shift, fencewatch.timeline()))
       AND (SELECT fencewatch.suspension()) IS NULL
     ORDER BY mine.place
       FOR UPDATE OF w{skip_locked})
UPDATE fencewatch.work_item w
   SET effect_fence = w.fence, effect_at = clock_timestamp(), effect_system = mine.system, waiting_in_worker = false
  FROM mine
 WHERE {same_row}
   AND w.fence = mine.fence
   AND w.state = 'claimed'
RETURNING mine.place, w.state, (pg_current_wal_insert_lsn() - '0/0')::bigint;

-- name: proceed
-- Record that jobs go on after their API call, together with the provider's id from its reply. From here on, a webhook
-- waits for the end of the claim (protocol/webhooks.sql). A row is missing from the result if its claim is lost, or
-- with `if_webhook` if no kept webhook reports success. The rest of the job must then not run.
WITH mine AS MATERIALIZED (
    SELECT w.ctid AS at, w.tenant_id, w.operation_id, w.fence, mine.reference, mine.call, mine.if_webhook, mine.place
      FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[],
                  %(references)s::text[], %(calls)s::text[], %(if_webhook)s::boolean[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, reference, call, if_webhook, place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
     WHERE {set_lock_timeout}
     ORDER BY mine.place
       FOR UPDATE OF w{skip_locked})
UPDATE fencewatch.work_item w
   SET proceed_fence = w.fence
  FROM mine
 WHERE {same_row}
   AND w.fence = mine.fence
   AND w.state = 'claimed'
   AND (NOT mine.if_webhook OR fencewatch.take_kept_success(w.tenant_id, w.operation_id, mine.fence, w.lease_owner))
RETURNING mine.place, w.state,
          (SELECT fencewatch.refer_with_call(w.tenant_id, w.operation_id, w.fence, w.lease_owner, mine.reference,
                                             mine.call::jsonb)
            WHERE mine.reference <> '');

-- name: lock
-- Lock items for a write in the same database (target A), which prevents a takeover until the transaction ends. Also
-- set the transaction's statement and idle timeouts, overriding role and session.
-- A row is missing from the result in the same cases as for `begin`.
SELECT mine.place, w.state, set_config('statement_timeout', %(statement)s, true),
       set_config('idle_in_transaction_session_timeout', %(silence)s, true)
  FROM unnest(%(tenants)b::text[], %(operations)b::text[], %(fences)b::bigint[], %(owners)b::text[])
       WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, place)
  JOIN fencewatch.work_item w
    ON w.tenant_id = mine.tenant_id
   AND w.operation_id = mine.operation_id
   AND w.fence = mine.fence
   AND w.state = 'claimed'
   AND w.lease_owner = mine.lease_owner
   AND ((w.fence >> 32) - w.timeline_shift >= fencewatch.timeline()
        OR NOT fencewatch.may_be_lost((w.fence >> 32) - w.timeline_shift, fencewatch.timeline()))
 ORDER BY mine.place
   FOR UPDATE OF w;

-- name: heartbeat
-- Extend leases after progress. A row is missing from the result if its claim is lost, or if there was no progress
-- since the last heartbeat. At target D the first heartbeat marks the handler's start, on the conditions of `begin`.
WITH mine AS MATERIALIZED (
    SELECT w.ctid AS at, w.tenant_id, w.operation_id, w.fence, mine.lease_seconds, mine.progress, mine.place
      FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[],
                  %(leases)s::int[], %(progress)s::bigint[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, lease_seconds, progress, place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
       AND (NOT w.waiting_in_worker
            OR (w.fence >> 32) - w.timeline_shift >= fencewatch.timeline()
            OR NOT fencewatch.may_be_lost((w.fence >> 32) - w.timeline_shift, fencewatch.timeline()))
       AND (NOT w.waiting_in_worker OR (SELECT fencewatch.suspension()) IS NULL)
       AND w.progress < mine.progress
     ORDER BY mine.place
       FOR UPDATE OF w{skip_locked})
UPDATE fencewatch.work_item w
   SET lease_expires_at = clock_timestamp() + make_interval(secs => mine.lease_seconds),
       progress = mine.progress,
       waiting_in_worker = false
  FROM mine
 WHERE {same_row}
   AND w.fence = mine.fence
   AND w.state = 'claimed'
RETURNING mine.place, w.state, (pg_current_wal_insert_lsn() - '0/0')::bigint;

-- name: extend
-- Give claims back the time for which their own worker held them up (worker/delays.py), or renew short leases
-- (worker/renewal.py). This reports no progress and never shortens a lease. A row is missing from the result if its
-- claim is lost.
WITH mine AS MATERIALIZED (
    SELECT w.ctid AS at, w.tenant_id, w.operation_id, w.fence, mine.seconds, mine.place
      FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[],
                  %(seconds)s::float8[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, seconds, place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
     ORDER BY mine.place
       FOR UPDATE OF w{skip_locked})
UPDATE fencewatch.work_item w
   SET lease_expires_at = greatest(w.lease_expires_at, clock_timestamp() + make_interval(secs => mine.seconds))
  FROM mine
 WHERE {same_row}
   AND w.fence = mine.fence
   AND w.state = 'claimed'
RETURNING mine.place, w.state;

-- name: finish
-- End claims as succeeded, failed_terminal, unknown or quarantined (`fault` names the path and rule). A row is missing
-- from the result if its claim is lost; if it would fail after a failover that may have lost a later claim that acted;
-- or if it would be quarantined after `begin`, when its outcome is in doubt.
WITH mine AS MATERIALIZED (
    SELECT w.ctid AS at, w.tenant_id, w.operation_id, w.fence, mine.next_state, mine.outcome_code, mine.fault,
           mine.place
      FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[],
                  %(states)s::text[], %(codes)s::text[], %(faults)s::text[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, next_state, outcome_code, fault,
                                    place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
       AND (mine.next_state <> 'failed_terminal'
            OR (w.fence >> 32) - w.timeline_shift >= fencewatch.timeline()
            OR NOT fencewatch.may_be_lost((w.fence >> 32) - w.timeline_shift, fencewatch.timeline()))
       AND (mine.next_state <> 'failed_terminal' OR (SELECT fencewatch.suspension()) IS NULL)
       AND (mine.next_state <> 'quarantined' OR w.effect_fence IS DISTINCT FROM w.fence)
     ORDER BY mine.place
       FOR UPDATE OF w{skip_locked})
UPDATE fencewatch.work_item w
   SET state = mine.next_state,
       outcome_code = mine.outcome_code,
       fault = mine.fault,
       updated_at = clock_timestamp(),
       lease_owner = NULL,
       lease_expires_at = NULL
  FROM mine
 WHERE {same_row}
   AND w.fence = mine.fence
   AND w.state = 'claimed'
RETURNING mine.place, w.state;

-- name: release
-- Release items that have not begun. Each is queued again after a backoff that doubles with each counted attempt: at
-- most an hour, half of it random. Without attempts left it fails, or becomes unknown if an earlier claim may have
-- acted.
--
-- `attempts` never decreases, so a claim that does not count is added to unspent_attempts. There are two kinds. With
-- `waiting`, the handler never started, and the item keeps its place in the queue. With `away`, the named dependency of
-- the worker was unavailable, and the item is retried within five minutes, without limit.
--
-- A row is missing from the result if its claim is lost or has begun.
WITH mine AS MATERIALIZED (
    SELECT w.ctid AS at, w.tenant_id, w.operation_id, w.fence, mine.place, mine.away, t.backoff_seconds,
           mine.waiting, d.unspent,
           CASE WHEN d.unspent = 1 OR w.attempts < w.max_attempts OR w.attempts - w.unspent_attempts < t.max_attempts
                THEN 'queued'
                WHEN fencewatch.may_still_land(w, t, fencewatch.timeline())
                     OR (SELECT fencewatch.suspension()) IS NOT NULL THEN 'unknown'
                ELSE 'failed_terminal' END AS next_state
      FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[],
                  %(waiting)s::boolean[], %(away)s::text[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, waiting, away, place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
       AND w.effect_fence IS DISTINCT FROM w.fence
      JOIN fencewatch.job_type t ON t.name = w.job_type
     CROSS JOIN LATERAL (SELECT (mine.waiting OR mine.away IS NOT NULL)::int AS unspent) d
     ORDER BY mine.place
       FOR UPDATE OF w{skip_locked})
UPDATE fencewatch.work_item w
   SET state = mine.next_state,
       outcome_code = CASE mine.next_state WHEN 'queued' THEN 'away:' || mine.away ELSE 'attempts_used_up' END,
       max_attempts = CASE mine.next_state WHEN 'queued' THEN greatest(w.max_attempts + mine.unspent, w.attempts + 1)
                                           ELSE w.max_attempts END,
       unspent_attempts = w.unspent_attempts + mine.unspent,
       available_at = CASE WHEN mine.waiting THEN w.available_at ELSE clock_timestamp() + make_interval(secs =>
           -- The random factor is outside the limit: otherwise all the longest pauses would end together.
           CASE WHEN mine.away IS NOT NULL
                THEN least(300, greatest(mine.backoff_seconds, 1) * 2 ^ least(w.attempts - 1, 12))
                ELSE least(3600, mine.backoff_seconds * 2 ^ least(w.attempts - w.unspent_attempts - 1, 12)) END
           * (0.5 + random() / 2)) END,
       lease_owner = NULL,
       lease_expires_at = NULL
  FROM mine
 WHERE {same_row}
   AND w.fence = mine.fence
   AND w.state = 'claimed'
RETURNING mine.place, w.state;

-- name: refer
-- Record the provider's ids for these items' effects, even if their claims are lost (notes.sql). A row is missing from
-- the result if nothing was stored.
SELECT mine.place, noted.state
  FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[],
              %(references)s::text[], %(calls)s::text[])
       WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, reference, call, place)
 CROSS JOIN LATERAL fencewatch.refer_with_call(mine.tenant_id, mine.operation_id, mine.fence, mine.lease_owner,
                                               mine.reference, mine.call::jsonb) AS noted (state)
 WHERE {set_lock_timeout};

-- name: withdraw
-- Withdraw the effect stamps of claims that certainly did nothing (providers.sql). Like the next two statements, this
-- locks the rows first, so that the function need not wait for one.
-- A row is missing from the result if its claim is lost.
WITH mine AS MATERIALIZED (
    SELECT mine.*
      FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[],
                  %(systems)s::text[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, system, place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
     ORDER BY mine.place
       FOR UPDATE OF w{skip_locked})
SELECT mine.place, done.state
  FROM mine
 CROSS JOIN LATERAL fencewatch.withdraw_stamp(mine.tenant_id, mine.operation_id, mine.fence, mine.lease_owner,
                                              mine.system) AS done (state);

-- name: defer
-- Requeue items that are pending or rate-limited at their provider (providers.sql).
-- A row is missing from the result if its claim is lost.
WITH mine AS MATERIALIZED (
    SELECT mine.*
      FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[],
                  %(codes)s::text[], %(seconds)s::float8[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, code, seconds, place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
     ORDER BY mine.place
       FOR UPDATE OF w{skip_locked})
SELECT mine.place, done.state
  FROM mine
 CROSS JOIN LATERAL fencewatch.defer(mine.tenant_id, mine.operation_id, mine.fence, mine.lease_owner, mine.code,
                                     mine.seconds) AS done (state);

-- name: retry
-- Requeue items that have begun and may be repeated, or make them unknown after their last attempt (providers.sql).
-- A row is missing from the result if its claim is lost.
WITH mine AS MATERIALIZED (
    SELECT mine.*
      FROM unnest(%(tenants)s::text[], %(operations)s::text[], %(fences)s::bigint[], %(owners)s::text[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
     ORDER BY mine.place
       FOR UPDATE OF w{skip_locked})
SELECT mine.place, done.state
  FROM mine
 CROSS JOIN LATERAL fencewatch.retry(mine.tenant_id, mine.operation_id, mine.fence, mine.lease_owner) AS done (state);

-- name: sweep
-- Move items with an expired lease and no attempts left (sweep.sql). Zero rows: there are none, or another sweep has
-- them.
SELECT to_state AS state, array_agg(swept) AS moved FROM fencewatch.sweep(%(limit)s) GROUP BY to_state;

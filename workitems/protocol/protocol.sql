-- The statements that workers run, by name. Each one that changes an item names its tenant, its operation, its state
-- and the fence that it acts on, so that a worker which lost its claim changes nothing. The table itself is in
-- migrations/0001/work_item.sql. In short:
--
--   work_item (tenant_id, operation_id) is the primary key; payload_hash, payload_ref and job_type never change;
--   state is queued, claimed, succeeded, failed_terminal, unknown or quarantined; only a claimed item has a lease;
--   each claim raises the fence: the guard makes it greatest(fence + 1, (timeline << 32) + 1);
--   a queued item has attempts < max_attempts.
--
-- Times are those of the database. They are written as clock_timestamp() and compared with (SELECT clock_timestamp()):
-- now() is the start of the transaction and would shorten leases.
--
-- Statements for several items lock their rows in the order of the arrays, which callers sort by key, and skip rows
-- that somebody else has locked. So none of them waits for another. Where a row is missing from the answer, the caller
-- asks once more, for this item alone: without SKIP LOCKED, and joined by its key instead of its ctid, since the row
-- may have a new version after the wait (writes.py). Only that answer says that a claim is over.

-- name: claim
-- Take items of one job type: due ones, of type D one at a time; or `overdue` ones, whose lease ran out, for a worker
-- that runs nothing else meanwhile. Zero rows: there are none, or other workers were quicker.
--
-- An overdue item needs an attempt that is left, unless its claim ran beside others: then any of them may have ended
-- the process, and the claim does not count.
--
-- `since`: leave out what is due earlier. While a long query keeps PostgreSQL from removing the index entries of items
-- that were claimed, a search from the start would read all of them again at each claim. It stands in a sub-select,
-- because under row security PostgreSQL hands no condition with a bare `coalesce` to the index.
--
-- A tenant rests shortly before it moves to another database. With `<> ALL` in the place of `nullif`, the planner would
-- expect no rows where there are few tenants.
--
-- The rows are found by ctid and not by key. They are locked, so their ctid cannot change, and no statistics can turn
-- the join into a scan of the table. `w.state || ''` keeps the planner from reading the whole index of queued items
-- again, which it does if its statistics are from a time when the queue was empty.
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
  FROM fencewatch.job_type t
 WHERE w.ctid = ANY (CASE WHEN %(overdue)s THEN
                     ARRAY(SELECT q.ctid FROM fencewatch.work_item q
                            WHERE q.state = 'claimed'
                              AND q.attempts > 0
                              AND q.job_type = %(job_type)s
                              AND q.lease_expires_at < (SELECT clock_timestamp())
                              AND (q.attempts < q.max_attempts OR fencewatch.ran_beside_others(q))
                            ORDER BY q.claimed_at
                            LIMIT %(limit)s::bigint
                              FOR UPDATE SKIP LOCKED)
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
                                             WHERE d.name = %(job_type)s AND d.name <> ALL (fencewatch.held_types())),
                                           0)
                              FOR UPDATE SKIP LOCKED)
                     END)
   AND (w.state || '' = 'queued' OR w.state || '' = 'claimed' AND w.lease_expires_at < (SELECT clock_timestamp()))
   AND t.name = %(job_type)s
   AND t.name <> ALL ((SELECT fencewatch.held_types())::text[])   -- a sub-select runs once, not for each row
   AND t.fingerprint = coalesce(%(fingerprint)s, t.fingerprint)   -- this worker has the current definition
RETURNING w.tenant_id, w.operation_id, w.job_type, t.target, w.fence, w.lease_owner AS worker, w.attempts,
          w.max_attempts, w.payload_ref, w.payload_hash, t.lease_seconds,
          fencewatch.may_have_acted(w, t, (SELECT fencewatch.timeline())) AS must_reconcile,
          w.cleared_for_attempt IS NOT DISTINCT FROM w.attempts AS cleared, w.op_digest, w.first_effect_at,
          fencewatch.window_from(w, t.system, (SELECT fencewatch.timeline())) AS window_from, t.system,
          fencewatch.acted_in(w, t, (SELECT fencewatch.timeline())) AS effect_system, w.traceparent,
          -- Small payloads come along, which saves a question for each item. Null: ask the store.
          CASE WHEN %(with_payload)s
               THEN (SELECT p.body FROM fencewatch.payload p
                      WHERE p.tenant_id = w.tenant_id AND p.payload_ref = w.payload_ref
                        AND octet_length(p.body) <= 8192) END AS payload,
          w.available_at, w.idempotency_key::text,
          date_part('epoch', w.claimed_at - w.pending_since) AS pending_seconds,
          (pg_current_wal_insert_lsn() - '0/0')::bigint AS lsn;   -- for the high-water mark

-- name: due
-- What workers can do now, by job type: in how many seconds the first queued item is due, and whether a lease ran out
-- some seconds ago. Leases are looked at only without `since` (worker/claim_cursor.py). A job type on hold is missing from the
-- answer.
SELECT t.name, extract(epoch FROM q.available_at - clock_timestamp())::float8 AS due_in,
       o.found IS NOT NULL AS overdue,
       least(q.available_at, asked.at) AS since,
       date_part('epoch', clock_timestamp() - asked.at) AS seconds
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
                      LIMIT 1
                        -- a transaction of type A may outlive its lease
                        FOR KEY SHARE SKIP LOCKED) o ON true
 WHERE t.name <> ALL ((SELECT fencewatch.held_types())::text[]);

-- name: begin
-- Note that outside effects may start now. A row is missing from the answer if its claim is over, or if a failover
-- or a restore since then may have lost a later claim, which may have acted: do not act.
WITH mine AS MATERIALIZED (
    SELECT w.ctid AS at, w.tenant_id, w.operation_id, w.fence, mine.system, mine.place
      FROM unnest(%(tenants)b::text[], %(operations)b::text[], %(fences)b::bigint[], %(owners)b::text[],
                  %(systems)b::text[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, system, place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
       AND ((w.fence >> 32) - w.timeline_shift >= (SELECT fencewatch.timeline())
            OR NOT fencewatch.may_be_lost((w.fence >> 32) - w.timeline_shift, (SELECT fencewatch.timeline())))
       AND (SELECT fencewatch.suspension()) IS NULL
     ORDER BY mine.place
       FOR UPDATE OF w SKIP LOCKED)
UPDATE fencewatch.work_item w
   SET effect_fence = w.fence, effect_at = clock_timestamp(), effect_system = mine.system, waiting_in_worker = false
  FROM mine
 WHERE w.ctid = mine.at
   AND w.fence = mine.fence
   AND w.state = 'claimed'
RETURNING mine.place, w.state, (pg_current_wal_insert_lsn() - '0/0')::bigint;

-- name: lock
-- Lock items for a write in the same database (type A), so that nobody can take them over before the transaction ends.
-- This also limits the time of the transaction's statements, and of the silence between them, whatever role and session
-- say. A row is missing from the answer in the same cases as at `begin`.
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
   AND ((w.fence >> 32) - w.timeline_shift >= (SELECT fencewatch.timeline())
        OR NOT fencewatch.may_be_lost((w.fence >> 32) - w.timeline_shift, (SELECT fencewatch.timeline())))
 ORDER BY mine.place
   FOR UPDATE OF w;

-- name: heartbeat
-- Extend leases because work moved on. A row is missing from the answer if its claim is over, or if there was no
-- progress since the last heartbeat. At type D the first heartbeat starts the handler, on the conditions of `begin`.
WITH mine AS MATERIALIZED (
    SELECT w.ctid AS at, w.tenant_id, w.operation_id, w.fence, mine.lease_seconds, mine.progress, mine.place
      FROM unnest(%(tenants)b::text[], %(operations)b::text[], %(fences)b::bigint[], %(owners)b::text[],
                  %(leases)b::int[], %(progress)b::bigint[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, lease_seconds, progress, place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
       AND (NOT w.waiting_in_worker
            OR (w.fence >> 32) - w.timeline_shift >= (SELECT fencewatch.timeline())
            OR NOT fencewatch.may_be_lost((w.fence >> 32) - w.timeline_shift, (SELECT fencewatch.timeline())))
       AND (NOT w.waiting_in_worker OR (SELECT fencewatch.suspension()) IS NULL)
       AND w.progress < mine.progress
     ORDER BY mine.place
       FOR UPDATE OF w SKIP LOCKED)
UPDATE fencewatch.work_item w
   SET lease_expires_at = clock_timestamp() + make_interval(secs => mine.lease_seconds),
       progress = mine.progress,
       waiting_in_worker = false
  FROM mine
 WHERE w.ctid = mine.at
   AND w.fence = mine.fence
   AND w.state = 'claimed'
RETURNING mine.place, w.state, (pg_current_wal_insert_lsn() - '0/0')::bigint;

-- name: finish
-- End claims: succeeded, failed_terminal, unknown (the outcome is not known) or quarantined (the input was not
-- understood; `fault` says where and by which rule). A row is missing from the answer if its claim is over. It is also
-- missing if it would fail after a failover which may have lost a later claim, since that one may have acted; and if it
-- would be quarantined after it has begun, since then the outcome is in doubt.
WITH mine AS MATERIALIZED (
    SELECT w.ctid AS at, w.tenant_id, w.operation_id, w.fence, mine.next_state, mine.outcome_code, mine.fault,
           mine.place
      FROM unnest(%(tenants)b::text[], %(operations)b::text[], %(fences)b::bigint[], %(owners)b::text[],
                  %(states)b::text[], %(codes)b::text[], %(faults)b::text[])
           WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, next_state, outcome_code, fault,
                                    place)
      JOIN fencewatch.work_item w
        ON w.tenant_id = mine.tenant_id
       AND w.operation_id = mine.operation_id
       AND w.fence = mine.fence
       AND w.state = 'claimed'
       AND w.lease_owner = mine.lease_owner
       AND (mine.next_state <> 'failed_terminal'
            OR (w.fence >> 32) - w.timeline_shift >= (SELECT fencewatch.timeline())
            OR NOT fencewatch.may_be_lost((w.fence >> 32) - w.timeline_shift, (SELECT fencewatch.timeline())))
       AND (mine.next_state <> 'failed_terminal' OR (SELECT fencewatch.suspension()) IS NULL)
       AND (mine.next_state <> 'quarantined' OR w.effect_fence IS DISTINCT FROM w.fence)
     ORDER BY mine.place
       FOR UPDATE OF w SKIP LOCKED)
UPDATE fencewatch.work_item w
   SET state = mine.next_state,
       outcome_code = mine.outcome_code,
       fault = mine.fault,
       lease_owner = NULL,
       lease_expires_at = NULL
  FROM mine
 WHERE w.ctid = mine.at
   AND w.fence = mine.fence
   AND w.state = 'claimed'
RETURNING mine.place, w.state;

-- name: release
-- Give an item back that has not begun. It is queued again, after a pause that doubles with each attempt that counts:
-- at most an hour, of which half is random. If no attempt is left, the item has failed; or it is unknown, if an earlier
-- claim may have acted.
--
-- Attempts never fall. A claim that does not count is added to unspent_attempts instead. There are two such claims.
-- Either the turn of the item never came in its worker (`waiting`): then it keeps its place in the queue. Or something
-- on our side was missing, and `away` says what: then it is tried again within five minutes, as often as it takes.
--
-- A row is missing from the answer if its claim is over or has begun.
WITH mine AS MATERIALIZED (
    SELECT w.ctid AS at, w.tenant_id, w.operation_id, w.fence, mine.place, mine.away, t.backoff_seconds,
           mine.waiting, d.unspent,
           CASE WHEN d.unspent = 1 OR w.attempts < w.max_attempts OR w.attempts - w.unspent_attempts < t.max_attempts
                THEN 'queued'
                WHEN fencewatch.may_still_land(w, t, (SELECT fencewatch.timeline()))
                     OR (SELECT fencewatch.suspension()) IS NOT NULL THEN 'unknown'
                ELSE 'failed_terminal' END AS next_state
      FROM unnest(%(tenants)b::text[], %(operations)b::text[], %(fences)b::bigint[], %(owners)b::text[],
                  %(waiting)b::boolean[], %(away)b::text[])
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
       FOR UPDATE OF w SKIP LOCKED)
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
 WHERE w.ctid = mine.at
   AND w.fence = mine.fence
   AND w.state = 'claimed'
RETURNING mine.place, w.state;

-- name: refer
-- Keep what the provider calls the effects of these items, also if their claims are over (notes.sql). A row is missing
-- from the answer if nothing was kept.
SELECT mine.place, noted.state
  FROM unnest(%(tenants)b::text[], %(operations)b::text[], %(fences)b::bigint[], %(owners)b::text[],
              %(references)b::text[])
       WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, reference, place)
 CROSS JOIN LATERAL fencewatch.refer(mine.tenant_id, mine.operation_id, mine.fence, mine.lease_owner, mine.reference)
       AS noted (state);

-- name: withdraw
-- Take back the stamps of claims that have certainly done nothing (providers.sql). A row is missing from the answer if
-- its claim is over.
SELECT mine.place, done.state
  FROM unnest(%(tenants)b::text[], %(operations)b::text[], %(fences)b::bigint[], %(owners)b::text[],
              %(systems)b::text[])
       WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, system, place)
 CROSS JOIN LATERAL fencewatch.withdraw_stamp(mine.tenant_id, mine.operation_id, mine.fence, mine.lease_owner,
                                              mine.system) AS done (state);

-- name: defer
-- Queue items again that are pending or rate-limited at their provider (providers.sql). A row is missing from the
-- answer if its claim is over.
SELECT mine.place, done.state
  FROM unnest(%(tenants)b::text[], %(operations)b::text[], %(fences)b::bigint[], %(owners)b::text[],
              %(codes)b::text[], %(seconds)b::float8[])
       WITH ORDINALITY AS mine (tenant_id, operation_id, fence, lease_owner, code, seconds, place)
 CROSS JOIN LATERAL fencewatch.defer(mine.tenant_id, mine.operation_id, mine.fence, mine.lease_owner, mine.code,
                                     mine.seconds) AS done (state);

-- name: sweep
-- Move on items whose lease and attempts are used up (sweep.sql). Zero rows: there are none, or another sweep has them.
SELECT to_state AS state, count(*) AS moved FROM fencewatch.sweep(%(limit)s) GROUP BY to_state;

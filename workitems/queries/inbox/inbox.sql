-- Queries for the producer teams' inbox. Quarantined items are counted in waiting.sql. The other counts skip-scan an
-- index from group to group, and count each group only up to the cap.

-- name: members
-- The digests of a group's items, the oldest first.
SELECT found.op_digest
  FROM unnest(%(tenants)s::bytea[]) AS own (tenant)
 CROSS JOIN LATERAL (SELECT i.op_digest, i.updated_at FROM fencewatch.work_item i
                      WHERE i.state NOT IN ('queued', 'claimed', 'succeeded')
                        AND NOT i.closed
                        AND i.state = (SELECT 'quarantined')   -- hidden from the planner, so that one index fits
                        AND i.tenant_digest = own.tenant
                        AND i.job_type = %(job_type)s
                        AND (%(any_code)s
                             OR CASE WHEN i.outcome_code IS NULL THEN '-' ELSE i.outcome_code END = %(because)s)
                        AND i.fault = %(fault)s
                      ORDER BY i.updated_at, i.op_digest
                      LIMIT %(take)s) found
 ORDER BY found.updated_at, found.op_digest
 LIMIT %(take)s;

-- name: first_runs
-- Job types with items whose first run waits for approval, of these tenants.
WITH RECURSIVE step AS (
    SELECT head.*
      FROM unnest(%(tenants)s::bytea[]) AS own (tenant)
     CROSS JOIN LATERAL (SELECT i.tenant_digest, i.job_type FROM fencewatch.work_item i
                          WHERE i.start_when_approved IS NOT NULL AND i.tenant_digest = own.tenant
                          ORDER BY i.job_type
                          LIMIT 1) head
    UNION ALL
    SELECT next.*
      FROM step s
     CROSS JOIN LATERAL (SELECT i.tenant_digest, i.job_type FROM fencewatch.work_item i
                          WHERE i.start_when_approved IS NOT NULL
                            AND i.tenant_digest = s.tenant_digest
                            AND i.job_type > s.job_type
                          ORDER BY i.job_type
                          LIMIT 1) next),
hops AS MATERIALIZED (
    SELECT * FROM step LIMIT %(hops)s)
SELECT h.job_type, '', '', sum(counted.items)::bigint, min(counted.oldest_at), count(*),
       bool_or(counted.items > %(cap)s)
  FROM hops h
 CROSS JOIN LATERAL (SELECT count(*) AS items, min(found.enqueued_at) AS oldest_at
                       FROM (SELECT i.enqueued_at FROM fencewatch.work_item i
                              WHERE i.start_when_approved IS NOT NULL
                                AND i.tenant_digest = h.tenant_digest
                                AND i.job_type = h.job_type
                              ORDER BY i.enqueued_at
                              LIMIT %(cap)s + 1) found) counted
 GROUP BY h.job_type
 ORDER BY min(counted.oldest_at), h.job_type;

-- name: first_run_members
-- The oldest items of one job type whose first run waits for approval.
SELECT found.op_digest
  FROM unnest(%(tenants)s::bytea[]) AS own (tenant)
 CROSS JOIN LATERAL (SELECT i.op_digest, i.enqueued_at FROM fencewatch.work_item i
                      WHERE i.start_when_approved IS NOT NULL
                        AND i.tenant_digest = own.tenant
                        AND i.job_type = %(job_type)s
                      ORDER BY i.enqueued_at, i.op_digest
                      LIMIT %(take)s) found
 ORDER BY found.enqueued_at, found.op_digest
 LIMIT %(take)s;

-- name: conflicts
-- Unseen enqueue conflicts (same operation id, different payload or job type) by tenant and job type: the capped count,
-- the time range and the newest entries.
WITH RECURSIVE step AS (
    SELECT head.*
      FROM unnest(%(tenants)s::bytea[]) AS own (tenant)
     CROSS JOIN LATERAL (SELECT c.tenant_digest, c.job_type
                           FROM fencewatch.enqueue_conflict c
                          WHERE c.seen_to_at IS NULL AND c.tenant_digest = own.tenant
                          ORDER BY c.job_type
                          LIMIT 1) head
    UNION ALL
    SELECT next.*
      FROM step s
     CROSS JOIN LATERAL (SELECT c.tenant_digest, c.job_type
                           FROM fencewatch.enqueue_conflict c
                          WHERE c.seen_to_at IS NULL
                            AND c.tenant_digest = s.tenant_digest
                            AND c.job_type > s.job_type
                          ORDER BY c.job_type
                          LIMIT 1) next),
hops AS MATERIALIZED (
    SELECT * FROM step LIMIT %(hops)s)
SELECT h.tenant_digest, h.job_type, '', '', counted.refusals, counted.oldest_at, counted.newest_at, newest.*
  FROM hops h
 CROSS JOIN LATERAL (SELECT count(*) AS refusals, min(found.last_at) AS oldest_at, max(found.last_at) AS newest_at
                       FROM (SELECT c.last_at FROM fencewatch.enqueue_conflict c
                              WHERE c.seen_to_at IS NULL
                                AND c.tenant_digest = h.tenant_digest
                                AND c.job_type = h.job_type
                              ORDER BY c.last_at
                              LIMIT %(cap)s) found) counted
 CROSS JOIN LATERAL (SELECT array_agg(found.op_digest), array_agg(found.kept_hash), array_agg(found.offered_hash),
                            array_agg(found.times), array_agg(found.last_at)
                       FROM (SELECT c.op_digest, c.kept_hash, c.offered_hash, c.times, c.last_at
                               FROM fencewatch.enqueue_conflict c
                              WHERE c.seen_to_at IS NULL
                                AND c.tenant_digest = h.tenant_digest
                                AND c.job_type = h.job_type
                                AND c.last_at <= counted.newest_at
                              ORDER BY c.last_at DESC
                              LIMIT %(named)s) found) newest
 ORDER BY counted.oldest_at, h.job_type;

-- name: rejected
-- Unseen rejected messages, with the same columns as `conflicts`, also grouped by source and reason. The tenant is ''
-- if the message had none.
WITH RECURSIVE step AS (
    SELECT head.*
      FROM unnest(%(tenants_or_none)s::bytea[]) AS own (tenant)
     CROSS JOIN LATERAL (SELECT r.holder AS tenant, r.job_type, r.source, r.reason
                           FROM fencewatch.intake_rejected r
                          WHERE r.seen_to_at IS NULL AND r.holder = own.tenant
                          ORDER BY r.job_type, r.source, r.reason
                          LIMIT 1) head
    UNION ALL
    SELECT next.*
      FROM step s
     CROSS JOIN LATERAL (SELECT r.holder AS tenant, r.job_type, r.source, r.reason
                           FROM fencewatch.intake_rejected r
                          WHERE r.seen_to_at IS NULL
                            AND r.holder = s.tenant
                            AND (r.job_type, r.source, r.reason) > (s.job_type, s.source, s.reason)
                          ORDER BY r.job_type, r.source, r.reason
                          LIMIT 1) next),
hops AS MATERIALIZED (
    SELECT * FROM step LIMIT %(hops)s)
SELECT h.tenant, h.job_type, h.source, h.reason, counted.refusals, counted.oldest_at, counted.newest_at, newest.*
  FROM hops h
 CROSS JOIN LATERAL (SELECT count(*) AS refusals, min(found.last_at) AS oldest_at, max(found.last_at) AS newest_at
                       FROM (SELECT r.last_at FROM fencewatch.intake_rejected r
                              WHERE r.seen_to_at IS NULL
                                AND r.holder = h.tenant
                                AND r.job_type = h.job_type
                                AND r.source = h.source
                                AND r.reason = h.reason
                              ORDER BY r.last_at
                              LIMIT %(cap)s) found) counted
 CROSS JOIN LATERAL (SELECT array_agg(found.rejected_id), array_agg(found.body_hash), array_agg(found.size_bytes),
                            array_agg(found.times), array_agg(found.last_at)
                       FROM (SELECT r.rejected_id, r.body_hash, r.size_bytes, r.times, r.last_at
                               FROM fencewatch.intake_rejected r
                              WHERE r.seen_to_at IS NULL
                                AND r.holder = h.tenant
                                AND r.job_type = h.job_type
                                AND r.source = h.source
                                AND r.reason = h.reason
                                AND r.last_at <= counted.newest_at
                              ORDER BY r.last_at DESC
                              LIMIT %(named)s) found) newest
 ORDER BY counted.oldest_at, h.job_type, h.source, h.reason;

-- The counts beside the work list's states.

-- name: counts
-- One row for each state or condition: its count, and whether there may be more. Each scan stops after the cap, before
-- the job type is tested, so its cost does not depend on how few items match. ORDER BY and a LIMIT that is hidden in a
-- subquery make the planner take an index scan that stops early.
WITH claimed AS (
    SELECT count(*) FILTER (WHERE {of_types}) AS items,
           count(*) FILTER (WHERE {of_types} AND {lapsed}) AS lapsed,
           count(*) FILTER (WHERE {of_types} AND {without_progress}) AS without_progress,
           count(*) FILTER (WHERE {of_types} AND i.pending_since IS NOT NULL) AS pending,
           count(*) > {cap} AS is_cut
      FROM (SELECT i.job_type, i.claimed_at, i.lease_expires_at, i.progress_at, i.waiting_in_worker, i.pending_since
              FROM fencewatch.work_item i
             WHERE i.state = 'claimed' AND i.attempts > 0 AND {own}
             ORDER BY i.job_type, i.claimed_at
             LIMIT (SELECT {cap} + 1)) i)
SELECT c.key, c.items, c.is_cut
  FROM claimed,
       (SELECT count(*) FILTER (WHERE {of_types}) AS items, count(*) > {cap} AS is_cut
          FROM (SELECT i.job_type FROM fencewatch.work_item i
                 WHERE i.state = 'queued' AND {own}
                 ORDER BY {queued_by}, i.available_at
                 LIMIT (SELECT {cap} + 1)) i) queued,
       (SELECT count(*) FILTER (WHERE {of_types}) AS items, count(*) > {cap} AS is_cut
          FROM (SELECT i.job_type FROM fencewatch.work_item i
                 WHERE i.state = 'queued' AND i.pending_since IS NOT NULL AND {own}
                 ORDER BY i.tenant_digest, i.job_type
                 LIMIT (SELECT {cap} + 1)) i) pending,
       (SELECT count(*) FILTER (WHERE {of_types}) AS items, count(*) > {cap} AS is_cut
          FROM (SELECT i.job_type FROM fencewatch.work_item i
                 WHERE i.failing_since IS NOT NULL AND {own}
                 ORDER BY i.tenant_digest, i.job_type
                 LIMIT (SELECT {cap} + 1)) i) retrying,
       LATERAL (VALUES ('claimed', claimed.items, claimed.is_cut),
                       ('stalled', claimed.lapsed + claimed.without_progress, claimed.is_cut),
                       ('without_progress', claimed.without_progress, claimed.is_cut),
                       ('queued', queued.items, queued.is_cut),
                       ('retrying', retrying.items, retrying.is_cut),
                       ('pending', pending.items + claimed.pending, pending.is_cut OR claimed.is_cut))
       AS c (key, items, is_cut)
UNION ALL
SELECT 'dead', coalesce(sum(i.items), 0)::bigint, false
  FROM (SELECT *, because AS outcome_code FROM fencewatch.waiting_count) i
 WHERE i.state = 'unknown' AND {dead} AND {own} AND {of_types}
UNION ALL
SELECT i.state, sum(i.items)::bigint, false   -- no row for a state that never had an item
  FROM fencewatch.waiting_count i
 WHERE {own} AND {of_types}
 GROUP BY i.state;

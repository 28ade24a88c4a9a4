-- Counts of unknown, quarantined and failed items, from the table waiting_count
-- (features/alerting/metrics/waiting.sql).

-- name: tallies
-- One row per state, job type, outcome code and fault, with its state's total. Only the oldest and newest items are
-- read, from the two ends of an index range. Zero rows: nothing waits. In a mirror, a fault alone names a cause, and
-- its outcome code is '' (fencewatch.cause_code). The test for a mirror stands outside its subqueries: beside a row
-- security policy, PostgreSQL 16 keeps a scan in the plan even if its condition is constant false.
WITH of_tenant AS (
    SELECT i.state, i.job_type, CASE WHEN {is_mirror} AND i.fault <> '' THEN '' ELSE i.because END AS because,
           i.fault, i.tenant_digest, sum(i.items) AS items,
           sum(i.items) FILTER (   -- as BEGUN in db/begun.py
               WHERE i.is_stamped
                  OR i.fence_timeline <> i.enqueue_timeline
                     AND NOT fencewatch.nothing_lost(i.enqueue_timeline, i.fence_timeline)
                     AND i.job_type NOT IN (SELECT j.name FROM fencewatch.job_type j WHERE j.target IN ('A', 'E')))
               AS begun
      FROM fencewatch.waiting_count i
     WHERE i.state = ANY (%(states)s::text[]) AND {own}
     GROUP BY 1, 2, 3, 4, 5
    HAVING sum(i.items) > 0),
cause AS (
    SELECT o.state, o.job_type, o.because, o.fault, array_agg(o.tenant_digest) AS tenants,
           sum(o.items)::bigint AS items, coalesce(sum(o.begun), 0)::bigint AS begun,
           (sum(sum(o.items)) OVER same_state)::bigint AS all_items,
           coalesce(sum(sum(o.begun)) OVER same_state, 0)::bigint AS all_begun,
           row_number() OVER (PARTITION BY o.state, o.job_type ORDER BY sum(o.items) DESC, o.because, o.fault) AS place
      FROM of_tenant o
     GROUP BY o.state, o.job_type, o.because, o.fault
    WINDOW same_state AS (PARTITION BY o.state))
SELECT c.state, c.job_type, c.because, c.fault, c.tenants, c.items, oldest.at, newest.at, c.begun, oldest.digests,
       c.all_items, c.all_begun
  -- Limit the rows per state. Each registered job type's largest group ranks first, so that a flood of distinct outcome
  -- codes or job types cannot hide it.
  FROM (SELECT a.*,
               row_number() OVER (PARTITION BY a.state
                                  ORDER BY a.place, a.job_type NOT IN (SELECT j.name FROM fencewatch.job_type j),
                                           a.items DESC, a.job_type) AS rank
          FROM cause a) c
 CROSS JOIN LATERAL (
       SELECT min(f.updated_at) AS at, (array_agg(f.op_digest ORDER BY f.updated_at))[:%(few)s] AS digests
         FROM {ranges}
        CROSS JOIN LATERAL ((SELECT i.updated_at, i.op_digest FROM fencewatch.work_item i
                              WHERE i.state NOT IN ('queued', 'claimed', 'succeeded') AND NOT i.closed AND {within}
                                AND i.state = c.state AND i.job_type = c.job_type AND i.fault = c.fault
                                AND CASE WHEN i.outcome_code IS NULL THEN '-' ELSE i.outcome_code END = c.because
                              ORDER BY i.updated_at
                              LIMIT CASE c.state WHEN 'unknown' THEN %(few)s ELSE 1 END)
                             UNION ALL
                             SELECT m.* FROM
                            (SELECT i.updated_at, i.op_digest FROM fencewatch.work_item i
                              WHERE i.state NOT IN ('queued', 'claimed', 'succeeded') AND NOT i.closed AND {within}
                                AND i.state = c.state AND i.job_type = c.job_type AND i.fault = c.fault
                                AND i.fault <> ''
                              ORDER BY i.updated_at
                              LIMIT CASE c.state WHEN 'unknown' THEN %(few)s ELSE 1 END) m
                              WHERE {is_mirror}) f) oldest
 CROSS JOIN LATERAL (
       SELECT max(f.updated_at) AS at
         FROM {ranges}
        CROSS JOIN LATERAL ((SELECT i.updated_at FROM fencewatch.work_item i
                              WHERE i.state NOT IN ('queued', 'claimed', 'succeeded') AND NOT i.closed AND {within}
                                AND i.state = c.state AND i.job_type = c.job_type AND i.fault = c.fault
                                AND CASE WHEN i.outcome_code IS NULL THEN '-' ELSE i.outcome_code END = c.because
                              ORDER BY i.updated_at DESC
                              LIMIT 1)
                             UNION ALL
                             SELECT m.* FROM
                            (SELECT i.updated_at FROM fencewatch.work_item i
                              WHERE i.state NOT IN ('queued', 'claimed', 'succeeded') AND NOT i.closed AND {within}
                                AND i.state = c.state AND i.job_type = c.job_type AND i.fault = c.fault
                                AND i.fault <> ''
                              ORDER BY i.updated_at DESC
                              LIMIT 1) m
                              WHERE {is_mirror}) f) newest
 WHERE c.rank <= %(most)s AND oldest.at IS NOT NULL
 ORDER BY oldest.at, c.state, c.job_type, c.because, c.fault;

-- name: retrying
-- One row per job type and kind of error, with the total. Causes with lasting failures come first, and among them each
-- job type's largest. Zero rows: nothing is retrying.
SELECT 'retrying', g.job_type, '', g.kind, array_agg(g.tenant_digest), sum(g.items)::bigint, min(g.since),
       max(g.latest), sum(g.begun)::bigint, (array_agg(g.oldest ORDER BY g.since))[:%(few)s], sum(g.lasting)::bigint,
       min(g.fewest_failures), max(g.most_failures), min(g.next_at), bool_or(g.is_cut),
       (sum(sum(g.items)) OVER ())::bigint, (sum(sum(g.begun)) OVER ())::bigint
  FROM fencewatch.visible_retrying_work(%(tenants)s::bytea[]) g
 GROUP BY g.job_type, g.kind
 ORDER BY sum(g.lasting) = 0, row_number() OVER (PARTITION BY g.job_type ORDER BY sum(g.items) DESC, g.kind),
          sum(g.items) DESC, g.job_type
 LIMIT %(most)s;

-- name: dead
-- The number of unknown items that an attached table's queue has failed. Always one row.
SELECT coalesce(sum(i.items), 0)::bigint
  FROM (SELECT *, because AS outcome_code FROM fencewatch.waiting_count) i
 WHERE i.state = 'unknown' AND {dead} AND {own};

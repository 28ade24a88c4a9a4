-- name: place
-- The obstacle for a due item, and the capped numbers of its tenant's items that come first. A higher priority also
-- counts in other job types that share a worker with it, unless they are stopped or limited. Under a limit by argument
-- nothing is counted, because an item overtakes those whose limit is full. Always one row.
--
-- `nullif` is the predicate of the index work_item_partition. Each priority is looked up by itself, so that items that
-- are due later are never read.
WITH RECURSIVE own AS MATERIALIZED (
    SELECT j.name, j.fingerprint, j.limits -> 'argument' IS NULL AS is_in_order
      FROM fencewatch.job_type j
     WHERE j.name = %(type)s),
higher (name, priority) AS (
    SELECT j.name, %(priority)s::smallint
      FROM fencewatch.job_type j, own
     WHERE j.name = own.name AND own.is_in_order
        OR j.limits IS NULL AND (j.held_until > %(at)s) IS NOT TRUE
           AND j.name NOT IN (SELECT r.job_type FROM fencewatch.rate_limit r WHERE r.until > %(at)s)
           AND j.name IN (SELECT fencewatch.served_beside(%(type)s))
    UNION ALL
    SELECT h.name, n.claim_priority
      FROM higher h
     CROSS JOIN LATERAL (SELECT i.claim_priority FROM fencewatch.work_item i
                          WHERE nullif(i.state, 'queued') IS NULL AND i.job_type = h.name
                            AND i.tenant_digest = %(tenant)s AND i.claim_priority > h.priority
                          ORDER BY i.claim_priority
                          LIMIT 1) n)
SELECT CASE WHEN fencewatch.suspension() IS NOT NULL THEN 'suspended'
            WHEN NOT EXISTS (SELECT FROM fencewatch.worker_presence p
                              WHERE p.seen_at > %(at)s::timestamptz - interval '1 minute') THEN 'no_worker'
            ELSE nullif(fencewatch.why_late(own.name, own.fingerprint), 'late') END,
       (SELECT count(*)
          FROM (SELECT FROM higher h
                 CROSS JOIN LATERAL (SELECT FROM fencewatch.work_item i
                                      WHERE nullif(i.state, 'queued') IS NULL AND i.job_type = h.name
                                        AND i.tenant_digest = %(tenant)s AND i.claim_priority = h.priority
                                        AND i.available_at <= %(at)s
                                      ORDER BY i.available_at
                                      LIMIT %(most)s) i
                 WHERE h.priority > %(priority)s
                 LIMIT %(most)s) c),
       (SELECT count(*)
          FROM (SELECT FROM fencewatch.work_item i
                 WHERE own.is_in_order AND nullif(i.state, 'queued') IS NULL AND i.job_type = %(type)s
                   AND i.tenant_digest = %(tenant)s AND i.claim_priority = %(priority)s AND i.available_at < %(due)s
                 ORDER BY i.available_at
                 LIMIT %(most)s) c)
  FROM own;

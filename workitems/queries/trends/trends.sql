-- Reads of the rollups (features/alerting/metrics/rollups.sql). An empty digest in %(tenants)s selects the sums over
-- all tenants. Each statement also returns the sampled time as a row without a key, so that both come from one
-- snapshot.

-- name: totals
-- One row per bucket with any activity, in the order of trends.Totals.
SELECT r.bucket, NULL, sum(r.stalled), sum(r.backlog), max(r.unknown_age), sum(r.claims)::bigint,
       sum(r.takeovers)::bigint, sum(r.results)::bigint, sum(r.quarantines)::bigint, sum(r.finished)::bigint,
       sum(r.waits)::bigint, sum(r.waited), max(r.longest_wait)
  FROM fencewatch.rollup r
 WHERE r.minutes = %(minutes)s AND r.tenant_digest = ANY (%(tenants)s::bytea[]) AND r.job_type = %(job_type)s
   AND r.bucket >= (SELECT %(since)s::timestamptz)   -- hidden from the planner, which might choose the index by time
 GROUP BY r.bucket
 UNION ALL
SELECT NULL, u.sampled, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0, 0 FROM fencewatch.rolled_up u;

-- name: causes
-- One row per cause with any sample: its place in the arrays (from 1), its buckets' places (from 0), and their items.
SELECT c.place, NULL, b.places, b.items
  FROM unnest(%(states)s::text[], %(job_types)s::text[], %(codes)s::text[], %(faults)s::text[], %(minutes)s::int[],
              %(since)s::timestamptz[]) WITH ORDINALITY c (state, job_type, because, fault, minutes, since, place)
 CROSS JOIN LATERAL (SELECT fencewatch.cause_hash(c.state, c.job_type, c.because, c.fault) OFFSET 0) h (cause)
 CROSS JOIN LATERAL (
       SELECT array_agg((date_part('epoch', s.bucket - c.since) / 60 / c.minutes)::int), array_agg(s.items)
         FROM (SELECT r.bucket, sum(r.items)::bigint AS items
                 FROM fencewatch.cause_rollup r
                WHERE r.minutes = c.minutes AND r.tenant_digest = ANY (%(tenants)s::bytea[]) AND r.cause = h.cause
                GROUP BY r.bucket) s) b (places, items)
 WHERE b.places IS NOT NULL
 UNION ALL
SELECT NULL, u.sampled, NULL, NULL FROM fencewatch.rolled_up u;

-- name: markers
-- The newest markers that reach into the period. A tenant-scoped worker's release has a row for each of its tenants.
(SELECT DISTINCT m.kind, m.at, m.until, m.label, CASE m.kind WHEN 'hold' THEN m.job_types[1] ELSE '' END
   FROM fencewatch.marker m
  WHERE coalesce(m.until, m.at) >= %(since)s
    AND (%(sees_all)s OR m.tenant_digest = '' OR m.tenant_digest = ANY (%(tenants)s::bytea[]))
    AND (%(job_type)s = '' OR m.job_types IS NULL OR %(job_type)s = ANY (m.job_types))
  ORDER BY m.at DESC
  LIMIT %(most)s)
 UNION ALL
SELECT 'restore', e.started_at, NULL, '', ''
  FROM fencewatch.epoch e
 WHERE e.kind <> 'first' AND e.started_at >= %(since)s;

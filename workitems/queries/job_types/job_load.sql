-- The counts of the Job types page. Each is read from the same rows as the count of the work list that it links to.

-- name: queued_of_all
-- The capped number of each job type's queued items, and when the first one is due. One row for each job type that
-- is named or has such items.
SELECT k.name, q.items, q.since
  FROM (SELECT unnest(%(names)s::text[]) UNION SELECT h.kind FROM fencewatch.queue_heads() h) k (name)
 CROSS JOIN LATERAL (SELECT count(*) AS items, min(f.available_at) AS since
                       FROM (SELECT i.available_at FROM fencewatch.work_item i
                              WHERE i.state = 'queued' AND i.job_type = k.name
                              ORDER BY i.available_at
                              LIMIT (SELECT %(cap)s + 1)) f) q;

-- name: queued_of_tenants
-- The same for some tenants. Their oldest items add the job types that are not registered.
SELECT k.name, q.items, q.since
  FROM (SELECT unnest(%(names)s::text[])
         UNION
        SELECT o.job_type
          FROM unnest(%(tenants)s::bytea[]) AS t (digest)
         CROSS JOIN LATERAL (SELECT i.job_type FROM fencewatch.work_item i
                              WHERE i.state = 'queued' AND i.tenant_digest = t.digest
                              ORDER BY i.available_at
                              LIMIT (SELECT %(cap)s + 1)) o) k (name)
 CROSS JOIN LATERAL (SELECT count(*) AS items, min(f.available_at) AS since
                       FROM unnest(%(tenants)s::bytea[]) AS t (digest)
                      CROSS JOIN LATERAL (SELECT i.available_at FROM fencewatch.work_item i
                                           WHERE nullif(i.state, 'queued') IS NULL   -- as in work_item_partition
                                             AND i.job_type = k.name AND i.tenant_digest = t.digest
                                           ORDER BY i.claim_priority, i.available_at
                                           LIMIT (SELECT %(cap)s + 1)) f) q;

-- name: claimed
-- The claimed items of each job type, and how many of them are stalled. Zero rows: nothing is claimed.
SELECT i.job_type, count(*), count(*) FILTER (WHERE i.is_stalled) FROM ({claimed}) i GROUP BY i.job_type;

-- name: kept
-- What the counters and rollups have on each job type: its unknown and quarantined items, and the items that it has
-- finished per minute in the last whole minutes. That rate is null if the record is late, or under a minute long.
WITH undecided AS (
    SELECT i.job_type AS name, sum(i.items) FILTER (WHERE i.state = 'unknown') AS unknown,
           sum(i.items) FILTER (WHERE i.state = 'quarantined') AS quarantined
      FROM fencewatch.waiting_count i
     WHERE i.state IN ('unknown', 'quarantined') AND {own}
     GROUP BY i.job_type
    HAVING sum(i.items) > 0),
period AS (
    SELECT greatest(e.until - %(period)s::interval, date_trunc('minute', lower(u.sampled))) AS since, e.until
      FROM fencewatch.rolled_up u
     CROSS JOIN LATERAL date_trunc('minute', upper(u.sampled)) AS e (until)
     WHERE upper(u.sampled) >= %(fresh_since)s)
SELECT name, coalesce(d.unknown, 0)::bigint, coalesce(d.quarantined, 0)::bigint,
       (SELECT coalesce(sum(r.finished), 0) FROM fencewatch.rollup r
         WHERE r.minutes = 1 AND r.tenant_digest = ANY (%(rolled_up_as)s::bytea[]) AND r.job_type = name
           AND r.bucket >= p.since AND r.bucket < p.until)::float8 * 60 / date_part('epoch', p.until - p.since)
  FROM unnest(%(names)s::text[]) AS k (name)
  FULL JOIN undecided d USING (name)
  LEFT JOIN period p ON p.until > p.since;

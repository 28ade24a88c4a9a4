-- Statements of the overview that the ORM cannot express well. `{...}` is replaced by ranges of one index each, for all
-- tenants or for some (scope.py). Each of them stops at the cap, so that the work is limited however many items there
-- are. All statements compare with %(at)s, one reading of the database's clock, so that the numbers on a page agree.

-- name: open_kinds
-- The job types that have open work, registered or not. This goes from one job type to the next, along the two indexes
-- that begin with them.
(WITH RECURSIVE walk (kind) AS (
    (SELECT i.job_type
       FROM fencewatch.work_item i
      WHERE i.state = 'queued'
      ORDER BY i.job_type, i.available_at
      LIMIT 1)
    UNION ALL
    SELECT (SELECT i.job_type
              FROM fencewatch.work_item i
             WHERE i.state = 'queued' AND i.job_type > walk.kind
             ORDER BY i.job_type, i.available_at
             LIMIT 1)
      FROM walk
     WHERE walk.kind IS NOT NULL)
 SELECT kind FROM walk WHERE kind IS NOT NULL LIMIT 1000)
UNION
(WITH RECURSIVE walk (kind) AS (
    (SELECT i.job_type
       FROM fencewatch.work_item i
      WHERE i.state = 'claimed' AND i.attempts > 0
      ORDER BY i.job_type, i.claimed_at
      LIMIT 1)
    UNION ALL
    SELECT (SELECT i.job_type
              FROM fencewatch.work_item i
             WHERE i.state = 'claimed' AND i.attempts > 0 AND i.job_type > walk.kind
             ORDER BY i.job_type, i.claimed_at
             LIMIT 1)
      FROM walk
     WHERE walk.kind IS NOT NULL)
 SELECT kind FROM walk WHERE kind IS NOT NULL LIMIT 1000);

-- name: claimed
-- Claims by condition and job type, and when the oldest of them began. It reads the oldest claims of every job type,
-- and more of them up to the cap. Zero rows: nothing is claimed.
WITH flight AS (
    SELECT i.*, i.lease_expires_at < %(at)s AS lapsed,
           CASE WHEN i.lease_expires_at < %(at)s THEN i.lease_expires_at
                WHEN NOT i.waiting_in_worker THEN i.moved_at + make_interval(secs => j.progress_seconds)
           END AS stalls_at
      FROM ({claimed}) i
      LEFT JOIN fencewatch.job_type j ON j.name = i.job_type),
of_tenant AS MATERIALIZED (   -- grouped by hashing, without the order of the answer
    SELECT CASE WHEN f.lapsed THEN 'lapsed' WHEN f.stalls_at < %(at)s THEN 'without_progress' ELSE 'held' END AS name,
           f.job_type, f.tenant_digest, count(*) AS items, min(f.stalls_at) AS since, max(f.stalls_at) AS latest,
           count(*) FILTER (WHERE f.begun) AS begun, min(f.claimed_at) AS claimed_at
      FROM flight f
     GROUP BY 3, 2, 1)
SELECT c.name, c.job_type, '-', '', array_agg(c.tenant_digest), sum(c.items)::bigint, min(c.since), max(c.latest),
       sum(c.begun)::bigint, min(c.claimed_at)
  FROM of_tenant c
 GROUP BY c.name, c.job_type
 ORDER BY c.name, c.job_type;

-- name: oldest
-- Since when the oldest item of each state has been in it. Always three rows.
SELECT 'unknown', (SELECT min(i.since) FROM ({oldest_unknown}) i)
UNION ALL
SELECT 'quarantined', (SELECT min(i.since) FROM ({oldest_quarantined}) i)
UNION ALL
SELECT 'failed_terminal', (SELECT min(i.since) FROM ({oldest_failed_terminal}) i);

-- name: queue
-- The backlog: how many items, when the first one fell due, how many have an unregistered job type, and since when.
-- Always one row.
SELECT (SELECT count(*) FROM (SELECT FROM ({queued}) i LIMIT %(cap)s + 1) q),
       (SELECT min(i.since) FILTER (WHERE i.since <= %(at)s) FROM ({oldest_queued}) i),
       unregistered.number, unregistered.oldest
  FROM (SELECT count(*) AS number, min(s.since) AS oldest
          FROM ({unregistered}) s
         WHERE NOT EXISTS (SELECT FROM fencewatch.job_type j WHERE j.name = s.job_type)) unregistered;

-- name: rates
-- Takeovers, claims, quarantines and results: of the last hour, of the last five minutes, and of the hour before the
-- last. Then when the keeper last counted. Always these three rows.
SELECT coalesce(sum(m.takeovers), 0), coalesce(sum(m.claims), 0), coalesce(sum(m.quarantines), 0),
       coalesce(sum(m.results), 0), (SELECT nullif(c.up_to, '-infinity') FROM fencewatch.counted c)
  FROM (VALUES (1, interval '1 hour', interval '0'), (2, '5 minutes', '0'), (3, '2 hours', '1 hour'))
       AS period (place, began, ended)
  LEFT JOIN fencewatch.minute_total m
    ON m.tenant_digest = ANY (%(tenants)s::bytea[])
   AND m.minute > %(at)s - interval '2 hours'
   AND m.minute > %(at)s - period.began
   AND m.minute <= %(at)s - period.ended
 GROUP BY period.place
 ORDER BY period.place;

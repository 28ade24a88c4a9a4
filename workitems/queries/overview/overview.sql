-- Queries for the overview. Each `{...}` is replaced by an index range scan from scope.py that stops at the cap, so the
-- cost is bounded. All queries use %(at)s, a single reading of the database clock, so that their numbers agree.

-- name: stalled
-- Stalled claims by condition and job type. It reads the oldest ones of every job type, and more of them up to the cap.
-- Zero rows: nothing is stalled.
WITH of_tenant AS MATERIALIZED (   -- grouped by hashing, without the order of the answer
    SELECT i.tenant_digest, i.job_type, i.lapsed, count(*) AS items, min(i.since) AS since, max(i.since) AS latest,
           count(*) FILTER (WHERE i.begun) AS begun
      FROM ({stalled}) i
     GROUP BY i.tenant_digest, i.job_type, i.lapsed)
SELECT CASE WHEN c.lapsed THEN 'lapsed' ELSE 'without_progress' END, c.job_type, '-', '', array_agg(c.tenant_digest),
       sum(c.items)::bigint, min(c.since), max(c.latest), sum(c.begun)::bigint, '{{}}'::bytea[],
       coalesce(sum(c.items) FILTER (
           WHERE c.job_type IN (SELECT j.name FROM fencewatch.job_type j WHERE j.held_until > %(at)s
                                 UNION ALL
                                SELECT r.job_type FROM fencewatch.rate_limit r WHERE r.until > %(at)s)
              OR (c.job_type, c.tenant_digest)
                 IN (SELECT h.job_type, h.tenant_digest FROM fencewatch.tenant_holds() h)), 0)::bigint
  FROM of_tenant c
 GROUP BY c.lapsed, c.job_type
 ORDER BY c.lapsed DESC, c.job_type;

-- name: claimed
-- The capped number of claimed items, and the time of the oldest claim. Always one row.
SELECT (SELECT count(*) FROM (SELECT FROM ({claimed}) i LIMIT %(cap)s + 1) c), (SELECT min(i.since) FROM ({oldest}) i);

-- name: oldest
-- The time at which the oldest unknown, quarantined and failed item entered that state. Always three rows.
SELECT 'unknown', (SELECT min(i.since) FROM ({oldest_unknown}) i)
UNION ALL
SELECT 'quarantined', (SELECT min(i.since) FROM ({oldest_quarantined}) i)
UNION ALL
SELECT 'failed_terminal', (SELECT min(i.since) FROM ({oldest_failed_terminal}) i);

-- name: queue
-- The capped count and oldest time of: queued items, queued items of unregistered job types, and items pending at their
-- provider (including those being polled). Then whether there is any limit or pause. Always one row.
SELECT (SELECT count(*) FROM (SELECT FROM ({queued}) i LIMIT %(cap)s + 1) q),
       (SELECT min(i.since) FILTER (WHERE i.since <= %(at)s) FROM ({oldest_queued}) i),
       unregistered.number, unregistered.oldest,
       (SELECT count(*) FROM (SELECT FROM ({pending}) i LIMIT %(cap)s + 1) p) + asked.number,
       least((SELECT min(i.since) FROM ({oldest_pending}) i), asked.oldest),
       EXISTS (SELECT FROM fencewatch.job_type j WHERE j.limits IS NOT NULL OR j.held_until > %(at)s)
       OR EXISTS (SELECT FROM fencewatch.tenant_hold h WHERE h.held_until > %(at)s)
  FROM (SELECT count(*) AS number, min(i.since) AS oldest FROM ({asked}) i) asked,
       (SELECT count(*) AS number, min(s.since) AS oldest
          FROM ({unregistered}) s
         WHERE NOT EXISTS (SELECT FROM fencewatch.job_type j WHERE j.name = s.job_type)) unregistered;

-- name: is_late
-- True if due work has waited five minutes for anything but a limit or an operator's pause. Always one row.
SELECT EXISTS (SELECT FROM fencewatch.due_work(%(tenants)s::bytea[], 1) d
                WHERE d.since < %(at)s::timestamptz - interval '5 minutes'
                  AND d.kind NOT IN (SELECT j.name FROM fencewatch.job_type j
                                      WHERE j.held_until > %(at)s
                                        AND NOT starts_with(fencewatch.hold_reason(j.held_reason, j.held_by),
                                                            'A check failed: ')));

-- name: rates
-- Takeovers, claims, quarantines and results, and the time of the keeper's last count. Always three rows: the last
-- hour, the last five minutes, and the hour before the last.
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

-- Queries for the work list.

-- name: open_job_types
-- The job types, registered or not, that have queued or claimed items. Skip-scans the two indexes that start with the
-- job type.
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

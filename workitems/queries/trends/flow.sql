-- Reads of an attached table's finished and waiting jobs (mirror/store/flow.sql). An empty digest in %(tenants)s
-- selects the numbers of all tenants together.

-- name: status
-- How far the finished jobs are counted, and what the profile lets be known. The last value is set for a library that
-- deletes each success and keeps each failure: since that time, no failure has gone unseen.
SELECT a.counted_until, coalesce(a.count_fault, ''), 'updated_at' <> ALL (a.absent),
       CASE WHEN a.waiting_at = a.scanned_at THEN a.waiting_at END,
       CASE WHEN a.names ? 'library' AND a.names #>> '{columns,state}' !~ 'succeeded' THEN a.first_read_at END
  FROM fencewatch.attachment a;

-- name: counts
-- One row for each bucket, and one for each job type. The last two numbers leave out the times in which a job type's
-- successes were not seen, because its failures would seem to be all that happened then.
SELECT c.bucket, c.job_type, sum(c.done)::bigint, sum(c.failed)::bigint,
       coalesce(sum(c.done) FILTER (WHERE s.is_seen), 0)::bigint,
       coalesce(sum(c.failed) FILTER (WHERE s.is_seen), 0)::bigint
  FROM fencewatch.job_flow f
 CROSS JOIN LATERAL (SELECT * FROM fencewatch.finished_count n
                      WHERE (n.seconds, n.tenant_digest, n.job_type) = (%(seconds)s, f.tenant_digest, f.job_type)
                        AND n.bucket >= %(since)s AND n.bucket < %(until)s
                     OFFSET 0) c
 CROSS JOIN LATERAL (SELECT f.done_seen @> tstzrange(
                                c.bucket, least(c.bucket + make_interval(secs => c.seconds), %(until)s))) s (is_seen)
 WHERE f.tenant_digest = ANY (%(tenants)s::bytea[]) AND %(job_type)s IN ('', f.job_type)
 GROUP BY GROUPING SETS ((c.bucket), (c.job_type));

-- name: job_types
-- One row for each job type: what waits, and when its successes and its failures were seen in any of the tenants and in
-- all of them. Users of all tenants also get the job types of which nothing is known.
SELECT coalesce(f.job_type, j.name), coalesce(sum(f.waiting), 0)::bigint, min(f.waiting_since),
       range_agg(f.done_seen), range_agg(f.failed_seen), range_intersect_agg(f.done_seen),
       range_intersect_agg(f.failed_seen)
  FROM (SELECT * FROM fencewatch.job_flow o WHERE o.tenant_digest = ANY (%(tenants)s::bytea[])) f
  FULL JOIN (SELECT t.name FROM fencewatch.job_type t WHERE %(sees_all)s AND t.name <> 'legacy') j
    ON j.name = f.job_type
 WHERE %(job_type)s IN ('', coalesce(f.job_type, j.name))
 GROUP BY 1;

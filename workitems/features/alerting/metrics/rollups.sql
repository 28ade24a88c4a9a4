-- Rollups for the dashboard's charts (queries/trends/trends.py). Once a minute, the counted events and one sample of
-- the open items are added to a bucket of each length. Sums over all tenants and over all job types have rows of their
-- own, so a chart reads one row per bucket, or one per bucket and tenant.

-- The lengths of buckets in minutes, and how many of each a chart shows. queries/trends/trends.py has the same numbers.
CREATE OR REPLACE FUNCTION fencewatch.rollup_steps() RETURNS TABLE (minutes int, buckets int)
LANGUAGE sql IMMUTABLE PARALLEL SAFE BEGIN ATOMIC
    VALUES (1, 60), (15, 96), (120, 84), (360, 120);
END;

CREATE OR REPLACE FUNCTION fencewatch.cause_steps() RETURNS TABLE (minutes int, buckets int)
LANGUAGE sql IMMUTABLE PARALLEL SAFE BEGIN ATOMIC
    VALUES (5, 24), (60, 24);
END;

-- Sample the stalled claims, as claim_gauges counts them.
CREATE OR REPLACE FUNCTION fencewatch.sample_stalled(clock timestamptz)
RETURNS TABLE (tenant_digest bytea, job_type text, items bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT i.tenant_digest, i.job_type, count(*)
      FROM (SELECT w.tenant_digest, w.job_type, w.lease_expires_at, w.waiting_in_worker,
                   coalesce(w.progress_at, w.claimed_at) AS moved_at
              FROM fencewatch.work_item w
             WHERE w.state = 'claimed' AND w.attempts > 0
             LIMIT 50000) i
      LEFT JOIN fencewatch.job_type j ON j.name = i.job_type
     WHERE i.lease_expires_at < clock
        OR NOT i.waiting_in_worker AND i.moved_at + make_interval(secs => j.progress_seconds) < clock
     GROUP BY i.tenant_digest, i.job_type
$$;

-- Sample the age of the oldest unknown item for each outcome code. It reads one item of each.
CREATE OR REPLACE FUNCTION fencewatch.sample_unknown(clock timestamptz)
RETURNS TABLE (tenant_digest bytea, job_type text, seconds float8)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT c.tenant_digest, c.job_type, date_part('epoch', clock - oldest.updated_at)
      FROM (SELECT w.tenant_digest, w.state, w.job_type, w.because, w.fault
              FROM fencewatch.waiting_count w
             WHERE w.state = 'unknown'
             GROUP BY 1, 2, 3, 4, 5
            HAVING sum(w.items) > 0) c
     CROSS JOIN LATERAL (SELECT i.updated_at FROM fencewatch.work_item i
                          WHERE i.state NOT IN ('queued', 'claimed', 'succeeded') AND NOT i.closed
                            AND i.tenant_digest = c.tenant_digest AND i.state = c.state AND i.job_type = c.job_type
                            AND CASE WHEN i.outcome_code IS NULL THEN '-' ELSE i.outcome_code END = c.because
                            AND i.fault = c.fault
                          ORDER BY i.updated_at
                          LIMIT 1) oldest
$$;

-- Count the queued items, and those of them that are due. It reads the whole index of the queue.
CREATE OR REPLACE FUNCTION fencewatch.sample_queue(clock timestamptz)
RETURNS TABLE (tenant_digest bytea, job_type text, items bigint, due bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off AS $$
    SELECT i.tenant_digest, i.job_type, count(*), count(*) FILTER (WHERE i.available_at <= clock)
      FROM fencewatch.work_item i
     WHERE i.state = 'queued' AND i.tenant_digest IS NOT NULL
     GROUP BY i.tenant_digest, i.job_type
$$;

-- Add a sample of the 500 largest causes to the buckets that hold `sampled_minute`.
CREATE OR REPLACE FUNCTION fencewatch.roll_up_causes(sampled_minute timestamptz, clock timestamptz) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH found AS MATERIALIZED (
        SELECT w.tenant_digest, sum(w.items) AS items,
               CASE WHEN w.state = 'unknown' AND NOT (SELECT fencewatch.is_attached())
                    THEN fencewatch.cause_hash(w.state, w.job_type, '', '')
                    ELSE fencewatch.cause_hash(w.state, w.job_type, fencewatch.cause_code(w.because, w.fault), w.fault)
               END AS cause
          FROM fencewatch.waiting_count w
         GROUP BY w.tenant_digest, cause
        HAVING sum(w.items) > 0
         UNION ALL
        SELECT s.tenant_digest, s.items, fencewatch.cause_hash('stalled', s.job_type, '-', '')
          FROM fencewatch.sample_stalled(least(clock, fencewatch.page_clock())) s
         UNION ALL
        SELECT r.tenant_digest, r.items, fencewatch.cause_hash('retrying', r.job_type, '', r.kind)
          FROM fencewatch.retrying_work(NULL) r)
    INSERT INTO fencewatch.cause_rollup AS r (minutes, bucket, tenant_digest, cause, items)
    SELECT s.minutes, date_bin(make_interval(mins => s.minutes), sampled_minute, 'epoch'), c.tenant_digest, c.cause,
           c.items
      FROM (SELECT coalesce(f.tenant_digest, '') AS tenant_digest, f.cause, sum(f.items) AS items
              FROM found f
             WHERE f.tenant_digest IS NOT NULL
               AND f.cause IN (SELECT o.cause FROM found o GROUP BY o.cause ORDER BY sum(o.items) DESC LIMIT 500)
             GROUP BY f.cause, ROLLUP (f.tenant_digest)) c
     CROSS JOIN fencewatch.cause_steps() s
    ON CONFLICT (minutes, tenant_digest, cause, bucket) DO UPDATE SET items = excluded.items
     WHERE r.items < excluded.items
$$;

-- On the first call in a minute, roll up the minute that has just ended, and delete the buckets that no chart shows any
-- more. Only count_events calls this, with its lock, so keepers of earlier releases roll up too.
--
-- A long queue is counted less often, one minute later for each 100,000 items, and its last count is repeated
-- meanwhile.
CREATE OR REPLACE FUNCTION fencewatch.roll_up(clock timestamptz) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on SET jit = off AS $$
DECLARE
    this_minute timestamptz := date_bin('1 minute', clock, 'epoch');
    ended timestamptz := this_minute - interval '1 minute';
    former fencewatch.rolled_up;
    counts_queue boolean;
    knows_waiting boolean := fencewatch.knows_waiting();
    queued bigint;
    step record;
BEGIN
    SELECT * INTO former FROM fencewatch.rolled_up;
    IF NOT FOUND THEN
        INSERT INTO fencewatch.rolled_up (up_to, timeline) VALUES (this_minute, fencewatch.timeline());
        RETURN;
    ELSIF former.up_to = this_minute THEN
        RETURN;
    END IF;
    counts_queue := this_minute >= former.backlog_due OR this_minute < former.up_to;   -- a clock may go back
    WITH counted AS (
        DELETE FROM fencewatch.rollup_delta d WHERE d.minute < this_minute RETURNING d.*),
    queue AS MATERIALIZED (
        SELECT *, NULL::float8 AS longest_wait FROM fencewatch.sample_queue(clock)
         WHERE counts_queue AND NOT knows_waiting
         UNION ALL   -- a mirror lists only some queued rows, but its scans count them all
        SELECT f.tenant_digest, f.job_type, 0, f.waiting, date_part('epoch', fencewatch.page_clock() - f.waiting_since)
          FROM fencewatch.job_flow f
         WHERE counts_queue AND knows_waiting AND f.tenant_digest <> ''),
    samples (tenant_digest, job_type, stalled, backlog, unknown_age, longest_wait) AS (
        SELECT s.tenant_digest, s.job_type, s.items, 0, 0::float8, NULL::float8
          FROM fencewatch.sample_stalled(least(clock, fencewatch.page_clock())) s
         UNION ALL
        SELECT u.tenant_digest, u.job_type, 0, 0, u.seconds, NULL FROM fencewatch.sample_unknown(clock) u
         UNION ALL
        SELECT q.tenant_digest, q.job_type, 0, q.due, 0, q.longest_wait FROM queue q WHERE q.due > 0
         UNION ALL
        SELECT r.tenant_digest, r.job_type, 0, r.backlog, 0, NULL
          FROM fencewatch.rollup r
         WHERE NOT counts_queue AND r.minutes = 1 AND r.bucket = former.up_to - interval '1 minute'
           AND r.tenant_digest <> '' AND r.job_type <> '' AND r.backlog > 0),
    figures AS (
        SELECT c.minute, c.tenant_digest, c.job_type, c.claims, c.takeovers, c.results, c.quarantines, c.finished,
               c.waits, c.waited, 0 AS stalled, 0 AS backlog, 0 AS unknown_age, NULL::float8 AS longest_wait
          FROM counted c
         WHERE c.minute >= least(lower(former.sampled), ended)
         UNION ALL
        SELECT ended, s.tenant_digest, coalesce(j.name, 'unregistered'), 0, 0, 0, 0, 0, 0, 0, s.stalled, s.backlog,
               s.unknown_age, s.longest_wait
          FROM samples s
          LEFT JOIN fencewatch.job_type j ON j.name = s.job_type
         WHERE s.tenant_digest IS NOT NULL),
    added AS (
        INSERT INTO fencewatch.rollup AS r (minutes, bucket, tenant_digest, job_type, claims, takeovers, results,
                                            quarantines, finished, waits, waited, stalled, backlog, unknown_age,
                                            longest_wait)
        SELECT s.minutes, b.bucket, coalesce(f.tenant_digest, ''), coalesce(f.job_type, ''), sum(f.claims),
               sum(f.takeovers), sum(f.results), sum(f.quarantines), sum(f.finished), sum(f.waits), sum(f.waited),
               sum(f.stalled), sum(f.backlog), max(f.unknown_age), max(f.longest_wait)
          FROM figures f
         CROSS JOIN fencewatch.rollup_steps() s
         CROSS JOIN date_bin(make_interval(mins => s.minutes), f.minute, 'epoch') b (bucket)
         WHERE b.bucket >= this_minute - make_interval(mins => s.minutes * (s.buckets + 1))
         GROUP BY s.minutes, b.bucket, CUBE (f.tenant_digest, f.job_type)
        ON CONFLICT (minutes, tenant_digest, job_type, bucket) DO UPDATE
           SET claims = r.claims + excluded.claims, takeovers = r.takeovers + excluded.takeovers,
               results = r.results + excluded.results, quarantines = r.quarantines + excluded.quarantines,
               finished = r.finished + excluded.finished, waits = r.waits + excluded.waits,
               waited = r.waited + excluded.waited, stalled = greatest(r.stalled, excluded.stalled),
               backlog = greatest(r.backlog, excluded.backlog),
               unknown_age = greatest(r.unknown_age, excluded.unknown_age),
               longest_wait = greatest(r.longest_wait, excluded.longest_wait))
    SELECT coalesce(sum(q.items), 0) INTO queued FROM queue q;
    PERFORM fencewatch.roll_up_causes(ended, clock);
    PERFORM fencewatch.mark_failover(former.timeline, clock), fencewatch.forget_markers(clock);
    UPDATE fencewatch.rolled_up u
       SET up_to = this_minute, timeline = fencewatch.timeline(),
           sampled = (u.sampled + tstzmultirange(tstzrange(ended, this_minute)))
                     * tstzmultirange(tstzrange(this_minute - interval '31 days', this_minute)),
           backlog_due = CASE WHEN counts_queue THEN this_minute + least(1 + queued / 100000, 30) * interval '1 minute'
                              ELSE u.backlog_due END;
    FOR step IN SELECT * FROM fencewatch.rollup_steps() LOOP
        DELETE FROM fencewatch.rollup r
         WHERE r.minutes = step.minutes
           AND r.bucket < this_minute - make_interval(mins => step.minutes * (step.buckets + 1));
    END LOOP;
    FOR step IN SELECT * FROM fencewatch.cause_steps() LOOP
        DELETE FROM fencewatch.cause_rollup r
         WHERE r.minutes = step.minutes
           AND r.bucket < this_minute - make_interval(mins => step.minutes * (step.buckets + 1));
    END LOOP;
END $$;

-- Delete an erased tenant's rollups and markers. The sums over all tenants stay.
CREATE OR REPLACE FUNCTION fencewatch.erase_rollups(of_tenant bytea) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    DELETE FROM fencewatch.rollup_delta d WHERE d.tenant_digest = of_tenant;
    DELETE FROM fencewatch.rollup r WHERE r.tenant_digest = of_tenant;
    DELETE FROM fencewatch.cause_rollup r WHERE r.tenant_digest = of_tenant;
    DELETE FROM fencewatch.marker m WHERE m.tenant_digest = of_tenant;
$$;

ALTER TABLE rollup ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE cause_rollup ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE rollup_delta ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON rollup TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON cause_rollup TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON rollup_delta TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY web_by_context ON rollup FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY web_by_context ON cause_rollup FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT ON rollup, cause_rollup TO fencewatch_web;
GRANT SELECT (sampled) ON rolled_up TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.erase_rollups(bytea) TO fencewatch_keeping;

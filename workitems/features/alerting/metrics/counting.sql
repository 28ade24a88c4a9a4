-- Counters for monitoring and for the overview's rates. The keeper aggregates new history events every few seconds.
-- Workers update no counter, so they never contend for one.

-- The upper bounds of the duration histograms' buckets, in seconds. Empty duration_total if you change them.
CREATE OR REPLACE FUNCTION fencewatch.duration_limits() RETURNS float8[]
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN ARRAY[0.01, 0.05, 0.1, 0.5, 1, 5, 10, 30, 60, 300, 900, 3600, 21600, 86400, 'Infinity']::float8[];

-- Add the events committed since the last call to the counters, and return their number. An event is new if its
-- transaction was not finished in the last call's snapshot, so each is counted once, however late it commits. If two
-- keepers call this concurrently, one skips its run.
--
-- The statement stores its own snapshot, so it sees exactly the transactions that this snapshot lists as finished.
-- enable_seqscan = off keeps stale statistics from causing a scan of the whole history.
CREATE OR REPLACE FUNCTION fencewatch.count_events() RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
SET enable_sort = off AS $$   -- the planner expects as many groups as events, and would sort them on disk
DECLARE
    former fencewatch.counted;
    clock timestamptz := clock_timestamp();
    limits float8[] := fencewatch.duration_limits();
    kept_since timestamptz := clock - interval '1 day';
    drained jsonb := (SELECT jsonb_object_agg(j.name, s.drained_at)
                        FROM fencewatch.job_type j
                        JOIN fencewatch.limit_state s ON s.job_type = coalesce(j.limits ->> 'of', j.name)
                       WHERE s.drained_at IS NOT NULL);
    found_events bigint;
BEGIN
    INSERT INTO fencewatch.counted (only_row)
    SELECT true WHERE NOT EXISTS (SELECT FROM fencewatch.counted)   -- with the row there, it would wait for its lock
    ON CONFLICT DO NOTHING;
    SELECT * INTO former FROM fencewatch.counted FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    IF pg_snapshot_xmax(pg_current_snapshot())::text::bigint < former.next_xid THEN
        -- This is a copy on another server, whose transactions have lower numbers.
        former.next_xid := 0;
        former.open_xids := '{}';
        former.since := former.up_to;
    END IF;
    WITH present AS MATERIALIZED (
        SELECT pg_snapshot_xmax(s)::text::bigint AS next_xid,
               ARRAY(SELECT x::text::bigint FROM pg_snapshot_xip(s) x) AS open_xids
          FROM pg_current_snapshot() s),
    fresh AS MATERIALIZED (
        SELECT e.job_type, e.verb, limits[width_bucket(d.seconds, limits) + 1] AS up_to, count(*) AS events,
               e.tenant_digest, CASE WHEN e.at > kept_since THEN date_bin('1 minute', e.at, 'epoch') END AS minute,
               -- Only positive ones, since a clock may have gone back.
               coalesce(sum(d.seconds) FILTER (WHERE d.seconds > 0), 0) AS seconds,
               count(*) FILTER (WHERE e.state_after IN ('succeeded', 'failed_terminal')
                                  AND e.state_before NOT IN ('succeeded', 'failed_terminal')) AS finished
          FROM fencewatch.work_event e
         -- The wait for a limit is left out. Workers record its end about once a second (limit_waits.sql).
         CROSS JOIN LATERAL (
               SELECT CASE WHEN e.verb = 'claim' AND e.seconds > 1 AND drained ? e.job_type
                           THEN least(e.seconds::float8,
                                      greatest(1, date_part('epoch', e.at - (drained ->> e.job_type)::timestamptz)))
                           ELSE e.seconds::float8 END) d (seconds)
         -- From the first transaction that has ended since the last count. Those that are still open are looked for
         -- when they have ended.
         WHERE e.xid >= (SELECT least(former.next_xid, min(x)) FROM present p, unnest(former.open_xids) x
                          WHERE x <> ALL (p.open_xids))
           AND (e.xid >= former.next_xid OR e.xid = ANY (former.open_xids))
           AND e.xid < (SELECT p.next_xid FROM present p)
           AND e.at > former.since
         GROUP BY e.job_type, e.verb, up_to, e.tenant_digest, minute),
    known AS (
        SELECT f.*, coalesce(j.name, 'unregistered') AS name,
               CASE WHEN f.verb = 'claim' THEN 'waited'
                    WHEN f.verb IN ('complete', 'fail', 'release', 'park', 'quarantine') THEN 'ran' END AS what
          FROM fresh f
          LEFT JOIN fencewatch.job_type j ON j.name = f.job_type),
    counts AS (
        INSERT INTO fencewatch.event_total AS t (job_type, verb, events)
        SELECT k.name, k.verb, sum(k.events) FROM known k GROUP BY k.name, k.verb
        ON CONFLICT (job_type, verb) DO UPDATE SET events = t.events + excluded.events),
    deltas AS (   -- for rollups.sql
        INSERT INTO fencewatch.rollup_delta (minute, tenant_digest, job_type, claims, takeovers, results, quarantines,
                                             finished, waits, waited)
        SELECT k.minute, k.tenant_digest, k.name,
               sum(k.events * (k.verb IN ('claim', 'takeover'))::int),
               sum(k.events * (k.verb = 'takeover')::int),
               sum(k.events * (k.verb IN ('complete', 'fail', 'park', 'sweep', 'quarantine', 'webhook'))::int),
               sum(k.events * (k.verb = 'quarantine')::int),
               sum(k.finished),
               coalesce(sum(k.events) FILTER (WHERE k.what = 'waited' AND k.up_to IS NOT NULL), 0),
               coalesce(sum(k.seconds) FILTER (WHERE k.what = 'waited' AND k.up_to IS NOT NULL), 0)
          FROM known k
         WHERE k.minute IS NOT NULL
         GROUP BY k.minute, k.tenant_digest, k.name
        RETURNING *),
    minutes AS (
        INSERT INTO fencewatch.minute_total AS t (tenant_digest, minute, claims, takeovers, results, quarantines)
        SELECT coalesce(d.tenant_digest, ''), d.minute, sum(d.claims), sum(d.takeovers), sum(d.results),
               sum(d.quarantines)
          FROM deltas d
         GROUP BY d.minute, ROLLUP (d.tenant_digest)
        ON CONFLICT (tenant_digest, minute) DO UPDATE
           SET claims = t.claims + excluded.claims, takeovers = t.takeovers + excluded.takeovers,
               results = t.results + excluded.results, quarantines = t.quarantines + excluded.quarantines),
    durations AS (
        INSERT INTO fencewatch.duration_total AS t (job_type, what, up_to, items, seconds)
        SELECT k.name, k.what, k.up_to, sum(k.events), sum(k.seconds)
          FROM known k
         WHERE k.what IS NOT NULL AND k.up_to IS NOT NULL
         GROUP BY k.name, k.what, k.up_to
        ON CONFLICT (job_type, what, up_to) DO UPDATE
           SET items = t.items + excluded.items, seconds = t.seconds + excluded.seconds)
    UPDATE fencewatch.counted c
       SET next_xid = p.next_xid, open_xids = p.open_xids, up_to = clock, since = former.since
      FROM present p
    RETURNING (SELECT coalesce(sum(f.events), 0) FROM fresh f) INTO found_events;
    SET LOCAL enable_sort = on;   -- until this function returns
    DELETE FROM fencewatch.minute_total t WHERE t.minute < kept_since;
    PERFORM fencewatch.roll_up(clock), fencewatch.mark_releases(clock);
    RETURN found_events;
END $$;

ALTER TABLE minute_total ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON minute_total TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_erase ON minute_total TO fencewatch_keeping USING (true) WITH CHECK (false);
CREATE POLICY web_by_context ON minute_total FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT ON minute_total TO fencewatch_web;
GRANT SELECT (up_to) ON counted TO fencewatch_web;
GRANT SELECT, DELETE ON minute_total TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.count_events() TO fencewatch_keeper;

-- Stores how many of the team's jobs wait, and how many have succeeded or failed (scanning/finished.py). The numbers
-- of all tenants together have rows of their own, with an empty digest, because not every tenant gets numbers.

-- The jobs that a count has found in a bucket, and how many of them are new in the shorter buckets within it.
CREATE TYPE fencewatch.finished_group AS (
    tenant_digest bytea, job_type text, bucket timestamptz, done bigint, failed bigint, new_done bigint,
    new_failed bigint);

-- The tenants that get numbers of their own. Those in which somebody has a role come first.
CREATE OR REPLACE FUNCTION fencewatch.counted_tenants(most int) RETURNS SETOF text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.tenant_id
      FROM fencewatch.tenant t
     WHERE t.erased_since IS NULL
     ORDER BY t.tenant_id IN (SELECT m.tenant_id FROM fencewatch.membership m WHERE m.tenant_id IS NOT NULL) DESC,
              t.tenant_digest
     LIMIT most
$$;

-- The keys under which a tenant's jobs of a type are stored. A null tenant stands for all. There is no row for a tenant
-- that is unknown, or being erased.
CREATE OR REPLACE FUNCTION fencewatch.flow_key(of_tenant text, of_type text)
RETURNS TABLE (tenant_digest bytea, job_type text)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT coalesce(t.tenant_digest, ''), coalesce(j.name, 'legacy')
      FROM (SELECT) one
      LEFT JOIN fencewatch.tenant t ON t.tenant_id = of_tenant AND t.erased_since IS NULL
      LEFT JOIN fencewatch.job_type j ON j.name = of_type
     WHERE of_tenant IS NULL OR t.tenant_id IS NOT NULL;
END;

-- Store how many queued rows a complete scan has found due, and since when. Call it after take_scan.
CREATE OR REPLACE FUNCTION fencewatch.take_waiting(counts jsonb, read_at timestamptz) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    UPDATE fencewatch.attachment a SET waiting_at = read_at WHERE a.scanned_at = read_at;
    IF NOT FOUND THEN   -- another keeper has stored a later scan
        RETURN;
    END IF;
    PERFORM fencewatch.admit_mirrored_types(ARRAY(SELECT c ->> 'job_type' FROM jsonb_array_elements(counts) c));
    WITH counted AS MATERIALIZED (
        SELECT k.tenant_digest, k.job_type, sum(c.items) AS waiting, min(c.since) AS since
          FROM jsonb_to_recordset(counts) AS c (tenant_id text, job_type text, items bigint, since timestamptz),
               fencewatch.flow_key(c.tenant_id, c.job_type) k
         GROUP BY 1, 2),
    ended AS (
        UPDATE fencewatch.job_flow f SET waiting = 0, waiting_since = NULL
         WHERE f.waiting > 0
           AND (f.tenant_digest, f.job_type) NOT IN (SELECT c.tenant_digest, c.job_type FROM counted c))
    INSERT INTO fencewatch.job_flow AS f (tenant_digest, job_type, waiting, waiting_since)
    SELECT * FROM counted
    ON CONFLICT (tenant_digest, job_type) DO UPDATE
       SET waiting = excluded.waiting, waiting_since = excluded.waiting_since
     WHERE (f.waiting, f.waiting_since) IS DISTINCT FROM (excluded.waiting, excluded.waiting_since);
END $$;

-- Whether each job type's queue deletes its successes, by the listed rows that scans have lately seen end: most of them
-- have vanished instead of succeeding. A success that such a table still has proves nothing about the time after it.
CREATE OR REPLACE FUNCTION fencewatch.vanishing_types()
RETURNS TABLE (tenant_digest bytea, job_type text, deletes_successes boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT coalesce(w.tenant_digest, ''), w.job_type, 2 * count(*) FILTER (WHERE w.state = 'gone') > count(*)
      FROM fencewatch.mirrored_row m
      JOIN fencewatch.work_item w
        ON (w.tenant_id, w.operation_id) = (m.tenant_id, coalesce(m.item_operation, m.operation_id))
     WHERE NOT m.is_open AND NOT m.is_kept AND m.opened_until IS NULL
       AND coalesce(m.row_state, '') <> 'failed_terminal' AND (w.state = 'succeeded' OR w.outcome_code IS NULL)
     GROUP BY w.job_type, ROLLUP (w.tenant_digest)
$$;

-- Raise the stored numbers of one length of buckets, and return `given` in those buckets. A number never falls, so that
-- pruning rewrites nothing. What is new in a bucket is new in the longer one around it too, even if older jobs of that
-- one were pruned. Groups from before `counted_from` are in longer buckets already, and are passed on.
CREATE OR REPLACE FUNCTION fencewatch.raise_counts(
    given fencewatch.finished_group[], of_seconds int, counted_from timestamptz)
RETURNS fencewatch.finished_group[]
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH found AS (
        SELECT g.tenant_digest, g.job_type, date_bin(make_interval(secs => of_seconds), g.bucket, 'epoch') AS bucket,
               sum(g.done) AS done, sum(g.failed) AS failed, sum(g.new_done) AS new_done,
               sum(g.new_failed) AS new_failed
          FROM unnest(given) g
         WHERE g.bucket >= counted_from
         GROUP BY 1, 2, 3),
    raised AS MATERIALIZED (
        SELECT f.tenant_digest, f.job_type, f.bucket, f.done, f.failed,
               greatest(f.new_done, f.done - coalesce(c.done, 0)) AS new_done,
               greatest(f.new_failed, f.failed - coalesce(c.failed, 0)) AS new_failed
          FROM found f
          LEFT JOIN LATERAL (SELECT s.done, s.failed FROM fencewatch.finished_count s
                              WHERE (s.seconds, s.tenant_digest, s.job_type, s.bucket)
                                  = (of_seconds, f.tenant_digest, f.job_type, f.bucket)
                              LIMIT 1) c ON true),
    stored AS (
        INSERT INTO fencewatch.finished_count AS c (seconds, tenant_digest, job_type, bucket, done, failed)
        SELECT of_seconds, r.tenant_digest, r.job_type, r.bucket, r.new_done, r.new_failed
          FROM raised r
         WHERE r.new_done + r.new_failed > 0
        ON CONFLICT (seconds, tenant_digest, job_type, bucket) DO UPDATE
           SET done = c.done + excluded.done, failed = c.failed + excluded.failed)
    SELECT ARRAY(SELECT ROW(r.*)::fencewatch.finished_group FROM raised r
                  UNION ALL
                 SELECT g FROM unnest(given) g WHERE g.bucket < counted_from)
$$;

-- Store a count of the jobs that finished before `until`. Its times are Unix seconds. An older count never replaces a
-- newer one.
--
-- Queues prune their oldest jobs first. So a count has seen all successes since the first one that it has found, and
-- all failures since the first finished job. Nothing is known about other times.
CREATE OR REPLACE FUNCTION fencewatch.take_count(
    buckets jsonb, series jsonb, steps jsonb, until timestamptz, basis text)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    a fencewatch.attachment;
    day_start timestamptz := to_timestamp((steps -> -1 ->> 'counted_from')::float8);
    groups fencewatch.finished_group[];
    step record;
    is_recount boolean;
BEGIN
    -- A lock on the attachment's row would make actions wait.
    PERFORM pg_advisory_xact_lock(hashtextextended('fencewatch.take_count', 0));
    SELECT * INTO a FROM fencewatch.attachment;
    IF a.counted_until BETWEEN until AND until + interval '10 minutes' THEN   -- beyond that, a clock was wrong
        RETURN;
    END IF;
    -- Finished jobs leave 100 of the 500 job types to those that need an operator.
    PERFORM fencewatch.admit_mirrored_types(ARRAY(
        SELECT DISTINCT s ->> 'job_type' FROM jsonb_array_elements(series) s
         WHERE NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = s ->> 'job_type')
         ORDER BY 1
         LIMIT greatest(0, 400 - (SELECT count(*) FROM fencewatch.job_type))));
    -- Under another profile, a job may count for another tenant, type or time, and so would count twice. So would an
    -- untyped one, once a scan has admitted its type beyond those 400.
    basis := basis || '/' || greatest(400, (SELECT count(*) FROM fencewatch.job_type));
    is_recount := (a.counted_by <> basis) IS TRUE;
    IF is_recount THEN
        DELETE FROM fencewatch.finished_count c WHERE c.bucket >= day_start;
        UPDATE fencewatch.job_flow f
           SET done_seen = f.done_seen * tstzmultirange(tstzrange(NULL, day_start)),
               failed_seen = f.failed_seen * tstzmultirange(tstzrange(NULL, day_start));
    END IF;
    groups := ARRAY(SELECT ROW(k.tenant_digest, k.job_type, to_timestamp((b ->> 2)::float8), b ->> 3, b ->> 4, 0, 0)
                           ::fencewatch.finished_group
                      FROM jsonb_array_elements(buckets) b, fencewatch.flow_key(b ->> 0, b ->> 1) k);
    FOR step IN SELECT * FROM jsonb_to_recordset(steps) AS s (seconds int, counted_from float8, kept_from float8)
                 ORDER BY s.seconds LOOP
        groups := fencewatch.raise_counts(groups, step.seconds, to_timestamp(step.counted_from));
        DELETE FROM fencewatch.finished_count c
         WHERE c.seconds = step.seconds AND c.bucket < to_timestamp(step.kept_from);
    END LOOP;
    INSERT INTO fencewatch.job_flow (tenant_digest, job_type)
    SELECT DISTINCT g.tenant_digest, g.job_type FROM unnest(groups) g
    ON CONFLICT DO NOTHING;
    UPDATE fencewatch.job_flow f SET deletes_successes = v.deletes_successes
      FROM fencewatch.vanishing_types() v
     WHERE (f.tenant_digest, f.job_type) = (v.tenant_digest, v.job_type) AND f.deletes_successes <> v.deletes_successes;
    UPDATE fencewatch.job_flow f
       SET done_seen = CASE WHEN s.first_done IS NULL THEN f.done_seen
                            WHEN f.deletes_successes THEN f.done_seen - tstzmultirange(tstzrange(s.last_done, NULL))
                            ELSE f.done_seen + tstzmultirange(tstzrange(s.first_done, until)) END,
           failed_seen = f.failed_seen + tstzmultirange(tstzrange(s.first, until))
      FROM (SELECT k.tenant_digest, k.job_type, least(to_timestamp(min(r.first)), until) AS first,
                   to_timestamp(min(r.first_done)) AS first_done, to_timestamp(max(r.last_done)) AS last_done
              FROM jsonb_to_recordset(series)
                   AS r (tenant_id text, job_type text, first float8, first_done float8, last_done float8),
                   fencewatch.flow_key(r.tenant_id, r.job_type) k
             GROUP BY 1, 2) s
     WHERE (f.tenant_digest, f.job_type) = (s.tenant_digest, s.job_type);
    UPDATE fencewatch.job_flow f SET done_total = f.done_total + g.done, failed_total = f.failed_total + g.failed
      FROM (SELECT n.tenant_digest, n.job_type, sum(n.new_done) AS done, sum(n.new_failed) AS failed
              FROM unnest(groups) n GROUP BY 1, 2) g
     WHERE (f.tenant_digest, f.job_type) = (g.tenant_digest, g.job_type) AND g.done + g.failed > 0 AND NOT is_recount;
    PERFORM fencewatch.forget_flow(to_timestamp((steps -> -1 ->> 'kept_from')::float8));
    UPDATE fencewatch.attachment SET counted_until = until, counted_by = basis, count_fault = NULL;
END $$;

-- Forget what was seen before a time, and the job types of a tenant about which nothing is left.
CREATE OR REPLACE FUNCTION fencewatch.forget_flow(kept_from timestamptz) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on AS $$
    UPDATE fencewatch.job_flow f
       SET done_seen = f.done_seen * tstzmultirange(tstzrange(kept_from, NULL)),
           failed_seen = f.failed_seen * tstzmultirange(tstzrange(kept_from, NULL))
     WHERE lower(f.failed_seen) < kept_from;
    DELETE FROM fencewatch.job_flow f WHERE isempty(f.failed_seen) AND f.waiting = 0
$$;

-- Store why the finished jobs cannot be counted.
CREATE OR REPLACE FUNCTION fencewatch.take_count_fault(cause text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ UPDATE fencewatch.attachment a SET count_fault = cause WHERE a.count_fault IS DISTINCT FROM cause $$;

-- True if the last scan has stored which jobs wait. A keeper from before schema 33 does not.
CREATE OR REPLACE FUNCTION fencewatch.knows_waiting() RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.attachment a WHERE a.waiting_at = a.scanned_at)
$$;

ALTER TABLE job_flow ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE finished_count ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON job_flow TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON finished_count TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY web_by_context ON job_flow FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY web_by_context ON finished_count FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT ON job_flow, finished_count TO fencewatch_web;
GRANT EXECUTE ON FUNCTION
    fencewatch.counted_tenants, fencewatch.take_waiting, fencewatch.take_count, fencewatch.take_count_fault
    TO fencewatch_keeper;

-- Detection of health problems: missing workers or wake-ups, an unsealed audit log, and due work that no worker claims.
-- Workers belong to no tenant; due work is counted only for the tenants that the user sees.

-- Record a worker's presence; its main process calls this every few seconds. Arguments: its job types (name and
-- fingerprint), the seconds since beat last woke it, whether the broker responded (null: not checked, because wake-ups
-- arrive), its concurrency, and its throughput in items per second.
CREATE OR REPLACE FUNCTION fencewatch.report_worker(
    of_worker text, with_types jsonb, silent_seconds float8, broker_answered boolean, has_slots int,
    ends_a_second float8)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.worker_presence (worker, job_types, woken_at, broker_answers, slots, rate)
    VALUES (of_worker, with_types, clock_timestamp() - make_interval(secs => silent_seconds), broker_answered,
            has_slots, ends_a_second)
    ON CONFLICT (worker) DO UPDATE
       SET seen_at = clock_timestamp(),
           job_types = excluded.job_types,
           woken_at = excluded.woken_at,
           broker_answers = excluded.broker_answers,
           slots = excluded.slots,
           rate = excluded.rate;
    SELECT fencewatch.keep_presence(with_types)
$$;

-- Return when the work table's adoption was undone (db/guards/placeholder.py). Zero rows: never, or it was adopted
-- again.
CREATE OR REPLACE FUNCTION fencewatch.undone_at() RETURNS SETOF timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT (SELECT e.at FROM fencewatch.audit_entry e WHERE e.verb = 'adopt_undo' ORDER BY e.entry_id DESC LIMIT 1)
      FROM pg_constraint k
     WHERE k.conrelid = 'fencewatch.work_item'::regclass AND k.conname = 'adoption_was_undone'
$$;
GRANT EXECUTE ON FUNCTION fencewatch.undone_at() TO fencewatch_web;

-- Return true if foreign workers do all the work here, so that having no Fencewatch worker is not a problem.
CREATE OR REPLACE FUNCTION fencewatch.has_only_foreign_workers() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.attachment) OR NOT EXISTS (SELECT FROM fencewatch.worker_presence)
           AND NOT EXISTS (SELECT FROM fencewatch.job_type j WHERE NOT j.foreign_claims AND j.name NOT LIKE '% (drill)')
           AND (EXISTS (SELECT FROM fencewatch.adoption)
                OR EXISTS (SELECT FROM fencewatch.job_type j WHERE j.declared_at IS NOT NULL)
                OR EXISTS (SELECT FROM fencewatch.event_total t WHERE t.verb = 'claim'))
$$;

-- Return the foreign workers. They do not report their presence, so they are inferred from current claims and those of
-- the last 15 minutes. Under load, only a sample of each period of the history is read.
CREATE OR REPLACE FUNCTION fencewatch.foreign_workers() RETURNS TABLE (worker text, seen_at timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    WITH types AS MATERIALIZED (
        SELECT ARRAY(SELECT j.name FROM fencewatch.job_type j
                      WHERE j.name = 'legacy' OR j.declared_at IS NOT NULL) AS names,
               fencewatch.page_clock() AS clock),
    seen AS (
        SELECT e.worker, e.at
          FROM types t
         CROSS JOIN unnest('{10 seconds, 2 minutes, 15 minutes}'::interval[]) p (period)
         CROSS JOIN LATERAL (SELECT i.worker, i.at, i.verb, i.job_type FROM fencewatch.work_event i
                              WHERE i.at > t.clock - p.period
                              LIMIT 2000) e
         WHERE e.verb IN ('claim', 'takeover', 'complete') AND e.job_type = ANY (t.names)
         UNION ALL
        SELECT w.lease_owner, w.updated_at
          FROM types t
         CROSS JOIN LATERAL (SELECT i.lease_owner, i.updated_at, i.lease_expires_at FROM fencewatch.work_item i
                              WHERE i.state = 'claimed' AND i.attempts > 0 AND i.job_type = ANY (t.names)
                              LIMIT 10000) w
         WHERE w.lease_expires_at > t.clock)
    SELECT s.worker, max(s.at) FROM seen s GROUP BY s.worker ORDER BY max(s.at) DESC LIMIT 200
$$;

-- Record the job types from its file for which a keeper runs lookups and payload checks. Called twice a minute.
CREATE OR REPLACE FUNCTION fencewatch.report_job_types(names text[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.job_type_presence (job_type)
    SELECT j.name FROM fencewatch.job_type j WHERE j.name = ANY (names) AND j.declared_at IS NOT NULL ORDER BY j.name
    ON CONFLICT (job_type) DO UPDATE SET seen_at = clock_timestamp()
$$;

-- Return since when a job type that needs a keeper has had none. Zero rows: each has one. This is separate from
-- common_troubles, because earlier releases have no description for it.
CREATE OR REPLACE FUNCTION fencewatch.without_keeper_since() RETURNS SETOF timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT min(s.seen_at)
      FROM fencewatch.job_type j
      JOIN fencewatch.job_type_presence s ON s.job_type = j.name
     WHERE j.declared_at IS NOT NULL AND (j.reconciles OR j.reads_payloads)
    HAVING min(s.seen_at) < fencewatch.page_clock() - interval '2 minutes'
$$;

-- Return the problems of a mirror, each with its start. They count by this server's clock, because page_clock stands
-- still while no scan ends. Zero rows: there is none, or this is no mirror.
CREATE OR REPLACE FUNCTION fencewatch.mirror_troubles() RETURNS TABLE (kind text, since timestamptz)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN a.fault <> '' THEN 'table_unreadable' WHEN NOT a.is_complete THEN 'first_scan'
                ELSE 'mirror_stale' END, a.scanned_at
      FROM fencewatch.attachment a
     WHERE a.fault <> '' OR NOT a.is_complete
        OR a.scanned_at < clock_timestamp() - make_interval(secs => 120 + a.interval_seconds)
    UNION ALL
    SELECT 'change_unconfirmed', min(i.at) FROM fencewatch.intent i
    HAVING min(i.at) < clock_timestamp() - interval '2 minutes'
$$;

-- Return the problems of workers, broker, beat and sealing, each with its start (null: it never worked). A wake-up
-- reaches only one worker, so wake-ups count as missing only if every worker misses them. Zero rows: no problem.
CREATE OR REPLACE FUNCTION fencewatch.common_troubles() RETURNS TABLE (kind text, since timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH there AS MATERIALIZED (
        SELECT * FROM fencewatch.present_workers())
    SELECT * FROM fencewatch.mirror_troubles()
    UNION ALL
    SELECT 'no_worker', (SELECT max(p.seen_at) FROM fencewatch.worker_presence p)
     WHERE NOT EXISTS (SELECT FROM there) AND NOT fencewatch.has_only_foreign_workers()
       AND NOT EXISTS (SELECT FROM fencewatch.undone_at())
    UNION ALL
    SELECT CASE WHEN bool_or(t.broker_answers) THEN 'no_beat' ELSE 'no_broker' END, max(t.woken_at)
      FROM there t
     WHERE t.woken_at IS NOT NULL
    HAVING bool_and(t.broker_answers IS NOT NULL)
       -- a worker that needs no wake-ups may run all of it
       AND NOT bool_and(EXISTS (SELECT FROM there d WHERE d.woken_at IS NULL AND d.job_types @> t.job_types))
    UNION ALL
    SELECT 'no_seal', e.at
      FROM (SELECT u.entry_id FROM fencewatch.audit_unsealed u ORDER BY u.entry_id LIMIT 1) oldest
      JOIN fencewatch.audit_entry e USING (entry_id)
     WHERE e.at < (SELECT fencewatch.page_clock()) - interval '5 minutes'
       AND (EXISTS (SELECT FROM there t WHERE t.broker_answers IS NULL) OR fencewatch.has_only_foreign_workers())
    UNION ALL
    -- This database has given a tenant up, and has not heard that the other one took it. No page shows its items.
    SELECT 'half_moved', min(m.rests_until)
      FROM fencewatch.tenant_move m
      JOIN fencewatch.tenant t USING (tenant_digest, moves)
     WHERE t.lives_in IS NOT NULL AND m.rests_until < (SELECT fencewatch.page_clock())
    HAVING count(*) > 0
$$;

-- Return the job types that no worker has served for 5 minutes, although workers run, for a week or until they are
-- retired. Job types of foreign workers are omitted, because those workers do not report.
CREATE OR REPLACE FUNCTION fencewatch.unserved_types() RETURNS SETOF fencewatch.job_type_presence
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT s.*
      FROM fencewatch.job_type_presence s
      JOIN fencewatch.job_type j ON j.name = s.job_type
     WHERE s.seen_at < (SELECT fencewatch.page_clock()) - interval '5 minutes'
       AND s.seen_at > (SELECT clock_timestamp()) - interval '7 days'
       AND NOT j.foreign_claims
       AND j.retired_at IS NULL
       AND EXISTS (SELECT FROM fencewatch.present_workers())
$$;

-- Return how many seconds an item due at `due` has waited for a worker. The wait for a limit and its provider's last
-- rate limit pause are excluded.
CREATE OR REPLACE FUNCTION fencewatch.seconds_waited(of_type text, due timestamptz, clock timestamptz) RETURNS float8
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT date_part('epoch', clock - a.since)
           - greatest(0, (SELECT date_part('epoch', least(r.until, clock) - greatest(r.since, a.since))
                            FROM fencewatch.rate_limit r
                           WHERE r.job_type = of_type))
      FROM least(fencewatch.admitted_since(of_type, due), greatest(due, clock)) a (since)
$$;

-- Return the health problems of job types: on hold, due work waiting for over 5 minutes (with the reason), or no
-- worker. Expired key records (queries/overview/key_records.py) and pauses are reported separately.
CREATE OR REPLACE FUNCTION fencewatch.work_troubles(of_tenants bytea[], most int DEFAULT 10001)
RETURNS TABLE (kind text, since timestamptz, job_type text, waiting int, held_until timestamptz, held_reason text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN j.name IS NULL THEN 'unregistered'
                WHEN j.held_until > (SELECT clock_timestamp())
                THEN CASE WHEN starts_with(j.held_reason, 'A check failed: ') THEN 'check_failed' ELSE 'held' END
                WHEN d.kind IS NULL THEN 'unserved'
                WHEN fencewatch.is_foreign(j.name) THEN 'late'
                ELSE fencewatch.why_late(j.name, j.fingerprint) END,
           coalesce(d.since, s.seen_at), coalesce(j.name, d.kind), coalesce(d.waiting, 0), j.held_until,
           fencewatch.hold_reason(j.held_reason, j.held_by)
      FROM (SELECT w.*
              FROM fencewatch.due_work(of_tenants, most) w
             WHERE w.kind NOT IN (SELECT p.job_type FROM fencewatch.pauses() p)
               AND fencewatch.seconds_waited(w.kind, w.since, fencewatch.page_clock()) >= 300
                OR w.kind IN (SELECT h.name FROM fencewatch.job_type h WHERE h.held_until > clock_timestamp())) d
      FULL JOIN fencewatch.job_type j ON j.name = d.kind
      LEFT JOIN fencewatch.unserved_types() s ON s.job_type = j.name
     WHERE j.held_until > (SELECT clock_timestamp())
           OR (d.kind IS NOT NULL OR s.job_type IS NOT NULL)
              AND NOT (SELECT fencewatch.is_attached())   -- a mirrored row does not tell when it is due
              AND coalesce(j.name, d.kind) NOT LIKE '% (drill)'   -- the keeper removes what a killed drill left
              AND (j.key_expires_on <= ((SELECT clock_timestamp()) AT TIME ZONE 'UTC')::date) IS NOT TRUE
$$;

-- work_troubles for the notifier, whose role may read no table.
CREATE OR REPLACE FUNCTION fencewatch.troubles_to_tell(of_tenants bytea[])
RETURNS TABLE (kind text, since timestamptz, job_type text, waiting int, held_until timestamptz, held_reason text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM fencewatch.work_troubles(of_tenants)
$$;

ALTER TABLE worker_presence ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE job_type_presence ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON worker_presence TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON job_type_presence TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY actions_all ON job_type_presence TO fencewatch_actions USING (true) WITH CHECK (true);
CREATE POLICY web_read ON worker_presence FOR SELECT TO fencewatch_web USING (true);  -- workers belong to no tenant
GRANT EXECUTE ON FUNCTION fencewatch.common_troubles(), fencewatch.troubles_to_tell(bytea[]),
    fencewatch.report_worker(text, jsonb, float8, boolean, int, float8) TO fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.common_troubles(), fencewatch.has_only_foreign_workers() TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.without_keeper_since() TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.report_job_types(text[]) TO fencewatch_reconciler;
GRANT EXECUTE ON FUNCTION fencewatch.foreign_workers() TO fencewatch_web, fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.unserved_types(), fencewatch.work_troubles(bytea[], int),
    fencewatch.seconds_waited(text, timestamptz,     timestamptz) TO fencewatch_web, fencewatch_keeping;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_keeping;
ALTER FUNCTION fencewatch.troubles_to_tell(bytea[]) OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping;

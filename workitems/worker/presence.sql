-- A worker's report that it is alive, and of the job types that it runs.

-- After each report, record the worker's job types (at most once a minute), and delete workers that have left. The last
-- worker's row stays, to show since when none has been running.
CREATE OR REPLACE FUNCTION fencewatch.keep_presence(with_types jsonb) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.follow_worker(with_types);   -- first: a sync also locks job types before their presence
    INSERT INTO fencewatch.job_type_presence (job_type)
    SELECT j.name
      FROM fencewatch.job_type j
      LEFT JOIN fencewatch.job_type_presence s ON s.job_type = j.name
     WHERE with_types -> j.name ? j.fingerprint
       AND (s.seen_at > clock_timestamp() - interval '1 minute') IS NOT TRUE
     ORDER BY j.name  -- so that no two workers block each other
    ON CONFLICT (job_type) DO UPDATE SET seen_at = clock_timestamp();
    DELETE FROM fencewatch.worker_presence p
     WHERE p.worker IN (SELECT o.worker
                          FROM fencewatch.worker_presence o
                         WHERE o.slots = 0 OR o.seen_at < clock_timestamp() - interval '10 minutes'
                           FOR UPDATE SKIP LOCKED)
$$;

-- Record a worker's report, sent every few seconds: its job types with their fingerprints, its concurrency, the items
-- it holds and its throughput per second. `now_sleeps`: it has room and listens on its channel. `now_uses`: the slots
-- and connections of each job type (worker/presence.py), which are dropped if they are too large for a page.
CREATE OR REPLACE FUNCTION fencewatch.report_presence(
    of_worker text, with_types jsonb, has_slots int, holds int, ends_a_second float8, now_sleeps boolean,
    now_uses jsonb)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.worker_presence (worker, job_types, slots, held, rate, sleeps, usage)
    VALUES (of_worker, with_types, has_slots, holds, ends_a_second, now_sleeps,
            CASE WHEN octet_length(now_uses::text) <= 200000 THEN now_uses END)
    ON CONFLICT (worker) DO UPDATE
       SET seen_at = clock_timestamp(),
           job_types = excluded.job_types,
           slots = excluded.slots,
           held = excluded.held,
           rate = excluded.rate,
           sleeps = excluded.sleeps,
           usage = excluded.usage
     WHERE worker_presence.db_role = excluded.db_role;   -- nobody reports for a worker of another role
    SELECT fencewatch.keep_presence(with_types)
$$;

-- Record the report of an older worker, which has no usage. Return whether it is the longest-running worker. Only
-- workers without leader election (maintenance/leader_election.sql) use that, to decide who runs the periodic tasks.
CREATE OR REPLACE FUNCTION fencewatch.report_work(
    of_worker text, with_types jsonb, has_slots int, holds int, ends_a_second float8, now_sleeps boolean)
RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.report_presence(of_worker, with_types, has_slots, holds, ends_a_second, now_sleeps, NULL);
    SELECT NOT EXISTS (SELECT FROM fencewatch.worker_presence p
                        WHERE p.woken_at IS NULL   -- under Celery, beat has them
                          AND p.seen_at > clock_timestamp() - interval '20 seconds'
                          AND (p.started_at, p.worker) < (SELECT o.started_at, o.worker
                                                            FROM fencewatch.worker_presence o
                                                           WHERE o.worker = of_worker))
$$;

-- Return a worker's last reported usage. It counts the jobs of all tenants, so a user who sees only some gets null.
CREATE OR REPLACE FUNCTION fencewatch.worker_usage(of_worker text) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT p.usage FROM fencewatch.worker_presence p WHERE p.worker = of_worker AND fencewatch.context_sees_all()
$$;

-- Record that a worker has exited. The next report of another worker deletes its row.
CREATE OR REPLACE FUNCTION fencewatch.report_end(of_worker text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.worker_presence SET sleeps = false, held = 0, slots = 0
     WHERE worker = of_worker AND db_role = session_user
$$;

GRANT EXECUTE ON FUNCTION fencewatch.report_presence, fencewatch.report_work(text, jsonb, int, int, float8, boolean),
    fencewatch.report_end(text) TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.worker_usage TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.report_end(text) TO fencewatch_keeper;   -- for the main process under Celery

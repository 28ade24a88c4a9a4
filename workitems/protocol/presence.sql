-- Which workers are there, and how one is woken that has nothing to do.

-- After each report: note which job types that worker has, at most once a minute, and remove workers that have left.
-- The row of the last one stays, and says since when none runs.
CREATE OR REPLACE FUNCTION fencewatch.keep_presence(with_types jsonb) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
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

-- A worker reports every few seconds that it runs: with the job types of its code (name and fingerprints), with how
-- many handlers it can run at once, how many items it has, and how many end in a second. `now_sleeps`: it has nothing
-- to do, and listens on its channel. Returns whether it was here first. Only older workers, which take no turns
-- (maintenance/leader_election.sql), read this: the first of them does the regular duties.
CREATE OR REPLACE FUNCTION fencewatch.report_work(
    of_worker text, with_types jsonb, has_slots int, holds int, ends_a_second float8, now_sleeps boolean)
RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.worker_presence (worker, job_types, slots, held, rate, sleeps)
    VALUES (of_worker, with_types, has_slots, holds, ends_a_second, now_sleeps)
    ON CONFLICT (worker) DO UPDATE
       SET seen_at = clock_timestamp(),
           job_types = excluded.job_types,
           slots = excluded.slots,
           held = excluded.held,
           rate = excluded.rate,
           sleeps = excluded.sleeps
     WHERE worker_presence.db_role = excluded.db_role;   -- nobody reports for a worker of another role
    SELECT fencewatch.keep_presence(with_types);
    SELECT NOT EXISTS (SELECT FROM fencewatch.worker_presence p
                        WHERE p.woken_at IS NULL   -- under Celery, beat has them
                          AND p.seen_at > clock_timestamp() - interval '20 seconds'
                          AND (p.started_at, p.worker) < (SELECT o.started_at, o.worker
                                                            FROM fencewatch.worker_presence o
                                                           WHERE o.worker = of_worker))
$$;

-- A worker that ends says so. The next report of another worker removes its row.
CREATE OR REPLACE FUNCTION fencewatch.report_end(of_worker text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.worker_presence SET sleeps = false, held = 0, slots = 0
     WHERE worker = of_worker AND db_role = session_user
$$;

-- Wake workers that sleep and can run what was just enqueued: as many as there are items, and one more, since one of
-- them may have died. A notification makes commits wait for each other, so none is sent while no worker sleeps.
CREATE OR REPLACE FUNCTION fencewatch.wake_workers() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM fencewatch.worker_presence p WHERE p.sleeps) THEN
        PERFORM pg_notify(fencewatch.channel_of(s.worker), '')
           FROM (SELECT p.worker
                   FROM fencewatch.worker_presence p
                  WHERE p.sleeps
                    AND p.seen_at > clock_timestamp() - interval '1 minute'
                    AND p.job_types ?| ARRAY(SELECT DISTINCT n.job_type FROM enqueued n)
                  ORDER BY random()
                  LIMIT (SELECT count(*) + 1 FROM enqueued)) s;
    END IF;
    RETURN NULL;
END $$;

-- Wait until no other worker claims items of this job type, at most a fifth of a second. A claim that starts while
-- another one runs would lock the items which that one takes, and their workers could not write about them meanwhile.
-- Call this right before the claim, in the same transaction. If the other worker needs longer, the claim starts anyway:
-- that is slow, but safe.
CREATE OR REPLACE FUNCTION fencewatch.await_turn(of_type text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    -- The claim locks the work table, and so does whoever changes the tables. If this locked another one first, each
    -- would wait for the other.
    LOCK TABLE fencewatch.work_item IN ACCESS SHARE MODE;
    -- Only names that exist, so that nobody can fill the lock table of the server.
    PERFORM pg_advisory_xact_lock(hashtextextended('fencewatch.claim/' || t.name, 0))
       FROM fencewatch.job_type t
      WHERE t.name = of_type;
EXCEPTION WHEN lock_not_available THEN
    NULL;
END $$;

-- The channel of a worker. Names of channels are short.
CREATE OR REPLACE FUNCTION fencewatch.channel_of(worker text) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN 'fencewatch_' || left(encode(sha256(convert_to(worker, 'UTF8')), 'hex'), 40);

GRANT EXECUTE ON FUNCTION fencewatch.report_work(text, jsonb, int, int, float8, boolean), fencewatch.report_end(text),
    fencewatch.channel_of(text), fencewatch.await_turn(text) TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.report_end(text) TO fencewatch_keeper;   -- for the main process under Celery

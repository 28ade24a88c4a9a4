-- The functions with which `fencewatch shadow` stores its observations of a Celery application.

-- Return the time since which a task has been watched without a gap and without a finding. Null if it is not being
-- watched, or has not run since the last gap. A pause of less than a minute is not a gap. Findings for the same task
-- name in any application count, even if that application is no longer watched.
CREATE OR REPLACE FUNCTION fencewatch.shadow_clean_since(of_task text) RETURNS timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT max(greatest(t.watched_since,
                        (SELECT max(f.last_finding_at) FROM fencewatch.shadow_task f WHERE f.task = of_task)))
      FROM fencewatch.shadow_task t
      JOIN fencewatch.shadow_period p USING (application)
     WHERE t.task = of_task
       AND p.began_at = (SELECT max(n.began_at) FROM fencewatch.shadow_period n WHERE n.application = p.application)
       AND p.watched_until > clock_timestamp() - interval '1 minute'
       AND t.watched_since >= p.began_at
$$;

-- Register a watcher for an application. Returns the key for hashing its task ids, or null if it has another watcher. A
-- watcher that was killed can be replaced ten seconds after its last report.
CREATE OR REPLACE FUNCTION fencewatch.begin_shadow(of_application text, by_watcher uuid) RETURNS bytea
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.shadow_application AS a (application, watcher)
    VALUES (of_application, by_watcher)
    ON CONFLICT (application) DO UPDATE
       SET watcher = excluded.watcher, reported_at = clock_timestamp()
     WHERE a.watcher IS NULL
        OR a.watcher = excluded.watcher
        OR a.reported_at < clock_timestamp() - interval '10 seconds'
    RETURNING a.id_key
$$;

-- Store a watcher's heartbeat. `sees_all` means that it is not lagging, and `is_whole` that no event was lost since its
-- last report. Returns the current time, or null if another watcher has taken over.
CREATE OR REPLACE FUNCTION fencewatch.report_shadow(
    of_application text, by_watcher uuid, with_facts jsonb, sees_all boolean, is_whole boolean)
RETURNS timestamptz
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock CONSTANT timestamptz := clock_timestamp();
BEGIN
    UPDATE fencewatch.shadow_application a SET reported_at = clock, facts = with_facts
     WHERE a.application = of_application AND a.watcher = by_watcher;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    UPDATE fencewatch.shadow_period p SET watched_until = clock
     WHERE sees_all
       AND is_whole
       AND p.application = of_application
       AND p.watched_until > clock - interval '1 minute'
       AND p.began_at = (SELECT max(n.began_at) FROM fencewatch.shadow_period n WHERE n.application = of_application);
    IF NOT FOUND AND sees_all THEN
        INSERT INTO fencewatch.shadow_period (application, began_at, watched_until)
        VALUES (of_application, clock, clock);
    END IF;
    RETURN clock;
END $$;

-- Add a report's counts to the statistics of each task.
CREATE OR REPLACE FUNCTION fencewatch.add_shadow_tasks(of_application text, by_watcher uuid, seen jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.shadow_task AS t
    SELECT a.application, s.task, s.runs, s.ran_twice, s.overlapped, s.ended_late, s.lost, s.longest_run,
           s.longest_held, clock_timestamp(), clock_timestamp(),
           CASE WHEN s.ran_twice + s.overlapped + s.ended_late + s.lost > 0 THEN clock_timestamp() END
      FROM fencewatch.shadow_application a,
           jsonb_to_recordset(seen) AS s (task text, runs bigint, ran_twice bigint, overlapped bigint,
                                          ended_late bigint, lost bigint, longest_run float8, longest_held float8)
     WHERE a.application = of_application AND a.watcher = by_watcher
    ON CONFLICT (application, task) DO UPDATE
       SET runs = t.runs + excluded.runs,
           ran_twice = t.ran_twice + excluded.ran_twice,
           overlapped = t.overlapped + excluded.overlapped,
           ended_late = t.ended_late + excluded.ended_late,
           lost = t.lost + excluded.lost,
           longest_run = greatest(t.longest_run, excluded.longest_run),
           longest_held = greatest(t.longest_held, excluded.longest_held),
           last_run_at = CASE WHEN excluded.runs > 0 THEN excluded.last_run_at ELSE t.last_run_at END,
           last_finding_at = coalesce(excluded.last_finding_at, t.last_finding_at),
           watched_since = CASE WHEN excluded.runs > 0
                                     AND t.watched_since < (SELECT max(p.began_at) FROM fencewatch.shadow_period p
                                                             WHERE p.application = of_application)
                                THEN excluded.watched_since ELSE t.watched_since END
$$;

-- Insert or update findings, keeping the newest 1,000 for each task.
CREATE OR REPLACE FUNCTION fencewatch.put_shadow_findings(of_application text, by_watcher uuid, found jsonb)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.shadow_finding AS f
           (finding_id, application, task, label, overlapped, ended_late, lost, because, runs)
    SELECT n.finding_id, a.application, n.task, n.label, n.overlapped, n.ended_late, n.lost, n.because, n.runs
      FROM fencewatch.shadow_application a,
           jsonb_to_recordset(found) AS n (finding_id uuid, task text, label text, overlapped boolean,
                                           ended_late boolean, lost boolean, because text, runs jsonb)
     WHERE a.application = of_application AND a.watcher = by_watcher
    ON CONFLICT (finding_id) DO UPDATE
       SET overlapped = excluded.overlapped,
           ended_late = excluded.ended_late,
           lost = excluded.lost,
           because = excluded.because,
           runs = excluded.runs
     WHERE f.application = excluded.application;
    DELETE FROM fencewatch.shadow_finding f   -- a worker that seemed lost was only silent
     WHERE f.application = of_application
       AND f.finding_id IN (SELECT n.finding_id FROM jsonb_to_recordset(found) AS n (finding_id uuid))
       AND NOT f.lost
       AND jsonb_array_length(f.runs) < 2;
    DELETE FROM fencewatch.shadow_finding f
     USING (SELECT DISTINCT n.task FROM jsonb_to_recordset(found) AS n (task text)) s
     WHERE f.application = of_application
       AND f.task = s.task
       AND f.found_at < (SELECT o.found_at FROM fencewatch.shadow_finding o
                          WHERE o.application = of_application AND o.task = s.task
                          ORDER BY o.found_at DESC
                         OFFSET 999 LIMIT 1)
$$;

-- Deregister a watcher, so that another can start immediately.
CREATE OR REPLACE FUNCTION fencewatch.end_shadow(of_application text, by_watcher uuid) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.shadow_application SET watcher = NULL
     WHERE application = of_application AND watcher = by_watcher
$$;

GRANT EXECUTE ON FUNCTION fencewatch.shadow_clean_since TO fencewatch_web, fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.begin_shadow, fencewatch.report_shadow, fencewatch.add_shadow_tasks, fencewatch.put_shadow_findings,
    fencewatch.end_shadow
    TO fencewatch_keeper;

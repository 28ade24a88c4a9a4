-- The last run of each periodic task, from which the overview tells that a task is late or fails, and why.

-- Record that a task's run has ended, with the class of its error if it failed, or (`running_seconds`) that a run is
-- still going on. Only the keeper's role may report the tasks that need no job code. The commit waits for no standby.
CREATE OR REPLACE FUNCTION fencewatch.report_task(of_task text, every float8, with_error text, running_seconds float8)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
    SELECT set_config('synchronous_commit', 'off', true);
    INSERT INTO fencewatch.task_run AS r (task, every_seconds, running_since, failing_since, error)
    SELECT of_task, every, clock_timestamp() - make_interval(secs => running_seconds),
           CASE WHEN with_error IS NOT NULL THEN clock_timestamp() END, with_error
     WHERE of_task IN ('reconcile', 'check', 'prove') OR pg_has_role(session_user, 'fencewatch_keeper', 'MEMBER')
    ON CONFLICT (task) DO UPDATE
       SET every_seconds = excluded.every_seconds,
           seen_at = excluded.seen_at,
           resumed_at = CASE WHEN r.seen_at < excluded.seen_at - make_interval(secs => 2 * r.every_seconds + 60)
                             THEN excluded.seen_at ELSE r.resumed_at END,
           running_since = excluded.running_since,
           failing_since = CASE WHEN with_error IS NOT NULL THEN coalesce(r.failing_since, excluded.failing_since)
                                WHEN running_seconds IS NOT NULL THEN r.failing_since END,
           error = CASE WHEN running_seconds IS NULL THEN with_error ELSE r.error END
$$;

ALTER TABLE task_run ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON task_run TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY web_read ON task_run FOR SELECT TO fencewatch_web USING (true);   -- tasks belong to no tenant
GRANT SELECT ON task_run TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.report_task TO fencewatch_keeper, fencewatch_reconciler, fencewatch_worker;

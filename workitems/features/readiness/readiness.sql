-- Readiness checks and drill results of job types. None of this belongs to a tenant, so every user may read it.

-- Return the fingerprint of the definition that drills must match: the current one or, before a cut-over from a Celery
-- task, the one that will take effect then.
CREATE OR REPLACE FUNCTION fencewatch.definition_to_drill(of_type text) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(r.new_definition ->> 'fingerprint', t.fingerprint)
      FROM fencewatch.job_type t
      LEFT JOIN fencewatch.replaced_task r ON r.job_type = t.name
     WHERE t.name = of_type
$$;

-- Return the results of the newest drill of the current definition, plus its newest failover result. Not every drill
-- includes a failover, and one without it must not hide a failed one.
CREATE OR REPLACE FUNCTION fencewatch.drill_results(of_type text) RETURNS SETOF fencewatch.drill
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH tried AS (
        SELECT d.* FROM fencewatch.drill d
         WHERE d.job_type = of_type AND d.fingerprint = (SELECT fencewatch.definition_to_drill(of_type)))
    SELECT DISTINCT ON (t.fault) t.*
      FROM tried t
     WHERE t.fault = 'failover' OR t.drill_id = (SELECT n.drill_id FROM tried n ORDER BY n.ended_at DESC LIMIT 1)
     ORDER BY t.fault, t.ended_at DESC
$$;

-- Return when the current definition last passed its drill, or null if a fault failed or a mandatory one is missing.
CREATE OR REPLACE FUNCTION fencewatch.drilled_at(of_type text) RETURNS timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN bool_and(d.passed)
                     AND array_agg(d.fault) @> '{pause,kill,late,same_key,two_tenants}'
                THEN max(d.ended_at) END
      FROM fencewatch.drill_results(of_type) d
$$;

-- Create two tenants and a job type for testing the database's guarantees. The row in `probe` makes the transaction
-- impossible to commit (see that table), so no worker or user ever sees them.
CREATE OR REPLACE FUNCTION fencewatch.begin_probe(OUT tenants text[], OUT job_type text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    pad bytea := decode(repeat(md5(random()::text), 4), 'hex');
BEGIN
    INSERT INTO fencewatch.probe DEFAULT VALUES;
    job_type := 'probe.' || gen_random_uuid();
    tenants := ARRAY[job_type || '.north', job_type || '.south'];
    PERFORM fencewatch.add_tenant(t, '', pad, pad) FROM unnest(tenants) t;
    IF session_user <> 'fencewatch_worker' THEN   -- a worker that sees some tenants
        PERFORM fencewatch.allow_worker(session_user, t) FROM unnest(tenants) t;
    END IF;
    PERFORM fencewatch.put_job_type(jsonb_build_object(
        'name', job_type, 'target', 'B', 'side_effect', 'irreversible', 'owner', '-', 'producer_team', '-',
        'system_owner', '-', 'lease_seconds', 60, 'progress_seconds', 60, 'max_attempts', 2, 'attempts_ceiling', 2,
        'reconciles', false, 'no_reconciler_because', '-', 'fingerprint', '-'));
END $$;

-- Claim the job types whose checks are due: the last round began over five minutes ago, a user has requested a new one,
-- or a check has just failed for the first time and needs confirming.
CREATE OR REPLACE FUNCTION fencewatch.take_checks(of_types text[]) RETURNS SETOF text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.check_round AS r (job_type)
    SELECT t.name FROM fencewatch.job_type t
     WHERE t.name = ANY (of_types) AND (SELECT fencewatch.suspension()) IS NULL
     ORDER BY t.name
    ON CONFLICT (job_type) DO UPDATE SET began_at = clock_timestamp()
     WHERE r.began_at < clock_timestamp() - interval '5 minutes'
        OR r.asked_at > r.began_at
        OR EXISTS (SELECT FROM fencewatch.control_check c
                    WHERE c.job_type = r.job_type AND NOT c.passed AND c.since = c.looked_at
                      AND c.looked_at > r.began_at)
    RETURNING r.job_type
$$;

-- Make workers rerun the checks of a job type within seconds. Null means every job type.
CREATE OR REPLACE FUNCTION fencewatch.ask_for_checks(of_type text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.check_round r SET asked_at = clock_timestamp() WHERE r.job_type = of_type OR of_type IS NULL
$$;

-- Store the results of all checks of one job type; a null result is inconclusive. If `stops` is true, the job type is
-- held while a check fails. If it is null, holds are left alone.
CREATE OR REPLACE FUNCTION fencewatch.keep_checks(
    of_type text, codes text[], results boolean[], sentences text[], stops boolean)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock timestamptz := clock_timestamp();
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = of_type) THEN
        RETURN;
    END IF;
    INSERT INTO fencewatch.control_check AS c (job_type, code, passed, says, looked_at, since)
    SELECT of_type, n.code, n.passed, left(n.says, 1000), clock, clock
      FROM unnest(codes, results, sentences) n (code, passed, says)
     ORDER BY n.code   -- so that two workers do not deadlock
    ON CONFLICT (job_type, code) DO UPDATE
       SET passed = excluded.passed,
           says = excluded.says,
           looked_at = excluded.looked_at,
           since = CASE WHEN c.passed IS NOT DISTINCT FROM excluded.passed THEN c.since ELSE excluded.since END;
    DELETE FROM fencewatch.control_check c WHERE c.job_type = of_type AND c.code <> ALL (codes);   -- of other versions
    -- A worker that sees some tenants must not stop the work of others.
    IF stops IS NOT NULL AND fencewatch.worker_tenants() IS NULL THEN
        PERFORM fencewatch.hold_by_checks(of_type, stops);
    END IF;
END $$;

-- Put a job type on hold while one of its checks fails, and release it when the check passes. A check must fail twice
-- in a row, so that one odd response from an external system stops nothing. If the check becomes inconclusive, the hold
-- stays until it expires. A user's hold is left alone; the row lock prevents one from being placed concurrently.
--
-- The hold lasts a day, in case no worker checks again, and is renewed after half of that. The function is owned by
-- fencewatch_actions (attestations.sql), the only role that may lock job types.
CREATE OR REPLACE FUNCTION fencewatch.hold_by_checks(of_type text, stops boolean) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    mark CONSTANT text := 'A check failed: ';
    because text := (SELECT mark || c.says || ' Claims go on by themselves when it passes.'
                       FROM fencewatch.control_check c
                      WHERE c.job_type = of_type AND NOT c.passed AND c.since < c.looked_at AND stops
                      ORDER BY c.code
                      LIMIT 1);
    hours_left float8;
    is_ours boolean;
    is_open boolean;   -- since this hold, a check has begun to fail, or cannot be checked any more
BEGIN
    SELECT greatest(extract(epoch FROM t.held_until - clock_timestamp()) / 3600, 0),
           t.held_by IS NULL AND starts_with(t.held_reason, mark)
      INTO hours_left, is_ours
      FROM fencewatch.job_type t
     WHERE t.name = of_type
       FOR NO KEY UPDATE;
    is_open := EXISTS (SELECT FROM fencewatch.control_check c
                        WHERE c.job_type = of_type
                          AND c.passed IS NOT TRUE
                          AND c.since > clock_timestamp() + make_interval(hours => -24, secs => hours_left * 3600));
    PERFORM set_config('fencewatch.reason', coalesce(because, 'No check fails any more.'), true);
    IF because IS NULL AND is_ours AND NOT (stops AND is_open) THEN
        PERFORM fencewatch.release_hold(of_type);
    ELSIF because IS NOT NULL AND (coalesce(hours_left, 0) = 0 OR is_ours AND hours_left < 12) THEN
        PERFORM fencewatch.hold_job_type(of_type, clock_timestamp() + interval '1 day', because);
    END IF;
    PERFORM set_config('fencewatch.reason', '', true);
END $$;

-- Return the job types whose lookup could not be verified at the last check, for `manage.py check` and worker start-up.
-- The matched text is written by features/readiness/lookups.py.
CREATE OR REPLACE FUNCTION fencewatch.unproven_look_ups(of_types text[]) RETURNS TABLE (job_type text, says text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT c.job_type, c.says
      FROM fencewatch.control_check c
     WHERE c.job_type = ANY (of_types) AND c.code = 'reconciler_answers'
       AND starts_with(c.says, 'Its look-up is not known to work')
     ORDER BY c.job_type
$$;

GRANT EXECUTE ON FUNCTION fencewatch.unproven_look_ups TO fencewatch_producer, fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.drilled_at TO fencewatch_web, fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.definition_to_drill TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.drill_results TO fencewatch_web, fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.begin_probe, fencewatch.take_checks, fencewatch.keep_checks TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.ask_for_checks TO fencewatch_actions;
-- `fencewatch readiness` shows the board where workers run.
GRANT SELECT ON control_check, statement, drill TO fencewatch_worker;
GRANT SELECT ON installed TO fencewatch_worker;

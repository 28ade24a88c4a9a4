-- The actions that pause (hold) and resume (release) a job type. A pause stops new claims, not running ones. With a
-- `tenant` it concerns only that one. Otherwise it affects every tenant, so it needs a role in all of them, and the
-- trigger on job_type (administration.sql) writes the audit entry, taking the reason from a setting. Each action
-- applies only if the pause still ends at `seen_until` (null for none).

CREATE OR REPLACE FUNCTION fencewatch.hold(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    hours bigint := press.given ->> 'hours';
BEGIN
    press.because := CASE WHEN coalesce(hours NOT BETWEEN 1 AND 720, true) THEN 'no_such_time'
                          ELSE fencewatch.job_type_missing(press.subject) END;
    IF press.tenant IS NOT NULL THEN
        IF press.because IS NULL THEN
            press := fencewatch.set_tenant_hold(press, clock_timestamp() + hours * interval '1 hour');
        END IF;
        RETURN;
    END IF;
    PERFORM set_config('fencewatch.reason', press.why, true);
    UPDATE fencewatch.job_type t
       SET held_until = clock_timestamp() + hours * interval '1 hour', held_reason = press.why, held_by = press.person
     WHERE t.name = press.subject
       AND t.held_until IS NOT DISTINCT FROM (press.given ->> 'seen_until')::timestamptz
       AND press.because IS NULL
    RETURNING 'applied' INTO press.outcome;
    PERFORM set_config('fencewatch.reason', '', true);
END $$;

CREATE OR REPLACE FUNCTION fencewatch.release_hold(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press.because := fencewatch.job_type_missing(press.subject);
    IF press.tenant IS NOT NULL THEN
        IF press.because IS NULL THEN
            press := fencewatch.set_tenant_hold(press, NULL);
        END IF;
        RETURN;
    END IF;
    PERFORM set_config('fencewatch.reason', press.why, true);
    UPDATE fencewatch.job_type t
       SET held_until = NULL, held_reason = '', held_by = NULL
     WHERE t.name = press.subject AND t.held_until = (press.given ->> 'seen_until')::timestamptz
    RETURNING 'applied' INTO press.outcome;
    PERFORM set_config('fencewatch.reason', '', true);
END $$;

-- Set the end of one tenant's pause, or with null end it now, and write the audit entry. The row is stored under the
-- job's present name, so that its primary key decides between two users who pause at once.
CREATE OR REPLACE FUNCTION fencewatch.set_tenant_hold(INOUT press fencewatch.press, until timestamptz)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    seen CONSTANT timestamptz := press.given ->> 'seen_until';
    job CONSTANT text := (SELECT coalesce(t.renamed_to, t.name) FROM fencewatch.job_type t
                           WHERE t.name = press.subject);
    names CONSTANT text[] := ARRAY(SELECT t.name FROM fencewatch.job_type t WHERE job IN (t.name, t.renamed_to));
    ended timestamptz;
BEGIN
    IF fencewatch.lives_elsewhere(press.tenant) THEN
        press.because := 'locked';
        RETURN;
    END IF;
    WITH removed AS (
        DELETE FROM fencewatch.tenant_hold h
         WHERE h.tenant_digest = press.tenant AND h.job_type = ANY (names)
           AND (h.held_until <= clock_timestamp() OR h.held_until <= seen)
           AND NOT EXISTS (SELECT FROM fencewatch.tenant_holds() f
                            WHERE (f.tenant_digest, f.job_type) = (press.tenant, job)
                              AND f.held_until IS DISTINCT FROM seen)
        RETURNING h.held_until)
    SELECT max(r.held_until) FILTER (WHERE r.held_until = seen) INTO ended FROM removed r;
    IF ended IS DISTINCT FROM seen OR until IS NULL AND ended IS NULL THEN
        RETURN;
    ELSIF until IS NOT NULL THEN
        INSERT INTO fencewatch.tenant_hold (tenant_digest, job_type, held_until, held_reason, held_by)
        SELECT press.tenant, job, until, press.why, press.person
         WHERE press.tenant <> ALL (fencewatch.held_tenants(job))
        ON CONFLICT DO NOTHING;
        IF NOT FOUND THEN
            RETURN;
        END IF;
    END IF;
    press.outcome := 'applied';
    PERFORM fencewatch.enter(press.verb, 'applied', of_tenant => press.tenant, why => press.why,
                             of_subject => jsonb_build_object('of', job, 'was', jsonb_build_object('held_until', ended),
                                                              'is', jsonb_build_object('held_until', until)));
END $$;

-- A hold's reason as the user in the signed context may read it. A hold is about every tenant, so what a person wrote
-- is empty for those who see only some. The reason of a failed check (features/readiness/readiness.sql) names no
-- tenant.
CREATE OR REPLACE FUNCTION fencewatch.hold_reason(reason text, held_by bigint) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN CASE WHEN reason = '' OR held_by IS NULL AND starts_with(reason, 'A check failed: ') THEN reason
                WHEN fencewatch.context_sees_all() THEN reason
                ELSE '' END;
END $$;

-- The refusal code if this job type does not exist, otherwise null.
CREATE OR REPLACE FUNCTION fencewatch.job_type_missing(of_type text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = of_type) THEN 'no_such_job_type' END
$$;

GRANT EXECUTE ON FUNCTION fencewatch.job_type_missing, fencewatch.set_tenant_hold TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.hold_reason TO fencewatch_web, fencewatch_keeping;

-- How long each datum is kept. kept_days is the only source of that: whatever deletes by age asks it, through
-- kept_since, and the command and the page show it, through periods. A period is in days, and Infinity is for ever.
--
-- Work, payloads and history have a period for each job type and state: succeeded, failed_terminal, and unknown for an
-- item that was closed as unresolved. A payload without a state is one that no item has. The kind `deleted_history`
-- is the history of the rows that an adopted table's own programs delete.

-- How long it takes until less protection has effect. Hours, because a day's length depends on the time zone.
CREATE OR REPLACE FUNCTION fencewatch.grace_period() RETURNS interval
LANGUAGE sql IMMUTABLE
RETURN interval '72 hours';

-- Return the rule of one kind for a job type and state: a user's before a default, and then the most specific. Any
-- name of a renamed job counts, and an unresolved item counts as failed. With `as_stored`, a rule from before schema 23
-- reaches only the data that it reached then.
CREATE OR REPLACE FUNCTION fencewatch.rule_for(
    of_kind text, of_type text, of_state text, as_stored boolean DEFAULT false,
    OUT days float8, OUT source text, OUT name text, OUT owner text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    names text[] := fencewatch.names_of(of_type) || ''::text;
    is_new_datum boolean := of_state NOT IN ('', 'succeeded', 'failed_terminal')
                            OR of_state <> '' AND fencewatch.is_attached();
    ended_as text := CASE WHEN of_state IN ('', 'succeeded') THEN of_state ELSE 'failed_terminal' END;
BEGIN
    SELECT coalesce(r.keep_days::float8, 'Infinity'), r.source,
           concat_ws(' ', r.kind, nullif(r.job_type, ''), nullif(r.state, '')), r.owner
      INTO days, source, name, owner
      FROM fencewatch.retention_rule r
     WHERE r.kind = replace(of_kind, 'deleted_', '') AND r.job_type = ANY (names) AND r.state IN (ended_as, '')
       AND NOT (as_stored AND r.is_upgraded AND r.source <> 'user'
                AND (is_new_datum OR r.job_type NOT IN (of_type, '')))
     ORDER BY r.source = 'default' OR as_stored AND r.source = 'earlier' AND r.job_type = '' AND r.state = '',
              r.job_type = '', r.state = '', r.keep_days DESC, r.job_type <> of_type
     LIMIT 1;
END $$;

-- Return the period that the rules of all kinds give together.
CREATE OR REPLACE FUNCTION fencewatch.combined_days(of_kind text, of_type text, of_state text, as_stored boolean)
RETURNS float8
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    own record := fencewatch.rule_for(of_kind, of_type, of_state, as_stored);
    work record;
    payload float8;   -- if a user chose it
    item float8;
BEGIN
    IF of_kind = 'work_table' AND fencewatch.archive_obstacles() <> '{}' THEN
        RETURN 'Infinity';
    ELSIF of_state = '' THEN
        RETURN coalesce(own.days, 'Infinity');
    END IF;
    work := fencewatch.rule_for('work', of_type, of_state, as_stored);
    SELECT r.days INTO payload FROM fencewatch.rule_for('payload', of_type, of_state, as_stored) r
     WHERE r.source <> 'default' AND NOT fencewatch.is_attached();
    item := greatest(coalesce(work.days, 'Infinity'), payload);
    RETURN CASE WHEN of_kind = 'work' THEN item
                WHEN of_kind = 'payload' THEN coalesce(payload, item)
                WHEN of_kind = 'deleted_history' AND (own.source <> 'default' OR work.source = 'default')
                THEN coalesce(own.days, 'Infinity')
                -- Any other item can still be replaced or reopened, and its history tells whether that is safe.
                WHEN of_state = 'succeeded' AND own.source = 'user' THEN own.days
                ELSE greatest(own.days, item) END;
END $$;

-- Return the period in force at a time from now on. No upgrade shortens it, and no change within the grace period.
CREATE OR REPLACE FUNCTION fencewatch.kept_days(of_kind text, of_type text, of_state text, at timestamptz)
RETURNS float8
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
BEGIN
    RETURN greatest(fencewatch.combined_days(of_kind, of_type, of_state, as_stored => false),
                    fencewatch.combined_days(of_kind, of_type, of_state, as_stored => true),
                    (SELECT max(f.days) FROM fencewatch.former_periods(of_kind, of_type, of_state, at) f));
END $$;

-- Return the shortened periods of a datum that are still in force at a time. A vanished row counts as unresolved.
CREATE OR REPLACE FUNCTION fencewatch.former_periods(of_kind text, of_type text, of_state text, at timestamptz)
RETURNS TABLE (days float8, is_chosen boolean, ends_at timestamptz)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT f.days, f.is_chosen, f.ends_at FROM fencewatch.former_period f
     WHERE f.kind = of_kind AND f.state = CASE of_state WHEN 'gone' THEN 'unknown' ELSE of_state END AND f.ends_at > at
       AND (f.job_type = of_type OR f.job_type = '' AND coalesce(of_type, '') <> ALL (f.other_than));
END;

-- Return for how long a user's rule asks to keep a datum now. Null: no user's rule applies.
CREATE OR REPLACE FUNCTION fencewatch.chosen_days(of_kind text, of_type text, of_state text) RETURNS float8
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT greatest((SELECT r.days FROM fencewatch.rule_for(of_kind, of_type, of_state) r WHERE r.source <> 'default'),
                    (SELECT max(f.days) FROM fencewatch.former_periods(of_kind, of_type, of_state, clock_timestamp()) f
                      WHERE f.is_chosen))
$$;

CREATE OR REPLACE FUNCTION fencewatch.days_before(at timestamptz, days float8) RETURNS timestamptz
LANGUAGE sql STABLE
RETURN CASE days WHEN 'Infinity' THEN '-infinity' ELSE at - days * interval '24 hours' END;

-- Return the time until which nothing is deleted, because a restore may have lost legal holds and longer rules.
CREATE OR REPLACE FUNCTION fencewatch.deletion_resumes_at() RETURNS timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT max(e.started_at) + fencewatch.grace_period() FROM fencewatch.epoch e WHERE e.kind = 'lossy'
$$;

CREATE OR REPLACE FUNCTION fencewatch.may_delete() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.suspension() IS NULL AND coalesce(fencewatch.deletion_resumes_at() < clock_timestamp(), true)
$$;

-- Return the retention cutoff for a datum: an older one may be deleted now. -infinity: none may. No hold covers
-- sessions and forms, and archiving deletes nothing, so these do not wait after a restore.
CREATE OR REPLACE FUNCTION fencewatch.kept_since(of_kind text, of_type text DEFAULT '', of_state text DEFAULT '')
RETURNS timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN of_kind IN ('session', 'form', 'work_table') OR fencewatch.may_delete()
                THEN fencewatch.days_before(clock, fencewatch.kept_days(of_kind, of_type, of_state, clock))
                ELSE '-infinity' END
      FROM clock_timestamp() clock
$$;

-- Return the kind whose period the history of a removed item has.
CREATE OR REPLACE FUNCTION fencewatch.history_kind() RETURNS text
LANGUAGE sql STABLE
RETURN CASE WHEN fencewatch.is_adopted() THEN 'deleted_history' ELSE 'history' END;

-- Return the last time at which data of these kinds became due all at once, because a grace period ended.
CREATE OR REPLACE FUNCTION fencewatch.grace_ended_at(of_kinds text[]) RETURNS timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT max(e.at)
      FROM (SELECT f.ends_at FROM fencewatch.former_period f WHERE f.kind = ANY (of_kinds)
             UNION ALL
            SELECT fencewatch.deletion_resumes_at()) e (at)
     WHERE e.at <= clock_timestamp()
$$;

-- Return each class of data that can have a period of its own. Job types are those that a rule, a former period or
-- `also` names, and '' for all others.
CREATE OR REPLACE FUNCTION fencewatch.data_classes(also text[]) RETURNS TABLE (kind text, job_type text, state text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off ROWS 50 AS $$
    WITH named (job_type) AS (
        SELECT DISTINCT unnest(fencewatch.names_of(n.name))
          FROM (SELECT r.job_type FROM fencewatch.retention_rule r
                 UNION
                SELECT unnest(f.job_type || f.other_than) FROM fencewatch.former_period f
                 WHERE f.ends_at > clock_timestamp()
                 UNION
                SELECT unnest(also)) n (name))
    SELECT c.*
      FROM (SELECT k, n.job_type, s
              FROM unnest(ARRAY['work', 'payload', 'history', fencewatch.history_kind()]) k, named n,
                   unnest('{succeeded,failed_terminal,unknown}'::text[]) s
             UNION
            SELECT k, n.job_type, '' FROM unnest('{message,conflict,outcome}'::text[]) k, named n
             UNION
            SELECT k, '', '' FROM unnest('{payload,work_table,reason,batch,report,session,form}'::text[]) k)
           c (kind, job_type, state)
     WHERE NOT (c.kind IN ('payload', 'work_table', 'message', 'conflict', 'outcome') AND fencewatch.is_attached())
$$;

-- Return the period of each class of data, and the rule of its own kind. `days` has the period now, and then that from
-- each of the times in `changes_at`. The dashboard gets only the job types that its user sees.
CREATE OR REPLACE FUNCTION fencewatch.periods(also text[])
RETURNS TABLE (kind text, job_type text, state text, days float8[], changes_at timestamptz[], rule text,
               rule_days float8, source text, owner text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT c.*,
           ARRAY(SELECT fencewatch.kept_days(c.kind, c.job_type, c.state, at)
                   FROM unnest(clock || t.times) at ORDER BY at),
           t.times, r.name, r.days, r.source, r.owner
      FROM clock_timestamp() clock, fencewatch.data_classes(also) c, fencewatch.rule_for(c.kind, c.job_type, c.state) r,
           LATERAL (SELECT ARRAY(SELECT f.ends_at FROM fencewatch.former_periods(c.kind, c.job_type, c.state, clock) f
                                  ORDER BY 1)) t (times)
     WHERE session_user <> 'fencewatch_web' OR c.job_type = ''
        OR (c.job_type = ANY ((SELECT fencewatch.visible_names('job_type'))::text[])) IS NOT FALSE
$$;

GRANT EXECUTE ON FUNCTION
    fencewatch.kept_since, fencewatch.kept_days, fencewatch.days_before, fencewatch.may_delete, fencewatch.history_kind,
    fencewatch.grace_ended_at
    TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.periods, fencewatch.deletion_resumes_at TO fencewatch_web;

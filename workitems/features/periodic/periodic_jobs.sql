-- Periodic jobs (docs/guides/periodic-jobs.md). Each worker computes the scheduled times of its job types, and enqueues
-- them with the time as the key (periodic_jobs.py). The key alone prevents a second item, so there is no leader, and no
-- lock outlasts a statement. The table periodic_job says which schedule was in force when, how far its times have been
-- enqueued or reported as skipped, and what the dashboard shows.

-- Keep a row for each job type with a schedule. A new or changed schedule starts now, so that it does not run the past.
-- The last 100 that were replaced stay in `earlier`, from which workers learn the times that are still owed
-- (features/periodic/schedule_history.py). Any change closes the times that were enqueued or reported, which a tenant
-- that is newly named would otherwise get.
CREATE OR REPLACE FUNCTION fencewatch.follow_schedule() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NEW.schedule IS NULL OR NEW.retired_at IS NOT NULL THEN
        DELETE FROM fencewatch.periodic_job p WHERE p.job_type = NEW.name;
        RETURN NULL;
    END IF;
    IF NEW.schedule IS DISTINCT FROM OLD.schedule OR OLD.retired_at IS NOT NULL THEN
        INSERT INTO fencewatch.periodic_job AS p (job_type, since, timeline)
        VALUES (NEW.name, clock_timestamp(), fencewatch.timeline())
        ON CONFLICT (job_type) DO UPDATE
           SET since = excluded.since, problem = NULL,
               earlier = jsonb_path_query_array(
                   coalesce(p.earlier, '[]') || (OLD.schedule - 'tenants' || jsonb_build_object('since', p.since)),
                   '$[last - 99 to last]');
    END IF;
    IF NEW.fingerprint <> OLD.fingerprint THEN
        UPDATE fencewatch.periodic_job p
           SET closed_until = greatest(p.last_at, (SELECT max(h.value::timestamptz) FROM jsonb_each_text(p.handled) h))
         WHERE p.job_type = NEW.name;
    END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER follow_schedule AFTER INSERT OR UPDATE OF schedule, fingerprint, retired_at ON job_type FOR EACH ROW
    EXECUTE FUNCTION fencewatch.follow_schedule();

-- Return each periodic job type's schedule and progress. The names of a renamed job share their progress.
CREATE OR REPLACE FUNCTION fencewatch.periodic_jobs()
RETURNS TABLE (job_type text, job text, schedule jsonb, since timestamptz, timeline_since timestamptz,
               last_at timestamptz, problem text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.name, coalesce(t.renamed_to, t.name), t.schedule,
           greatest(min(p.since) OVER names, max(p.closed_until) OVER names), max(p.timeline_since) OVER names,
           max(p.last_at) OVER names, p.problem
      FROM fencewatch.periodic_job p
      JOIN fencewatch.job_type t ON t.name = p.job_type
    WINDOW names AS (PARTITION BY coalesce(t.renamed_to, t.name))
$$;

-- Return each periodic job type's schedules with their starts, oldest first, and the times that it last skipped. The
-- names of a renamed job share both.
CREATE OR REPLACE FUNCTION fencewatch.schedule_histories()
RETURNS TABLE (job_type text, changes jsonb, closed_until timestamptz, skipped jsonb)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH named AS NOT MATERIALIZED (
        SELECT t.name, coalesce(t.renamed_to, t.name) AS job, p.closed_until, p.skipped,
               coalesce(p.earlier, '[]') || (t.schedule - 'tenants' || jsonb_build_object('since', p.since)) AS changes
          FROM fencewatch.periodic_job p
          JOIN fencewatch.job_type t ON t.name = p.job_type)
    SELECT n.name,
           (SELECT jsonb_agg(c.value ORDER BY (c.value ->> 'since')::timestamptz)
              FROM named o, jsonb_array_elements(o.changes) c
             WHERE o.job = n.job),
           (SELECT max(o.closed_until) FROM named o WHERE o.job = n.job),
           (SELECT o.skipped FROM named o
             WHERE o.job = n.job AND o.skipped IS NOT NULL
             ORDER BY o.skipped -> -1 ->> 'last' DESC
             LIMIT 1)
      FROM named n
$$;

-- Return whether a worker with these fingerprints may enqueue a job type's times: it has the definition in force, and
-- nothing holds the job type.
CREATE OR REPLACE FUNCTION fencewatch.may_schedule(of_type text, fingerprints text[]) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.job_type t
                    WHERE t.name = of_type AND t.fingerprint = ANY (fingerprints)
                      AND t.name <> ALL (fencewatch.held_types()))
$$;

-- Return the tenants of all shards that periodic jobs can run for. `named`: only these.
CREATE OR REPLACE FUNCTION fencewatch.periodic_tenants(named text[])
RETURNS TABLE (tenant_id text, lives_in text, moves int, created_at timestamptz)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT t.tenant_id, t.lives_in, t.moves, t.created_at FROM fencewatch.tenant t
     WHERE t.erased_since IS NULL AND NOT starts_with(t.tenant_id, 'fencewatch-drill-')
       AND (named IS NULL OR t.tenant_id = ANY (named));
END;

-- Return the database's time, and the progress of a schedule. `since` is null if this worker may not enqueue now.
-- Record a change of the timeline, and a problem with the tenants: `tenant_needed` if the job names none although there
-- is not exactly one, or `unknown_tenant`.
CREATE OR REPLACE FUNCTION fencewatch.poll_schedule(
    of_type text, fingerprints text[], named text[], OUT clock timestamptz, OUT since timestamptz,
    OUT timeline_since timestamptz, OUT last_at timestamptz, OUT problem text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
    known record;
BEGIN
    SELECT * INTO known FROM fencewatch.periodic_jobs() j WHERE j.job_type = of_type;
    IF FOUND THEN
        UPDATE fencewatch.periodic_job p SET timeline = fencewatch.timeline(), timeline_since = clock_timestamp()
         WHERE p.timeline <> fencewatch.timeline();
    END IF;
    IF known.job_type IS NOT NULL AND fencewatch.may_schedule(of_type, fingerprints) THEN
        problem := CASE known.schedule ->> 'tenants'
            WHEN 'one' THEN (SELECT 'tenant_needed' FROM (SELECT FROM fencewatch.periodic_tenants(NULL) LIMIT 2) t
                             HAVING count(*) <> 1)
            WHEN 'named' THEN (SELECT 'unknown_tenant' FROM fencewatch.periodic_tenants(named)
                               HAVING count(*) < cardinality(named)) END;
        IF problem IS DISTINCT FROM known.problem THEN
            UPDATE fencewatch.periodic_job p SET problem = poll_schedule.problem WHERE p.job_type = of_type;
        END IF;
        SELECT j.since, j.timeline_since, j.last_at INTO since, timeline_since, last_at
          FROM fencewatch.periodic_jobs() j
         WHERE j.job_type = of_type;
    END IF;
    clock := clock_timestamp();
END $$;

-- Return the tenants that still lack a scheduled time, whose key is `key`: those that existed at that time, live on
-- this shard, and are in the worker's scope. `only_moved`: only tenants that have come from another shard. Null: this
-- worker may not enqueue that time.
CREATE OR REPLACE FUNCTION fencewatch.unscheduled_tenants(
    of_type text, fingerprints text[], named text[], at timestamptz, key text, only_moved boolean) RETURNS text[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan
SET jit = off AS $$
DECLARE
    names CONSTANT text[] := fencewatch.names_of(of_type);
    scope CONSTANT text[] := fencewatch.worker_tenants();
BEGIN
    IF at > clock_timestamp() OR NOT fencewatch.may_schedule(of_type, fingerprints) THEN
        RETURN NULL;
    END IF;
    RETURN ARRAY(SELECT t.tenant_id
                   FROM fencewatch.periodic_tenants(named) t
                  WHERE CASE WHEN t.lives_in IS NULL AND t.created_at <= at AND (t.moves > 0 OR NOT only_moved)
                                  AND (scope IS NULL OR t.tenant_id = ANY (scope))
                             THEN NOT EXISTS (SELECT FROM unnest(names) AS n (name),
                                                          fencewatch.known_operation(t.tenant_id, n.name || '/' || key))
                        END);
END $$;

-- Record that a worker has enqueued a scheduled time for its tenants.
CREATE OR REPLACE FUNCTION fencewatch.note_scheduled(of_type text, at timestamptz) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
    UPDATE fencewatch.periodic_job p SET last_at = at
     WHERE p.job_type = of_type AND at <= clock_timestamp() AND at > coalesce(p.last_at, '-infinity')
$$;

-- Return this worker's key in `periodic_job.handled`. Workers that are limited to some tenants have their own progress,
-- because they may be down while others run.
CREATE OR REPLACE FUNCTION fencewatch.schedule_scope() RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN fencewatch.worker_tenants() IS NULL THEN '' ELSE session_user::text END
$$;

-- Return a job type's schedules, and the last time that workers of this scope have enqueued or reported as skipped. A
-- scope that is new starts at the last time that any worker has enqueued.
CREATE OR REPLACE FUNCTION fencewatch.schedule_progress(
    of_type text, OUT changes jsonb, OUT closed_until timestamptz, OUT handled_until timestamptz)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
    scope CONSTANT text := fencewatch.schedule_scope();
BEGIN
    SELECT h.changes, h.closed_until INTO changes, closed_until
      FROM fencewatch.schedule_histories() h
     WHERE h.job_type = of_type;
    SELECT CASE WHEN bool_or(p.handled ? scope) THEN max((p.handled ->> scope)::timestamptz) ELSE max(p.last_at) END
      INTO handled_until
      FROM fencewatch.periodic_job p
     WHERE p.job_type = of_type OR p.job_type IN (SELECT o.name FROM fencewatch.namesakes(of_type) o);
    UPDATE fencewatch.periodic_job p SET handled = coalesce(p.handled, '{}') || jsonb_build_object(scope, handled_until)
     WHERE p.job_type = of_type AND NOT coalesce(p.handled ? scope, false);
END $$;

-- Record that the times after `seen` and up to `until` are enqueued, except for `skips` (null: none). False: another
-- worker of this scope has recorded some of them first, or this one may no longer enqueue.
CREATE OR REPLACE FUNCTION fencewatch.note_handled(
    of_type text, fingerprints text[], seen timestamptz, until timestamptz, skips jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '1s' AS $$
DECLARE
    scope CONSTANT text := fencewatch.schedule_scope();
BEGIN
    UPDATE fencewatch.periodic_job p
       SET handled = p.handled || jsonb_build_object(scope, until), skipped = coalesce(skips, p.skipped)
     WHERE p.job_type = of_type AND until > coalesce(seen, '-infinity') AND until <= clock_timestamp()
       AND coalesce((p.handled ->> scope)::timestamptz, '-infinity') <= coalesce(seen, '-infinity')
       AND fencewatch.may_schedule(of_type, fingerprints);
    RETURN FOUND;
END $$;

ALTER TABLE periodic_job ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON periodic_job TO fencewatch_owner USING (true) WITH CHECK (true);
ALTER TABLE job_type ENABLE ALWAYS TRIGGER follow_schedule;
GRANT EXECUTE ON FUNCTION fencewatch.poll_schedule, fencewatch.unscheduled_tenants, fencewatch.note_scheduled,
    fencewatch.schedule_progress, fencewatch.note_handled TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.schedule_histories TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.periodic_jobs TO fencewatch_web, fencewatch_keeper;

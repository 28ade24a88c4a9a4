-- Job types across deploys of the application (docs/guides/deploys.md). While two releases run, job_type holds the
-- newest definition that a running worker has. A renamed job has a row for each name, linked by `renamed_to`.

-- Return the fingerprint of the code's own definition in force, even while its Celery task runs instead.
CREATE OR REPLACE FUNCTION fencewatch.version_in_force(of_type text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(r.new_definition ->> 'fingerprint', t.fingerprint)
      FROM fencewatch.job_type t
      LEFT JOIN fencewatch.replaced_task r ON r.job_type = t.name
     WHERE t.name = of_type
$$;

-- Return the job types of each worker that has not exited, and has missed at most three reports.
CREATE OR REPLACE FUNCTION fencewatch.code_of_workers() RETURNS SETOF jsonb
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT p.job_types FROM fencewatch.worker_presence p
     WHERE p.slots > 0 AND p.seen_at > clock_timestamp() - interval '20 seconds'
$$;

-- Return whether a version must leave the one in force alone, because that one is newer and a worker runs it. A version
-- that was synced within `starting` may have a worker that has not reported yet.
CREATE OR REPLACE FUNCTION fencewatch.is_outdated(v fencewatch.job_type_version, starting interval) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.job_type_version n
                    WHERE n.job_type = v.job_type
                      AND n.fingerprint = fencewatch.version_in_force(v.job_type)
                      AND n.first_at > v.first_at
                      AND (n.synced_at > clock_timestamp() - starting
                           OR EXISTS (SELECT FROM fencewatch.code_of_workers() c
                                       WHERE c -> n.job_type ? n.fingerprint)))
$$;

-- Register a definition from code, and return `applied`, `outdated` (see is_outdated; only `by_worker`) or `refused`
-- (see put_job_type). `names` are all names of the job. Without `differs`, the caller saw the same definition in force.
--
-- A sync that is not `by_worker` is final: no other version returns until one of its workers starts.
CREATE OR REPLACE FUNCTION fencewatch.register_job_type(
    new_definition jsonb, new_former jsonb, names text[], differs boolean, by_worker boolean)
RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_type CONSTANT text := new_definition ->> 'name';
    of_fingerprint CONSTANT text := new_definition ->> 'fingerprint';
    in_force CONSTANT text := fencewatch.version_in_force(of_type);
    runs_as_task boolean;
    ours fencewatch.job_type_version;
BEGIN
    -- A new name starts on the side of the cut-over on which the job's other names are.
    SELECT bool_or(t.target = 'F') INTO runs_as_task
      FROM fencewatch.job_type t
     WHERE t.name = ANY (CASE WHEN in_force IS NULL THEN names ELSE ARRAY[of_type] END);
    IF runs_as_task AND new_former IS NULL THEN
        RETURN 'refused';
    ELSIF in_force IS NULL AND NOT runs_as_task THEN
        PERFORM fencewatch.put_job_type(new_definition);
    END IF;
    IF of_type NOT LIKE '% (drill)' THEN
        differs := differs OR in_force <> of_fingerprint
                   OR NOT EXISTS (SELECT FROM fencewatch.job_type t
                                   WHERE t.name = of_type
                                     AND t.module IS NOT DISTINCT FROM new_definition ->> 'module');
        INSERT INTO fencewatch.job_type_version AS v (job_type, fingerprint, definition, former)
        VALUES (of_type, of_fingerprint, new_definition, new_former)
        ON CONFLICT (job_type, fingerprint) DO UPDATE
           SET definition = excluded.definition, former = excluded.former, synced_at = excluded.synced_at,
               may_return = true, first_at = CASE WHEN by_worker THEN v.first_at ELSE excluded.first_at END
        RETURNING * INTO ours;
        IF by_worker AND fencewatch.is_outdated(ours, '0') THEN
            RETURN 'outdated';
        END IF;
        -- Workers that are still running take over again by themselves only if just the arguments have changed. Any
        -- other change may be a new rule, or a new system, that a crash of the new workers must not undo.
        UPDATE fencewatch.job_type_version v SET may_return = false
         WHERE v.job_type = of_type AND v.may_return AND v.first_at < ours.first_at
           AND (NOT by_worker
                OR in_force <> of_fingerprint
                   AND (v.definition -> 'schemas' = new_definition -> 'schemas'
                        OR v.definition - '{schemas,fingerprint,module}'::text[]
                           <> new_definition - '{schemas,fingerprint,module}'::text[]));
        DELETE FROM fencewatch.job_type_version v
         WHERE v.job_type = of_type
           AND v.fingerprint IN (SELECT o.fingerprint FROM fencewatch.job_type_version o
                                  WHERE o.job_type = of_type
                                  ORDER BY o.synced_at DESC
                                 OFFSET 10);
    END IF;
    IF differs THEN
        PERFORM fencewatch.put_job_type(new_definition, new_former);
    END IF;
    PERFORM fencewatch.mark_retired(of_type, false);
    RETURN 'applied';
END $$;

-- Return the versions that a worker with these job types should bring into force.
CREATE OR REPLACE FUNCTION fencewatch.versions_due(with_types jsonb) RETURNS SETOF fencewatch.job_type_version
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT v.*
      FROM fencewatch.job_type_version v
      JOIN fencewatch.job_type t ON t.name = v.job_type
     WHERE CASE WHEN v.may_return AND v.fingerprint <> t.fingerprint AND with_types -> v.job_type ? v.fingerprint
                THEN v.fingerprint <> fencewatch.version_in_force(v.job_type)
                     AND (t.target <> 'F' OR v.former IS NOT NULL)
                     AND NOT fencewatch.is_outdated(v, '20 seconds') END
$$;

-- After a worker's report, bring its versions into force if it is their turn, and end the retirement of its job types.
-- Workers have no right to write definitions, and this only chooses among those that the owner role has synced.
CREATE OR REPLACE FUNCTION fencewatch.follow_worker(with_types jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '200ms' AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.versions_due(with_types))
       AND NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.retired_at IS NOT NULL AND with_types ? t.name)
       OR EXISTS (SELECT FROM fencewatch.parcel_key, fencewatch.this_database d WHERE d.name <> 'main')
       OR fencewatch.suspension() IS NOT NULL THEN
        RETURN;
    END IF;
    BEGIN
        PERFORM fencewatch.lock_job_types(),
                set_config('fencewatch.reason', 'a worker with this code is running', true);
        PERFORM fencewatch.put_job_type(v.definition, v.former) FROM fencewatch.versions_due(with_types) v;
        PERFORM fencewatch.mark_retired(t.name, false)
           FROM fencewatch.job_type t
          WHERE t.retired_at IS NOT NULL AND with_types ? t.name;
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
        NULL;   -- the next report tries again
    END;
END $$;

-- End the backoff of items that wait for another release (worker/other_release.py), when the schemas have changed. It
-- lasts five minutes at most, which bounds the part of the queue that is read. Items beyond the limit wait it out.
CREATE OR REPLACE FUNCTION fencewatch.end_wait_for_release() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock CONSTANT timestamptz := clock_timestamp();
BEGIN
    UPDATE fencewatch.work_item w SET available_at = clock
     WHERE w.ctid = ANY (ARRAY(SELECT q.ctid FROM fencewatch.work_item q
                                WHERE q.state = 'queued'
                                  AND q.job_type = NEW.name
                                  AND q.available_at > clock
                                  AND q.available_at <= clock + interval '5 minutes'
                                  AND q.outcome_code = 'away:release'
                                  AND q.tenant_digest <> ALL ((SELECT fencewatch.resting_tenants())::bytea[])
                                ORDER BY q.available_at
                                LIMIT 2000
                                  FOR UPDATE SKIP LOCKED));
    RETURN NULL;
END $$;
CREATE TRIGGER end_wait_for_release AFTER UPDATE OF schemas ON job_type FOR EACH ROW WHEN (OLD.schemas <> NEW.schemas)
    EXECUTE FUNCTION fencewatch.end_wait_for_release();

-- Former names.

-- Return the other names of a renamed job.
CREATE OR REPLACE FUNCTION fencewatch.namesakes(of_type text) RETURNS SETOF fencewatch.job_type
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT o.*
      FROM fencewatch.job_type t
      JOIN fencewatch.job_type o ON coalesce(o.renamed_to, o.name) = coalesce(t.renamed_to, t.name)
     WHERE t.name = of_type AND o.name <> of_type
$$;

-- Set the former names of a job type, and return those that are new.
CREATE OR REPLACE FUNCTION fencewatch.mark_renamed(of_type text, former_names text[]) RETURNS text[]
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH changed AS (
        UPDATE fencewatch.job_type t
           SET renamed_to = CASE WHEN t.name = ANY (former_names) THEN of_type END
         WHERE CASE WHEN t.name = ANY (former_names) THEN t.renamed_to IS DISTINCT FROM of_type
                    WHEN t.name = of_type THEN t.renamed_to IS NOT NULL AND former_names <> '{}'
                    ELSE t.renamed_to = of_type END
        RETURNING t.name, t.renamed_to)
    SELECT ARRAY(SELECT c.name FROM changed c WHERE c.renamed_to IS NOT NULL)
$$;

-- Link a job type to its former names. From a new one it takes over what operators have decided: the hold, and the
-- form of idempotency keys.
CREATE OR REPLACE FUNCTION fencewatch.link_former_names(of_type text, former_names text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    linked text[];
BEGIN
    IF fencewatch.version_in_force(of_type) IS NULL THEN   -- it was refused
        RETURN;
    END IF;
    linked := fencewatch.mark_renamed(of_type, former_names);
    IF linked = '{}' THEN
        RETURN;
    END IF;
    PERFORM fencewatch.copy_hold(h.name)
       FROM (SELECT t.name FROM fencewatch.job_type t
              WHERE t.name = ANY (of_type || former_names) AND fencewatch.is_held_by_people(t)
              ORDER BY t.held_until DESC
              LIMIT 1) h;
    PERFORM fencewatch.use_uuid_keys(of_type) FROM fencewatch.key_namespace n WHERE n.for_types && linked;
END $$;

-- Give a job type's hold, or the end of it, to the job's other names. A hold by a failed check is not ended.
CREATE OR REPLACE FUNCTION fencewatch.copy_hold(of_type text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.job_type o SET (held_until, held_reason, held_by) = (t.held_until, t.held_reason, t.held_by)
      FROM fencewatch.job_type t
     WHERE t.name = of_type
       AND o.name IN (SELECT n.name FROM fencewatch.namesakes(of_type) n)
       AND o.held_until IS DISTINCT FROM t.held_until
       AND (t.held_until IS NOT NULL OR fencewatch.is_held_by_people(o));
END $$;

-- Keep a user's hold the same for all names of a job. A sync between shards brings the hold of each name itself.
CREATE OR REPLACE FUNCTION fencewatch.hold_namesakes() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF (fencewatch.is_held_by_people(NEW) OR NEW.held_until IS NULL AND fencewatch.is_held_by_people(OLD))
       AND NOT EXISTS (SELECT FROM fencewatch.parcel_key k WHERE k.is_taking) THEN
        PERFORM fencewatch.copy_hold(NEW.name);
    END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER hold_namesakes AFTER UPDATE OF held_until ON job_type FOR EACH ROW
    EXECUTE FUNCTION fencewatch.hold_namesakes();

-- Job types without code.

-- Return whether a job type has items that wait for its code. Unknown items do not: operators can decide about them.
CREATE OR REPLACE FUNCTION fencewatch.has_waiting_items(of_type text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.work_item w WHERE w.state = 'queued' AND w.job_type = of_type)
        OR EXISTS (SELECT FROM fencewatch.work_item w
                    WHERE w.state = 'claimed' AND w.attempts > 0 AND w.job_type = of_type)
        OR EXISTS (SELECT FROM fencewatch.work_item w
                    WHERE w.state = 'quarantined' AND NOT w.closed AND w.attempts >= 0 AND w.job_type = of_type);
END $$;

-- Return whether a job type ever had an item. Not every table has an index by job type, so the keeper's counters
-- answer for the past, and a sample for what it has not counted yet.
CREATE OR REPLACE FUNCTION fencewatch.was_used(of_type text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.event_total e WHERE e.job_type = of_type)
        OR EXISTS (SELECT FROM fencewatch.work_item w
                    WHERE w.state IN ('unknown', 'failed_terminal') AND NOT w.closed AND w.attempts >= 0
                      AND w.job_type = of_type)
        OR EXISTS (SELECT FROM fencewatch.archived_item a WHERE a.job_type = of_type)
        OR EXISTS (SELECT FROM fencewatch.tombstone b WHERE b.job_type = of_type AND b.has_history AND NOT b.item_stays)
        OR of_type IN (SELECT w.job_type FROM fencewatch.work_item w
                        WHERE w.state = 'succeeded' ORDER BY w.updated_at DESC LIMIT 10000);
END $$;

-- Return the job types that have items or remembered keys, but are not among the caller's `known` ones. A retired or
-- unregistered one counts only while items wait. `is_run`: a running worker has it. `is_run_apart`: that worker has
-- none of `known`. The result says nothing about a tenant or an item, so the application's role may ask.
CREATE OR REPLACE FUNCTION fencewatch.job_types_without_code(known text[])
RETURNS TABLE (name text, module text, has_waiting boolean, is_run boolean, is_run_apart boolean)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH others AS MATERIALIZED (
        SELECT t.name, t.module, t.retired_at IS NULL AS keys_count
          FROM fencewatch.job_type t
         WHERE t.name <> ALL (known) AND NOT t.foreign_claims
           -- The caller is the old release of a rename, and the new one runs.
           AND NOT (EXISTS (SELECT FROM fencewatch.job_type f WHERE f.renamed_to = t.name AND f.name = ANY (known))
                    AND EXISTS (SELECT FROM fencewatch.code_of_workers() c WHERE c ? t.name))
         UNION ALL
        SELECT h.kind, NULL, false
          FROM fencewatch.queue_heads() h
         WHERE h.kind <> ALL (known) AND NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = h.kind))
    SELECT o.name, o.module, w.has_waiting,
           EXISTS (SELECT FROM fencewatch.code_of_workers() c WHERE c ? o.name),
           EXISTS (SELECT FROM fencewatch.code_of_workers() c WHERE c ? o.name AND NOT c ?| known)
      FROM others o
     CROSS JOIN LATERAL fencewatch.has_waiting_items(o.name) AS w (has_waiting)
     WHERE o.name NOT LIKE '% (drill)'
       AND CASE WHEN w.has_waiting THEN true WHEN o.keys_count THEN fencewatch.was_used(o.name) END
     ORDER BY o.name
$$;

-- Retire a job type, or end its retirement. Return whether that changed anything. The row stays, and so do its items
-- and tombstones.
CREATE OR REPLACE FUNCTION fencewatch.mark_retired(of_type text, is_retired boolean) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.job_type t SET retired_at = CASE WHEN is_retired THEN clock_timestamp() END
     WHERE t.name = of_type AND (t.retired_at IS NOT NULL) <> is_retired;
    RETURN FOUND;
END $$;

-- Return a job type's open items on this shard, each with the action that retirement takes. Null: it takes none.
CREATE OR REPLACE FUNCTION fencewatch.open_items(of_type text)
RETURNS TABLE (op_digest bytea, state text, fence bigint, verb text)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT w.op_digest, w.state, w.fence, CASE WHEN w.start_when_approved IS NULL THEN 'abandon' ELSE 'reject' END
      FROM fencewatch.work_item w
     WHERE w.state = 'queued' AND w.job_type = of_type
     UNION ALL
    SELECT w.op_digest, w.state, w.fence, CASE WHEN w.lease_expires_at < (SELECT clock_timestamp()) THEN 'revoke' END
      FROM fencewatch.work_item w
     WHERE w.state = 'claimed' AND w.attempts > 0 AND w.job_type = of_type
     UNION ALL
    SELECT w.op_digest, w.state, w.fence, CASE w.state WHEN 'quarantined' THEN 'reject' END
      FROM fencewatch.work_item w
     WHERE w.state IN ('quarantined', 'unknown') AND NOT w.closed AND w.attempts >= 0 AND w.job_type = of_type;
END;

ALTER TABLE job_type_version ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON job_type_version TO fencewatch_owner USING (true) WITH CHECK (true);
ALTER TABLE job_type ENABLE ALWAYS TRIGGER end_wait_for_release, ENABLE ALWAYS TRIGGER hold_namesakes;
GRANT EXECUTE ON FUNCTION fencewatch.job_types_without_code TO fencewatch_producer, fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.namesakes TO fencewatch_actions;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.mark_renamed OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.mark_retired OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.copy_hold OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.mark_renamed, fencewatch.mark_retired, fencewatch.copy_hold TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

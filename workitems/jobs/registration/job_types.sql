-- The only functions that write the table job_type: a job type's definition, and its pause. A trigger audits them.

-- Put an effect stamp on all claims of a job type, before it leaves type D or moves to another system. A type D handler
-- may act without a stamp, and afterwards nothing would show that the claim was type D. SECURITY DEFINER, because the
-- role that changes job types sees no items.
CREATE OR REPLACE FUNCTION fencewatch.stamp_claims(of_type text, of_system text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.work_item w
       SET effect_fence = w.fence, effect_at = clock_timestamp(), effect_system = of_system, waiting_in_worker = false
     WHERE w.job_type = of_type
       AND w.state = 'claimed'
       AND w.attempts > 0
       AND w.effect_fence IS DISTINCT FROM w.fence
$$;

-- Write a job type's active definition. The keys are columns of job_type; a missing key keeps its value or default. An
-- existing hold is kept.
CREATE OR REPLACE FUNCTION fencewatch.write_job_type(definition jsonb) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    defaults CONSTANT jsonb := '{
        "auto_redrives": 0, "backoff_seconds": 5, "answer_valid_seconds": 300, "settle_seconds": 60, "system": "",
        "no_reconciler_because": "", "foreign_claims": false, "reasons": [], "second_person": [],
        "approve_first_run": false, "publish_outcomes": false, "runbook": "", "key_scope": "", "key_mismatch": "",
        "key_source": "", "key_verified_by": "", "held_reason": "", "schemas": {}}';
    left_alone CONSTANT text[] := '{held_until,held_reason,held_by,moved_at}';
    former fencewatch.job_type;
    new_row fencewatch.job_type;
    unknown_key text;
BEGIN
    SELECT k INTO unknown_key
      FROM jsonb_object_keys(definition) k
     WHERE k = ANY (left_alone)
        OR NOT EXISTS (SELECT FROM pg_attribute a
                        WHERE a.attrelid = 'fencewatch.job_type'::regclass AND a.attname = k AND a.attnum > 0)
     LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'a definition names columns of job_type, and no hold: %', unknown_key USING ERRCODE = 'FW002';
    END IF;
    SELECT * INTO former FROM fencewatch.job_type t WHERE t.name = definition ->> 'name';
    new_row := jsonb_populate_record(former, CASE WHEN FOUND THEN definition ELSE defaults || definition END);
    IF former.declared_at IS NOT NULL AND definition ? 'fingerprint' AND NOT definition ? 'declared_at' THEN
        RAISE EXCEPTION 'a file has declared the job type % for foreign workers: choose another name', former.name
            USING ERRCODE = 'FW002';
    END IF;
    IF definition ? 'fingerprint' THEN   -- a whole definition, also of a release that lacks these options
        new_row := jsonb_populate_record(
            new_row, '{"limits": null, "priority": null, "schedule": null, "redrive_failed": null}' || definition);
    END IF;
    new_row.system := coalesce(nullif(definition ->> 'system', ''), new_row.target);
    IF new_row.system <> former.system THEN
        new_row.moved_at := clock_timestamp();
        IF former.target = 'D' AND NOT fencewatch.is_foreign(former.name) THEN
            PERFORM fencewatch.stamp_claims(former.name, former.system);
        END IF;
    END IF;
    INSERT INTO fencewatch.job_type_presence (job_type)
    VALUES (new_row.name)
    ON CONFLICT (job_type) DO UPDATE SET seen_at = clock_timestamp();
    INSERT INTO fencewatch.job_type AS t SELECT (new_row).*
    ON CONFLICT (name) DO UPDATE
       SET (target, side_effect, owner, producer_team, system_owner, system, lease_seconds, progress_seconds,
            max_attempts, attempts_ceiling, auto_redrives, backoff_seconds, answer_valid_seconds, settle_seconds,
            reconciles, no_reconciler_because, foreign_claims, reasons, second_person, approve_first_run,
            hold_twins_seconds, publish_outcomes, runbook, key_window_seconds, key_scope, key_mismatch, key_source,
            key_verified_on, key_verified_by, key_expires_on, schemas, fingerprint, moved_at, drops_repeats,
            declared_at, operation_prefix, payload_ref_prefix, reads_payloads, module, renamed_to, retired_at,
            recent_sign_in_seconds, limits, priority, schedule, redrive_failed, file_sets_rule)
         = (excluded.target, excluded.side_effect, excluded.owner, excluded.producer_team, excluded.system_owner,
            excluded.system, excluded.lease_seconds, excluded.progress_seconds, excluded.max_attempts,
            excluded.attempts_ceiling, excluded.auto_redrives, excluded.backoff_seconds, excluded.answer_valid_seconds,
            excluded.settle_seconds, excluded.reconciles, excluded.no_reconciler_because, excluded.foreign_claims,
            excluded.reasons, excluded.second_person, excluded.approve_first_run,
            excluded.hold_twins_seconds, excluded.publish_outcomes, excluded.runbook,
            excluded.key_window_seconds, excluded.key_scope, excluded.key_mismatch,
            excluded.key_source, excluded.key_verified_on, excluded.key_verified_by, excluded.key_expires_on,
            excluded.schemas, excluded.fingerprint, excluded.moved_at, excluded.drops_repeats, excluded.declared_at,
            excluded.operation_prefix, excluded.payload_ref_prefix, excluded.reads_payloads, excluded.module,
            excluded.renamed_to, excluded.retired_at, excluded.recent_sign_in_seconds, excluded.limits,
            excluded.priority, excluded.schedule, excluded.redrive_failed, excluded.file_sets_rule)
     WHERE to_jsonb(t) - left_alone <> to_jsonb(excluded) - left_alone;
    RETURN FOUND;
END $$;

-- Register a job type's definition from code. One that replaces a Celery task (cut_over.sql) has a second definition,
-- `former`. Only users switch between the two, so this updates the active one. If that is `former` and the code no
-- longer has it, nothing changes and the result is null.
CREATE OR REPLACE FUNCTION fencewatch.put_job_type(definition jsonb, former jsonb DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_type CONSTANT text := definition ->> 'name';
    is_former boolean;
    is_changed boolean;
BEGIN
    -- The lock keeps people from switching meanwhile.
    SELECT t.target = 'F' INTO is_former FROM fencewatch.job_type t WHERE t.name = of_type FOR NO KEY UPDATE;
    is_former := coalesce(is_former, former IS NOT NULL);   -- what is new starts as the Celery task that it was
    IF is_former AND former IS NULL THEN
        RETURN NULL;
    END IF;
    is_changed := fencewatch.write_job_type(CASE WHEN is_former THEN former ELSE definition END);
    IF former IS NULL THEN
        DELETE FROM fencewatch.replaced_task r WHERE r.job_type = of_type;
        RETURN is_changed;
    END IF;
    INSERT INTO fencewatch.replaced_task AS r (job_type, task, old_definition, new_definition)
    VALUES (of_type, substr(former ->> 'system', 10), former, definition)
    ON CONFLICT (job_type) DO UPDATE
       SET task = excluded.task, old_definition = excluded.old_definition, new_definition = excluded.new_definition
     WHERE (r.old_definition, r.new_definition) <> (excluded.old_definition, excluded.new_definition);
    RETURN is_changed OR FOUND;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.put_foreign_type(definition jsonb) RETURNS boolean
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.put_job_type(definition || jsonb_build_object(
        'declared_at', clock_timestamp(), 'foreign_claims', true, 'auto_redrives', 0,
        'max_attempts', least(5, (definition ->> 'attempts_ceiling')::int),
        'no_reconciler_because', CASE WHEN (definition -> 'reconciles')::boolean THEN ''
                                      ELSE 'the file of job types declares no look-up' END))
$$;

-- Stop new claims of a job type until the given time. Existing claims keep running.
CREATE OR REPLACE FUNCTION fencewatch.hold_job_type(of_name text, until timestamptz, because text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.job_type t SET held_until = until, held_reason = because, held_by = NULL WHERE t.name = of_name;
    RETURN CASE WHEN FOUND THEN true END;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.release_hold(of_name text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.job_type t
       SET held_until = NULL, held_reason = '', held_by = NULL
     WHERE t.name = of_name AND t.held_until IS NOT NULL;
    IF FOUND THEN
        RETURN true;
    END IF;
    RETURN CASE WHEN EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = of_name) THEN false END;
END $$;

-- Return true if a user has this job type on hold. A hold by a failed check is not synced: each shard runs its own
-- checks.
CREATE OR REPLACE FUNCTION fencewatch.is_held_by_people(t fencewatch.job_type) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(t.held_until > clock_timestamp(), false)
           AND (t.held_by IS NOT NULL OR NOT starts_with(t.held_reason, 'A check failed: '))
           AND t.name NOT LIKE '% (drill)'
$$;

-- Lock the job types, so that no user changes a hold until this transaction ends. sync_job_types locks in the same
-- order.
CREATE OR REPLACE FUNCTION fencewatch.lock_job_types() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM FROM fencewatch.job_type t ORDER BY t.name COLLATE "C" FOR NO KEY UPDATE;
END $$;

-- Store all job types of a file, and return the names of those that changed. The JSON keys are columns of job_type. A
-- job type that is no longer in the file loses its prefixes, and so its rows, and is reset to the defaults.
CREATE OR REPLACE FUNCTION fencewatch.declare_job_types(definitions jsonb) RETURNS text[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    -- Under an attached table's profile, a job type without a limit of its own has that of --longest-claim.
    longest CONSTANT jsonb := (SELECT jsonb_build_object('progress_seconds', t.progress_seconds)
                                 FROM fencewatch.job_type t, fencewatch.attachment a
                                WHERE t.name = 'legacy' AND a.names ? 'key');
    defaults CONSTANT jsonb := fencewatch.foreign_defaults() || coalesce(longest, '{}');
    changed text[] := '{}';
    one jsonb;
    former fencewatch.job_type;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('fencewatch.declare_job_types', 0));
    -- recent_sign_in_seconds and file_sets_rule have no default, so that a keeper of an earlier release, which never
    -- sends them, keeps them.
    FOR one IN SELECT defaults || (SELECT jsonb_object_agg(k, v) FROM jsonb_each(d) e (k, v)
                                    WHERE v <> 'null' OR k IN ('recent_sign_in_seconds', 'file_sets_rule'))
                 FROM jsonb_array_elements(definitions) d
                UNION ALL
               SELECT fencewatch.undeclared_type(t.name)
                      || jsonb_build_object('owner', t.owner, 'producer_team', t.producer_team,
                                            'system_owner', t.system_owner, 'file_sets_rule', NULL)
                 FROM fencewatch.job_type t
                WHERE t.declared_at IS NOT NULL
                  AND NOT definitions @> jsonb_build_array(jsonb_build_object('name', t.name)) LOOP
        SELECT * INTO former FROM fencewatch.job_type t WHERE t.name = one ->> 'name';
        IF FOUND AND former.declared_at IS NULL THEN
            RAISE EXCEPTION 'the job type % exists already, and is not from a file: choose another name', former.name
                USING ERRCODE = 'FW002';
        END IF;
        IF (former.fingerprint = one ->> 'fingerprint'
            AND (longest IS NULL OR former.progress_seconds = (one ->> 'progress_seconds')::numeric)
            AND coalesce(one -> 'recent_sign_in_seconds' = to_jsonb(former) -> 'recent_sign_in_seconds', true))
           IS NOT TRUE THEN
            PERFORM fencewatch.put_foreign_type(one);
        ELSIF one -> 'file_sets_rule' <> to_jsonb(former) -> 'file_sets_rule' THEN   -- its lookups stay valid
            PERFORM fencewatch.put_job_type(jsonb_build_object('name', former.name,
                                                               'file_sets_rule', one -> 'file_sets_rule'));
        ELSE
            CONTINUE;
        END IF;
        changed := changed || (one ->> 'name');
    END LOOP;
    RETURN changed;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.stamp_claims(text, text) TO fencewatch_actions;

-- As in operations/administration.sql, the owner role calls these functions, and cannot write the table itself.
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.put_job_type(jsonb, jsonb) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.write_job_type(jsonb) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.hold_job_type(text, timestamptz, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.release_hold(text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.lock_job_types OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
GRANT USAGE ON SCHEMA fencewatch TO fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.put_job_type, fencewatch.hold_job_type, fencewatch.release_hold(text),
    fencewatch.lock_job_types TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

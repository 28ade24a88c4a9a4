-- A job that replaces a Celery task has two definitions: the old path forwards each operation to the task, and the new
-- path runs the job's own handler. Users switch between them. An operation stays on the path where it began: a switch
-- counts as a move to another system (db/guards/earlier_claims.sql).

-- The unmet preconditions for a job type's cut-over. Null if it replaces no task.
CREATE OR REPLACE FUNCTION fencewatch.missing_for_cut_over(of_type text) RETURNS text[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT array_remove(ARRAY[
               CASE WHEN (fencewatch.shadow_clean_since(r.task) <= clock_timestamp() - interval '7 days') IS NOT TRUE
                    THEN 'shadow_not_clean' END,
               CASE WHEN fencewatch.drilled_at(of_type) IS NULL THEN 'not_drilled' END], NULL)
      FROM fencewatch.replaced_task r
     WHERE r.job_type = of_type
$$;

-- Activate a job type's other definition, provided that its last switch is still the one at `seen_at`. `anyway`
-- overrides unmet preconditions, which are then audited. Returns the refusal code, or null on success.
CREATE OR REPLACE FUNCTION fencewatch.switch_job_type(
    of_type text, to_old boolean, seen_at timestamptz, anyway boolean, why text)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    missing text[] := fencewatch.missing_for_cut_over(of_type);
    definition jsonb;
BEGIN
    IF missing IS NULL THEN
        RETURN 'replaces_no_task';
    ELSIF NOT to_old AND NOT anyway AND missing <> '{}' THEN
        RETURN missing[1];
    END IF;
    -- The second of two persons waits here, and then finds that the first one was quicker.
    PERFORM FROM fencewatch.job_type t WHERE t.name = of_type AND (t.target = 'F') <> to_old FOR NO KEY UPDATE;
    IF NOT FOUND THEN
        RETURN 'changed_meanwhile';
    END IF;
    UPDATE fencewatch.replaced_task r
       SET switched_at = clock_timestamp()
     WHERE r.job_type = of_type AND r.switched_at IS NOT DISTINCT FROM seen_at
    RETURNING CASE WHEN to_old THEN r.old_definition ELSE r.new_definition END INTO definition;
    IF NOT FOUND THEN
        RETURN 'changed_meanwhile';
    END IF;
    PERFORM set_config('fencewatch.reason', why, true),
            set_config('fencewatch.missing', CASE WHEN to_old THEN '' ELSE array_to_string(missing, ', ') END, true);
    PERFORM fencewatch.write_job_type(definition);
    FOR definition IN UPDATE fencewatch.replaced_task r   -- a renamed job switches under all of its names
                         SET switched_at = clock_timestamp()
                        FROM fencewatch.namesakes(of_type) t
                       WHERE r.job_type = t.name AND (t.target = 'F') <> to_old
                      RETURNING CASE WHEN to_old THEN r.old_definition ELSE r.new_definition END LOOP
        PERFORM fencewatch.write_job_type(definition);
    END LOOP;
    PERFORM set_config('fencewatch.reason', '', true), set_config('fencewatch.missing', '', true);
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.cut_over(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press.because := fencewatch.switch_job_type(press.subject, false, (press.given ->> 'seen_at')::timestamptz,
                                                coalesce(press.given ->> 'anyway' = 'yes', false), press.why);
    press.outcome := CASE WHEN press.because IS NULL THEN 'applied'
                          WHEN press.because = 'changed_meanwhile' THEN 'changed' END;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.switch_back(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press.because := fencewatch.switch_job_type(press.subject, true, (press.given ->> 'seen_at')::timestamptz, true,
                                                press.why);
    press.outcome := CASE WHEN press.because IS NULL THEN 'applied'
                          WHEN press.because = 'changed_meanwhile' THEN 'changed' END;
END $$;

-- Switch a job type from the command line. Refusals are audited here too.
CREATE OR REPLACE FUNCTION fencewatch.switch_by_command(
    of_type text, to_old boolean, seen_at timestamptz, anyway boolean, why text)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    because text := fencewatch.switch_job_type(of_type, to_old, seen_at, anyway, why);
BEGIN
    IF because IS NOT NULL THEN
        PERFORM fencewatch.enter(CASE WHEN to_old THEN 'switch_back' ELSE 'cut_over' END, 'refused', because,
                                 of_subject => jsonb_build_object('of', left(of_type, 100)), why => why);
    END IF;
    RETURN because;
END $$;

-- The cut-over status of each job type that replaces a Celery task, by name.
CREATE OR REPLACE FUNCTION fencewatch.cut_overs()
RETURNS TABLE (name text, task text, is_cut_over boolean, switched_at timestamptz, clean_since timestamptz,
               drilled_at timestamptz, missing text[], reasons text[])
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.name, r.task, t.target <> 'F', r.switched_at, fencewatch.shadow_clean_since(r.task),
           fencewatch.drilled_at(t.name), fencewatch.missing_for_cut_over(t.name),
           ARRAY(SELECT jsonb_array_elements_text(t.reasons))
      FROM fencewatch.replaced_task r
      JOIN fencewatch.job_type t ON t.name = r.job_type
     ORDER BY t.name
$$;

GRANT EXECUTE ON FUNCTION fencewatch.missing_for_cut_over, fencewatch.switch_job_type TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.cut_overs TO fencewatch_web;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.switch_job_type OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.switch_by_command OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.switch_by_command TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

-- Attestations about job types, such as their owner, runbook and data flow review (table `statement`). Each is valid
-- for 1 to 12 months. A new one supersedes the previous one of its kind, which stays on record. Job types are shared by
-- all tenants, so attesting needs a role in every tenant.

-- The action that records attestations. `said` is an array of objects with job_type, kind and says. `seen` is the id of
-- the newest attestation when the form was rendered, so that a concurrent one is not superseded unnoticed.
CREATE OR REPLACE FUNCTION fencewatch.confirm(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    said jsonb := press.given ->> 'said';
    months int := press.given ->> 'months';
BEGIN
    press.because := CASE WHEN said @> '[{"kind": "data_flow_review"}]'
                               AND NOT fencewatch.person_may('review_data_flow', NULL) THEN 'not_your_review'
                          ELSE fencewatch.statement_fault(said, months) END;
    IF press.because IS NULL THEN   -- in a condition of its own, since SQL may call the functions of one in any order
        IF fencewatch.keep_statements(said, months, press.person, (press.given ->> 'seen')::bigint) THEN
            press.outcome := 'applied';
        END IF;
    END IF;
END $$;

-- Record attestations from the command line. Returns an error code, or null on success.
CREATE OR REPLACE FUNCTION fencewatch.confirm_by_command(said jsonb, months int) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    because text := fencewatch.statement_fault(said, months);
BEGIN
    IF because IS NULL THEN
        PERFORM fencewatch.keep_statements(said, months, NULL, NULL);
    END IF;
    RETURN because;
END $$;

-- Validate attestations. Returns an error code, or null if they are valid.
CREATE OR REPLACE FUNCTION fencewatch.statement_fault(said jsonb, months int) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN coalesce(months NOT BETWEEN 1 AND 12, true) THEN 'no_such_term'
                WHEN count(*) = 0 OR bool_or(coalesce(s.says !~ '\S', true)) THEN 'nothing_stated'
                WHEN bool_or(char_length(s.says) > 500) THEN 'statement_too_long'
                WHEN bool_or(fencewatch.names_an_item(s.says)) THEN 'statement_names_an_item'
                WHEN NOT bool_and(EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = s.job_type))
                THEN 'no_such_job_type' END
      FROM jsonb_to_recordset(said) AS s (job_type text, says text)
$$;

-- Insert attestations. Inserts none and returns false if one of the same job type and kind is newer than `seen`.
CREATE OR REPLACE FUNCTION fencewatch.keep_statements(said jsonb, months int, person bigint, seen bigint)
RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.statement (job_type, kind, says, made_by, expires_on)
    SELECT s.job_type, s.kind, btrim(s.says), person,
           (clock_timestamp() AT TIME ZONE 'UTC' + months * interval '1 month')::date
      FROM jsonb_to_recordset(said) AS s (job_type text, kind text, says text)
     WHERE NOT EXISTS (SELECT FROM fencewatch.statement n
                         JOIN jsonb_to_recordset(said) AS o (job_type text, kind text) USING (job_type, kind)
                        WHERE n.statement_id > seen);
    RETURN FOUND;
END $$;

-- Audit new attestations, with one entry for each job type. Their text goes into the reason, which can be erased.
CREATE OR REPLACE FUNCTION fencewatch.enter_statements() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.enter(
        'confirm', 'applied',
        of_subject => jsonb_build_object('of', n.job_type, 'until', max(n.expires_on)),
        why => left(string_agg(replace(n.kind, '_', ' ') || ': ' || n.says, '; ' ORDER BY n.statement_id), 2000))
      FROM new_statements n
     GROUP BY n.job_type
     ORDER BY n.job_type;
    RETURN NULL;
END $$;
CREATE TRIGGER enter_statements AFTER INSERT ON statement REFERENCING NEW TABLE AS new_statements
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.enter_statements();
ALTER TABLE statement ENABLE ALWAYS TRIGGER enter_statements;

-- The action that makes workers rerun the readiness checks of a job type now. An empty subject means all job types.
CREATE OR REPLACE FUNCTION fencewatch.prove(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press.because := CASE WHEN press.subject <> '' THEN fencewatch.job_type_missing(press.subject) END;
    IF press.because IS NULL THEN
        PERFORM fencewatch.ask_for_checks(nullif(press.subject, ''));
        press.outcome := 'applied';
    END IF;
END $$;

REVOKE INSERT, UPDATE, TRUNCATE ON statement FROM fencewatch_owner;   -- only these functions write it
GRANT SELECT, INSERT ON statement TO fencewatch_actions;
GRANT SELECT ON control_check TO fencewatch_actions;
GRANT SELECT (statement_id, job_type, kind, expires_on) ON statement TO fencewatch_keeping;   -- for notifications
GRANT EXECUTE ON FUNCTION fencewatch.statement_fault, fencewatch.keep_statements TO fencewatch_actions;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.confirm_by_command(jsonb, int) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.hold_by_checks(text, boolean) OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.confirm_by_command, fencewatch.hold_by_checks TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

-- Assignment of the overview's causes to users. It is informational: it changes no item and restricts nobody.

-- Assign a cause to this user, replacing the user's earlier assignment to it. `subject` is the job type. `given` has
-- the rest of the cause, a note, and `later`: the hours for which it moves to the end of the overview (0 for none).
CREATE OR REPLACE FUNCTION fencewatch.take(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    hours bigint := press.given ->> 'later';
    words text := coalesce(press.given ->> 'note', '');
BEGIN
    press.because := CASE WHEN coalesce(hours NOT BETWEEN 0 AND 72, true) THEN 'no_such_pause'
                          WHEN char_length(words) > 500 THEN 'note_too_long'
                          WHEN coalesce(press.given ->> 'state' NOT IN ('unknown', 'quarantined', 'stalled')
                                        OR char_length(press.subject) > 200
                                        OR char_length(press.given ->> 'because') > 100
                                        OR char_length(press.given ->> 'fault') > 200, true) THEN 'no_such_cause' END;
    INSERT INTO fencewatch.taken_cause AS t (person, job_type, state, because, fault, tenants, later_until, note)
    SELECT press.person, press.subject, press.given ->> 'state', press.given ->> 'because', press.given ->> 'fault',
           CASE WHEN NOT fencewatch.person_may('take', NULL) THEN fencewatch.tenants_open_to('take') END,
           CASE WHEN hours > 0 THEN clock_timestamp() + hours * interval '1 hour' END, words
     WHERE press.because IS NULL
    ON CONFLICT (person, job_type, state, because, fault) DO UPDATE
       SET tenants = excluded.tenants, later_until = excluded.later_until, note = excluded.note,
           taken_at = clock_timestamp()
    RETURNING 'applied' INTO press.outcome;
    press.details := fencewatch.cause_details(press);
END $$;

-- Remove this user's assignment to a cause.
CREATE OR REPLACE FUNCTION fencewatch.leave(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM fencewatch.taken_cause t
     WHERE t.person = press.person
       AND t.job_type = press.subject
       AND t.state = press.given ->> 'state'
       AND t.because = press.given ->> 'because'
       AND t.fault = press.given ->> 'fault'
    RETURNING 'applied' INTO press.outcome;
    press.details := fencewatch.cause_details(press);
END $$;

-- The cause's description for the audit log, without the note.
CREATE OR REPLACE FUNCTION fencewatch.cause_details(press fencewatch.press) RETURNS jsonb
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_strip_nulls(jsonb_build_object(
               'of', press.subject, 'state', press.given ->> 'state', 'because', press.given ->> 'because',
               'hours', press.given ->> 'later'))
     WHERE press.outcome = 'applied'
$$;

ALTER TABLE taken_cause ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY actions_own ON taken_cause TO fencewatch_actions
    USING (person = (SELECT fencewatch.context_user()))
    WITH CHECK (person = (SELECT fencewatch.context_user()));
CREATE POLICY web_by_context ON taken_cause FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR coalesce(tenants && (SELECT fencewatch.context_tenants()),
                       cardinality((SELECT fencewatch.context_tenants())) > 0));
CREATE POLICY keeping_forget ON taken_cause TO fencewatch_keeping
    USING (taken_at < (SELECT clock_timestamp()) - interval '7 days')
    WITH CHECK (false);
GRANT SELECT, INSERT, UPDATE, DELETE ON taken_cause TO fencewatch_actions;
GRANT SELECT ON taken_cause TO fencewatch_web;
GRANT SELECT, DELETE ON taken_cause TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.cause_details TO fencewatch_actions;

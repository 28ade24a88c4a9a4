-- Assignment of the overview's causes to users. It is informational: it changes no item and restricts nobody.
-- A note is about the tenants that had items of the cause when it was written, and is read by those who see them all.

-- Fill in the tenants of the request's cause. Permission in one tenant is enough, so `tenant` is any that has it.
CREATE OR REPLACE FUNCTION fencewatch.with_cause(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press.tenants := fencewatch.tenants_of_cause(press.verb, press.subject, press.given ->> 'state',
                                                 press.given ->> 'because', press.given ->> 'fault');
    press.tenant := CASE WHEN NOT fencewatch.person_may(press.verb, NULL)
                         THEN (fencewatch.tenants_open_to(press.verb))[1] END;
END $$;

-- The tenants that get an audit entry about a cause: each that has its items, or else the user's only one. A null
-- element stands for one entry without a tenant, which is also what a user of all tenants gets for several.
CREATE OR REPLACE FUNCTION fencewatch.tenants_to_log(press fencewatch.press) RETURNS bytea[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN cardinality(press.tenants) = 1 THEN press.tenants
                WHEN press.tenant IS NULL THEN ARRAY[NULL::bytea]
                WHEN press.tenants IS NOT NULL THEN press.tenants
                ELSE ARRAY[CASE cardinality(fencewatch.tenants_open_to(press.verb)) WHEN 1 THEN press.tenant END] END
$$;

-- The refusal code for a note, or null. The check is strict, because a note is optional and may go to a chat service.
CREATE OR REPLACE FUNCTION fencewatch.note_fault(note text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN char_length(note) > 500 THEN 'note_too_long'
                WHEN fencewatch.names_an_item(note, is_strict => true) THEN 'note_names_an_item' END
$$;

-- Assign a cause to this user, replacing the user's earlier assignment to it. `subject` is the job type. `given` has
-- the rest of the cause, a note, and `later`: the hours for which it moves to the end of the overview (0 for none).
CREATE OR REPLACE FUNCTION fencewatch.take(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    hours bigint := press.given ->> 'later';
    words text := coalesce(press.given ->> 'note', '');
BEGIN
    press.because := CASE WHEN coalesce(hours NOT BETWEEN 0 AND 72, true) THEN 'no_such_pause'
                          WHEN coalesce(press.given ->> 'state' NOT IN ('unknown', 'quarantined', 'stalled')
                                        OR char_length(press.subject) > 200
                                        OR char_length(press.given ->> 'because') > 100
                                        OR char_length(press.given ->> 'fault') > 200, true) THEN 'no_such_cause'
                          ELSE fencewatch.note_fault(words) END;
    INSERT INTO fencewatch.taken_cause AS t (
        person, job_type, state, because, fault, tenants, later_until, note, note_tenants)
    SELECT press.person, press.subject, press.given ->> 'state', press.given ->> 'because', press.given ->> 'fault',
           CASE WHEN NOT fencewatch.person_may('take', NULL) THEN fencewatch.tenants_open_to('take') END,
           CASE WHEN hours > 0 THEN clock_timestamp() + hours * interval '1 hour' END, words,
           CASE WHEN words <> '' THEN press.tenants END
     WHERE press.because IS NULL
    ON CONFLICT (person, job_type, state, because, fault) DO UPDATE
       SET tenants = excluded.tenants, later_until = excluded.later_until, note = excluded.note,
           note_tenants = excluded.note_tenants, taken_at = clock_timestamp(), assignee = NULL, notify_at = NULL,
           notified = '{}', notify_failure = NULL
    RETURNING 'applied' INTO press.outcome;
    press.details := fencewatch.cause_details(press);
END $$;

-- Hand a cause over to the colleague `assignee` of `given`, with a note. The row is this user's own, so it replaces
-- nothing that the colleague has in other tenants. It covers the cause's present tenants, and awaits the notifier.
CREATE OR REPLACE FUNCTION fencewatch.assign(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    words text := coalesce(press.given ->> 'note', '');
BEGIN
    press.because := CASE WHEN press.tenants IS NULL OR char_length(press.subject) > 200 THEN 'nothing_to_assign'
                          ELSE fencewatch.note_fault(words) END;
    INSERT INTO fencewatch.taken_cause AS t (
        person, job_type, state, because, fault, tenants, note, assignee, notify_at)
    SELECT press.person, press.subject, press.given ->> 'state', press.given ->> 'because', press.given ->> 'fault',
           press.tenants, words, c.person, clock_timestamp()
      FROM fencewatch.able_colleagues(press.subject, press.given ->> 'state', press.tenants) c (person)
     WHERE press.because IS NULL AND c.person::text = press.given ->> 'assignee'
    ON CONFLICT (person, job_type, state, because, fault) DO UPDATE
       SET tenants = excluded.tenants, later_until = NULL, note = excluded.note, note_tenants = NULL,
           taken_at = clock_timestamp(), assignee = excluded.assignee, notify_at = excluded.notify_at,
           notified = '{}', notify_failure = NULL
    RETURNING 'applied' INTO press.outcome;
    press.because := CASE WHEN NOT FOUND THEN coalesce(press.because, 'no_such_colleague') END;
    press.details := fencewatch.cause_details(press);
END $$;

-- Return the tenants that have items of a cause, among those where this user may perform an action. Null: none.
CREATE OR REPLACE FUNCTION fencewatch.tenants_of_cause(
    of_verb text, of_type text, of_state text, of_because text, of_fault text)
RETURNS bytea[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH affected AS MATERIALIZED (
        SELECT c.tenant_digest
          FROM fencewatch.waiting_count c
         WHERE c.job_type = of_type
           AND c.state = of_state
           AND c.state IN ('unknown', 'quarantined')
           AND ((of_state, of_because, of_fault) = ('unknown', '', '')
                OR (fencewatch.cause_code(c.because, c.fault), c.fault) = (of_because, of_fault))
         GROUP BY c.tenant_digest
        HAVING sum(c.items) > 0
         UNION
        SELECT i.tenant_digest
          FROM fencewatch.work_item i
          LEFT JOIN fencewatch.job_type j ON j.name = i.job_type
         WHERE (of_state, of_because, of_fault) = ('stalled', '-', '')
           AND i.state = 'claimed'
           AND i.attempts > 0
           AND i.job_type = of_type
           AND least(i.lease_expires_at,   -- as scope.STALLED
                     CASE WHEN NOT i.waiting_in_worker
                          THEN coalesce(i.progress_at, i.claimed_at) + make_interval(secs => j.progress_seconds) END)
               < (SELECT clock_timestamp()))
    SELECT array_agg(a.tenant_digest ORDER BY a.tenant_digest)
      FROM affected a
     WHERE a.tenant_digest = ANY ((SELECT fencewatch.tenants_open_to(of_verb))::bytea[])
$$;

-- Return the other users who may perform a cause's action (`Cause.verb`) in every one of its tenants.
CREATE OR REPLACE FUNCTION fencewatch.able_colleagues(of_type text, of_state text, of_tenants bytea[])
RETURNS SETOF bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH colleague AS MATERIALIZED (
        SELECT DISTINCT m.user_id,
               CASE WHEN of_state = 'stalled' THEN 'revoke'
                    WHEN of_state = 'quarantined' THEN 'approve'
                    WHEN (SELECT j.reconciles OR j.target = 'E' AND j.declared_at IS NOT NULL
                                 OR fencewatch.rule_of(j) = 'harmless'
                            FROM fencewatch.job_type j WHERE j.name = of_type) THEN 'redrive'
                    ELSE 'verdict' END AS verb
          FROM fencewatch.membership m
         WHERE of_tenants IS NOT NULL
           AND (m.tenant_id IS NULL OR m.tenant_digest = of_tenants[1])
           AND m.user_id <> (SELECT fencewatch.context_user()))
    SELECT c.user_id
      FROM colleague c
     WHERE fencewatch.not_theirs(c.verb, NULL, of_type, c.user_id) IS NULL
        OR NOT EXISTS (SELECT FROM unnest(of_tenants) t (digest)
                        WHERE fencewatch.not_theirs(c.verb, t.digest, of_type, c.user_id) IS NOT NULL)
$$;

-- Return the users to whom this user may assign a cause. The dashboard cannot name the tenants itself.
CREATE OR REPLACE FUNCTION fencewatch.assignees(of_type text, of_state text, of_because text, of_fault text)
RETURNS SETOF bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.able_colleagues(of_type, of_state,
                                      fencewatch.tenants_of_cause('assign', of_type, of_state, of_because, of_fault))
$$;

-- The assignments that cover one of this user's tenants. A note is empty unless the user sees all that it is about.
CREATE OR REPLACE FUNCTION fencewatch.assignments()
RETURNS TABLE (job_type text, state text, because text, fault text, tenants bytea[], person bigint, assignee bigint,
               taken_at timestamptz, later_until timestamptz, note text, notified text[], notify_at timestamptz,
               notify_failure text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.job_type, t.state, t.because, t.fault,
           CASE WHEN c.sees_all OR t.tenants IS NULL THEN t.tenants
                ELSE ARRAY(SELECT unnest(t.tenants) INTERSECT SELECT unnest(c.tenants)) END,
           t.person, t.assignee, t.taken_at, t.later_until,
           CASE WHEN c.sees_all OR coalesce(t.note_tenants, t.tenants) <@ c.tenants THEN t.note ELSE '' END,
           t.notified, t.notify_at, t.notify_failure
      FROM (SELECT fencewatch.context_sees_all(), fencewatch.context_tenants() OFFSET 0) c (sees_all, tenants)
      JOIN fencewatch.taken_cause t ON c.sees_all OR coalesce(t.tenants && c.tenants, c.tenants <> '{}')
     WHERE t.taken_at >= (SELECT clock_timestamp()) - interval '7 days'   -- a legal hold keeps older notes
$$;

-- Remove this user's assignment to a cause, and any hand-over of it from or to this user.
CREATE OR REPLACE FUNCTION fencewatch.leave(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM fencewatch.taken_cause t
     WHERE press.person IN (t.person, t.assignee)
       AND t.job_type = press.subject
       AND t.state = press.given ->> 'state'
       AND (t.because, t.fault) IN ((press.given ->> 'because', press.given ->> 'fault'), ('', ''));
    press.outcome := CASE WHEN FOUND THEN 'applied' END;
    press.details := fencewatch.cause_details(press);
END $$;

-- The cause's description for the audit log, without the note.
CREATE OR REPLACE FUNCTION fencewatch.cause_details(press fencewatch.press) RETURNS jsonb
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_strip_nulls(jsonb_build_object(
               'of', press.subject, 'state', press.given ->> 'state',
               'because', coalesce(nullif(press.given ->> 'because', ''), press.given ->> 'fault'),
               'hours', press.given ->> 'later',
               'user_id', CASE WHEN press.verb = 'assign' THEN (press.given ->> 'assignee')::bigint END))
     WHERE press.outcome = 'applied'
$$;

ALTER TABLE taken_cause ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY actions_own ON taken_cause TO fencewatch_actions
    USING (person = (SELECT fencewatch.context_user()))
    WITH CHECK (person = (SELECT fencewatch.context_user()));
CREATE POLICY actions_see_given ON taken_cause FOR SELECT TO fencewatch_actions
    USING (assignee = (SELECT fencewatch.context_user()));
CREATE POLICY actions_give_back ON taken_cause FOR DELETE TO fencewatch_actions
    USING (assignee = (SELECT fencewatch.context_user()));
-- Earlier dashboards read the table itself. A policy cannot hide a note alone, so they miss its whole row.
CREATE POLICY web_by_context ON taken_cause FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR coalesce(tenants && (SELECT fencewatch.context_tenants()),
                       cardinality((SELECT fencewatch.context_tenants())) > 0)
              AND (note = '' OR coalesce(note_tenants, tenants) <@ (SELECT fencewatch.context_tenants())));
CREATE POLICY keeping_forget ON taken_cause TO fencewatch_keeping
    USING (taken_at < (SELECT clock_timestamp()) - interval '7 days')
    WITH CHECK (false);
GRANT SELECT, INSERT, UPDATE, DELETE ON taken_cause TO fencewatch_actions;
GRANT SELECT ON taken_cause TO fencewatch_web;
GRANT SELECT, DELETE ON taken_cause TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION
    fencewatch.cause_details, fencewatch.tenants_of_cause, fencewatch.able_colleagues, fencewatch.with_cause,
    fencewatch.tenants_to_log, fencewatch.note_fault
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.assignees, fencewatch.assignments TO fencewatch_web;

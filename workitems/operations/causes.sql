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
           taken_at = clock_timestamp(), assignee = NULL, notify_at = NULL, notified = '{}', notify_failure = NULL
    RETURNING 'applied' INTO press.outcome;
    press.details := fencewatch.cause_details(press);
END $$;

-- Hand a cause over to the colleague `assignee` of `given`, with a note. The row is this user's own, so it replaces
-- nothing that the colleague has in other tenants. It covers the cause's present tenants, and awaits the notifier.
CREATE OR REPLACE FUNCTION fencewatch.assign(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    words text := coalesce(press.given ->> 'note', '');
    affected bytea[] := fencewatch.tenants_of_cause(press.subject, press.given ->> 'state', press.given ->> 'because',
                                                    press.given ->> 'fault');
BEGIN
    press.because := CASE WHEN char_length(words) > 500 THEN 'note_too_long'
                          WHEN affected IS NULL OR char_length(press.subject) > 200 THEN 'nothing_to_assign'
                          WHEN fencewatch.names_an_item(words, affected, press.subject) THEN 'note_names_an_item' END;
    INSERT INTO fencewatch.taken_cause AS t (
        person, job_type, state, because, fault, tenants, note, assignee, notify_at)
    SELECT press.person, press.subject, press.given ->> 'state', press.given ->> 'because', press.given ->> 'fault',
           affected, words, c.person, clock_timestamp()
      FROM fencewatch.able_colleagues(press.subject, press.given ->> 'state', affected) c (person)
     WHERE press.because IS NULL AND c.person::text = press.given ->> 'assignee'
    ON CONFLICT (person, job_type, state, because, fault) DO UPDATE
       SET tenants = excluded.tenants, later_until = NULL, note = excluded.note, taken_at = clock_timestamp(),
           assignee = excluded.assignee, notify_at = excluded.notify_at, notified = '{}', notify_failure = NULL
    RETURNING 'applied' INTO press.outcome;
    press.because := CASE WHEN NOT FOUND THEN coalesce(press.because, 'no_such_colleague') END;
    press.tenant := CASE WHEN press.tenant IS NOT NULL THEN coalesce(affected[1], press.tenant) END;
    press.details := fencewatch.cause_details(press);
END $$;

-- Return the tenants that have items of a cause, among those in which this user may assign it. Null: there are none.
CREATE OR REPLACE FUNCTION fencewatch.tenants_of_cause(of_type text, of_state text, of_because text, of_fault text)
RETURNS bytea[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH affected AS MATERIALIZED (
        SELECT c.tenant_digest
          FROM fencewatch.waiting_count c
         WHERE c.job_type = of_type
           AND c.state = of_state
           AND c.state IN ('unknown', 'quarantined')
           AND ((of_state, of_because, of_fault) = ('unknown', '', '') OR (c.because, c.fault) = (of_because, of_fault))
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
     WHERE a.tenant_digest = ANY ((SELECT fencewatch.tenants_open_to('assign'))::bytea[])
$$;

-- Return the other users who may perform a cause's action (`Cause.verb`) in every one of its tenants.
CREATE OR REPLACE FUNCTION fencewatch.able_colleagues(of_type text, of_state text, of_tenants bytea[])
RETURNS SETOF bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH colleague AS MATERIALIZED (
        SELECT DISTINCT m.user_id,
               CASE WHEN of_state = 'stalled' THEN 'revoke'
                    WHEN of_state = 'quarantined' THEN 'approve'
                    WHEN (SELECT j.reconciles FROM fencewatch.job_type j WHERE j.name = of_type) THEN 'redrive'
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
                                      fencewatch.tenants_of_cause(of_type, of_state, of_because, of_fault))
$$;

-- True if a word of a note is the raw id of a job type's item in these tenants. A note is sent to chat services.
CREATE OR REPLACE FUNCTION fencewatch.names_an_item(note text, of_tenants bytea[], of_type text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (
        SELECT FROM (SELECT DISTINCT w.word
                       FROM regexp_split_to_table(note, '[\s,;]+') s (typed),
                            unnest(ARRAY[s.typed, btrim(s.typed, '.:!?#"''`()[]<>“”‘’')]) w (word)
                      WHERE char_length(w.word) >= 4) w
          JOIN fencewatch.tenant t ON t.tenant_digest = ANY (of_tenants)
         CROSS JOIN LATERAL (SELECT i.job_type FROM fencewatch.work_item i
                              WHERE i.tenant_id = t.tenant_id AND i.operation_id = w.word
                              LIMIT 1) i
         WHERE i.job_type = of_type)
$$;

-- Remove this user's assignment to a cause, and any hand-over of it from or to this user.
CREATE OR REPLACE FUNCTION fencewatch.leave(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM fencewatch.taken_cause t
     WHERE press.person IN (t.person, t.assignee)
       AND t.job_type = press.subject
       AND t.state = press.given ->> 'state'
       AND t.because = press.given ->> 'because'
       AND t.fault = press.given ->> 'fault';
    press.outcome := CASE WHEN FOUND THEN 'applied' END;
    press.details := fencewatch.cause_details(press);
END $$;

-- The cause's description for the audit log, without the note.
CREATE OR REPLACE FUNCTION fencewatch.cause_details(press fencewatch.press) RETURNS jsonb
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_strip_nulls(jsonb_build_object(
               'of', press.subject, 'state', press.given ->> 'state', 'because', press.given ->> 'because',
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
GRANT EXECUTE ON FUNCTION
    fencewatch.cause_details, fencewatch.tenants_of_cause, fencewatch.able_colleagues, fencewatch.names_an_item
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.assignees TO fencewatch_web;

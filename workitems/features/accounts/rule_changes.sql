-- Changing an approval rule (operations/approval_rules.sql). A rule holds in every tenant, so each step needs a role in
-- all of them. A stricter rule applies at once. A looser one needs an administrator, and a second approver if the
-- installation has ever had one. In these functions, the job type '' stands for the default.

CREATE OR REPLACE FUNCTION fencewatch.is_looser(one text, other text) RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN array_position('{two,one,harmless}'::text[], one) > array_position('{two,one,harmless}'::text[], other);

-- True if this user may ask for a looser rule. An administrator's role alone shows no work.
CREATE OR REPLACE FUNCTION fencewatch.may_loosen_rules(person bigint) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.administers(person, NULL)
           AND EXISTS (SELECT FROM fencewatch.membership m
                        WHERE m.user_id = person AND m.tenant_digest IS NULL AND m.role <> 'administrator'
                          AND fencewatch.in_force(m.ends_at))
$$;

-- True if this user may tighten a rule, and may agree to a looser one or decline it.
CREATE OR REPLACE FUNCTION fencewatch.may_decide_rules(person bigint) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.is_entitled(person, 'redrive', NULL) OR fencewatch.is_entitled(person, 'approve', NULL)
           OR fencewatch.may_loosen_rules(person)
$$;

-- True if another account has ever had a role that can approve, in any tenant. An invited account counts at once, also
-- while it is unconfirmed. The audit log's record of roles cannot be taken back, so closing or resetting an account, or
-- removing its roles, never turns this false again.
CREATE OR REPLACE FUNCTION fencewatch.has_had_colleague(person bigint) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH held (user_id, role) AS (
        SELECT m.user_id, m.role FROM fencewatch.membership m
         UNION ALL
        SELECT (r.named ->> 'user_id')::bigint, r.named ->> 'role'
          FROM fencewatch.audit_entry e,
               coalesce(nullif(e.subject -> 'is', 'null'), e.subject -> 'was', e.subject) r (named)
         WHERE e.verb IN ('member_add', 'member_remove') AND e.outcome = 'applied')
    SELECT EXISTS (
        SELECT FROM held h
         WHERE h.user_id <> person
           AND (h.role IN ('operator', 'approver', 'administrator')
                OR h.role IN (SELECT r.role FROM fencewatch.verb_right r WHERE r.verb IN ('redrive', 'approve'))))
$$;

-- The open requests for a looser rule, for a user who sees all tenants. `refusal` is the code that bars that user from
-- agreeing, or null. A request ends after a day, or when its user could no longer send it.
CREATE OR REPLACE FUNCTION fencewatch.rule_requests()
RETURNS TABLE (job_type text, wanted text, request_entry bigint, requested_by bigint, requested_at timestamptz,
               why text, refusal text)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT r.job_type, r.wanted, e.entry_id, e.actor, e.at,
           (SELECT t.reason FROM fencewatch.audit_text t WHERE t.entry_id = e.entry_id),
           CASE WHEN NOT fencewatch.may_decide_rules(fencewatch.context_user()) THEN 'not_in_all_tenants'
                ELSE fencewatch.second_person_fault(e.actor, fencewatch.context_user(), 'own_request') END
      FROM fencewatch.approval_rule r
      JOIN fencewatch.audit_entry e ON e.entry_id = r.request_entry
     WHERE CASE WHEN e.at > clock_timestamp() - interval '24 hours'
                THEN fencewatch.context_sees_all() AND fencewatch.may_loosen_rules(e.actor)
                     AND NOT fencewatch.may_have_changed_hands(e.actor, e.at) END
     ORDER BY e.at;
END $$;

-- A job type's rule as its page shows it to the user in the signed context, or null if it can have none.
CREATE OR REPLACE FUNCTION fencewatch.rule_status(of_type text) RETURNS jsonb
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_build_object(
               'job_type', of_type,
               'rule', fencewatch.chosen_rule(t),
               'is_chosen', EXISTS (SELECT FROM fencewatch.approval_rule r
                                     WHERE r.job_type = of_type AND r.rule = fencewatch.chosen_rule(t)),
               'is_ruled_by_file', fencewatch.is_ruled_by_file(t),
               'harmless_fault', fencewatch.harmless_fault(t),
               'may_tighten', fencewatch.may_decide_rules(person),
               'may_loosen', may_loosen,
               'needs_second', may_loosen AND fencewatch.has_had_colleague(person),
               'has_second', may_loosen AND EXISTS (
                   SELECT FROM (SELECT DISTINCT m.user_id FROM fencewatch.membership m
                                 WHERE m.tenant_digest IS NULL OFFSET 0) other
                    WHERE fencewatch.may_decide_rules(other.user_id)
                      AND NOT fencewatch.same_person(other.user_id, person)))
      FROM fencewatch.context_user() person
     CROSS JOIN fencewatch.may_loosen_rules(person) may_loosen
      LEFT JOIN fencewatch.job_type t ON t.name = of_type
     WHERE person IS NOT NULL AND fencewatch.has_approval_rules()
       AND (of_type = '' OR fencewatch.is_foreign(of_type) AND fencewatch.sees_name('job_type', of_type))
$$;

-- True until somebody has answered the overview's question for the default rule.
CREATE OR REPLACE FUNCTION fencewatch.asks_for_default_rule() RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN NOT EXISTS (SELECT FROM fencewatch.approval_rule r WHERE r.job_type = '')
           AND fencewatch.has_approval_rules() AND fencewatch.may_loosen_rules(fencewatch.context_user());
END $$;

-- The code with which the user in the signed context is refused a step (`verb`) towards the rule `wanted`, or null.
CREATE OR REPLACE FUNCTION fencewatch.rule_change_refusal(verb text, of_type text, wanted text, why text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    status CONSTANT jsonb := fencewatch.rule_status(of_type);
BEGIN
    IF status IS NULL THEN
        RETURN 'has_no_rule';
    ELSIF NOT (status -> 'may_tighten')::boolean THEN
        RETURN 'not_in_all_tenants';
    ELSIF verb IN ('rule_tighten', 'rule_decline') THEN   -- caution needs no reason
        RETURN CASE WHEN wanted IS NULL THEN 'no_such_rule' WHEN why IS NOT NULL THEN fencewatch.reason_fault(why) END;
    END IF;
    RETURN coalesce(
        CASE WHEN verb = 'rule_request' AND NOT (status -> 'may_loosen')::boolean THEN 'not_administrator'
             WHEN (status -> 'is_ruled_by_file')::boolean THEN 'ruled_by_file'
             WHEN fencewatch.suspension() IS NOT NULL THEN 'suspended'
             WHEN wanted = 'harmless' THEN status ->> 'harmless_fault' END,
        fencewatch.reason_fault(why),
        fencewatch.sign_in_fault((SELECT min(t.recent_sign_in_seconds) FROM fencewatch.job_type t
                                   WHERE of_type IN (t.name, '') AND fencewatch.is_foreign(t.name))));
END $$;

-- Take a step from a rule's form. The request has `job_type`, `reason`, and either the wanted `rule` with the one that
-- the page showed as `seen`, or a `decision` (agree or decline) with the `request_entry`. The outcome is `applied`,
-- `requested`, `unchanged` (as after a double click), `changed` or `refused`.
CREATE OR REPLACE FUNCTION fencewatch.change_rule(request text, signature bytea, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    given CONSTANT jsonb := fencewatch.signed_request('change_rule', request, signature);
    of_type CONSTANT text := given ->> 'job_type';
    why CONSTANT text := CASE WHEN given ->> 'reason' ~ '\S' THEN given ->> 'reason' END;
    status jsonb;
    asked record;
    chosen text := CASE WHEN given ->> 'rule' IN ('two', 'one', 'harmless') THEN given ->> 'rule' END;
    verb text;
    requester bigint;
    entry bigint;
    former jsonb;
BEGIN
    IF given IS NULL THEN
        outcome := 'refused';
        because := 'not_permitted';
        RETURN;
    END IF;
    PERFORM pg_advisory_xact_lock(hashtextextended('fencewatch.change_rule', 0));
    status := fencewatch.rule_status(of_type);
    SELECT * INTO asked FROM fencewatch.rule_requests() r WHERE r.job_type = of_type;
    IF given ? 'decision' THEN
        verb := CASE given ->> 'decision' WHEN 'agree' THEN 'rule_loosen' ELSE 'rule_decline' END;
        chosen := coalesce(asked.wanted, 'two');
        requester := asked.requested_by;
        because := coalesce(fencewatch.rule_change_refusal(verb, of_type, chosen, why),
                            CASE WHEN (asked.request_entry::text = given ->> 'request_entry') IS NOT TRUE
                                 THEN 'request_ended'
                                 WHEN verb = 'rule_loosen' THEN asked.refusal END);
    ELSE
        verb := CASE WHEN fencewatch.is_looser(chosen, status ->> 'rule') THEN 'rule_request' ELSE 'rule_tighten' END;
        because := coalesce(fencewatch.rule_change_refusal(verb, of_type, chosen, why),
                            CASE WHEN verb = 'rule_request' AND status ->> 'rule' IS DISTINCT FROM given ->> 'seen'
                                 THEN 'rule_changed' END);
        IF verb = 'rule_request' AND NOT (status -> 'needs_second')::boolean THEN
            verb := 'rule_loosen';
        END IF;
        -- A job type that follows a default of `one` does not get it as its own, or it would outlast that default.
        IF because IS NULL
           AND (verb = 'rule_request' AND asked.wanted = chosen
                OR chosen = status ->> 'rule' AND (chosen <> 'two' OR (status -> 'is_chosen')::boolean)) THEN
            outcome := 'unchanged';
            RETURN;
        END IF;
    END IF;
    outcome := CASE WHEN because IS NULL THEN 'applied'
                    WHEN because IN ('request_ended', 'rule_changed') THEN 'changed' ELSE 'refused' END;
    entry := fencewatch.enter(
        verb, outcome, because, why => left(why, 2000), other_person => requester,
        of_subject => jsonb_build_object('of', nullif(status ->> 'job_type', ''),
                                         'was', jsonb_build_object('approval_rule', status -> 'rule'),
                                         'is', jsonb_build_object('approval_rule', chosen)));
    IF because IS NOT NULL THEN
        RETURN;
    END IF;
    former := fencewatch.rules_in_force(NULL);
    INSERT INTO fencewatch.approval_rule (job_type) VALUES (of_type) ON CONFLICT DO NOTHING;
    UPDATE fencewatch.approval_rule r
       SET rule = CASE WHEN verb IN ('rule_loosen', 'rule_tighten') THEN chosen ELSE r.rule END,
           wanted = CASE WHEN verb = 'rule_request' THEN chosen END,
           request_entry = CASE WHEN verb = 'rule_request' THEN entry END
     WHERE r.job_type = of_type;
    PERFORM fencewatch.end_what_rested_on(former, why);
    outcome := CASE verb WHEN 'rule_request' THEN 'requested' ELSE outcome END;
END $$;

-- True if a batch was prepared for the rule `was`, and would do something else under `rule`: refuse each of its items,
-- or wait for an approver whom it no longer needs.
CREATE OR REPLACE FUNCTION fencewatch.rests_on_rule(b fencewatch.batch, was text, rule text) RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN CASE WHEN was = rule THEN false
            WHEN was = 'harmless' AND coalesce(b.given ->> 'then', b.verb)
                                      IN ('redrive', 'run_elsewhere', 'abandon', 'reject', 'run_now') THEN true
            WHEN coalesce(b.given ->> 'then', b.verb) NOT IN ('redrive', 'run_elsewhere', 'approve') THEN false
            WHEN rule = 'two' THEN NOT b.takes_two
            ELSE was = 'two' AND b.takes_two AND b.stage IN ('preview', 'asked') END;

-- Cancel the batches that rested on the `former` rules, and end the requests that need no second approver any more.
-- Each write checks the rule anyway. This waits for a batch's running group, so none follows this transaction.
CREATE OR REPLACE FUNCTION fencewatch.end_what_rested_on(former jsonb, why text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    rules CONSTANT jsonb := fencewatch.rules_in_force(NULL);
    ended fencewatch.batch;
BEGIN
    FOR ended IN
        UPDATE fencewatch.batch b
           SET stage = 'ending', ended_as = 'cancelled', due_at = clock_timestamp(), holds_until = NULL,
               notes = b.notes || 'rule_changed'::text
         WHERE b.stage IN ('preview', 'asked', 'running', 'paused', 'stopped')
           AND EXISTS (SELECT FROM fencewatch.batch_item i
                        WHERE i.batch_id = b.batch_id AND i.result IN ('waiting', 'asking')
                          AND i.job_type IN (SELECT f.key FROM jsonb_each_text(former) f
                                              WHERE fencewatch.rests_on_rule(b, f.value, rules ->> f.key)))
        RETURNING *
    LOOP
        PERFORM fencewatch.enter('cancel_batch', 'applied', why => why, of_batch => ended.batch_id,
                                 of_tenant => CASE WHEN cardinality(ended.tenants) = 1 THEN ended.tenants[1] END,
                                 of_subject => jsonb_build_object('for', ended.verb, 'items', ended.items,
                                                                  'because', 'rule_changed'))
          WHERE ended.started_at IS NOT NULL;
    END LOOP;
    UPDATE fencewatch.second_person_request q
       SET ended_at = clock_timestamp(), ended_xid = pg_current_xact_id(), ended_as = 'overtaken'
     WHERE q.ended_at IS NULL AND fencewatch.is_looser(rules ->> q.job_type, former ->> q.job_type)
       AND fencewatch.second_person_refusal(q.verb, q.op_digest) IS NULL;
END $$;

-- End a job type's own loose rule, and a request for one, when its file overrides it or gives a harmless one a lookup.
-- Otherwise a start without that file would bring the rule back, although nobody has chosen it again.
CREATE OR REPLACE FUNCTION fencewatch.end_overridden_rule() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    ended CONSTANT text[] := CASE WHEN fencewatch.is_ruled_by_file(NEW) THEN '{one,harmless}'
                                  WHEN NEW.reconciles THEN '{harmless}' END;
    was text := (SELECT r.rule FROM fencewatch.approval_rule r WHERE r.job_type = NEW.name);
BEGIN
    UPDATE fencewatch.approval_rule r SET wanted = NULL, request_entry = NULL
     WHERE r.job_type = NEW.name AND r.wanted = ANY (ended);
    UPDATE fencewatch.approval_rule r SET rule = NULL WHERE r.job_type = NEW.name AND r.rule = ANY (ended);
    IF FOUND THEN
        PERFORM fencewatch.enter(
            'rule_tighten', 'applied', why => 'the job types file overrides it',
            of_subject => jsonb_build_object('of', NEW.name, 'was', jsonb_build_object('approval_rule', was),
                                             'is', jsonb_build_object('approval_rule', fencewatch.chosen_rule(NEW))));
    END IF;
    RETURN NULL;
END $$;

CREATE TRIGGER end_overridden_rule AFTER UPDATE OF reconciles, target, second_person, file_sets_rule ON job_type
    FOR EACH ROW WHEN (NEW.declared_at IS NOT NULL) EXECUTE FUNCTION fencewatch.end_overridden_rule();
ALTER TABLE job_type ENABLE ALWAYS TRIGGER end_overridden_rule;

-- The rules that were loosened in the last day, and the requests that wait, for notifications.
CREATE OR REPLACE FUNCTION fencewatch.recent_rule_changes()
RETURNS TABLE (entry_id bigint, job_type text, rule text, is_request boolean, is_alone boolean, at timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT e.entry_id, coalesce(e.subject ->> 'of', ''), e.subject #>> '{is,approval_rule}', e.verb = 'rule_request',
           e.second_person IS NULL, e.at
      FROM fencewatch.audit_entry e
     WHERE e.verb IN ('rule_loosen', 'rule_request') AND e.outcome = 'applied'
       AND e.at > (SELECT clock_timestamp() - interval '1 day')
       AND (e.verb = 'rule_loosen' OR e.entry_id IN (SELECT r.request_entry FROM fencewatch.approval_rule r))
     ORDER BY e.entry_id
$$;

GRANT EXECUTE ON FUNCTION
    fencewatch.rule_status, fencewatch.rule_requests, fencewatch.rule_change_refusal, fencewatch.is_looser,
    fencewatch.end_what_rested_on, fencewatch.is_ruled_by_file
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.rule_status, fencewatch.rule_requests, fencewatch.asks_for_default_rule, fencewatch.change_rule
    TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.recent_rule_changes TO fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.change_rule OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.end_overridden_rule OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;

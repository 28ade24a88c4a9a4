-- Two-person approval: one user requests an action, and another agrees or declines. A request is bound to the state,
-- fence and payload hash that the requester saw. Both users need the permission at the time of the decision. An
-- approval performs the action in the same transaction and cannot be reused.

-- True if the target system has reported did_not_happen since the last claim. A later user action or an inconclusive
-- reconcile does not cancel that; a late outcome does.
CREATE OR REPLACE FUNCTION fencewatch.system_denies(w fencewatch.work_item) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.reconcile_run r
                    WHERE r.item_id = w.item_id AND r.started_at >= coalesce(w.claimed_at, w.enqueued_at)
                      AND r.verdict = 'did_not_happen' AND NOT r.by_person
                      AND NOT EXISTS (SELECT FROM fencewatch.work_event e
                                       WHERE e.item_id = r.item_id AND e.verb = 'void' AND e.fence > r.fence))
$$;

-- True if an action on this item needs two-person approval. That is the case:
-- - if the job type requires it;
-- - for a redrive where nothing prevents a duplicate: types D and F (even if the job type has moved since), a provider
-- that may not deduplicate, or a job that may have acted outside `work`;
-- - for a manual verdict that contradicts the target system, or a replacement that could repeat an earlier effect;
-- - with foreign workers, which do not reconcile before they act: for approving an unchecked payload or an item that
-- the dashboard shows as "May have acted" (db/begun.py), and for a redrive if the target would not deduplicate.
-- The approval of a rejected item is a redrive too. The team's approval rule (approval_rules.sql) can leave the
-- redrives and approvals of foreign workers' items to one person.
CREATE OR REPLACE FUNCTION fencewatch.takes_two(of_verb text, w fencewatch.work_item) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((SELECT t.second_person ? of_verb
                            OR is_redrive AND t.second_person ? 'redrive'
                            OR (is_redrive AND fencewatch.is_unprotected(w, t)
                                OR of_verb = 'approve'
                                   AND (fencewatch.has_unread_payloads(t)
                                        OR fencewatch.is_foreign(t.name) AND fencewatch.is_begun(w)))
                               AND fencewatch.loose_rule_of(w, t) IS NULL
                       FROM fencewatch.job_type t
                      WHERE t.name = w.job_type), false)
        OR is_redrive AND (w.effect_system ~ '^[DF]( |$)' OR w.effect_system = '?' AND NOT w.foreign_claimed)
        OR of_verb = 'verdict' AND fencewatch.system_denies(w)
        OR of_verb = 'replace' AND w.state = 'failed_terminal'
           AND (fencewatch.late_outcome_of(w.item_id) IN ('complete', CASE WHEN w.closed THEN 'park' END)) IS TRUE
        -- A failover since its last claim may have lost a redrive, even if the job type allows none any more.
        OR of_verb = 'replace' AND w.state = 'failed_terminal'
           AND (w.outcome_code IN ('attempts_used_up', 'never_begun')) IS TRUE
           AND EXISTS (SELECT FROM fencewatch.job_type t
                        WHERE t.name = w.job_type AND NOT fencewatch.may_repeat(w, t)
                          AND fencewatch.may_be_lost((w.stamping_fence >> 32) - w.timeline_shift,
                                                     fencewatch.timeline()))
        OR of_verb = 'replace'
           AND fencewatch.input_may_have_acted(w, (SELECT t FROM fencewatch.job_type t WHERE t.name = w.job_type))
      FROM (SELECT of_verb IN ('redrive', 'run_elsewhere') OR of_verb = 'approve' AND w.state = 'unknown')
           action (is_redrive)
$$;

-- The refusal code if a second approver is needed and has not agreed in this transaction, otherwise null.
CREATE OR REPLACE FUNCTION fencewatch.second_person_refusal(of_verb text, of_item bytea) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    w fencewatch.work_item;
BEGIN
    SELECT * INTO w
      FROM fencewatch.work_item i
     WHERE (i.tenant_id, i.operation_id) = (SELECT * FROM fencewatch.key_of(of_item));
    IF NOT FOUND OR NOT fencewatch.takes_two(of_verb, w)
       OR fencewatch.agreed_to_batch(of_verb, of_item) IS NOT NULL THEN
        RETURN NULL;
    END IF;
    RETURN (SELECT CASE WHEN bool_or(r.ended_as = 'agreed' AND r.ended_xid = pg_current_xact_id_if_assigned()) THEN NULL
                        WHEN bool_or(fencewatch.waits(r)) THEN 'second_person_asked'
                        ELSE 'second_person_needed' END
              FROM fencewatch.second_person_request r
             WHERE r.op_digest = of_item
               AND r.verb = of_verb
               AND r.state = w.state
               AND r.fence = w.fence
               AND r.payload_hash = w.payload_hash);
END $$;

-- The request that a second user has approved in this transaction.
CREATE OR REPLACE FUNCTION fencewatch.agreed(of_verb text, of_item bytea) RETURNS SETOF fencewatch.second_person_request
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT r.*
      FROM fencewatch.second_person_request r
     WHERE r.op_digest = of_item
       AND r.verb = of_verb
       AND r.ended_as = 'agreed'
       AND r.ended_xid = pg_current_xact_id_if_assigned()
$$;

-- The other user behind an action: its requester, or its batch's second approver. The audit entry names both users.
CREATE OR REPLACE FUNCTION fencewatch.asked_by(of_verb text, of_item bytea) RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT coalesce((SELECT a.requested_by FROM fencewatch.agreed(of_verb, of_item) a),
                    fencewatch.agreed_to_batch(of_verb, of_item))
$$;

-- Request approval for the action `subject` with the inputs `given` and `body`, bound to what the requester saw.
CREATE OR REPLACE FUNCTION fencewatch.request(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF (press.state_now, press.fence_now) IS DISTINCT FROM (press.seen_state, press.seen_fence) THEN
        RETURN;   -- the answer is `changed`
    END IF;
    press.because := CASE press.subject
        WHEN 'verdict' THEN fencewatch.verdict_fault(press.given ->> 'verdict', press.given ->> 'outcome_code')
        WHEN 'replace' THEN fencewatch.replacement_fault(press.given ->> 'operation', press.body, press.why) END;
    press.because := coalesce(press.because, fencewatch.refusal(press.subject, press.item), 'one_person_is_enough');
    IF press.because <> 'second_person_needed' THEN
        RETURN;
    END IF;
    press.because := NULL;
    IF fencewatch.open_request(press) THEN
        press.outcome := 'applied';
        press.details := jsonb_strip_nulls(jsonb_build_object('for', press.subject,
                                                              'verdict', press.given ->> 'verdict'));
    ELSIF fencewatch.refusal(press.subject, press.item) = 'second_person_asked' THEN   -- by somebody else, just now
        press.because := 'second_person_asked';
    END IF;
END $$;

-- Store a request, and end earlier ones that have lapsed. False if the item has just changed or another request is
-- open. SECURITY DEFINER, because a request may hold a new operation's raw id and payload.
CREATE OR REPLACE FUNCTION fencewatch.open_request(press fencewatch.press) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    new_ref text := CASE WHEN press.body IS NOT NULL THEN 'replacement/' || gen_random_uuid() END;
    new_hash text := encode(sha256(press.body), 'hex');
BEGIN
    -- The schedule leaves items with a request alone. With this lock it either sees this request, or has the item
    -- already, and this waits for it.
    PERFORM FROM fencewatch.work_item w
      WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
        AND NOT fencewatch.interrupts(press.subject, press.seen_state)
        FOR SHARE;
    UPDATE fencewatch.second_person_request r
       SET ended_at = clock_timestamp(),
           ended_xid = pg_current_xact_id(),
           ended_as = CASE WHEN r.expires_at <= clock_timestamp() THEN 'expired' ELSE 'overtaken' END
      FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND r.item_id = w.item_id
       AND r.verb = press.subject
       AND r.ended_at IS NULL
       AND (NOT fencewatch.waits(r) OR r.fence <> w.fence OR r.state <> w.state);
    INSERT INTO fencewatch.second_person_request (
        item_id, op_digest, tenant_digest, job_type, verb, state, fence, payload_hash,
        input, shown, why, proof, requested_by, expires_at)
    SELECT w.item_id, w.op_digest, w.tenant_digest, w.job_type, press.subject, w.state, w.fence, w.payload_hash,
           press.given || jsonb_strip_nulls(jsonb_build_object('ref', new_ref, 'hash', new_hash))
                       || jsonb_build_object('by_token', fencewatch.context_token()),
           jsonb_strip_nulls(jsonb_build_object('verdict', press.given ->> 'verdict',
                                                'outcome_code', nullif(press.given ->> 'outcome_code', ''),
                                                'new_hash', new_hash, 'new_bytes', octet_length(press.body))),
           press.why, coalesce(press.proof, ''), press.person,
           least(clock_timestamp() + interval '24 hours', fencewatch.answer_ends_at(press.subject, w.item_id, w.fence))
      FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
    ON CONFLICT (item_id, verb) WHERE ended_at IS NULL DO NOTHING;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    IF press.body IS NOT NULL THEN
        PERFORM fencewatch.keep_payload(press.item, new_ref, press.body);
    END IF;
    RETURN true;
END $$;

-- The expiry of the verdict that a redrive or abandon relies on, which also limits its request; null if there is none.
CREATE OR REPLACE FUNCTION fencewatch.answer_ends_at(of_verb text, of_item bigint, of_fence bigint) RETURNS timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT max(a.asked_at) + max(fencewatch.answer_valid(t))
      FROM fencewatch.reconcile_run a
      JOIN fencewatch.work_item w ON w.tenant_id = a.tenant_id AND w.operation_id = a.operation_id
      LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
     WHERE of_verb IN ('redrive', 'run_elsewhere', 'abandon')
       AND a.item_id = of_item
       AND a.fence = of_fence
       AND a.verdict = 'did_not_happen'
$$;

-- True if the requester still has permission for the action on this item, their account has not changed hands, and
-- the token that sent the request, if any, is not revoked.
CREATE OR REPLACE FUNCTION fencewatch.still_may(r fencewatch.second_person_request) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT fencewatch.not_theirs_in(r.state, r.verb, r.tenant_digest, r.job_type, r.requested_by) IS NULL
           AND NOT fencewatch.may_have_changed_hands(r.requested_by, r.requested_at)
           AND NOT fencewatch.request_is_revoked(r)
$$;

-- True if a request still awaits a decision.
CREATE OR REPLACE FUNCTION fencewatch.waits(r fencewatch.second_person_request) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT r.ended_at IS NULL AND r.expires_at > clock_timestamp() AND fencewatch.still_may(r) $$;

-- True if a request, a batch or a queue's command is waiting on this item and fence. Scheduled reconciles skip it, as
-- they raise the fence.
CREATE OR REPLACE FUNCTION fencewatch.request_waits(of_item bigint, of_fence bigint) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.second_person_request r
                    WHERE r.item_id = of_item
                      AND r.fence = of_fence
                      AND r.ended_at IS NULL
                      AND fencewatch.waits(r))
        OR fencewatch.batch_holds(of_item, of_fence)
        OR (fencewatch.left_to_command(of_item, of_fence)).until IS NOT NULL
$$;

-- Fill in a decision's subject: the item as the requester saw it. Row-level security hides other tenants' requests.
CREATE OR REPLACE FUNCTION fencewatch.with_request(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    request text := press.given ->> 'request';
BEGIN
    SELECT r.op_digest, r.state, r.fence, r.verb, r.requested_by
      INTO press.item, press.seen_state, press.seen_fence, press.subject, press.other
      FROM fencewatch.second_person_request r
     WHERE r.request_id = request::uuid;
    press.because := CASE WHEN NOT FOUND THEN 'no_such_request' END;
    press.details := jsonb_strip_nulls(jsonb_build_object('request', request, 'for', press.subject));
END $$;

-- Approve another user's request: perform its action through fencewatch.act, and return that action's result. The
-- request stays open if the item is locked, the last lookup has no clear answer, the payload must be checked again, or
-- the action has met a bug.
CREATE OR REPLACE FUNCTION fencewatch.agree(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    r fencewatch.second_person_request;
BEGIN
    press := fencewatch.decide(press, 'agreed');
    IF press.outcome IS DISTINCT FROM 'applied' THEN
        RETURN;
    END IF;
    SELECT * INTO r FROM fencewatch.second_person_request q WHERE q.request_id = (press.given ->> 'request')::uuid;
    SELECT a.outcome, a.because, a.state_now, a.fence_now
      INTO press.outcome, press.because, press.state_now, press.fence_now
      FROM fencewatch.act(of_verb => r.verb, of_item => r.op_digest, seen_state => r.state, seen_fence => r.fence,
                          of_subject => NULL, given => r.input - 'by_token', body => NULL, why => r.why,
                          proof => r.proof, of_token => gen_random_uuid(), of_batch => NULL) a;
    IF press.outcome = 'busy' OR press.because IN ('no_fresh_check', 'action_failed') THEN
        UPDATE fencewatch.second_person_request q
           SET ended_at = NULL, ended_xid = NULL, ended_by = NULL, ended_why = NULL, ended_as = NULL
         WHERE q.request_id = r.request_id;
    ELSIF press.outcome <> 'applied' THEN
        UPDATE fencewatch.second_person_request q SET ended_as = 'overtaken' WHERE q.request_id = r.request_id;
    END IF;
END $$;

-- Decline another user's request.
CREATE OR REPLACE FUNCTION fencewatch.decline(INOUT press fencewatch.press)
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$ SELECT fencewatch.decide(press, 'declined') $$;

-- Withdraw one's own request.
CREATE OR REPLACE FUNCTION fencewatch.withdraw(INOUT press fencewatch.press)
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$ SELECT fencewatch.decide(press, 'withdrawn') $$;

-- Close a request with this user's decision. A concurrent decision waits for the first, and then finds it decided.
CREATE OR REPLACE FUNCTION fencewatch.decide(INOUT press fencewatch.press, ends_as text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    r fencewatch.second_person_request;
BEGIN
    -- The item is locked first, as everywhere.
    PERFORM FROM fencewatch.work_item w
      WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
        AND NOT fencewatch.interrupts(press.subject, press.seen_state)
        FOR UPDATE;
    SELECT * INTO r
      FROM fencewatch.second_person_request q
     WHERE q.request_id = (press.given ->> 'request')::uuid
       FOR UPDATE;
    press.because := fencewatch.decision_refusal(r, press);
    press.outcome := CASE WHEN press.because IS NULL THEN 'applied'
                          WHEN press.because IN ('decided_already', 'request_expired', 'changed_meanwhile')
                          THEN 'changed'
                          ELSE 'refused' END;
    IF press.because = 'changed_meanwhile' THEN
        UPDATE fencewatch.second_person_request q
           SET ended_at = clock_timestamp(), ended_xid = pg_current_xact_id(), ended_as = 'overtaken'
         WHERE q.request_id = r.request_id;
    ELSIF press.outcome = 'applied' THEN
        UPDATE fencewatch.second_person_request q
           SET ended_at = clock_timestamp(), ended_xid = pg_current_xact_id(), ended_as = ends_as,
               ended_by = press.person, ended_why = press.why
         WHERE q.request_id = r.request_id;
    END IF;
END $$;

-- The refusal code for this decision, or null if it is allowed.
CREATE OR REPLACE FUNCTION fencewatch.decision_refusal(r fencewatch.second_person_request, press fencewatch.press)
RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN press.verb = 'agree' AND r.ended_as = 'void' THEN 'requester_may_no_longer'
                WHEN r.ended_at IS NOT NULL THEN 'decided_already'
                WHEN r.expires_at <= clock_timestamp() THEN 'request_expired'
                WHEN press.verb = 'withdraw' THEN CASE WHEN r.requested_by <> press.person THEN 'not_your_request' END
                WHEN fencewatch.same_person(r.requested_by, press.person)
                THEN fencewatch.second_person_fault(r.requested_by, press.person, 'own_request')
                WHEN press.verb = 'agree' AND NOT fencewatch.still_may(r) THEN 'requester_may_no_longer'
                WHEN char_length(r.input ->> 'operation') >= 4
                     AND strpos(lower(press.why), lower(r.input ->> 'operation')) > 0 THEN 'reason_names_the_item'
                WHEN press.verb = 'agree' AND NOT EXISTS (
                         SELECT FROM fencewatch.work_item w
                          WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(r.op_digest))
                            AND w.state = r.state
                            AND w.fence = r.fence
                            AND w.payload_hash = r.payload_hash) THEN 'changed_meanwhile' END
$$;

ALTER TABLE second_person_request ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON second_person_request TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY actions_decide ON second_person_request TO fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY web_by_context ON second_person_request FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY keeping_read ON second_person_request FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY keeping_remove ON second_person_request FOR DELETE TO fencewatch_keeping USING (true);
GRANT SELECT ON second_person_request TO fencewatch_actions;
GRANT UPDATE (ended_at, ended_as, ended_by, ended_why, ended_xid) ON second_person_request TO fencewatch_actions;
GRANT SELECT, DELETE ON second_person_request TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION
    fencewatch.with_request, fencewatch.decide, fencewatch.decision_refusal, fencewatch.open_request,
    fencewatch.agreed, fencewatch.still_may
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.request_waits TO fencewatch_reconciling;

-- A quarantined item may have acted before its payload was refused. Approving or replacing it then needs what a
-- redrive needs: the settle time, and a lookup or a verdict that says did_not_happen. The item stays quarantined
-- meanwhile, and its producer team may record that verdict.

-- True if a quarantined item may have acted, and a second effect could do harm. A foreign worker of type A commits its
-- effect together with the job's success, so its quarantined item has not acted.
CREATE OR REPLACE FUNCTION fencewatch.is_in_doubt(w fencewatch.work_item, t fencewatch.job_type) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (w.state = 'quarantined'
            AND (fencewatch.input_may_have_acted(w, t) OR fencewatch.is_foreign(t.name) AND fencewatch.is_begun(w))
            AND NOT (t.declared_at IS NOT NULL AND t.target = 'A')
            AND NOT fencewatch.is_safe_to_repeat(w.op_digest)) IS TRUE;
END $$;

-- The refusal code for approving or replacing an item that is in doubt, or null. Fencewatch's own workers reconcile
-- before they act on an approved item. No worker does so for a replacement, which has another identity.
CREATE OR REPLACE FUNCTION fencewatch.doubt_refusal(of_verb text, w fencewatch.work_item) RETURNS text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t fencewatch.job_type;
BEGIN
    IF of_verb NOT IN ('approve', 'replace') OR w.state <> 'quarantined' THEN
        RETURN NULL;
    END IF;
    SELECT * INTO t FROM fencewatch.job_type j WHERE j.name = w.job_type;
    IF NOT fencewatch.is_in_doubt(w, t)
       OR of_verb = 'approve' AND NOT (fencewatch.is_foreign(t.name) OR t.foreign_claims AND w.foreign_claimed)
       OR fencewatch.needs_last_lookup(of_verb, w.op_digest) THEN   -- which counts only after the settle time
        RETURN NULL;
    END IF;
    RETURN coalesce(fencewatch.quarantine_verdict_refusal(w, t),
                    CASE WHEN NOT EXISTS (SELECT FROM fencewatch.reconcile_run r
                                           WHERE r.item_id = w.item_id AND r.fence = w.fence
                                             AND fencewatch.is_valid_denial(r, w, t, clock_timestamp()))
                         THEN 'verdict_needed' END);
END $$;

-- The refusal code for a verdict on a quarantined item, or null. As for an unknown item, a lookup comes first. The only
-- lookup of a quarantined item is the last one of its approval.
CREATE OR REPLACE FUNCTION fencewatch.quarantine_verdict_refusal(w fencewatch.work_item, t fencewatch.job_type)
RETURNS text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    because text;
BEGIN
    IF NOT fencewatch.is_in_doubt(w, t) THEN
        RETURN 'not_unknown';
    END IF;
    because := fencewatch.unknown_refusal('verdict', w, t);
    RETURN CASE WHEN fencewatch.can_be_asked(w, t) AND t.declared_at IS NULL THEN 'reject_first'
                WHEN because = 'ask_first' THEN 'approval_asks'
                ELSE because END;
END $$;

-- Record did_not_happen for a quarantined item. The item and its fence do not change, so its payload check stays
-- valid. SECURITY DEFINER, because no other role may write the history.
CREATE OR REPLACE FUNCTION fencewatch.deny_quarantined(INOUT press fencewatch.press)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    w fencewatch.work_item;
    action jsonb := current_setting('fencewatch.action');
BEGIN
    SELECT * INTO w
      FROM fencewatch.work_item i
     WHERE (i.tenant_id, i.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND i.state = 'quarantined' AND i.fence = press.seen_fence
       FOR UPDATE;
    IF NOT FOUND OR fencewatch.refusal('verdict', press.item) IS NOT NULL THEN
        RETURN;
    ELSIF press.given ->> 'verdict' <> 'did_not_happen' THEN
        press.because := 'reject_if_unresolved';
        RETURN;
    END IF;
    PERFORM fencewatch.keep_verdict(press.item, press.person, 'did_not_happen');
    -- A verdict's fence normally tells that it was given after the last failover. This fence may be older.
    UPDATE fencewatch.reconcile_run r SET evidence = jsonb_build_object('timeline', fencewatch.timeline())
     WHERE r.run_id = (SELECT max(v.run_id) FROM fencewatch.reconcile_run v WHERE v.item_id = w.item_id)
       AND r.by_person AND (w.fence >> 32) - w.timeline_shift <> fencewatch.timeline();
    INSERT INTO fencewatch.work_event (
        item_id, tenant_digest, verb, state_before, state_after, fence, attempts, outcome_code, detail, job_type, part)
    VALUES (w.item_id, w.tenant_digest, 'verdict', w.state, w.state, w.fence, w.attempts, w.outcome_code,
            fencewatch.event_detail(action, NULL), w.job_type, fencewatch.open_part());
    PERFORM fencewatch.enter('verdict', 'applied', NULL, w.tenant_digest, w.op_digest, w.state, w.state, w.fence,
                             w.fence, action -> 'subject', press.why, press.proof,
                             fencewatch.asked_by('verdict', press.item), press.batch);
    press.outcome := 'applied';
END $$;

-- not_theirs for an item in a given state: whoever may approve a quarantined item may also record its verdict.
CREATE OR REPLACE FUNCTION fencewatch.not_theirs_in(
    of_state text, of_verb text, of_tenant bytea, of_type text, person bigint DEFAULT fencewatch.context_user())
RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF of_verb = 'verdict' AND of_state = 'quarantined'
       AND fencewatch.not_theirs('approve', of_tenant, of_type, person) IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN fencewatch.not_theirs(of_verb, of_tenant, of_type, person);
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.deny_quarantined, fencewatch.not_theirs_in TO fencewatch_actions;

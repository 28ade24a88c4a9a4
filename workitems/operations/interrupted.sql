-- Finishes an action on an attached table whose own transaction was lost. Its intent (mirror/writing/intents.sql) has
-- what to write, and the keeper has asked the team's server for the outcome (mirror/writing/recovery.py).

-- Write the audit entry of an intent whose action is lost, with the outcome `applied`, `busy` (it was not committed) or
-- `undecidable`. Return false if the action still holds its item, or has closed the intent.
CREATE OR REPLACE FUNCTION fencewatch.settle_intent(of_item bigint, of_xid xid8, of_outcome text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
    item fencewatch.work_item;
    i fencewatch.intent;
    e fencewatch.audit_entry;
BEGIN
    SELECT w.* INTO item
      FROM fencewatch.mirrored_row m
      JOIN fencewatch.work_item w
        ON (w.tenant_id, w.operation_id) = (m.tenant_id, coalesce(m.item_operation, m.operation_id))
     WHERE m.item_id = of_item
       FOR UPDATE OF w SKIP LOCKED;
    DELETE FROM fencewatch.intent o WHERE o.item_id = item.item_id AND o.our_xid = of_xid RETURNING * INTO i;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    e := jsonb_populate_record(e, i.change -> 'entry');
    INSERT INTO fencewatch.audit_entry (
        actor, actor_rights, os_user, db_role, verb, outcome, outcome_reason, tenant_digest, op_digest, state_before,
        state_after, fence_before, fence_after, subject, second_person, batch, request_id, software_version, text_hash,
        job_type)
    VALUES (e.actor, e.actor_rights, e.os_user, e.db_role, e.verb, of_outcome,
            CASE of_outcome WHEN 'busy' THEN 'not_committed' WHEN 'undecidable' THEN 'commit_unknown' END,
            e.tenant_digest, e.op_digest, e.state_before, CASE WHEN of_outcome = 'applied' THEN e.state_after END,
            e.fence_before, CASE WHEN of_outcome = 'applied' THEN e.fence_after END,
            coalesce(e.subject, '{}') || jsonb_build_object('sent_at', i.at), e.second_person, e.batch, e.request_id,
            e.software_version, e.text_hash, item.job_type)
    RETURNING entry_id INTO e.entry_id;
    INSERT INTO fencewatch.audit_text (entry_id, salt, reason, evidence)
    SELECT e.entry_id, t.salt, t.reason, t.evidence
      FROM jsonb_populate_record(NULL::fencewatch.audit_text, nullif(i.change -> 'text', 'null')) t
     WHERE t.reason IS NOT NULL;
    IF of_outcome = 'applied' THEN
        PERFORM fencewatch.redo_change(item, i, e);
    ELSIF of_outcome = 'undecidable' THEN
        PERFORM fencewatch.keep_result(n, 'failed', 'undecidable')
           FROM fencewatch.batch_item n WHERE n.batch_id = e.batch AND n.op_digest = item.op_digest;
        PERFORM fencewatch.void_for_row(item);
        UPDATE fencewatch.mirrored_row m SET written_at = clock_timestamp() WHERE m.item_id = of_item;
    END IF;
    RETURN true;
END $$;

-- Repeat what the lost transaction of an applied change had written beside its audit entry `e`.
CREATE OR REPLACE FUNCTION fencewatch.redo_change(
    item fencewatch.work_item, i fencewatch.intent, e fencewatch.audit_entry)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    n fencewatch.work_item := jsonb_populate_record(item, i.change -> 'item');
BEGIN
    PERFORM set_config('fencewatch.syncs', 'on', true);
    UPDATE fencewatch.work_item w
       SET (state, fence, outcome_code, max_attempts, unspent_attempts, closed, lease_owner, updated_at, available_at)
         = (n.state, n.fence, n.outcome_code, n.max_attempts, n.unspent_attempts, n.closed, n.lease_owner, n.updated_at,
            n.available_at),
           fault = CASE n.state WHEN w.state THEN w.fault ELSE '' END,
           lease_expires_at = NULL, enqueue_timeline = fencewatch.timeline(),
           timeline_shift = (n.fence >> 32) - fencewatch.timeline()
     WHERE (w.tenant_id, w.operation_id) = (item.tenant_id, item.operation_id);
    PERFORM set_config('fencewatch.syncs', '', true);
    PERFORM fencewatch.take_own_write(i);
    INSERT INTO fencewatch.work_event (item_id, tenant_digest, verb, state_before, state_after, fence, attempts, worker,
                                       outcome_code, detail, db_role, job_type, part)
    SELECT v.item_id, v.tenant_digest, v.verb, v.state_before, v.state_after, v.fence, v.attempts, v.worker,
           v.outcome_code, v.detail, v.db_role, v.job_type, fencewatch.open_part()
      FROM jsonb_populate_record(NULL::fencewatch.work_event, i.change -> 'event') v;
    UPDATE fencewatch.second_person_request q
       SET ended_at = clock_timestamp(), ended_xid = pg_current_xact_id(), ended_as = 'agreed', ended_by = e.actor
     WHERE q.item_id = item.item_id AND q.verb = e.verb AND q.ended_at IS NULL AND q.requested_by = e.second_person
       AND e.batch IS NULL;
    IF e.verb = 'reconcile' AND n.state = 'unknown' THEN
        PERFORM fencewatch.open_run(item.op_digest, e.actor);
    ELSIF e.subject ? 'last_lookup' THEN
        PERFORM fencewatch.plan_recount(item.item_id, (e.subject ->> 'run')::bigint, clock_timestamp());
    ELSIF e.verb = 'confirm_exit' THEN
        PERFORM fencewatch.end_lease(item.op_digest);
    ELSIF e.verb = 'verdict' THEN
        PERFORM fencewatch.keep_verdict(item.op_digest, e.actor, e.subject ->> 'verdict');
        UPDATE fencewatch.reconcile_run r SET asked_at = e.at WHERE r.item_id = item.item_id AND r.fence = n.fence;
    END IF;
    PERFORM fencewatch.keep_applied(b, e.verb, n.state, n.fence)
       FROM fencewatch.batch_item b WHERE b.batch_id = e.batch AND b.op_digest = item.op_digest;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.settle_intent TO fencewatch_keeper;

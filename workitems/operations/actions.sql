-- The operator actions revoke, redrive, abandon and verdict, all called through fencewatch.act (act.sql). See also
-- reconcile.sql, reveal.sql and, for producer teams, approvals.sql.

-- End the claim that the user saw, and raise the fence so that its worker can no longer write. If the claim had not
-- begun, or the target is type A, requeue the item without spending an attempt. Otherwise it becomes unknown, and so
-- does a foreign worker's harmless item: its table or its job type may bar a redrive.
CREATE OR REPLACE FUNCTION fencewatch.revoke(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    before record;
BEGIN
    SELECT w.effect_fence, w.waiting_in_worker INTO before
      FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item));
    UPDATE fencewatch.work_item w
       SET state = d.next_state,
           fence = w.fence + 1,
           outcome_code = CASE d.next_state WHEN 'unknown' THEN 'revoked' END,
           max_attempts = w.max_attempts + (d.next_state = 'queued')::int,
           unspent_attempts = w.unspent_attempts + (d.next_state = 'queued')::int,
           available_at = CASE d.next_state WHEN 'queued' THEN clock_timestamp() ELSE w.available_at END
      FROM fencewatch.work_item seen
      LEFT JOIN fencewatch.job_type t ON t.name = seen.job_type
     CROSS JOIN LATERAL (
         SELECT CASE WHEN t.target = 'A' OR t.target = 'E' AND t.declared_at IS NULL
                          OR seen.effect_fence IS DISTINCT FROM seen.fence AND seen.stamping_fence = seen.fence
                             AND (t.target <> 'D' OR seen.waiting_in_worker)
                     THEN 'queued' ELSE 'unknown' END AS next_state) d
     WHERE (seen.tenant_id, seen.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.tenant_id = seen.tenant_id
       AND w.operation_id = seen.operation_id
       AND w.state = 'claimed'
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND fencewatch.refusal('revoke', press.item) IS NULL
       -- The worker may start the job, or stamp its effect, while this statement waits for the row.
       AND w.effect_fence IS NOT DISTINCT FROM seen.effect_fence
       AND w.waiting_in_worker = seen.waiting_in_worker
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
    IF NOT FOUND THEN   -- neither changes the state or the fence, so close_press would not see it
        SELECT 'changed_meanwhile' INTO press.because
          FROM fencewatch.work_item w
         WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
           AND (w.effect_fence, w.waiting_in_worker) IS DISTINCT FROM (before.effect_fence, before.waiting_in_worker);
    END IF;
END $$;

-- Requeue an unknown item, given a fresh did_not_happen verdict or if it is safe to repeat, or a failed one that ran
-- out of attempts (failures.sql). It keeps its identity, payload and attempt count, and gets one more attempt, up to
-- its job type's ceiling.
CREATE OR REPLACE FUNCTION fencewatch.redrive(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press := fencewatch.ask_last(press);
    IF press.outcome IS NOT NULL THEN
        RETURN;
    END IF;
    PERFORM fencewatch.add_to_subject(fencewatch.about_rule(press.item));
    PERFORM fencewatch.lock_duplicates(press.item) WHERE press.seen_state = 'failed_terminal';
    UPDATE fencewatch.work_item w
       SET state = 'queued',
           fence = w.fence + 1,
           outcome_code = NULL,
           max_attempts = greatest(w.max_attempts, w.attempts + 1),
           cleared_for_attempt = CASE w.state WHEN 'unknown' THEN fencewatch.cleared_by_answer(press.item)
                                              ELSE w.cleared_for_attempt END,   -- that attempt is over
           available_at = clock_timestamp()
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state IN ('unknown', 'failed_terminal')
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND fencewatch.refusal('redrive', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
END $$;

-- The attempt that the newest verdict under the item's fence clears to act without reconciling first; null if none. A
-- manual verdict clears an attempt only where no automatic one is possible: there is no reconciler, the provider may
-- not deduplicate, or the item may have acted at a system that the reconciler does not know.
CREATE OR REPLACE FUNCTION fencewatch.cleared_by_answer(of_item bytea) RETURNS int
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN NOT r.by_person
                     OR NOT coalesce(t.reconciles AND t.drops_repeats IS NOT FALSE
                                     AND fencewatch.acted_in(w, t, fencewatch.timeline()) IN ('', t.system), false)
                THEN w.attempts + 1 END
      FROM fencewatch.work_item w
      JOIN fencewatch.reconcile_run r ON r.item_id = w.item_id AND r.fence = w.fence AND r.verdict = 'did_not_happen'
      LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
     ORDER BY r.run_id DESC
     LIMIT 1
$$;

-- True for the cancellation of a running item. A same-database job keeps its item locked, and gives way only to the
-- write of fencewatch.abandon. So no step on the way there may need that lock.
CREATE OR REPLACE FUNCTION fencewatch.interrupts(verb text, state text) RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN verb = 'abandon' AND state = 'claimed';
GRANT EXECUTE ON FUNCTION fencewatch.interrupts TO fencewatch_actions;

-- End an item without a retry. An unknown item needs a fresh did_not_happen verdict. A queued or claimed item needs
-- none: it fails at once, or becomes unknown if a claim may have acted. A failed item is only closed: it keeps the
-- outcome that its producer has been told.
CREATE OR REPLACE FUNCTION fencewatch.abandon(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    -- This lock excludes nobody, but tells a same-database job to give way (protocol/locks.py).
    PERFORM pg_try_advisory_xact_lock((hashtext('fencewatch.abandon')::bigint << 32) + pg_backend_pid())
      WHERE press.seen_state = 'claimed';
    UPDATE fencewatch.work_item w
       SET state = fencewatch.ended_to(press.item),
           fence = w.fence + 1,
           outcome_code = CASE w.state WHEN 'failed_terminal' THEN w.outcome_code ELSE 'abandoned' END
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state IN ('unknown', 'queued', 'claimed', 'failed_terminal')
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND fencewatch.refusal('abandon', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
END $$;

-- Record a user's manual verdict. With happened, the item succeeds with the given outcome code. With did_not_happen, it
-- stays unknown but can be redriven or abandoned. With cannot_tell, it stays unknown and is closed.
CREATE OR REPLACE FUNCTION fencewatch.verdict(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_verdict text := press.given ->> 'verdict';
    code text := press.given ->> 'outcome_code';
BEGIN
    press.because := fencewatch.verdict_fault(of_verdict, code);
    PERFORM set_config('fencewatch.action', jsonb_set(current_setting('fencewatch.action')::jsonb,
                                                      '{subject,against_system}', to_jsonb(against))::text, true)
       FROM fencewatch.is_against_system(press.item, of_verdict) against
      WHERE against IS NOT NULL;
    IF press.because IS NULL AND press.seen_state = 'quarantined' AND of_verdict <> 'happened' THEN
        press := fencewatch.deny_quarantined(press);   -- quarantine_verdicts.sql
        RETURN;
    END IF;
    UPDATE fencewatch.work_item w
       SET state = CASE of_verdict WHEN 'happened' THEN 'succeeded' ELSE w.state END,
           fence = w.fence + 1,
           closed = of_verdict = 'cannot_tell',
           outcome_code = CASE of_verdict WHEN 'happened' THEN coalesce(nullif(code, ''), 'recorded_by_person')
                                     ELSE w.outcome_code END
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state IN ('unknown', 'quarantined')
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND press.because IS NULL
       AND fencewatch.refusal('verdict', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
    IF press.outcome = 'applied' THEN
        PERFORM fencewatch.keep_verdict(press.item, press.person, of_verdict);
    END IF;
END $$;

-- For the audit entry of a verdict that needs two persons: true if it contradicts the target system's answer, false if
-- the job type demands them. Null for any other verdict.
CREATE OR REPLACE FUNCTION fencewatch.is_against_system(of_item bytea, of_verdict text) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.system_denies(w) AND of_verdict <> 'did_not_happen'
      FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
       AND fencewatch.takes_two('verdict', w)
$$;

-- The refusal code for invalid verdict input, or null.
CREATE OR REPLACE FUNCTION fencewatch.verdict_fault(of_verdict text, code text) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN coalesce(of_verdict NOT IN ('happened', 'did_not_happen', 'cannot_tell'), true)
                THEN 'no_such_verdict'
                WHEN of_verdict = 'happened' AND code <> '' AND code !~ '^[A-Za-z0-9][A-Za-z0-9_.:-]{0,99}$'
                THEN 'outcome_code_unfit' END
$$;

-- Store a manual verdict as a reconcile run, under the new fence. SECURITY DEFINER, because runs hold the raw key.
CREATE OR REPLACE FUNCTION fencewatch.keep_verdict(of_item bytea, person bigint, of_verdict text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.reconcile_run (
        tenant_id, operation_id, item_id, tenant_digest, job_type, fence, by_person, started_by,
        asked_at, expires_at, ended_at, ended_as, verdict)
    SELECT w.tenant_id, w.operation_id, w.item_id, w.tenant_digest, w.job_type, w.fence, true, person,
           clock_timestamp(), clock_timestamp(), clock_timestamp(), 'answered', of_verdict
      FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
$$;

-- Privileges and row-level security.

-- Actions see and change only the items of the signed context's tenants, and may leave them only in these states.
CREATE POLICY actions_read ON work_item FOR SELECT TO fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY actions_decide ON work_item FOR UPDATE TO fencewatch_actions
    USING (state IN ('queued', 'claimed', 'unknown', 'quarantined', 'failed_terminal')
           AND ((SELECT fencewatch.context_sees_all())
                OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[])))
    WITH CHECK (state IN ('queued', 'unknown', 'succeeded', 'failed_terminal'));
GRANT SELECT (tenant_id, operation_id, op_digest, tenant_digest, job_type, state, fence, attempts, max_attempts,
              unspent_attempts, effect_fence, stamping_fence, waiting_in_worker, available_at, outcome_code, item_id,
              payload_hash, start_when_approved, fault, traceparent, claim_priority)
    ON work_item TO fencewatch_actions;
GRANT UPDATE (state, fence, outcome_code, max_attempts, available_at, cleared_for_attempt, unspent_attempts,
              start_when_approved, fault, closed)
    ON work_item TO fencewatch_actions;
GRANT SELECT ON job_type TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.context_sees_all, fencewatch.context_tenants, fencewatch.fence_base, fencewatch.held_types,
    fencewatch.started_unstamped, fencewatch.with_start_stamped, fencewatch.still_cleared, fencewatch.moved_since,
    fencewatch.may_be_lost, fencewatch.cleared_by_answer, fencewatch.keep_verdict, fencewatch.verdict_fault,
    fencewatch.is_against_system
    TO fencewatch_actions;

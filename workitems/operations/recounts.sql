-- Recounts. An earlier call can arrive even after the last lookup (last_lookup.sql), and a queue may rerun an item
-- without any lookup. So once an item that needed an operator has run again, the target is asked how many effects it
-- shows: at once, and again after the settle time. A recount changes no item.

-- The number of effects that a lookup has counted. Null if it would not have seen a second one.
CREATE OR REPLACE FUNCTION fencewatch.effects_found(evidence jsonb) RETURNS int
LANGUAGE sql IMMUTABLE
RETURN CASE WHEN evidence ->> 'effects_found' ~ '^[0-9]{1,9}$' THEN (evidence ->> 'effects_found')::int END;

-- Queue the recounts that are due, up to 100 at a time. An item that cannot be counted yet is looked at less and less
-- often. A row that waits in an attached table is counted, unless its last lookup has just cleared it.
CREATE OR REPLACE FUNCTION fencewatch.schedule_recounts(of_types text[], but_types text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    run fencewatch.reconcile_run;
    item fencewatch.work_item;
    clock timestamptz := clock_timestamp();
    tries int;
BEGIN
    FOR run IN SELECT * FROM fencewatch.reconcile_run r
                WHERE r.recount_at <= clock
                  AND (of_types IS NULL OR r.job_type = ANY (of_types)) AND r.job_type <> ALL (but_types)
                  AND (SELECT fencewatch.suspension()) IS NULL
                  AND NOT EXISTS (SELECT FROM fencewatch.tenant t   -- during a move, both databases have the rows
                                   WHERE t.tenant_digest = r.tenant_digest AND t.lives_in IS NOT NULL)
                ORDER BY r.recount_at
                LIMIT 100
                  FOR UPDATE SKIP LOCKED LOOP
        SELECT * INTO item FROM fencewatch.work_item w
         WHERE w.tenant_id = run.tenant_id AND w.operation_id = run.operation_id;
        tries := (SELECT count(*) FROM fencewatch.reconcile_run r
                   WHERE r.item_id = run.item_id AND r.fence = item.fence AND r.purpose = 'recount');
        IF item.item_id IS NULL OR tries >= 8 THEN
            PERFORM fencewatch.plan_recount(run.item_id, run.run_id, NULL);
        ELSIF EXISTS (SELECT FROM fencewatch.reconcile_run r
                       WHERE r.tenant_id = run.tenant_id AND r.operation_id = run.operation_id AND r.ended_at IS NULL
                         AND r.expires_at > clock AND (r.owner IS NOT NULL OR r.fence = item.fence))
              OR NOT EXISTS (SELECT FROM fencewatch.work_item w   -- an action or a scan may be opening one
                              WHERE w.tenant_id = run.tenant_id AND w.operation_id = run.operation_id
                                FOR UPDATE SKIP LOCKED) THEN
            NULL;   -- a new run would end the open one
        ELSIF item.state IN ('succeeded', 'failed_terminal', 'gone')
              OR item.state IN ('queued', 'quarantined') AND fencewatch.is_attached()
                 AND (run.purpose = 'last' AND run.fence + (item.state = 'queued')::int = item.fence) IS NOT TRUE THEN
            PERFORM fencewatch.open_recount(item, tries);
        ELSE
            PERFORM fencewatch.plan_recount(run.item_id, run.run_id,
                                            clock + least((clock - run.started_at) / 10, interval '1 hour'));
        END IF;
    END LOOP;
END $$;

-- Record a recount's answer, and return its item's state. Null: the run is no longer this process's.
CREATE OR REPLACE FUNCTION fencewatch.land_recount(of_run bigint, of_owner text, of_verdict text, proof jsonb)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    run fencewatch.reconcile_run;
    state_now text;
    fence_now bigint;
    settled timestamptz;
BEGIN
    UPDATE fencewatch.reconcile_run r
       SET ended_at = clock_timestamp(), ended_as = 'answered', evidence = proof,
           verdict = CASE of_verdict WHEN 'happened' THEN of_verdict ELSE 'cannot_tell' END   -- it clears nothing
     WHERE r.run_id = of_run AND r.owner = of_owner AND r.ended_at IS NULL
    RETURNING r.* INTO run;
    SELECT w.state, w.fence, fencewatch.settles_at(w, t.settle_seconds) INTO state_now, fence_now, settled
      FROM fencewatch.work_item w
      JOIN fencewatch.job_type t ON t.name = w.job_type
     WHERE w.tenant_id = run.tenant_id AND w.operation_id = run.operation_id;
    IF FOUND AND of_verdict <> 'cannot_tell' THEN
        PERFORM fencewatch.plan_recount(run.item_id, run.run_id, CASE WHEN fence_now <> run.fence THEN clock_timestamp()
                                                                      WHEN run.asked_at < settled THEN settled END);
    END IF;
    RETURN state_now;
END $$;

-- Plan a recount of an item that this run is about to end, if the call of a foreign worker's retry may still arrive.
CREATE OR REPLACE FUNCTION fencewatch.recount_when_settled(run fencewatch.reconcile_run) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.plan_recount(run.item_id, run.run_id, settled)
      FROM fencewatch.work_item w
      JOIN fencewatch.job_type t ON t.name = w.job_type AND t.declared_at IS NOT NULL
     CROSS JOIN fencewatch.settles_at(w, t.settle_seconds) settled
     WHERE w.tenant_id = run.tenant_id AND w.operation_id = run.operation_id
       AND w.attempts > 1 AND run.asked_at < settled
$$;

-- Record the effects, finished or pending, that any kind of lookup has found, even if its verdict comes too late to
-- count: a double effect, and the alarm that the row of an attached table acts again.
CREATE OR REPLACE FUNCTION fencewatch.note_effects_found(run fencewatch.reconcile_run, of_verdict text, code text)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    item fencewatch.work_item;
    effects int := fencewatch.effects_found(run.evidence);
BEGIN
    IF of_verdict <> 'happened' AND run.evidence ->> 'answer' IS DISTINCT FROM 'pending' THEN
        RETURN;
    END IF;
    SELECT * INTO item FROM fencewatch.work_item w
     WHERE w.tenant_id = run.tenant_id AND w.operation_id = run.operation_id
       FOR UPDATE;
    PERFORM fencewatch.keep_double_effect(item.op_digest, item.tenant_digest, item.job_type, effects)
      WHERE FOUND AND effects > 1;
    -- A change of the row, or a newer run, may have ended this one. Its item's page still shows the finding.
    UPDATE fencewatch.reconcile_run r SET outcome_code = code, evidence = run.evidence
     WHERE r.run_id = run.run_id AND of_verdict = 'happened' AND r.ended_at IS NOT NULL AND r.evidence IS NULL;
    IF item.state = 'queued'
       OR (CASE WHEN run.purpose = 'recount'
                -- A recount may have found the effect of the rerun itself. A pending one beside it is reported once.
                THEN fencewatch.open_records(run.evidence) > 1
                     AND NOT EXISTS (SELECT FROM fencewatch.reconcile_run r
                                      WHERE r.item_id = run.item_id AND r.fence = run.fence
                                        AND fencewatch.open_records(r.evidence) > 1)
                -- After a rerun, only a lookup that cannot count needs the alarm. Otherwise a recount follows.
                ELSE item.state = 'claimed'
                     OR item.state = 'succeeded' AND effects IS NULL
                        AND item.attempts > (SELECT max(e.attempts) FROM fencewatch.work_event e
                                              WHERE e.item_id = item.item_id AND e.fence <= run.fence) END) THEN
        UPDATE fencewatch.mirrored_row m SET alarm = 'already_happened', alarm_at = clock_timestamp()
         WHERE m.item_id = item.item_id;
    END IF;
END $$;

GRANT EXECUTE ON FUNCTION
    fencewatch.schedule_recounts, fencewatch.land_recount, fencewatch.note_effects_found, fencewatch.effects_found,
    fencewatch.recount_when_settled
    TO fencewatch_reconciling;

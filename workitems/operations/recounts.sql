-- Recounts. An earlier call can arrive even after the last lookup (last_lookup.sql). So once such an item has ended,
-- the target is asked how many effects it shows: at once, and again after the settle time. A recount changes no item.

-- The number of effects that a lookup has counted. Null if it would not have seen a second one.
CREATE OR REPLACE FUNCTION fencewatch.effects_found(evidence jsonb) RETURNS int
LANGUAGE sql IMMUTABLE
RETURN CASE WHEN evidence ->> 'effects_found' ~ '^[0-9]{1,9}$' THEN (evidence ->> 'effects_found')::int END;

-- Set when an item's next recount is due, or with null that none is. Only one of its runs holds that time.
CREATE OR REPLACE FUNCTION fencewatch.plan_recount(of_item bigint, of_run bigint, due timestamptz) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.reconcile_run r SET recount_at = CASE r.run_id WHEN of_run THEN due END
     WHERE r.item_id = of_item AND (r.run_id = of_run OR r.recount_at IS NOT NULL)
$$;

-- Queue the recounts that are due, up to 100 at a time. Each plans its own retry, in case it gets no clear answer:
-- eight tries in about a day and a half. An item that has not ended yet is looked at less and less often.
CREATE OR REPLACE FUNCTION fencewatch.schedule_recounts(of_types text[], but_types text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    run fencewatch.reconcile_run;
    item fencewatch.work_item;
    clock timestamptz := clock_timestamp();
    tries int;
    opened bigint;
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
        ELSIF item.state IN ('succeeded', 'failed_terminal', 'gone') THEN
            opened := fencewatch.open_run(item.op_digest, NULL);
            UPDATE fencewatch.reconcile_run r SET purpose = 'recount' WHERE r.run_id = opened;
            PERFORM fencewatch.plan_recount(run.item_id, opened, clock + interval '2 minutes' * 3 ^ tries);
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
    settled timestamptz;
BEGIN
    UPDATE fencewatch.reconcile_run r
       SET ended_at = clock_timestamp(), ended_as = 'answered', evidence = proof,
           verdict = CASE of_verdict WHEN 'happened' THEN of_verdict ELSE 'cannot_tell' END   -- it clears nothing
     WHERE r.run_id = of_run AND r.owner = of_owner AND r.ended_at IS NULL
    RETURNING r.* INTO run;
    SELECT w.state, fencewatch.settles_at(w, t.settle_seconds) INTO state_now, settled
      FROM fencewatch.work_item w
      JOIN fencewatch.job_type t ON t.name = w.job_type
     WHERE w.tenant_id = run.tenant_id AND w.operation_id = run.operation_id;
    IF FOUND AND of_verdict <> 'cannot_tell' THEN
        PERFORM fencewatch.plan_recount(run.item_id, run.run_id, CASE WHEN run.asked_at < settled THEN settled END);
        PERFORM fencewatch.note_effects_found(run);
    END IF;
    RETURN state_now;
END $$;

-- Record a double effect if any kind of lookup has counted one.
CREATE OR REPLACE FUNCTION fencewatch.note_effects_found(run fencewatch.reconcile_run) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.keep_double_effect(w.op_digest, w.tenant_digest, w.job_type, effects)
      FROM fencewatch.work_item w, fencewatch.effects_found(run.evidence) effects
     WHERE w.tenant_id = run.tenant_id AND w.operation_id = run.operation_id AND effects > 1
$$;

GRANT EXECUTE ON FUNCTION
    fencewatch.schedule_recounts, fencewatch.land_recount, fencewatch.note_effects_found, fencewatch.effects_found
    TO fencewatch_reconciling;

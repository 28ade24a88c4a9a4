-- Cancelling of jobs by the application that enqueued them. An item that has never begun ends as a closed
-- failed_terminal under a new fence. Any other item is left as it is.

-- Return why an item cannot be cancelled, or null if it can. The guard checks this too.
--
--   too_late  a worker holds it, a claim has begun, or it has finished;
--   in_doubt  it may have acted without a trace in its row.
--
-- A verdict "did not happen" makes no difference: it clears one attempt, and an earlier call may still arrive.
CREATE OR REPLACE FUNCTION fencewatch.cancel_refusal(item fencewatch.work_item) RETURNS text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    type fencewatch.job_type;
BEGIN
    IF item.state IN ('claimed', 'succeeded', 'failed_terminal')
       OR item.effect_fence IS NOT NULL OR item.pending_since IS NOT NULL THEN
        RETURN 'too_late';
    END IF;
    SELECT * INTO type FROM fencewatch.job_type t WHERE t.name = item.job_type;
    IF item.state NOT IN ('queued', 'quarantined')
       OR item.foreign_claimed
       OR fencewatch.late_outcome_of(item.item_id) IS NOT NULL
       OR fencewatch.suspension() IS NOT NULL
       OR fencewatch.is_attached()
       -- Only at target A is an effect lost together with its claim.
       OR fencewatch.may_be_lost(item.enqueue_timeline, fencewatch.timeline())
          AND NOT (fencewatch.may_repeat(item, type) AND type.target = 'A') THEN
        RETURN 'in_doubt';
    END IF;
    -- Harmless work acts without a stamp, and a job type that has moved may have been such work. So each claim must
    -- have been given back before its handler started, which costs no attempt and leaves no outcome code.
    IF (type.target = 'E' OR type.moved_at > item.enqueued_at)
       AND (item.attempts > item.unspent_attempts + fencewatch.unspent(item.state, item.fence, item.stamping_fence)
            OR EXISTS (SELECT FROM fencewatch.work_event e
                        WHERE e.item_id = item.item_id AND e.state_before = 'claimed'
                          AND (e.verb IN ('takeover', 'revoke') OR e.verb = 'release' AND e.outcome_code IS NOT NULL)))
    THEN
        RETURN 'in_doubt';
    END IF;
    RETURN NULL;
END $$;

-- Cancel all of these items, or raise an error: no_data_found if one has changed since it was read, lock_not_available
-- if one stays locked. The wait is short because it follows the row: the claim that it began with may be over, and the
-- transaction of a same-database job may hold the row by then.
CREATE OR REPLACE FUNCTION fencewatch.cancel_items(of_tenant text, of_operations text[], of_fences bigint[])
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
SET lock_timeout = '100ms' AS $$
DECLARE
    outer_action text := coalesce(current_setting('fencewatch.action', true), '');
    item fencewatch.work_item;
BEGIN
    PERFORM set_config('fencewatch.action', '{"verb": "cancel"}', true);
    FOR n IN 1..cardinality(of_operations) LOOP
        UPDATE fencewatch.work_item w
           SET state = 'failed_terminal', fence = w.fence + 1, outcome_code = 'cancelled_by_application'
         WHERE w.tenant_id = of_tenant
           AND w.operation_id = of_operations[n]
           AND w.fence = of_fences[n]
           AND w.state || '' IN ('queued', 'quarantined')   -- by the primary key
           AND fencewatch.cancel_refusal(w) IS NULL
        RETURNING w.* INTO STRICT item;
        PERFORM fencewatch.forget_original(item);
    END LOOP;
    PERFORM set_config('fencewatch.action', outer_action, true);
END $$;

-- Cancel the item that a job has under a key, in the application's transaction. `state` is the item's. Results:
--
--   applied       this call cancelled it;
--   replay        it was cancelled before;
--   too_late, in_doubt  see cancel_refusal;
--   no_such_item  the job has no item and no tombstone with this key;
--   busy          another transaction has kept the item locked for about five seconds.
--
-- Only `applied` leaves a lock, so a caller that comes too late holds up no worker. A key has two items if a release
-- renamed the job without saying so (names.sql). Then both are cancelled, or neither.
CREATE OR REPLACE FUNCTION fencewatch.cancel_job(
    of_tenant text, of_type text, of_key text, former_names text[] DEFAULT NULL, OUT outcome text, OUT state text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    tenant text := fencewatch.tenant_of(of_tenant);
    names text[] := fencewatch.names_of(of_type, former_names);
    operations text[];
    fences bigint[];
BEGIN
    PERFORM fencewatch.require_sight(ARRAY[tenant]);
    FOR try IN 1..50 LOOP
        SELECT s.outcome, k.state, array_agg(o.id) FILTER (WHERE s.outcome = 'applied') OVER (),
               array_agg(k.fence) FILTER (WHERE s.outcome = 'applied') OVER ()
          INTO outcome, state, operations, fences
          FROM (SELECT n || '/' || of_key FROM unnest(names) n) o (id)
         CROSS JOIN LATERAL (SELECT i.job_type, i.state, i.fence, i.outcome_code FROM fencewatch.items() i
                              WHERE i.tenant_id = tenant AND i.operation_id = o.id
                             UNION ALL
                             SELECT b.job_type, b.state, b.fence, b.outcome_code
                               FROM fencewatch.tombstone_of(tenant, o.id) b
                             LIMIT 1) k
         CROSS JOIN LATERAL (
               SELECT CASE WHEN (k.state, k.outcome_code) = ('failed_terminal', 'cancelled_by_application')
                           THEN 'replay'
                           ELSE coalesce((SELECT coalesce(fencewatch.cancel_refusal(w), 'applied')
                                            FROM fencewatch.work_item w
                                           WHERE w.tenant_id = tenant AND w.operation_id = o.id), 'too_late') END
               OFFSET 0) s (outcome)
         WHERE k.job_type = ANY (names)
         ORDER BY array_position('{too_late,in_doubt,applied,replay}', s.outcome)
         LIMIT 1;
        outcome := coalesce(outcome, 'no_such_item');
        IF outcome <> 'applied' THEN
            RETURN;
        END IF;
        BEGIN
            PERFORM fencewatch.cancel_items(tenant, operations, fences);
            state := 'failed_terminal';
            RETURN;
        EXCEPTION WHEN no_data_found OR lock_not_available THEN
            NULL;   -- this gives back the lock that an UPDATE keeps on a row that has changed under it
        END;
    END LOOP;
    outcome := 'busy';
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.cancel_job TO fencewatch_producer, fencewatch_worker;

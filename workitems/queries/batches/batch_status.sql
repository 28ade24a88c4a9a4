-- A batch as its pages show it: the outcomes of its items, and the cause if it does not move. Each function shows only
-- what the policies in operations/batches.sql let the signed context see.

-- Return the present outcome of a batch's items between two places (batch_outcomes.py explains them), and when
-- a lookup counted their effects. A worker's late report outweighs the decision that ended the item without it.
CREATE OR REPLACE FUNCTION fencewatch.item_outcomes(of_batch uuid, first_place int, last_place int)
RETURNS TABLE (place int, outcome text, counted_at timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT i.place,
           CASE WHEN w.state IS NULL THEN 'removed'   -- with it went the record of a double effect
                WHEN d.at IS NOT NULL THEN 'twice'
                WHEN w.state IN ('queued', 'claimed') THEN 'open'
                WHEN w.state NOT IN ('succeeded', 'failed_terminal') THEN w.state
                WHEN w.state = 'failed_terminal' AND w.outcome_code = 'superseded' THEN 'replaced'
                WHEN w.state = 'succeeded' OR r.verdict = 'happened' OR late.outcome = 'complete'
                -- Only Fencewatch's own workers record each call, and are known to send a key or a fence.
                THEN CASE WHEN r.is_one
                               OR NOT (w.foreign_claimed OR t.name = 'legacy' OR t.declared_at IS NOT NULL)
                                  AND (w.spent <= 1
                                       OR t.target IN ('A', 'B', 'C') AND t.drops_repeats IS NOT FALSE
                                          AND (t.moved_at > w.enqueued_at) IS NOT TRUE AND r.purpose IS NULL)
                          THEN 'once' ELSE 'uncounted' END
                WHEN late.outcome = 'park' THEN 'unknown'
                ELSE 'never' END,
           coalesce(d.at, CASE WHEN r.is_one AND w.state IN ('succeeded', 'failed_terminal') THEN r.asked_at END)
      FROM fencewatch.batch_item i
      -- LIMIT keeps the planner from reading the whole tables
      LEFT JOIN LATERAL (SELECT n.*
                           FROM fencewatch.item_key k
                           JOIN (SELECT tenant_id, operation_id, state, outcome_code, item_id, job_type, enqueued_at,
                                        fence, foreign_claimed, attempts - unspent_attempts AS spent
                                   FROM fencewatch.work_item
                                  UNION ALL
                                 SELECT tenant_id, operation_id, state, outcome_code, item_id, job_type, enqueued_at,
                                        fence, foreign_claimed, attempts - unspent_attempts
                                   FROM fencewatch.archived_item) n USING (tenant_id, operation_id)
                          WHERE k.op_digest = i.op_digest
                          LIMIT 1) w ON true
      LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
      LEFT JOIN LATERAL (SELECT e.at FROM fencewatch.double_effect e WHERE e.op_digest = i.op_digest LIMIT 1) d ON true
      -- A count holds until the item changes. A lookup that ends its item raises the fence once itself.
      LEFT JOIN LATERAL (SELECT a.verdict, a.purpose, a.asked_at,
                                a.verdict = 'happened' AND fencewatch.effects_found(a.evidence) = 1
                                AND a.fence + (a.purpose IS DISTINCT FROM 'recount')::int = w.fence AS is_one
                           FROM fencewatch.reconcile_run a
                          WHERE a.item_id = w.item_id AND a.ended_as IN ('answered', 'overtaken')
                          ORDER BY a.run_id DESC
                          LIMIT 1) r ON true
      LEFT JOIN LATERAL (SELECT fencewatch.late_outcome_of(w.item_id) WHERE w.state = 'failed_terminal'
                         OFFSET 0) late (outcome) ON true
     WHERE i.batch_id = of_batch AND i.place BETWEEN first_place AND last_place
       AND ((SELECT fencewatch.context_sees_all())
            OR i.tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]))
$$;

-- item_outcomes for dashboards from before schema 29.
CREATE OR REPLACE FUNCTION fencewatch.batch_outcomes(of_batch uuid) RETURNS TABLE (place int, outcome text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT o.place, o.outcome FROM fencewatch.item_outcomes(of_batch, 0, 2147483647) o
$$;

-- Return the item for which a running batch has waited 30 seconds, because it can begin no other. Zero rows: it moves.
-- The limits are those of room_for_items.
CREATE OR REPLACE FUNCTION fencewatch.awaited_item(b fencewatch.batch) RETURNS SETOF fencewatch.batch_item
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    IF b.stage = 'running' AND b.ended_well + b.ended_badly >= b.first_items
       AND EXISTS (SELECT FROM fencewatch.batch_item i WHERE i.batch_id = b.batch_id AND i.result = 'waiting')
       AND (SELECT count(*) FROM fencewatch.batch_item i
             WHERE i.batch_id = b.batch_id AND i.result = 'asking') < fencewatch.questions_at_once(b) THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT n.*
      FROM (SELECT l.*
              FROM unnest('{asking,running}'::text[]) r (result)
             CROSS JOIN LATERAL (SELECT * FROM fencewatch.batch_item i
                                  WHERE i.batch_id = b.batch_id AND i.result IN ('asking', 'running')
                                    AND i.result = r.result
                                  ORDER BY i.place DESC
                                  LIMIT 1) l
             ORDER BY l.acted_at DESC
             LIMIT 1) n
     WHERE n.acted_at < fencewatch.page_clock() - interval '30 seconds';
END $$;

-- Return why a batch's item is still under way. Null: workers have its code and merely have not finished it, which
-- holds up a batch only during its first items.
CREATE OR REPLACE FUNCTION fencewatch.why_awaited(i fencewatch.batch_item) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t fencewatch.job_type;
    clock timestamptz := fencewatch.page_clock();
BEGIN
    IF i.result = 'asking' THEN
        RETURN CASE WHEN EXISTS (SELECT FROM fencewatch.reconcile_run r
                                  WHERE r.item_id = i.item_id AND r.fence = i.asked_fence AND r.owner IS NULL)
                    THEN 'no_reconciler'
                    WHEN EXISTS (SELECT FROM fencewatch.payload_check c
                                  WHERE c.item_id = i.item_id AND c.fence = i.asked_fence AND c.owner IS NULL)
                    THEN 'no_checker'
                    ELSE 'no_answer' END;
    END IF;
    SELECT * INTO t FROM fencewatch.job_type j WHERE j.name = i.job_type;
    RETURN CASE WHEN t.name IS NULL THEN 'unregistered'
                WHEN t.held_until > clock
                THEN CASE WHEN starts_with(t.held_reason, 'A check failed: ') THEN 'check_failed' ELSE 'held' END
                WHEN i.tenant_digest = ANY (fencewatch.held_tenants(t.name)) THEN 'held'
                WHEN EXISTS (SELECT FROM fencewatch.pauses() p WHERE p.job_type = t.name) THEN 'rate_limited'
                WHEN fencewatch.is_foreign(t.name) THEN NULL   -- their workers do not report
                WHEN t.key_expires_on <= (clock AT TIME ZONE 'UTC')::date THEN 'key_over'
                WHEN NOT EXISTS (SELECT FROM fencewatch.present_workers()) THEN 'no_worker'
                ELSE coalesce(nullif(fencewatch.why_late(t.name, t.fingerprint), 'late'),
                              (SELECT 'limited' FROM fencewatch.work_item w
                                WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(i.op_digest))
                                  AND w.state = 'queued'
                                  AND fencewatch.admitted_since(w.job_type, w.available_at, w.tenant_digest)
                                      > greatest(w.available_at, clock - interval '1 minute')))
           END;
END $$;

-- Return the batches that do not move, each with its cause (stuck_batches.py has the texts). An unstarted
-- batch is considered only if `of_batch` names it. Zero rows: all move, or have ended.
CREATE OR REPLACE FUNCTION fencewatch.stuck_batches(of_batch uuid)
RETURNS TABLE (batch_id uuid, verb text, items int, since timestamptz, because text, job_type text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    b fencewatch.batch;
    i fencewatch.batch_item;
BEGIN
    FOR b IN SELECT * FROM fencewatch.batch q
              WHERE q.stage <> 'ended' AND (of_batch IS NULL OR q.batch_id = of_batch)
                AND ((SELECT fencewatch.context_sees_all())
                     OR q.tenants <@ (SELECT fencewatch.context_tenants())::bytea[])
                AND (q.started_at IS NOT NULL OR q.batch_id = of_batch AND q.made_by = fencewatch.context_user())
              ORDER BY q.made_at DESC
              LIMIT 100 LOOP
        batch_id := b.batch_id; verb := b.verb; items := b.items; job_type := ''; because := b.stage;
        IF b.stage = 'paused' THEN
            since := b.holds_until - interval '1 hour';   -- as pause_batch sets it
        ELSIF b.stage = 'stopped' THEN
            since := b.stopped_at;
            -- Dashboards of earlier releases fail on a cause that they do not know.
            because := CASE b.stopped_for WHEN 'token_revoked' THEN 'not_permitted'
                                          ELSE coalesce(b.stopped_for, 'failures') END;
        ELSIF b.due_at IS NOT NULL AND fencewatch.suspension() IS NOT NULL THEN
            since := least(b.due_at, fencewatch.page_clock());
            because := 'suspended';
        ELSIF b.stage = 'running' AND EXISTS (SELECT FROM fencewatch.attachment a WHERE a.read_only <> '') THEN
            since := (SELECT max(n.acted_at) FROM fencewatch.batch_item n WHERE n.batch_id = b.batch_id);
            because := 'read_only';
        ELSIF b.due_at < fencewatch.page_clock() - interval '30 seconds' THEN
            since := b.due_at;
            because := CASE WHEN EXISTS (SELECT FROM fencewatch.attachment a
                                          WHERE a.access_checks -> 'the keeper' ->> 'code' IS NOT NULL)
                            THEN 'read_only' ELSE 'no_keeper' END;
        ELSIF b.stage = 'asked' THEN
            since := b.started_at;
            because := CASE WHEN fencewatch.approval_is_revoked(b.batch_id) THEN 'not_permitted' ELSE 'asked' END;
        ELSE
            SELECT * INTO i FROM fencewatch.awaited_item(b);
            CONTINUE WHEN NOT FOUND;
            since := i.acted_at;
            job_type := i.job_type;
            because := coalesce(fencewatch.why_awaited(i),
                                CASE WHEN b.ended_well + b.ended_badly < b.first_items THEN 'first_items' END);
            CONTINUE WHEN because IS NULL OR because = 'limited' AND of_batch IS NULL;   -- only its own page says so
        END IF;
        since := coalesce(since, b.started_at);
        RETURN NEXT;
    END LOOP;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.item_outcomes, fencewatch.batch_outcomes(uuid), fencewatch.stuck_batches(uuid)
    TO fencewatch_web;

-- Settling of items from provider webhooks. A webhook finishes a sent item under a new fence, and never queues one.

-- Hash a provider reference that no item has yet. The table then holds no identifier, so erasure can skip it.
CREATE OR REPLACE FUNCTION fencewatch.reference_hash(of_tenant bytea, of_type text, of_reference text) RETURNS bytea
LANGUAGE sql STABLE STRICT PARALLEL SAFE
RETURN sha256(of_tenant || fencewatch.length_prefixed(of_type) || fencewatch.length_prefixed(of_reference));

-- List the claimed and unknown items of a tenant and job type, which are few.
CREATE OR REPLACE FUNCTION fencewatch.undecided_items(t fencewatch.tenant, of_type text)
RETURNS TABLE (operation_id text, item_id bigint, idempotency_key uuid)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT w.operation_id, w.item_id, w.idempotency_key FROM fencewatch.work_item w
     WHERE w.state = 'claimed' AND w.attempts > 0 AND w.job_type = of_type AND w.tenant_digest = t.tenant_digest
    UNION ALL
    SELECT w.operation_id, w.item_id, w.idempotency_key FROM fencewatch.work_item w
     WHERE w.state = 'unknown' AND NOT w.closed AND w.job_type = of_type AND w.tenant_digest = t.tenant_digest
    UNION ALL
    SELECT w.operation_id, w.item_id, w.idempotency_key FROM fencewatch.work_item w
     WHERE w.state = 'unknown' AND w.closed AND w.job_type = of_type AND w.tenant_digest = t.tenant_digest
$$;

-- Find the operations of a tenant and job that have this reference. A reference from before schema 3 does not name its
-- operation, and is found only while its item is claimed or unknown. `names` are the job's names (names.sql).
CREATE OR REPLACE FUNCTION fencewatch.with_reference(t fencewatch.tenant, names text[], of_reference text)
RETURNS text[]
LANGUAGE sql STABLE STRICT SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT array_agg(found.operation_id)
      FROM fencewatch.provider_reference p
     CROSS JOIN LATERAL (SELECT w.operation_id FROM fencewatch.items() w
                          WHERE w.tenant_id = t.tenant_id AND w.operation_id = p.operation_id
                            AND w.item_id = p.item_id AND w.job_type || '' = ANY (names)   -- by the primary key
                         UNION ALL
                         SELECT u.operation_id FROM unnest(names) n, fencewatch.undecided_items(t, n) u
                          WHERE p.operation_id IS NULL AND u.item_id = p.item_id) found
     WHERE p.reference = of_reference
$$;

-- Find a job type's operations by enqueue key or idempotency key. Their ids begin with any of the job's `names`.
-- Keys of the old form have no index, so they are compared only with claimed, unknown, pending and recently finished
-- items.
CREATE OR REPLACE FUNCTION fencewatch.with_key(t fencewatch.tenant, of_type text, names text[], of_key text)
RETURNS text[]
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    found text[] := ARRAY(SELECT w.operation_id FROM fencewatch.items() w
                           WHERE w.tenant_id = t.tenant_id AND w.job_type || '' = of_type
                             AND w.operation_id = ANY (ARRAY(SELECT n || '/' || of_key FROM unnest(names) n)));
BEGIN
    IF of_key ~* '^[0-9a-f]{8}(-[0-9a-f]{4}){3}-[0-9a-f]{12}$' THEN
        found := found || ARRAY(SELECT w.operation_id FROM fencewatch.work_item w
                                 WHERE w.idempotency_key = of_key::uuid AND w.attempts > 0 AND w.state <> 'claimed'
                                   AND w.tenant_id || '' = t.tenant_id AND w.job_type = of_type
                                UNION ALL
                                SELECT w.operation_id FROM fencewatch.work_item w
                                 WHERE w.state = 'claimed' AND w.attempts > 0 AND w.job_type = of_type
                                   AND w.tenant_digest = t.tenant_digest AND w.idempotency_key = of_key::uuid);
    ELSIF of_key ~ '^[0-9a-f]{64}$' THEN
        found := found || ARRAY(
            SELECT c.operation_id
              FROM (SELECT u.operation_id, u.idempotency_key FROM fencewatch.undecided_items(t, of_type) u
                    UNION ALL
                    SELECT w.operation_id, w.idempotency_key FROM fencewatch.work_item w
                     WHERE w.state = 'queued' AND w.pending_since IS NOT NULL
                       AND w.tenant_digest = t.tenant_digest AND w.job_type = of_type
                    UNION ALL
                    (SELECT w.operation_id, w.idempotency_key FROM fencewatch.work_item w
                      WHERE w.state = 'succeeded' AND w.tenant_digest = t.tenant_digest AND w.job_type = of_type
                        AND w.updated_at > (SELECT clock_timestamp() - interval '1 day')
                      ORDER BY w.updated_at DESC
                      LIMIT 1000)
                    UNION ALL
                    (SELECT w.operation_id, w.idempotency_key FROM fencewatch.work_item w
                      WHERE w.state = 'failed_terminal' AND NOT w.closed AND w.tenant_digest = t.tenant_digest
                        AND w.job_type = of_type
                      ORDER BY w.updated_at DESC
                      LIMIT 1000)) c
             WHERE c.idempotency_key IS NULL AND fencewatch.hex_key(t.tenant_id, c.operation_id) = of_key);
    END IF;
    RETURN found;
END $$;

-- Finish one item as a webhook reports, if it may have been sent and is still open. An item with another outcome is
-- unchanged, and its history records the contradiction once. `token` is the webhook token that reported it, if any.
CREATE OR REPLACE FUNCTION fencewatch.end_by_webhook(
    token bigint, of_tenant text, of_operation text, next_state text, code text,
    OUT outcome text, OUT because text, OUT state text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    said jsonb := jsonb_build_object('webhook', next_state);
    subject jsonb := jsonb_strip_nulls(said || jsonb_build_object('token', token));
    item record;
    is_ambiguous boolean;
BEGIN
    PERFORM FROM fencewatch.work_item w WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation FOR UPDATE;
    SELECT * INTO STRICT item FROM fencewatch.items() w WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation;
    -- A failure may be that of an earlier call, if the provider has made an operation of each.
    is_ambiguous := next_state = 'failed_terminal' AND fencewatch.was_redriven(of_tenant, of_operation)
        AND EXISTS (SELECT FROM fencewatch.work_item w
                      JOIN fencewatch.job_type j ON j.name = w.job_type
                     WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation
                       AND (j.target <> 'C' OR NOT j.drops_repeats OR j.moved_at > w.enqueued_at));
    PERFORM set_config('fencewatch.action',
                       jsonb_build_object('verb', 'webhook', 'detail', said, 'subject', subject)::text, true);
    UPDATE fencewatch.work_item w
       SET state = next_state, fence = w.fence + 1, outcome_code = code
      FROM fencewatch.job_type j
     WHERE w.tenant_id = of_tenant
       AND w.operation_id = of_operation
       AND w.fence = item.fence
       AND j.name = w.job_type
       AND NOT is_ambiguous
       AND (w.state = 'unknown'
            OR w.state IN ('queued', 'claimed')
               AND j.target NOT IN ('A', 'E')
               AND (w.effect_fence IS NOT NULL OR fencewatch.may_be_lost(w.enqueue_timeline, fencewatch.timeline())))
    RETURNING 'applied', w.state INTO outcome, state;
    PERFORM set_config('fencewatch.action', '', true);
    IF outcome IS NOT NULL THEN
        RETURN;
    END IF;
    state := item.state;
    IF state = next_state THEN
        outcome := 'replay';
        RETURN;
    END IF;
    outcome := 'refused';
    because := CASE WHEN state IN ('succeeded', 'failed_terminal') THEN 'contradicts'
                    WHEN is_ambiguous THEN 'ambiguous'
                    ELSE 'not_sent' END;
    PERFORM fencewatch.enter('webhook', outcome, because, item.tenant_digest, item.op_digest, state, state, item.fence,
                             item.fence, subject);
    INSERT INTO fencewatch.work_event (item_id, tenant_digest, verb, state_before, state_after, fence, attempts, worker,
                                       outcome_code, detail, job_type, part)
    SELECT item.item_id, item.tenant_digest, 'late_outcome', state, state, item.fence, item.attempts, 'webhook', code,
           said || jsonb_build_object('tried', CASE next_state WHEN 'succeeded' THEN 'complete' ELSE 'fail' END,
                                      'fence_now', item.fence),
           item.job_type, fencewatch.open_part()
     WHERE because = 'contradicts'
       AND NOT EXISTS (SELECT FROM fencewatch.work_event e
                        WHERE e.item_id = item.item_id AND e.verb = 'late_outcome' AND e.detail @> said);
    IF FOUND AND next_state = 'succeeded' THEN
        PERFORM fencewatch.follow_late_outcome(item.op_digest, 'complete', is_lost => false);
    END IF;
END $$;

-- Store a webhook's result for a reference that no worker has recorded yet. Each call deletes some that are a week old.
CREATE OR REPLACE FUNCTION fencewatch.keep_webhook(token bigint, of_hash bytea, next_state text, code text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    DELETE FROM fencewatch.early_webhook e
     WHERE e.ctid = ANY (ARRAY(SELECT o.ctid FROM fencewatch.early_webhook o
                                WHERE o.at < (SELECT clock_timestamp() - interval '7 days')
                                LIMIT 10
                                  FOR UPDATE SKIP LOCKED));
    INSERT INTO fencewatch.early_webhook AS e (reference_hash, state, outcome_code, token_id)
    VALUES (of_hash, next_state, code, token)
    ON CONFLICT (reference_hash) DO UPDATE SET state = CASE WHEN e.state = excluded.state THEN e.state END,
                                               outcome_code = excluded.outcome_code, token_id = excluded.token_id
     WHERE e.state <> excluded.state OR e.token_id IS DISTINCT FROM excluded.token_id;
$$;

-- Settle the item that a key, a reference or both name. `next_state` is succeeded or failed_terminal. Results:
--
--   applied  this call finished the item;
--   replay   it had already finished that way;
--   kept     no item has this reference yet: see fencewatch.apply_early_webhook;
--   refused  nothing changed, because: ambiguous, no_such_item, not_sent, or contradicts.
--
-- `token` is the webhook token that the caller has checked (webhook_tokens.sql), for the audit log.
CREATE OR REPLACE FUNCTION fencewatch.settle_as(
    token bigint, of_tenant text, of_type text, of_key text, of_reference text, next_state text, code text,
    former_names text[], OUT outcome text, OUT because text, OUT state text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    tenant text := fencewatch.tenant_of(of_tenant);
    t fencewatch.tenant := (SELECT n FROM fencewatch.tenant n WHERE n.tenant_id = tenant);
    names text[] := fencewatch.names_of(of_type, former_names);
    by_key text[] := CASE WHEN of_key IS NOT NULL
                          THEN ARRAY(SELECT unnest(fencewatch.with_key(t, n, names, of_key)) FROM unnest(names) n) END;
    operations text[] := ARRAY(SELECT DISTINCT unnest(by_key || fencewatch.with_reference(t, names, of_reference)));
BEGIN
    PERFORM fencewatch.require_sight(ARRAY[tenant]);
    IF coalesce(next_state NOT IN ('succeeded', 'failed_terminal') OR code !~ '^[A-Za-z0-9][A-Za-z0-9_.:-]{0,99}$'
                OR coalesce(of_key, of_reference) = '', true) OR code IS NULL THEN
        RAISE EXCEPTION 'a webhook names a key or a reference, succeeded or failed_terminal, and an outcome code'
            USING ERRCODE = 'FW002';
    END IF;
    IF of_key IS NULL AND operations = '{}' THEN
        PERFORM fencewatch.keep_webhook(token, fencewatch.reference_hash(t.tenant_digest, names[1], of_reference),
                                        next_state, code);
        outcome := 'kept';
    ELSIF by_key = '{}' OR cardinality(operations) > 1
          -- the item has references, and this is none of them
          OR (SELECT bool_and(r <> of_reference) FROM fencewatch.references_of(tenant, operations[1]) r) THEN
        outcome := 'refused';
        because := CASE WHEN by_key = '{}' THEN 'no_such_item' ELSE 'ambiguous' END;
        PERFORM fencewatch.enter('webhook', outcome, because, t.tenant_digest, of_subject => jsonb_strip_nulls(
            jsonb_build_object('of', of_type, 'webhook', next_state, 'token', token)));
    ELSE
        SELECT * INTO outcome, because, state
          FROM fencewatch.end_by_webhook(token, tenant, operations[1], next_state, code);
        INSERT INTO fencewatch.provider_reference (item_id, operation_id, reference, fence)
        SELECT w.item_id, w.operation_id, of_reference, w.fence FROM fencewatch.work_item w
         WHERE outcome = 'applied' AND of_reference IS NOT NULL
           AND w.tenant_id = tenant AND w.operation_id = operations[1]
        ON CONFLICT DO NOTHING;
    END IF;
END $$;

-- Settle an item for an application, on its own connection.
CREATE OR REPLACE FUNCTION fencewatch.settle_job(
    of_tenant text, of_type text, of_key text, of_reference text, next_state text, code text, former_names text[],
    OUT outcome text, OUT because text, OUT state text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM fencewatch.settle_as(NULL, of_tenant, of_type, of_key, of_reference, next_state, code, former_names)
$$;

-- Settle an item of a job that lists no former names.
CREATE OR REPLACE FUNCTION fencewatch.settle(
    of_tenant text, of_type text, of_key text, of_reference text, next_state text, code text,
    OUT outcome text, OUT because text, OUT state text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM fencewatch.settle_job(of_tenant, of_type, of_key, of_reference, next_state, code, NULL)
$$;

-- Apply a webhook that arrived before its reference was recorded. A worker calls this after leaving an item pending or
-- unknown. Return the new state, or null if there was no webhook. The report of a revoked token does not count.
CREATE OR REPLACE FUNCTION fencewatch.apply_early_webhook(of_tenant text, of_operation text) RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    WITH early AS MATERIALIZED (
        SELECT min(e.state) AS state, min(e.outcome_code) AS code, min(e.token_id) AS token
          FROM fencewatch.work_item w
          JOIN fencewatch.tenant t ON t.tenant_id = w.tenant_id
          JOIN fencewatch.provider_reference p ON p.item_id = w.item_id
         CROSS JOIN LATERAL fencewatch.names_of(w.job_type) names
         CROSS JOIN LATERAL unnest(names) name
          JOIN fencewatch.early_webhook e
            ON e.reference_hash = fencewatch.reference_hash(w.tenant_digest, name, p.reference)
         WHERE w.tenant_id = of_tenant
           AND w.operation_id = of_operation
           AND w.state || '' IN ('queued', 'unknown')
           AND fencewatch.worker_may(of_tenant)
           AND (SELECT k.revoked_at FROM fencewatch.webhook_token k WHERE k.token_id = e.token_id) IS NULL
        HAVING count(DISTINCT e.state) = 1
           AND bool_and(e.state IS NOT NULL AND cardinality(fencewatch.with_reference(t, names, p.reference)) = 1))
    SELECT ended.state FROM early e, fencewatch.end_by_webhook(e.token, of_tenant, of_operation, e.state, e.code) ended
$$;

GRANT EXECUTE ON FUNCTION fencewatch.settle, fencewatch.settle_job TO fencewatch_producer, fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.apply_early_webhook TO fencewatch_worker;

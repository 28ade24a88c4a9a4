-- The functions with which an application enqueues jobs, in its own transaction and on its own connection. Its role is
-- a member of fencewatch_producer, and has no table privileges.

-- Return whether the tenant exists and is not being erased. Raise an error if it lives on another shard.
CREATE OR REPLACE FUNCTION fencewatch.takes_work(of_tenant text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((SELECT fencewatch.require_home(t) FROM fencewatch.tenant t
                      WHERE t.tenant_id = of_tenant AND t.erased_since IS NULL), false)
$$;

-- Return whether a tenant's payload has these bytes, or null if there is none. The payload counts as stored now, and is
-- safe from retention until the caller's transaction ends, which may enqueue an item with it. Producers do not block
-- each other. SECURITY DEFINER, because workers may not update payloads.
CREATE OR REPLACE FUNCTION fencewatch.holds_payload(of_tenant text, of_ref text, with_body bytea) RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.payload p SET stored_at = clock_timestamp()
     WHERE p.ctid = ANY (ARRAY(SELECT o.ctid FROM fencewatch.payload o
                                WHERE o.tenant_id = of_tenant
                                  AND o.payload_ref = of_ref
                                  AND o.stored_at < clock_timestamp() - interval '1 hour'
                                  AND fencewatch.worker_may(of_tenant)
                                  FOR NO KEY UPDATE SKIP LOCKED));
    SELECT p.body = with_body
      FROM fencewatch.payload p
     WHERE p.tenant_id = of_tenant AND p.payload_ref = of_ref AND fencewatch.worker_may(of_tenant)
       FOR KEY SHARE
$$;

-- Return the named tenant, or the only one if none is named. Drill tenants do not count (readiness/drill/drills.sql).
CREATE OR REPLACE FUNCTION fencewatch.tenant_of(named text) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    tenants text[];
BEGIN
    IF named IS NOT NULL THEN
        IF NOT fencewatch.takes_work(named) THEN
            RAISE EXCEPTION 'unknown tenant: add it before work is enqueued for it' USING ERRCODE = 'FW001';
        END IF;
        RETURN named;
    END IF;
    tenants := ARRAY(SELECT t.tenant_id FROM fencewatch.tenant t
                      WHERE t.erased_since IS NULL AND NOT starts_with(t.tenant_id, 'fencewatch-drill-')
                      LIMIT 2);
    IF cardinality(tenants) <> 1 THEN
        RAISE EXCEPTION 'the call names no tenant, and there is none or more than one' USING ERRCODE = 'FW005';
    END IF;
    PERFORM fencewatch.require_home(t) FROM fencewatch.tenant t WHERE t.tenant_id = tenants[1];
    RETURN tenants[1];
END $$;

-- Enqueue jobs, and store each payload under its operation id. A null body is in another store. The results are those
-- of enqueue_many (protocol/enqueue.sql). `trace` is the caller's traceparent.
CREATE OR REPLACE FUNCTION fencewatch.submit(
    of_tenant text, new_operations text[], new_hashes bytea[], new_types text[], not_before timestamptz[],
    bodies bytea[], trace text DEFAULT NULL)
RETURNS TABLE (place bigint, outcome text, state text, outcome_code text, op_digest bytea)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.place, t.outcome, t.state, t.outcome_code, t.op_digest
      FROM fencewatch.take_in(array_fill(fencewatch.tenant_of(of_tenant), ARRAY[cardinality(new_operations)]),
                              new_operations, new_hashes, new_operations, new_types, not_before, bodies,
                              NULL, NULL,
                              CASE WHEN trace IS NOT NULL
                                   THEN array_fill(trace, ARRAY[cardinality(new_operations)]) END) t
     ORDER BY t.place
$$;

GRANT EXECUTE ON FUNCTION fencewatch.takes_work(text), fencewatch.holds_payload(text, text, bytea)
    TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.tenant_of(text),
    fencewatch.submit(text, text[], bytea[], text[], timestamptz[], bytea[], text)
    TO fencewatch_producer, fencewatch_worker;

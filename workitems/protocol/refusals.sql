-- Refusals that the producer team should see: enqueues of a known operation with another payload, and messages without
-- a readable identity.

-- Record a conflict, and return `conflict` in any case. At most 20 payloads are kept per item, and 200 conflicts per
-- transaction, because a producer whose serialisation changed may repeat a whole day. If two callers have the same
-- conflict at once, the second records nothing instead of waiting, so that they cannot block each other.
CREATE OR REPLACE FUNCTION fencewatch.note_conflict(of_tenant text, of_operation text, new_hash bytea) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '20ms' AS $$
DECLARE
    noted int := coalesce(nullif(current_setting('fencewatch.conflicts', true), ''), '0')::int;
BEGIN
    IF new_hash IS NULL
       OR octet_length(new_hash) NOT BETWEEN 1 AND 64
       OR NOT fencewatch.worker_may(of_tenant)
       OR noted >= 200 THEN
        RETURN 'conflict';
    END IF;
    PERFORM set_config('fencewatch.conflicts', (noted + 1)::text, true);
    INSERT INTO fencewatch.enqueue_conflict AS c (op_digest, offered_hash, tenant_digest, job_type, kept_hash)
    SELECT w.op_digest, new_hash, w.tenant_digest, w.job_type, w.payload_hash
      FROM (SELECT i.op_digest, i.tenant_digest, i.job_type, i.payload_hash
              FROM fencewatch.work_item i
             WHERE i.tenant_id = of_tenant AND i.operation_id = of_operation
            UNION ALL
            SELECT b.op_digest, b.tenant_digest, b.job_type, b.payload_hash
              FROM fencewatch.tombstone_of(of_tenant, of_operation) b
             LIMIT 1) w
     WHERE (SELECT count(*) FROM fencewatch.enqueue_conflict o
             WHERE o.op_digest = w.op_digest AND o.offered_hash <> new_hash) < 20
    ON CONFLICT (op_digest, offered_hash) DO UPDATE
       SET times = c.times + 1, last_at = clock_timestamp(), seen_to_at = NULL;
    RETURN 'conflict';
EXCEPTION WHEN lock_not_available THEN
    RETURN 'conflict';
END $$;

-- Store a message that could not become an item: its first megabyte, and the hash and length of the whole. A repeated
-- message is only counted. The tenant is stored only if it exists.
CREATE OR REPLACE FUNCTION fencewatch.reject_intake(
    of_tenant text, of_source text, of_type text, why text, message bytea, whole_hash bytea, whole_size bigint)
RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    made bigint;
    known fencewatch.tenant;
BEGIN
    IF of_tenant IS NOT NULL AND NOT fencewatch.worker_may(of_tenant) THEN
        RAISE EXCEPTION 'this worker does not see that tenant' USING ERRCODE = 'FW001';
    END IF;
    SELECT * INTO known FROM fencewatch.tenant t WHERE t.tenant_id = of_tenant;
    INSERT INTO fencewatch.intake_rejected AS r (tenant_id, tenant_digest, source, job_type, reason, body, body_hash,
                                                 size_bytes)
    VALUES (known.tenant_id, known.tenant_digest, of_source, left(coalesce(of_type, ''), 100), why,
            substring(message FROM 1 FOR 1048576), whole_hash, whole_size)
    ON CONFLICT ON CONSTRAINT rejected_once DO UPDATE
       SET times = r.times + 1, last_at = clock_timestamp(), reason = excluded.reason, seen_to_at = NULL
    RETURNING r.rejected_id INTO made;
    RETURN made;
END $$;

ALTER TABLE enqueue_conflict ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE intake_rejected ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON enqueue_conflict TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON intake_rejected TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY web_by_context ON enqueue_conflict FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
-- Messages without a readable tenant are shown to users who see all tenants.
CREATE POLICY web_by_context ON intake_rejected FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT (holder) ON intake_rejected TO fencewatch_web;   -- the inbox groups by it
GRANT EXECUTE ON FUNCTION
    fencewatch.note_conflict(text, text, bytea), fencewatch.reject_intake(text, text, text, text, bytea, bytea, bigint)
    TO fencewatch_worker;

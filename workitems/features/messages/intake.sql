-- The intake's functions. Its role has no privileges on any table, and can only call the functions granted here.

-- Enqueue a batch of messages (protocol/enqueue.sql) and store their payloads. A null body means that an external store
-- has the payload. SECURITY DEFINER, because the intake has no table privileges.
CREATE OR REPLACE FUNCTION fencewatch.take_in(
    new_tenants text[], new_operations text[], new_hashes bytea[], new_refs text[], new_types text[],
    not_before timestamptz[], bodies bytea[], reasons text[], faults text[], traces text[])
RETURNS TABLE (place bigint, outcome text, state text, outcome_code text, fault text, op_digest bytea)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT * FROM fencewatch.enqueue_items(new_tenants, new_operations, new_hashes, new_refs, new_types, not_before,
                                           NULL, bodies, traces, reasons, faults, false);
END $$;

-- Increment and return a message's redelivery count. Also delete counts that have not changed for a week.
CREATE OR REPLACE FUNCTION fencewatch.count_delivery(of_source text, of_hash bytea) RETURNS int
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    counted int;
BEGIN
    DELETE FROM fencewatch.intake_delivery d
     WHERE d.ctid = ANY (ARRAY(SELECT o.ctid FROM fencewatch.intake_delivery o
                                WHERE o.last_at < (SELECT clock_timestamp()) - interval '7 days'
                                LIMIT 100
                                  FOR UPDATE SKIP LOCKED));
    INSERT INTO fencewatch.intake_delivery AS d (source, body_hash) VALUES (of_source, of_hash)
    ON CONFLICT (source, body_hash) DO UPDATE SET times = d.times + 1, last_at = clock_timestamp()
    RETURNING d.times INTO counted;
    RETURN counted;
END $$;

-- Delete the redelivery counts of these messages, because they were stored, or their intake is alive and will retry.
CREATE OR REPLACE FUNCTION fencewatch.forget_deliveries(of_source text, of_hashes bytea[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    DELETE FROM fencewatch.intake_delivery d WHERE d.source = of_source AND d.body_hash = ANY (of_hashes)
$$;

ALTER TABLE intake_delivery ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON intake_delivery TO fencewatch_owner USING (true) WITH CHECK (true);
GRANT EXECUTE ON FUNCTION
    fencewatch.take_in(text[], text[], bytea[], text[], text[], timestamptz[], bytea[], text[], text[], text[]),
    fencewatch.count_delivery(text, bytea), fencewatch.forget_deliveries(text, bytea[]),
    fencewatch.reject_intake(text, text, text, text, bytea, bytea, bigint)
    TO fencewatch_intake;
-- Releases up to schema 9 call it for backfills.
GRANT EXECUTE ON FUNCTION
    fencewatch.take_in(text[], text[], bytea[], text[], text[], timestamptz[], bytea[], text[], text[], text[])
    TO fencewatch_worker;

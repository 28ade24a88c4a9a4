-- The rows that scans cannot read (scanning/unreadable.py). Each has an item, so that users can search for it and
-- reveal its id. An item from an earlier reading stays as it was, with its decisions. Any other row gets a gone item.

-- Return the item of an unreadable row, or null. The row's tenant may be unknown, so its key counts first.
CREATE OR REPLACE FUNCTION fencewatch.item_of_unreadable(r fencewatch.read_row) RETURNS bigint
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(
        (SELECT max(m.item_id) FROM fencewatch.mirrored_row m WHERE m.row_key = r.row_key AND m.is_open),
        (SELECT m.item_id FROM fencewatch.work_item w JOIN fencewatch.mirrored_row m USING (item_id)
          WHERE (w.tenant_id, w.operation_id) = (r.tenant_id, r.item_operation)
            AND (m.row_key <> r.row_key) IS NOT TRUE))
$$;

-- Store that these rows cannot be read, and that all others can. Return their numbers by tenant and job type. A row
-- whose item was erased gets no new one. No item is made either if the profile is no longer `described`.
CREATE OR REPLACE FUNCTION fencewatch.take_unreadable(rows jsonb, described jsonb)
RETURNS TABLE (tenant_id text, job_type text, items bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    given fencewatch.read_row[] := ARRAY(SELECT r FROM jsonb_populate_recordset(NULL::fencewatch.read_row, rows) r);
    a fencewatch.attachment;
    new_rows fencewatch.read_row[];
BEGIN
    LOCK fencewatch.work_item IN ROW EXCLUSIVE MODE;   -- as in fencewatch.take_described_rows
    SELECT * INTO a FROM fencewatch.attachment;
    IF a.names ? 'key' AND a.names -> 'columns' ? 'operation_id' THEN
        given := fencewatch.with_item_names(given);
    END IF;
    new_rows := ARRAY(SELECT DISTINCT ON (r.tenant_id, r.item_operation)
                             jsonb_populate_record(r, '{"state": "gone", "fault": ""}')
                        FROM unnest(given) r
                       WHERE a.names = described AND fencewatch.item_of_unreadable(r) IS NULL
                         AND NOT EXISTS (SELECT FROM fencewatch.tombstones_of_row(r, a))
                         AND NOT EXISTS (SELECT FROM fencewatch.tenant t
                                          WHERE t.tenant_id = r.tenant_id AND t.erased_since IS NOT NULL));
    IF cardinality(new_rows) > 0 THEN
        PERFORM fencewatch.admit_mirrored_tenants(array_agg(DISTINCT r.tenant_id)),
                fencewatch.admit_mirrored_types(array_agg(DISTINCT r.job_type))
           FROM unnest(new_rows) r;
        PERFORM set_config('fencewatch.syncs', 'on', true);
        PERFORM fencewatch.take_new_rows(new_rows, clock_timestamp(), a);
        PERFORM fencewatch.note_repeated_ids(new_rows);
        PERFORM set_config('fencewatch.syncs', '', true);
    END IF;
    RETURN QUERY
    WITH found AS MATERIALIZED (
        SELECT fencewatch.item_of_unreadable(r) AS item_id, r.tenant_id, r.job_type, r.fault FROM unnest(given) r),
    readable AS (
        UPDATE fencewatch.mirrored_row m SET unreadable = NULL
         WHERE m.unreadable IS NOT NULL
           AND m.item_id NOT IN (SELECT f.item_id FROM found f WHERE f.item_id IS NOT NULL)),
    marked AS (
        UPDATE fencewatch.mirrored_row m SET unreadable = f.fault
          FROM found f
         WHERE m.item_id = f.item_id AND m.unreadable IS DISTINCT FROM f.fault)
    SELECT coalesce(m.tenant_id, f.tenant_id), coalesce(w.job_type, f.job_type), count(*)
      FROM found f
      LEFT JOIN fencewatch.mirrored_row m ON m.item_id = f.item_id
      LEFT JOIN fencewatch.work_item w
        ON (w.tenant_id, w.operation_id) = (m.tenant_id, coalesce(m.item_operation, m.operation_id))
     GROUP BY 1, 2;
END $$;

-- The first items of the user's tenants whose rows cannot be read, or else one item if its row cannot.
CREATE OR REPLACE FUNCTION fencewatch.unreadable_items(most int, of_item bytea DEFAULT NULL)
RETURNS TABLE (op_digest bytea, tenant_digest bytea, job_type text, cause text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT w.op_digest, w.tenant_digest, w.job_type, m.unreadable
      FROM fencewatch.mirrored_row m
     CROSS JOIN LATERAL (SELECT * FROM fencewatch.work_item i
                          WHERE i.tenant_id = m.tenant_id
                            AND i.operation_id = coalesce(m.item_operation, m.operation_id)
                          LIMIT 1) w
     WHERE m.unreadable IS NOT NULL AND (of_item IS NULL OR w.op_digest = of_item)
       AND ((SELECT fencewatch.context_sees_all())
            OR w.tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]))
     ORDER BY m.item_id
     LIMIT most
$$;

GRANT EXECUTE ON FUNCTION fencewatch.take_unreadable TO fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.unreadable_items TO fencewatch_web;

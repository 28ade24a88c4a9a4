-- The keeper's part in a search of the team's table (operations/table_search.py): the budget that all searches share,
-- the digests of their hits, and the items of the hits that somebody opens.

-- Take `seconds` of the searches' budget, unless more than `credit` seconds are owed already. Return 0, or else how
-- long to wait. A second of the team's server costs several of this budget.
CREATE OR REPLACE FUNCTION fencewatch.take_search_turn(seconds float8, credit float8) RETURNS float8
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '10s' AS $$
DECLARE
    paid_at timestamptz;
    owed float8;
BEGIN
    SELECT a.searches_paid_at INTO paid_at FROM fencewatch.attachment a FOR NO KEY UPDATE;
    owed := greatest(0, date_part('epoch', paid_at - clock_timestamp()));
    IF owed > 600 THEN   -- the clock has gone back
        owed := 0;
    ELSIF owed > credit THEN
        RETURN owed - credit;
    END IF;
    UPDATE fencewatch.attachment SET searches_paid_at = clock_timestamp() + make_interval(secs => owed + seconds);
    RETURN 0;
END $$;

-- Correct what a turn has taken by `seconds`, which may be negative. Return the seconds that are owed now.
CREATE OR REPLACE FUNCTION fencewatch.end_search_turn(seconds float8) RETURNS float8
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '10s' AS $$
    UPDATE fencewatch.attachment a SET searches_paid_at = a.searches_paid_at + make_interval(secs => seconds)
    RETURNING greatest(0, date_part('epoch', a.searches_paid_at - clock_timestamp()))
$$;

-- The ids of these tenants.
CREATE OR REPLACE FUNCTION fencewatch.tenant_ids(of_tenants bytea[]) RETURNS TABLE (tenant_digest bytea, tenant_id text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.tenant_digest, t.tenant_id FROM fencewatch.tenant t WHERE t.tenant_digest = ANY (of_tenants)
$$;

-- Return the digest that each of these rows has as an item, or would get, by the row's number from 1. Rows whose item
-- or tenant was erased, or is being erased, are left out. It stores nothing of a row but its tenant and job type.
CREATE OR REPLACE FUNCTION fencewatch.name_rows(rows jsonb)
RETURNS TABLE (n bigint, op_digest bytea, tenant_digest bytea, job_type text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off AS $$
DECLARE
    a fencewatch.attachment := (SELECT t FROM fencewatch.attachment t);
    given fencewatch.read_row[] := ARRAY(SELECT r FROM jsonb_populate_recordset(NULL::fencewatch.read_row, rows) r);
BEGIN
    PERFORM fencewatch.admit_mirrored_tenants(array_agg(w.tenant_id))
       FROM (SELECT DISTINCT r.tenant_id FROM unnest(given) r) w
      WHERE CASE WHEN NOT EXISTS (SELECT FROM fencewatch.tenant t WHERE t.tenant_id = w.tenant_id)
                 THEN fencewatch.salted(w.tenant_id, a) NOT IN (
                          SELECT m.tombstone ->> 'tenant' FROM fencewatch.mirrored_row m
                           WHERE m.tombstone ->> 'tenant' IS NOT NULL AND m.tenant_id = '') END;
    PERFORM fencewatch.admit_mirrored_types(array_agg(DISTINCT r.job_type)) FROM unnest(given) r;
    PERFORM fencewatch.note_job_types(array_agg(t.tenant_digest), array_agg(r.job_type))
       FROM unnest(given) r JOIN fencewatch.tenant t USING (tenant_id);
    RETURN QUERY
    SELECT g.n, coalesce(w.op_digest, fencewatch.item_digest(k.inner_pad, k.outer_pad, t.tenant_id, o.item_operation)),
           t.tenant_digest, coalesce(w.job_type, j.name, 'legacy')
      FROM (SELECT given[s] AS r, (given[s]).job_type, s::bigint AS n FROM generate_subscripts(given, 1) s) g
      JOIN fencewatch.tenant t ON t.tenant_id = (g.r).tenant_id AND t.erased_since IS NULL
     CROSS JOIN LATERAL (SELECT * FROM fencewatch.tenant_key y WHERE y.tenant_id = t.tenant_id
                          ORDER BY y.version DESC LIMIT 1) k
     CROSS JOIN LATERAL (SELECT CASE WHEN a.names ? 'key' AND a.names -> 'columns' ? 'operation_id'
                                     THEN ((fencewatch.with_item_names(ARRAY[g.r]))[1]).item_operation
                                     ELSE (g.r).item_operation END OFFSET 0) o (item_operation)
      LEFT JOIN fencewatch.work_item w ON (w.tenant_id, w.operation_id) = (t.tenant_id, o.item_operation)
      LEFT JOIN fencewatch.job_type j ON j.name = g.job_type
     WHERE CASE WHEN w.item_id IS NOT NULL
                THEN NOT EXISTS (SELECT FROM fencewatch.erasure_item i
                                  WHERE i.item_id = w.item_id AND i.result = 'cleared')
                -- Unlike retention, an erasure leaves no payload hash in the item's tombstone.
                ELSE NOT EXISTS (
                    SELECT FROM fencewatch.tombstones_of_row(g.r, a) b
                     WHERE b.is_own
                       AND NOT EXISTS (SELECT FROM fencewatch.tombstone s
                                        WHERE s.op_digest = decode((b.m).tombstone ->> 'op_digest', 'hex')
                                          AND s.payload_hash <> '')) END
     ORDER BY g.n;
END $$;

-- Keep these items for half an hour, even if scans do not list their rows, and return those that exist. A dead row from
-- before the first scan is no news, so nobody is notified of it.
CREATE OR REPLACE FUNCTION fencewatch.keep_opened(of_items bytea[]) RETURNS SETOF bytea
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET lock_timeout = '2s' AS $$
    WITH opened AS MATERIALIZED (   -- a scan drops an item under its lock
        SELECT w.item_id, w.op_digest, w.updated_at
          FROM fencewatch.item_key k
          JOIN fencewatch.work_item w USING (tenant_id, operation_id)
         WHERE k.op_digest = ANY (of_items)
         ORDER BY w.tenant_id, w.operation_id
           FOR SHARE OF w),
    kept AS (
        UPDATE fencewatch.mirrored_row m
           SET opened_until = CASE WHEN NOT m.is_kept THEN clock_timestamp() + interval '30 minutes' END,
               is_quiet = m.is_quiet OR m.row_state = 'dead' AND o.updated_at < a.first_read_at - interval '7 days'
          FROM opened o, fencewatch.attachment a
         WHERE m.item_id = o.item_id)
    SELECT o.op_digest FROM opened o
$$;

GRANT EXECUTE ON FUNCTION
    fencewatch.take_search_turn, fencewatch.end_search_turn, fencewatch.tenant_ids, fencewatch.name_rows,
    fencewatch.keep_opened
    TO fencewatch_keeper;

-- What a scan needs to decide which dead and retrying rows it lists (scanning/limits.py), and to count the others.

-- Return, as a JSON array: when the table was first read; the job types; their prefixes, in the order of
-- fencewatch.type_of_row; the undecided dead items and the retrying ones, by tenant and job type; and the tenants and
-- job types whose old rows were brought in.
CREATE OR REPLACE FUNCTION fencewatch.listing() RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT jsonb_build_array(
        date_part('epoch', a.first_read_at),
        ARRAY(SELECT j.name FROM fencewatch.job_type j),
        ARRAY(SELECT jsonb_build_array(j.name, j.operation_prefix, j.payload_ref_prefix)
                FROM fencewatch.job_type j
               WHERE j.operation_prefix || j.payload_ref_prefix IS NOT NULL
               ORDER BY length(j.operation_prefix) + length(j.payload_ref_prefix) DESC, j.name COLLATE "C"),
        ARRAY(SELECT jsonb_build_array(c.kind, t.tenant_id, c.job_type, c.items)
                FROM (SELECT 'dead' AS kind, w.tenant_digest, w.job_type, sum(w.items) AS items
                        FROM fencewatch.waiting_count w
                       WHERE w.state = 'unknown' AND split_part(w.because, ':', 1) = 'gave_up'
                       GROUP BY 2, 3
                       UNION ALL
                      SELECT 'retrying', w.tenant_digest, w.job_type, count(*)
                        FROM fencewatch.work_item w
                       WHERE w.failing_since IS NOT NULL
                       GROUP BY 2, 3) c
                JOIN fencewatch.tenant t USING (tenant_digest)),
        ARRAY(SELECT jsonb_build_array(t.tenant_id, o.job_type)
                FROM fencewatch.old_rows o JOIN fencewatch.tenant t USING (tenant_digest)
               WHERE o.is_brought_in))
      FROM fencewatch.attachment a
$$;

-- Return the numbers of those rows that have an open item. A profile finds the item by the row's key, and a mapping by
-- the tenant and the key's last part, which is the operation id.
CREATE OR REPLACE FUNCTION fencewatch.rows_with_items(rows jsonb) RETURNS SETOF int
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off SET enable_seqscan = off AS $$
    SELECT r.n
      FROM jsonb_to_recordset(rows) AS r (n int, tenant_id text, key text[])
     WHERE CASE WHEN (SELECT a.names ? 'key' FROM fencewatch.attachment a)
                THEN (SELECT bool_or(m.is_open AND m.tombstone IS NULL) FROM fencewatch.mirrored_row m
                       WHERE m.row_key = r.key)
                ELSE (SELECT m.is_open FROM fencewatch.work_item w JOIN fencewatch.mirrored_row m USING (item_id)
                       WHERE (w.tenant_id, w.operation_id) = (r.tenant_id, r.key[cardinality(r.key)])) END
$$;

-- Subtract newly listed dead and retrying rows from mirror_count, so that no total has them twice until the scan ends.
-- A retrying row is also in the count of queued rows, which has no job type.
CREATE OR REPLACE FUNCTION fencewatch.uncount_rows(given fencewatch.read_row[], a fencewatch.attachment) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on AS $$
    WITH listed AS MATERIALIZED (
        SELECT t.tenant_digest, k.state, CASE WHEN k.state <> 'queued' THEN fencewatch.type_of_read_row(r, a) END
               AS job_type, count(*) AS items
          FROM unnest(given) r
          JOIN fencewatch.tenant t USING (tenant_id),
               unnest(CASE WHEN r.row_state = 'dead' THEN '{dead}'::text[]
                           WHEN r.state = 'queued' AND r.failing_since IS NOT NULL THEN '{retrying,queued}'
                      END) k (state)
         GROUP BY 1, 2, 3),
    counted AS MATERIALIZED (   -- skip locked counts: another transaction is replacing them
        SELECT c.ctid AS place, c.items, l.items AS listed, c.tenant_digest, c.state, c.job_type
          FROM fencewatch.mirror_count c
          JOIN listed l ON (l.tenant_digest, l.state) = (c.tenant_digest, c.state)
                       AND l.job_type IS NOT DISTINCT FROM c.job_type
         WHERE c.flaw = 'unlisted'
            OR c.flaw = 'old' AND EXISTS (SELECT FROM fencewatch.old_rows o
                                           WHERE (o.tenant_digest, o.job_type) = (c.tenant_digest, c.job_type)
                                             AND o.is_brought_in)
           FOR UPDATE OF c SKIP LOCKED),
    remaining AS MATERIALIZED (   -- a job type may have several counts, which are used up in turn
        SELECT c.place, least(c.items, sum(c.items) OVER (PARTITION BY c.tenant_digest, c.state, c.job_type
                                                          ORDER BY c.place) - c.listed) AS items
          FROM counted c),
    lowered AS (
        UPDATE fencewatch.mirror_count c SET items = r.items FROM remaining r WHERE c.ctid = r.place AND r.items > 0)
    DELETE FROM fencewatch.mirror_count c USING remaining r WHERE c.ctid = r.place AND r.items <= 0
$$;

-- Do two things after a complete scan. Lower each write-off to the number of old rows that are left, unless row
-- security may hide some, so that a write-off never covers rows that appear later. And if the scan has postponed no
-- dead row, end the time after an upgrade in which newly listed dead rows notify nobody.
CREATE OR REPLACE FUNCTION fencewatch.end_listing(has_postponed boolean) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.old_rows o SET written_off = n.items
      FROM (SELECT w.tenant_digest, w.job_type, coalesce(sum(c.items), 0) AS items
              FROM fencewatch.old_rows w
              LEFT JOIN fencewatch.mirror_count c
                ON (c.tenant_digest, c.job_type, c.flaw) = (w.tenant_digest, w.job_type, 'old')
             GROUP BY w.tenant_digest, w.job_type) n
     WHERE (o.tenant_digest, o.job_type) = (n.tenant_digest, n.job_type) AND o.written_off > n.items
       AND NOT (SELECT a.hides_rows FROM fencewatch.attachment a);
    UPDATE fencewatch.attachment a SET quiet_before_xid = NULL
     WHERE a.quiet_before_xid IS NOT NULL AND NOT has_postponed
$$;

ALTER TABLE old_rows ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON old_rows TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_quiet ON mirrored_row FOR SELECT TO fencewatch_keeping USING (is_quiet);   -- for the notifier
GRANT SELECT (item_id, is_quiet) ON mirrored_row TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.listing, fencewatch.rows_with_items, fencewatch.end_listing TO fencewatch_keeper;

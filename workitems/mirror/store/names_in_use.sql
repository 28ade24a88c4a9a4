-- Records which job types have occurred in each tenant. db/guards/visible_names.sql shows a user only those.

-- Record that each of these job types occurs in the tenant at the same position. Unknown ones of either are left out.
CREATE OR REPLACE FUNCTION fencewatch.note_job_types(tenants bytea[], names text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
BEGIN
    INSERT INTO fencewatch.name_in_use (tenant_digest, kind, name)
    SELECT g.tenant, 'job_type', g.name
      FROM (SELECT DISTINCT * FROM unnest(tenants, names) u (tenant, name)) g
     -- CASE keeps the subqueries from becoming joins, which could read all names at each scan.
     WHERE CASE WHEN NOT EXISTS (SELECT FROM fencewatch.name_in_use n
                                  WHERE (n.tenant_digest, n.kind, n.name) = (g.tenant, 'job_type', g.name) OFFSET 0)
                THEN EXISTS (SELECT FROM fencewatch.tenant t WHERE t.tenant_digest = g.tenant)
                     AND EXISTS (SELECT FROM fencewatch.job_type j WHERE j.name = g.name) END;
END $$;

-- The trigger of each table in which the mirror stores or counts jobs. guard_mirror creates those of work_item.
CREATE OR REPLACE FUNCTION fencewatch.note_written_job_types() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF TG_LEVEL = 'ROW' THEN
        PERFORM fencewatch.note_job_types(ARRAY[NEW.tenant_digest], ARRAY[NEW.job_type]);
    ELSE
        PERFORM fencewatch.note_job_types(array_agg(a.tenant_digest), array_agg(a.job_type)) FROM added a;
    END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER note_job_types AFTER INSERT ON mirror_count REFERENCING NEW TABLE AS added
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.note_written_job_types();
CREATE TRIGGER note_job_types AFTER INSERT ON job_flow REFERENCING NEW TABLE AS added
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.note_written_job_types();
ALTER TABLE mirror_count ENABLE ALWAYS TRIGGER note_job_types;
ALTER TABLE job_flow ENABLE ALWAYS TRIGGER note_job_types;

-- Record the job types of what the mirror stored before it had these triggers. Later calls read nothing.
CREATE OR REPLACE FUNCTION fencewatch.note_stored_job_types() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    INSERT INTO fencewatch.name_in_use (tenant_digest, kind, name)
    SELECT s.tenant_digest, 'job_type', s.job_type
      FROM (SELECT w.tenant_digest, w.job_type FROM fencewatch.work_item w
             UNION
            SELECT t.tenant_digest, t.job_type FROM fencewatch.tombstone t
             UNION
            SELECT c.tenant_digest, c.job_type FROM fencewatch.mirror_count c
             UNION
            SELECT f.tenant_digest, f.job_type FROM fencewatch.job_flow f
             UNION
            SELECT r.tenant_digest, r.job_type FROM fencewatch.rollup r) s
      JOIN fencewatch.tenant USING (tenant_digest)
      JOIN fencewatch.job_type j ON j.name = s.job_type
     WHERE NOT EXISTS (SELECT FROM fencewatch.name_in_use)
     ORDER BY s.tenant_digest
$$;

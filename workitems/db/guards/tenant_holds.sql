-- Pauses of a job type for one tenant. They stop new claims, as the pause of a whole job type does: the policy
-- worker_write hides the queued items, and the guard skips takeovers. operations/holds.sql sets and ends them.

-- Return the pauses in force, one row for each tenant and each name of a renamed job. Row security applies.
CREATE OR REPLACE FUNCTION fencewatch.tenant_holds()
RETURNS TABLE (job_type text, tenant_digest bytea, held_until timestamptz, held_reason text, held_by bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT DISTINCT ON (n.name, h.tenant_digest) n.name, h.tenant_digest, h.held_until, h.held_reason, h.held_by
      FROM fencewatch.tenant_hold h
      JOIN fencewatch.job_type t ON t.name = h.job_type
      JOIN fencewatch.job_type n ON coalesce(n.renamed_to, n.name) = coalesce(t.renamed_to, t.name)
     WHERE h.held_until > (SELECT clock_timestamp())
     ORDER BY n.name, h.tenant_digest, h.held_until DESC
$$;

-- Return the tenants for which a job type is paused, among those that the caller's role may see.
CREATE OR REPLACE FUNCTION fencewatch.held_tenants(of_type text) RETURNS bytea[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.tenant_hold) THEN   -- the usual case, without the joins
        RETURN '{}';
    END IF;
    RETURN ARRAY(SELECT h.tenant_digest FROM fencewatch.tenant_holds() h WHERE h.job_type = of_type);
END $$;

-- Return the name under which held_work lists a tenant's pause.
CREATE OR REPLACE FUNCTION fencewatch.hold_key(of_type text, of_tenant bytea) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN of_type || '/' || encode(of_tenant, 'hex');

-- Return held_types, and the hold_key of each pause of a tenant that this worker serves. It is one list because each
-- subquery of a policy costs every statement, also those that claim nothing.
CREATE OR REPLACE FUNCTION fencewatch.held_work() RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.tenant_hold) THEN   -- the usual case, without the joins
        RETURN fencewatch.held_types();
    END IF;
    RETURN fencewatch.held_types()
           || ARRAY(SELECT fencewatch.hold_key(h.job_type, h.tenant_digest)
                      FROM fencewatch.tenant_holds() h
                      JOIN fencewatch.tenant t USING (tenant_digest)
                     WHERE coalesce(t.tenant_id = ANY ((SELECT fencewatch.worker_tenants())::text[]), true));
END $$;

-- Return the partitions of a job type's queue apart from those of paused tenants, each with its first due time. It
-- reads one item of each partition, and so no tenant's backlog.
CREATE OR REPLACE FUNCTION fencewatch.unpaused_partitions(of_type text)
RETURNS TABLE (tenant bytea, priority smallint, head timestamptz)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    WITH RECURSIVE walk (tenant, priority, head) AS (
        SELECT ''::bytea, 0::smallint, NULL::timestamptz
        UNION ALL
        SELECT n.* FROM walk w
         CROSS JOIN LATERAL (SELECT i.tenant_digest::bytea, i.claim_priority, i.available_at
                               FROM fencewatch.work_item i
                              WHERE nullif(i.state, 'queued') IS NULL AND i.job_type = of_type
                                AND (i.tenant_digest, i.claim_priority) > (w.tenant, w.priority)
                              ORDER BY i.tenant_digest, i.claim_priority, i.available_at
                              LIMIT 1) n)
    SELECT * FROM walk w
     WHERE w.head IS NOT NULL AND w.tenant <> ALL ((SELECT fencewatch.held_tenants(of_type))::bytea[])
$$;

-- Return when the first queued item of a job type is due, apart from paused tenants. `head` is that time for all
-- tenants. Null: only paused tenants have any.
CREATE OR REPLACE FUNCTION fencewatch.unpaused_head(of_type text, head timestamptz) RETURNS timestamptz
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF fencewatch.held_tenants(of_type) = '{}' THEN
        RETURN head;
    END IF;
    RETURN (SELECT min(p.head) FROM fencewatch.unpaused_partitions(of_type) p);
END $$;

ALTER TABLE tenant_hold ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON tenant_hold TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_forget ON tenant_hold TO fencewatch_keeping USING (true) WITH CHECK (false);
CREATE POLICY by_context ON tenant_hold TO fencewatch_web, fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT ON tenant_hold TO fencewatch_web;
GRANT SELECT, INSERT, UPDATE, DELETE ON tenant_hold TO fencewatch_actions;
GRANT SELECT, DELETE ON tenant_hold TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.hold_key, fencewatch.held_work TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.tenant_holds, fencewatch.held_tenants TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.tenant_holds, fencewatch.held_tenants, fencewatch.unpaused_partitions, fencewatch.unpaused_head
    TO fencewatch_web, fencewatch_keeping;

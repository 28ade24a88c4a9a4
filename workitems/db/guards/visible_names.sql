-- On an attached table, a job type's name comes from the team's rows, and may tell of a tenant. So a user sees only the
-- names that have occurred in their tenants. A name stays until its tenant is erased, because charts and audit entries
-- outlast its jobs. Row security on job_type applies the rule to the dashboard's queries. A function with its owner's
-- rights that returns job types must ask one of these functions itself.

-- Return the names of a kind that have occurred in these tenants. Null means every name: for all tenants (null), and on
-- Fencewatch's own queue. The job type `legacy` stands for untyped jobs, and tells of no tenant.
CREATE OR REPLACE FUNCTION fencewatch.names_in_use(of_kind text, of_tenants bytea[]) RETURNS text[]
LANGUAGE plpgsql STABLE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET enable_seqscan = off SET jit = off AS $$
BEGIN
    IF of_tenants IS NULL OR NOT EXISTS (SELECT FROM fencewatch.attachment) THEN
        RETURN NULL;
    END IF;
    RETURN ARRAY(SELECT n.name FROM fencewatch.name_in_use n
                  WHERE n.tenant_digest = ANY (of_tenants) AND n.kind = of_kind
                  UNION
                 SELECT 'legacy' WHERE of_kind = 'job_type');
END $$;

-- names_in_use for the tenants in the signed context. It must depend on nothing else of the user, because users with
-- the same tenants share cached queries.
CREATE OR REPLACE FUNCTION fencewatch.visible_names(of_kind text) RETURNS text[]
LANGUAGE plpgsql STABLE PARALLEL RESTRICTED SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.attachment) THEN   -- this spares the check of the context's signature
        RETURN NULL;
    END IF;
    RETURN CASE WHEN NOT fencewatch.context_sees_all()
                THEN fencewatch.names_in_use(of_kind, fencewatch.context_tenants()) END;
END $$;

-- Return whether the signed context covers this name. Policies instead call visible_names, once per statement.
CREATE OR REPLACE FUNCTION fencewatch.sees_name(of_kind text, name text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT (name = ANY (fencewatch.visible_names(of_kind))) IS NOT FALSE $$;

ALTER TABLE name_in_use ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON name_in_use TO fencewatch_owner USING (true) WITH CHECK (true);
ALTER TABLE job_type ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY others_all ON job_type
    TO fencewatch_owner, fencewatch_actions, fencewatch_keeping, fencewatch_reconciling, fencewatch_reconciler,
       fencewatch_worker
    USING (true) WITH CHECK (true);
CREATE POLICY web_in_use ON job_type FOR SELECT TO fencewatch_web
    USING (coalesce(name = ANY ((SELECT fencewatch.visible_names('job_type'))::text[]), true));
GRANT EXECUTE ON FUNCTION fencewatch.visible_names TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.names_in_use TO fencewatch_actions, fencewatch_keeper;

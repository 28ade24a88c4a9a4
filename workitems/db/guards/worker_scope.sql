-- Tenant scopes of workers. The role fencewatch_worker sees every tenant. A member of that role sees only the tenants
-- that the table worker_scope lists for it or for a role that it belongs to. Without such a row it sees none.

-- Return the tenants that a scoped worker role sees, or null for all tenants. This uses session_user, so the result is
-- the same inside SECURITY DEFINER functions.
CREATE OR REPLACE FUNCTION fencewatch.scoped_tenants() RETURNS text[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN pg_has_role(session_user, 'fencewatch_worker', 'USAGE')
                     AND NOT (SELECT r.rolsuper FROM pg_roles r WHERE r.rolname = session_user)
                     AND bool_and(s.tenant_id IS NOT NULL) IS NOT FALSE
                THEN coalesce(array_agg(s.tenant_id), '{}') END
      FROM fencewatch.worker_scope s
      JOIN pg_roles r ON r.rolname = s.role
     WHERE pg_has_role(session_user, r.oid, 'USAGE')
$$;

-- Return the tenants that any worker sees, or null for all. PostgreSQL inlines this, so fencewatch_worker pays for no
-- call.
CREATE OR REPLACE FUNCTION fencewatch.worker_tenants() RETURNS text[]
LANGUAGE sql STABLE
RETURN CASE WHEN session_user <> 'fencewatch_worker' THEN fencewatch.scoped_tenants() END;

-- Return whether the connected worker sees this tenant.
CREATE OR REPLACE FUNCTION fencewatch.worker_may(of_tenant text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(of_tenant = ANY (fencewatch.worker_tenants()), true)
$$;

-- Return the tenant-scoped roles, for the drift check (drift.py), which workers run too.
CREATE OR REPLACE FUNCTION fencewatch.scoped_roles() RETURNS text[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT coalesce(array_agg(DISTINCT s.role), '{}') FROM fencewatch.worker_scope s $$;
GRANT EXECUTE ON FUNCTION fencewatch.scoped_roles TO fencewatch_worker;

-- Which tenants a worker sees. The role fencewatch_worker sees every tenant. Another role that is a member of it sees
-- the tenants that the table worker_scope names for it, or for a role that it is a member of; without a row there it
-- sees none.

-- The tenants that such a worker sees. Null: every tenant. The function asks for session_user, so that functions with
-- their owner's rights get the same answer for whoever signed in.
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

-- The same for every worker. PostgreSQL puts the body into each statement, so that the role fencewatch_worker is spared
-- the call.
CREATE OR REPLACE FUNCTION fencewatch.worker_tenants() RETURNS text[]
LANGUAGE sql STABLE
RETURN CASE WHEN session_user <> 'fencewatch_worker' THEN fencewatch.scoped_tenants() END;

-- Whether the worker sees this tenant.
CREATE OR REPLACE FUNCTION fencewatch.worker_may(of_tenant text) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(of_tenant = ANY (fencewatch.worker_tenants()), true)
$$;

-- The roles whose sight is limited, for the check of the catalog (drift.py), which workers run too.
CREATE OR REPLACE FUNCTION fencewatch.scoped_roles() RETURNS text[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT coalesce(array_agg(DISTINCT s.role), '{}') FROM fencewatch.worker_scope s $$;
GRANT EXECUTE ON FUNCTION fencewatch.scoped_roles TO fencewatch_worker;

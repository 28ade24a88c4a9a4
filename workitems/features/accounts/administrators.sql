-- Administrators manage people and see no work. The dashboard's role cannot read their rows in membership, so no
-- release signs a context for their tenants. A null tenant means all tenants, as in membership.

-- Return whether a user administers a tenant.
CREATE OR REPLACE FUNCTION fencewatch.administers(person bigint, of_tenant bytea) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.membership m
                     JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
                    WHERE m.user_id = person AND m.role = 'administrator' AND fencewatch.in_force(m.ends_at)
                      AND (m.tenant_digest IS NULL OR m.tenant_digest = of_tenant))
           AND NOT fencewatch.rights_expired()
$$;

-- Return whether a user administers a tenant in which an account has a role. Only an administrator of all tenants sees
-- an account that has no role, or only roles for all tenants.
CREATE OR REPLACE FUNCTION fencewatch.sees_account(person bigint, of_user bigint) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.auth_user u WHERE u.id = of_user)
           AND (fencewatch.administers(person, NULL)
                OR EXISTS (SELECT FROM fencewatch.membership m
                            WHERE m.user_id = of_user AND fencewatch.in_force(m.ends_at)
                              AND fencewatch.administers(person, m.tenant_digest)))
$$;

-- Return whether a user administers every tenant in which an account has a role. Teams, closing and resets need this.
CREATE OR REPLACE FUNCTION fencewatch.administers_account(person bigint, of_user bigint) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.sees_account(person, of_user)
           AND NOT EXISTS (SELECT FROM fencewatch.membership m
                            WHERE m.user_id = of_user
                              AND (fencewatch.in_force(m.ends_at) OR m.from_group IS NOT NULL)   -- a sign-in renews it
                              AND NOT fencewatch.administers(person, m.tenant_digest))
$$;

-- Return the refusal code for a change to a whole account, or null. A foreign account answers like an absent one.
CREATE OR REPLACE FUNCTION fencewatch.account_refusal(person bigint, of_user bigint) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN NOT fencewatch.sees_account(person, of_user) THEN 'no_such_user'
                WHEN NOT fencewatch.administers_account(person, of_user) THEN 'other_tenants' END
$$;

-- Return whether this user is an administrator here, and nobody else would remain. A successor counts only without an
-- end date, or with the one that the identity provider renews at each sign-in. On a page, it must also come from
-- the acting user's table of accounts: after a switch to or from a project's accounts, the others cannot sign in.
CREATE OR REPLACE FUNCTION fencewatch.is_last_administrator(of_user bigint, of_tenant bytea) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(bool_or(a.is_this) AND NOT bool_or(a.stays AND NOT a.is_this), false)
      FROM (SELECT m.user_id = of_user AND m.tenant_digest IS NOT DISTINCT FROM of_tenant,
                   (m.ends_at IS NULL OR m.from_group IS NOT NULL)
                   AND NOT EXISTS (SELECT FROM fencewatch.auth_user acting
                                    WHERE acting.id = (SELECT fencewatch.context_user())
                                      AND acting.host_table IS DISTINCT FROM u.host_table)
              FROM fencewatch.membership m
              JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
             WHERE m.role = 'administrator' AND fencewatch.in_force(m.ends_at)
               AND (m.tenant_digest IS NULL OR m.tenant_digest = of_tenant)) a (is_this, stays)
$$;

-- Serialise changes to people, so that two requests cannot each rely on what the other removes. Readers do not wait.
CREATE OR REPLACE FUNCTION fencewatch.lock_people() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    LOCK TABLE fencewatch.membership IN SHARE ROW EXCLUSIVE MODE;
END $$;

-- Return a request as JSON if the web process signed it for this function, user and transaction, and otherwise null.
-- The context proves only who is signed in, and injected SQL could use it for any call (people/signed_calls.py).
CREATE OR REPLACE FUNCTION fencewatch.signed_request(of_function text, request text, signature bytea) RETURNS jsonb
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET debug_print_plan = off AS $$
    SELECT CASE WHEN EXISTS (
        SELECT FROM fencewatch.context_key k
         WHERE k.retired_at IS NULL AND fencewatch.context_token() IS NULL   -- no token manages people
           AND sha256(signature) = sha256(fencewatch.keyed_digest(k.inner_pad, k.outer_pad, convert_to(
                   'call|' || of_function || '|' || fencewatch.context_user() || '|' || pg_current_xact_id() || '|'
                   || request, 'UTF8'))))
        THEN request::jsonb END
$$;

-- Keep a closed account inactive, also when it is refreshed from a host project's table. The accounts role can neither
-- close nor reopen one.
CREATE OR REPLACE FUNCTION fencewatch.keep_closed() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT pg_has_role('fencewatch_owner', 'USAGE') THEN
        NEW.closed_at := OLD.closed_at;
    END IF;
    NEW.is_active := NEW.is_active AND NEW.closed_at IS NULL;
    RETURN NEW;
END $$;
CREATE TRIGGER keep_closed BEFORE UPDATE ON auth_user FOR EACH ROW EXECUTE FUNCTION fencewatch.keep_closed();
ALTER TABLE auth_user ENABLE ALWAYS TRIGGER keep_closed;

GRANT EXECUTE ON FUNCTION
    fencewatch.administers, fencewatch.sees_account, fencewatch.administers_account, fencewatch.account_refusal,
    fencewatch.signed_request
    TO fencewatch_actions;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.lock_people OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.lock_people TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

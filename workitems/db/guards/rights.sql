-- Permission checks. A user has roles in tenants (membership), and each role permits some actions (verb_right).
-- A personal token can narrow that (features/accounts/tokens.sql).

-- Return whether a role or a place in a team still counts. Every check asks this, so no right waits for the keeper to
-- remove its row.
CREATE OR REPLACE FUNCTION fencewatch.in_force(ends_at timestamptz) RETURNS boolean
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN ends_at IS NULL OR ends_at > clock_timestamp();

-- Return whether a user may perform an action in a tenant: the account is active, and one of the user's roles there has
-- the permission. A null tenant means that the action affects all tenants, so only a role in all tenants counts. This
-- reads the current permissions, not those from when the context was signed.
CREATE OR REPLACE FUNCTION fencewatch.is_entitled(person bigint, of_verb text, of_tenant bytea) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.membership m
                     JOIN fencewatch.verb_right r ON r.role = m.role AND r.verb = of_verb
                     JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
                    WHERE m.user_id = person AND fencewatch.in_force(m.ends_at)
                      AND (m.tenant_id IS NULL OR m.tenant_digest = of_tenant))
           AND NOT fencewatch.rights_expired() AND fencewatch.token_allows(person, of_verb, of_tenant)
$$;

-- Return whether the user in the signed context may perform an action in a tenant.
CREATE OR REPLACE FUNCTION fencewatch.person_may(of_verb text, of_tenant bytea) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    SELECT fencewatch.is_entitled(fencewatch.context_user(), of_verb, of_tenant)
           AND NOT fencewatch.is_not_offered(of_verb)
$$;

-- Return the tenants in which the user in the signed context may perform an action.
CREATE OR REPLACE FUNCTION fencewatch.tenants_open_to(of_verb text) RETURNS bytea[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(array_agg(t.tenant_digest), '{}')
      FROM fencewatch.tenant t
     -- Sub-selects check the signature once, and not for each tenant.
     WHERE ((SELECT fencewatch.context_sees_all())
            OR t.tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]))
       AND (SELECT fencewatch.scope_covers(of_verb) AND NOT fencewatch.is_not_offered(of_verb))
       AND EXISTS (SELECT FROM fencewatch.membership m
                     JOIN fencewatch.verb_right r ON r.role = m.role AND r.verb = of_verb
                     JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
                    WHERE m.user_id = (SELECT fencewatch.context_user()) AND fencewatch.in_force(m.ends_at)
                      AND (m.tenant_id IS NULL OR m.tenant_id = t.tenant_id))
$$;

-- Return whether the user in the signed context may perform an action in at least one tenant.
CREATE OR REPLACE FUNCTION fencewatch.may_somewhere(of_verb text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.membership m
                     JOIN fencewatch.verb_right r ON r.role = m.role AND r.verb = of_verb
                     JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
                    WHERE m.user_id = (SELECT fencewatch.context_user()) AND fencewatch.in_force(m.ends_at)
                      AND (m.tenant_id IS NULL
                           OR (SELECT fencewatch.context_sees_all())
                           OR m.tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[])))
           AND fencewatch.scope_covers(of_verb) AND NOT fencewatch.is_not_offered(of_verb)
$$;

-- Return false if the signed context names a token whose scope does not cover this action. Only a token's context has a
-- colon, so sessions skip the check of the signature.
CREATE OR REPLACE FUNCTION fencewatch.scope_covers(of_verb text) RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL RESTRICTED SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN strpos(coalesce(current_setting('fencewatch.context', true), ''), ':') = 0
           OR coalesce(CASE split_part((fencewatch.context_parts())[8], ':', 2)
                           WHEN 'act' THEN true
                           WHEN 'read' THEN of_verb IN ('read_audit', 'search') END, false);
END $$;

-- Return false if `person` came by a token that does not cover this action in this tenant. A null tenant means all
-- tenants, which a token for some tenants never covers.
CREATE OR REPLACE FUNCTION fencewatch.token_allows(person bigint, of_verb text, of_tenant bytea) RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL RESTRICTED SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN strpos(coalesce(current_setting('fencewatch.context', true), ''), ':') = 0
           OR coalesce(person <> fencewatch.context_user()
                       OR fencewatch.scope_covers(of_verb) AND fencewatch.context_sees(of_tenant), false);
END $$;

-- Return true if this shard's permission lease has expired. Always false on main and without sharding.
CREATE OR REPLACE FUNCTION fencewatch.rights_expired() RETURNS boolean
LANGUAGE plpgsql STABLE PARALLEL SAFE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.decided d WHERE d.confirmed_at + d.rights_limit < clock_timestamp());
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.is_entitled, fencewatch.person_may, fencewatch.tenants_open_to, fencewatch.in_force
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.person_may, fencewatch.tenants_open_to, fencewatch.may_somewhere
    TO fencewatch_web;

GRANT EXECUTE ON FUNCTION fencewatch.rights_expired TO fencewatch_web;

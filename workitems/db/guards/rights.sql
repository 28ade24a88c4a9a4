-- Who may use which verb: roles of people give rights in tenants (verb_right, membership).

-- Whether a person may use a verb on the work of a tenant: the account is active, and a role of the person in that
-- tenant has the right. Null: the decision concerns every tenant, so only a role in all of them counts. This reads the
-- rights of this moment, not those of the time when the context was signed.
CREATE OR REPLACE FUNCTION fencewatch.is_entitled(person bigint, of_verb text, of_tenant bytea) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.membership m
                     JOIN fencewatch.verb_right r ON r.role = m.role AND r.verb = of_verb
                     JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
                    WHERE m.user_id = person AND (m.tenant_id IS NULL OR m.tenant_digest = of_tenant))
           AND NOT fencewatch.rights_expired()
$$;

-- The same for the person of the signed context.
CREATE OR REPLACE FUNCTION fencewatch.person_may(of_verb text, of_tenant bytea) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT fencewatch.is_entitled(fencewatch.context_user(), of_verb, of_tenant) $$;

-- The tenants in which the person of the signed context may use a verb.
CREATE OR REPLACE FUNCTION fencewatch.tenants_open_to(of_verb text) RETURNS bytea[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(array_agg(t.tenant_digest), '{}')
      FROM fencewatch.tenant t
     -- Sub-selects check the signature once, and not for each tenant.
     WHERE ((SELECT fencewatch.context_sees_all())
            OR t.tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]))
       AND EXISTS (SELECT FROM fencewatch.membership m
                     JOIN fencewatch.verb_right r ON r.role = m.role AND r.verb = of_verb
                     JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
                    WHERE m.user_id = (SELECT fencewatch.context_user())
                      AND (m.tenant_id IS NULL OR m.tenant_id = t.tenant_id))
$$;

-- Whether the person of the signed context may use a verb in any tenant.
CREATE OR REPLACE FUNCTION fencewatch.may_somewhere(of_verb text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.membership m
                     JOIN fencewatch.verb_right r ON r.role = m.role AND r.verb = of_verb
                     JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
                    WHERE m.user_id = (SELECT fencewatch.context_user())
                      AND (m.tenant_id IS NULL
                           OR (SELECT fencewatch.context_sees_all())
                           OR m.tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[])))
$$;

GRANT EXECUTE ON FUNCTION fencewatch.is_entitled, fencewatch.person_may, fencewatch.tenants_open_to
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.person_may, fencewatch.tenants_open_to, fencewatch.may_somewhere
    TO fencewatch_web;

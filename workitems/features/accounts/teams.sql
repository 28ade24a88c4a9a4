-- Reservations: a producer team decides alone about its job types' payloads in each tenant in which one of its members
-- may approve. Elsewhere every approver decides. This is computed from the members, so removing one undoes adding it.
-- A row in teams_decide is strict mode, in which every team decides alone everywhere, even without members. Releases
-- before schema 14 wrote that row with the first member of any team. A null tenant means all tenants.

-- Return the teams that job types name, for an administrator, whose role alone shows no job type of an attached table.
CREATE OR REPLACE FUNCTION fencewatch.producer_teams() RETURNS SETOF text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT DISTINCT t.producer_team FROM fencewatch.job_type t WHERE t.name <> 'legacy' AND t.name NOT LIKE '% (drill)'
$$;
GRANT EXECUTE ON FUNCTION fencewatch.producer_teams TO fencewatch_web;

-- Return the reservations of all teams that job types name.
CREATE OR REPLACE FUNCTION fencewatch.reservations() RETURNS TABLE (team text, tenant_digest bytea, label text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT j.team, r.digest, t.label
      FROM (SELECT DISTINCT producer_team FROM fencewatch.job_type WHERE name NOT LIKE '% (drill)') j (team)
     CROSS JOIN LATERAL fencewatch.reserved_tenants(j.team) r (digest)
      LEFT JOIN fencewatch.tenant t ON t.tenant_digest = r.digest
$$;

-- Return the approvers whom a reservation bars, each with the tenant of their role. A reservation of all tenants makes
-- no difference in a tenant that is reserved by itself.
CREATE OR REPLACE FUNCTION fencewatch.outsiders(of_team text, of_tenant bytea)
RETURNS TABLE (username text, tenant_digest bytea)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT u.username::text, m.tenant_digest
      FROM fencewatch.membership m
      JOIN fencewatch.verb_right r ON r.role = m.role AND r.verb = 'approve'
      JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
     WHERE (m.from_group IS NOT NULL OR fencewatch.in_force(m.ends_at))
       AND (m.tenant_digest IS NULL OR m.tenant_digest = of_tenant
            OR of_tenant IS NULL
               AND m.tenant_digest NOT IN (SELECT d FROM fencewatch.reserved_tenants(of_team) d WHERE d IS NOT NULL))
       AND NOT EXISTS (SELECT FROM fencewatch.team_member t
                        WHERE t.user_id = m.user_id AND t.team = of_team
                          AND (t.from_group IS NOT NULL OR fencewatch.in_force(t.ends_at)))
$$;

-- Return the reservations that apply in the tenants which the user in the signed context administers.
CREATE OR REPLACE FUNCTION fencewatch.administered_reservations()
RETURNS TABLE (team text, tenant_digest bytea, label text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH own AS MATERIALIZED (SELECT a.tenant_digest FROM fencewatch.own_administration() a)
    SELECT r.team, r.tenant_digest, r.label
      FROM fencewatch.reservations() r
     WHERE EXISTS (SELECT FROM own
                    WHERE r.tenant_digest IS NULL OR own.tenant_digest IS NULL OR own.tenant_digest = r.tenant_digest)
$$;

-- Return the outsiders in that user's tenants. One null stands for those with a role for all tenants, unless the user
-- sees such accounts.
CREATE OR REPLACE FUNCTION fencewatch.administered_outsiders(of_team text, of_tenant bytea)
RETURNS TABLE (username text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH own AS MATERIALIZED (SELECT a.tenant_digest FROM fencewatch.own_administration() a)
    SELECT DISTINCT CASE WHEN o.tenant_digest IS NOT NULL OR EXISTS (SELECT FROM own a WHERE a.tenant_digest IS NULL)
                         THEN o.username END
      FROM own, fencewatch.outsiders(of_team, of_tenant) o
     WHERE own.tenant_digest IS NULL
        OR own.tenant_digest = coalesce(of_tenant, own.tenant_digest)
           AND own.tenant_digest = coalesce(o.tenant_digest, own.tenant_digest)
$$;

-- Audit each switch of strict mode.
CREATE OR REPLACE FUNCTION fencewatch.enter_strict_teams() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.enter('team_strict', 'applied', why => fencewatch.reason_given(),
                             of_subject => jsonb_build_object('of', CASE TG_OP WHEN 'INSERT' THEN 'on' ELSE 'off' END));
    RETURN NULL;
END $$;
CREATE TRIGGER enter_strict_teams AFTER INSERT OR DELETE ON teams_decide
    FOR EACH ROW EXECUTE FUNCTION fencewatch.enter_strict_teams();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON teams_decide
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE teams_decide ENABLE ALWAYS TRIGGER enter_strict_teams, ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE teams_decide ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON teams_decide TO fencewatch_owner USING (true) WITH CHECK (true);

GRANT EXECUTE ON FUNCTION fencewatch.administered_reservations, fencewatch.administered_outsiders TO fencewatch_web;

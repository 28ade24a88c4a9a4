-- Producer teams that cannot approve their payloads. So that a warning cannot disagree with a real approval, these
-- functions ask the ones that the approval asks: not_theirs, takes_two and same_person.

-- Return how many users approve a quarantined payload of this job type.
CREATE OR REPLACE FUNCTION fencewatch.approvers_needed(t fencewatch.job_type) RETURNS int
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    w fencewatch.work_item;
BEGIN
    w.job_type := t.name;
    w.state := 'quarantined';
    w.operation_id := t.operation_prefix;
    w.payload_ref := t.payload_ref_prefix;
    w.foreign_claimed := fencewatch.is_foreign(t.name);   -- its worker has run it before it was quarantined
    RETURN CASE WHEN fencewatch.takes_two('approve', w) THEN 2 ELSE 1 END;
END $$;

-- Return the open accounts in a team. As in reserved_tenants, a place from a group counts beyond its end.
CREATE OR REPLACE FUNCTION fencewatch.members_of(of_team text) RETURNS SETOF bigint
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT m.user_id::bigint
      FROM fencewatch.team_member m
      JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
     WHERE m.team = of_team AND (m.from_group IS NOT NULL OR fencewatch.in_force(m.ends_at))
$$;

-- Return the tenants that are reserved to a team, among `of_tenants` or all (null), grouped by the members who may
-- approve `of_type` there. `is_rest` marks the group in which only roles for all tenants count. It also stands for
-- future tenants, so it has a null digest while there is no tenant.
CREATE OR REPLACE FUNCTION fencewatch.team_approvers(of_team text, of_type text, of_tenants bytea[])
RETURNS TABLE (approvers bigint[], digests bytea[], labels text[], is_rest boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH reserved AS MATERIALIZED (SELECT r.digest FROM fencewatch.reserved_tenants(of_team) r (digest)),
    able AS MATERIALIZED (
        SELECT r.user_id, r.tenant_digest
          FROM (SELECT DISTINCT m.user_id::bigint, m.tenant_digest
                  FROM fencewatch.team_member t JOIN fencewatch.membership m USING (user_id)
                 WHERE t.team = of_team AND fencewatch.in_force(t.ends_at) OFFSET 0) r
         WHERE fencewatch.not_theirs('approve', r.tenant_digest, of_type, r.user_id) IS NULL),
    everywhere AS (SELECT ARRAY(SELECT a.user_id FROM able a WHERE a.tenant_digest IS NULL) AS users),
    only_there AS (
        SELECT a.tenant_digest, array_agg(a.user_id ORDER BY a.user_id) AS users
          FROM able a, everywhere e
         WHERE a.user_id <> ALL (e.users)
         GROUP BY a.tenant_digest),
    tenants AS (
        SELECT t.tenant_digest, t.label
          FROM fencewatch.tenant t
         WHERE t.erased_since IS NULL AND t.tenant_id NOT LIKE 'fencewatch-drill-%'
           AND (of_tenants IS NULL OR t.tenant_digest = ANY (of_tenants))
         UNION ALL
        SELECT NULL, '' WHERE NOT EXISTS (SELECT FROM fencewatch.tenant)),
    has_all AS (SELECT EXISTS (SELECT FROM reserved r WHERE r.digest IS NULL) AS is_so)
    SELECT e.users || o.users,
           array_agg(t.tenant_digest ORDER BY t.label, t.tenant_digest),
           array_agg(t.label ORDER BY t.label, t.tenant_digest),
           h.is_so AND o.users IS NULL AND of_tenants IS NULL
      FROM tenants t
      LEFT JOIN only_there o USING (tenant_digest)
     CROSS JOIN everywhere e
     CROSS JOIN has_all h
     WHERE h.is_so OR t.tenant_digest IN (SELECT r.digest FROM reserved r)
     GROUP BY e.users, o.users, h.is_so
$$;

-- Describe a team's members as JSON, for the advice on a shortfall. `approvers` are those who may approve there.
CREATE OR REPLACE FUNCTION fencewatch.about_members(of_team text, approvers bigint[]) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(jsonb_agg(jsonb_build_object(
               'user_id', u.id, 'name', u.username, 'approves', u.id = ANY (approvers),
               'needs_confirmation',
               fencewatch.confirmation_state(u.id) <> 'confirmed'
               OR fencewatch.is_unlinked(u.id)
                  AND EXISTS (SELECT FROM unnest(approvers) other WHERE fencewatch.awaits_link(u.id, other)),
               'has_lapsed',
               EXISTS (SELECT FROM fencewatch.team_member m
                        WHERE m.user_id = u.id AND m.team = of_team AND NOT fencewatch.in_force(m.ends_at))
               OR EXISTS (SELECT FROM fencewatch.membership m
                            JOIN fencewatch.verb_right r ON r.role = m.role AND r.verb = 'approve'
                           WHERE m.user_id = u.id AND m.from_group IS NOT NULL AND NOT fencewatch.in_force(m.ends_at))
           ) ORDER BY u.username), '[]')
      FROM fencewatch.auth_user u
     WHERE u.id IN (SELECT fencewatch.members_of(of_team))
$$;

-- Return each team with the job types and tenants whose payloads it cannot approve, among `of_tenants` or all (null).
-- A team whose members may approve nowhere has a row without tenants, since other approvers then decide for it.
CREATE OR REPLACE FUNCTION fencewatch.team_shortfalls(of_tenants bytea[])
RETURNS TABLE (team text, job_types text[], needed int, approvers int, digests bytea[], labels text[], is_rest boolean,
               members jsonb)
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH needs AS MATERIALIZED (
        SELECT t.producer_team AS team, fencewatch.approvers_needed(t) AS needed,
               array_agg(t.name ORDER BY t.name = 'legacy', t.name) AS job_types
          FROM fencewatch.job_type t
         WHERE t.name NOT LIKE '% (drill)' AND t.retired_at IS NULL AND t.renamed_to IS NULL
           AND (t.name = ANY ((SELECT fencewatch.names_in_use('job_type', of_tenants))::text[])) IS NOT FALSE
           AND (t.producer_team IN (SELECT m.team FROM fencewatch.team_member m)
                OR t.name <> 'legacy' AND EXISTS (SELECT FROM fencewatch.teams_decide))
           AND NOT (SELECT fencewatch.rights_expired())   -- on a shard that is cut off, nobody may do anything
         GROUP BY 1, 2)
    SELECT n.team, n.job_types, n.needed, cardinality(g.approvers), g.digests, g.labels, g.is_rest,
           fencewatch.about_members(n.team, g.approvers)
      FROM needs n, fencewatch.team_approvers(n.team, n.job_types[1], of_tenants) g
     WHERE CASE n.needed WHEN 1 THEN cardinality(g.approvers) = 0
           ELSE NOT EXISTS (SELECT FROM unnest(g.approvers) one, unnest(g.approvers) other
                             WHERE CASE WHEN one < other THEN NOT fencewatch.same_person(one, other) END) END
     UNION ALL
    SELECT n.team, n.job_types, n.needed, 0, '{}', '{}', false, fencewatch.about_members(n.team, '{}')
      FROM needs n
     WHERE EXISTS (SELECT FROM fencewatch.members_of(n.team))
       AND NOT EXISTS (SELECT FROM fencewatch.reserved_tenants(n.team))
$$;

-- Return the shortfalls in the tenants that the user in the signed context administers, with only the members whom
-- that user sees.
CREATE OR REPLACE FUNCTION fencewatch.administered_team_shortfalls()
RETURNS TABLE (team text, job_types text[], needed int, approvers int, digests bytea[], labels text[], is_rest boolean,
               members jsonb)
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    person CONSTANT bigint := fencewatch.context_user();
    own CONSTANT bytea[] := ARRAY(SELECT a.tenant_digest FROM fencewatch.own_administration() a);
BEGIN
    IF own = '{}' THEN
        RETURN;
    END IF;
    RETURN QUERY
    SELECT s.team, s.job_types, s.needed, s.approvers, s.digests, s.labels, s.is_rest, coalesce(seen.members, '[]')
      FROM fencewatch.team_shortfalls(CASE WHEN array_position(own, NULL) IS NULL THEN own END) s,
           LATERAL (SELECT jsonb_agg(m.member ORDER BY m.place) AS members
                      FROM jsonb_array_elements(s.members) WITH ORDINALITY m (member, place)
                     WHERE fencewatch.sees_account(person, (m.member ->> 'user_id')::bigint)) seen
     WHERE cardinality(s.digests) > 0 OR seen.members IS NOT NULL;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.administered_team_shortfalls TO fencewatch_web;

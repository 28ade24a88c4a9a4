-- Authorises and audits the searches of an attached table (table_search.py). The text that is searched for never
-- reaches this database. search.sql has audited a search by id before the table is asked.

-- The tenants whose rows the user may search. Null means all, also those that the mirror has not met. Searching
-- payloads tells what is in them, so it needs the permissions of their reveal.
CREATE OR REPLACE FUNCTION fencewatch.searchable_tenants(in_payloads boolean) RETURNS bytea[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN fencewatch.context_sees_all() AND fencewatch.person_may(p.one, NULL)
                     AND fencewatch.person_may(p.other, NULL) THEN NULL
                ELSE ARRAY(SELECT unnest(fencewatch.tenants_open_to(p.one))
                           INTERSECT
                           SELECT unnest(fencewatch.tenants_open_to(p.other))) END
      FROM (SELECT CASE WHEN in_payloads THEN 'reveal' ELSE 'search' END,
                   CASE WHEN in_payloads THEN 'reveal_payload' ELSE 'search' END) p (one, other)
$$;

-- The job types whose payloads the user may not search, each with the tenant in which that is so, or null for all:
-- those of other producer teams, as in not_theirs, and those that demand a more recent sign-in.
CREATE OR REPLACE FUNCTION fencewatch.unsearchable_types() RETURNS TABLE (job_type text, tenant_digest bytea, why text)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.name, r.digest, 'not_your_team'
      FROM fencewatch.job_type t, fencewatch.reserved_tenants(t.producer_team) r (digest)
     WHERE NOT EXISTS (SELECT FROM fencewatch.team_member m
                        WHERE m.user_id = (SELECT fencewatch.context_user()) AND m.team = t.producer_team
                          AND fencewatch.in_force(m.ends_at))
       AND (r.digest IS NULL OR fencewatch.context_sees(r.digest))
     UNION ALL
    SELECT t.name, NULL, 'sign_in_not_recent'
      FROM fencewatch.job_type t
     WHERE t.recent_sign_in_seconds IS NOT NULL AND fencewatch.sign_in_fault(t.recent_sign_in_seconds) IS NOT NULL
$$;

-- Authorise and audit one stretch of a search of payloads. Return the code of its refusal, or null. It counts towards
-- the limit of fencewatch.search.
CREATE OR REPLACE FUNCTION fencewatch.search_payloads(why text) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    person bigint := fencewatch.context_user();
    tenants bytea[] := fencewatch.searchable_tenants(true);
    because text;
BEGIN
    because := CASE WHEN person IS NULL OR tenants = '{}' THEN 'not_permitted'
                    WHEN NOT pg_try_advisory_xact_lock(hashtextextended('fencewatch.search', person))
                    THEN 'one_at_a_time'
                    WHEN fencewatch.entered_in_a_minute(person, 'search', 'applied') >= 30 THEN 'too_many'
                    ELSE fencewatch.reason_fault(why) END;
    IF because IS DISTINCT FROM 'too_many' OR fencewatch.entered_in_a_minute(person, 'search', 'refused') = 0 THEN
        PERFORM fencewatch.enter(
            'search', CASE WHEN because IS NULL THEN 'applied' WHEN because = 'one_at_a_time' THEN 'busy'
                           ELSE 'refused' END,
            because, of_tenant => CASE cardinality(tenants) WHEN 1 THEN tenants[1] END,
            of_subject => '{"in": "payloads"}', why => CASE WHEN because IS NULL THEN why END);
    END IF;
    RETURN because;
END $$;

-- Audit these hits, and return those that the user may see. A hit in a payload is shown with its id and a part of that
-- payload, so its entry is a reveal's. `why` is null for a search by id.
CREATE OR REPLACE FUNCTION fencewatch.enter_hits(of_items bytea[], of_tenants bytea[], of_types text[], why text)
RETURNS SETOF bytea
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    hit record;
BEGIN
    FOR hit IN WITH found AS MATERIALIZED (
                   SELECT DISTINCT * FROM unnest(of_items, of_tenants, of_types) h (item, tenant, job_type)),
               allowed AS MATERIALIZED (
                   SELECT * FROM (SELECT DISTINCT f.tenant, f.job_type FROM found f OFFSET 0) p
                    WHERE fencewatch.context_sees(p.tenant)
                      AND CASE WHEN why IS NULL THEN fencewatch.person_may('search', p.tenant)
                               ELSE coalesce(fencewatch.not_theirs('reveal', p.tenant, p.job_type),
                                             fencewatch.not_theirs('reveal_payload', p.tenant, p.job_type)) IS NULL END)
               SELECT f.* FROM found f JOIN allowed USING (tenant, job_type) LOOP
        PERFORM fencewatch.enter(
            CASE WHEN why IS NULL THEN 'search' ELSE 'reveal' END, 'applied', NULL, hit.tenant, hit.item, why => why,
            of_subject => jsonb_build_object('found', true, 'of', hit.job_type)
                          || CASE WHEN why IS NULL THEN '{}'::jsonb
                                  ELSE '{"fields": ["operation_id", "payload"]}' END);
        RETURN NEXT hit.item;
    END LOOP;
END $$;

GRANT EXECUTE ON FUNCTION
    fencewatch.searchable_tenants, fencewatch.unsearchable_types, fencewatch.search_payloads, fencewatch.enter_hits
    TO fencewatch_web;

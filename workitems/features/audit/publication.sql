-- Publication of audit seals outside the database, and the inclusion paths that verify an entry against a published
-- seal.

-- Return the seal with this number (null: the newest), for signing and publishing.
CREATE OR REPLACE FUNCTION fencewatch.seal_numbered(of_seal bigint) RETURNS SETOF fencewatch.audit_seal
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM fencewatch.audit_seal s
     WHERE s.seal_id = coalesce(of_seal, (SELECT max(n.seal_id) FROM fencewatch.audit_seal n))
$$;

-- Store a copy of a published note and its time, for the dashboard's proofs. The copy proves nothing by itself: anyone
-- who can change the log can change it too.
CREATE OR REPLACE FUNCTION fencewatch.keep_publication(of_seal bigint, of_note text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.audit_publication (seal_id, note) VALUES (of_seal, of_note) ON CONFLICT (seal_id) DO NOTHING;
    RETURN FOUND;
END $$;

-- True if a recent entry that the download of a bundle waits for (features/audit/bundles.py) is sealed but not yet
-- published.
CREATE OR REPLACE FUNCTION fencewatch.is_publication_awaited() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.audit_entry e
                    WHERE e.verb IN ('mark_entry', 'sign_off', 'end_export') AND e.outcome = 'applied'
                      AND e.at > (SELECT clock_timestamp() - interval '5 minutes')
                      AND (SELECT l.seal_id FROM fencewatch.audit_leaf l WHERE l.entry_id = e.entry_id)
                          > (SELECT coalesce(max(p.seal_id), 0) FROM fencewatch.audit_publication p))
$$;

-- Return the newest sealed and published positions, and the size and age of the backlog. Users who may read no audit
-- entries get a row of nulls.
CREATE OR REPLACE FUNCTION fencewatch.seal_status(
    OUT newest_seal bigint, OUT sealed_at timestamptz, OUT entries_total bigint, OUT waiting bigint,
    OUT waits_since timestamptz, OUT published_seal bigint, OUT published_at timestamptz,
    OUT unpublished_since timestamptz)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT fencewatch.may_somewhere('read_audit') THEN
        RETURN;
    END IF;
    SELECT s.seal_id, s.sealed_at, s.entries_total INTO newest_seal, sealed_at, entries_total
      FROM fencewatch.audit_seal s ORDER BY s.seal_id DESC LIMIT 1;
    SELECT count(*) INTO waiting FROM (SELECT FROM fencewatch.audit_unsealed LIMIT 10001) u;
    SELECT e.at
      INTO waits_since
      FROM fencewatch.audit_unsealed u
      JOIN fencewatch.audit_entry e USING (entry_id)
     ORDER BY u.entry_id
     LIMIT 1;
    SELECT p.seal_id, p.published_at INTO published_seal, published_at
      FROM fencewatch.audit_publication p ORDER BY p.seal_id DESC LIMIT 1;
    SELECT s.sealed_at
      INTO unpublished_since
      FROM fencewatch.audit_seal s
     WHERE s.seal_id > coalesce(published_seal, 0)
     ORDER BY s.seal_id
     LIMIT 1;
END $$;

-- Return the inclusion paths of leaves of one seal, from leaf to root (RFC 6962, section 2.1.1).
CREATE OR REPLACE FUNCTION fencewatch.paths_in(of_seal bigint, places bigint[])
RETURNS TABLE (place bigint, height int, sibling bytea)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    level bytea[] := (SELECT array_agg(l.leaf ORDER BY l.place) FROM fencewatch.audit_leaf l WHERE l.seal_id = of_seal);
    step int := 0;
BEGIN
    WHILE cardinality(level) > 1 LOOP
        RETURN QUERY SELECT p.place, step, u.hash FROM unnest(places) p (place)
                       JOIN unnest(level) WITH ORDINALITY u (hash, n) ON u.n = (((p.place - 1) >> step) # 1) + 1;
        level := fencewatch.merkle_level(level);
        step := step + 1;
    END LOOP;
END $$;

-- Return the inclusion paths of those entries that the user may read. Sibling hashes may belong to other tenants'
-- entries.
CREATE OR REPLACE FUNCTION fencewatch.inclusion_paths(of_entries bigint[])
RETURNS TABLE (entry_id bigint, height int, sibling bytea)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    every boolean := fencewatch.person_may('read_audit', NULL);
    open_tenants bytea[] := fencewatch.tenants_open_to('read_audit');
    batch record;
BEGIN
    FOR batch IN SELECT l.seal_id, array_agg(l.place) AS places
                   FROM fencewatch.audit_leaf l
                   JOIN fencewatch.audit_entry e ON e.entry_id = l.entry_id
                  WHERE l.entry_id = ANY (of_entries)
                    AND (every OR e.tenant_digest = ANY (open_tenants)
                         OR e.verb IN ('restored', 'seals_lost') AND e.tenant_digest IS NULL
                            AND cardinality(open_tenants) > 0)
                  GROUP BY l.seal_id LOOP
        RETURN QUERY SELECT l.entry_id, p.height, p.sibling FROM fencewatch.paths_in(batch.seal_id, batch.places) p
                       JOIN fencewatch.audit_leaf l ON l.seal_id = batch.seal_id AND l.place = p.place;
    END LOOP;
END $$;

CREATE TRIGGER append_only BEFORE UPDATE OR DELETE ON audit_publication FOR EACH ROW
    EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON audit_publication FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE audit_publication ENABLE ALWAYS TRIGGER append_only, ENABLE ALWAYS TRIGGER never_truncated;

ALTER TABLE audit_publication ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_read ON audit_publication FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY keeping_read ON audit_publication FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY keeping_append ON audit_publication FOR INSERT TO fencewatch_keeping WITH CHECK (true);
GRANT SELECT, INSERT ON audit_publication TO fencewatch_keeping;

-- The dashboard reads the leaves of the entries that the user may see. Seals and publications contain only hashes.
CREATE POLICY web_by_entry ON audit_leaf FOR SELECT TO fencewatch_web
    USING (EXISTS (SELECT FROM fencewatch.audit_entry e WHERE e.entry_id = audit_leaf.entry_id));
CREATE POLICY web_by_right ON audit_seal FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.may_somewhere('read_audit')));
CREATE POLICY web_by_right ON audit_publication FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.may_somewhere('read_audit')));
GRANT SELECT ON audit_leaf, audit_seal, audit_publication TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.seal_status(), fencewatch.inclusion_paths(bigint[])
    TO fencewatch_web;

GRANT EXECUTE ON FUNCTION fencewatch.seal_numbered(bigint), fencewatch.is_publication_awaited() TO fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.keep_publication(bigint, text) TO fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_keeping;
ALTER FUNCTION fencewatch.keep_publication(bigint, text) OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping;

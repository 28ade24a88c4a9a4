-- Search by raw operation id. The id arrives masked, so that it appears in no statement text, parameter or server log.
-- The digest keys stay in the database, so that no other process can test guessed ids. Each search is audited, and
-- limited to 30 per user and minute.

-- Undo the web process's mask: XOR with a keystream derived from the context key and a single-use nonce.
CREATE OR REPLACE FUNCTION fencewatch.unmask(masked bytea, nonce bytea, place int) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    key fencewatch.context_key;
    stream bytea := '';
BEGIN
    SELECT * INTO STRICT key FROM fencewatch.context_key k WHERE k.retired_at IS NULL;
    FOR block IN 0 .. (octet_length(masked) - 1) / 32 LOOP
        stream := stream || fencewatch.keyed_digest(
            key.inner_pad, key.outer_pad, 'fencewatch/search/1'::bytea || nonce || int4send(place) || int4send(block));
    END LOOP;
    -- Only bit strings have an XOR. Their binary form begins with four bytes for the length.
    RETURN convert_from(substr(varbit_send(('x' || encode(masked, 'hex'))::varbit
                                           # ('x' || encode(substr(stream, 1, octet_length(masked)), 'hex'))::varbit),
                               5), 'UTF8');
EXCEPTION WHEN character_not_in_repertoire OR no_data_found THEN
    RETURN NULL;
END $$;

-- The candidate digests of these operation ids under each key of these tenants, with their position in the list. An
-- enqueue key also matches, as the operation `job type/key`, except with very many tenants, where that is too slow. The
-- raw id occurs only in expressions, so that extensions that log nested statements see only digests.
CREATE OR REPLACE FUNCTION fencewatch.digests_of(
    masked bytea[], nonce bytea, tenants bytea[], with_keys boolean DEFAULT true)
RETURNS TABLE (place int, digest bytea)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    plain text;
    prefix text;
    key fencewatch.tenant_key;
    keys fencewatch.tenant_key[] := ARRAY(SELECT k
                                            FROM fencewatch.tenant t
                                            JOIN fencewatch.tenant_key k USING (tenant_id)
                                           WHERE t.tenant_digest = ANY (tenants));
    prefixes text[] := ARRAY(SELECT j.name || '/' FROM fencewatch.job_type j
                              UNION
                             SELECT n.name || '/' FROM fencewatch.job_name n);
BEGIN
    IF NOT with_keys OR cardinality(prefixes) * cardinality(tenants) > 2000 THEN
        prefixes := '{}';
    END IF;
    FOR n IN 1 .. coalesce(cardinality(masked), 0) LOOP
        place := n;
        plain := fencewatch.unmask(masked[n], nonce, n);
        CONTINUE WHEN plain IS NULL;
        FOREACH key IN ARRAY keys LOOP
            FOREACH prefix IN ARRAY ''::text || prefixes LOOP
                digest := fencewatch.item_digest(key.inner_pad, key.outer_pad, key.tenant_id, prefix || plain);
                RETURN NEXT;
            END LOOP;
        END LOOP;
    END LOOP;
END $$;

-- The number of a user's audit entries with this action and outcome in the last minute.
CREATE OR REPLACE FUNCTION fencewatch.entered_in_a_minute(of_person bigint, of_verb text, of_outcome text)
RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT count(DISTINCT e.xid)
      FROM fencewatch.audit_entry e
     WHERE e.actor = of_person
       AND e.verb = of_verb
       AND e.outcome = of_outcome
       AND e.at > (SELECT clock_timestamp()) - interval '1 minute'
$$;

-- Find up to 21 items with one of these ids, in the tenants where the user may search. For an item that retention has
-- removed, return how and when it ended. Rate-limited searches are audited once a minute.
CREATE OR REPLACE FUNCTION fencewatch.search(masked bytea[], nonce bytea,
    OUT outcome text, OUT because text, OUT hits bytea[], OUT ended_state text, OUT ended_at timestamptz)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    person bigint := fencewatch.context_user();
    open_tenants bytea[] := fencewatch.tenants_open_to('search');
    possible bytea[];
BEGIN
    hits := '{}';
    because := CASE WHEN cardinality(open_tenants) = 0 THEN 'not_permitted'
                    WHEN coalesce(octet_length(nonce) <> 16 OR cardinality(masked) NOT BETWEEN 1 AND 8, true)
                    THEN 'not_understood'
                    -- without this lock, two searches at once would both count before either has its entry
                    WHEN NOT pg_try_advisory_xact_lock(hashtextextended('fencewatch.search', person))
                    THEN 'one_at_a_time'
                    WHEN fencewatch.entered_in_a_minute(person, 'search', 'applied') >= 30 THEN 'too_many' END;
    IF because IS NOT NULL THEN
        outcome := CASE because WHEN 'one_at_a_time' THEN 'busy' ELSE 'refused' END;
        IF because <> 'too_many' OR fencewatch.entered_in_a_minute(person, 'search', 'refused') = 0 THEN
            PERFORM fencewatch.enter('search', outcome, because,
                                     of_tenant => CASE cardinality(open_tenants) WHEN 1 THEN open_tenants[1] END);
        END IF;
        RETURN;
    END IF;
    outcome := 'applied';
    possible := ARRAY(SELECT d.digest FROM fencewatch.digests_of(masked, nonce, open_tenants) d);
    SELECT coalesce(array_agg(w.op_digest ORDER BY w.op_digest), '{}') INTO hits
      FROM (SELECT i.op_digest
              FROM fencewatch.item_key i
             WHERE i.op_digest = ANY (possible)
             ORDER BY i.op_digest
             LIMIT 21) w;
    -- Each tenant in which something was found gets an entry, so that its auditors see it.
    PERFORM fencewatch.enter('search', outcome, NULL, w.tenant_digest, w.op_digest, of_subject => '{"found": true}')
       FROM fencewatch.item_key w WHERE w.op_digest = ANY (hits);
    IF hits = '{}' THEN
        SELECT t.state, t.ended_at INTO ended_state, ended_at
          FROM fencewatch.tombstone t
         WHERE t.op_digest = ANY (possible)
         ORDER BY t.ended_at DESC
         LIMIT 1;
        PERFORM fencewatch.enter('search', outcome,
                                 CASE WHEN ended_state IS NULL THEN 'nothing_found' ELSE 'removed' END,
                                 of_tenant => CASE cardinality(open_tenants) WHEN 1 THEN open_tenants[1] END);
    END IF;
END $$;

CREATE POLICY actions_read ON tombstone FOR SELECT TO fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT (op_digest, tenant_digest, state, ended_at) ON tombstone TO fencewatch_actions;
GRANT SELECT (op_digest, tenant_digest) ON item_key TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.digests_of(bytea[], bytea, bytea[], boolean),
    fencewatch.entered_in_a_minute(bigint, text, text) TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.search(bytea[], bytea) TO fencewatch_web;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.search(bytea[], bytea) OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;

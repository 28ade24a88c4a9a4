-- Search by raw operation id, idempotency key or provider reference. The text arrives masked, so that it appears in no
-- statement text, parameter or server log.
-- The digest keys stay in the database, so that no other process can test guessed ids. Each search is audited, and
-- limited to 30 per user and minute.

-- Undo the web process's mask: XOR with a keystream derived from the context key and a single-use nonce.
CREATE OR REPLACE FUNCTION fencewatch.unmask(masked bytea, nonce bytea, place int) RETURNS text
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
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

-- The first eight bytes of a key of the old form. The planner inlines it, and finds the indexes `*_hex_key`.
CREATE OR REPLACE FUNCTION fencewatch.hex_key_start(of_tenant text, of_operation text) RETURNS bytea
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN substr(sha256('fencewatch/key/1'::bytea
                     || int4send(octet_length(of_tenant)) || decode(replace(of_tenant, E'\\', E'\\\\'), 'escape')
                     || int4send(octet_length(of_operation))
                     || decode(replace(of_operation, E'\\', E'\\\\'), 'escape')), 1, 8);

-- The digests of these tenants' items that have one of these texts as their idempotency key or as a provider reference.
-- No index has the keys of claimed items, which are few, or of items that were never claimed, whose keys no provider
-- knows. The texts are unmasked inside the statement, so that they are no parameters.
CREATE OR REPLACE FUNCTION fencewatch.known_to_provider_as(masked bytea[], nonce bytea, tenants bytea[])
RETURNS SETOF bytea
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_hashjoin = off SET enable_mergejoin = off SET jit = off AS $$
    WITH asked AS MATERIALIZED (
        SELECT plain,
               CASE WHEN plain ~* '^[0-9a-f]{8}(-?[0-9a-f]{4}){3}-?[0-9a-f]{12}$' THEN plain::uuid END AS uuid_key,
               CASE WHEN plain ~* '^[0-9a-f]{64}$' THEN lower(plain) END AS hex_key,
               CASE WHEN plain ~* '^[0-9a-f]{64}$' THEN decode(left(plain, 16), 'hex') END AS hex_start
          FROM generate_subscripts(masked, 1) n, fencewatch.unmask(masked[n], nonce, n) plain
         WHERE plain IS NOT NULL),
    own AS MATERIALIZED (
        SELECT t.tenant_id FROM fencewatch.tenant t WHERE t.tenant_digest = ANY (tenants))
    SELECT i.op_digest
      FROM asked q
     CROSS JOIN LATERAL (
         SELECT w.op_digest, w.tenant_digest, w.tenant_id, w.operation_id, w.idempotency_key
           FROM fencewatch.work_item w
          WHERE w.idempotency_key = q.uuid_key AND w.attempts > 0 AND w.state <> 'claimed'
         UNION ALL
         SELECT w.op_digest, w.tenant_digest, w.tenant_id, w.operation_id, w.idempotency_key
           FROM fencewatch.work_item w
          WHERE fencewatch.hex_key_start(w.tenant_id, w.operation_id) = q.hex_start
            AND w.idempotency_key IS NULL AND w.attempts > 0 AND w.state <> 'claimed'
         UNION ALL
         SELECT w.op_digest, w.tenant_digest, w.tenant_id, w.operation_id, w.idempotency_key
           FROM fencewatch.work_item w
          WHERE w.state = 'claimed' AND w.attempts > 0 AND (q.uuid_key IS NOT NULL OR q.hex_key IS NOT NULL)
         UNION ALL
         SELECT a.op_digest, a.tenant_digest, a.tenant_id, a.operation_id, a.idempotency_key
           FROM fencewatch.archived_item a
          WHERE a.idempotency_key = q.uuid_key
         UNION ALL
         SELECT a.op_digest, a.tenant_digest, a.tenant_id, a.operation_id, a.idempotency_key
           FROM fencewatch.archived_item a
          WHERE fencewatch.hex_key_start(a.tenant_id, a.operation_id) = q.hex_start AND a.idempotency_key IS NULL
         OFFSET 0) i   -- keeps the conditions below from choosing another index
     WHERE i.tenant_digest = ANY (tenants)
       AND CASE WHEN i.idempotency_key IS NULL THEN fencewatch.hex_key(i.tenant_id, i.operation_id) = q.hex_key
                ELSE i.idempotency_key = q.uuid_key END
    UNION ALL
    SELECT r.op_digest
      FROM asked q
     CROSS JOIN LATERAL (
         SELECT w.op_digest
           FROM fencewatch.provider_reference p
          CROSS JOIN own t   -- a reference does not name its tenant
          CROSS JOIN LATERAL (SELECT i.op_digest, i.item_id FROM fencewatch.items() i
                               WHERE i.tenant_id = t.tenant_id AND i.operation_id = p.operation_id
                               LIMIT 1) w
          WHERE p.reference = q.plain AND w.item_id = p.item_id
          LIMIT 21) r
$$;

-- The number of a user's audit entries with this action and outcome in the last minute. VOLATILE gives the count a
-- snapshot of its own: that of the calling expression may be older than the lock that it has just taken.
CREATE OR REPLACE FUNCTION fencewatch.entered_in_a_minute(of_person bigint, of_verb text, of_outcome text)
RETURNS bigint
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT count(DISTINCT e.xid)
      FROM fencewatch.audit_entry e
     WHERE e.actor = of_person
       AND e.verb = of_verb
       AND e.outcome = of_outcome
       AND e.at > (SELECT clock_timestamp()) - interval '1 minute'
$$;

-- Find up to 21 items with one of these ids, keys or references, in the tenants where the user may search. The first
-- eight texts are spellings of what the user typed, or null. The others lack its outer punctuation, and count only if
-- the first eight match nothing. For an operation that retention has removed, return how and when it ended.
-- Rate-limited searches are audited once a minute.
CREATE OR REPLACE FUNCTION fencewatch.search(masked bytea[], nonce bytea,
    OUT outcome text, OUT because text, OUT hits bytea[], OUT ended_state text, OUT ended_at timestamptz)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    person bigint := fencewatch.context_user();
    open_tenants bytea[] := fencewatch.tenants_open_to('search');
    possible bytea[];
    texts bytea[];
BEGIN
    hits := '{}';
    -- A mirror may know no tenant yet, while its table has finished rows.
    because := CASE WHEN cardinality(open_tenants) = 0 AND NOT fencewatch.person_may('search', NULL)
                    THEN 'not_permitted'
                    WHEN coalesce(octet_length(nonce) <> 16 OR cardinality(masked) NOT BETWEEN 1 AND 16, true)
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
    FOR is_trimmed IN 0 .. (cardinality(masked) > 8)::int LOOP
        texts := CASE is_trimmed WHEN 0 THEN masked[:8] ELSE array_fill(NULL::bytea, '{8}') || masked[9:] END;
        possible := ARRAY(SELECT d.digest FROM fencewatch.digests_of(texts, nonce, open_tenants) d
                          UNION ALL
                          SELECT d FROM fencewatch.known_to_provider_as(texts, nonce, open_tenants) d);
        SELECT coalesce(array_agg(w.op_digest ORDER BY w.op_digest), '{}') INTO hits
          FROM (SELECT i.op_digest
                  FROM fencewatch.item_key i
                 WHERE i.op_digest = ANY (possible)
                 ORDER BY i.op_digest
                 LIMIT 21) w;
        EXIT WHEN hits <> '{}';
        SELECT t.state, t.ended_at INTO ended_state, ended_at
          FROM fencewatch.tombstone t
         WHERE t.op_digest = ANY (possible)
         ORDER BY t.ended_at DESC
         LIMIT 1;
        EXIT WHEN FOUND;
    END LOOP;
    -- Each tenant in which something was found gets an entry, so that its auditors see it.
    PERFORM fencewatch.enter('search', outcome, NULL, w.tenant_digest, w.op_digest, of_subject => '{"found": true}')
       FROM fencewatch.item_key w WHERE w.op_digest = ANY (hits);
    IF hits = '{}' THEN
        PERFORM fencewatch.enter('search', outcome,
                                 CASE WHEN ended_state IS NOT NULL THEN 'removed'
                                      WHEN fencewatch.is_attached() THEN 'not_listed'   -- the table is asked next
                                      ELSE 'nothing_found' END,
                                 of_tenant => CASE cardinality(open_tenants) WHEN 1 THEN open_tenants[1] END);
    END IF;
END $$;

CREATE POLICY actions_read ON tombstone FOR SELECT TO fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT (op_digest, tenant_digest, state, ended_at) ON tombstone TO fencewatch_actions;
GRANT SELECT (op_digest, tenant_digest) ON item_key TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.digests_of(bytea[], bytea, bytea[], boolean),
    fencewatch.known_to_provider_as, fencewatch.entered_in_a_minute(bigint, text, text), fencewatch.is_attached
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.search(bytea[], bytea) TO fencewatch_web;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.search(bytea[], bytea) OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;

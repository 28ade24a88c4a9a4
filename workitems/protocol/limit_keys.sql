-- Limit keys. Under a limit by an argument, an item is claimed only once it has a key: four bytes that identify the
-- argument, and twelve of the HMAC of its value. Workers have the keys assigned here, from the stored payloads, so
-- producers need to know nothing of limits (limits.py).

-- Return the secret of a tenant's limit keys. A rotation hands it on, so that a value keeps its key.
CREATE OR REPLACE FUNCTION fencewatch.limit_secret(of_tenant text) RETURNS bytea
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT coalesce(k.limit_secret,
                            fencewatch.keyed_digest(k.inner_pad, k.outer_pad, 'fencewatch/limit-secret/1'))
              FROM fencewatch.tenant_key k
             WHERE k.tenant_id = of_tenant
             ORDER BY k.version DESC
             LIMIT 1);
END $$;

-- Return an argument's value in a payload as text, so that 17 and "17" are one account. Return '' if the value is null
-- or missing, or if the payload is no JSON.
CREATE OR REPLACE FUNCTION fencewatch.argument_value(argument jsonb, body bytea) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    payload jsonb;
    value jsonb;
BEGIN
    payload := replace(convert_from(body, 'UTF8'), '\u0000', '\u0001');   -- jsonb cannot hold the first
    FOR i IN 0 .. jsonb_array_length(argument -> 'paths') - 1 LOOP
        value := coalesce(value, payload #> ARRAY(SELECT jsonb_array_elements_text(argument -> 'paths' -> i)));
    END LOOP;
    value := coalesce(value, argument -> 'default');
    RETURN coalesce(CASE jsonb_typeof(value) WHEN 'number' THEN trim_scale(value::numeric)::text
                                             ELSE value #>> '{}' END, '');
EXCEPTION WHEN data_exception OR feature_not_supported OR program_limit_exceeded THEN
    RETURN '';
END $$;

-- Assign keys to the items at these places, and return how many there were. Bytes that do not have the item's hash, and
-- null, count as a missing argument: such an item is claimed, and then quarantined.
CREATE OR REPLACE FUNCTION fencewatch.write_limit_keys(limits jsonb, places tid[], bodies bytea[]) RETURNS int
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_hashjoin = off
SET enable_mergejoin = off AS $$
DECLARE
    prefix CONSTANT bytea := fencewatch.limit_key_prefix(limits);
    written int;
BEGIN
    WITH mine AS MATERIALIZED (
        SELECT w.ctid AS at, CASE WHEN sha256(coalesce(g.body, w.body)) = w.payload_hash
                                  THEN coalesce(g.body, w.body) END AS body
          FROM unnest(places, bodies) AS g (at, body)
         CROSS JOIN LATERAL (SELECT i.ctid, i.payload_hash,
                                    (SELECT p.body FROM fencewatch.payload p
                                      WHERE p.tenant_id = i.tenant_id AND p.payload_ref = i.payload_ref) AS body
                               FROM fencewatch.work_item i
                              WHERE i.ctid = g.at AND i.state || '' IN ('queued', 'claimed')
                                AND fencewatch.current_limit_key(i.claim_limit_key, prefix) IS NULL
                                FOR UPDATE SKIP LOCKED) w)
    UPDATE fencewatch.work_item w
       -- The secret is random and has 32 bytes, so that two derived pads serve as those of an HMAC.
       SET claim_limit_key = prefix || coalesce((
               SELECT substr(fencewatch.keyed_digest(
                                 sha512(s.secret || '\x36'::bytea), sha512(s.secret || '\x5c'::bytea),
                                 convert_to(fencewatch.argument_value(limits -> 'argument', mine.body), 'UTF8')), 1, 12)
                 FROM fencewatch.limit_secret(w.tenant_id) AS s (secret)),
               decode(repeat('00', 12), 'hex'))   -- the tenant's keys were destroyed
      FROM mine
     WHERE w.ctid = mine.at;
    GET DIAGNOSTICS written = ROW_COUNT;
    IF written > 0 THEN
        SET LOCAL synchronous_commit = off;   -- lost keys are assigned again
    END IF;
    RETURN written;
END $$;

-- Assign keys to items of a job type that lack one. No index lists those, because every job type would pay for it. So
-- this reads a bounded part of the queue: both ends of the given partitions, the items whose lease has expired, and, if
-- `swept_to` is given, the 2,000 items that are due last before it. A partition begins at its head or at the cursor
-- (limit_cursor.sql), whichever is earlier.
--
-- `is_crowded`: there may be more new items than the ends show. `is_found`: this sweep met some, and `has_more` that it
-- left some. `sweep_from`: the next `swept_to`, or null at the start of the queue. `elsewhere` has the tenant,
-- operation and reference of some items whose payload is not in this database.
CREATE OR REPLACE FUNCTION fencewatch.assign_limit_keys_at(
    of_type text, digests bytea[], priorities smallint[], heads timestamptz[], swept_to timestamptz,
    OUT assigned int, OUT is_crowded boolean, OUT is_found boolean, OUT has_more boolean, OUT sweep_from text,
    OUT elsewhere text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    at_each_end CONSTANT int := 50;
    most CONSTANT int := 500;
    limits CONSTANT jsonb := (SELECT t.limits FROM fencewatch.job_type t WHERE t.name = of_type);
    prefix CONSTANT bytea := fencewatch.limit_key_prefix(limits);
    scope CONSTANT text[] := fencewatch.worker_tenants();
    resting CONSTANT bytea[] := fencewatch.resting_tenants() || fencewatch.held_tenants(of_type);
    clock CONSTANT timestamptz := clock_timestamp();
    c CONSTANT fencewatch.limit_cursor := fencewatch.cursor_of(limits, ARRAY[of_type]);
    places tid[];
    swept tid[] := '{}';
    boundary timestamptz;
BEGIN
    assigned := 0;
    IF prefix IS NULL THEN
        RETURN;
    END IF;
    WITH ends AS (
        SELECT e.*
          FROM unnest(digests, priorities, heads) AS p (digest, priority, head)
         CROSS JOIN LATERAL (
               (SELECT q.ctid AS at, q.tenant_id, q.claim_limit_key, false AS is_new
                  FROM fencewatch.work_item q
                 WHERE nullif(q.state, 'queued') IS NULL AND q.job_type = of_type AND q.tenant_digest = p.digest
                   AND q.claim_priority = p.priority AND q.available_at BETWEEN least(p.head, c.due_from) AND clock
                 ORDER BY q.available_at
                 LIMIT at_each_end)
               UNION ALL
               (SELECT q.ctid, q.tenant_id, q.claim_limit_key, true
                  FROM fencewatch.work_item q
                 WHERE nullif(q.state, 'queued') IS NULL AND q.job_type = of_type AND q.tenant_digest = p.digest
                   AND q.claim_priority = p.priority AND q.available_at BETWEEN least(p.head, c.due_from) AND clock
                 ORDER BY q.available_at DESC
                 LIMIT at_each_end)) e
         WHERE p.digest <> ALL (resting)
         UNION ALL
        SELECT q.ctid, q.tenant_id, q.claim_limit_key, false
          FROM fencewatch.work_item q
         WHERE q.ctid = ANY (ARRAY(SELECT w.at FROM fencewatch.claimed_items(c, ARRAY[of_type]) w
                                    WHERE w.lease_expires_at < clock)))
    SELECT coalesce(array_agg(DISTINCT e.at), '{}'), count(*) FILTER (WHERE e.is_new) >= at_each_end
      INTO places, is_crowded
      FROM ends e
     WHERE fencewatch.current_limit_key(e.claim_limit_key, prefix) IS NULL
       AND coalesce(e.tenant_id = ANY (scope), true);
    IF swept_to IS NOT NULL THEN
        boundary := (SELECT q.available_at FROM fencewatch.work_item q
                      WHERE q.state = 'queued' AND q.job_type = of_type AND q.available_at < swept_to
                      ORDER BY q.available_at DESC
                     OFFSET 2000
                      LIMIT 1);
        swept := ARRAY(SELECT q.ctid FROM fencewatch.work_item q
                        WHERE q.state = 'queued' AND q.job_type = of_type AND q.available_at < swept_to
                          AND q.available_at >= coalesce(boundary, '-infinity')
                          AND fencewatch.current_limit_key(q.claim_limit_key, prefix) IS NULL
                          AND coalesce(q.tenant_id = ANY (scope), true)
                          AND nullif(q.tenant_digest = ANY (resting), true) IS NOT NULL
                        ORDER BY q.available_at DESC
                        LIMIT most);
        sweep_from := to_jsonb(boundary) #>> '{}';
        is_found := swept <> '{}';
    END IF;
    WITH lacking AS MATERIALIZED (
        SELECT q.*, s.at = ANY (swept) AS is_swept
          FROM (SELECT unnest(places) UNION SELECT unnest(swept)) AS s (at)
         CROSS JOIN LATERAL (SELECT i.ctid AS at, i.tenant_id, i.operation_id, i.payload_ref,
                                    (SELECT true FROM fencewatch.payload p
                                      WHERE p.tenant_id = i.tenant_id AND p.payload_ref = i.payload_ref) AS is_here
                               FROM fencewatch.work_item i
                              WHERE i.ctid = s.at
                              LIMIT 1) q),
    -- At random, so that neither end of the queue waits for the other, and two workers seldom read the same payload.
    absent AS (SELECT * FROM lacking l WHERE l.is_here IS NULL ORDER BY random() LIMIT 50)
    SELECT ARRAY(SELECT l.at FROM lacking l WHERE l.is_here),
           array_agg(ARRAY[a.tenant_id::text, a.operation_id::text, a.payload_ref::text]),
           cardinality(swept) = most OR EXISTS (SELECT FROM lacking l WHERE l.is_swept AND l.is_here IS NULL)
      INTO places, elsewhere, has_more
      FROM absent a;
    IF places <> '{}' THEN
        assigned := fencewatch.write_limit_keys(limits, places, '{}');
    END IF;
END $$;

-- Do the same for the workers of earlier releases, which name no heads.
CREATE OR REPLACE FUNCTION fencewatch.assign_limit_keys(
    of_type text, digests bytea[], priorities smallint[], swept_to timestamptz,
    OUT assigned int, OUT is_crowded boolean, OUT is_found boolean, OUT has_more boolean, OUT sweep_from text,
    OUT elsewhere text[])
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM fencewatch.assign_limit_keys_at(
        of_type, digests, priorities, array_fill('-infinity'::timestamptz, ARRAY[cardinality(digests)]), swept_to)
$$;

-- Assign keys from payloads that a worker has read from another store, and return how many there were. A null body is
-- missing there too.
CREATE OR REPLACE FUNCTION fencewatch.assign_limit_keys_from(
    of_type text, tenants text[], operations text[], bodies bytea[])
RETURNS int
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT fencewatch.write_limit_keys(t.limits, array_agg(w.ctid), array_agg(g.body))
      FROM unnest(tenants, operations, bodies) AS g (tenant_id, operation_id, body)
     CROSS JOIN LATERAL (SELECT i.ctid, i.job_type FROM fencewatch.work_item i
                          WHERE i.tenant_id = g.tenant_id AND i.operation_id = g.operation_id
                          LIMIT 1) w
      JOIN fencewatch.job_type t ON t.name = w.job_type
     WHERE t.name = of_type AND t.limits ? 'argument' AND fencewatch.worker_may(g.tenant_id)
     GROUP BY t.limits
$$;

GRANT EXECUTE ON FUNCTION fencewatch.assign_limit_keys_at, fencewatch.assign_limit_keys,
    fencewatch.assign_limit_keys_from TO fencewatch_worker;

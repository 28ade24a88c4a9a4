-- The choice of the items that a limited job type's limits admit. limits.sql counts, and limits.py calls these.
--
-- `taken` counts by scope the places that the current call has given out. `clock` is read before anything is counted.

-- Return how many more items the rules of one kind (`of_kind` is a rule's `by`) admit in a scope, and when a full
-- period opens again.
CREATE OR REPLACE FUNCTION fencewatch.places_left(
    limits jsonb, names text[], running jsonb, taken jsonb, of_kind text, tenant bytea, key bytea, clock timestamptz)
RETURNS TABLE (places int, opens_at timestamptz)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT greatest(0, coalesce(min(r.most - r.used), 2147483647)
                       - coalesce((taken ->> fencewatch.limit_scope(of_kind, tenant, key))::int, 0))::int,
           max(r.opens_at) FILTER (WHERE r.used >= r.most)
      FROM fencewatch.limit_rules(limits, names, running, tenant, key, clock) r
     WHERE r.by = of_kind;
END;

-- Add places to a scope in `taken`.
CREATE OR REPLACE FUNCTION fencewatch.with_taken(taken jsonb, scope text, places int) RETURNS jsonb
LANGUAGE sql STABLE PARALLEL SAFE
RETURN taken || jsonb_build_object(scope, coalesce((taken ->> scope)::int, 0) + places);

-- Return the items of a job type that this worker could take over, oldest first. `full_kind` is the narrowest kind
-- of limit that does not admit one.
CREATE OR REPLACE FUNCTION fencewatch.overdue_items(
    limits jsonb, names text[], running jsonb, of_type text, expired_by timestamptz, clock timestamptz)
RETURNS TABLE (at tid, tenant bytea, key bytea, full_kind text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    prefix CONSTANT bytea := fencewatch.limit_key_prefix(limits);
    scope CONSTANT text[] := fencewatch.worker_tenants();
    paused CONSTANT bytea[] := fencewatch.held_tenants(of_type);
BEGIN
    FOR at, tenant, key IN
        SELECT q.ctid, q.tenant_digest, fencewatch.current_limit_key(q.claim_limit_key, prefix)
          FROM fencewatch.work_item q
         WHERE q.ctid = ANY (ARRAY(SELECT w.at
                                     FROM fencewatch.claimed_items(fencewatch.cursor_of(limits, names),
                                                                   ARRAY[of_type]) w
                                    WHERE w.lease_expires_at < expired_by))
           AND (q.attempts < q.max_attempts OR fencewatch.ran_beside_others(q))
           AND coalesce(q.tenant_id = ANY (scope), true)
           AND q.tenant_digest <> ALL (paused)
         ORDER BY q.claimed_at
    LOOP
        CONTINUE WHEN fencewatch.is_in_transaction(of_type, at);
        full_kind := CASE WHEN key IS NULL AND prefix IS NOT NULL THEN 'argument' ELSE
            (SELECT r.by FROM fencewatch.limit_rules(limits, names, running, tenant, key, clock) r
              WHERE r.used >= r.most
              ORDER BY array_position('{argument,tenant,job_type}', r.by)
              LIMIT 1) END;
        RETURN NEXT;
    END LOOP;
END $$;

-- Return, as a `taken`, one place in each scope in which an item has waited ten seconds for its takeover. A backlog
-- would otherwise fill every place before the takeover gets one. A scope keeps no place for an item that a narrower
-- limit holds back.
CREATE OR REPLACE FUNCTION fencewatch.kept_for_takeovers(
    limits jsonb, names text[], running jsonb, of_type text, clock timestamptz)
RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT coalesce(jsonb_object_agg(fencewatch.limit_scope(k.kind, o.tenant, o.key), 1), '{}')
              FROM fencewatch.overdue_items(limits, names, running, of_type, clock - interval '10 seconds', clock) o
             CROSS JOIN unnest(CASE o.full_kind WHEN 'argument' THEN '{argument}'
                                                WHEN 'tenant' THEN '{argument,tenant}'
                                                ELSE '{argument,tenant,job_type}' END::text[]) AS k (kind));
END $$;

-- Return the first `wanted` of these items. With `locks`, lock them, and skip those that others have locked.
CREATE OR REPLACE FUNCTION fencewatch.first_unlocked(items tid[], wanted int, locks boolean) RETURNS tid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT locks THEN
        RETURN items[:wanted];
    END IF;
    RETURN ARRAY(SELECT i.at FROM unnest(items) AS i (at)
                  CROSS JOIN LATERAL (SELECT FROM fencewatch.work_item w WHERE w.ctid = i.at FOR UPDATE SKIP LOCKED) l
                  LIMIT wanted);
END $$;

-- Return up to `wanted` due items of one partition that the limits of its tenant and keys admit. The partition's items
-- are due from `head` on, except those that a limit by an argument has held back.
--
-- Under a limit by an argument this never reads a key's backlog. It tries the keys of the oldest items, `free_key`
-- (from next_free_key), up to 1,000 others from a point that changes every second, and then those of the newest items.
CREATE OR REPLACE FUNCTION fencewatch.admitted_items(
    t fencewatch.job_type, names text[], running jsonb, tenant bytea, priority smallint, head timestamptz, wanted int,
    locks boolean, clock timestamptz, free_key bytea, INOUT taken jsonb, OUT items tid[], OUT opens_at timestamptz)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    spare CONSTANT int := 5;   -- in place of locked items
    at_each_end CONSTANT int := 50;
    prefix CONSTANT bytea := fencewatch.limit_key_prefix(t.limits);
    start bytea;
    free record;
    key bytea;
    depth int;
    found_items tid[];
BEGIN
    items := '{}';
    SELECT * INTO free FROM fencewatch.places_left(t.limits, names, running, taken, 'tenant', tenant, NULL, clock);
    wanted := least(wanted, free.places);
    opens_at := free.opens_at;
    IF wanted = 0 THEN
        RETURN;
    ELSIF prefix IS NULL THEN
        items := fencewatch.first_unlocked(
            ARRAY(SELECT q.ctid FROM fencewatch.work_item q
                   WHERE nullif(q.state, 'queued') IS NULL AND q.job_type = t.name AND q.tenant_digest = tenant
                     AND q.claim_priority = priority AND q.available_at >= head AND q.available_at <= clock
                     AND (q.fence > 0 OR NOT t.approve_first_run)
                   ORDER BY q.available_at
                   LIMIT wanted + spare), wanted, locks);
    ELSE
        head := least(head, (fencewatch.cursor_of(t.limits, names)).due_from);
        start := prefix || sha256(timestamptz_send(date_trunc('second', clock)));
        FOR key, depth IN
            WITH RECURSIVE oldest AS MATERIALIZED (
                SELECT q.claim_limit_key, q.available_at FROM fencewatch.work_item q
                 WHERE nullif(q.state, 'queued') IS NULL AND q.job_type = t.name AND q.tenant_digest = tenant
                   AND q.claim_priority = priority AND q.available_at BETWEEN head AND clock
                 ORDER BY q.available_at
                 LIMIT wanted + at_each_end),
            walk (key, steps, has_wrapped) AS (
                SELECT start, 0, false FROM oldest HAVING count(*) = wanted + at_each_end
                UNION ALL
                SELECT coalesce(n.key, prefix), w.steps + 1, w.has_wrapped OR n.key IS NULL
                  FROM walk w
                  LEFT JOIN LATERAL (SELECT q.claim_limit_key FROM fencewatch.work_item q
                                      WHERE q.state || '' = 'queued' AND q.job_type = t.name
                                        AND q.tenant_digest = tenant AND q.claim_priority = priority
                                        AND q.available_at >= head AND q.claim_limit_key > w.key
                                        AND q.claim_limit_key <= CASE WHEN w.has_wrapped THEN start
                                                                      ELSE prefix || decode(repeat('ff', 12), 'hex') END
                                      ORDER BY q.claim_limit_key
                                      LIMIT 1) n (key) ON true
                 WHERE w.steps < 1000 AND (n.key IS NOT NULL OR NOT w.has_wrapped))
            (SELECT o.claim_limit_key, count(*)::int FROM oldest o GROUP BY 1 ORDER BY min(o.available_at))
            UNION ALL
            SELECT free_key, wanted
            UNION ALL
            SELECT w.key, wanted FROM walk w
            UNION ALL
            (SELECT q.claim_limit_key, wanted FROM fencewatch.work_item q
              WHERE EXISTS (SELECT FROM walk w WHERE w.steps = 1000)
                AND nullif(q.state, 'queued') IS NULL AND q.job_type = t.name AND q.tenant_digest = tenant
                AND q.claim_priority = priority AND q.available_at BETWEEN head AND clock
              ORDER BY q.available_at DESC
              LIMIT at_each_end)
        LOOP
            CONTINUE WHEN fencewatch.current_limit_key(key, prefix) IS NULL OR octet_length(key) <> 16;
            SELECT * INTO free
              FROM fencewatch.places_left(t.limits, names, running, taken, 'argument', tenant, key, clock);
            opens_at := least(opens_at, free.opens_at);
            depth := least(depth, free.places, wanted - cardinality(items));
            CONTINUE WHEN depth = 0;
            found_items := fencewatch.first_unlocked(
                ARRAY(SELECT q.ctid FROM fencewatch.work_item q
                       WHERE q.state || '' = 'queued' AND q.job_type = t.name AND q.tenant_digest = tenant
                         AND q.claim_priority = priority AND q.claim_limit_key = key
                         AND q.available_at BETWEEN head AND clock
                         AND (q.fence > 0 OR NOT t.approve_first_run) AND q.ctid <> ALL (items)
                       ORDER BY q.available_at
                       LIMIT depth + spare), depth, locks);
            CONTINUE WHEN found_items = '{}';
            items := items || found_items;
            taken := fencewatch.with_taken(taken, fencewatch.limit_scope('argument', tenant, key),
                                           cardinality(found_items));
            EXIT WHEN cardinality(items) = wanted;
        END LOOP;
    END IF;
    taken := fencewatch.with_taken(taken, fencewatch.limit_scope('tenant', tenant, NULL), cardinality(items));
END $$;

-- Return whether this worker may claim a tenant's items now.
CREATE OR REPLACE FUNCTION fencewatch.is_served(tenant bytea, scope text[], resting bytea[]) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF scope IS NULL THEN
        RETURN tenant <> ALL (resting);
    END IF;
    RETURN tenant <> ALL (resting)
           AND EXISTS (SELECT FROM fencewatch.tenant n WHERE n.tenant_digest = tenant AND n.tenant_id = ANY (scope));
END $$;

-- Search the next 2,000 limit keys of a partition, after `after_key`, for one that has a due item and is not full.
-- Return it, or else the last key that was read. `key` is null at the end of the partition, and if the tenant is full.
CREATE OR REPLACE FUNCTION fencewatch.next_free_key(
    of_type text, tenant bytea, priority smallint, after_key bytea, OUT key bytea, OUT is_free boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    most_keys CONSTANT int := 2000;
    clock CONSTANT timestamptz := clock_timestamp();
    t CONSTANT fencewatch.job_type := (SELECT j FROM fencewatch.job_type j WHERE j.name = of_type);
    prefix CONSTANT bytea := fencewatch.limit_key_prefix(t.limits);
    names CONSTANT text[] := fencewatch.limited_together(t.limits);
    running CONSTANT jsonb := fencewatch.running_by_scope(t.limits, names);
BEGIN
    IF NOT fencewatch.is_served(tenant, fencewatch.worker_tenants(),
                                fencewatch.resting_tenants() || fencewatch.held_tenants(of_type))
       OR EXISTS (SELECT FROM fencewatch.limit_rules(t.limits, names, running, tenant, NULL, clock) r
                   WHERE r.used >= r.most) THEN
        RETURN;
    END IF;
    WITH RECURSIVE walk (key, steps, is_free) AS (
        SELECT greatest(after_key, prefix), 0, false
        UNION ALL
        SELECT n.key, w.steps + 1,
               n.available_at <= clock AND NOT EXISTS (
                   SELECT FROM fencewatch.limit_rules(t.limits, names, running, tenant, n.key, clock) r
                    WHERE r.by = 'argument' AND r.used >= r.most)
          FROM walk w
         CROSS JOIN LATERAL (SELECT q.claim_limit_key, q.available_at FROM fencewatch.work_item q
                              WHERE q.state || '' = 'queued' AND q.job_type = of_type AND q.tenant_digest = tenant
                                AND q.claim_priority = priority AND q.claim_limit_key > w.key
                                AND q.claim_limit_key <= prefix || decode(repeat('ff', 12), 'hex')
                              ORDER BY q.claim_limit_key, q.available_at
                              LIMIT 1) n (key, available_at)
         WHERE w.steps < most_keys AND NOT w.is_free)
    SELECT w.key, w.is_free INTO key, is_free FROM walk w WHERE w.is_free OR w.steps = most_keys;
END $$;

-- Forecast a claim of `wanted` items, without a lock. `places`: how many the job type's own limits admit. `items`: how
-- many each partition could give, null for an empty one; it is null itself if there are no places. `opens_in`: the
-- seconds until the first full period opens. `takes_over`: an item with an expired lease is admitted.
--
-- `is_all` says that the worker knows no other partition with admitted items; see limit_state.drained_at.
-- `free_keys` has, for each partition, null or a key that next_free_key has found.
CREATE OR REPLACE FUNCTION fencewatch.limit_room(
    of_type text, digests bytea[], priorities smallint[], heads timestamptz[], wanted int, is_all boolean,
    free_keys bytea[] DEFAULT NULL, OUT places int, OUT items int[], OUT opens_in float8, OUT takes_over boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    clock CONSTANT timestamptz := clock_timestamp();
    scope CONSTANT text[] := fencewatch.worker_tenants();
    resting CONSTANT bytea[] := fencewatch.resting_tenants() || fencewatch.held_tenants(of_type);
    t fencewatch.job_type;
    names text[];
    running jsonb;
    kept jsonb;
    due_from timestamptz;
    opens_at timestamptz;
    one record;
    total int := 0;
BEGIN
    SELECT * INTO t FROM fencewatch.job_type j WHERE j.name = of_type;
    IF t.limits IS NULL OR of_type = ANY (fencewatch.held_types()) THEN
        SELECT 0, false INTO places, takes_over;
        RETURN;
    END IF;
    names := fencewatch.limited_together(t.limits);
    running := fencewatch.running_by_scope(t.limits, names, true);
    kept := fencewatch.kept_for_takeovers(t.limits, names, running, of_type, clock);
    takes_over := EXISTS (SELECT FROM fencewatch.overdue_items(t.limits, names, running, of_type, clock, clock) o
                           WHERE o.full_kind IS NULL);
    SELECT least(wanted, l.places), l.opens_at INTO places, opens_at
      FROM fencewatch.places_left(t.limits, names, running, kept, 'job_type', NULL, NULL, clock) l;
    IF places > 0 THEN
        IF t.limits ? 'argument' THEN
            due_from := (fencewatch.cursor_of(t.limits, names)).due_from;
        END IF;
        items := array_fill(NULL::int, ARRAY[cardinality(digests)]);
        FOR i IN 1 .. cardinality(digests) LOOP
            CONTINUE WHEN NOT fencewatch.is_served(digests[i], scope, resting);
            one := fencewatch.admitted_items(t, names, running, digests[i], priorities[i], heads[i], wanted, false,
                                             clock, free_keys[i], kept);
            IF one.items <> '{}' OR EXISTS (
                   SELECT FROM fencewatch.work_item q
                    WHERE nullif(q.state, 'queued') IS NULL AND q.job_type = of_type AND q.tenant_digest = digests[i]
                      AND q.claim_priority = priorities[i] AND q.available_at <= clock
                      AND q.available_at >= least(heads[i], due_from)) THEN
                items[i] := cardinality(one.items);
                total := total + items[i];
                opens_at := least(opens_at, one.opens_at);
            END IF;
        END LOOP;
    END IF;
    opens_in := date_part('epoch', opens_at - clock_timestamp());
    IF NOT takes_over AND (places < wanted OR is_all AND scope IS NULL AND total < wanted) THEN
        UPDATE fencewatch.limit_state s SET drained_at = clock
         WHERE s.ctid = (SELECT o.ctid FROM fencewatch.limit_state o
                          WHERE o.job_type = t.limits ->> 'of'
                            AND (o.drained_at > clock - interval '1 second') IS NOT TRUE
                            FOR UPDATE SKIP LOCKED);
        SET LOCAL synchronous_commit = off;
    END IF;
END $$;

-- Lock and return up to `wanted` items that all limits admit: those whose lease has expired if `overdue`, else at most
-- its share from each partition. The claim statement calls this, and claims them.
--
-- Claims of job types that share limits take turns, by a row that only this function can lock. The statement's own
-- snapshot is older than that lock, but each query here takes a new one, and so counts the previous claim. Return
-- nothing after waiting for a second. Being one statement with a small result, a claim commits without its worker, so a
-- frozen worker never holds the lock. A session that keeps the transaction open is ended.
CREATE OR REPLACE FUNCTION fencewatch.admit(
    of_type text, overdue boolean, digests bytea[], priorities smallint[], heads timestamptz[], shares int[],
    wanted int, free_keys bytea[] DEFAULT NULL)
RETURNS tid[]
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan SET lock_timeout = '1s' AS $$
DECLARE
    scope CONSTANT text[] := fencewatch.worker_tenants();
    resting CONSTANT bytea[] := fencewatch.resting_tenants() || fencewatch.held_tenants(of_type);
    t fencewatch.job_type;
    clock timestamptz;
    names text[];
    running jsonb;
    taken jsonb := '{}';
    one record;
    items tid[] := '{}';
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'a limited job type is claimed at READ COMMITTED only' USING ERRCODE = 'FW002';
    END IF;
    SELECT * INTO t FROM fencewatch.job_type j WHERE j.name = of_type;
    IF t.limits IS NULL THEN
        RETURN items;
    END IF;
    SET LOCAL idle_in_transaction_session_timeout = '1s';
    BEGIN
        INSERT INTO fencewatch.limit_state AS s (job_type) VALUES (t.limits ->> 'of')
        ON CONFLICT (job_type) DO UPDATE SET drained_at = s.drained_at WHERE false;   -- locks the row
    EXCEPTION WHEN lock_not_available THEN
        RETURN items;
    END;
    clock := clock_timestamp();
    names := fencewatch.limited_together(t.limits);
    PERFORM fencewatch.move_cursor(t.limits, names, heads);
    running := fencewatch.running_by_scope(t.limits, names, true);
    IF overdue THEN   -- one at a time, since each runs alone
        RETURN fencewatch.first_unlocked(
            ARRAY(SELECT o.at FROM fencewatch.overdue_items(t.limits, names, running, of_type, clock, clock) o
                   WHERE o.full_kind IS NULL), least(wanted, 1), true);
    END IF;
    taken := fencewatch.kept_for_takeovers(t.limits, names, running, of_type, clock);
    SELECT least(wanted, l.places, CASE t.target WHEN 'D' THEN 1 END) INTO wanted
      FROM fencewatch.places_left(t.limits, names, running, taken, 'job_type', NULL, NULL, clock) l;
    FOR i IN 1 .. cardinality(digests) LOOP
        EXIT WHEN cardinality(items) >= wanted;
        CONTINUE WHEN NOT fencewatch.is_served(digests[i], scope, resting);
        one := fencewatch.admitted_items(t, names, running, digests[i], priorities[i], heads[i],
                                         least(shares[i], wanted - cardinality(items)), true, clock,
                                         free_keys[i], taken);
        items := items || one.items;
        taken := one.taken;
    END LOOP;
    RETURN items;
END $$;

-- Record the starts of the items that this statement has claimed, and delete some that no period covers any more. The
-- claim statement calls this while it has the lock of `admit`.
CREATE OR REPLACE FUNCTION fencewatch.note_starts(of_type text, tenants text[], operations text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    clock CONSTANT timestamptz := clock_timestamp();   -- after each claimed_at, so no start leaves its period early
    limits CONSTANT jsonb := (SELECT j.limits FROM fencewatch.job_type j WHERE j.name = of_type);
    expiring_from CONSTANT timestamptz := (fencewatch.cursor_of(limits, ARRAY[of_type])).expiring_from;
BEGIN
    INSERT INTO fencewatch.limit_start (job_type, tenant_digest, limit_key, at, total, starts, expires_at)
    SELECT of_type, n.tenant, n.key, greatest(clock, last.at), coalesce(last.total, 0) + n.starts, n.starts,
           greatest(clock, last.at) + make_interval(secs => n.seconds)
      FROM (SELECT CASE r.by WHEN 'job_type' THEN '' ELSE w.tenant_digest END AS tenant,
                   CASE r.by WHEN 'argument' THEN w.claim_limit_key ELSE '' END AS key, r.seconds, count(*) AS starts
              FROM (SELECT r.by, max(r.seconds) AS seconds
                      FROM jsonb_to_recordset(limits -> 'rules') AS r (by text, seconds float8)
                     WHERE r.seconds IS NOT NULL
                     GROUP BY r.by) r
             CROSS JOIN unnest(tenants, operations) AS c (tenant_id, operation_id)
             CROSS JOIN LATERAL (SELECT * FROM fencewatch.work_item i
                                  WHERE i.tenant_id = c.tenant_id AND i.operation_id = c.operation_id
                                  LIMIT 1) w
             WHERE w.job_type = of_type AND w.state = 'claimed'
               AND (r.by <> 'argument' OR w.claim_limit_key IS NOT NULL) AND fencewatch.worker_may(w.tenant_id)
             GROUP BY 1, 2, 3) n
      LEFT JOIN LATERAL (SELECT s.at, s.total FROM fencewatch.limit_start s
                          WHERE (s.job_type, s.tenant_digest, s.limit_key) = (of_type, n.tenant, n.key)
                          ORDER BY s.at DESC, s.total DESC
                          LIMIT 1) last ON true;
    DELETE FROM fencewatch.limit_start s
     WHERE s.ctid = ANY (ARRAY(SELECT o.ctid FROM fencewatch.limit_start o
                                WHERE o.expires_at >= expiring_from AND o.expires_at < clock - interval '1 second'
                                ORDER BY o.expires_at
                                LIMIT 300
                                  FOR UPDATE SKIP LOCKED));
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.next_free_key, fencewatch.limit_room, fencewatch.admit, fencewatch.note_starts
    TO fencewatch_worker;

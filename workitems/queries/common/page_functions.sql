-- Functions that the queries of several pages call: the clock, the workers that are present, and why due work waits.

-- Return the dashboard's current time. On a replica this is the primary's time up to which the replica is complete.
-- With any later time, a lease would look expired merely because its heartbeat has not been replicated yet. For the
-- same reason, a mirror's time is that of its last scan.
CREATE OR REPLACE FUNCTION fencewatch.page_clock() RETURNS timestamptz
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN coalesce((SELECT a.scanned_at FROM fencewatch.attachment a),
                CASE WHEN pg_is_in_recovery()
                     THEN nullif(current_setting('fencewatch.read_at', true), '')::timestamptz END,
                clock_timestamp());

-- Return the running workers. Zero rows: none has reported for a minute.
CREATE OR REPLACE FUNCTION fencewatch.present_workers() RETURNS SETOF fencewatch.worker_presence
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT p.*
      FROM fencewatch.worker_presence p
     WHERE p.seen_at > (SELECT fencewatch.page_clock()) - interval '1 minute'
$$;

-- Return the job types that compete with this one for a running worker, itself included.
CREATE OR REPLACE FUNCTION fencewatch.served_beside(of_type text) RETURNS SETOF text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT DISTINCT jsonb_object_keys(p.job_types) FROM fencewatch.present_workers() p WHERE p.job_types ? of_type
$$;

-- Return why due work of a registered job type waits. `no_code`: no running worker has its code. `differs`: every
-- worker's definition differs from the job_type table. `late`: workers could claim it but have not, or no worker runs.
CREATE OR REPLACE FUNCTION fencewatch.why_late(of_type text, of_fingerprint text) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN count(*) = 0 OR bool_or(p.job_types -> of_type ? of_fingerprint) THEN 'late'
                WHEN bool_or(p.job_types ? of_type) THEN 'differs' ELSE 'no_code' END
      FROM fencewatch.present_workers() p
$$;

-- Return the job types that a provider's rate limit has paused, unless they are on hold. After half an hour a pause is
-- `long_pause`, which persists through the short gaps in which workers retry. Pauses, like holds, belong to no tenant.
-- This is separate from work_troubles, because earlier releases have no description for these kinds.
CREATE OR REPLACE FUNCTION fencewatch.pauses()
RETURNS TABLE (kind text, since timestamptz, job_type text, held_until timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN p.is_long THEN 'long_pause' ELSE 'paused' END, r.since, r.job_type, r.until
      FROM fencewatch.page_clock() clock
     CROSS JOIN fencewatch.rate_limit r
      JOIN fencewatch.job_type j ON j.name = r.job_type
     CROSS JOIN LATERAL (SELECT least(r.until, clock) - r.since > interval '30 minutes' AS is_long) p
     WHERE (r.until > clock OR p.is_long AND r.until > clock - interval '1 minute')
       AND (j.held_until > clock) IS NOT TRUE
       AND j.name NOT LIKE '% (drill)'
$$;

-- Return the due work by job type, for some tenants or all (null): the item count, capped at `most`, and since when it
-- has waited for a worker, which a paused tenant's work does not. Lists the twenty job types that have waited longest,
-- plus those on hold or paused. SECURITY INVOKER, so that row security applies to the dashboard.
CREATE OR REPLACE FUNCTION fencewatch.due_work(of_tenants bytea[], most int DEFAULT 10001)
RETURNS TABLE (kind text, waiting int, since timestamptz)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock timestamptz := fencewatch.page_clock();
    held text[] := ARRAY(SELECT j.name FROM fencewatch.job_type j WHERE j.held_until > clock
                         UNION
                         SELECT p.job_type FROM fencewatch.pauses() p);
BEGIN
    IF of_tenants IS NULL THEN
        RETURN QUERY
        WITH late AS (
            SELECT w.kind, a.since
              FROM fencewatch.queue_heads() w
             CROSS JOIN LATERAL (SELECT CASE WHEN w.kind = ANY (held) THEN w.since
                                             ELSE fencewatch.unpaused_head(w.kind, w.since) END
                                 OFFSET 0) h (since)
             CROSS JOIN fencewatch.admitted_since(w.kind, h.since) a (since)
             WHERE h.since <= clock AND (a.since < clock - interval '5 minutes' OR w.kind = ANY (held))
             ORDER BY w.kind = ANY (held) DESC, a.since
             LIMIT 20 + cardinality(held))
        SELECT l.kind,
               CASE WHEN l.kind = ANY (held) OR fencewatch.held_tenants(l.kind) = '{}' THEN
               (SELECT count(*)::int
                  FROM (SELECT FROM fencewatch.work_item i
                         WHERE i.state = 'queued'
                           AND i.job_type = l.kind
                           AND i.available_at <= clock
                         ORDER BY i.available_at   -- so that it reads no more of the index than it counts
                         LIMIT most) c)
               ELSE
               (SELECT count(*)::int
                  FROM (SELECT FROM fencewatch.unpaused_partitions(l.kind) p
                         CROSS JOIN LATERAL (SELECT FROM fencewatch.work_item i
                                              WHERE nullif(i.state, 'queued') IS NULL AND i.job_type = l.kind
                                                AND i.tenant_digest = p.tenant AND i.claim_priority = p.priority
                                                AND i.available_at <= clock
                                              ORDER BY i.available_at
                                              LIMIT most) i
                         LIMIT most) c) END,
               l.since
          FROM late l;
    ELSE
        RETURN QUERY
        WITH oldest AS MATERIALIZED (
            SELECT t.digest, d.job_type, count(*) AS items, min(d.available_at) AS since
              FROM unnest(of_tenants) t (digest)
             CROSS JOIN LATERAL (SELECT i.job_type, i.available_at FROM fencewatch.work_item i
                                  WHERE i.tenant_digest = t.digest
                                    AND i.state = 'queued'
                                    AND i.available_at <= clock
                                  ORDER BY i.available_at, i.op_digest
                                  LIMIT 10001) d
             GROUP BY t.digest, d.job_type),
        -- A long queue behind a limit is normal, and must not hide the tenant's other job types.
        hidden AS (
            SELECT t.digest, j.name, d.items, d.since
              FROM (SELECT o.digest, array_agg(o.job_type) AS kinds FROM oldest o
                     GROUP BY o.digest HAVING sum(o.items) = 10001) t
              JOIN fencewatch.job_type j ON j.name <> ALL (t.kinds)
             CROSS JOIN LATERAL (SELECT count(*) AS items, min(f.available_at) AS since
                                   FROM (SELECT i.available_at FROM fencewatch.work_item i
                                          WHERE nullif(i.state, 'queued') IS NULL   -- as in work_item_partition
                                            AND i.job_type = j.name AND i.tenant_digest = t.digest
                                            AND i.available_at <= clock
                                          ORDER BY i.claim_priority, i.available_at
                                          LIMIT 10001) f) d
             WHERE d.items > 0)
        SELECT d.job_type, least(sum(d.items), most)::int, min(a.since)
          FROM (SELECT * FROM oldest UNION ALL SELECT * FROM hidden) d
         CROSS JOIN fencewatch.admitted_since(d.job_type, d.since, d.digest) a (since)
         WHERE d.job_type = ANY (held)
            OR (d.job_type, d.digest) NOT IN (SELECT h.job_type, h.tenant_digest FROM fencewatch.tenant_holds() h)
         GROUP BY d.job_type
        HAVING min(a.since) < clock - interval '5 minutes' OR d.job_type = ANY (held)
         ORDER BY d.job_type = ANY (held) DESC, min(a.since)
         LIMIT 20 + cardinality(held);
    END IF;
END $$;

-- Return a short key for a cause on the overview (queries/overview/causes.py).
CREATE OR REPLACE FUNCTION fencewatch.cause_hash(state text, job_type text, because text, fault text) RETURNS bytea
LANGUAGE sql STABLE PARALLEL SAFE
RETURN substr(sha256(convert_to(ARRAY[state, job_type, because, fault]::text, 'UTF8')), 1, 16);

-- Return those of the given tenants whose label is the id of another of them. The dashboard refuses such a name, and
-- its role cannot read ids.
CREATE OR REPLACE FUNCTION fencewatch.labelled_by_id(among bytea[]) RETURNS SETOF bytea
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    -- Such pairs are rare, and one join finds them faster than two index lookups for each of many given tenants.
    WITH pair AS MATERIALIZED (
        SELECT t.tenant_digest AS labelled, other.tenant_digest AS other
          FROM fencewatch.tenant t JOIN fencewatch.tenant other ON other.tenant_id = t.label)
    SELECT p.labelled FROM pair p
     WHERE p.labelled IN (SELECT unnest(among)) AND p.other IN (SELECT unnest(among))
       AND (SELECT fencewatch.context_user()) IS NOT NULL
$$;

GRANT EXECUTE ON FUNCTION fencewatch.labelled_by_id TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.page_clock, fencewatch.served_beside(text), fencewatch.cause_hash(text, text, text,
    text) TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.page_clock TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.why_late(text, text), fencewatch.pauses(), fencewatch.due_work(bytea[],     int)
    TO fencewatch_web, fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.pauses() TO fencewatch_keeper;

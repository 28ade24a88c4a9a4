-- The time that items wait for a limit (protocol/limits.sql). Pages explain it, and no alarm counts it.

-- Return since when work that is due at `due` has waited for a worker, and not for a limit.
--
-- Workers record each moment at which the limits admit nothing more. So the result does not jump back when a place
-- comes free, and it ages as soon as they leave places unused or are gone. Workers that are too busy to record it are
-- covered by a look at the limits of the job type and of `tenant`, which only a caller who sees that tenant may name.
CREATE OR REPLACE FUNCTION fencewatch.admitted_since(of_type text, due timestamptz, tenant bytea DEFAULT NULL)
RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock CONSTANT timestamptz := fencewatch.page_clock();
    t record;
    since timestamptz;
BEGIN
    SELECT j.limits, j.fingerprint, s.drained_at INTO t
      FROM fencewatch.job_type j
      LEFT JOIN fencewatch.limit_state s ON s.job_type = coalesce(j.limits ->> 'of', j.name)
     WHERE j.name = of_type;
    since := greatest(due, CASE WHEN t.drained_at > clock THEN clock ELSE t.drained_at END);
    IF t.limits IS NULL OR since > clock - interval '1 minute'
       OR NOT EXISTS (SELECT FROM fencewatch.present_workers() p WHERE p.job_types -> of_type ? t.fingerprint) THEN
        RETURN since;
    END IF;
    IF NOT pg_has_role(session_user, 'fencewatch_keeper', 'MEMBER') AND fencewatch.context_sees(tenant) IS NOT TRUE THEN
        tenant := NULL;
    END IF;
    RETURN CASE WHEN EXISTS (SELECT FROM fencewatch.limit_usage(of_type, tenant, NULL) u WHERE u.used >= u.most)
                THEN clock ELSE since END;
END $$;

-- Return when an item that was requeued at `since` last waited for a limit: up to its next claim, and again whenever it
-- is due. Null: its job type has no limits.
CREATE OR REPLACE FUNCTION fencewatch.admitted_after(place tid, since timestamptz) RETURNS timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT greatest((SELECT min(e.at) FROM fencewatch.work_event e
                      WHERE e.item_id = w.item_id AND (e.verb = 'claim' AND e.at >= since) IS TRUE),
                    CASE WHEN w.state = 'queued' AND w.available_at <= clock_timestamp()
                         THEN fencewatch.admitted_since(w.job_type, since, w.tenant_digest) END)
      FROM fencewatch.work_item w
      JOIN fencewatch.job_type j ON j.name = w.job_type AND j.limits IS NOT NULL
     WHERE w.ctid = place
$$;

-- Return, for each of these items that the signed context covers, when its job type's limits last admitted nothing
-- more, and the limit that keeps it waiting longest (nulls: none is full). The time at which a limit on starts has room
-- is null if other tenants' work decides it, unless the context covers all tenants.
CREATE OR REPLACE FUNCTION fencewatch.limit_waits(items bytea[])
RETURNS TABLE (op_digest bytea, drained_at timestamptz, by text, most int, seconds float8, opens_at timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH item AS MATERIALIZED (
        SELECT w.op_digest, w.job_type, w.tenant_digest, w.claim_limit_key FROM fencewatch.work_item w
         WHERE w.ctid = ANY ((SELECT fencewatch.places_of(items))::tid[])),
    named AS MATERIALIZED (
        SELECT j.name, j.limits, fencewatch.limited_together(j.limits) AS names FROM fencewatch.job_type j
         WHERE j.name IN (SELECT i.job_type FROM item i) AND j.limits IS NOT NULL),
    limited AS MATERIALIZED (   -- running items are counted once for each job type
        SELECT n.*, fencewatch.running_by_scope(n.limits, n.names) AS running,
               fencewatch.limit_key_prefix(n.limits) AS prefix
          FROM named n),
    scope AS MATERIALIZED (   -- and the rules are applied once for each tenant and key
        SELECT array_agg(i.op_digest) AS digests, l.name, i.tenant_digest,
               fencewatch.current_limit_key(i.claim_limit_key, l.prefix) AS key
          FROM item i
          JOIN limited l ON l.name = i.job_type
         GROUP BY 2, 3, 4)
    SELECT unnest(c.digests), s.drained_at, f.by, f.most, f.seconds,
           CASE WHEN f.by <> 'job_type' OR (SELECT fencewatch.context_sees_all()) THEN f.opens_at END
      FROM scope c
      JOIN limited l USING (name)
      LEFT JOIN fencewatch.limit_state s ON s.job_type = l.limits ->> 'of'
      LEFT JOIN LATERAL (SELECT r.*
                           FROM fencewatch.limit_rules(l.limits, l.names, l.running, c.tenant_digest, c.key,
                                                       fencewatch.page_clock()) r
                          WHERE r.used >= r.most
                          ORDER BY r.opens_at DESC NULLS LAST, r.most, r.by
                          LIMIT 1) f ON true
$$;

GRANT EXECUTE ON FUNCTION fencewatch.admitted_since(text, timestamptz, bytea) TO fencewatch_web, fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.limit_waits(bytea[]) TO fencewatch_web;

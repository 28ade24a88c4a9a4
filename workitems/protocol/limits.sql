-- Limits across all workers (docs/guides/limits.md). job_type.limits is null, or like this (jobs/limits.py):
--
--   {"of": "billing.sync",   job types with the same name here share their limits
--    "rules": [{"by": "job_type", "most": 10}, {"by": "argument", "most": 100, "seconds": 60}],
--    "argument": {"name": "account", "paths": [["account"]], "default": null}}
--
-- A rule with `seconds` limits starts, and one without them limits running items. It applies to each *scope*: the job
-- type, a tenant, or a tenant's limit key, which is the keyed hash of an item's argument.

-- Return the names of the job types that share these limits.
CREATE OR REPLACE FUNCTION fencewatch.limited_together(of_limits jsonb) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT ARRAY(SELECT t.name FROM fencewatch.job_type t WHERE t.limits -> 'of' = of_limits -> 'of')
$$;

-- Return the first four bytes of the limit keys under these limits, or null if they use no argument.
CREATE OR REPLACE FUNCTION fencewatch.limit_key_prefix(limits jsonb) RETURNS bytea
LANGUAGE sql STABLE PARALLEL SAFE
RETURN substr(sha256(convert_to((limits -> 'argument')::text, 'UTF8')), 1, 4);

-- Return an item's limit key, or null if it has none or the key was made for another argument.
CREATE OR REPLACE FUNCTION fencewatch.current_limit_key(key bytea, prefix bytea) RETURNS bytea
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE WHEN substr(key, 1, 4) = prefix THEN key END;

-- Return the name of a scope, for the counts below. An item without a limit key is in the scope `tenant/?`.
CREATE OR REPLACE FUNCTION fencewatch.limit_scope(by text, tenant bytea, key bytea) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE by WHEN 'job_type' THEN ''
               WHEN 'tenant' THEN encode(tenant, 'hex')
               ELSE encode(tenant, 'hex') || '/' || coalesce(encode(key, 'hex'), '?') END;

-- Return whether the transaction of a type A job holds this item. It sends no heartbeats, and may outlive its lease.
CREATE OR REPLACE FUNCTION fencewatch.is_in_transaction(of_type text, place tid) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = of_type AND t.target = 'A') THEN
        RETURN false;
    END IF;
    PERFORM FROM fencewatch.work_item w WHERE w.ctid = place FOR KEY SHARE SKIP LOCKED;
    IF FOUND THEN
        RAISE no_data_found;   -- gives the lock back, which would make a takeover skip the item
    END IF;
    RETURN true;
EXCEPTION WHEN no_data_found THEN
    RETURN false;
END $$;

-- Count the running items of each scope: those that are claimed and have a live lease. With `tries_locks`, which pages
-- must not pass, those in a transaction count too.
CREATE OR REPLACE FUNCTION fencewatch.running_by_scope(limits jsonb, names text[], tries_locks boolean DEFAULT false)
RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    prefix CONSTANT bytea := fencewatch.limit_key_prefix(limits);
    clock CONSTANT timestamptz := clock_timestamp();
BEGIN
    RETURN (SELECT coalesce(jsonb_object_agg(c.scope, c.items), '{}')
              FROM (SELECT fencewatch.limit_scope(r.by, w.tenant_digest,
                                                  fencewatch.current_limit_key(w.claim_limit_key, prefix)) AS scope,
                           count(*) AS items
                      FROM (SELECT DISTINCT r.by
                              FROM jsonb_to_recordset(limits -> 'rules') AS r (by text, seconds float8)
                             WHERE r.seconds IS NULL) r
                     CROSS JOIN fencewatch.claimed_items(fencewatch.cursor_of(limits, names), names) w
                     WHERE CASE WHEN w.lease_expires_at >= clock THEN true
                                WHEN tries_locks THEN fencewatch.is_in_transaction(w.job_type, w.at) END
                     GROUP BY 1) c);
END $$;

-- Return each rule with its use in the scopes of this tenant and key, as of `clock`. `running` is the result of
-- running_by_scope. A null tenant or key leaves out the rules that need it. `opens_at`: when the oldest start leaves
-- the period.
--
-- A running item without a key may belong to any of its tenant's keys, so it counts for each. Starts are counted by
-- their running total, which takes two index look-ups however many there are.
CREATE OR REPLACE FUNCTION fencewatch.limit_rules(
    limits jsonb, names text[], running jsonb, tenant bytea, key bytea, clock timestamptz)
RETURNS TABLE (by text, most int, seconds float8, used bigint, opens_at timestamptz)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT r.by, r.most, r.seconds,
           CASE WHEN r.seconds IS NOT NULL THEN coalesce(s.used, 0)
                ELSE coalesce((running ->> fencewatch.limit_scope(r.by, tenant, key))::bigint, 0)
                     + CASE r.by WHEN 'argument'
                                 THEN coalesce((running ->> fencewatch.limit_scope(r.by, tenant, NULL))::bigint, 0)
                                 ELSE 0 END END,
           s.oldest + make_interval(secs => r.seconds)
      FROM jsonb_to_recordset(limits -> 'rules') AS r (by text, most int, seconds float8)
     CROSS JOIN LATERAL (
           SELECT sum(last.total - first.total + first.starts)::bigint AS used, min(first.at) AS oldest
             FROM unnest(names) AS n (name)
            CROSS JOIN LATERAL (SELECT * FROM fencewatch.limit_start s
                                 WHERE s.job_type = n.name
                                   AND s.tenant_digest = CASE r.by WHEN 'job_type' THEN '' ELSE tenant END
                                   AND s.limit_key = CASE r.by WHEN 'argument' THEN key ELSE '' END
                                   AND s.at >= clock - make_interval(secs => r.seconds)
                                 ORDER BY s.at, s.total
                                 LIMIT 1) first
            CROSS JOIN LATERAL (SELECT s.total FROM fencewatch.limit_start s
                                 WHERE (s.job_type, s.tenant_digest, s.limit_key)
                                       = (first.job_type, first.tenant_digest, first.limit_key)
                                 ORDER BY s.at DESC, s.total DESC
                                 LIMIT 1) last
            WHERE r.seconds IS NOT NULL) s
     WHERE CASE r.by WHEN 'tenant' THEN tenant IS NOT NULL WHEN 'argument' THEN key IS NOT NULL ELSE true END;
END;

-- Return each limit of an item with its present use, given the item's job_type, tenant_digest and claim_limit_key. The
-- item waits for a limit if `used >= most` in any row. No rows: the job type has no limits.
CREATE OR REPLACE FUNCTION fencewatch.limit_usage(of_type text, tenant bytea, key bytea)
RETURNS TABLE (by text, most int, seconds float8, used bigint, opens_at timestamptz)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off ROWS 3 AS $$
DECLARE
    limits CONSTANT jsonb := (SELECT t.limits FROM fencewatch.job_type t WHERE t.name = of_type);
    clock CONSTANT timestamptz := clock_timestamp();
    names text[];
    running jsonb;
BEGIN
    IF limits IS NULL THEN
        RETURN;
    END IF;
    names := fencewatch.limited_together(limits);
    running := fencewatch.running_by_scope(limits, names);
    key := fencewatch.current_limit_key(key, fencewatch.limit_key_prefix(limits));
    RETURN QUERY SELECT * FROM fencewatch.limit_rules(limits, names, running, tenant, key, clock);
END $$;

ALTER TABLE limit_start ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON limit_start TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_erase ON limit_start TO fencewatch_keeping
    USING (tenant_digest = ANY (ARRAY(SELECT t.tenant_digest FROM tenant t WHERE t.erased_since IS NOT NULL)));
GRANT SELECT (tenant_digest), DELETE ON limit_start TO fencewatch_keeping;
ALTER TABLE limit_state ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON limit_state TO fencewatch_owner USING (true) WITH CHECK (true);

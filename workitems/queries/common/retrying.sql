-- The counts of retrying items (protocol/retrying.sql), for the overview, notifications, metrics and charts.

-- The retrying items of one tenant and job type that last failed with one kind of error.
CREATE TYPE fencewatch.retrying_group AS (
    tenant_digest   bytea,
    job_type        text,
    kind            text,
    items           bigint,
    is_cut          boolean,       -- there may be more
    lasting         bigint,        -- those with three failures, or with their first one a quarter of an hour ago
    begun           bigint,
    since           timestamptz,   -- the first failure
    latest          timestamptz,
    lasting_since   timestamptz,   -- the first failure of the newest lasting item
    fewest_failures int,
    most_failures   int,
    next_at         timestamptz,   -- the next attempt; null if all are running
    oldest          bytea);        -- the digest of the item that failed first

-- Return the groups of some tenants or all (null). A mirror limits its retrying items itself. Otherwise the tenants and
-- job types share 100,000 items equally, so that a flood hides no other.
CREATE OR REPLACE FUNCTION fencewatch.retrying_work(of_tenants bytea[]) RETURNS SETOF fencewatch.retrying_group
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off
SET enable_seqscan = off AS $$
DECLARE
    long_ago timestamptz := fencewatch.page_clock() - interval '15 minutes';
BEGIN
    RETURN QUERY
    WITH RECURSIVE walk (tenant, kind) AS (   -- a skip scan for the pairs of tenant and job type
        SELECT unnest(coalesce(of_tenants, ARRAY[''::bytea])), ''::text
         UNION ALL
        SELECT n.* FROM walk
         CROSS JOIN LATERAL (SELECT i.tenant_digest, i.job_type FROM fencewatch.work_item i
                              WHERE i.failing_since IS NOT NULL
                                AND (i.tenant_digest, i.job_type) > (walk.tenant, walk.kind)
                              ORDER BY i.tenant_digest, i.job_type
                              LIMIT 1) n
         WHERE of_tenants IS NULL OR n.tenant_digest = walk.tenant),
    pair AS MATERIALIZED (
        SELECT w.tenant, w.kind,
               CASE WHEN NOT fencewatch.is_attached() THEN greatest(10, 100000 / count(*) OVER ()) END AS most
          FROM walk w
         WHERE w.kind <> '')
    SELECT p.tenant, p.kind, g.failed_with, g.items, (g.of_pair >= p.most) IS TRUE, g.lasting, g.begun, g.since,
           g.latest, g.newest_since, g.fewest, g.most, g.next_at,
           (SELECT i.op_digest FROM fencewatch.work_item i
             WHERE i.tenant_digest = p.tenant AND i.job_type = p.kind AND i.failing_since = g.since
               AND i.failed_with = g.failed_with
             ORDER BY i.op_digest LIMIT 1)
      FROM pair p
     CROSS JOIN LATERAL (
           SELECT i.failed_with, count(*) AS items, sum(count(*)) OVER () AS of_pair,
                  count(*) FILTER (WHERE i.failures >= 3 OR i.failing_since <= long_ago) AS lasting,
                  count(*) FILTER (WHERE i.begun) AS begun, min(i.failing_since) AS since,
                  max(greatest(i.failing_since, i.updated_at)) AS latest,
                  max(i.failing_since) FILTER (WHERE i.failures >= 3 OR i.failing_since <= long_ago) AS newest_since,
                  min(i.failures) AS fewest, max(i.failures) AS most,
                  min(i.available_at) FILTER (WHERE i.state = 'queued') AS next_at
             FROM (SELECT w.failed_with, w.failing_since, w.updated_at, w.available_at, w.state,
                          greatest(w.attempts - w.unspent_attempts - (w.state = 'claimed')::int, 0) AS failures,
                          w.effect_fence IS NOT NULL OR w.foreign_claimed AS begun
                     FROM fencewatch.work_item w
                    WHERE w.failing_since IS NOT NULL AND w.tenant_digest = p.tenant AND w.job_type = p.kind
                    ORDER BY w.failing_since
                    LIMIT p.most) i
            GROUP BY i.failed_with) g;
END $$;

-- retrying_work for the dashboard, limited to its user's tenants.
CREATE OR REPLACE FUNCTION fencewatch.visible_retrying_work(of_tenants bytea[]) RETURNS SETOF fencewatch.retrying_group
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM fencewatch.retrying_work(
        CASE WHEN fencewatch.context_sees_all() THEN of_tenants
             ELSE ARRAY(SELECT t FROM unnest(fencewatch.context_tenants()) t
                         WHERE of_tenants IS NULL OR t = ANY (of_tenants)) END)
$$;

GRANT EXECUTE ON FUNCTION fencewatch.visible_retrying_work TO fencewatch_web;

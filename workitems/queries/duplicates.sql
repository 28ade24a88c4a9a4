-- Twins of the last week, as pages read them. Each statement reads at most %(read)s rows, the newest of each tenant.

-- name: producers
-- How many twins the producers of each job type made, at most %(read)s for a tenant, and when the last one came.
SELECT t.job_type, count(*), max(t.at)
  FROM unnest(%(tenants)s::bytea[]) AS own (tenant)
 CROSS JOIN LATERAL (SELECT w.job_type, w.at FROM fencewatch.twin w
                      WHERE w.tenant_digest = own.tenant
                      ORDER BY w.at DESC
                      LIMIT %(read)s) t
 GROUP BY t.job_type
 ORDER BY max(t.at) DESC, t.job_type;

-- name: groups
-- Items with the same payload: how many, and the digests of the first and the newest ones. Zero rows: there are none.
SELECT t.job_type, count(*) + 1, array_prepend(t.first_digest, (array_agg(t.op_digest ORDER BY t.at DESC))[:%(named)s])
  FROM unnest(%(tenants)s::bytea[]) AS own (tenant)
 CROSS JOIN LATERAL (SELECT w.job_type, w.first_digest, w.op_digest, w.at FROM fencewatch.twin w
                      WHERE w.tenant_digest = own.tenant AND %(job_type)s IN ('', w.job_type)
                      ORDER BY w.at DESC
                      LIMIT %(read)s) t
 GROUP BY t.job_type, t.first_digest
 ORDER BY max(t.at) DESC, t.first_digest
 LIMIT %(shown)s;

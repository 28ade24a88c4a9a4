-- Reads of the pauses that are not in the table job_type. Row security limits them to the user's tenants.

-- name: in_force
-- The pauses of single tenants, and without a tenant those that providers have asked for. Zero rows: there is none.
SELECT h.job_type, h.tenant_digest, t.label, h.held_until, h.held_reason, h.held_by, NULL
  FROM fencewatch.tenant_holds() h
  JOIN fencewatch.tenant t ON t.tenant_digest = h.tenant_digest
 UNION ALL
SELECT r.job_type, NULL, NULL, r.until, NULL, NULL, r.since
  FROM fencewatch.rate_limit r
 WHERE r.until > fencewatch.page_clock()
 ORDER BY 1, 3, 2;

-- name: standings
-- Whether the user may pause and resume: first for all tenants, then for single ones, each with its pause, if any.
SELECT s.*
  FROM (SELECT NULL::bytea AS tenant, '' AS label, fencewatch.person_may('hold', NULL),
               fencewatch.person_may('release_hold', NULL), NULL::timestamptz, NULL::text, NULL::bigint
         UNION ALL
        SELECT t.tenant_digest, t.label, p.digest IS NOT NULL,
               h.held_until IS NOT NULL AND fencewatch.person_may('release_hold', t.tenant_digest),
               h.held_until, h.held_reason, h.held_by
          FROM fencewatch.tenant t
          LEFT JOIN unnest(fencewatch.tenants_open_to('hold')) AS p (digest) ON p.digest = t.tenant_digest
          LEFT JOIN fencewatch.tenant_holds() h ON h.tenant_digest = t.tenant_digest AND h.job_type = %(job_type)s
         WHERE h.held_until IS NOT NULL
            OR p.digest IS NOT NULL AND t.lives_in IS NULL
               AND coalesce(t.tenant_digest = ANY (%(among)s::bytea[]), true)) s
 ORDER BY s.tenant IS NOT NULL, lower(s.label), s.tenant;

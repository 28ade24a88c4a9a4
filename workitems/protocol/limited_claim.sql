-- The statements of a limited job type's claim, by name (lease.py). `{claim}` is that statement of protocol.sql.

-- name: claim_limited
-- Run `claim` for a job type with limits, and record the starts, in one statement.
WITH claimed AS (
{claim}
),
noted AS MATERIALIZED (
    SELECT fencewatch.note_starts(%(job_type)s, array_agg(c.tenant_id::text), array_agg(c.operation_id::text))
      FROM claimed c)
SELECT c.* FROM claimed c CROSS JOIN noted;

-- name: small_payloads
-- Return the payloads that `claim` would have returned, in the order of the references.
SELECT (SELECT p.body FROM fencewatch.payload p
         WHERE p.tenant_id = c.tenant_id AND p.payload_ref = c.payload_ref AND octet_length(p.body) <= 8192)
  FROM unnest(%(tenants)s::text[], %(refs)s::text[]) WITH ORDINALITY AS c (tenant_id, payload_ref, place)
 ORDER BY c.place;

-- Named statements for payloads and job type definitions. The queue's own are in protocol/protocol.sql.

-- name: put_payload
-- Store a payload. Zero rows: the tenant already has one under this reference, or there is no such tenant.
INSERT INTO fencewatch.payload (tenant_id, payload_ref, body)
SELECT %(tenant_id)s, %(payload_ref)s, %(body)s
 WHERE fencewatch.takes_work(%(tenant_id)s)
ON CONFLICT (tenant_id, payload_ref) DO NOTHING
RETURNING true;

-- name: get_payload
-- Read the first `limit` bytes of a payload. Zero rows: there is no such payload.
SELECT substring(p.body FROM 1 FOR %(limit)s)
  FROM fencewatch.payload p
 WHERE p.tenant_id = %(tenant_id)s AND p.payload_ref = %(payload_ref)s;

-- name: payload_exists
-- Return whether a tenant has a payload under a reference.
SELECT EXISTS (SELECT FROM fencewatch.payload p WHERE p.tenant_id = %(tenant_id)s AND p.payload_ref = %(payload_ref)s);

-- name: needs_payload
-- Protect from retention a bucket payload that the caller is about to store. False: the tenant accepts no work.
SELECT fencewatch.needs_payload(%(tenant_id)s, %(payload_ref)s);

-- name: payload_is
-- Return whether a reference holds exactly these bytes. Null: it holds none.
SELECT fencewatch.holds_payload(%(tenant_id)s, %(payload_ref)s, %(body)s);

-- name: fingerprints
-- List the fingerprint of each job type.
SELECT t.name, t.fingerprint FROM fencewatch.job_type t WHERE t.name <> 'legacy';

-- name: definitions
-- List the fingerprints of each job type that is defined in code: two if it replaces a Celery task. Null: it is
-- retired.
SELECT t.name, CASE WHEN t.retired_at IS NULL
                    THEN array_remove(ARRAY[coalesce(r.new_definition ->> 'fingerprint', t.fingerprint),
                                            r.old_definition ->> 'fingerprint'], NULL) END
  FROM fencewatch.job_type t
  LEFT JOIN fencewatch.replaced_task r ON r.job_type = t.name
 WHERE t.name <> 'legacy' AND t.declared_at IS NULL;

-- name: register_job_type
-- Write a definition and its audit entry (jobs/registration/deploys.sql), keeping operators' decisions about the job
-- type. `former` is the definition for the Celery task that it replaces. `refused`: such a definition is in force, but
-- the code has none. `outdated`: a newer definition stays in force.
SELECT fencewatch.register_job_type(%(definition)s::jsonb, %(former)s::jsonb, %(names)s::text[], %(differs)s,
                                    %(by_worker)s);

-- name: link_former_names
-- Link a job type to the rows of its former names, and unlink those that it no longer lists.
SELECT fencewatch.link_former_names(%(name)s, %(former_names)s::text[]);

-- name: hold_job_type
-- Put a job type on hold, so that no worker claims it. Null: there is no such job type.
SELECT fencewatch.hold_job_type(%(name)s, %(until)s::timestamptz, %(reason)s);

-- name: release_hold
-- Let workers claim a job type again. False: it was not on hold. Null: there is no such job type.
SELECT fencewatch.release_hold(%(name)s);

-- name: seconds_since
-- Return the seconds since a time, by the database's clock.
SELECT extract(epoch FROM clock_timestamp() - %(moment)s::timestamptz)::float8;

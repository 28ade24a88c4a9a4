-- Archived items, as far as every layer must know of them: they can be found, and they never change.

-- Return all items, in the work table or the archive. A statement sees each item once, even while it is being archived.
-- The planner inlines this function, with the caller's privileges. A view would need its own lock at each upgrade, and
-- producers would take that lock before the work table's.
CREATE OR REPLACE FUNCTION fencewatch.items()
RETURNS TABLE (tenant_id text, operation_id text, payload_hash bytea, payload_ref text, state text, fence bigint,
               lease_owner text, attempts int, outcome_code text, updated_at timestamptz, job_type text,
               op_digest bytea, tenant_digest bytea, digest_key_version int, item_id bigint, is_archived boolean,
               place tid)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT w.tenant_id, w.operation_id, w.payload_hash, w.payload_ref, w.state, w.fence, w.lease_owner, w.attempts,
           w.outcome_code, w.updated_at, w.job_type, w.op_digest, w.tenant_digest, w.digest_key_version, w.item_id,
           false, w.ctid
      FROM fencewatch.work_item w
     UNION ALL
    SELECT a.tenant_id, a.operation_id, a.payload_hash, a.payload_ref, a.state, a.fence, a.lease_owner, a.attempts,
           a.outcome_code, a.updated_at, a.job_type, a.op_digest, a.tenant_digest, a.digest_key_version, a.item_id,
           true, a.ctid
      FROM fencewatch.archived_item a;
END;

-- Reject every update of an archived item, except a new digest from a key rotation (operations/rotation.sql).
CREATE OR REPLACE FUNCTION fencewatch.guard_archived() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_user <> 'fencewatch_owner'
       OR to_jsonb(NEW) - '{op_digest,digest_key_version}'::text[]
          <> to_jsonb(OLD) - '{op_digest,digest_key_version}'::text[] THEN
        RAISE EXCEPTION 'an item in the archive never changes' USING ERRCODE = 'FW002';
    END IF;
    RETURN NEW;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.items TO fencewatch_keeping;

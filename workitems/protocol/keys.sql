-- Idempotency keys. An item gets its key at the enqueue and keeps it, so no setting, restore or move can change the key
-- of a call that may have been sent. workitems/identifiers.py computes both forms too.

-- The key of a new item: a UUID from the installation's namespace, the tenant and the operation. Null: the job type has
-- keys of the old form. The UUID has the marks of version 4, since some providers take no other.
CREATE OR REPLACE FUNCTION fencewatch.uuid_key(
    n fencewatch.key_namespace, of_tenant text, of_operation text, of_type text)
RETURNS uuid
LANGUAGE sql STABLE PARALLEL SAFE
RETURN CASE WHEN n.for_all_types OR replace(of_type, ' (drill)', '') = ANY (n.for_types)
            THEN overlay(overlay(left(encode(sha256('fencewatch/key/2'::bytea || uuid_send(n.namespace)
                                                    || fencewatch.length_prefixed(of_tenant)
                                                    || fencewatch.length_prefixed(of_operation)), 'hex'), 32)
                                 PLACING '4' FROM 13) PLACING '8' FROM 17)::uuid END;

-- The old form: 64 hexadecimal digits, which are the same in every installation.
CREATE OR REPLACE FUNCTION fencewatch.hex_key(of_tenant text, of_operation text) RETURNS text
LANGUAGE sql STABLE STRICT PARALLEL SAFE
RETURN encode(sha256('fencewatch/key/1'::bytea || fencewatch.length_prefixed(of_tenant)
                     || fencewatch.length_prefixed(of_operation)), 'hex');

-- The key of an item, also in the archive, in whichever form it has.
CREATE OR REPLACE FUNCTION fencewatch.identity_key(of_tenant text, of_operation text) RETURNS text
LANGUAGE plpgsql STABLE STRICT PARALLEL SAFE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    RETURN coalesce((SELECT coalesce(w.idempotency_key::text, fencewatch.hex_key(of_tenant, of_operation))
                       FROM fencewatch.work_item w
                      WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation),
                    (SELECT a.idempotency_key::text
                       FROM fencewatch.archived_item a
                      WHERE a.tenant_id = of_tenant AND a.operation_id = of_operation),
                    fencewatch.hex_key(of_tenant, of_operation));
END $$;

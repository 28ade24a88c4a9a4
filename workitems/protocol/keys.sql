-- Idempotency keys. An item's key is fixed at enqueue, so no setting, restore or move can change the key of a call that
-- may have been sent. workitems/identifiers.py computes both forms too.

-- Return the installation's namespace for a job type's keys. Null: the job type uses keys of the old form.
CREATE OR REPLACE FUNCTION fencewatch.namespace_of(n fencewatch.key_namespace, of_type text) RETURNS uuid
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE WHEN n.for_all_types OR replace(of_type, ' (drill)', '') = ANY (n.for_types) THEN n.namespace END;

-- Derive a key from a namespace, the tenant and the operation. It is formatted as a version 4 UUID, because some
-- providers accept nothing else.
CREATE OR REPLACE FUNCTION fencewatch.key_in(namespace uuid, of_tenant text, of_operation text) RETURNS uuid
LANGUAGE sql STABLE PARALLEL SAFE
RETURN overlay(overlay(encode(substr(sha256('fencewatch/key/2'::bytea || uuid_send(namespace)
                                            || fencewatch.length_prefixed(of_tenant)
                                            || fencewatch.length_prefixed(of_operation)), 1, 16), 'hex')
                       PLACING '4' FROM 13) PLACING '8' FROM 17)::uuid;

-- Derive a new item's key. Null: the job type uses keys of the old form.
CREATE OR REPLACE FUNCTION fencewatch.uuid_key(
    n fencewatch.key_namespace, of_tenant text, of_operation text, of_type text)
RETURNS uuid
LANGUAGE sql STABLE PARALLEL SAFE
RETURN fencewatch.key_in(fencewatch.namespace_of(n, of_type), of_tenant, of_operation);

-- Derive a key of the old form: 64 hexadecimal digits, the same in every installation.
CREATE OR REPLACE FUNCTION fencewatch.hex_key(of_tenant text, of_operation text) RETURNS text
LANGUAGE sql STABLE STRICT PARALLEL SAFE
RETURN encode(sha256('fencewatch/key/1'::bytea || fencewatch.length_prefixed(of_tenant)
                     || fencewatch.length_prefixed(of_operation)), 'hex');

-- Return the key of a live or archived item, in whichever form it has.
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

-- Switch a job type, registered or not, to UUID keys for new items. False: it already uses them.
CREATE OR REPLACE FUNCTION fencewatch.use_uuid_keys(of_type text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.key_namespace n SET for_types = n.for_types || of_type
     WHERE NOT n.for_all_types AND of_type <> ALL (n.for_types);
    RETURN FOUND;
END $$;

-- Write an audit entry for each job type whose form of key changes, whoever changes it. `*` stands for all job types.
CREATE OR REPLACE FUNCTION fencewatch.enter_key_change() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.enter(
        'job_type_put', 'applied',
        of_subject => jsonb_build_object('of', t.name, 'was', jsonb_build_object('keys', k.was),
                                         'is', jsonb_build_object('keys', k.now_is)) || fencewatch.missing_then(),
        why => fencewatch.reason_given())
       FROM (SELECT DISTINCT unnest('*'::text || OLD.for_types || NEW.for_types) ORDER BY 1) t (name)
      CROSS JOIN LATERAL (VALUES (fencewatch.kind_of_keys(OLD, t.name), fencewatch.kind_of_keys(NEW, t.name)))
            k (was, now_is)
      WHERE k.was <> k.now_is;
    RETURN NULL;
END $$;

-- Describe a job type's keys for the audit log. The start of the namespace tells two namespaces apart.
CREATE OR REPLACE FUNCTION fencewatch.kind_of_keys(n fencewatch.key_namespace, of_type text) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE WHEN n.for_all_types OR of_type = ANY (n.for_types)
            THEN 'UUIDs of the namespace ' || left(encode(uuid_send(n.namespace), 'hex'), 8)
            ELSE '64 digits' END;

-- Without the row, new items would get keys of the old form.
CREATE TRIGGER never_removed BEFORE DELETE OR TRUNCATE ON key_namespace
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER enter_key_change AFTER UPDATE ON key_namespace
    FOR EACH ROW EXECUTE FUNCTION fencewatch.enter_key_change();
ALTER TABLE key_namespace ENABLE ALWAYS TRIGGER never_removed, ENABLE ALWAYS TRIGGER enter_key_change;

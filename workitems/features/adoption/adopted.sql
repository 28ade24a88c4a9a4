-- Functions that keep the existing programs of an adopted table working (docs/migrate/adopted-table.md). They have no
-- effect in other databases. The grants on the view public.work_item record those programs' privileges.

-- Return whether the table is adopted and this job type is run by its existing programs.
CREATE OR REPLACE FUNCTION fencewatch.is_adopted_type(of_type text) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.adoption) AND fencewatch.is_foreign(of_type);
END $$;

-- Return the work table's custom columns, which Fencewatch does not use: those that the archive lacks.
CREATE OR REPLACE FUNCTION fencewatch.own_columns() RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN ARRAY(SELECT a.attname
                   FROM pg_attribute a
                  WHERE a.attrelid = 'fencewatch.work_item'::regclass AND a.attnum > 0 AND NOT a.attisdropped
                    AND NOT EXISTS (SELECT FROM pg_attribute o
                                     WHERE o.attrelid = 'fencewatch.archived_item'::regclass AND o.attname = a.attname)
                  ORDER BY a.attnum);
END $$;

-- Return whether a write changes a column outside `than`. Custom columns are ignored, because a generated column always
-- looks changed to a trigger.
CREATE OR REPLACE FUNCTION fencewatch.changes_more(was fencewatch.work_item, is_now fencewatch.work_item, than text[])
RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF to_jsonb(is_now) - than = to_jsonb(was) - than THEN
        RETURN false;
    END IF;
    than := than || fencewatch.own_columns();
    RETURN to_jsonb(is_now) - than <> to_jsonb(was) - than;
END $$;

-- Return the updated_at that a program set on a queued row, or `clock` if that value is out of range. Programs may
-- order or delay their claims by this column.
CREATE OR REPLACE FUNCTION fencewatch.queued_time(given timestamptz, clock timestamptz) RETURNS timestamptz
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE WHEN given >= '2000-01-01 00:00Z' AND given < '9000-01-01 00:00Z' THEN given ELSE clock END;

-- Return the salted hash that is kept of an erased tenant's id. It can test an id, but reveals no tenant digest.
CREATE OR REPLACE FUNCTION fencewatch.erased_mark(a fencewatch.adoption, of_tenant text) RETURNS bytea
LANGUAGE sql STABLE PARALLEL SAFE
RETURN sha256(timestamptz_send(a.started_at) || fencewatch.length_prefixed(of_tenant));

CREATE OR REPLACE FUNCTION fencewatch.mark_erased() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.adoption a SET erased_tenants = a.erased_tenants || fencewatch.erased_mark(a, OLD.tenant_id);
    RETURN NULL;
END $$;

CREATE TRIGGER mark_erased AFTER DELETE ON tenant FOR EACH ROW
    WHEN (OLD.erased_since IS NOT NULL AND OLD.tenant_id NOT LIKE 'fencewatch-drill-%')
    EXECUTE FUNCTION fencewatch.mark_erased();
ALTER TABLE tenant ENABLE ALWAYS TRIGGER mark_erased;

-- Create the tenant when an existing program inserts its first row, unless that tenant was erased. If an earlier
-- release erased a tenant without keeping its hash, no tenant is created, since any id could be the erased one.
CREATE OR REPLACE FUNCTION fencewatch.admit_tenant(new_id text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    pads bytea[] := fencewatch.random_pads();
BEGIN
    IF EXISTS (SELECT FROM fencewatch.adoption a, fencewatch.this_database d
                WHERE d.name = 'main' AND fencewatch.worker_may(new_id)
                  AND NOT EXISTS (SELECT FROM fencewatch.tenant t WHERE t.tenant_id = new_id)
                  AND fencewatch.erased_mark(a, new_id) <> ALL (a.erased_tenants)
                  AND cardinality(a.erased_tenants)
                      >= (SELECT count(DISTINCT e.tenant_digest) FROM fencewatch.erasure e
                           WHERE e.whole_tenant AND e.stage = 'ended' AND e.ended_at > a.started_at)) THEN
        PERFORM fencewatch.add_tenant(new_id, '', pads[1], pads[2]);
    END IF;
EXCEPTION WHEN unique_violation THEN   -- another transaction was first, and has committed by now
    IF current_setting('transaction_isolation') IN ('repeatable read', 'serializable') THEN
        RAISE EXCEPTION 'another transaction has just added this tenant: repeat this one'
            USING ERRCODE = 'serialization_failure';
    END IF;
END $$;

-- Grant the adopted workers writes to every column of the view (the guard still checks each value), and grant the
-- view's other readers SELECT. PUBLIC's SELECT goes to beside_fencewatch, since PUBLIC includes the dashboard's role.
CREATE OR REPLACE FUNCTION fencewatch.keep_rights() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    named name[] := (SELECT a.workers FROM fencewatch.adoption a WHERE a.flipped_at IS NOT NULL);
    columns text := concat('tenant_id, operation_id, payload_hash, payload_ref, state, fence, lease_owner,'
                           ' lease_expires_at, attempts, max_attempts, outcome_code, updated_at',
                           (SELECT string_agg(format(', %I', c), '') FROM unnest(fencewatch.own_columns()) c));
    workers text;
    readers text;
BEGIN
    IF named IS NULL OR to_regclass('public.work_item') IS NULL THEN
        RETURN;
    END IF;
    SELECT string_agg(quote_ident(r.rolname), ', ') INTO workers
      FROM pg_roles r
     WHERE r.rolname = ANY (named) AND pg_has_role(r.oid, 'fencewatch_worker', 'USAGE');
    IF workers IS NOT NULL THEN
        EXECUTE format('GRANT INSERT (%1$s), UPDATE (%1$s) ON fencewatch.work_item TO %2$s', columns, workers);
    END IF;
    SELECT string_agg(quote_ident(r.rolname), ', ') INTO workers   -- retention/deletes.sql
      FROM pg_roles r
     WHERE r.rolname = ANY (named) AND has_table_privilege(r.oid, 'public.work_item', 'DELETE');
    IF workers IS NOT NULL THEN
        EXECUTE format('GRANT DELETE ON fencewatch.work_item TO %s', workers);
    END IF;
    SELECT string_agg(DISTINCT quote_ident(r.rolname), ', ') INTO readers
      FROM (SELECT relacl FROM pg_class WHERE oid = 'public.work_item'::regclass
            UNION ALL SELECT attacl FROM pg_attribute WHERE attrelid = 'public.work_item'::regclass) AS given (acl)
     CROSS JOIN aclexplode(given.acl) a
      JOIN pg_roles r ON r.oid = a.grantee OR a.grantee = 0 AND r.rolname = 'beside_fencewatch'
     WHERE a.privilege_type = 'SELECT' AND r.rolname <> ALL (named) AND NOT r.rolname ^@ 'fencewatch_';
    IF readers IS NOT NULL THEN
        EXECUTE format('GRANT SELECT (%s) ON fencewatch.work_item TO %s', columns, readers);
    END IF;
    IF EXISTS (SELECT FROM pg_policy WHERE polname = 'adopted_readers' AND polrelid = 'fencewatch.work_item'::regclass)
    THEN
        EXECUTE 'DROP POLICY adopted_readers ON fencewatch.work_item';
    END IF;
    EXECUTE format('CREATE POLICY adopted_readers ON fencewatch.work_item FOR SELECT TO %s'
                   ' USING (coalesce(tenant_id = ANY ((SELECT fencewatch.worker_tenants())::text[]), true))',
                   concat_ws(', ', 'pg_read_all_data', readers));
    -- Policies call these as whoever reads, also through another role's view. They tell a role only its own tenants.
    EXECUTE 'GRANT EXECUTE ON FUNCTION fencewatch.worker_tenants(), fencewatch.scoped_tenants() TO PUBLIC';
END $$;

GRANT EXECUTE ON FUNCTION
    fencewatch.is_adopted_type, fencewatch.own_columns, fencewatch.changes_more, fencewatch.queued_time
    TO fencewatch_worker, fencewatch_keeping, fencewatch_actions, fencewatch_reconciling;
SELECT fencewatch.keep_rights();

-- Functions that keep the existing programs of an adopted table working (docs/migrate/adopted-table.md). They have no
-- effect in other databases. The grants on the view public.work_item record those programs' privileges.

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

SELECT fencewatch.keep_rights();

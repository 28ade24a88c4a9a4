-- Exports of the audit log. Each export is audited twice: before the first byte is sent, and at the end with what was
-- sent.

-- Return the number of the newest seal. An export stops at the seal that was newest when it began, so its contents do
-- not depend on how long it takes.
CREATE OR REPLACE FUNCTION fencewatch.sealed_up_to() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT max(s.seal_id) FROM fencewatch.audit_seal s
$$;

-- Return the tenants of a running export, one row each (null: all tenants). Zero rows: the export has ended.
CREATE OR REPLACE FUNCTION fencewatch.open_export(of_export uuid, of_person bigint) RETURNS TABLE (tenant_digest bytea)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT b.tenant_digest
      FROM fencewatch.audit_entry b
     WHERE b.batch = of_export
       AND b.verb = 'export_audit'
       AND b.outcome = 'applied'
       AND b.actor = of_person
       AND NOT EXISTS (SELECT FROM fencewatch.audit_entry e WHERE e.batch = of_export AND e.verb = 'end_export')
$$;

-- Begin an export of one tenant's entries, or of all that the user may export (of_tenant is null). Each tenant gets an
-- audit entry, so that its auditors see the export; a user who may export all tenants gets one entry without a tenant.
-- The rate limit is ten exports a minute.
CREATE OR REPLACE FUNCTION fencewatch.begin_export(
    of_format text, of_filter jsonb, of_tenant bytea, why text, OUT outcome text, OUT because text, OUT export_id uuid,
    OUT up_to_seal bigint, OUT every_tenant boolean, OUT tenants bytea[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    person bigint := fencewatch.context_user();
    given_reason text := left(btrim(coalesce(why, ''), E' \t\r\n'), 2001);
BEGIN
    every_tenant := fencewatch.person_may('export_audit', NULL)
                    AND fencewatch.person_may('read_audit', NULL)
                    AND of_tenant IS NULL;
    tenants := ARRAY(SELECT t FROM unnest(fencewatch.tenants_open_to('export_audit')) t
                      WHERE t = ANY (fencewatch.tenants_open_to('read_audit'))
                        AND (of_tenant IS NULL OR t = of_tenant));
    up_to_seal := fencewatch.sealed_up_to();
    because := CASE WHEN NOT every_tenant AND cardinality(tenants) = 0 THEN 'not_permitted'
                    WHEN coalesce(of_format NOT IN ('csv', 'jsonl', 'bundle'), true)
                         OR coalesce(pg_column_size(of_filter) > 4000, true)
                    THEN 'not_understood'
                    WHEN given_reason = '' THEN 'no_reason'
                    WHEN char_length(given_reason) > 2000 THEN 'reason_too_long'
                    WHEN fencewatch.names_an_item(given_reason) THEN 'reason_names_the_item'
                    WHEN up_to_seal IS NULL THEN 'nothing_sealed'
                    WHEN NOT pg_try_advisory_xact_lock(hashtextextended('fencewatch.begin_export', person))
                    THEN 'one_at_a_time'
                    WHEN fencewatch.entered_in_a_minute(person, 'export_audit', 'applied') >= 10 THEN 'too_many' END;
    IF because IS NOT NULL THEN
        outcome := CASE because WHEN 'one_at_a_time' THEN 'busy' ELSE 'refused' END;
        IF because <> 'too_many' OR fencewatch.entered_in_a_minute(person, 'export_audit', 'refused') = 0 THEN
            PERFORM fencewatch.enter('export_audit', outcome, because,
                                     CASE cardinality(tenants) WHEN 1 THEN tenants[1] END,
                                     why => nullif(left(given_reason, 2000), ''));
        END IF;
        RETURN;
    END IF;
    outcome := 'applied';
    export_id := gen_random_uuid();
    PERFORM fencewatch.enter('export_audit', outcome, NULL, t.tenant_digest, why => given_reason, of_batch => export_id,
                             of_subject => jsonb_build_object('format', of_format, 'filter', t.filter, 'up_to_seal',
                                                              up_to_seal))
      FROM (SELECT NULL::bytea AS tenant_digest, of_filter AS filter
             WHERE every_tenant
            UNION ALL   -- a tenant's auditors read its entry, which must not name another tenant's job type
            SELECT u, CASE WHEN of_filter ->> 'job_type' <> ALL (fencewatch.names_in_use('job_type', ARRAY[u]))
                           THEN of_filter || '{"job_type": "(none of this tenant)"}' ELSE of_filter END
              FROM unnest(tenants) u
             WHERE NOT every_tenant) t;
END $$;

-- Record the end of an export: what was sent, or the row count at which it was aborted. This works once, and only for
-- the user who began the export. The row count of several tenants goes into a further entry, without a tenant.
CREATE OR REPLACE FUNCTION fencewatch.end_export(of_export uuid, of_rows bigint, checksum bytea, is_whole boolean,
    OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    tenants bytea[];
BEGIN
    -- One lock for each person. With one for each export, a single SELECT could fill the server's lock table.
    PERFORM pg_advisory_xact_lock(hashtextextended('fencewatch.end_export', fencewatch.context_user()));
    tenants := ARRAY(SELECT o.tenant_digest FROM fencewatch.open_export(of_export, fencewatch.context_user()) o);
    PERFORM fencewatch.enter('end_export', 'applied', CASE WHEN is_whole THEN NULL ELSE 'broken_off' END,
                             t.digest, of_batch => of_export,
                             of_subject => jsonb_build_object('sha256', encode(checksum, 'hex'))
                                           || CASE WHEN t.digest IS NULL OR cardinality(tenants) = 1
                                                   THEN jsonb_build_object('rows', of_rows) ELSE '{}' END)
       FROM (SELECT unnest(tenants) UNION ALL SELECT NULL WHERE cardinality(tenants) > 1) t (digest);
    outcome := CASE WHEN cardinality(tenants) > 0 THEN 'applied' ELSE 'refused' END;
    because := CASE WHEN cardinality(tenants) = 0 THEN 'no_such_export' END;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.sealed_up_to(), fencewatch.open_export(uuid, bigint) TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.begin_export(text, jsonb, bytea, text), fencewatch.end_export(uuid, bigint, bytea, boolean)
    TO fencewatch_web;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.begin_export(text, jsonb, bytea, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.end_export(uuid, bigint, bytea, boolean) OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;

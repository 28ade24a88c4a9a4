-- A sync bundle (`parcel`) holds all the metadata that one shard sends to another. Shards do not connect to each other,
-- so the dashboard, a keeper or a command relays it. The relay can neither read nor alter a bundle, and replaying an
-- old one changes nothing.
--
-- Format: a 32-byte signature, a 32-byte nonce, and the encrypted JSON. The signature is the HMAC of everything after
-- it. The cipher is HMAC in counter mode, so that the database needs no extension.

-- Encrypt or decrypt `body`, by XOR with the key stream for this nonce.
CREATE OR REPLACE FUNCTION fencewatch.with_key_stream(k fencewatch.parcel_key, nonce bytea, body bytea) RETURNS bytea
LANGUAGE sql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
    -- Only strings of bits have XOR. Their binary form begins with four bytes of length.
    SELECT substr(varbit_send(('x' || encode(body, 'hex'))::varbit
                              # ('x' || encode(substr(s.stream, 1, length(body)), 'hex'))::varbit), 5)
      FROM (SELECT string_agg(fencewatch.keyed_digest(k.inner_pad, k.outer_pad, 'stream' || nonce || int4send(n)), ''
                              ORDER BY n)
              FROM generate_series(0, length(body) / 32) n) s (stream)
$$;

-- Encrypt and sign a bundle. The signature covers `kind`, so that one kind of bundle cannot pass for another.
CREATE OR REPLACE FUNCTION fencewatch.seal_parcel(kind bytea, content jsonb) RETURNS bytea
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    k fencewatch.parcel_key := (SELECT p FROM fencewatch.parcel_key p);
    nonce bytea := uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid());
    sealed bytea;
BEGIN
    sealed := nonce || fencewatch.with_key_stream(k, nonce, convert_to(content::text, 'UTF8'));
    RETURN fencewatch.keyed_digest(k.inner_pad, k.outer_pad, kind || sealed) || sealed;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.open_parcel(kind bytea, parcel bytea) RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    k fencewatch.parcel_key := (SELECT p FROM fencewatch.parcel_key p);
BEGIN
    -- Hashed once more, so that the time of the comparison tells nothing about the right signature.
    IF (sha256(fencewatch.keyed_digest(k.inner_pad, k.outer_pad, kind || substr(parcel, 33)))
        = sha256(substr(parcel, 1, 32))) IS NOT TRUE THEN
        RAISE EXCEPTION 'This parcel is not from a database of this installation. Run `fencewatch database list`.'
            USING ERRCODE = 'FW021';
    END IF;
    RETURN convert_from(fencewatch.with_key_stream(k, substr(parcel, 33, 32), substr(parcel, 65)), 'UTF8');
END $$;

-- Return every tenant with its shard, as far as this shard knows. A drill's tenants are omitted.
CREATE OR REPLACE FUNCTION fencewatch.known_tenants()
RETURNS TABLE (tenant_id text, tenant_digest bytea, label text, created_at timestamptz, lives_in text, moves bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.tenant_id, t.tenant_digest, t.label, t.created_at, coalesce(t.lives_in, d.name), t.moves
      FROM fencewatch.tenant t, fencewatch.this_database d
     WHERE t.tenant_id NOT LIKE 'fencewatch-drill-%'
$$;

-- Return this shard's sync state. Two shards with the same `version` and `news` are in sync. `installation` is derived
-- from the sync key (null: no key). Computing `news` reads every tenant; a suspended shard returns 'suspended' instead.
CREATE OR REPLACE FUNCTION fencewatch.common_state(
    with_news boolean DEFAULT true, OUT name text, OUT installation text, OUT version bigint, OUT news text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT d.name, encode(fencewatch.keyed_digest(k.inner_pad, k.outer_pad, 'installation'), 'hex'),
           fencewatch.common_version(),
           CASE WHEN fencewatch.suspension() IS NOT NULL THEN 'suspended'
                WHEN with_news THEN encode(fencewatch.keyed_digest(k.inner_pad, k.outer_pad, convert_to(concat(
               'news',
               ARRAY(SELECT (encode(t.tenant_digest, 'hex'), t.lives_in, t.moves)
                       FROM fencewatch.known_tenants() t
                      ORDER BY t.tenant_digest),
               ARRAY(SELECT encode(e.tenant_digest, 'hex') FROM fencewatch.erased_tenant e ORDER BY e.tenant_digest),
               ARRAY(SELECT (h.hold_id, h.is_ended)
                       FROM fencewatch.shared_hold h
                      WHERE h.held_until > (SELECT clock_timestamp())
                      ORDER BY h.hold_id),
               -- After half of its lease of the rights, a database asks any courier for a parcel.
               (SELECT 'unconfirmed' FROM fencewatch.decided c
                 WHERE c.confirmed_at + c.rights_limit / 2 < clock_timestamp())),
               'UTF8')), 'hex') END
      FROM fencewatch.this_database d
      LEFT JOIN fencewatch.parcel_key k ON true
$$;

-- Move administrators and rights with an end date to a key of their own, which a shard with a schema before 9 ignores.
-- It would reject the whole bundle for the former, and honour the latter for ever.
CREATE OR REPLACE FUNCTION fencewatch.set_apart(content jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT content || jsonb_object_agg(t.name, p.plain)
                   || jsonb_build_object('apart', jsonb_object_agg(t.name, p.apart))
      FROM unnest('{membership,team_member}'::text[]) t (name),
           LATERAL (SELECT coalesce(jsonb_agg(r) FILTER (WHERE is_plain), '[]'),
                           coalesce(jsonb_agg(r) FILTER (WHERE NOT is_plain), '[]')
                      FROM jsonb_array_elements(content -> t.name) r,
                           LATERAL (SELECT r ->> 'ends_at' IS NULL AND r ->> 'role' IS DISTINCT FROM 'administrator')
                           k (is_plain)) p (plain, apart)
$$;

-- Return the metadata that this shard sends to the others. STABLE, so that all of it comes from one snapshot.
CREATE OR REPLACE FUNCTION fencewatch.parcel_content() RETURNS jsonb
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    content jsonb := '{}';
    of_table text;
    its_rows jsonb;
BEGIN
    FOR of_table IN SELECT t.name FROM fencewatch.decided_tables() t LOOP
        EXECUTE format('SELECT jsonb_agg(r - $1) FROM fencewatch.%I t, to_jsonb(t) r
                         WHERE fencewatch.is_decision(NULL, r)', of_table)
           INTO its_rows USING '{last_login,held_until,held_reason,held_by}'::text[];
        content := content || jsonb_build_object(of_table, coalesce(its_rows, '[]'));
    END LOOP;
    RETURN fencewatch.set_apart(content) || jsonb_build_object(
        'from', (SELECT d.name FROM fencewatch.this_database d),
        'version', fencewatch.common_version(),
        'confirmation', fencewatch.confirmation(),
        'tenants', ARRAY(SELECT to_jsonb(t) FROM fencewatch.known_tenants() t),
        'erased', ARRAY(SELECT e FROM fencewatch.erased_tenant e),
        'holds', ARRAY(SELECT h FROM fencewatch.shared_hold h));
END $$;

-- Return this shard's sync bundle, or null if it has no key or is suspended. debug_print_plan is off because any role
-- may turn it on, and the plans would reveal the values of variables.
CREATE OR REPLACE FUNCTION fencewatch.pack_parcel() RETURNS bytea
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET debug_print_plan = off AS $$
BEGIN
    IF fencewatch.suspension() IS NOT NULL THEN
        RETURN NULL;
    END IF;
    RETURN fencewatch.seal_parcel('parcel', fencewatch.parcel_content());
END $$;

CREATE OR REPLACE FUNCTION fencewatch.take_parcel(parcel bytea) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET debug_print_plan = off SET lock_timeout = '2s' AS $$
BEGIN
    PERFORM fencewatch.take_content(fencewatch.open_parcel('parcel', parcel), fencewatch.awaits_epoch());
END $$;

-- Apply whatever is new in a bundle's content. With `is_restored`, main also accepts newer metadata (set_back.sql).
CREATE OR REPLACE FUNCTION fencewatch.take_content(content jsonb, is_restored boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    here text := (SELECT d.name FROM fencewatch.this_database d);
    is_newer boolean;
BEGIN
    content := content || coalesce((SELECT jsonb_object_agg(a.key, (content -> a.key) || a.value)
                                      FROM jsonb_each(content -> 'apart') a), '{}');
    UPDATE fencewatch.parcel_key SET is_taking = true;   -- the second of two couriers waits here
    PERFORM fencewatch.lock_job_types(), set_config('fencewatch.missing', '', true),
            set_config('fencewatch.context', '', true),
            set_config('fencewatch.reason', format('Carried from the database %s.', content ->> 'from'), true);
    PERFORM fencewatch.take_tenants(content, here);
    UPDATE fencewatch.decided d SET version = (content ->> 'version')::bigint
     WHERE d.version < (content ->> 'version')::bigint;
    is_newer := FOUND;
    PERFORM fencewatch.skip_lost_numbers(content) WHERE here = 'main';
    IF is_newer AND here = 'main' AND NOT is_restored THEN
        PERFORM fencewatch.note_lost_decisions(content);
    ELSIF is_newer THEN
        PERFORM fencewatch.take_decisions(content);
    END IF;
    PERFORM fencewatch.take_confirmation(content -> 'confirmation', '0');
    PERFORM fencewatch.take_holds(content -> 'holds');
    UPDATE fencewatch.parcel_key SET is_taking = false;
EXCEPTION WHEN data_exception OR integrity_constraint_violation THEN   -- their messages quote rows
    RAISE EXCEPTION 'This parcel does not fit the tables of % (%). Run `fencewatch migrate`.', here, SQLSTATE
        USING ERRCODE = 'FW022';
END $$;

-- Apply a bundle's tenants. A bundle never changes whether a tenant lives here; only a move or an erasure does.
CREATE OR REPLACE FUNCTION fencewatch.take_tenants(content jsonb, here text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    erased text;
BEGIN
    INSERT INTO fencewatch.erased_tenant
    SELECT * FROM jsonb_populate_recordset(NULL::fencewatch.erased_tenant, content -> 'erased')
    ON CONFLICT DO NOTHING;
    -- A key is still here if a move has not cleared up yet. Then the row stays until it has.
    FOR erased IN UPDATE fencewatch.tenant t SET erased_since = clock_timestamp()
                    FROM fencewatch.erased_tenant e
                   WHERE e.tenant_digest = t.tenant_digest AND t.lives_in IS NOT NULL
                     AND NOT EXISTS (SELECT FROM fencewatch.tenant_key k WHERE k.tenant_id = t.tenant_id)
                  RETURNING t.tenant_id LOOP
        PERFORM fencewatch.forget_tenant(erased);
    END LOOP;
    INSERT INTO fencewatch.tenant (tenant_id, tenant_digest, label, created_at, lives_in, moves)
    SELECT n.tenant_id, n.tenant_digest, n.label, n.created_at, n.lives_in, n.moves
      FROM jsonb_populate_recordset(NULL::fencewatch.tenant, content -> 'tenants') n
     WHERE n.lives_in <> here
       AND NOT EXISTS (SELECT FROM fencewatch.tenant t WHERE t.tenant_id = n.tenant_id)
       AND NOT EXISTS (SELECT FROM fencewatch.erased_tenant e WHERE e.tenant_digest = n.tenant_digest)
    ON CONFLICT DO NOTHING;
    UPDATE fencewatch.tenant t SET lives_in = n.lives_in, moves = n.moves
      FROM jsonb_populate_recordset(NULL::fencewatch.tenant, content -> 'tenants') n
     WHERE n.tenant_digest = t.tenant_digest AND n.moves > t.moves AND t.lives_in IS NOT NULL AND n.lives_in <> here;
END $$;

-- Delete a tenant that was erased on another shard. This runs as the erasing role, so it revokes no user's token.
CREATE OR REPLACE FUNCTION fencewatch.forget_tenant(of_tenant text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    DELETE FROM fencewatch.producer_token x WHERE x.tenant_id = of_tenant;
    DELETE FROM fencewatch.worker_scope x WHERE x.tenant_id = of_tenant;
    DELETE FROM fencewatch.membership x WHERE x.tenant_id = of_tenant;
    DELETE FROM fencewatch.tenant x WHERE x.tenant_id = of_tenant;
$$;

CREATE OR REPLACE FUNCTION fencewatch.take_decisions(content jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    one record;
    wanted jsonb;
BEGIN
    UPDATE fencewatch.tenant t SET label = n.label
      FROM jsonb_populate_recordset(NULL::fencewatch.tenant, content -> 'tenants') n
     WHERE n.tenant_digest = t.tenant_digest AND n.label <> t.label;
    PERFORM fencewatch.take_ends(content);
    FOR one IN SELECT * FROM fencewatch.decided_tables() t WHERE content ? t.name LOOP
        -- Main may still have roles in a tenant that was erased here.
        SELECT coalesce(jsonb_agg(r), '[]') INTO wanted
          FROM jsonb_array_elements(content -> one.name) r
         WHERE r ->> 'tenant_digest' IS NULL
            OR EXISTS (SELECT FROM fencewatch.tenant t WHERE t.tenant_digest = (r ->> 'tenant_digest')::bytea);
        IF one.name = 'job_type' THEN
            PERFORM fencewatch.take_job_types(wanted);
        ELSIF one.name = 'key_namespace' THEN   -- its row is never removed
            UPDATE fencewatch.key_namespace k
               SET (namespace, for_all_types, for_types) = (n.namespace, n.for_all_types, n.for_types)
              FROM jsonb_populate_recordset(NULL::fencewatch.key_namespace, wanted) n
             WHERE k <> n;
        ELSIF one.by_actions THEN
            PERFORM fencewatch.take_guarded_rows(one.name, wanted);
        ELSIF fencewatch.take_rows(one.name, wanted) THEN
            PERFORM fencewatch.begin_round(one.name IN ('retention_rule', 'former_period', 'job_name'));
        END IF;
    END LOOP;
END $$;

-- Make a table contain exactly these rows, and return true if anything changed. Equal rows are untouched, so the audit
-- log records only real changes. During an upgrade, only the columns that both shards have are compared.
CREATE OR REPLACE FUNCTION fencewatch.take_rows(of_table text, wanted jsonb) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    target regclass := format('fencewatch.%I', of_table);
    columns text := (SELECT string_agg(format('t.%I', a.attname), ', ')
                       FROM pg_attribute a
                      WHERE a.attrelid = target AND wanted -> 0 ? a.attname);
    theirs text := format('jsonb_populate_recordset(NULL::%s, $1)', target);
    lacks CONSTANT text := 'NOT EXISTS (SELECT FROM (SELECT ROW(%1$s)::text FROM %2$s t) o (line)
                                         WHERE o.line = ROW(%1$s)::text)';
    removed bigint;
    added bigint := 0;
BEGIN
    EXECUTE format('DELETE FROM %s t WHERE %s', target, format(lacks, columns, theirs)) USING wanted;
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF wanted <> '[]' THEN
        EXECUTE format('INSERT INTO %s (%s) OVERRIDING SYSTEM VALUE SELECT %s FROM %s t WHERE %s', target,
                       replace(columns, 't.', ''), columns, theirs, format(lacks, columns, target)) USING wanted;
        GET DIAGNOSTICS added = ROW_COUNT;
    END IF;
    RETURN removed + added > 0;
END $$;
ALTER FUNCTION fencewatch.take_rows SET enable_nestloop = off SET jit = off;   -- a bundle's rows have no statistics

CREATE OR REPLACE FUNCTION fencewatch.take_guarded_rows(of_table text, wanted jsonb) RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT fencewatch.take_rows(of_table, wanted) $$;

-- Apply a bundle's job types through write_job_type, as on main, because a change of target system must stamp this
-- shard's claims. Here that change is dated to the bundle's arrival, later than on main. No job type is deleted.
CREATE OR REPLACE FUNCTION fencewatch.take_job_types(wanted jsonb) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.write_job_type(d.definition)
       FROM jsonb_array_elements(wanted) r
      CROSS JOIN LATERAL (SELECT jsonb_object_agg(a.attname, r -> a.attname::text)
                            FROM pg_attribute a
                           WHERE a.attrelid = 'fencewatch.job_type'::regclass
                             AND r ? a.attname AND a.attname <> 'moved_at') d (definition)
      WHERE NOT EXISTS (SELECT FROM fencewatch.job_type t
                         WHERE t.name = r ->> 'name' AND to_jsonb(t) || d.definition = to_jsonb(t));
    UPDATE fencewatch.job_type t SET moved_at = n.moved_at
      FROM jsonb_to_recordset(wanted) AS n (name text, moved_at timestamptz)
     WHERE n.name = t.name AND n.moved_at > coalesce(t.moved_at, '-infinity');
END $$;

-- Merge another shard's holds. A hold that has ended on any shard ends everywhere, permanently.
CREATE OR REPLACE FUNCTION fencewatch.take_holds(theirs jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.shared_hold AS h
    SELECT * FROM jsonb_populate_recordset(NULL::fencewatch.shared_hold, theirs)
    ON CONFLICT (hold_id) DO UPDATE SET is_ended = true WHERE excluded.is_ended AND NOT h.is_ended;
    DELETE FROM fencewatch.shared_hold h WHERE h.held_until <= (SELECT clock_timestamp());
    UPDATE fencewatch.job_type t
       SET held_until = h.held_until, held_reason = coalesce(h.held_reason, ''), held_by = h.held_by
      FROM fencewatch.job_type j
      LEFT JOIN LATERAL (SELECT * FROM fencewatch.shared_hold s
                          WHERE s.job_type = j.name AND NOT s.is_ended
                          ORDER BY s.held_until DESC, s.hold_id
                          LIMIT 1) h ON true
     WHERE j.name = t.name
       AND t.held_until IS DISTINCT FROM h.held_until
       AND (h.held_until IS NOT NULL OR fencewatch.is_held_by_people(t));
$$;

-- Until now, this shard has ignored part of each bundle: the rights that are set_apart, or newer columns such as
-- account_tie.is_legacy. A lower version makes it take main's again.
UPDATE decided SET version = version - 1
 WHERE version > 0 AND (SELECT t.name FROM this_database t) <> 'main'
   AND obj_description('fencewatch'::regnamespace, 'pg_namespace') ~ '^Fencewatch schema ([1-9]|1[0-3]),';

CREATE POLICY owner_take ON personal_token TO fencewatch_owner USING ((SELECT k.is_taking FROM parcel_key k));
GRANT DELETE ON statement, drill TO fencewatch_actions;
GRANT SELECT, INSERT, UPDATE, DELETE ON shared_hold TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.take_rows, fencewatch.is_held_by_people TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.common_state, fencewatch.pack_parcel, fencewatch.take_parcel
    TO fencewatch_accounts, fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions, fencewatch_keeping;
ALTER FUNCTION fencewatch.take_guarded_rows OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.take_job_types OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.take_holds OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.forget_tenant OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions, fencewatch_keeping;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.take_guarded_rows, fencewatch.take_job_types, fencewatch.take_holds
    TO fencewatch_owner;
SET LOCAL ROLE fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.forget_tenant TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

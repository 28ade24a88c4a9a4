-- What a new profile changes about the items of a mirror (identities.py), and the tenant of the rows that have none.

-- An item as the new profile names it. `attempts` is null unless the former mapping did not read them.
CREATE TYPE fencewatch.followed_item AS (
    item_id bigint, tenant_id text, item_operation text, row_key text[], attempts int);

CREATE TYPE fencewatch.renamed_item AS (
    item_id bigint, tenant_id text, operation_id text, tenant_digest bytea, op_digest bytea,
    former_tenant bytea, former bytea);

-- Store the keys of these items' rows, and give each item that has another tenant or name its new digest. The caller
-- has locked the work table, and has not stored the new profile yet.
CREATE OR REPLACE FUNCTION fencewatch.follow_items(items jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    given fencewatch.followed_item[]
        := ARRAY(SELECT n FROM jsonb_populate_recordset(NULL::fencewatch.followed_item, items) n);
    renamed fencewatch.renamed_item[];
BEGIN
    PERFORM fencewatch.admit_mirrored_tenants(array_agg(DISTINCT n.tenant_id)) FROM unnest(given) n;
    PERFORM set_config('fencewatch.syncs', 'on', true);
    WITH changed AS (
        UPDATE fencewatch.work_item w
           SET tenant_id = n.tenant_id, operation_id = n.item_operation, tenant_digest = t.tenant_digest,
               op_digest = fencewatch.item_digest(k.inner_pad, k.outer_pad, n.tenant_id, n.item_operation),
               digest_key_version = k.version, state = w.state   -- naming the state updates the counts
          FROM unnest(given) n
          JOIN fencewatch.mirrored_row m USING (item_id)
          JOIN fencewatch.work_item was
            ON (was.tenant_id, was.operation_id) = (m.tenant_id, coalesce(m.item_operation, m.operation_id))
          JOIN fencewatch.tenant t ON t.tenant_id = n.tenant_id
         CROSS JOIN LATERAL (SELECT * FROM fencewatch.tenant_key y WHERE y.tenant_id = n.tenant_id
                              ORDER BY y.version DESC LIMIT 1) k
         WHERE w.tenant_id = was.tenant_id AND w.operation_id = was.operation_id
           AND w.state = was.state AND w.fence = was.fence
           AND (n.tenant_id, n.item_operation) <> (was.tenant_id, was.operation_id)
        RETURNING (w.item_id, w.tenant_id, w.operation_id, w.tenant_digest, w.op_digest, was.tenant_digest,
                   was.op_digest)::fencewatch.renamed_item AS item)
    SELECT array_agg(c.item) INTO renamed FROM changed c;
    -- Attempts that are read for the first time are no sign of another run, which would reopen a closed item.
    UPDATE fencewatch.work_item w SET attempts = n.attempts
      FROM unnest(given) n
     WHERE w.tenant_id = n.tenant_id AND w.operation_id = n.item_operation AND w.closed AND n.attempts > w.attempts;
    PERFORM set_config('fencewatch.syncs', '', true);
    UPDATE fencewatch.mirrored_row m
       SET tenant_id = n.tenant_id, item_operation = nullif(n.item_operation, m.operation_id), row_key = n.row_key,
           written_at = clock_timestamp()
      FROM unnest(given) n
     WHERE m.item_id = n.item_id;
    IF renamed IS NOT NULL THEN
        PERFORM fencewatch.follow_links(renamed), fencewatch.follow_records(renamed), fencewatch.follow_holds(renamed);
    END IF;
END $$;

-- Make the items' former digests resolve to them. Sealed audit entries name those digests, so the links never expire.
CREATE OR REPLACE FUNCTION fencewatch.follow_links(renamed fencewatch.renamed_item[]) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.item_key k
       SET (op_digest, tenant_digest, tenant_id, operation_id)
         = (r.op_digest, r.tenant_digest, r.tenant_id, r.operation_id)
      FROM unnest(renamed) r WHERE k.op_digest = r.former;
    UPDATE fencewatch.tombstone t SET op_digest = r.op_digest, tenant_digest = r.tenant_digest
      FROM unnest(renamed) r
     WHERE t.op_digest = r.former AND NOT EXISTS (SELECT FROM fencewatch.tombstone o WHERE o.op_digest = r.op_digest);
    DELETE FROM fencewatch.former_digest f USING unnest(renamed) r WHERE f.former = r.op_digest;   -- a name is back
    UPDATE fencewatch.former_digest f SET op_digest = r.op_digest, tenant_digest = r.tenant_digest
      FROM unnest(renamed) r WHERE f.op_digest = r.former;
    INSERT INTO fencewatch.former_digest (former, tenant_digest, item_id, op_digest, resolves_until)
    SELECT r.former, r.tenant_digest, r.item_id, r.op_digest, '9000-01-01Z' FROM unnest(renamed) r
$$;

-- Move the items' history, verdicts, checks, requests, batches and open intents with them.
CREATE OR REPLACE FUNCTION fencewatch.follow_records(renamed fencewatch.renamed_item[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM set_config('fencewatch.moves', 'main', true);
    UPDATE fencewatch.work_event e SET tenant_digest = r.tenant_digest
      FROM unnest(renamed) r WHERE e.item_id = r.item_id AND e.tenant_digest <> r.tenant_digest;
    PERFORM set_config('fencewatch.moves', '', true);
    UPDATE fencewatch.reconcile_run a
       SET (tenant_digest, tenant_id, operation_id) = (r.tenant_digest, r.tenant_id, r.operation_id)
      FROM unnest(renamed) r WHERE a.item_id = r.item_id;
    UPDATE fencewatch.payload_check c
       SET (tenant_digest, tenant_id, operation_id) = (r.tenant_digest, r.tenant_id, r.operation_id)
      FROM unnest(renamed) r WHERE c.item_id = r.item_id;
    UPDATE fencewatch.second_person_request q SET op_digest = r.op_digest, tenant_digest = r.tenant_digest
      FROM unnest(renamed) r WHERE q.op_digest = r.former;
    UPDATE fencewatch.report_item i SET op_digest = r.op_digest, tenant_digest = r.tenant_digest
      FROM unnest(renamed) r WHERE i.op_digest = r.former;
    UPDATE fencewatch.batch_item i SET op_digest = r.op_digest, tenant_digest = r.tenant_digest
      FROM unnest(renamed) r WHERE i.item_id = r.item_id;
    UPDATE fencewatch.batch b
       SET tenants = ARRAY(SELECT DISTINCT i.tenant_digest FROM fencewatch.batch_item i WHERE i.batch_id = b.batch_id)
     WHERE b.batch_id IN (SELECT i.batch_id FROM fencewatch.batch_item i JOIN unnest(renamed) r USING (item_id));
    UPDATE fencewatch.intent i
       SET change = i.change || jsonb_build_object(
               'entry', (i.change -> 'entry')
                        || jsonb_build_object('tenant_digest', r.tenant_digest, 'op_digest', r.op_digest),
               'event', (i.change -> 'event') || jsonb_build_object('tenant_digest', r.tenant_digest))
      FROM unnest(renamed) r WHERE i.item_id = r.item_id;
END $$;

-- An item's legal hold moves with the item. A hold on its former tenant stays, and is copied to its new tenant.
CREATE OR REPLACE FUNCTION fencewatch.follow_holds(renamed fencewatch.renamed_item[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    placed fencewatch.legal_hold;
BEGIN
    UPDATE fencewatch.legal_hold h SET op_digest = r.op_digest, tenant_digest = r.tenant_digest
      FROM unnest(renamed) r WHERE h.item_id = r.item_id;
    FOR placed IN INSERT INTO fencewatch.legal_hold (tenant_digest, placed_at, placed_by, why)
                  SELECT DISTINCT r.tenant_digest, h.placed_at, h.placed_by, h.why
                    FROM unnest(renamed) r
                    JOIN fencewatch.legal_hold h ON h.tenant_digest = r.former_tenant
                   WHERE h.item_id IS NULL AND h.lifted_at IS NULL
                     AND NOT fencewatch.is_on_legal_hold(r.tenant_digest, NULL)
                  RETURNING * LOOP
        PERFORM fencewatch.enter('legal_hold', 'applied', of_tenant => placed.tenant_digest,
                                 of_subject => jsonb_build_object('hold', placed.hold_id),
                                 why => 'items on legal hold moved to this tenant');
    END LOOP;
END $$;

-- The history is rewritten only while an attached table gets its tenants.
CREATE POLICY owner_add_tenant ON work_event FOR UPDATE TO fencewatch_owner
    USING (current_setting('fencewatch.moves', true) = 'main'
           AND EXISTS (SELECT FROM attachment a WHERE coalesce(a.names -> 'columns' ->> 'tenant_id', '') = ''));

-- Rows without a tenant (NO_TENANT in table/table.py) may belong to any tenant, so only a user with a role in all
-- tenants sees them.
CREATE OR REPLACE FUNCTION fencewatch.refuse_no_tenant() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF fencewatch.is_no_tenant(NEW.tenant_id) THEN
        RAISE EXCEPTION 'rows without a tenant need a role in all tenants' USING ERRCODE = 'FW002';
    END IF;
    RETURN NEW;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.label_no_tenant() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    NEW.label := 'No tenant';
    RETURN NEW;
END $$;

CREATE TRIGGER refuse_no_tenant BEFORE INSERT OR UPDATE ON membership
    FOR EACH ROW WHEN (NEW.tenant_id = '(no tenant)') EXECUTE FUNCTION fencewatch.refuse_no_tenant();
CREATE TRIGGER refuse_no_tenant BEFORE INSERT OR UPDATE ON group_mapping
    FOR EACH ROW WHEN (NEW.tenant_id = '(no tenant)') EXECUTE FUNCTION fencewatch.refuse_no_tenant();
CREATE TRIGGER label_no_tenant BEFORE INSERT ON tenant
    FOR EACH ROW WHEN (NEW.tenant_id = '(no tenant)' AND NEW.label = '') EXECUTE FUNCTION fencewatch.label_no_tenant();
ALTER TABLE membership ENABLE ALWAYS TRIGGER refuse_no_tenant;
ALTER TABLE group_mapping ENABLE ALWAYS TRIGGER refuse_no_tenant;
ALTER TABLE tenant ENABLE ALWAYS TRIGGER label_no_tenant;

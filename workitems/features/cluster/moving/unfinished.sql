-- A tenant that moves leaves audit reasons, batches and reports behind, and its legal holds and erasures must cover
-- them. So the keeper sends a sync bundle (metadata_sync.sql) to each of the tenant's former shards, and brings back a
-- receipt.

-- Record that these operations (null: the whole tenant) must also be erased on the tenant's former shards. That
-- includes this one if the tenant came back, because its old batches know the items by other ids.
CREATE OR REPLACE FUNCTION fencewatch.owe_erasure(of_erasure uuid, digests bytea[]) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH owed AS (
        INSERT INTO fencewatch.owed_erasure (to_database, erasure_id, op_digest)
        SELECT l.name, e.erasure_id, d.digest
          FROM fencewatch.erasure e
          JOIN fencewatch.tenant t USING (tenant_digest), unnest(t.has_left) l (name), unnest(digests) d (digest)
         WHERE e.erasure_id = of_erasure
        RETURNING to_database)
    UPDATE fencewatch.erasure e SET elsewhere = e.elsewhere || o.waits
      FROM (SELECT jsonb_object_agg(to_database, false) FROM owed) o (waits)
     WHERE e.erasure_id = of_erasure AND NOT e.elsewhere @> o.waits
$$;

CREATE OR REPLACE FUNCTION fencewatch.note_owed_erasure() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.parcel_key) THEN
        RETURN NULL;
    ELSIF TG_TABLE_NAME = 'erasure' THEN
        PERFORM fencewatch.owe_erasure(NEW.erasure_id, '{NULL}');
    ELSE
        UPDATE fencewatch.batch_item i SET is_erased = true WHERE i.item_id = NEW.item_id;
        PERFORM fencewatch.owe_erasure(NEW.erasure_id, NEW.op_digest || ARRAY(
            SELECT f.former FROM fencewatch.former_digest f WHERE f.op_digest = NEW.op_digest));
    END IF;
    RETURN NULL;
END $$;

-- Both triggers fire at the point after which an erasure cannot be cancelled.
CREATE TRIGGER note_owed_erasure AFTER UPDATE OF deleting_since ON erasure FOR EACH ROW
    WHEN (NEW.whole_tenant AND NEW.deleting_since IS NOT NULL AND OLD.deleting_since IS NULL AND OLD.elsewhere = '{}')
    EXECUTE FUNCTION fencewatch.note_owed_erasure();
CREATE TRIGGER note_owed_erasure AFTER UPDATE OF result ON erasure_item FOR EACH ROW
    WHEN (NEW.result IN ('cleared', 'erased') AND OLD.result NOT IN ('cleared', 'erased'))
    EXECUTE FUNCTION fencewatch.note_owed_erasure();
ALTER TABLE erasure ENABLE ALWAYS TRIGGER note_owed_erasure;
ALTER TABLE erasure_item ENABLE ALWAYS TRIGGER note_owed_erasure;

-- Build the sync bundle for a former shard: one line per tenant that left it, and at most 1,000 things to erase. Null:
-- nothing to send. A pending erasure waits while a later legal hold lasts. Main also renews the shard's permission
-- lease here (permission_expiry.sql), because this bundle is small and keepers of earlier releases deliver it too.
CREATE OR REPLACE FUNCTION fencewatch.pack_traces(for_database text) RETURNS bytea
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET debug_print_plan = off AS $$
DECLARE
    told_at timestamptz := clock_timestamp();   -- each statement below takes a later snapshot
    held bytea[] := ARRAY(SELECT t.tenant_digest FROM fencewatch.tenant t
                           WHERE t.hold_told_at IS NOT NULL AND fencewatch.may_be_held_elsewhere(t));
    confirmation jsonb := (SELECT fencewatch.confirmation() FROM fencewatch.this_database d
                            WHERE d.name = 'main' AND for_database <> d.name);
    holds jsonb;
    owed jsonb;
BEGIN
    IF pg_is_in_recovery() OR current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'This parcel could have old news under a new date. Use READ COMMITTED, on the primary.'
            USING ERRCODE = 'FW021';
    ELSIF fencewatch.suspension() IS NOT NULL THEN
        RETURN NULL;
    END IF;
    SELECT jsonb_agg(h) INTO holds
      FROM (SELECT t.tenant_digest, t.moves,
                   fencewatch.has_legal_hold(ARRAY[t.tenant_digest]) OR NOT fencewatch.may_delete() AS is_held
              FROM fencewatch.tenant t, fencewatch.this_database d
             WHERE t.lives_in IS NULL AND for_database = ANY (t.has_left) AND for_database <> d.name) h;
    SELECT jsonb_agg(x) INTO owed
      FROM (SELECT o.owed_id, o.erasure_id, e.tenant_digest, o.op_digest
              FROM fencewatch.owed_erasure o
              JOIN fencewatch.erasure e USING (erasure_id)
             WHERE o.to_database = for_database
               AND NOT EXISTS (SELECT FROM fencewatch.legal_hold h
                                WHERE h.tenant_digest = e.tenant_digest AND h.lifted_at IS NULL
                                  AND (h.item_id IS NULL OR e.whole_tenant))
               AND e.tenant_digest <> ALL (held)
               AND (SELECT fencewatch.may_delete())
             LIMIT 1000) x;
    IF holds IS NULL AND owed IS NULL AND confirmation IS NULL THEN
        RETURN NULL;
    END IF;
    RETURN fencewatch.seal_parcel('traces', jsonb_strip_nulls(jsonb_build_object(
        'to', for_database, 'at', told_at, 'holds', holds, 'owed', owed, 'confirmation', confirmation)));
END $$;

-- Apply a bundle from pack_traces, and return a receipt for what was erased. Null: nothing was.
CREATE OR REPLACE FUNCTION fencewatch.take_traces(parcel bytea) RETURNS bytea
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET debug_print_plan = off SET lock_timeout = '2s' AS $$
DECLARE
    content jsonb := fencewatch.open_parcel('traces', parcel);
    told_at timestamptz := content ->> 'at';
    one record;
    done uuid[];
BEGIN
    IF content ->> 'to' <> (SELECT d.name FROM fencewatch.this_database d) OR NOT fencewatch.is_fresh(told_at) THEN
        RAISE EXCEPTION 'This parcel is too old, or for another database. Check the clocks of the servers.'
            USING ERRCODE = 'FW021';
    END IF;
    UPDATE fencewatch.tenant t SET held_elsewhere = h.is_held, hold_told_at = told_at
      FROM jsonb_to_recordset(content -> 'holds') AS h (tenant_digest bytea, moves int, is_held boolean)
     WHERE h.tenant_digest = t.tenant_digest AND t.lives_in IS NOT NULL AND h.moves >= t.moves
       -- That there is still no hold is written only once a minute.
       AND (told_at > t.hold_told_at + CASE WHEN h.is_held OR t.held_elsewhere THEN '0' ELSE interval '1 minute' END
            OR NOT fencewatch.is_fresh(t.hold_told_at));
    FOR one IN SELECT o.erasure_id, o.tenant_digest, array_agg(o.owed_id) AS ids, array_agg(o.op_digest) AS digests,
                      bool_and(o.op_digest IS NULL) AS is_whole
                 FROM jsonb_to_recordset(content -> 'owed')
                      AS o (owed_id uuid, erasure_id uuid, tenant_digest bytea, op_digest bytea)
                WHERE NOT EXISTS (SELECT FROM fencewatch.tenant t   -- a hold of which the parcel may not know
                                   WHERE t.tenant_digest = o.tenant_digest
                                     AND t.held_elsewhere AND t.hold_told_at > told_at)
                  AND NOT EXISTS (SELECT FROM fencewatch.legal_hold h
                                   WHERE h.tenant_digest = o.tenant_digest
                                     AND h.lifted_at IS NULL AND h.item_id IS NULL)
                GROUP BY o.erasure_id, o.tenant_digest LOOP
        IF fencewatch.erase_traces(one.erasure_id, one.tenant_digest, one.digests, one.is_whole) THEN
            done := done || one.ids;
        END IF;
    END LOOP;
    PERFORM fencewatch.take_confirmation(content -> 'confirmation', '1 minute');
    -- The receipt of a copy says nothing about the original.
    RETURN CASE WHEN done IS NOT NULL AND fencewatch.suspension() IS NULL
                THEN fencewatch.seal_parcel('receipt', to_jsonb(done)) END;
END $$;

-- Apply an erasure to the tables that do not move, as features/retention/erasing.sql does. False: more may be left.
CREATE OR REPLACE FUNCTION fencewatch.erase_traces(of_erasure uuid, of_tenant bytea, digests bytea[], is_whole boolean)
RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    most CONSTANT int := 5000;
    batches uuid[];
    texts bigint;
BEGIN
    UPDATE fencewatch.batch_item i SET given = '{}', is_erased = true
     WHERE i.tenant_digest = of_tenant AND (is_whole AND i.given <> '{}' OR i.op_digest = ANY (digests));
    batches := ARRAY(SELECT b.batch_id FROM fencewatch.batch b
                      WHERE b.tenants = ARRAY[of_tenant]
                        AND (is_whole OR b.items = (SELECT nullif(count(*), 0) FROM fencewatch.batch_item i
                                                     WHERE i.batch_id = b.batch_id AND i.is_erased)));
    UPDATE fencewatch.batch b SET why = '', proof = '', given = '{}', chosen_by = '{}'
     WHERE b.batch_id = ANY (batches) AND (b.why, b.proof, b.given, b.chosen_by) <> ('', '', '{}', '{}');
    texts := fencewatch.delete_traces(of_tenant, digests, is_whole, batches, most);
    IF texts > 0 THEN
        PERFORM fencewatch.enter('move_erase', 'applied', of_tenant => of_tenant,
                                 of_subject => jsonb_build_object('erasure', of_erasure, 'texts', texts));
    END IF;
    RETURN texts < most;
END $$;

-- The part of erase_traces that needs the role fencewatch_keeping. Returns the number of audit texts deleted.
CREATE OR REPLACE FUNCTION fencewatch.delete_traces(
    of_tenant bytea, digests bytea[], is_whole boolean, batches uuid[], most int) RETURNS bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.erase_rollups(of_tenant) WHERE is_whole;
    DELETE FROM fencewatch.report_item r
     WHERE r.tenant_digest = of_tenant AND (is_whole OR r.op_digest = ANY (digests));
    WITH reports AS (
        DELETE FROM fencewatch.report r WHERE is_whole AND r.tenant_digest = of_tenant RETURNING r.report_id)
    DELETE FROM fencewatch.report_part p USING reports r WHERE p.report_id = r.report_id;
    WITH entries AS (
        SELECT e.entry_id FROM fencewatch.audit_entry e WHERE e.op_digest = ANY (digests) OR e.batch = ANY (batches)
        UNION
        SELECT e.entry_id FROM fencewatch.audit_entry e
         WHERE is_whole AND e.tenant_digest = of_tenant
           AND (e.op_digest IS NOT NULL OR e.verb !~ 'erase|erasure|legal_hold')),
    texts AS (
        DELETE FROM fencewatch.audit_text t
         WHERE t.entry_id IN (SELECT entry_id FROM entries JOIN fencewatch.audit_text USING (entry_id) LIMIT most)
        RETURNING 1)
    SELECT count(*) FROM texts;
$$;

-- Apply a receipt. Nothing else may mark an erasure as done on another shard.
CREATE OR REPLACE FUNCTION fencewatch.take_receipt(receipt bytea) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET debug_print_plan = off SET lock_timeout = '2s' AS $$
DECLARE
    done uuid[] := ARRAY(SELECT jsonb_array_elements_text(fencewatch.open_parcel('receipt', receipt))::uuid);
    one record;
BEGIN
    FOR one IN WITH gone AS (DELETE FROM fencewatch.owed_erasure o WHERE o.owed_id = ANY (done) RETURNING o.*)
               SELECT DISTINCT g.erasure_id, g.to_database FROM gone g ORDER BY 1 LOOP
        PERFORM FROM fencewatch.erasure e WHERE e.erasure_id = one.erasure_id FOR UPDATE;   -- a step may be adding more
        UPDATE fencewatch.erasure e SET elsewhere = e.elsewhere || jsonb_build_object(one.to_database, true)
         WHERE e.erasure_id = one.erasure_id
           AND NOT EXISTS (SELECT FROM fencewatch.owed_erasure o
                            WHERE o.to_database = one.to_database AND o.erasure_id = e.erasure_id);
    END LOOP;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.pack_traces, fencewatch.take_traces, fencewatch.take_receipt TO fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_keeping;
ALTER FUNCTION fencewatch.delete_traces OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping;
SET LOCAL ROLE fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.delete_traces TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

-- The programs of an adopted table may keep deleting its finished rows (docs/migrate/adopted-table.md). Each row then
-- gets its tombstone in the same statement, not an hour earlier as in protocol/tombstones.sql.
--
-- That opens a race: an INSERT of the same key can check for the tombstone before the DELETE commits, or with an older
-- snapshot, and pass the primary key afterwards. But it passes only once the DELETE has committed, and the DELETE
-- records the key in deleted_key. So every INSERT checks that table after writing its rows, in a way that is
-- independent of its snapshot, and fails if it finds its key. A key stays in deleted_key until every snapshot sees its
-- tombstone.

-- After a DELETE: reject it if a row must be kept, and record the keys in deleted_key.
CREATE OR REPLACE FUNCTION fencewatch.check_deleted() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
DECLARE
    held_tenant text;
BEGIN
    IF NOT fencewatch.is_adopted() THEN
        RETURN NULL;
    END IF;
    PERFORM fencewatch.require_home(t) FROM fencewatch.tenant t
      WHERE t.tenant_id = ANY (ARRAY(SELECT DISTINCT g.tenant_id FROM gone g));
    SELECT g.tenant_id INTO held_tenant
      FROM gone g
      JOIN fencewatch.legal_hold h ON h.tenant_digest = g.tenant_digest AND h.lifted_at IS NULL
     WHERE h.item_id IS NULL OR h.item_id = g.item_id
     LIMIT 1;
    IF FOUND THEN
        RAISE EXCEPTION 'a legal hold keeps some of these rows, so none is deleted' USING ERRCODE = 'FW003',
            HINT = format('Leave out the tenant %L until the hold is lifted.', held_tenant);
    END IF;
    -- LIMIT keeps the planner from reading the whole table
    IF EXISTS (SELECT FROM gone g, LATERAL (SELECT FROM fencewatch.work_item w
                                             WHERE w.tenant_id = g.tenant_id AND w.operation_id = g.operation_id
                                             LIMIT 1) again) THEN
        RAISE EXCEPTION 'a finished operation cannot be deleted and inserted again: give the new one another id'
            USING ERRCODE = 'FW002';
    END IF;
    INSERT INTO fencewatch.deleted_key
    SELECT fencewatch.key_hash(g.tenant_id, g.operation_id) FROM gone g ORDER BY 1
    ON CONFLICT DO NOTHING;
    RETURN NULL;
END $$;

-- After a DELETE: write the tombstones and remove the items' dependent rows, as fencewatch.bury does.
CREATE OR REPLACE FUNCTION fencewatch.bury_deleted() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    items bigint[] := ARRAY(SELECT g.item_id FROM gone g);
    digests bytea[] := ARRAY(SELECT g.op_digest FROM gone g);
BEGIN
    IF items = '{}' OR NOT fencewatch.is_adopted() THEN
        RETURN NULL;
    END IF;
    INSERT INTO fencewatch.tombstone (op_digest, tenant_digest, digest_key_version, item_id, job_type, payload_hash,
                                      state, outcome_code, fence, ended_at)
    SELECT g.op_digest, g.tenant_digest, g.digest_key_version, g.item_id, g.job_type, g.payload_hash, g.state,
           g.outcome_code, g.fence, g.updated_at
      FROM gone g
     ORDER BY g.op_digest
    ON CONFLICT (op_digest) DO UPDATE
       SET state = excluded.state, outcome_code = excluded.outcome_code, fence = excluded.fence,
           ended_at = excluded.ended_at, item_stays = false;
    DELETE FROM fencewatch.reconcile_run r WHERE r.item_id = ANY (items);
    DELETE FROM fencewatch.handler_error e WHERE e.item_id = ANY (items);
    DELETE FROM fencewatch.task_attempt a WHERE a.item_id = ANY (items);
    DELETE FROM fencewatch.provider_reference p WHERE p.item_id = ANY (items);
    DELETE FROM fencewatch.payload_check c WHERE c.item_id = ANY (items);
    DELETE FROM fencewatch.second_person_request r WHERE r.op_digest = ANY (digests);
    DELETE FROM fencewatch.double_effect d WHERE d.op_digest = ANY (digests);
    DELETE FROM fencewatch.item_key k WHERE k.op_digest = ANY (digests);
    -- Only payloads in our own table: those elsewhere are the program's.
    PERFORM fencewatch.remove_payloads(array_agg(g.tenant_id), array_agg(g.payload_ref), array_agg(NULL::text), false)
       FROM gone g
       JOIN fencewatch.payload p USING (tenant_id, payload_ref)
     HAVING count(*) > 0;
    RETURN NULL;
END $$;

-- Remove the keys from deleted_key whose DELETE is visible to every snapshot in this database, including this
-- statement's.
CREATE OR REPLACE FUNCTION fencewatch.forget_deleted(most int) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    keys bigint;
BEGIN
    DELETE FROM fencewatch.deleted_key d
     WHERE d.ctid = ANY (ARRAY(SELECT o.ctid FROM fencewatch.deleted_key o
                                WHERE age(o.xmin) > (SELECT max(age(a.backend_xmin)) FROM pg_stat_activity a
                                                      WHERE a.datname = current_database())
                                LIMIT most
                                  FOR UPDATE SKIP LOCKED));
    GET DIAGNOSTICS keys = ROW_COUNT;
    RETURN keys;
END $$;

-- Retention and tenant moves have their own protocols for deleting rows. fencewatch.require_tombstone uses the same
-- test.
CREATE TRIGGER after_delete_check AFTER DELETE ON work_item REFERENCING OLD TABLE AS gone FOR EACH STATEMENT
    WHEN (current_user <> 'fencewatch_keeping'
          AND (current_user <> 'fencewatch_owner' OR coalesce(current_setting('fencewatch.moves', true), '') = ''))
    EXECUTE FUNCTION fencewatch.check_deleted();
CREATE TRIGGER after_delete_leave_tombstone AFTER DELETE ON work_item REFERENCING OLD TABLE AS gone FOR EACH STATEMENT
    WHEN (current_user <> 'fencewatch_keeping'
          AND (current_user <> 'fencewatch_owner' OR coalesce(current_setting('fencewatch.moves', true), '') = ''))
    EXECUTE FUNCTION fencewatch.bury_deleted();
ALTER TABLE work_item ENABLE ALWAYS TRIGGER after_delete_check, ENABLE ALWAYS TRIGGER after_delete_leave_tombstone;

-- The role fencewatch_worker has no DELETE privilege; its members have one if they had it before the adoption
-- (features/adoption/adopted.sql). The policy admits unfinished rows, so that deleting one raises an error.
CREATE POLICY worker_delete ON work_item FOR DELETE TO fencewatch_worker
    USING (coalesce(tenant_id = ANY ((SELECT fencewatch.worker_tenants())::text[]), true));

GRANT EXECUTE ON FUNCTION fencewatch.forget_deleted(int) TO fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_keeping;
ALTER FUNCTION fencewatch.bury_deleted() OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping;

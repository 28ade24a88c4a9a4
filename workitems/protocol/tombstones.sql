-- Removal of finished items. A tombstone keeps each one's identity, so that a late enqueue of the same operation is
-- still a replay or a conflict.

-- Return when a user last decided about an unknown item.
CREATE OR REPLACE FUNCTION fencewatch.closed_at(of_item bigint) RETURNS timestamptz
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN   -- PL/pgSQL keeps the plan over all parts of the history
    RETURN (SELECT max(e.at) FROM fencewatch.work_event e
             WHERE e.item_id = of_item AND e.verb IN ('verdict', 'reject', 'abandon'));
END $$;

-- Return the items that have ended, in the work table or the archive. The planner inlines this, like fencewatch.items.
CREATE OR REPLACE FUNCTION fencewatch.ended_items()
RETURNS TABLE (tenant_id text, operation_id text, payload_hash bytea, payload_ref text, state text, fence bigint,
               outcome_code text, updated_at timestamptz, job_type text, op_digest bytea, tenant_digest bytea,
               digest_key_version int, item_id bigint, is_archived boolean, place tid)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT w.tenant_id, w.operation_id, w.payload_hash, w.payload_ref, w.state, w.fence, w.outcome_code,
           CASE w.state WHEN 'unknown'   -- closing it leaves updated_at alone
                        THEN greatest(w.updated_at, fencewatch.closed_at(w.item_id)) ELSE w.updated_at END,
           w.job_type, w.op_digest, w.tenant_digest, w.digest_key_version, w.item_id, w.is_archived, w.place
      FROM fencewatch.items() w
     WHERE CASE w.state WHEN 'unknown' THEN (SELECT i.closed FROM fencewatch.work_item i WHERE i.ctid = w.place)
                        ELSE fencewatch.has_ended(w.state, false) END;
END;
GRANT EXECUTE ON FUNCTION fencewatch.closed_at, fencewatch.ended_items TO fencewatch_keeping;

-- Remove these items if they have finished. This takes two calls an hour apart: the first writes the tombstone, and the
-- second deletes the item. Every enqueue thus sees one or the other, unless its snapshot is more than an hour old. The
-- history stays. The result also names the removed items' payloads. An item that is being archived right now is removed
-- by the next call.
CREATE OR REPLACE FUNCTION fencewatch.bury(
    of_tenants text[], of_operations text[],
    OUT tombstones bigint, OUT removed bigint, OUT payload_tenants text[], OUT payload_refs text[])
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
BEGIN
    WITH gone AS MATERIALIZED (
        SELECT w.tenant_id, w.operation_id, w.fence
          FROM unnest(of_tenants, of_operations) AS u (tenant_id, operation_id)
          JOIN fencewatch.ended_items() w USING (tenant_id, operation_id)
          JOIN fencewatch.tombstone t ON t.op_digest = w.op_digest
         WHERE NOT t.item_stays
           AND t.item_id = w.item_id
           AND t.payload_hash = w.payload_hash
           AND t.state = w.state
           AND t.fence = w.fence
           AND t.outcome_code IS NOT DISTINCT FROM w.outcome_code
           AND t.xid < pg_snapshot_xmin(pg_current_snapshot())
           AND t.written_at < (SELECT clock_timestamp()) - interval '1 hour'
         ORDER BY w.tenant_id, w.operation_id),
    from_work_table AS (
        DELETE FROM fencewatch.work_item w
         USING gone g
         WHERE w.tenant_id = g.tenant_id
           AND w.operation_id = g.operation_id
           AND w.fence = g.fence
           AND fencewatch.has_ended(w.state, w.closed)
        RETURNING w.item_id, w.op_digest, w.tenant_id, w.payload_ref),
    from_archive AS (
        DELETE FROM fencewatch.archived_item a
         USING gone g
         WHERE a.tenant_id = g.tenant_id AND a.operation_id = g.operation_id
        RETURNING a.item_id, a.op_digest, a.tenant_id, a.payload_ref),
    deleted AS (
        SELECT * FROM from_work_table UNION ALL SELECT * FROM from_archive),
    without_runs AS (   -- these hold the raw key of the item; the history keeps their answers
        DELETE FROM fencewatch.reconcile_run r USING deleted g WHERE r.item_id = g.item_id),
    without_errors AS (
        DELETE FROM fencewatch.handler_error e USING deleted g WHERE e.item_id = g.item_id),
    without_attempts AS (
        DELETE FROM fencewatch.task_attempt a USING deleted g WHERE a.item_id = g.item_id),
    without_references AS (
        DELETE FROM fencewatch.provider_reference p USING deleted g WHERE p.item_id = g.item_id),
    without_checks AS (
        DELETE FROM fencewatch.payload_check c USING deleted g WHERE c.item_id = g.item_id),
    without_requests AS (   -- a request may hold the raw key of another operation, and a payload that nobody agreed to
        DELETE FROM fencewatch.second_person_request r USING deleted g WHERE r.op_digest = g.op_digest
        RETURNING g.tenant_id,
                  CASE WHEN r.ended_as IS DISTINCT FROM 'agreed' THEN r.input ->> 'ref' END AS payload_ref),
    without_doubles AS (
        DELETE FROM fencewatch.double_effect d USING deleted g WHERE d.op_digest = g.op_digest),
    without_keys AS (
        DELETE FROM fencewatch.item_key k USING deleted g WHERE k.op_digest = g.op_digest)
    SELECT count(*) FILTER (WHERE d.is_item), array_agg(d.tenant_id), array_agg(d.payload_ref)
      INTO removed, payload_tenants, payload_refs
      FROM (SELECT true AS is_item, g.tenant_id, g.payload_ref FROM deleted g
             UNION ALL
            SELECT false, r.tenant_id, r.payload_ref FROM without_requests r) d;
    tombstones := fencewatch.write_tombstones(of_tenants, of_operations, for_archive => false);
END $$;

-- Write the tombstones of those items that have finished, and return their number.
--
-- Retention removes an item an hour after writing its tombstone, so that operators can still correct a wrong rule. An
-- archived item already has an old tombstone; retention rewrites it, and the hour starts then.
CREATE OR REPLACE FUNCTION fencewatch.write_tombstones(
    of_tenants text[], of_operations text[], for_archive boolean, OUT tombstones bigint)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.tombstone AS t (op_digest, tenant_digest, digest_key_version, item_id, job_type,
                                           payload_hash, state, outcome_code, fence, ended_at, item_stays)
    SELECT DISTINCT ON (w.op_digest)
           w.op_digest, w.tenant_digest, w.digest_key_version, w.item_id, w.job_type, w.payload_hash, w.state,
           w.outcome_code, w.fence, w.updated_at, for_archive
      FROM unnest(of_tenants, of_operations) AS u (tenant_id, operation_id)
      JOIN fencewatch.ended_items() w USING (tenant_id, operation_id)
     WHERE NOT EXISTS (SELECT FROM fencewatch.tombstone b
                        WHERE b.op_digest = w.op_digest
                          AND NOT b.item_stays
                          -- A higher number comes from a dump of another server. It would never be old enough.
                          AND b.xid < (SELECT pg_snapshot_xmax(pg_current_snapshot()))
                          -- These two change only on an attached table.
                          AND b.item_id = w.item_id
                          AND (b.payload_hash = w.payload_hash OR NOT (SELECT fencewatch.is_attached()))
                          AND b.state = w.state
                          AND b.fence = w.fence
                          AND b.outcome_code IS NOT DISTINCT FROM w.outcome_code)
     ORDER BY w.op_digest
    ON CONFLICT (op_digest) DO UPDATE
       SET state = excluded.state,
           item_id = excluded.item_id,
           job_type = excluded.job_type,
           payload_hash = excluded.payload_hash,
           has_history = true,
           outcome_code = excluded.outcome_code,
           fence = excluded.fence,
           ended_at = excluded.ended_at,
           item_stays = excluded.item_stays,
           written_at = clock_timestamp(),
           xid = pg_current_xact_id();
    GET DIAGNOSTICS tombstones = ROW_COUNT;
END $$;

-- Allow a DELETE only if the row's tombstone has the same content and is too old for any enqueue to have missed it, if
-- its tenant is being erased and so accepts no work, or if its tenant has moved to another shard. In an adopted table,
-- any other DELETE of a finished row writes the tombstone itself (features/retention/deletes.sql).
CREATE OR REPLACE FUNCTION fencewatch.require_tombstone() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF TG_TABLE_NAME = 'work_item' AND current_user <> 'fencewatch_keeping'
       AND (current_user <> 'fencewatch_owner' OR coalesce(current_setting('fencewatch.moves', true), '') = '')
       AND fencewatch.is_adopted() THEN
        IF OLD.state NOT IN ('succeeded', 'failed_terminal') THEN
            RAISE EXCEPTION 'a row that is % cannot be deleted: only finished rows can', OLD.state
                USING ERRCODE = 'FW003', HINT = 'Add to the condition: state IN (''succeeded'', ''failed_terminal'').';
        END IF;
        RETURN OLD;
    END IF;
    IF current_user = 'fencewatch_owner' THEN
        IF OLD.tenant_digest = fencewatch.moved_tenant() THEN
            RETURN OLD;
        END IF;
    END IF;
    IF current_user = 'fencewatch_keeping'
       AND EXISTS (SELECT FROM fencewatch.tenant t
                    WHERE t.tenant_id = OLD.tenant_id AND t.erased_since IS NOT NULL) THEN
        RETURN OLD;
    END IF;
    IF current_user <> 'fencewatch_keeping'
       OR NOT EXISTS (SELECT FROM fencewatch.tombstone t
                       WHERE t.op_digest = OLD.op_digest
                         AND t.payload_hash = OLD.payload_hash
                         AND t.state = OLD.state
                         AND t.fence = OLD.fence
                         AND t.outcome_code IS NOT DISTINCT FROM OLD.outcome_code
                         AND t.xid < pg_snapshot_xmin(pg_current_snapshot())
                         AND t.written_at < clock_timestamp() - interval '1 hour') THEN
        RAISE EXCEPTION 'rows of % are never removed by hand, but by the keeper after their tombstone', TG_TABLE_NAME
            USING ERRCODE = 'FW003';
    END IF;
    RETURN OLD;
END $$;

-- Return an operation's tombstone, if any, under any key that its tenant still has. SECURITY DEFINER, because no other
-- role may read the keys.
CREATE OR REPLACE FUNCTION fencewatch.tombstone_of(of_tenant text, of_operation text) RETURNS SETOF fencewatch.tombstone
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp ROWS 1 AS $$
    SELECT t.*
      FROM fencewatch.tenant_key k
      JOIN fencewatch.tombstone t
        ON t.op_digest = fencewatch.item_digest(k.inner_pad, k.outer_pad, of_tenant, of_operation)
     WHERE k.tenant_id = of_tenant
       AND EXISTS (SELECT FROM fencewatch.tombstone)
       AND fencewatch.worker_may(of_tenant)
     ORDER BY t.written_at DESC
     LIMIT 1
$$;

-- Reject the deletion of a tombstone, unless its whole tenant is being erased.
CREATE OR REPLACE FUNCTION fencewatch.keep_tombstone() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_user = 'fencewatch_keeping'
       AND EXISTS (SELECT FROM fencewatch.tenant t
                    WHERE t.tenant_digest = OLD.tenant_digest AND t.erased_since IS NOT NULL) THEN
        RETURN OLD;
    END IF;
    RAISE EXCEPTION 'tombstone rows are never removed by DELETE' USING ERRCODE = 'FW003';
END $$;

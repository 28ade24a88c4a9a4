-- The conditions that writes check if the work table was a team's own before: adopted in place, or attached through a
-- mirror. They have no effect in other databases. features/retention/deletes.sql explains deleted keys.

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
                                     WHERE o.attrelid = 'fencewatch.archived_item'::regclass AND o.attname = a.attname
                                       AND o.attname <> 'archived_at')   -- ours only in the archive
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

CREATE OR REPLACE FUNCTION fencewatch.is_adopted() RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.adoption);
END $$;

-- Hash an item's key. The digest is no use here, because a key rotation changes it. A collision only makes an INSERT
-- retry.
CREATE OR REPLACE FUNCTION fencewatch.key_hash(of_tenant text, of_operation text) RETURNS bigint
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN hashtextextended(of_operation COLLATE "C", hashtextextended(of_tenant COLLATE "C", 0));

-- Raise an error if one of the keys that the caller has just inserted was deleted a moment ago.
CREATE OR REPLACE FUNCTION fencewatch.refuse_deleted(hashes bigint[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    is_deleted boolean;
BEGIN
    IF current_setting('transaction_isolation') = 'read committed' THEN
        is_deleted := EXISTS (SELECT FROM fencewatch.deleted_key d WHERE d.key_hash = ANY (hashes));
    ELSE
        BEGIN   -- a unique index also sees what the snapshot does not
            INSERT INTO fencewatch.deleted_key SELECT DISTINCT unnest(hashes);
            RAISE SQLSTATE 'FW000';   -- takes these rows back
        EXCEPTION WHEN unique_violation OR SQLSTATE 'FW000' THEN
            is_deleted := SQLSTATE <> 'FW000';
        END;
    END IF;
    IF is_deleted THEN
        RAISE EXCEPTION 'this operation has finished, and its row was deleted a moment ago: repeat the transaction'
            USING ERRCODE = 'serialization_failure';
    END IF;
END $$;

-- Wait for a concurrent DELETE of this key's finished row, as the primary key would, so that a plain INSERT avoids the
-- error of refuse_deleted. True: the row is gone and its tombstone exists. Unfinished rows are not locked, because a
-- claim would skip them.
CREATE OR REPLACE FUNCTION fencewatch.was_just_deleted(of_tenant text, of_operation text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.work_item w
                    WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation
                      AND w.state || '' IN ('succeeded', 'failed_terminal')   -- by the primary key
                      AND w.xmax <> '0')
       OR NOT fencewatch.worker_may(of_tenant) THEN
        RETURN false;
    END IF;
    BEGIN
        PERFORM FROM fencewatch.work_item w WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation
            FOR KEY SHARE;
        RETURN NOT FOUND;
    EXCEPTION WHEN serialization_failure THEN   -- it has gone since this transaction's snapshot
        RETURN true;
    END;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.is_attached() RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT EXISTS (SELECT FROM fencewatch.attachment) $$;

-- The outcome code that names an item's cause, or '' for any: in a mirror, a fault alone names it
-- (mirror/store/labels.sql).
CREATE OR REPLACE FUNCTION fencewatch.cause_code(because text, fault text) RETURNS text
LANGUAGE sql STABLE
RETURN CASE WHEN fault <> '' AND fencewatch.is_attached() THEN '' ELSE because END;

-- True for the tenant that holds the rows to which an attached table's profile gives none (mirror/table/table.py).
CREATE OR REPLACE FUNCTION fencewatch.is_no_tenant(of_tenant text) RETURNS boolean
LANGUAGE sql STABLE
RETURN of_tenant = '(no tenant)' AND EXISTS (SELECT FROM fencewatch.attachment a WHERE a.names ? 'key');

-- True if this action needs a work table of Fencewatch's own, and this one is a mirror, or if it needs a due time
-- that the table lacks. `watch` offers none.
CREATE OR REPLACE FUNCTION fencewatch.is_not_offered(of_verb text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.attachment a
                    WHERE of_verb = ANY (fencewatch.not_on_mirror())
                       OR of_verb = 'run_now' AND NOT a.names -> 'columns' ? 'due_at'
                       OR of_verb = 'run_elsewhere' AND NOT a.names -> 'columns' ? 'rerun_command'
                       OR a.is_temporary AND of_verb NOT IN ('search', 'reveal'))
$$;

-- The code that bars every change of a mirrored item now, or null. The setting fencewatch.obstacles says, by item, what
-- this transaction has met in the team's table (writes.py).
CREATE OR REPLACE FUNCTION fencewatch.mirror_refusal(of_item bigint) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT CASE WHEN EXISTS (SELECT FROM fencewatch.intent i WHERE i.item_id = of_item) THEN 'unconfirmed'
                        WHEN o.code IS NOT NULL THEN o.code
                        WHEN a.read_only <> '' THEN 'read_only'
                        WHEN m.unreadable IS NOT NULL THEN 'row_unreadable'
                        WHEN m.is_shared THEN 'identity_shared' END
              FROM fencewatch.attachment a
              JOIN fencewatch.mirrored_row m ON m.item_id = of_item
             CROSS JOIN (SELECT nullif(current_setting('fencewatch.obstacles', true), '')::jsonb ->> of_item::text)
                        o (code));
END $$;

-- True if an attached table takes this action for no row: it is read-only, or its profile lacks the SET list.
CREATE OR REPLACE FUNCTION fencewatch.table_bars(of_verb text) RETURNS boolean
LANGUAGE sql STABLE
RETURN EXISTS (SELECT FROM fencewatch.attachment a
                WHERE a.read_only <> '' AND of_verb <> 'reveal'   -- which writes nothing there
                   OR NOT a.names -> 'write' ? CASE WHEN of_verb IN ('redrive', 'approve') THEN 'requeue'
                                                    WHEN of_verb = 'run_now' THEN 'run_now'
                                                    WHEN of_verb = 'revoke' THEN 'park' END);

-- The code by which an attached table's profile bars an action on an item, or null. An action has just read the lease
-- under the row's lock; a page judges it as of the last scan.
CREATE OR REPLACE FUNCTION fencewatch.profile_refusal(of_verb text, w fencewatch.work_item) RETURNS text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT CASE WHEN fencewatch.table_bars(of_verb)
                             OR of_verb IN ('abandon', 'reject') AND NOT a.names -> 'write' ? 'park'
                                AND (m.facts -> 'is_parked')::boolean IS NOT TRUE
                        THEN 'not_in_profile'
                        WHEN m.facts -> 'why_not' ? CASE
                                 WHEN of_verb = 'redrive' OR of_verb = 'approve' AND NOT m.facts ? 'rerun_command'
                                 THEN 'requeue'
                                 WHEN of_verb IN ('revoke', 'abandon', 'reject')
                                      AND NOT (m.facts -> 'is_parked')::boolean THEN 'park' END
                        THEN 'unsafe_for_row'
                        -- The other row may have run the operation, even if it is deleted by now.
                        WHEN of_verb IN ('redrive', 'run_elsewhere', 'approve')
                             AND (m.had_twin OR m.item_operation IS NOT NULL)
                        THEN 'identity_shared'
                        WHEN of_verb = 'revoke' AND NOT a.names -> 'columns' ?| '{fence,claim}'
                             AND w.lease_expires_at >= CASE WHEN current_setting('fencewatch.obstacles', true) <> ''
                                                            THEN clock_timestamp() ELSE a.scanned_at END
                        THEN 'lease_not_expired' END
              FROM fencewatch.attachment a
              JOIN fencewatch.mirrored_row m ON m.item_id = w.item_id
             WHERE a.names ? 'key');
END $$;

-- True if another row of an attached table is known to have, or to have had, an item's tenant and operation id.
CREATE OR REPLACE FUNCTION fencewatch.has_twin_row(of_item bigint) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.mirrored_row m
                    WHERE m.item_id = of_item AND (m.is_shared OR m.had_twin OR m.item_operation IS NOT NULL))
$$;

-- The id by which other systems know an item's operation. A further row with that id has an item with a longer one.
CREATE OR REPLACE FUNCTION fencewatch.outside_id(of_item bigint, of_operation text) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((SELECT m.operation_id FROM fencewatch.mirrored_row m WHERE m.item_id = of_item), of_operation)
$$;

-- True if the schedule may change this item. It leaves a row alone for a minute after the team's table has refused it.
CREATE OR REPLACE FUNCTION fencewatch.mirror_allows_schedule(of_item bigint) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.mirror_refusal(of_item) IS NULL
           AND NOT EXISTS (SELECT FROM fencewatch.mirrored_row m
                            WHERE m.item_id = of_item AND m.failed_at > clock_timestamp() - interval '1 minute')
$$;

-- The ids of the items that this transaction has changed in the mirror, and not yet in the team's table.
CREATE OR REPLACE FUNCTION fencewatch.unsent_items() RETURNS bigint[]
LANGUAGE sql VOLATILE
RETURN coalesce(nullif(current_setting('fencewatch.unsent', true), ''), '{}')::bigint[];

GRANT EXECUTE ON FUNCTION fencewatch.is_adopted_type, fencewatch.own_columns, fencewatch.changes_more,
    fencewatch.queued_time TO fencewatch_worker, fencewatch_keeping, fencewatch_actions, fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION fencewatch.is_adopted() TO fencewatch_worker, fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.is_attached TO fencewatch_web, fencewatch_worker, fencewatch_keeper,
    fencewatch_keeping, fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION fencewatch.mirror_refusal, fencewatch.mirror_allows_schedule TO fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION fencewatch.table_bars TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.outside_id TO fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION fencewatch.cause_code TO fencewatch_keeping;

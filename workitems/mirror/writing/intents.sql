-- Intents, which keep the audit log true across two databases (writes.py). An intent is committed before the change in
-- the team's table is. The action's own transaction deletes it. If that transaction is lost, the keeper asks the team's
-- server what became of the change, and writes the audit entry (recovery.py, operations/interrupted.sql).

CREATE OR REPLACE FUNCTION fencewatch.change_signature(change text) RETURNS bytea
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT sha256(sha256('fencewatch/intent/1'::bytea || k.inner_pad || convert_to(change, 'UTF8')))
      FROM fencewatch.context_key k
     ORDER BY k.version DESC
     LIMIT 1
$$;

-- Describe each change that this transaction has made to the mirror but not yet sent to the team's table: the item
-- after the change, the row version and the revision that it is based on, its event and its audit entry. The
-- description holds no raw id. The signature keeps the role that stores intents from making up audit entries.
CREATE OR REPLACE FUNCTION fencewatch.unsent_change() RETURNS TABLE (change text, signature bytea)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET jit = off AS $$
    SELECT c.change, fencewatch.change_signature(c.change)
      FROM unnest(fencewatch.unsent_items()) WITH ORDINALITY u (item_id, n)
     -- Each LIMIT makes the planner find one row by its key.
     CROSS JOIN LATERAL (SELECT * FROM fencewatch.mirrored_row o WHERE o.item_id = u.item_id LIMIT 1) m
     CROSS JOIN LATERAL (SELECT * FROM fencewatch.work_item i
                          WHERE i.tenant_id = m.tenant_id AND i.fence > m.fence
                            AND i.operation_id = coalesce(m.item_operation, m.operation_id)
                          LIMIT 1) w
     CROSS JOIN LATERAL (SELECT * FROM fencewatch.audit_entry a
                          WHERE a.op_digest = w.op_digest AND a.xid = pg_current_xact_id() AND a.fence_after = w.fence
                          ORDER BY a.entry_id
                          LIMIT 1) entry
      LEFT JOIN LATERAL (SELECT * FROM fencewatch.audit_text x WHERE x.entry_id = entry.entry_id LIMIT 1) t ON true
     CROSS JOIN LATERAL (SELECT * FROM fencewatch.work_event e
                          WHERE e.item_id = w.item_id AND e.fence = w.fence AND e.xid = txid_current()
                          ORDER BY e.event_id
                          LIMIT 1) event
     CROSS JOIN LATERAL (
         SELECT jsonb_build_object(
                    'version', m.version, 'revision', m.moves,
                    'entry', to_jsonb(entry), 'text', to_jsonb(t), 'event', to_jsonb(event),
                    'item', jsonb_build_object(
                        'item_id', w.item_id, 'state', w.state, 'fence', w.fence, 'outcome_code', w.outcome_code,
                        'max_attempts', w.max_attempts, 'unspent_attempts', w.unspent_attempts, 'closed', w.closed,
                        'lease_owner', w.lease_owner, 'updated_at', w.updated_at, 'available_at', w.available_at))::text
         OFFSET 0) c (change)
     ORDER BY u.n
$$;

-- Store one row's part of an intent. A group stores all its parts in one statement. This runs on a second connection,
-- and commits before the team's transaction does. The action must still hold its item, so that no other action can have
-- made the same change under the same transaction id. `written` is the row after the change, as a fencewatch.read_row.
-- Its ids are not stored.
CREATE OR REPLACE FUNCTION fencewatch.open_row_intent(
    change text, signature bytea, their_xid xid8, their_server jsonb, written jsonb)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
    parts jsonb := change;
    our_xid xid8 := parts -> 'entry' ->> 'xid';
    of_item bigint := parts -> 'item' ->> 'item_id';
BEGIN
    IF signature IS DISTINCT FROM fencewatch.change_signature(change) THEN
        RAISE EXCEPTION 'no action has made this change' USING ERRCODE = 'FW002';
    END IF;
    IF current_setting('synchronous_commit') = 'off' THEN
        SET LOCAL synchronous_commit = on;
    END IF;
    UPDATE fencewatch.mirrored_row m SET is_kept = true WHERE m.item_id = of_item AND NOT m.is_kept;
    INSERT INTO fencewatch.intent (item_id, change, our_xid, their_xid, server, version)
    VALUES (of_item,
            parts
            || (SELECT jsonb_object_agg(k, written -> k)
                  FROM unnest('{outcome_code,fault,row_state,facts,attempts,max_attempts,updated_at}'::text[]) k),
            our_xid, their_xid, their_server, (written ->> 'version')::bigint);
    IF pg_xact_status(our_xid) IS DISTINCT FROM 'in progress' THEN
        RAISE EXCEPTION 'the transaction of this action has ended' USING ERRCODE = 'FW002';
    END IF;
END $$;

-- open_row_intent for processes from before schema 20.
CREATE OR REPLACE FUNCTION fencewatch.open_intent(
    change text, signature bytea, their_xid xid8, their_server jsonb, new_version bigint, new_code text)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.open_row_intent(change, signature, their_xid, their_server,
                                      jsonb_build_object('version', new_version, 'outcome_code', new_code))
$$;

-- Record in the action's transaction that the team's table has committed its changes.
CREATE OR REPLACE FUNCTION fencewatch.close_intent() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    i fencewatch.intent;
BEGIN
    FOR i IN DELETE FROM fencewatch.intent o WHERE o.our_xid = pg_current_xact_id() RETURNING * LOOP
        PERFORM fencewatch.take_own_write(i);
    END LOOP;
    IF NOT FOUND THEN
        RAISE no_data_found USING MESSAGE = 'this transaction has no intent';
    END IF;
    PERFORM set_config('fencewatch.unsent', '', true);
END $$;

-- Record the row as an action has left it, so that no scan mistakes that write for a change by the team. The row's
-- outcome code may differ from the action's, which the team's column may be unable to hold. It may then be free text,
-- so its label (store/labels.sql) comes with it. Under a profile, the item takes the attempts that the SET list gave
-- the row.
CREATE OR REPLACE FUNCTION fencewatch.take_own_write(i fencewatch.intent) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    m fencewatch.mirrored_row;
    new_state text := i.change -> 'item' ->> 'state';
    r fencewatch.read_row := jsonb_populate_record(NULL::fencewatch.read_row, i.change);
BEGIN
    UPDATE fencewatch.mirrored_row o
       SET version = i.version, fence = (i.change -> 'item' ->> 'fence')::bigint, moves = 0,
           is_open = coalesce(r.row_state, new_state) <> 'succeeded', failed_at = NULL, written_at = clock_timestamp(),
           row_state = r.row_state, facts = r.facts,
           relabel_at = least(o.relabel_at, CASE WHEN r.facts ? 'why_not' THEN clock_timestamp() END),
           due_at = (SELECT fencewatch.due_since(r, clock_timestamp(), a) FROM fencewatch.attachment a),
           is_decided = (r.row_state <> 'queued'
                         AND (o.is_decided OR new_state <> i.change -> 'entry' ->> 'state_before')) IS TRUE
     WHERE o.item_id = i.item_id
    RETURNING * INTO m;
    PERFORM set_config('fencewatch.syncs', 'on', true);
    UPDATE fencewatch.work_item w
       SET outcome_code = r.outcome_code, state = new_state,   -- naming the state updates the counts
           fault = CASE WHEN w.outcome_code IS DISTINCT FROM r.outcome_code THEN coalesce(r.fault, '') ELSE w.fault END,
           attempts = CASE WHEN r.facts IS NULL THEN w.attempts ELSE r.attempts END,
           max_attempts = CASE WHEN r.facts IS NULL THEN w.max_attempts ELSE r.max_attempts END,
           unspent_attempts = CASE WHEN r.facts IS NULL THEN w.unspent_attempts ELSE 0 END
     WHERE w.tenant_id = m.tenant_id AND w.operation_id = coalesce(m.item_operation, m.operation_id)
       AND w.state = new_state AND w.fence = m.fence
       AND (w.outcome_code IS DISTINCT FROM r.outcome_code OR r.facts IS NOT NULL);
    PERFORM set_config('fencewatch.syncs', '', true);
END $$;

-- Note that the team's table has refused a change of this item, or could not be reached.
CREATE OR REPLACE FUNCTION fencewatch.note_failed_write(of_item bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s'
AS $$ UPDATE fencewatch.mirrored_row m SET failed_at = clock_timestamp() WHERE m.item_id = of_item $$;

-- Record that a write or a lookup has found another row with this item's operation id. Scans could miss that row: they
-- do not list a row that has succeeded, and the queue may delete it.
CREATE OR REPLACE FUNCTION fencewatch.note_shared_identity(of_item bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s'
AS $$ UPDATE fencewatch.mirrored_row m SET had_twin = true WHERE m.item_id = of_item $$;

CREATE OR REPLACE FUNCTION fencewatch.open_intents()
RETURNS TABLE (item_id bigint, tenant_id text, operation_id text, our_xid text, their_xid text, server text,
               version bigint, fence bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT i.item_id, m.tenant_id, m.operation_id, i.our_xid::text, i.their_xid::text, i.server::text, i.version,
           (i.change -> 'item' ->> 'fence')::bigint
      FROM fencewatch.intent i
      JOIN fencewatch.mirrored_row m USING (item_id)
     ORDER BY i.at
$$;

ALTER TABLE intent ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON intent TO fencewatch_owner USING (true) WITH CHECK (true);
GRANT EXECUTE ON FUNCTION fencewatch.unsent_change, fencewatch.close_intent
    TO fencewatch_web, fencewatch_keeper, fencewatch_reconciler;
GRANT EXECUTE ON FUNCTION
    fencewatch.open_intent, fencewatch.note_failed_write, fencewatch.open_intents,
    fencewatch.open_row_intent, fencewatch.note_shared_identity
    TO fencewatch_keeper;

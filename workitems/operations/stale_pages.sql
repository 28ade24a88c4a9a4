-- The check that a page which was read from a replica showed everything that had happened to its item.

-- Return true if others added events to an item's history that a page at this position may not have shown. State and
-- fence do not reveal that: a `begin`, a late outcome and a lookup result change neither.
CREATE OR REPLACE FUNCTION fencewatch.has_unseen_events(of_item bytea, seen jsonb) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (
        SELECT FROM fencewatch.items() w
          JOIN fencewatch.work_event e ON e.item_id = w.item_id
         WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
           AND e.xid <> txid_current()
           AND (e.detail ->> 'run' = current_setting('fencewatch.lookup', true)) IS NOT TRUE   -- its own last lookup
           -- the first action of a form that takes two
           AND (e.verb IN ('verdict', 'revoke') AND e.detail ->> 'by' = fencewatch.context_user()::text) IS NOT TRUE
           AND (e.at > (seen ->> 'at')::timestamptz
                -- written earlier, but committed later
                OR NOT txid_visible_in_snapshot(e.xid, (seen ->> 'snapshot')::txid_snapshot)
                   -- a copy from another server may have a number that this one has not given out yet
                   AND txid_visible_in_snapshot(e.xid, txid_current_snapshot())))
$$;

-- Return why a form rendered at this WAL position must be refused, or null. After a failover or restore, this server
-- may lack what the page showed, and may have reused its ids. A page read from other shards has only a time.
CREATE OR REPLACE FUNCTION fencewatch.position_fault(seen jsonb) RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN seen ->> 'at' IS NULL THEN 'position_missing'
                WHEN (seen ->> 'timeline')::bigint <> fencewatch.timeline()
                     OR (seen ->> 'lsn')::numeric > pg_current_wal_lsn() - '0/0' THEN 'position_lost' END
$$;

-- Perform an action, unless its form was rendered from stale data. With replicas, the dashboard passes the form's
-- position in the setting fencewatch.position, which can only make an action stricter.
CREATE OR REPLACE FUNCTION fencewatch.carry_out_as_seen(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    seen jsonb := nullif(current_setting('fencewatch.position', true), '');
    done fencewatch.press;
BEGIN
    IF seen IS NULL THEN
        press := fencewatch.carry_out(press);
        RETURN;
    END IF;
    press.because := fencewatch.position_fault(seen);
    IF press.because IS NULL AND press.verb = 'resume_batch' THEN
        BEGIN
            SELECT CASE WHEN b.stopped_at > (seen ->> 'at')::timestamptz THEN 'not_seen' END INTO press.because
              FROM fencewatch.batch b
             WHERE b.batch_id = press.batch
               FOR UPDATE;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            press.outcome := 'busy';
            press.because := 'locked';
            RETURN;
        END;
    END IF;
    IF press.because IS NULL THEN
        BEGIN
            PERFORM set_config('fencewatch.position', '', true);   -- an agreement and its verb are judged as one
            done := fencewatch.carry_out(press);
            PERFORM set_config('fencewatch.position', seen::text, true);
            -- After the write, which locks the item: a check before it would miss what the write waited for.
            IF done.outcome = 'applied' AND press.verb <> 'reveal'
               AND fencewatch.has_unseen_events(press.item, seen) THEN
                RAISE SQLSTATE 'FW004';
            END IF;
            press := done;
            RETURN;
        EXCEPTION WHEN SQLSTATE 'FW004' THEN
            press.because := 'not_seen';
        END;
    END IF;
    press.outcome := 'changed';
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.has_unseen_events, fencewatch.position_fault, fencewatch.carry_out_as_seen
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.position_fault TO fencewatch_web;

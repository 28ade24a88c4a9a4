-- Support for serving the dashboard from a read replica, and for checking forms rendered from one
-- (docs/scale/replicas.md).

-- Return the dashboard's current time. On a replica this is the primary's time up to which the replica is complete.
-- With any later time, a lease would look expired merely because its heartbeat has not been replicated yet. For the
-- same reason, a mirror's time is that of its last scan.
CREATE OR REPLACE FUNCTION fencewatch.page_clock() RETURNS timestamptz
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN coalesce((SELECT a.scanned_at FROM fencewatch.attachment a),
                CASE WHEN pg_is_in_recovery()
                     THEN nullif(current_setting('fencewatch.read_at', true), '')::timestamptz END,
                clock_timestamp());

-- Return an identifier that a database shares with its replicas and with no other database.
CREATE OR REPLACE FUNCTION fencewatch.origin() RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT concat_ws('/', s.system_identifier, current_database(), d.name)
      FROM pg_control_system() s, fencewatch.this_database d
$$;

-- Hash everything that determines what a user may see. If a replica's hash differs from its primary's, it lacks a
-- permission change. The hash includes the secret keys, so that the permissions cannot be found by brute force.
CREATE OR REPLACE FUNCTION fencewatch.rights_hash(person bigint) RETURNS bytea
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN sha256(convert_to(concat_ws('|', person,
        ARRAY(SELECT m.role || ' ' || coalesce(encode(m.tenant_digest, 'hex'), '')
                     || coalesce(' ' || extract(epoch FROM m.ends_at), '')
                FROM fencewatch.membership m WHERE m.user_id = person ORDER BY 1),
        ARRAY(SELECT m.team || coalesce(' ' || extract(epoch FROM m.ends_at), '')
                FROM fencewatch.team_member m WHERE m.user_id = person ORDER BY 1),
        ARRAY(SELECT r.role || ' ' || r.verb FROM fencewatch.verb_right r ORDER BY 1),
        ARRAY(SELECT encode(k.inner_pad, 'hex') FROM fencewatch.context_key k WHERE k.retired_at IS NULL ORDER BY 1),
        -- Until a replica has the end of a move, it may have old copies of the items.
        (SELECT (count(t.lives_in), sum(t.moves)) FROM fencewatch.tenant t WHERE t.moves > 0),
        (SELECT i.fingerprint FROM fencewatch.installed i)), 'UTF8'));
END $$;

-- Return why a form rendered at this WAL position must be refused, or null. After a failover or restore, this server
-- may lack what the page showed, and may have reused its ids. A page read from other shards has only a time.
CREATE OR REPLACE FUNCTION fencewatch.position_fault(seen jsonb) RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN seen ->> 'at' IS NULL THEN 'position_missing'
                WHEN (seen ->> 'timeline')::bigint <> fencewatch.timeline()
                     OR (seen ->> 'lsn')::numeric > pg_current_wal_lsn() - '0/0' THEN 'position_lost' END
$$;

-- Return true if others added events to an item's history that a page at this position may not have shown. State and
-- fence do not reveal that: a `begin`, a late outcome and a lookup result change neither.
CREATE OR REPLACE FUNCTION fencewatch.has_unseen_events(of_item bytea, seen jsonb) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (
        SELECT FROM fencewatch.items() w
          JOIN fencewatch.work_event e ON e.item_id = w.item_id
         WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
           AND e.xid <> txid_current()
           AND (e.at > (seen ->> 'at')::timestamptz
                -- written earlier, but committed later
                OR NOT txid_visible_in_snapshot(e.xid, (seen ->> 'snapshot')::txid_snapshot)
                   -- a copy from another server may have a number that this one has not given out yet
                   AND txid_visible_in_snapshot(e.xid, txid_current_snapshot())))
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
        SELECT CASE WHEN b.stopped_at > (seen ->> 'at')::timestamptz THEN 'not_seen' END INTO press.because
          FROM fencewatch.batch b
         WHERE b.batch_id = press.batch
           FOR UPDATE;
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

GRANT EXECUTE ON FUNCTION fencewatch.page_clock, fencewatch.origin, fencewatch.rights_hash, fencewatch.position_fault
    TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.page_clock TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.position_fault, fencewatch.has_unseen_events, fencewatch.carry_out_as_seen
    TO fencewatch_actions;

-- Voids pending decisions when a row changes or the team's database is restored. Verdicts, checks, requests and batches
-- are bound to a fence, but here the fence is the team's, and may stay the same or go back while the row changes.

-- Void those verdicts, checks, requests and batch entries of an item that its new fence does not void already.
CREATE OR REPLACE FUNCTION fencewatch.void_for_row(item fencewatch.work_item) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.reconcile_run r
       SET ended_at = coalesce(r.ended_at, clock_timestamp()), ended_as = 'overtaken', verdict = NULL
     WHERE r.item_id = item.item_id AND r.fence >= item.fence AND coalesce(r.ended_as = 'answered', true);
    UPDATE fencewatch.payload_check c SET ended_at = coalesce(c.ended_at, clock_timestamp()), ended_as = 'overtaken'
     WHERE c.item_id = item.item_id AND c.fence >= item.fence AND coalesce(c.ended_as = 'checked', true);
    UPDATE fencewatch.second_person_request q
       SET ended_at = clock_timestamp(), ended_xid = pg_current_xact_id(), ended_as = 'overtaken'
     WHERE q.item_id = item.item_id AND q.ended_at IS NULL;
    UPDATE fencewatch.batch_item i SET result = 'changed', because = item.state, acted_at = clock_timestamp()
     WHERE i.item_id = item.item_id
       AND (SELECT b.stage <> 'ended' FROM fencewatch.batch b WHERE b.batch_id = i.batch_id)
       AND i.result IN ('waiting', 'asking')
       AND i.state = item.state
       AND coalesce(i.asked_fence, i.fence) >= item.fence;
END $$;

-- Void every decision that has not been carried out, and let every settle time start again.
CREATE OR REPLACE FUNCTION fencewatch.void_mirror() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on AS $$
    SELECT fencewatch.void_for_row(w)
      FROM fencewatch.work_item w
     WHERE w.state NOT IN ('succeeded', 'gone')
       AND w.item_id IN (SELECT r.item_id FROM fencewatch.reconcile_run r
                          UNION ALL
                         SELECT c.item_id FROM fencewatch.payload_check c
                          UNION ALL
                         SELECT q.item_id FROM fencewatch.second_person_request q WHERE q.ended_at IS NULL
                          UNION ALL
                         SELECT i.item_id FROM fencewatch.batch_item i WHERE i.result IN ('waiting', 'asking'))
$$;

-- Suspend all actions, because the team's table may have lost changes. A claim that was lost may still be running.
CREATE OR REPLACE FUNCTION fencewatch.suspend_mirror(because text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.attachment a SET restored_at = clock_timestamp() WHERE NOT a.is_temporary;
    IF FOUND AND fencewatch.suspension() IS DISTINCT FROM 'table_restored' THEN
        PERFORM set_config('fencewatch.reason', because, true);
        PERFORM fencewatch.suspend('table_restored');
        PERFORM set_config('fencewatch.reason', '', true);
        PERFORM fencewatch.void_mirror();
    END IF;
END $$;

-- End the suspension of suspend_mirror, and return whether there was one. The setting fencewatch.reason is for the
-- audit log.
CREATE OR REPLACE FUNCTION fencewatch.resume_mirror() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.epoch e SET suspended_at = NULL, suspended_because = NULL
     WHERE e.number = (SELECT max(number) FROM fencewatch.epoch) AND e.suspended_because = 'table_restored';
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    UPDATE fencewatch.attachment a SET resumed_at = clock_timestamp();
    UPDATE fencewatch.mirrored_row m SET moves = m.moves + 1 WHERE m.is_open;
    PERFORM fencewatch.void_mirror();   -- also what was committing when the suspension began
    PERFORM fencewatch.enter('resume', 'applied', of_subject => '{"because": "table_restored"}',
                             why => nullif(current_setting('fencewatch.reason', true), ''));
    RETURN true;
END $$;

-- Compare the team's server with the one that was read last, and suspend actions if it is another server or its
-- transaction ids have gone back. Parts of the identity that a hosting service does not reveal are not compared.
CREATE OR REPLACE FUNCTION fencewatch.take_server(identity jsonb, their_next_xid bigint, read_at timestamptz)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
    a fencewatch.attachment;
    other text;
BEGIN
    SELECT * INTO STRICT a FROM fencewatch.attachment FOR NO KEY UPDATE;
    other := (SELECT string_agg(k, ', ' ORDER BY k) FROM jsonb_object_keys(identity) k
               WHERE identity -> k <> a.server -> k);
    IF other IS NOT NULL THEN
        PERFORM fencewatch.suspend_mirror('the table is not where it was: another ' || other);
    ELSIF a.server_at < read_at AND their_next_xid < a.next_xid THEN
        PERFORM fencewatch.suspend_mirror('the transaction ids of the server went back');
    END IF;
    UPDATE fencewatch.attachment t
       SET server = t.server || identity, next_xid = their_next_xid, server_at = clock_timestamp()
     WHERE t.server_at < read_at;
    UPDATE fencewatch.attachment t
       SET first_read_at = coalesce(t.first_read_at, read_at), first_xid = their_next_xid
     WHERE t.first_xid IS NULL OR other IS NOT NULL;   -- a dump gives each row a new xmin
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.take_server TO fencewatch_keeper;

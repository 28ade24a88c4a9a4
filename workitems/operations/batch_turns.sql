-- The batch runner for keepers from before schema 31. On a mirror, they change one item in a transaction: a turn.

-- Run one step of one batch in one transaction. `acted` and `pause` are as in follow_batch.
CREATE OR REPLACE FUNCTION fencewatch.run_batch(
    software text, OUT acted int, OUT pause float8)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_batch uuid;
    digests bytea[];
BEGIN
    SELECT f.batch_id, f.acted, f.pause INTO of_batch, acted, pause FROM fencewatch.follow_batch() f;
    SELECT c.digests INTO digests
      FROM fencewatch.choose_group(of_batch, CASE WHEN fencewatch.is_attached() THEN 1 END) c;
    IF digests IS NOT NULL THEN
        SELECT run_batch.acted + g.acted, g.pause INTO acted, pause
          FROM fencewatch.run_group(software, of_batch, digests) g;
    END IF;
END $$;

-- The item that run_batch will probably change in this transaction, or null. The keeper locks its row first.
CREATE OR REPLACE FUNCTION fencewatch.next_batch_item() RETURNS bytea
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT c.digests[1] FROM fencewatch.choose_group((fencewatch.due_batches())[1], 1) c
             WHERE c.writes AND fencewatch.suspension() IS NULL);
END $$;

CREATE OR REPLACE FUNCTION fencewatch.is_past_first(b fencewatch.batch) RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN b.stage = 'running' AND b.ended_well + b.ended_badly >= b.first_items;

-- The items that a due batch on a mirror may process now, once its first items have ended. The keeper passes each to
-- run_turn. A batch that awaits answers gets none, because the write that follows an answer must not be delayed.
CREATE OR REPLACE FUNCTION fencewatch.next_turns() RETURNS TABLE (batch_id uuid, place int, op_digest bytea)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    due uuid[] := fencewatch.due_batches();
    b fencewatch.batch;
BEGIN
    SELECT * INTO b FROM fencewatch.batch q WHERE q.batch_id = due[1] AND fencewatch.is_past_first(q);
    IF FOUND AND NOT EXISTS (SELECT FROM fencewatch.batch_item i
                              WHERE i.batch_id = b.batch_id AND i.result = 'asking') THEN
        RETURN QUERY SELECT i.batch_id, i.place, i.op_digest FROM fencewatch.batch_item i
                      WHERE i.batch_id = b.batch_id AND i.result = 'waiting' AND i.place > b.at_place
                      ORDER BY i.place
                      LIMIT fencewatch.room_for_items(b);
    END IF;
END $$;

-- Process one item of a batch. Returns 1, or 0 if the item is locked or already processed, or null if the batch may not
-- go on. Two calls can overlap, because each locks the batch only at its end. Their writes to the attached table come
-- after that lock, and so run one after the other.
CREATE OR REPLACE FUNCTION fencewatch.run_turn(software text, of_batch uuid, of_place int) RETURNS int
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    b fencewatch.batch;
    i fencewatch.batch_item;
    acted int;
BEGIN
    SELECT * INTO b
      FROM fencewatch.batch q
     WHERE q.batch_id = of_batch AND fencewatch.is_past_first(q)
       AND EXISTS (SELECT FROM fencewatch.attachment a WHERE a.read_only = '')
       FOR KEY SHARE SKIP LOCKED;   -- this lock keeps out another keeper's run_batch
    IF NOT FOUND OR fencewatch.rights_expired() OR fencewatch.suspension() IS NOT NULL THEN
        RETURN NULL;
    END IF;
    SELECT * INTO i FROM fencewatch.batch_item n
     WHERE n.batch_id = of_batch AND n.place = of_place FOR UPDATE SKIP LOCKED;
    IF i.result IS DISTINCT FROM 'waiting' THEN
        RETURN 0;
    END IF;
    PERFORM set_config('fencewatch.software_version', software, true);
    PERFORM fencewatch.stand_in(b.made_by);
    PERFORM fencewatch.stand_in_signed_in();
    IF fencewatch.stop_reason(b) IS NULL THEN
        acted := fencewatch.process_item(b, i)::int;
        UPDATE fencewatch.batch q
           SET at_place = greatest(q.at_place, of_place), due_at = fencewatch.due_after(q, 1, clock_timestamp())
         WHERE q.batch_id = of_batch AND q.stage = 'running' AND q.resumed_at IS NOT DISTINCT FROM b.resumed_at
        RETURNING * INTO STRICT b;
    END IF;
    PERFORM set_config('fencewatch.context', '', true);
    RETURN acted;
EXCEPTION WHEN no_data_found THEN   -- the batch was paused or cancelled meanwhile, so the turn is rolled back
    RETURN NULL;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.run_batch, fencewatch.next_batch_item, fencewatch.next_turns, fencewatch.run_turn
    TO fencewatch_keeper;

-- The keeper's batch runner (maintenance/batch_task.py). A step of a due batch takes two transactions. In the first,
-- follow_batch records what has become of earlier items. In the second, choose_group names the next items, the keeper
-- locks their rows if the table is attached, and run_group processes them (batch_items.sql). If the keeper crashes, the
-- next step repeats what was lost. Each action goes through fencewatch.act as the batch's user, with that user's
-- current permissions.
--
-- A batch's rows are new, so the planner's statistics say nothing about them. Each statement must therefore reach its
-- rows by one index, whatever it expects.

-- The batches that have a step to do, in a random order, so that the others have their turn if one fails each time. The
-- order holds for the transaction, which may repeat its step (mirror/writing/writes.py).
CREATE OR REPLACE FUNCTION fencewatch.due_batches() RETURNS uuid[]
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN ARRAY(
        SELECT q.batch_id
          FROM fencewatch.batch q
         WHERE q.due_at <= (SELECT clock_timestamp())
           AND NOT EXISTS (SELECT FROM fencewatch.intent i WHERE i.change -> 'entry' ->> 'batch' = q.batch_id::text)
         ORDER BY sha256(uuid_send(q.batch_id) || timestamptz_send(transaction_timestamp())));
END $$;

-- The seconds until a batch is next due: negative if one is due now, null if there is none.
CREATE OR REPLACE FUNCTION fencewatch.batch_pause() RETURNS float8
LANGUAGE sql VOLATILE
RETURN (SELECT extract(epoch FROM min(q.due_at) - clock_timestamp()) FROM fencewatch.batch q
         WHERE q.due_at IS NOT NULL);

-- Begin a step of a due batch. `batch_id` is set if choose_group and run_group must finish the step. `acted` is the
-- number of items processed, or null if no batch could be taken.
CREATE OR REPLACE FUNCTION fencewatch.follow_batch(OUT batch_id uuid, OUT acted int, OUT pause float8)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    due uuid[] := fencewatch.due_batches();
    b fencewatch.batch;
BEGIN
    IF fencewatch.rights_expired() OR fencewatch.suspension() IS NOT NULL THEN   -- batches go on by themselves
        RETURN;
    END IF;
    SELECT * INTO b
      FROM fencewatch.batch q
     WHERE q.batch_id = ANY (due) AND q.due_at <= (SELECT clock_timestamp())
     ORDER BY array_position(due, q.batch_id)
     LIMIT 1
       FOR UPDATE SKIP LOCKED;
    IF FOUND THEN
        PERFORM fencewatch.stand_in(b.made_by);
        IF b.stage = 'preview' THEN
            acted := fencewatch.examine_batch(b.batch_id, 500);
        ELSIF b.stage = 'asked' THEN   -- nobody has agreed in time
            UPDATE fencewatch.batch q
               SET stage = 'ended', ended_as = 'expired', ended_at = clock_timestamp(), due_at = NULL,
                   holds_until = NULL
             WHERE q.batch_id = b.batch_id;
        ELSE
            PERFORM fencewatch.follow_outcomes(b);
            acted := fencewatch.collect_answers(b);
            batch_id := b.batch_id;
        END IF;
        PERFORM set_config('fencewatch.context', '', true);
    END IF;
    pause := fencewatch.batch_pause();
END $$;

-- Reserve a batch for this transaction, and return the digests of its next group. Null if another keeper has it. The
-- batch's row stays unlocked, so that a user can pause it while the keeper waits for an attached table.
CREATE OR REPLACE FUNCTION fencewatch.choose_group(of_batch uuid, most int, OUT digests bytea[], OUT writes boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    b fencewatch.batch;
BEGIN
    SELECT * INTO b FROM fencewatch.batch q WHERE q.batch_id = of_batch AND q.due_at <= (SELECT clock_timestamp());
    IF FOUND AND pg_try_advisory_xact_lock(hashtext('fencewatch.batch'), hashtext(b.batch_id::text)) THEN
        digests := ARRAY(SELECT i.op_digest FROM fencewatch.next_group(b) i LIMIT most);
        writes := b.verb <> 'check';
    END IF;
END $$;

-- The items that a batch may process now: first those whose answer has come, because that must not grow old, and then
-- the waiting ones. There are at most 50, as each takes a subtransaction, and PostgreSQL caches 64. While an attached
-- table is read-only there are none, or the batch would refuse one item after the other.
CREATE OR REPLACE FUNCTION fencewatch.next_group(b fencewatch.batch) RETURNS SETOF fencewatch.batch_item
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    answered int;
    room int;
BEGIN
    IF b.stage <> 'running' OR EXISTS (SELECT FROM fencewatch.attachment a WHERE a.read_only <> '') THEN
        RETURN;
    END IF;
    RETURN QUERY SELECT * FROM fencewatch.batch_item i
                  WHERE i.batch_id = b.batch_id AND i.result = 'asking'
                    AND fencewatch.result_of_answer(b, i, fencewatch.answer_about(i)) = 'waiting'
                  ORDER BY i.place
                  LIMIT least(50, b.per_second);
    GET DIAGNOSTICS answered = ROW_COUNT;
    room := greatest(0, least(fencewatch.room_for_items(b), b.per_second - answered));
    RETURN QUERY SELECT * FROM fencewatch.batch_item i
                  WHERE i.batch_id = b.batch_id AND i.result = 'waiting' AND i.place > b.at_place
                  ORDER BY i.place
                  LIMIT room;
END $$;

-- Finish a step: process those of the chosen items that are still in the batch's next group, for at most about
-- `seconds`. `acted` is their number, or null if the batch could not be taken.
CREATE OR REPLACE FUNCTION fencewatch.run_group(
    software text, of_batch uuid, digests bytea[], seconds float8 DEFAULT NULL, OUT acted int, OUT pause float8)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    began timestamptz := clock_timestamp();
    b fencewatch.batch;
BEGIN
    IF fencewatch.rights_expired() OR fencewatch.suspension() IS NOT NULL THEN
        RETURN;
    END IF;
    SELECT * INTO b
      FROM fencewatch.batch q
     WHERE q.batch_id = of_batch AND q.stage NOT IN ('preview', 'asked') AND q.due_at <= (SELECT clock_timestamp())
       FOR UPDATE SKIP LOCKED;
    IF FOUND THEN
        PERFORM set_config('fencewatch.software_version', software, true);
        PERFORM fencewatch.stand_in(b.made_by);
        PERFORM fencewatch.stand_in_signed_in();
        acted := CASE WHEN fencewatch.stop_reason(b) IS NOT NULL THEN 0
                      ELSE fencewatch.process_group(b, digests, began + make_interval(secs => seconds)) END;
        PERFORM fencewatch.end_or_go_on(b.batch_id, acted, began, had_group => digests <> '{}');
        PERFORM set_config('fencewatch.context', '', true);
    END IF;
    pause := fencewatch.batch_pause();
END $$;

-- The loop of run_group. It ends early with a running item's cancellation, which may have waited for its worker.
CREATE OR REPLACE FUNCTION fencewatch.process_group(b fencewatch.batch, digests bytea[], ends_at timestamptz)
RETURNS int
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    i fencewatch.batch_item;
    acted int := 0;
    -- After the last item, the locked ones are tried again.
    reached int := CASE WHEN fencewatch.next_waiting(b) IS NULL THEN 0 ELSE b.at_place END;
BEGIN
    FOR i IN SELECT * FROM fencewatch.next_group(b) g WHERE g.op_digest = ANY (digests) LOOP
        acted := acted + fencewatch.process_item(b, i)::int;
        IF i.result = 'waiting' THEN
            reached := i.place;
        ELSE   -- its last lookup may have been a bad outcome
            EXIT WHEN (SELECT fencewatch.stop_reason(q) IS NOT NULL FROM fencewatch.batch q
                        WHERE q.batch_id = b.batch_id);
        END IF;
        EXIT WHEN fencewatch.interrupts(b.verb, i.state) OR clock_timestamp() > ends_at;
    END LOOP;
    UPDATE fencewatch.batch q SET at_place = reached WHERE q.batch_id = b.batch_id AND q.at_place <> reached;
    RETURN acted;
END $$;

-- When a batch is due again after a group of `items` that started at `began`. The group's own time counts towards the
-- pace, but a longer delay earns no credit.
CREATE OR REPLACE FUNCTION fencewatch.due_after(b fencewatch.batch, items int, began timestamptz) RETURNS timestamptz
LANGUAGE sql STABLE
RETURN greatest(b.due_at, began - interval '100 ms') + interval '1 second' * items / b.per_second;

-- Impersonate a user in this transaction: set a signed context for the user's current tenants. Only the owner's
-- functions can call this.
CREATE OR REPLACE FUNCTION fencewatch.stand_in(person bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT set_config('fencewatch.context',
                      c.body || '|' || encode(fencewatch.keyed_digest(k.inner_pad, k.outer_pad,
                                                                      convert_to(c.body, 'UTF8')), 'hex'), true)
      FROM (SELECT '1|' || person || '|'
                   || CASE WHEN bool_or(m.tenant_digest IS NULL) THEN 'all|'
                           ELSE 'some|' || coalesce(string_agg(DISTINCT encode(m.tenant_digest, 'hex'), ','), '') END
                   || '|' || floor(extract(epoch FROM clock_timestamp()) + 60)::bigint || '|' || pg_backend_pid()
                   AS body
              FROM fencewatch.membership m
             WHERE m.user_id = person AND m.role <> 'administrator' AND fencewatch.in_force(m.ends_at)) c
     CROSS JOIN (SELECT q.inner_pad, q.outer_pad FROM fencewatch.context_key q
                  WHERE q.retired_at IS NULL
                  ORDER BY q.version DESC
                  LIMIT 1) k
$$;

-- The next waiting item, or null after the last one.
CREATE OR REPLACE FUNCTION fencewatch.next_waiting(b fencewatch.batch) RETURNS bytea
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT i.op_digest FROM fencewatch.batch_item i
     WHERE i.batch_id = b.batch_id AND i.result = 'waiting' AND i.place > b.at_place
     ORDER BY i.place
     LIMIT 1
$$;

-- The number of reconciles or checks that a batch may have open. Each expires if no process takes it within two
-- minutes. The answer of a last lookup must not wait for its write, so there are only few of those.
CREATE OR REPLACE FUNCTION fencewatch.questions_at_once(b fencewatch.batch) RETURNS int
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN fencewatch.needs_last_lookup(coalesce(b.given ->> 'then', b.verb), fencewatch.next_waiting(b))
                THEN least(8, b.per_second) ELSE 50 END
$$;

-- The number of waiting items that may be processed now. At first only a few canary items run, until their outcomes are
-- known.
CREATE OR REPLACE FUNCTION fencewatch.room_for_items(b fencewatch.batch) RETURNS int
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT least(b.per_second,
                 fencewatch.questions_at_once(b) - (SELECT count(*) FROM fencewatch.batch_item i
                                                     WHERE i.batch_id = b.batch_id AND i.result = 'asking'),
                 CASE WHEN b.ended_well + b.ended_badly < b.first_items
                      THEN b.first_items - b.ended_well - b.ended_badly
                           - (SELECT count(*) FROM (SELECT FROM fencewatch.batch_item i
                                                     WHERE i.batch_id = b.batch_id
                                                       AND i.result IN ('asking', 'running')
                                                     LIMIT b.first_items) n) END)::int
$$;

-- The reason to stop a batch (too many bad outcomes, a revoked token, or its user lost permission), or null.
CREATE OR REPLACE FUNCTION fencewatch.stop_reason(b fencewatch.batch) RETURNS text
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN NOT fencewatch.may_somewhere(b.verb) THEN 'not_permitted'
                WHEN fencewatch.batch_is_revoked(b) THEN 'token_revoked'
                WHEN b.ended_well + b.ended_badly >= b.first_items
                     AND b.ended_badly * 100 > b.stops_at * (b.ended_well + b.ended_badly) THEN 'failures' END
$$;

-- Record the outcomes of the items that the batch requeued, and return how many ended. A canary item that has not ended
-- within five minutes (counted again after a resume) is a failure. If its job type has limits, the time for which it
-- waits for them does not count. Later items do not fail by waiting. An item that was run now has failed as soon as
-- it waits for another retry.
CREATE OR REPLACE FUNCTION fencewatch.follow_outcomes(b fencewatch.batch) RETURNS int
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH looked AS MATERIALIZED (
        SELECT i.ctid AS tid, i.place,
               coalesce(CASE WHEN b.verb = 'run_now' AND w.state = 'queued'
                             THEN (SELECT 'retrying' FROM fencewatch.work_item n
                                    WHERE n.ctid = w.place AND n.available_at > (SELECT clock_timestamp())) END,
                        w.state, (SELECT t.state FROM fencewatch.tombstone t WHERE t.op_digest = i.op_digest),
                        'gone') AS state,
               greatest(i.acted_at, b.resumed_at,
                        CASE WHEN w.state IN ('queued', 'claimed') AND b.ended_well + b.ended_badly < b.first_items
                             THEN fencewatch.admitted_after(w.place, i.acted_at) END)
                   < (SELECT clock_timestamp()) - interval '5 minutes' AS is_late
          FROM (SELECT n.ctid, n.* FROM fencewatch.batch_item n
                 WHERE n.batch_id = b.batch_id AND n.result = 'running' AND n.place > b.looked_at
                 ORDER BY n.place
                 LIMIT 200) i
          LEFT JOIN LATERAL (SELECT n.state, n.place FROM fencewatch.key_of(i.op_digest) k
                               JOIN fencewatch.items() n USING (tenant_id, operation_id)
                              LIMIT 1) w ON true),
    ended AS (
        UPDATE fencewatch.batch_item i
           SET result = CASE WHEN l.state = 'succeeded'
                                  OR l.state IN ('queued', 'claimed') AND b.ended_well + b.ended_badly >= b.first_items
                                  -- Some queues delete what succeeds.
                                  OR l.state = 'gone' AND (SELECT m.row_state IN ('queued', 'claimed')
                                                             FROM fencewatch.mirrored_row m WHERE m.item_id = i.item_id)
                             THEN 'done' ELSE 'failed' END,
               because = l.state
          FROM looked l
         WHERE i.ctid = l.tid
           AND (l.state NOT IN ('queued', 'claimed') OR l.is_late)
        RETURNING i.result),
    counted AS (
        UPDATE fencewatch.batch q
           SET looked_at = coalesce((SELECT max(l.place) FROM looked l HAVING count(*) = 200), 0),
               ended_well = q.ended_well + (SELECT count(*) FROM ended e WHERE e.result = 'done'),
               ended_badly = q.ended_badly + (SELECT count(*) FROM ended e WHERE e.result = 'failed')
         WHERE q.batch_id = b.batch_id)
    SELECT count(*)::int FROM ended
$$;

-- After each step, end the batch if it is done, stop it if too many items failed, or schedule its next step. A group of
-- locked or changed items does not delay the items behind it.
CREATE OR REPLACE FUNCTION fencewatch.end_or_go_on(of_batch uuid, acted int, began timestamptz, had_group boolean)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH now_is AS MATERIALIZED (
        SELECT b.batch_id, b.stage,
               EXISTS (SELECT FROM fencewatch.batch_item i
                        WHERE i.batch_id = b.batch_id AND i.result = 'waiting' AND i.place > b.at_place)
               OR EXISTS (SELECT FROM fencewatch.batch_item i
                           WHERE i.batch_id = b.batch_id AND i.result = 'waiting') AS waits,
               EXISTS (SELECT FROM fencewatch.batch_item i
                        WHERE i.batch_id = b.batch_id AND i.result IN ('asking', 'running')) AS is_under_way,
               fencewatch.stop_reason(b) AS trouble
          FROM fencewatch.batch b
         WHERE b.batch_id = of_batch),
    decided AS (
        SELECT n.*, CASE WHEN n.stage = 'ending' AND NOT n.is_under_way THEN 'ended'
                         WHEN n.stage = 'running' AND NOT n.is_under_way AND NOT n.waits THEN 'ended'
                         WHEN n.stage = 'running' AND n.waits AND n.trouble IS NOT NULL THEN 'stopped'
                         ELSE n.stage END AS next_stage
          FROM now_is n)
    UPDATE fencewatch.batch b
       SET stage = d.next_stage,
           ended_at = CASE d.next_stage WHEN 'ended' THEN clock_timestamp() END,
           ended_as = CASE d.next_stage WHEN 'ended' THEN coalesce(b.ended_as, 'finished') ELSE b.ended_as END,
           stopped_at = CASE WHEN d.next_stage = 'stopped' THEN coalesce(b.stopped_at, clock_timestamp()) END,
           stopped_for = CASE WHEN d.next_stage = 'stopped' THEN coalesce(b.stopped_for, d.trouble) END,
           holds_until = CASE d.next_stage WHEN 'running' THEN clock_timestamp() + interval '1 hour'
                                           WHEN 'paused' THEN b.holds_until END,
           due_at = CASE WHEN d.next_stage = 'running' OR d.next_stage <> 'ended' AND d.is_under_way
                         THEN CASE WHEN acted > 0 OR had_group AND fencewatch.next_waiting(b) IS NOT NULL
                                   THEN fencewatch.due_after(b, acted, began)
                                   ELSE clock_timestamp() + interval '500 milliseconds' END END
      FROM decided d
     WHERE b.batch_id = d.batch_id
$$;

GRANT EXECUTE ON FUNCTION fencewatch.follow_batch, fencewatch.choose_group, fencewatch.run_group TO fencewatch_keeper;

-- The keeper's batch runner. Each call of run_batch does one small step of a due batch in one transaction, so if the
-- keeper crashes, the next call repeats the step. Each action goes through fencewatch.act as the batch's user, with
-- that user's current permissions.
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

-- Run one step of one batch. `acted` is the number of items processed. `pause` is the seconds until a batch is next
-- due: negative if one is due now, null if there is none.
CREATE OR REPLACE FUNCTION fencewatch.run_batch(
    software text, OUT acted int, OUT pause float8)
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
        PERFORM set_config('fencewatch.software_version', software, true);
        PERFORM fencewatch.stand_in(b.made_by);
        PERFORM fencewatch.stand_in_signed_in();
        IF b.stage = 'preview' THEN
            acted := fencewatch.examine_batch(b.batch_id, 500);
        ELSIF b.stage = 'asked' THEN   -- nobody has agreed in time
            UPDATE fencewatch.batch q
               SET stage = 'ended', ended_as = 'expired', ended_at = clock_timestamp(), due_at = NULL,
                   holds_until = NULL
             WHERE q.batch_id = b.batch_id;
        ELSE
            PERFORM fencewatch.follow_outcomes(b);
            acted := 0;
            -- While an attached table is read-only, a running batch waits. It would refuse one item after the other.
            IF b.stage <> 'running' OR NOT EXISTS (SELECT FROM fencewatch.attachment a WHERE a.read_only <> '') THEN
                acted := fencewatch.follow_questions(b);
                acted := acted + fencewatch.take_turns(b);
            END IF;
            PERFORM fencewatch.end_or_go_on(b.batch_id, acted);
        END IF;
        PERFORM set_config('fencewatch.context', '', true);
    END IF;
    pause := (SELECT extract(epoch FROM min(q.due_at) - clock_timestamp()) FROM fencewatch.batch q
               WHERE q.due_at IS NOT NULL);
END $$;

-- When a batch is due after so many turns. Their own time counts towards the pace, but a longer delay earns no credit.
CREATE OR REPLACE FUNCTION fencewatch.due_after(b fencewatch.batch, turns int) RETURNS timestamptz
LANGUAGE sql VOLATILE
RETURN greatest(b.due_at, clock_timestamp() - interval '100 ms') + interval '1 second' * turns / b.per_second;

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

-- Process the next items and return their number. At first only a few canary items run, until their outcomes are known.
-- Locked items are retried later. At most 25 per call: each leaves two subtransactions, and PostgreSQL caches 64.
-- In a mirror, a step ends with its first change. It also ends with a running item's cancellation, which may wait.
CREATE OR REPLACE FUNCTION fencewatch.take_turns(b fencewatch.batch) RETURNS int
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    i fencewatch.batch_item;
    room int := (SELECT fencewatch.room_for_turns(q) FROM fencewatch.batch q
                  WHERE q.batch_id = b.batch_id AND fencewatch.batch_trouble(q) IS NULL);
    turns int := 0;
BEGIN
    IF b.stage <> 'running' OR coalesce(room, 0) <= 0 OR fencewatch.unsent_item() IS NOT NULL THEN
        RETURN 0;
    END IF;
    FOR i IN SELECT * FROM fencewatch.batch_item n
              WHERE n.batch_id = b.batch_id AND n.result = 'waiting' AND n.place > b.at_place
              ORDER BY n.place
              LIMIT room LOOP
        turns := turns + fencewatch.take_turn(b, i)::int;
        EXIT WHEN fencewatch.unsent_item() IS NOT NULL OR fencewatch.interrupts(b.verb, i.state);
    END LOOP;
    -- After the last one, locked items have their turn again.
    UPDATE fencewatch.batch q SET at_place = coalesce(i.place, 0) WHERE q.batch_id = b.batch_id;
    RETURN turns;
END $$;

-- The item whose turn is next, or null after the last one.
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
    SELECT CASE WHEN fencewatch.needs_last_lookup(b.verb, fencewatch.next_waiting(b))
                THEN least(8, b.per_second) ELSE 50 END
$$;

-- The number of items that may be processed now.
CREATE OR REPLACE FUNCTION fencewatch.room_for_turns(b fencewatch.batch) RETURNS int
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT least(25, b.per_second,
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
CREATE OR REPLACE FUNCTION fencewatch.batch_trouble(b fencewatch.batch) RETURNS text
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN NOT fencewatch.may_somewhere(b.verb) THEN 'not_permitted'
                WHEN fencewatch.batch_is_revoked(b) THEN 'token_revoked'
                WHEN b.ended_well + b.ended_badly >= b.first_items
                     AND b.ended_badly * 100 > b.stops_at * (b.ended_well + b.ended_badly) THEN 'failures' END
$$;

-- Process one item: perform the action against the snapshotted state and fence, or first start the reconcile or check
-- that it needs, unless one is already running. Returns false if the item is locked.
CREATE OR REPLACE FUNCTION fencewatch.take_turn(b fencewatch.batch, i fencewatch.batch_item) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    missing text;
    next_verb text;
    answer record;
    has_asked_last boolean := (i.result, i.because) IS NOT DISTINCT FROM ('asking', 'lookup_runs');
BEGIN
    PERFORM FROM fencewatch.work_item w
      WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(i.op_digest)) FOR UPDATE SKIP LOCKED;
    IF NOT FOUND AND i.tries < 20 AND NOT fencewatch.interrupts(b.verb, i.state)
       AND EXISTS (SELECT FROM fencewatch.work_item w
                    WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(i.op_digest))) THEN
        UPDATE fencewatch.batch_item n SET tries = n.tries + 1 WHERE n.batch_id = i.batch_id AND n.place = i.place;
        RETURN false;
    END IF;
    IF b.agreed_by IS NOT NULL THEN   -- so that the agreement counts for this item, in this transaction
        UPDATE fencewatch.batch_item n
           SET acting_xid = pg_current_xact_id()
         WHERE n.batch_id = i.batch_id AND n.place = i.place;
    END IF;
    missing := coalesce(fencewatch.refusal(b.verb, i.op_digest), fencewatch.missing_last_check(b.verb, i));
    next_verb := coalesce(CASE WHEN NOT has_asked_last THEN fencewatch.question_before(missing) END, b.verb);
    IF missing IN ('reconcile_runs', 'check_runs') AND fencewatch.stands_as(i.op_digest, i.state, i.fence) THEN
        -- The answer is for the batch from now on, so the schedule does not put the item back in the queue.
        UPDATE fencewatch.reconcile_run r
           SET started_by = b.made_by
         WHERE r.item_id = i.item_id AND r.fence = i.fence AND r.ended_at IS NULL AND r.started_by IS NULL;
        UPDATE fencewatch.batch_item n
           SET result = 'asking', asked_fence = n.fence, acted_at = clock_timestamp()
         WHERE n.batch_id = i.batch_id AND n.place = i.place;
        RETURN true;
    END IF;
    PERFORM set_config('fencewatch.lookup', coalesce(max(r.run_id)::text, ''), true)
       FROM fencewatch.reconcile_run r
      WHERE has_asked_last AND r.item_id = i.item_id AND r.purpose = 'last';
    SELECT * INTO answer
      FROM fencewatch.act(of_verb => next_verb, of_item => i.op_digest, seen_state => i.state,
                          seen_fence => coalesce(i.asked_fence, i.fence), of_subject => NULL,
                          given => b.given || i.given, body => NULL, why => b.why,
                          proof => CASE WHEN i.given ? 'by_absence' THEN 'This verdict rests on absence. ' ELSE '' END
                                   || b.proof,
                          of_token => gen_random_uuid(), of_batch => b.batch_id);
    IF answer.because = 'lookup_runs' THEN
        PERFORM fencewatch.keep_result(i, 'asking', answer.because, answer.fence_now);
        RETURN true;
    END IF;
    PERFORM fencewatch.keep_result(
        i,
        CASE answer.outcome
            WHEN 'applied' THEN CASE WHEN next_verb IN ('reconcile', 'check') THEN 'asking'
                                     WHEN answer.state_now = 'queued' THEN 'running'
                                     ELSE 'done' END
            WHEN 'busy' THEN CASE WHEN answer.because IN ('lookup_unclear', 'lookup_unanswered', 'not_settled',
                                                          'lookup_found_record')
                                  THEN 'failed'
                                  WHEN i.tries >= 20 THEN 'refused'
                                  WHEN has_asked_last THEN 'waiting'   -- its next turn asks anew
                                  ELSE i.result END
            ELSE answer.outcome END,
        CASE WHEN answer.outcome = 'applied' AND next_verb IN ('reconcile', 'check') THEN NULL
             WHEN answer.outcome IN ('applied', 'changed') THEN answer.state_now
             ELSE answer.because END,
        CASE WHEN answer.outcome = 'applied' AND next_verb IN ('reconcile', 'check') THEN answer.fence_now END);
    RETURN answer.outcome <> 'busy';
END $$;

-- Record an item's result, and update the batch's counts of good and bad outcomes.
CREATE OR REPLACE FUNCTION fencewatch.keep_result(
    i fencewatch.batch_item, new_result text, code text, new_fence bigint DEFAULT NULL)
RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    UPDATE fencewatch.batch_item n
       SET result = new_result,
           because = code,
           asked_fence = coalesce(new_fence, n.asked_fence),
           acted_at = clock_timestamp(),
           tries = n.tries + 1
     WHERE n.batch_id = i.batch_id AND n.place = i.place;
    UPDATE fencewatch.batch b
       SET ended_well = b.ended_well + (new_result = 'done')::int,
           ended_badly = b.ended_badly + (new_result = 'failed')::int
     WHERE b.batch_id = i.batch_id AND new_result IN ('done', 'failed')
$$;

-- Continue with the items whose reconcile or check has finished, and return their number. An approved happened verdict
-- is not recorded if the target system has since said that it did not happen.
CREATE OR REPLACE FUNCTION fencewatch.follow_questions(b fencewatch.batch) RETURNS int
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    i fencewatch.batch_item;
    answer text;
    turns int := 0;
BEGIN
    FOR i IN SELECT * FROM fencewatch.batch_item n
              WHERE n.batch_id = b.batch_id AND n.result = 'asking'
              ORDER BY n.place LOOP
        EXIT WHEN turns >= least(25, b.per_second) OR fencewatch.unsent_item() IS NOT NULL;
        answer := fencewatch.answer_about(i);
        CONTINUE WHEN answer IS NULL;
        turns := turns + 1;
        IF answer = 'happened' OR b.verb IN ('reconcile', 'check') AND answer IN ('did_not_happen', 'checked') THEN
            PERFORM fencewatch.keep_result(i, 'done', answer);
        ELSIF answer = 'overtaken' THEN
            PERFORM fencewatch.keep_result(i, 'changed', NULL);
        ELSIF b.verb IN ('reconcile', 'check')
              OR b.verb <> 'verdict' AND answer IN ('cannot_tell', 'no_answer')
                 AND i.because IS DISTINCT FROM 'lookup_runs' THEN   -- the action judges its last lookup itself
            PERFORM fencewatch.keep_result(i, 'failed', answer);
        ELSIF b.verb = 'verdict' AND answer = 'did_not_happen' AND (b.given || i.given) ->> 'verdict' <> answer THEN
            PERFORM fencewatch.keep_result(i, 'refused', 'answered_no');
        ELSIF (SELECT q.stage <> 'running' OR fencewatch.batch_trouble(q) IS NOT NULL
                 FROM fencewatch.batch q WHERE q.batch_id = b.batch_id) THEN   -- its turn comes if a person resumes
            PERFORM fencewatch.keep_result(i, 'waiting', answer);
        ELSE
            PERFORM fencewatch.take_turn(b, i);
        END IF;
    END LOOP;
    RETURN turns;
END $$;

-- The result of an item's reconcile or check: a verdict, `checked`, `overtaken` (the item has changed since) or
-- `no_answer` (no process delivered one). Null while it is running.
CREATE OR REPLACE FUNCTION fencewatch.answer_about(i fencewatch.batch_item) RETURNS text
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN a.ended_as IS NULL AND a.expires_at > clock_timestamp() THEN NULL
                WHEN a.ended_as = 'overtaken' THEN 'overtaken'
                ELSE coalesce(a.verdict, 'no_answer') END
      FROM (SELECT r.ended_as, r.expires_at, r.verdict, r.started_at FROM fencewatch.reconcile_run r
             WHERE r.item_id = i.item_id AND r.fence = i.asked_fence
            UNION ALL
            SELECT c.ended_as, c.expires_at, CASE c.ended_as WHEN 'checked' THEN 'checked' END, c.started_at
              FROM fencewatch.payload_check c
             WHERE c.item_id = i.item_id AND c.fence = i.asked_fence
            UNION ALL   -- retention has removed it
            SELECT 'expired', NULL, NULL, '-infinity') a
     ORDER BY a.started_at DESC
     LIMIT 1
$$;

-- Record the outcomes of the items that the batch requeued, and return how many ended. A canary item that has not ended
-- within five minutes (counted again after a resume) is a failure. If its job type has limits, the time for which it
-- waits for them does not count. Later items do not fail by waiting.
CREATE OR REPLACE FUNCTION fencewatch.follow_outcomes(b fencewatch.batch) RETURNS int
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH looked AS MATERIALIZED (
        SELECT i.ctid AS tid, i.place, coalesce(w.state, (SELECT t.state FROM fencewatch.tombstone t
                                                        WHERE t.op_digest = i.op_digest), 'gone') AS state,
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

-- After each step, end the batch if it is done, stop it if too many items failed, or schedule its next step.
CREATE OR REPLACE FUNCTION fencewatch.end_or_go_on(of_batch uuid, acted int) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH now_is AS MATERIALIZED (
        SELECT b.batch_id, b.stage,
               EXISTS (SELECT FROM fencewatch.batch_item i
                        WHERE i.batch_id = b.batch_id AND i.result = 'waiting' AND i.place > b.at_place)
               OR EXISTS (SELECT FROM fencewatch.batch_item i
                           WHERE i.batch_id = b.batch_id AND i.result = 'waiting') AS waits,
               EXISTS (SELECT FROM fencewatch.batch_item i
                        WHERE i.batch_id = b.batch_id AND i.result IN ('asking', 'running')) AS is_under_way,
               fencewatch.batch_trouble(b) AS trouble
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
                         THEN CASE WHEN acted > 0 THEN fencewatch.due_after(b, acted)
                                   ELSE clock_timestamp() + interval '500 milliseconds' END END
      FROM decided d
     WHERE b.batch_id = d.batch_id
$$;

GRANT EXECUTE ON FUNCTION fencewatch.run_batch TO fencewatch_keeper;

-- What a batch does with one of its items. batch_runner.sql decides when.

-- Lock an item without waiting. Return false if another transaction has it, or has its row in an attached table.
CREATE OR REPLACE FUNCTION fencewatch.lock_for_batch(i fencewatch.batch_item) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF nullif(current_setting('fencewatch.obstacles', true), '')::jsonb ->> i.item_id::text = 'locked' THEN
        RETURN false;
    END IF;
    PERFORM FROM fencewatch.work_item w
      WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(i.op_digest)) FOR UPDATE SKIP LOCKED;
    IF FOUND THEN
        RETURN true;
    END IF;
    RETURN NOT EXISTS (SELECT FROM fencewatch.work_item w
                        WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(i.op_digest)));
END $$;

-- True if a batch of approvals has a verdict, and its user gave that after the item's settle time.
CREATE OR REPLACE FUNCTION fencewatch.has_verdict_for(b fencewatch.batch, i fencewatch.batch_item) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT b.given ? 'verdict' AND fencewatch.settles_at(w, coalesce(t.settle_seconds, 60)) <= b.started_at
      FROM fencewatch.work_item w
      LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(i.op_digest))
$$;

-- Process one item: perform the action against the snapshotted state and fence, or first the reconcile, check or
-- verdict that it needs, unless one is already running. Returns false if the item is locked, and must be tried again.
CREATE OR REPLACE FUNCTION fencewatch.process_item(b fencewatch.batch, i fencewatch.batch_item) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_verb text := fencewatch.verb_for(b, i);
    missing text;
    next_verb text;
    lookup bigint;
    answer record;
    has_asked_last boolean := (i.result, i.because) IS NOT DISTINCT FROM ('asking', 'lookup_runs');
BEGIN
    IF i.tries < 20 AND NOT fencewatch.interrupts(of_verb, i.state) AND NOT fencewatch.lock_for_batch(i) THEN
        UPDATE fencewatch.batch_item n SET result = 'waiting', tries = n.tries + 1
         WHERE n.batch_id = i.batch_id AND n.place = i.place;
        RETURN false;
    END IF;
    IF b.agreed_by IS NOT NULL THEN   -- so that the agreement counts for this item, in this transaction
        UPDATE fencewatch.batch_item n
           SET acting_xid = pg_current_xact_id()
         WHERE n.batch_id = i.batch_id AND n.place = i.place;
    END IF;
    -- The action checks its own conditions. They matter here only if a reconcile or a check could meet them.
    IF of_verb IN ('approve', 'check') OR EXISTS (
           SELECT FROM fencewatch.item_now(i.op_digest) w JOIN fencewatch.job_type t ON t.name = w.job_type
            WHERE t.reconciles) THEN
        missing := coalesce(fencewatch.refusal(of_verb, i.op_digest), fencewatch.missing_last_check(of_verb, i));
    END IF;
    IF missing = 'verdict_needed' AND NOT fencewatch.has_verdict_for(b, i) THEN
        missing := NULL;   -- the approval is refused
    END IF;
    next_verb := coalesce(CASE WHEN NOT has_asked_last THEN fencewatch.question_before(missing) END, of_verb);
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
    IF has_asked_last THEN
        lookup := (SELECT max(r.run_id) FROM fencewatch.reconcile_run r
                    WHERE r.item_id = i.item_id AND r.purpose = 'last');
    END IF;
    PERFORM set_config('fencewatch.lookup', coalesce(lookup::text, ''), true);
    SELECT * INTO answer
      FROM fencewatch.act(of_verb => next_verb, of_item => i.op_digest, seen_state => i.state,
                          seen_fence => coalesce(i.asked_fence, i.fence), of_subject => NULL,
                          given => b.given || i.given, body => NULL, why => b.why,
                          proof => CASE WHEN i.given ? 'by_absence' THEN 'This verdict rests on absence. ' ELSE '' END
                                   || b.proof,
                          of_token => NULL, of_batch => b.batch_id);
    IF answer.because = 'lookup_runs' THEN
        PERFORM fencewatch.keep_result(i, 'asking', answer.because, answer.fence_now);
        RETURN true;
    ELSIF answer.outcome = 'applied' THEN
        PERFORM fencewatch.keep_applied(i, next_verb, answer.state_now, answer.fence_now);
        RETURN true;
    END IF;
    PERFORM fencewatch.keep_result(
        i,
        CASE WHEN answer.outcome <> 'busy' THEN answer.outcome
             WHEN answer.because IN ('lookup_unclear', 'lookup_unanswered', 'not_settled', 'lookup_found_record')
             THEN 'failed'
             WHEN i.tries >= 20 THEN 'refused'
             WHEN has_asked_last THEN 'waiting'   -- its next try asks anew
             ELSE i.result END,
        CASE answer.outcome WHEN 'changed' THEN answer.state_now ELSE answer.because END);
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

-- The result that the answer to its reconcile or check gives an item: `waiting` if the batch's action comes next, and
-- null without an answer. An approved happened verdict is not recorded if the target system has since said the
-- opposite.
CREATE OR REPLACE FUNCTION fencewatch.result_of_answer(b fencewatch.batch, i fencewatch.batch_item, answer text)
RETURNS text
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_verb text := fencewatch.verb_for(b, i);
BEGIN
    RETURN CASE WHEN answer IS NULL THEN NULL
                WHEN answer = 'happened'
                     OR of_verb IN ('reconcile', 'check') AND answer IN ('did_not_happen', 'checked') THEN 'done'
                WHEN answer = 'overtaken' THEN 'changed'
                WHEN of_verb IN ('reconcile', 'check')
                     OR of_verb <> 'verdict' AND answer IN ('cannot_tell', 'no_answer')
                        AND i.because IS DISTINCT FROM 'lookup_runs'   -- the action judges its last lookup itself
                THEN 'failed'
                WHEN of_verb = 'verdict' AND answer = 'did_not_happen' AND (b.given || i.given) ->> 'verdict' <> answer
                THEN 'refused'
                ELSE 'waiting' END;
END $$;

-- Record the results of the items whose reconcile or check has finished, and return their number. Items that go on to
-- the batch's action are left to the next group, unless the batch has to wait for a person.
CREATE OR REPLACE FUNCTION fencewatch.collect_answers(b fencewatch.batch) RETURNS int
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    i fencewatch.batch_item;
    answer text;
    new_result text;
    collected int := 0;
BEGIN
    FOR i IN SELECT * FROM fencewatch.batch_item n
              WHERE n.batch_id = b.batch_id AND n.result = 'asking'
              ORDER BY n.place LOOP
        answer := fencewatch.answer_about(i);
        new_result := fencewatch.result_of_answer(b, i, answer);
        CONTINUE WHEN new_result IS NULL;
        IF new_result = 'waiting' THEN
            CONTINUE WHEN (SELECT q.stage = 'running' AND fencewatch.stop_reason(q) IS NULL
                             FROM fencewatch.batch q WHERE q.batch_id = b.batch_id);
        END IF;
        PERFORM fencewatch.keep_result(
            i, new_result, CASE new_result WHEN 'changed' THEN NULL WHEN 'refused' THEN 'answered_no' ELSE answer END);
        collected := collected + 1;
    END LOOP;
    RETURN collected;
END $$;

-- The result of an item's reconcile or check: a verdict, `checked`, `overtaken` (the item has changed since) or
-- `no_answer` (no process delivered one). Null while it is running. It is `follow_up` if the item has asked nothing,
-- and only waits for that action.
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
            UNION ALL   -- there is none, or retention has removed it
            SELECT 'expired', NULL, CASE WHEN i.is_at_follow_up THEN 'follow_up' END, '-infinity') a
     ORDER BY a.started_at DESC
     LIMIT 1
$$;

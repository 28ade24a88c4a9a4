-- Batches apply one action to many items. A user selects the items, previews the forecast for each, gives a reason and
-- starts the batch. A keeper then runs it (batch_runner.sql) through fencewatch.act.

-- Create an empty batch. Returns null if the user has the permission in no tenant, or the action cannot be batched.
-- Only a user's newest five unstarted batches are kept. `of_proof` and `with_two` are for batches from a provider's
-- report, which carry evidence and need two-person approval. If `chosen` has the idempotency token `once`, the result
-- is also null if the user has made a batch with it in the last 30 days; a concurrent call waits for the first.
CREATE OR REPLACE FUNCTION fencewatch.open_batch(
    of_verb text, chosen jsonb, of_proof text DEFAULT '', with_two boolean DEFAULT false)
RETURNS uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    person bigint := fencewatch.context_user();
    made uuid;
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.verbs() v WHERE v.verb = of_verb AND v.for_many)
       OR NOT coalesce(fencewatch.may_somewhere(of_verb), false) THEN
        RETURN NULL;
    END IF;
    IF chosen ? 'once' THEN
        PERFORM pg_advisory_xact_lock(hashtextextended('fencewatch.open_batch', person));
        IF EXISTS (SELECT FROM fencewatch.batch b
                    WHERE b.made_at > (SELECT clock_timestamp() - interval '30 days')
                      AND b.made_by = person AND b.chosen_by -> 'once' = chosen -> 'once') THEN
            RETURN NULL;
        END IF;
    END IF;
    DELETE FROM fencewatch.batch b
     WHERE b.batch_id = ANY (ARRAY(SELECT o.batch_id FROM fencewatch.batch o
                                    WHERE o.made_by = person AND o.stage = 'preview'
                                    ORDER BY o.made_at DESC
                                   OFFSET 4));
    INSERT INTO fencewatch.batch (verb, chosen_by, proof, takes_two, made_by, holds_until)
    VALUES (of_verb, chosen, of_proof, with_two, person, clock_timestamp() + interval '10 minutes')
    RETURNING batch_id INTO made;
    RETURN made;
END $$;

-- Add items, with their current state and fence, to an unstarted batch, and return how many were added. `givens` has
-- per-item inputs. Items that the user cannot see, or that are already in the batch, are skipped.
CREATE OR REPLACE FUNCTION fencewatch.add_to_batch(of_batch uuid, digests bytea[], givens jsonb[] DEFAULT NULL)
RETURNS int
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    last_place int;
    added int;
    added_hash bytea;
    added_tenants bytea[];
BEGIN
    PERFORM FROM fencewatch.batch b
      WHERE b.batch_id = of_batch AND b.made_by = fencewatch.context_user() AND b.stage = 'preview' FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    SELECT coalesce(max(i.place), 0) INTO last_place FROM fencewatch.batch_item i WHERE i.batch_id = of_batch;
    WITH added AS (
        INSERT INTO fencewatch.batch_item (
            batch_id, place, item_id, op_digest, tenant_digest, job_type, state, fence, given)
        SELECT of_batch, last_place + d.n, w.item_id, w.op_digest, w.tenant_digest, w.job_type, w.state, w.fence,
               coalesce(givens[d.n], '{}')
          FROM unnest(digests) WITH ORDINALITY d (digest, n)
         -- After a flood the statistics are out of date. Each LIMIT makes the planner find one row by its key.
         CROSS JOIN LATERAL (SELECT * FROM fencewatch.item_key y WHERE y.op_digest = d.digest LIMIT 1) k
         CROSS JOIN LATERAL (SELECT * FROM fencewatch.items() n
                              WHERE n.tenant_id = k.tenant_id AND n.operation_id = k.operation_id
                              LIMIT 1) w
         WHERE (SELECT fencewatch.context_sees_all())
            OR k.tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[])
        ON CONFLICT DO NOTHING
        RETURNING *)
    SELECT count(*), array_agg(DISTINCT a.tenant_digest),
           sha256(string_agg(a.op_digest || int8send(a.fence) || convert_to(a.state || a.given::text, 'UTF8'), ''::bytea
                             ORDER BY a.place))
      INTO added, added_tenants, added_hash
      FROM added a;
    IF added > 0 THEN
        UPDATE fencewatch.batch b
           SET items = b.items + added,
               items_hash = sha256(b.items_hash || added_hash),
               tenants = ARRAY(SELECT DISTINCT t FROM unnest(b.tenants || added_tenants) t ORDER BY t),
               due_at = clock_timestamp()   -- a keeper examines what the page does not
         WHERE b.batch_id = of_batch;
    END IF;
    RETURN added;
END $$;

-- Forecast the batch's action for one item: `acts`, `asks` (a reconcile or payload check comes first) or a refusal
-- code.
CREATE OR REPLACE FUNCTION fencewatch.forecast(of_verb text, i fencewatch.batch_item) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    because text := coalesce(fencewatch.not_theirs(of_verb, i.tenant_digest, i.job_type),
                             fencewatch.standing_refusal(of_verb, i.op_digest));
    question text := fencewatch.question_before(because);
BEGIN
    IF because IS NULL OR question IS NULL THEN
        RETURN coalesce(because, CASE WHEN fencewatch.needs_last_lookup(of_verb, i.op_digest) THEN 'asks' END, 'acts');
    END IF;
    because := coalesce(fencewatch.not_theirs_in(i.state, question, i.tenant_digest, i.job_type),
                        fencewatch.standing_refusal(question, i.op_digest));
    RETURN CASE WHEN because IS NULL OR because IN ('reconcile_runs', 'check_runs') THEN 'asks' ELSE because END;
END $$;

-- The action (reconcile, check or verdict) that can resolve this refusal, or null.
CREATE OR REPLACE FUNCTION fencewatch.question_before(because text) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN because IN ('no_fresh_answer', 'ask_first', 'reconcile_runs') THEN 'reconcile'
                WHEN because IN ('no_fresh_check', 'check_runs') THEN 'check'
                WHEN because = 'verdict_needed' THEN 'verdict' END
$$;

-- Forecast up to `most` items of a batch, as its user, and return their number. It stops after a second, so that a busy
-- server only leaves more to the next call. It also collects the batch's notes (queries/common/cautions.sql). With the
-- last item, a batch of harmless jobs gets the highest pace.
CREATE OR REPLACE FUNCTION fencewatch.examine_batch(of_batch uuid, most int) RETURNS int
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET enable_bitmapscan = off SET jit = off AS $$
DECLARE
    ends_at timestamptz := clock_timestamp() + interval '1 second';
    looked int := 0;
    needs_two boolean;
    of_verb text;
    question text;
    expected text;
    found_notes text[];
    is_examined boolean;
    i fencewatch.batch_item;
    w fencewatch.work_item;
BEGIN
    SELECT b.verb, CASE b.verb WHEN 'approve' THEN 'check' ELSE 'reconcile' END, b.takes_two, coalesce(b.notes, '{}')
      INTO of_verb, question, needs_two, found_notes
      FROM fencewatch.batch b
     WHERE b.batch_id = of_batch AND b.stage = 'preview' AND b.made_by = fencewatch.context_user()
       FOR UPDATE;
    IF NOT FOUND THEN
        RETURN 0;
    END IF;
    FOR i IN SELECT * FROM fencewatch.batch_item n
              WHERE n.batch_id = of_batch AND n.forecast IS NULL
              ORDER BY n.place
              LIMIT most LOOP
        expected := fencewatch.forecast(of_verb, i);
        UPDATE fencewatch.batch_item n
           SET forecast = expected,
               result = CASE WHEN expected IN ('acts', 'asks') THEN 'waiting' ELSE 'refused' END,
               because = CASE WHEN expected NOT IN ('acts', 'asks') THEN expected END
         WHERE n.batch_id = of_batch AND n.place = i.place;
        IF expected IN ('acts', 'asks') THEN
            SELECT * INTO w FROM fencewatch.work_item n
             WHERE (n.tenant_id, n.operation_id) = (SELECT * FROM fencewatch.key_of(i.op_digest));
            needs_two := needs_two OR (fencewatch.takes_two(of_verb, w)
                                       OR expected = 'asks' AND fencewatch.takes_two(question, w)) IS TRUE;
            found_notes := fencewatch.with_notes_about(w, of_verb, found_notes);
        END IF;
        looked := looked + 1;
        EXIT WHEN clock_timestamp() > ends_at;
    END LOOP;
    is_examined := NOT EXISTS (SELECT FROM fencewatch.batch_item n WHERE n.batch_id = of_batch AND n.forecast IS NULL);
    UPDATE fencewatch.batch b
       SET takes_two = needs_two,
           notes = found_notes,
           per_second = CASE WHEN is_examined AND fencewatch.is_harmless_batch(of_batch) THEN 10000
                             ELSE b.per_second END,
           due_at = CASE WHEN NOT is_examined THEN clock_timestamp() END
     WHERE b.batch_id = of_batch;
    RETURN looked;
END $$;

-- True if a second run is harmless for every job type of the items on which a batch will act.
CREATE OR REPLACE FUNCTION fencewatch.is_harmless_batch(of_batch uuid) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT bool_and((t.target = 'E' OR fencewatch.rule_of(t) = 'harmless') IS TRUE) IS TRUE
      FROM (SELECT DISTINCT i.job_type FROM fencewatch.batch_item i
             WHERE i.batch_id = of_batch AND i.forecast IN ('acts', 'asks')) i
      LEFT JOIN fencewatch.job_type t ON t.name = i.job_type
$$;

-- Fill in the subject of an action on a batch. Row-level security shows a batch only to users who see all its tenants.
CREATE OR REPLACE FUNCTION fencewatch.with_batch(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    b fencewatch.batch;
BEGIN
    SELECT * INTO b FROM fencewatch.batch q WHERE q.batch_id = (press.given ->> 'batch')::uuid;
    IF b.batch_id IS NULL OR press.verb = 'start_batch' AND b.made_by <> press.person THEN
        press.because := 'no_such_batch';
        RETURN;
    END IF;
    press.batch := b.batch_id;
    press.subject := b.verb;
    press.state_now := b.stage;
    press.proof := coalesce(nullif(b.proof, ''), press.proof);
    press.tenant := CASE WHEN cardinality(b.tenants) = 1 THEN b.tenants[1] END;
    press.other := CASE WHEN press.verb = 'agree_to_batch' THEN b.made_by END;
    press.details := jsonb_strip_nulls(jsonb_build_object(
        'for', b.verb, 'items', b.items, 'hash', encode(b.items_hash, 'hex'), 'then', b.given -> 'then'));
END $$;

-- The code that bars a user from deciding about a whole batch, or null. Its creator may always stop it. Items of erased
-- tenants are ignored.
CREATE OR REPLACE FUNCTION fencewatch.batch_not_theirs(of_verb text, of_batch uuid, person bigint) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT min(coalesce(fencewatch.not_theirs(b.verb, i.tenant_digest, i.job_type, person),
                        CASE WHEN b.given ? 'then'
                             THEN fencewatch.not_theirs(b.given ->> 'then', i.tenant_digest, i.job_type, person) END))
      FROM fencewatch.batch b
     CROSS JOIN LATERAL (SELECT DISTINCT n.tenant_digest, n.job_type
                           FROM fencewatch.batch_item n
                           JOIN fencewatch.tenant t USING (tenant_digest)
                          WHERE n.batch_id = b.batch_id AND coalesce(n.forecast, 'acts') IN ('acts', 'asks')) i
     WHERE b.batch_id = of_batch
       AND (b.made_by <> person OR of_verb NOT IN ('start_batch', 'pause_batch', 'cancel_batch'))
$$;

-- Start a batch, or request a second approver if any item needs one. Requires the hash of the items that the user saw.
CREATE OR REPLACE FUNCTION fencewatch.start_batch(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    first_ones int := (press.given ->> 'first')::int;
    speed int := (press.given ->> 'speed')::int;
    follow_up text := press.given ->> 'then';
    needs_two boolean := false;   -- for the follow-up
BEGIN
    press.because := fencewatch.start_fault(press);
    IF press.because IS NULL AND follow_up IS NOT NULL THEN
        SELECT f.because, f.takes_two INTO press.because, needs_two
          FROM fencewatch.follow_ups_of(press.batch) f
         WHERE f.verb = follow_up AND (press.subject <> 'verdict' OR press.given ->> 'verdict' = 'did_not_happen');
        press.because := CASE WHEN FOUND THEN press.because ELSE 'no_such_follow_up' END;
        press.details := press.details || jsonb_build_object('then', left(follow_up, 40));
    END IF;
    UPDATE fencewatch.batch b
       SET stage = CASE WHEN b.takes_two OR needs_two THEN 'asked' ELSE 'running' END,
           takes_two = b.takes_two OR needs_two,
           why = press.why,
           proof = coalesce(press.proof, ''),
           given = jsonb_strip_nulls(jsonb_build_object('verdict', press.given -> 'verdict',
                                                        'outcome_code', press.given -> 'outcome_code',
                                                        'then', follow_up)),
           first_items = least(greatest(coalesce(first_ones, b.first_items), 1), 1000),
           per_second = least(greatest(coalesce(speed, b.per_second), 1), 10000),
           started_at = clock_timestamp(),
           due_at = clock_timestamp() + make_interval(hours => CASE WHEN b.takes_two OR needs_two THEN 24 ELSE 0 END),
           holds_until = clock_timestamp()
                         + make_interval(hours => CASE WHEN b.takes_two OR needs_two THEN 24 ELSE 1 END)
     WHERE b.batch_id = press.batch
       AND b.made_by = press.person
       AND b.stage = 'preview'
       AND b.items_hash = decode(press.given ->> 'hash', 'hex')
       AND press.because IS NULL
    RETURNING 'applied', b.stage INTO press.outcome, press.state_now;
END $$;

-- The refusal code for an invalid request to start a batch, or null. SECURITY DEFINER, because
-- fencewatch_actions cannot read a batch's items.
CREATE OR REPLACE FUNCTION fencewatch.start_fault(press fencewatch.press) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN NOT EXISTS (SELECT FROM fencewatch.batch_item i
                                  WHERE i.batch_id = press.batch AND i.forecast IN ('acts', 'asks'))
                THEN 'nothing_to_do'
                WHEN EXISTS (SELECT FROM fencewatch.batch_item i WHERE i.batch_id = press.batch AND i.forecast IS NULL)
                THEN 'not_examined'
                WHEN press.subject = 'approve' AND press.given ->> 'verdict' IS DISTINCT FROM 'did_not_happen'
                     AND EXISTS (SELECT FROM fencewatch.batch b
                                  WHERE b.batch_id = press.batch
                                    AND (press.given ? 'verdict' OR 'verdict_needed' = ANY (b.notes)))
                THEN 'batch_needs_verdict'
                WHEN press.subject = 'verdict'
                     AND fencewatch.verdict_fault(press.given ->> 'verdict', press.given ->> 'outcome_code') IS NOT NULL
                     AND NOT EXISTS (SELECT FROM fencewatch.batch_item i
                                      WHERE i.batch_id = press.batch AND i.given ? 'verdict')
                THEN fencewatch.verdict_fault(press.given ->> 'verdict', press.given ->> 'outcome_code')
                -- An attached table has refused to take the first items' writes (mirror/writing/writes.py).
                ELSE (SELECT min(o.value)
                        FROM jsonb_each_text(nullif(current_setting('fencewatch.obstacles', true), '')::jsonb) o
                       WHERE o.value NOT IN ('locked', 'unreachable', 'changed_meanwhile')) END
$$;

-- The digests of a batch's items, for the check of its texts.
CREATE OR REPLACE FUNCTION fencewatch.items_of_batch(of_batch uuid) RETURNS bytea[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT array_agg(i.op_digest) FROM fencewatch.batch_item i WHERE i.batch_id = of_batch
$$;

-- True if a batch's user could still ask for it, and their account has not changed hands.
CREATE OR REPLACE FUNCTION fencewatch.still_may_start(b fencewatch.batch) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT ('void' = ANY (b.notes)) IS NOT TRUE
           AND fencewatch.batch_not_theirs('agree_to_batch', b.batch_id, b.made_by) IS NULL
           AND NOT fencewatch.may_have_changed_hands(b.made_by, b.made_at)
$$;

-- The refusal code for agreeing to a batch that would then do nothing, or null. SECURITY DEFINER, as start_fault.
CREATE OR REPLACE FUNCTION fencewatch.agreement_fault(of_batch uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
    SELECT CASE WHEN fencewatch.approval_is_revoked(b.batch_id) THEN 'token_revoked'
                WHEN NOT fencewatch.still_may_start(b) THEN 'requester_may_no_longer'
                WHEN b.stage = 'asked' AND NOT EXISTS (
                     SELECT FROM fencewatch.batch_item i
                      -- As in add_to_batch, each LIMIT makes the planner find one row by its key.
                      CROSS JOIN LATERAL (SELECT * FROM fencewatch.key_of(i.op_digest) LIMIT 1) k
                      CROSS JOIN LATERAL (SELECT n.state, n.fence FROM fencewatch.items() n
                                           WHERE n.tenant_id = k.tenant_id AND n.operation_id = k.operation_id
                                           LIMIT 1) w
                      WHERE i.batch_id = b.batch_id AND i.result = 'waiting'
                        AND (w.state, w.fence) = (i.state, i.fence))
                THEN 'all_changed' END
      FROM fencewatch.batch b
     WHERE b.batch_id = of_batch
$$;

-- Approve a batch as the second user, for exactly the items that this user saw.
CREATE OR REPLACE FUNCTION fencewatch.agree_to_batch(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press.because := coalesce(fencewatch.second_person_fault(press.other, press.person, 'own_request'),
                              fencewatch.agreement_fault(press.batch));
    UPDATE fencewatch.batch b
       SET stage = 'running',
           agreed_by = press.person,
           agreed_at = clock_timestamp(),
           due_at = clock_timestamp(),
           holds_until = clock_timestamp() + interval '1 hour'
     WHERE b.batch_id = press.batch
       AND b.stage = 'asked'
       AND b.due_at > clock_timestamp()
       AND b.items_hash = decode(press.given ->> 'hash', 'hex')
       AND press.because IS NULL
    RETURNING 'applied', b.stage INTO press.outcome, press.state_now;
END $$;

-- Stop processing items, but keep tracking those already begun. Scheduled reconciles of the rest resume after an hour.
CREATE OR REPLACE FUNCTION fencewatch.pause_batch(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.batch b
       SET stage = 'paused', due_at = clock_timestamp(), holds_until = clock_timestamp() + interval '1 hour'
     WHERE b.batch_id = press.batch AND b.stage = 'running'
    RETURNING 'applied', b.stage INTO press.outcome, press.state_now;
END $$;

-- Resume a batch that was paused or stopped automatically. It starts with canary items again.
CREATE OR REPLACE FUNCTION fencewatch.resume_batch(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF fencewatch.approval_is_revoked(press.batch) THEN
        press.because := 'token_revoked';
        RETURN;
    END IF;
    UPDATE fencewatch.batch b
       SET stage = 'running',
           stopped_at = NULL,
           stopped_for = NULL,
           ended_well = 0,
           ended_badly = 0,
           at_place = 0,
           resumed_at = clock_timestamp(),
           due_at = clock_timestamp(),
           holds_until = clock_timestamp() + interval '1 hour'
     WHERE b.batch_id = press.batch AND b.stage IN ('paused', 'stopped')
    RETURNING 'applied', b.stage INTO press.outcome, press.state_now;
END $$;

-- Cancel a batch. Items already begun are still tracked until they end.
CREATE OR REPLACE FUNCTION fencewatch.cancel_batch(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.batch b
       SET stage = 'ending', ended_as = 'cancelled', due_at = clock_timestamp(), holds_until = NULL
     WHERE b.batch_id = press.batch AND b.stage IN ('preview', 'asked', 'running', 'paused', 'stopped')
    RETURNING 'applied', b.stage INTO press.outcome, press.state_now;
END $$;

-- True if a batch will soon process this item at this fence. Scheduled reconciles skip it, as they would raise the
-- fence.
CREATE OR REPLACE FUNCTION fencewatch.batch_holds(of_item bigint, of_fence bigint) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.batch_item i
                     JOIN fencewatch.batch b USING (batch_id)
                    WHERE i.item_id = of_item
                      AND (i.fence = of_fence AND i.result = 'waiting'
                           OR i.is_at_follow_up AND i.asked_fence = of_fence AND i.result IN ('waiting', 'asking'))
                      AND b.holds_until > clock_timestamp())
$$;

-- The second approver of the batch that is performing this action on this item in this transaction. Null if there is
-- none, or that user has since lost permission.
CREATE OR REPLACE FUNCTION fencewatch.agreed_to_batch(of_verb text, of_item bytea) RETURNS bigint
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT b.agreed_by
      FROM fencewatch.batch_item i
     -- LIMIT keeps the planner from starting at the batch, and reading all its items
     CROSS JOIN LATERAL (SELECT q.verb, q.given, q.agreed_by FROM fencewatch.batch q
                          WHERE q.batch_id = i.batch_id LIMIT 1) b
     WHERE i.item_id = (SELECT w.item_id FROM fencewatch.work_item w
                         WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item)))
       AND i.acting_xid = pg_current_xact_id_if_assigned()
       AND b.agreed_by IS NOT NULL
       AND (of_verb IN (b.verb, b.given ->> 'then', 'reconcile', 'check')
            OR of_verb = 'verdict' AND b.given ? 'verdict')
       AND fencewatch.not_theirs_in(i.state, of_verb, i.tenant_digest, i.job_type, b.agreed_by) IS NULL
$$;

ALTER TABLE batch ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE batch_item ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON batch TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON batch_item TO fencewatch_owner USING (true) WITH CHECK (true);
-- An unstarted batch is visible only to its creator.
CREATE POLICY by_context ON batch TO fencewatch_web, fencewatch_actions
    USING (((SELECT fencewatch.context_sees_all()) OR tenants <@ (SELECT fencewatch.context_tenants())::bytea[])
           AND (started_at IS NOT NULL OR made_by = (SELECT fencewatch.context_user())));
CREATE POLICY by_context ON batch_item FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT, UPDATE ON batch TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.with_batch, fencewatch.batch_not_theirs, fencewatch.start_fault, fencewatch.items_of_batch,
    fencewatch.agreement_fault
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.open_batch, fencewatch.add_to_batch, fencewatch.examine_batch TO fencewatch_web;

-- A reconcile run asks the target system whether an unknown item's effect happened. A user or the schedule starts it,
-- which raises the item's fence. A reconciler claims the run, fences off earlier calls at the target, looks the effect
-- up and records a verdict, which counts only if the fence is unchanged. An item has at most one open run.
-- Runs with a `purpose` take the same way, but raise no fence: see last_lookup.sql and recounts.sql.

-- Start a reconcile run. It expires if no process takes it within two minutes, after which another can be started.
CREATE OR REPLACE FUNCTION fencewatch.reconcile(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.work_item w
       SET fence = w.fence + 1, closed = false
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state = 'unknown'
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND fencewatch.refusal('reconcile', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
    IF press.outcome = 'applied' THEN
        PERFORM fencewatch.open_run(press.item, press.person);
    END IF;
END $$;

-- The time and number (such as 3 of 8) of an unknown item's next automatic reconcile. The backoff doubles from the job
-- type's value up to an hour, for at most eight tries within a day. No row means that a user must decide: after a
-- verdict that leaves the decision to users, without a reconciler, where two-person approval applies, for a closed
-- item, or if the job reported failure while its call was in doubt. A file-declared job type restarts the count at each
-- change, and its second try waits for the settle time. Callers must skip items with an open approval request.
--
-- BEGIN ATOMIC without settings lets PostgreSQL inline this; the scheduler evaluates it for a day's unknown items.
CREATE OR REPLACE FUNCTION fencewatch.next_ask(w fencewatch.work_item, t fencewatch.job_type)
RETURNS TABLE (due_at timestamptz, number int, at_most int)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT due.at, before.asked + 1, rule.at_most
      FROM (VALUES (8)) rule (at_most)
     CROSS JOIN (SELECT (count(*) FILTER (WHERE r.started_by IS NULL))::int AS asked,
                        max(coalesce(r.ended_at, r.expires_at)) AS asked_last,
                        (array_agg(r.verdict ORDER BY r.run_id DESC))[1] AS verdict,
                        bool_or(r.by_person) AS by_person,
                        bool_or(r.evidence ? 'shared') AS has_shared_id
                   FROM fencewatch.reconcile_run r
                  WHERE r.item_id = w.item_id
                    AND r.started_at >= w.updated_at
                    AND (r.by_person OR t.declared_at IS NULL
                         OR r.started_at >= t.declared_at AND r.job_type = t.name)) before
     CROSS JOIN LATERAL (
         SELECT CASE WHEN t.declared_at IS NOT NULL THEN fencewatch.settles_at(w, t.settle_seconds) END AS at) settled
     CROSS JOIN LATERAL (
         SELECT greatest(coalesce(before.asked_last, w.updated_at)
                         + least(interval '1 hour',
                                 make_interval(secs => greatest(t.backoff_seconds, 1) * 2 ^ before.asked)),
                         CASE WHEN before.asked_last IS NOT NULL THEN settled.at END) AS at) due
     WHERE w.state = 'unknown'
       AND NOT w.closed
       AND NOT t.second_person ? 'reconcile'
       AND starts_with(w.outcome_code, 'contested:') IS NOT TRUE
       AND fencewatch.can_be_asked(w, t)
       AND before.asked < rule.at_most
       AND before.by_person IS NOT TRUE
       AND before.has_shared_id IS NOT TRUE   -- no later answer could prove anything (asked_by_shared_id)
       AND before.verdict IS DISTINCT FROM 'did_not_happen'
       AND greatest(due.at, clock_timestamp())
           < greatest(w.updated_at, t.declared_at, settled.at) + interval '24 hours';
END;

-- List the job types that have a reconciler, of these or of all (null), each with how far back the schedule searches.
-- The items of a file-declared type stay until a day after their settle time. That may run twice, because it restarts
-- with the first run after a failover. The restore of an attached table restarts it too, so the horizon stands still.
CREATE OR REPLACE FUNCTION fencewatch.reconcile_horizons(
    of_types text[], OUT names text[], OUT horizons timestamptz[], OUT earliest timestamptz)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    usual timestamptz := fencewatch.schedule_horizon();
BEGIN
    SELECT array_agg(t.name), array_agg(h.since), min(h.since) INTO names, horizons, earliest
      FROM fencewatch.job_type t
      LEFT JOIN fencewatch.attachment a ON t.declared_at IS NOT NULL
     CROSS JOIN LATERAL (SELECT CASE WHEN t.declared_at IS NULL THEN interval '0'
                                     ELSE 2 * make_interval(secs => t.settle_seconds) END) s (settling)
     CROSS JOIN LATERAL (SELECT CASE WHEN a.restored_at > usual - s.settling
                                     THEN least(usual, a.restored_at - interval '24 hours')
                                     ELSE usual END - s.settling) h (since)
     WHERE t.reconciles AND (of_types IS NULL OR t.name = ANY (of_types));
END $$;

-- next_ask for the dashboard, limited to items that the user may see. The time is null while a request or batch waits.
CREATE OR REPLACE FUNCTION fencewatch.next_asks(of_items bytea[])
RETURNS TABLE (item bytea, due_at timestamptz, number int, at_most int)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT w.op_digest, CASE WHEN NOT fencewatch.request_waits(w.item_id, w.fence) THEN n.due_at END, n.number,
           n.at_most
      FROM fencewatch.work_item w
      JOIN fencewatch.job_type t ON t.name = w.job_type
     CROSS JOIN LATERAL fencewatch.next_ask(w, t) n
     WHERE w.ctid = ANY ((SELECT fencewatch.places_of(of_items))::tid[])
$$;

-- Start up to max_runs runs that are due (fencewatch.next_ask). Skips locked rows, and job types that already have that
-- many waiting. The next backoff starts when a run ends. `of_types` lists the job types that the caller can reconcile;
-- other runs would only expire. A mirror starts one run at a time.
CREATE OR REPLACE FUNCTION fencewatch.schedule_reconciles(max_runs int, of_types text[] DEFAULT NULL) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    due bytea[];
    searched record := fencewatch.reconcile_horizons(of_types);
    -- waiting runs come first: a run that starts too early only expires
    full_types text[] := ARRAY(SELECT r.job_type FROM fencewatch.reconcile_run r
                                WHERE r.ended_at IS NULL
                                  AND r.owner IS NULL
                                  AND r.expires_at > (SELECT clock_timestamp())
                                GROUP BY r.job_type HAVING count(*) >= max_runs);
BEGIN
    PERFORM set_config('fencewatch.action', '{"verb": "reconcile", "why": "on schedule"}', true);
    WITH chosen AS MATERIALIZED (
        SELECT w.tenant_id, w.operation_id, w.fence
          FROM fencewatch.work_item w
          JOIN fencewatch.job_type t ON t.name = w.job_type AND t.reconciles
         CROSS JOIN LATERAL fencewatch.next_ask(w, t) n
         WHERE w.state = 'unknown'
           AND NOT w.closed
           AND w.updated_at > (SELECT searched.earliest)   -- for the index
           AND w.updated_at > searched.horizons[array_position(searched.names, w.job_type::text)]
           AND (SELECT fencewatch.suspension()) IS NULL
           AND w.job_type <> ALL (full_types)
           AND (of_types IS NULL OR w.job_type = ANY (of_types))
           AND CASE WHEN n.due_at <= (SELECT clock_timestamp())   -- in this order
                    THEN NOT fencewatch.request_waits(w.item_id, w.fence)
                         AND fencewatch.mirror_allows_schedule(w.item_id) END
         ORDER BY w.updated_at
         LIMIT CASE WHEN fencewatch.is_attached() THEN least(max_runs, 1) ELSE max_runs END
           FOR UPDATE OF w SKIP LOCKED),
    raised AS (
        UPDATE fencewatch.work_item w
           SET fence = w.fence + 1
          FROM chosen c
         WHERE w.tenant_id = c.tenant_id
           AND w.operation_id = c.operation_id
           AND w.fence = c.fence
           AND w.state = 'unknown'
           AND NOT fencewatch.request_waits(w.item_id, w.fence)   -- once more, now that nobody else can ask
        RETURNING w.op_digest)
    SELECT array_agg(r.op_digest) INTO due FROM raised r;
    PERFORM set_config('fencewatch.action', '', true);
    PERFORM fencewatch.open_run(d.digest, NULL) FROM unnest(due) AS d (digest);
    PERFORM fencewatch.schedule_recounts(of_types, full_types);
    RETURN coalesce(cardinality(due), 0);
END $$;

-- Claim the next queued run: user-started ones first, then in the order of of_types. Job types with more runs in
-- progress come later, so that one whose reconciler keeps crashing cannot starve the others. `seconds` is the time
-- allowed. Zero rows: no run is queued for these job types.
CREATE OR REPLACE FUNCTION fencewatch.take_reconcile_run(of_types text[], of_owner text)
RETURNS TABLE (run_id bigint, tenant_id text, operation_id text, job_type text, target text, fence bigint, attempts int,
               max_attempts int, payload_ref text, payload_hash bytea, op_digest bytea, first_effect_at timestamptz,
               window_from timestamptz, system text, effect_system text, traceparent text, seconds int,
               idempotency_key text, pending_seconds float8)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH in_hand AS MATERIALIZED (
        SELECT r.job_type, count(*) AS runs
          FROM fencewatch.reconcile_run r
         WHERE r.ended_at IS NULL
           AND r.owner IS NOT NULL
           AND r.expires_at > (SELECT clock_timestamp()) - interval '10 minutes'
         GROUP BY r.job_type),
    next_run AS MATERIALIZED (
        SELECT q.run_id
          FROM fencewatch.reconcile_run q
          JOIN fencewatch.work_item i ON i.tenant_id = q.tenant_id AND i.operation_id = q.operation_id
          LEFT JOIN in_hand h ON h.job_type = q.job_type
         WHERE q.ended_at IS NULL
           AND q.owner IS NULL
           AND (SELECT fencewatch.suspension()) IS NULL
           AND q.expires_at > (SELECT clock_timestamp())
           AND q.job_type = ANY (of_types)
           AND (i.state = 'unknown' OR q.purpose IS NOT NULL)
           AND i.fence = q.fence
           AND NOT (q.started_by IS NULL AND fencewatch.request_waits(q.item_id, q.fence))
         ORDER BY q.purpose IS DISTINCT FROM 'last',   -- an action waits for it
                  coalesce(h.runs, 0), q.started_by IS NULL, array_position(of_types, q.job_type), q.run_id
         LIMIT 1
           FOR UPDATE OF q SKIP LOCKED)
    UPDATE fencewatch.reconcile_run r
       SET owner = left(of_owner, 200),
           asked_at = clock_timestamp(),
           expires_at = clock_timestamp() + make_interval(secs => greatest(t.lease_seconds, 30))
      FROM next_run n, fencewatch.work_item w, fencewatch.job_type t
     WHERE r.run_id = n.run_id
       AND r.owner IS NULL
       AND w.tenant_id = r.tenant_id
       AND w.operation_id = r.operation_id
       AND w.fence = r.fence
       AND (w.state = 'unknown' OR r.purpose IS NOT NULL)
       AND t.name = r.job_type
    RETURNING r.run_id, w.tenant_id, fencewatch.outside_id(w.item_id, w.operation_id),
              w.job_type, t.target, w.fence, w.attempts, w.max_attempts,
              w.payload_ref, w.payload_hash, w.op_digest, w.first_effect_at,
              fencewatch.window_from(w, t.system, fencewatch.timeline()), t.system,
              fencewatch.acted_in(w, t, fencewatch.timeline()), w.traceparent, greatest(t.lease_seconds, 30),
              w.idempotency_key::text, date_part('epoch', clock_timestamp() - w.pending_since)
$$;

-- take_reconcile_run for reconcilers from before schema 3. They use the old key format and do not know pending items,
-- so '?' keeps them from reporting did_not_happen for such items.
CREATE OR REPLACE FUNCTION fencewatch.take_run(of_types text[], of_owner text)
RETURNS TABLE (run_id bigint, tenant_id text, operation_id text, job_type text, target text, fence bigint, attempts int,
               max_attempts int, payload_ref text, payload_hash bytea, op_digest bytea, first_effect_at timestamptz,
               window_from timestamptz, system text, effect_system text, traceparent text, seconds int)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT r.run_id, r.tenant_id, r.operation_id, r.job_type, r.target, r.fence, r.attempts, r.max_attempts,
           r.payload_ref, r.payload_hash, r.op_digest, r.first_effect_at, r.window_from, r.system,
           CASE WHEN r.pending_seconds IS NOT NULL THEN 'pending'   -- as in fencewatch.acted_at
                WHEN r.idempotency_key IS NULL THEN r.effect_system ELSE '?' END,
           r.traceparent, r.seconds
      FROM fencewatch.take_reconcile_run(of_types, of_owner) r
$$;

-- Record a reconciler's verdict, locking the item first as every action does. With happened, the item succeeds. With
-- did_not_happen and an outcome code (a permanent refusal), it fails. With a plain did_not_happen, a scheduled run
-- requeues it, as often as the job type allows and unless a user wanted to end it. Otherwise it stays unknown for a
-- user to decide. Returns null and leaves the item alone if it has changed or another run has it. An expired run's
-- verdict still counts, because no other run has used that fence.
CREATE OR REPLACE FUNCTION fencewatch.land_verdict(
    of_run bigint, of_owner text, of_verdict text, code text, proof jsonb)
RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '10s' AS $$
DECLARE
    run fencewatch.reconcile_run;
    item bytea;
    state_now text;
    not_wanted boolean;
    answer jsonb;
BEGIN
    IF coalesce(of_verdict NOT IN ('happened', 'did_not_happen', 'cannot_tell'), true)
       OR length(proof::text) > 8000
       OR coalesce(code !~ '^[A-Za-z0-9][A-Za-z0-9_.:-]{0,99}$', of_verdict = 'happened') THEN
        RAISE EXCEPTION 'a verdict is happened with its outcome code, did_not_happen or cannot_tell, %',
            'with at most 8,000 characters of evidence' USING ERRCODE = 'FW002';
    END IF;
    SELECT * INTO run FROM fencewatch.reconcile_run r WHERE r.run_id = of_run;
    IF of_verdict <> 'cannot_tell' AND fencewatch.asked_by_shared_id(run.item_id, proof) THEN
        proof := coalesce(proof, '{}') - '{proof,effects_found}'::text[] || jsonb_strip_nulls(jsonb_build_object(
            'but', 'another row has or had the same id, so the answer may be about that row',
            'shared', coalesce(proof ->> 'named_by', 'operation_id'),
            'open_records', CASE of_verdict WHEN 'happened' THEN coalesce(fencewatch.effects_found(proof), 1) END));
        of_verdict := 'cannot_tell';
    END IF;
    run.evidence := proof;
    PERFORM fencewatch.note_effects_found(run, of_verdict, code) WHERE run.owner = of_owner;
    IF run.purpose = 'recount' THEN
        RETURN fencewatch.land_recount(of_run, of_owner, of_verdict, proof);
    ELSIF of_verdict = 'did_not_happen' AND fencewatch.asked_too_early(run) THEN
        of_verdict := 'cannot_tell';
        proof := coalesce(proof, '{}') || '{"settle_time": "not over: a call may still arrive"}';
    ELSIF of_verdict = 'did_not_happen' AND run.purpose = 'last' AND fencewatch.has_news(run) THEN
        of_verdict := 'cannot_tell';
        proof := proof - 'proof' || '{"but": "a record has appeared that does not say whose it is"}';
    END IF;
    answer := coalesce(proof, '{}') || jsonb_build_object('verdict', of_verdict, 'run', of_run);
    SELECT w.op_digest, w.state, coalesce(w.outcome_code IN ('abandoned', 'rejected', 'superseded'), false)
      INTO item, state_now, not_wanted
      FROM fencewatch.work_item w
     WHERE w.tenant_id = run.tenant_id
       AND w.operation_id = run.operation_id
       AND w.fence = run.fence
       AND (w.state = 'unknown' OR w.state IN ('quarantined', 'queued') AND run.purpose = 'last')
       AND w.job_type = run.job_type
       AND fencewatch.mirror_refusal(w.item_id) IS NULL
       AND current_setting('fencewatch.obstacles', true) IS DISTINCT FROM 'null'   -- the row could not be read
       -- as in `finish`: a failover may have lost a later claim, which may have acted
       AND (of_verdict <> 'did_not_happen' OR code IS NULL
            OR NOT fencewatch.may_be_lost((w.fence >> 32) - w.timeline_shift, fencewatch.timeline()))
       FOR UPDATE;
    UPDATE fencewatch.reconcile_run r
       SET ended_at = clock_timestamp(),
           ended_as = CASE WHEN item IS NULL THEN 'overtaken' ELSE 'answered' END,
           verdict = CASE WHEN item IS NOT NULL THEN of_verdict END,
           outcome_code = CASE WHEN of_verdict <> 'cannot_tell' THEN code END,
           evidence = proof
     WHERE r.run_id = of_run AND r.owner = of_owner AND r.ended_at IS NULL
    RETURNING r.* INTO run;   -- a batch may have taken it over before the item was locked
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    PERFORM fencewatch.void_denials(run) WHERE run.purpose = 'last';
    IF item IS NULL THEN
        PERFORM fencewatch.note_late_answer(
            run.tenant_id, run.operation_id, run.fence, run.owner,
            CASE of_verdict WHEN 'happened' THEN 'succeeded' ELSE 'failed_terminal' END, run.outcome_code)
          WHERE run.outcome_code IS NOT NULL;
        RETURN NULL;
    END IF;
    IF run.outcome_code IS NOT NULL THEN
        PERFORM fencewatch.recount_when_settled(run);
        PERFORM set_config('fencewatch.action',
                           jsonb_build_object('verb', 'reconcile', 'detail', answer, 'subject', answer)::text, true);
        UPDATE fencewatch.work_item w
           SET state = CASE of_verdict WHEN 'happened' THEN 'succeeded' ELSE 'failed_terminal' END,
               fence = w.fence + 1,
               outcome_code = code
         WHERE w.tenant_id = run.tenant_id
           AND w.operation_id = run.operation_id
           AND w.fence = run.fence
           AND w.state IN ('unknown', 'quarantined', 'queued')
        RETURNING w.state INTO STRICT state_now;
        PERFORM set_config('fencewatch.action', '', true);
        RETURN state_now;
    END IF;
    PERFORM fencewatch.note_run(of_run, answer);
    IF of_verdict = 'did_not_happen'
       AND run.started_by IS NULL
       AND NOT not_wanted
       AND fencewatch.refusal('redrive', item) IS NULL
       AND NOT fencewatch.needs_last_lookup('redrive', item)
       AND (SELECT count(*) FROM fencewatch.reconcile_run r WHERE r.item_id = run.item_id AND r.redrove)
           < (SELECT t.auto_redrives FROM fencewatch.job_type t WHERE t.name = run.job_type)
       AND NOT fencewatch.request_waits(run.item_id, run.fence) THEN
        state_now := fencewatch.redrive_on_schedule(run);
    END IF;
    RETURN state_now;
END $$;

-- True if another row has or had the id by which a lookup has asked. That is the operation id, or the columns in the
-- answer's `named_by`, if an earlier lookup of this item found one of them `shared` (features/foreign/lookup.py).
CREATE OR REPLACE FUNCTION fencewatch.asked_by_shared_id(of_item bigint, proof jsonb) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.has_twin_row(of_item)
           OR EXISTS (SELECT FROM fencewatch.reconcile_run r
                       WHERE r.item_id = of_item
                         AND string_to_array(r.evidence ->> 'shared', ' and ')
                             && string_to_array(proof ->> 'named_by', ' and '))
$$;

-- True if a run looked up a foreign worker's item before its settle time was over. Such a lookup cannot fence off calls
-- in flight, so only the settle time protects against them.
CREATE OR REPLACE FUNCTION fencewatch.asked_too_early(run fencewatch.reconcile_run) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT run.asked_at < fencewatch.settles_at(w, t.settle_seconds)
      FROM fencewatch.work_item w
      JOIN fencewatch.job_type t ON t.name = w.job_type AND t.declared_at IS NOT NULL
     WHERE w.tenant_id = run.tenant_id AND w.operation_id = run.operation_id
$$;

-- Requeue an item after this run's verdict, and return its new state.
CREATE OR REPLACE FUNCTION fencewatch.redrive_on_schedule(run fencewatch.reconcile_run) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state_now text;
BEGIN
    PERFORM set_config('fencewatch.action', '{"verb": "redrive", "why": "on schedule, on a fresh answer"}', true);
    UPDATE fencewatch.work_item w
       SET state = 'queued',
           fence = w.fence + 1,
           outcome_code = NULL,
           max_attempts = greatest(w.max_attempts, w.attempts + 1),
           cleared_for_attempt = w.attempts + 1,
           available_at = clock_timestamp()
     WHERE w.tenant_id = run.tenant_id
       AND w.operation_id = run.operation_id
       AND w.fence = run.fence
       AND w.state = 'unknown'
    RETURNING w.state INTO STRICT state_now;
    PERFORM set_config('fencewatch.action', '', true);
    UPDATE fencewatch.reconcile_run r SET redrove = true WHERE r.run_id = run.run_id;
    RETURN state_now;
END $$;

-- Record a verdict that left the item unchanged in its history, with the evidence, and in the audit log. SECURITY
-- DEFINER, because no other role may write the history.
CREATE OR REPLACE FUNCTION fencewatch.note_run(of_run bigint, answer jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.work_event (
        item_id, tenant_digest, verb, state_before, state_after, fence, attempts, worker, outcome_code, detail,
        job_type, part)
    SELECT w.item_id, w.tenant_digest, 'reconcile', w.state, w.state, w.fence, w.attempts, r.owner, r.verdict, answer,
           w.job_type, fencewatch.open_part()
      FROM fencewatch.reconcile_run r
      JOIN fencewatch.work_item w ON w.tenant_id = r.tenant_id AND w.operation_id = r.operation_id
     WHERE r.run_id = of_run;
    SELECT fencewatch.enter('reconcile', 'applied', NULL, w.tenant_digest, w.op_digest,
                            w.state, w.state, w.fence, w.fence, answer)
      FROM fencewatch.reconcile_run r
      JOIN fencewatch.work_item w ON w.tenant_id = r.tenant_id AND w.operation_id = r.operation_id
     WHERE r.run_id = of_run
$$;

ALTER TABLE reconcile_run ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON reconcile_run TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY reconciling_all ON reconcile_run TO fencewatch_reconciling USING (true) WITH CHECK (true);
CREATE POLICY keeping_remove ON reconcile_run FOR DELETE TO fencewatch_keeping USING (true);
CREATE POLICY keeping_read ON reconcile_run FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY web_by_context ON reconcile_run FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY reconciling_read ON work_item FOR SELECT TO fencewatch_reconciling USING (true);
CREATE POLICY reconciling_decide ON work_item FOR UPDATE TO fencewatch_reconciling
    USING (state IN ('unknown', 'quarantined', 'queued'))
    WITH CHECK (state IN ('unknown', 'succeeded', 'failed_terminal', 'queued'));
CREATE POLICY reconciler_read ON payload FOR SELECT TO fencewatch_reconciler USING (true);
GRANT SELECT, INSERT, UPDATE ON reconcile_run TO fencewatch_reconciling;
GRANT SELECT, DELETE ON reconcile_run TO fencewatch_keeping;
GRANT SELECT ON work_item, job_type TO fencewatch_reconciling;
GRANT UPDATE (state, fence, outcome_code, max_attempts, available_at, cleared_for_attempt)
    ON work_item TO fencewatch_reconciling;
GRANT SELECT ON payload, job_type TO fencewatch_reconciler;
GRANT EXECUTE ON FUNCTION fencewatch.open_run TO fencewatch_actions, fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION
    fencewatch.note_run, fencewatch.redrive_on_schedule, fencewatch.refusal, fencewatch.verb_may, fencewatch.fence_base,
    fencewatch.held_types, fencewatch.timeline, fencewatch.nothing_lost, fencewatch.may_be_lost, fencewatch.window_from,
    fencewatch.can_be_asked, fencewatch.acted_in, fencewatch.next_ask, fencewatch.settles_at,
    fencewatch.asked_too_early, fencewatch.reconcile_horizons, fencewatch.asked_by_shared_id
    TO fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION fencewatch.next_asks TO fencewatch_web;
GRANT EXECUTE ON FUNCTION
    fencewatch.schedule_reconciles, fencewatch.take_run, fencewatch.take_reconcile_run, fencewatch.land_verdict
    TO fencewatch_reconciler;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_reconciling;
ALTER FUNCTION fencewatch.schedule_reconciles OWNER TO fencewatch_reconciling;
ALTER FUNCTION fencewatch.take_run OWNER TO fencewatch_reconciling;
ALTER FUNCTION fencewatch.take_reconcile_run OWNER TO fencewatch_reconciling;
ALTER FUNCTION fencewatch.land_verdict OWNER TO fencewatch_reconciling;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_reconciling;

-- The last lookup. Where only a lookup stands between a duplicate and an action that lets an item run, no stored answer
-- counts. The action takes two transactions, and nothing is locked between them:
--
-- 1. It passes all its checks, the second approver's included, queues a run, and answers `busy`, `lookup_runs`.
-- 2. Its caller waits for that run, and sends the action again with the run's id in the setting fencewatch.lookup.
--
-- The run leaves the fence alone, because no target here checks it. So the form, the request and the payload check
-- stay valid, and whatever does raise the fence voids them and the run alike.

-- True if the target may carry out a second call for this item: it has no protection, or does not know the key. A
-- pre-adoption row shows only its last change, so its key may be of any age.
CREATE OR REPLACE FUNCTION fencewatch.is_unprotected(w fencewatch.work_item, t fencewatch.job_type) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT (t.target IN ('D', 'F')
            OR t.drops_repeats IS FALSE
            OR t.declared_at IS NOT NULL
               AND (fencewatch.key_is_forgotten(w, t)
                    OR t.target = 'C' AND w.enqueued_at <= (SELECT flipped_at FROM fencewatch.adoption))) IS TRUE
$$;

-- True if this action needs a last lookup. Fencewatch's own workers ask by themselves after an approval, and before
-- a retry.
CREATE OR REPLACE FUNCTION fencewatch.needs_last_lookup(of_verb text, of_item bytea) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN of_verb IN ('redrive', 'run_elsewhere', 'approve', 'run_now') AND EXISTS (
        SELECT FROM fencewatch.work_item w
          JOIN fencewatch.job_type t ON t.name = w.job_type
         WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
           AND fencewatch.can_be_asked(w, t)
           AND (w.state = 'unknown'
                OR t.declared_at IS NOT NULL AND (w.state = 'quarantined' AND fencewatch.is_begun(w)
                                                  OR fencewatch.is_in_doubt(w, t)
                                                  OR w.state = 'queued' AND of_verb = 'run_now'))
           AND (fencewatch.is_unprotected(w, t)
                OR fencewatch.is_in_doubt(w, t)   -- no reconcile can answer for a quarantined item
                OR t.declared_at IS NULL AND fencewatch.acted_in(w, t, fencewatch.timeline()) = '?'));
END $$;

-- True while an action still waits for this run. A lookup takes several requests, and proxies give up after a minute.
CREATE OR REPLACE FUNCTION fencewatch.is_awaited(r fencewatch.reconcile_run) RETURNS boolean
LANGUAGE sql VOLATILE
RETURN r.ended_at IS NULL
       AND r.started_at > clock_timestamp() - make_interval(secs => CASE WHEN r.owner IS NULL THEN 25 ELSE 50 END);

-- is_awaited for the dashboard, limited to items that the user may see.
CREATE OR REPLACE FUNCTION fencewatch.is_lookup_awaited(of_run bigint) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.reconcile_run r
                    WHERE r.run_id = of_run AND fencewatch.is_awaited(r) AND fencewatch.context_sees(r.tenant_digest))
$$;

-- The last lookup of this item under this fence for which the caller has waited, or null.
CREATE OR REPLACE FUNCTION fencewatch.named_lookup(of_item bytea, of_fence bigint) RETURNS fencewatch.reconcile_run
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT r.*
      FROM fencewatch.reconcile_run r
     WHERE r.run_id = nullif(current_setting('fencewatch.lookup', true), '')::bigint
       AND (r.tenant_id, r.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
       AND r.fence = of_fence
       AND r.purpose = 'last'
$$;

-- True if a person's verdict stands in for this unclear run, because the system could not tell then either. If the run
-- has not reached the system, or has no answer, that must have been so then too: the next try may see the effect.
CREATE OR REPLACE FUNCTION fencewatch.verdict_stands_in(run fencewatch.reconcile_run) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (
        SELECT FROM fencewatch.reconcile_run v
          LEFT JOIN LATERAL (SELECT * FROM fencewatch.reconcile_run r
                              WHERE r.item_id = v.item_id AND r.run_id < v.run_id AND NOT r.by_person
                              ORDER BY r.run_id DESC
                              LIMIT 1) before ON true
         WHERE v.item_id = run.item_id AND v.fence = run.fence AND v.by_person AND v.verdict = 'did_not_happen'
           AND (run.verdict = 'cannot_tell' AND before.verdict IS DISTINCT FROM 'did_not_happen'
                AND (before.evidence ? 'settle_time') IS NOT TRUE
                -- Some targets' usual reply is stray, so it covers only its like.
                AND (run.evidence ?| '{error,stray}' AND NOT before.evidence ? 'error'
                     AND EXISTS (SELECT FROM unnest('{error,stray,status,answer,but}'::text[]) key
                                  WHERE run.evidence -> key IS DISTINCT FROM before.evidence -> key)) IS NOT TRUE
                OR run.ended_at IS NULL AND before.evidence IS NULL))
$$;

-- The code by which the last lookup keeps an action from writing now, or null. The guard trigger checks it too.
CREATE OR REPLACE FUNCTION fencewatch.last_lookup_refusal(of_verb text, of_item bytea, of_fence bigint) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    run fencewatch.reconcile_run;
BEGIN
    IF NOT fencewatch.needs_last_lookup(of_verb, of_item) THEN
        RETURN NULL;
    END IF;
    run := fencewatch.named_lookup(of_item, of_fence);
    IF run.run_id IS NULL OR fencewatch.is_awaited(run) THEN
        RETURN 'lookup_runs';
    ELSIF run.verdict IS DISTINCT FROM 'did_not_happen' AND NOT fencewatch.verdict_stands_in(run) THEN
        RETURN CASE WHEN run.outcome_code IS NOT NULL THEN 'lookup_found_record'   -- and the table refused its write
                    WHEN run.verdict IS NULL THEN 'lookup_unanswered'
                    WHEN run.evidence ? 'settle_time' THEN 'not_settled'
                    ELSE 'lookup_unclear' END;
    END IF;
    RETURN CASE WHEN coalesce(run.ended_at, greatest(run.expires_at, run.started_at + interval '1 minute'))
                     < clock_timestamp() - interval '10 seconds'
                     OR run.ended_at - run.asked_at > interval '1 minute'   -- its process may have been frozen
                THEN 'lookup_outdated' END;
END $$;

-- A last lookup's answer, for the audit entry and the history of its action.
CREATE OR REPLACE FUNCTION fencewatch.about_lookup(run fencewatch.reconcile_run) RETURNS jsonb
LANGUAGE sql STABLE
RETURN jsonb_build_object('run', run.run_id, 'last_lookup', coalesce(
           run.verdict, CASE WHEN run.outcome_code IS NULL THEN 'no_answer' ELSE 'found_record' END));

-- Hold an action back for its last lookup. The outcome stays null if it may write, or is refused for another reason.
CREATE OR REPLACE FUNCTION fencewatch.ask_last(INOUT press fencewatch.press)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    run fencewatch.reconcile_run;
    action jsonb := current_setting('fencewatch.action');
BEGIN
    IF NOT fencewatch.needs_last_lookup(press.verb, press.item) THEN
        RETURN;
    END IF;
    PERFORM FROM fencewatch.work_item w
      WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
        AND w.state = press.seen_state AND w.fence = press.seen_fence
        FOR UPDATE;
    IF NOT FOUND OR fencewatch.refusal(press.verb, press.item) IS NOT NULL THEN
        RETURN;
    END IF;
    press.because := fencewatch.last_lookup_refusal(press.verb, press.item, press.seen_fence);
    press.outcome := CASE WHEN press.because IS NOT NULL THEN 'busy' END;
    IF press.because = 'lookup_runs' THEN
        PERFORM set_config('fencewatch.lookup', fencewatch.open_last_lookup(press)::text, true);
    ELSIF press.because IS NULL THEN
        run := fencewatch.named_lookup(press.item, press.seen_fence);
        PERFORM set_config('fencewatch.action', (action || jsonb_build_object('subject', a, 'detail', a))::text, true)
           FROM (SELECT coalesce(action -> 'subject', '{}') || fencewatch.about_lookup(run)) about (a);
        PERFORM fencewatch.add_to_subject('{"verdict_stands_in": true}')
          WHERE run.verdict IS DISTINCT FROM 'did_not_happen';
        PERFORM fencewatch.plan_recount(run.item_id, run.run_id, clock_timestamp());
    END IF;
END $$;

-- Queue a locked item's last lookup, and return its id. A double click waits for the run of the first click, and so
-- does a colleague who agrees at the same time: a new run would end that one without an answer.
CREATE OR REPLACE FUNCTION fencewatch.open_last_lookup(press fencewatch.press) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    opened bigint;
BEGIN
    SELECT r.run_id INTO opened
      FROM fencewatch.reconcile_run r
     WHERE (r.tenant_id, r.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND r.ended_at IS NULL
       AND r.fence = press.seen_fence AND r.purpose = 'last'
       AND fencewatch.is_awaited(r);
    IF NOT FOUND THEN
        opened := fencewatch.open_run(press.item, press.person);
        UPDATE fencewatch.reconcile_run r SET purpose = 'last' WHERE r.run_id = opened;
        UPDATE fencewatch.mirrored_row m SET is_kept = true   -- a retrying item has had no history so far
         WHERE m.item_id = (SELECT r.item_id FROM fencewatch.reconcile_run r WHERE r.run_id = opened) AND NOT m.is_kept;
    END IF;
    RETURN opened;
END $$;

-- Add the last lookup's answer to the result of an action, and name it as the cause where it is.
CREATE OR REPLACE FUNCTION fencewatch.with_lookup_answer(INOUT press fencewatch.press)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    run fencewatch.reconcile_run := fencewatch.named_lookup(press.item, press.seen_fence);
BEGIN
    IF run.run_id IS NULL OR NOT press.is_fit THEN
        RETURN;
    END IF;
    press.details := coalesce(press.details, '{}') || fencewatch.about_lookup(run);
    IF run.verdict = 'happened' AND press.outcome = 'changed' THEN
        press.because := 'already_happened';
    ELSIF press.because IN ('no_fresh_answer', 'lookup_unclear') AND fencewatch.has_news(run) THEN
        press.because := 'lookup_found_record';
    END IF;
END $$;

-- The number of records that a lookup has met which may be its item's effect, or may become it.
CREATE OR REPLACE FUNCTION fencewatch.open_records(evidence jsonb) RETURNS numeric
LANGUAGE sql IMMUTABLE
RETURN CASE WHEN jsonb_typeof(evidence -> 'open_records') = 'number' THEN (evidence -> 'open_records')::numeric
            WHEN evidence ->> 'answer' = 'pending' THEN 1
            ELSE 0 END;

-- True if a run has a result, or an open record that is new or has changed since the target last answered about this
-- attempt. Otherwise false or null.
CREATE OR REPLACE FUNCTION fencewatch.has_news(run fencewatch.reconcile_run) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT run.outcome_code IS NOT NULL
           OR (SELECT fencewatch.open_records(run.evidence) > fencewatch.open_records(r.evidence)
                      OR fencewatch.open_records(run.evidence) > 0
                         AND (run.evidence -> 'records' > r.evidence -> 'records'
                              OR run.verdict = 'cannot_tell' AND run.evidence -> 'answer' <> r.evidence -> 'answer')
                 FROM fencewatch.work_item w
                 JOIN fencewatch.reconcile_run r
                   ON r.item_id = w.item_id AND (r.started_at >= w.updated_at OR r.fence = w.fence)
                WHERE w.tenant_id = run.tenant_id AND w.operation_id = run.operation_id AND r.run_id < run.run_id
                -- Only an unknown item has a verdict that news could void. For the others, the first run stays the
                -- measure, or a repeated action would pass.
                ORDER BY CASE WHEN w.state <> 'unknown' THEN r.run_id END,
                         (NOT r.by_person AND NOT r.evidence ?| '{error,stray}'
                          OR fencewatch.open_records(r.evidence) > 0) IS TRUE DESC,
                         r.run_id DESC
                LIMIT 1)
$$;

-- Void each earlier "did not happen" under a last lookup's fence, a person's too, if the lookup has news. Its history
-- and its audit entry stay. A new fence does this for a lookup that ends its item.
CREATE OR REPLACE FUNCTION fencewatch.void_denials(run fencewatch.reconcile_run) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.reconcile_run r SET ended_as = 'overtaken', verdict = NULL
     WHERE r.item_id = run.item_id AND r.fence = run.fence AND r.verdict = 'did_not_happen'
       AND coalesce(run.verdict, 'cannot_tell') = 'cannot_tell' AND fencewatch.has_news(run)
$$;

GRANT EXECUTE ON FUNCTION fencewatch.ask_last, fencewatch.with_lookup_answer TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.needs_last_lookup, fencewatch.has_news, fencewatch.void_denials
    TO fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION fencewatch.is_lookup_awaited TO fencewatch_web;

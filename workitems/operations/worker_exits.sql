-- Whether a worker that had a row of an attached table may still run, and the action by which a user says that it has
-- exited. No write stops a frozen worker's call, so a verdict counts only if the worker had exited before the look.

-- True if a row's last error is its handler's own, so that the handler has ended. A built-in profile marks the failures
-- that its queue records without the handler (states.WORKER_LOST). Under another profile, the team's reaper may have
-- written the error, so it counts only if its kind (text/error_kinds.py) says something else. So does a retrying row's.
CREATE OR REPLACE FUNCTION fencewatch.has_reported_error(w fencewatch.work_item) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN w.state = 'queued' AND w.failing_since IS NOT NULL
                THEN w.failed_with ~ '\w' AND w.failed_with !~* unclear
                ELSE split_part(w.outcome_code, ':', 1) = 'gave_up'
                     AND split_part(w.outcome_code, ':', 2)
                         NOT IN ('job_expired', 'heartbeat_lost', 'job_aborted', 'attempt_lost')
                     AND (EXISTS (SELECT FROM fencewatch.attachment a WHERE a.names ? 'library')
                          OR w.fault ~ '^gave_up:.' AND w.fault !~* unclear) END IS TRUE
      FROM CAST('other error|time.?out|timed|expire|lost|stall|stuck|stale|abort|kill|lease|orphan' AS text) unclear
$$;

-- True if a dead row does not show that its earlier attempts have ended: its queue may have retried it while one still
-- ran, and no scan need have seen that. A team's own profile that does not say otherwise doubts each earlier attempt.
CREATE OR REPLACE FUNCTION fencewatch.may_have_lost_attempt(w fencewatch.work_item) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.mirrored_row m, fencewatch.attachment a
                    WHERE m.item_id = w.item_id AND m.row_state IN ('dead', 'quarantined')
                      AND coalesce((m.facts -> 'may_have_lost_attempt')::boolean,
                                   w.attempts > 1 AND NOT a.names ? 'library'))
$$;

-- Those of these items that the user may see, and that may have lost an attempt.
CREATE OR REPLACE FUNCTION fencewatch.with_lost_attempts(of_items bytea[]) RETURNS SETOF bytea
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT w.op_digest
      FROM fencewatch.work_item w
     WHERE w.ctid = ANY ((SELECT fencewatch.places_of(of_items))::tid[]) AND fencewatch.may_have_lost_attempt(w)
$$;

-- True if a worker that had this item may still run. That is so if a claim was lost, unless a user has confirmed the
-- exit since. A claim is lost if a user or the queue took the row from it, or if it stalled and another one followed.
CREATE OR REPLACE FUNCTION fencewatch.may_have_live_worker(w fencewatch.work_item) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF w.state = 'claimed' OR NOT fencewatch.is_attached() THEN
        RETURN true;
    ELSIF w.state <> 'unknown' THEN   -- a decision has replaced the code of its last attempt
        w.outcome_code := coalesce((SELECT e.outcome_code FROM fencewatch.work_event e
                                     WHERE e.item_id = w.item_id AND e.state_after = 'unknown'
                                       AND e.attempts = w.attempts
                                     ORDER BY e.event_id DESC
                                     LIMIT 1), w.outcome_code);
    END IF;
    RETURN (SELECT coalesce(h.lost > h.exited, h.lost IS NOT NULL)
                   OR (h.exited > h.ran) IS NOT TRUE
                      AND (NOT fencewatch.has_reported_error(w) OR fencewatch.may_have_lost_attempt(w))
              FROM (SELECT max(e.event_id) FILTER (WHERE e.verb = 'confirm_exit') AS exited,
                           coalesce(max(e.event_id) FILTER (WHERE e.state_before IS DISTINCT FROM 'unknown'
                                                               OR e.attempts > e.attempts_before), 0) AS ran,
                           max(e.event_id) FILTER (
                               WHERE e.verb = 'revoke'
                                  OR e.verb = 'seen' AND split_part(e.outcome_code, ':', 2)
                                                         IN ('job_expired', 'heartbeat_lost', 'job_aborted')
                                  -- A history begins with a claim only if that claim has stalled.
                                  OR e.attempts_before IS NULL AND e.state_after = 'claimed'
                                     AND e.attempts < w.attempts)
                           AS lost
                      FROM (SELECT v.*, lag(v.attempts) OVER (ORDER BY v.event_id) AS attempts_before
                              FROM fencewatch.work_event v WHERE v.item_id = w.item_id) e) h);
END $$;

-- The last event by which a user confirmed an exit, unless the item has left `unknown` since.
CREATE OR REPLACE FUNCTION fencewatch.confirmed_exit_of(w fencewatch.work_item) RETURNS fencewatch.work_event
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT e FROM fencewatch.work_event e
             WHERE e.item_id = w.item_id AND e.verb = 'confirm_exit' AND w.state = 'unknown'
               AND NOT EXISTS (SELECT FROM fencewatch.work_event x
                                WHERE x.item_id = w.item_id AND x.event_id > e.event_id AND x.state_after <> 'unknown')
             ORDER BY e.event_id DESC
             LIMIT 1);
END $$;

-- Record that the workers which had an unknown item have exited. Its settle time starts now, however long their leases
-- run. The new fence voids earlier verdicts, because a worker may have acted after them.
CREATE OR REPLACE FUNCTION fencewatch.confirm_exit(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.work_item w
       SET fence = w.fence + 1
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state = 'unknown'
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND fencewatch.refusal('confirm_exit', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
    PERFORM fencewatch.end_lease(press.item) WHERE press.outcome = 'applied';
END $$;

-- Let the last lease of a mirrored item end now.
CREATE OR REPLACE FUNCTION fencewatch.end_lease(of_item bytea) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.mirrored_row m SET lease_until = clock_timestamp()
     WHERE m.item_id = (SELECT w.item_id FROM fencewatch.work_item w
                         WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item)))
$$;

-- Those of these items whose settle time has not even begun, because the lease of a worker that may have exited runs.
CREATE OR REPLACE FUNCTION fencewatch.awaiting_exit(of_items bytea[]) RETURNS SETOF bytea
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT w.op_digest
      FROM fencewatch.work_item w
     WHERE w.ctid = ANY ((SELECT fencewatch.places_of(of_items))::tid[])
       AND CASE WHEN fencewatch.settles_at(w, 0) > clock_timestamp()
                THEN fencewatch.standing_refusal('confirm_exit', w.op_digest) IS NULL END
$$;

GRANT EXECUTE ON FUNCTION fencewatch.end_lease TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.awaiting_exit, fencewatch.with_lost_attempts TO fencewatch_web;

-- The sweep, which handles items whose worker died and whose attempts are used up.

-- Move at most max_rows claimed items whose lease has expired and which have no attempt left:
--
--   - queued, if the claim does not count, since the handler of the item never started. At type D only 20 times,
--     so that a handler which crashes its process at its first line does not do so for ever;
--   - failed_terminal (`never_begun`), if no claim began;
--   - unknown, in every other case.
--
-- A sweep skips locked rows, so it never waits. Two sweeps at once share the rows. If a late completion and a sweep
-- meet, the one that locked the row first wins. There is no advisory lock, because any login role could take
-- it and keep it.
CREATE OR REPLACE FUNCTION fencewatch.sweep(max_rows int) RETURNS TABLE (swept bytea, to_state text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF fencewatch.suspension() IS NOT NULL THEN   -- a claim that looks as if it never began may have acted
        RETURN;
    END IF;
    PERFORM fencewatch.hold_first_runs(max_rows)
     WHERE EXISTS (SELECT FROM fencewatch.job_type t WHERE t.approve_first_run);
    RETURN QUERY SELECT p.digest, 'unknown' FROM fencewatch.park_restored(max_rows) p (digest);
    RETURN QUERY
    WITH ran_out AS MATERIALIZED (
        SELECT w.tenant_id, w.operation_id, w.fence, t.backoff_seconds, d.unspent,
               CASE WHEN w.stamping_fence IS DISTINCT FROM w.fence
                         OR w.effect_fence = w.fence
                         OR t.name IS NULL
                         OR fencewatch.started_unstamped(w)
                    THEN 'unknown'
                    WHEN d.unspent = 1 OR w.attempts - w.unspent_attempts < t.max_attempts THEN 'queued'
                    WHEN fencewatch.may_still_land(w, t, (SELECT fencewatch.timeline())) THEN 'unknown'
                    ELSE 'failed_terminal' END AS next_state
          FROM fencewatch.work_item w
          LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
         CROSS JOIN LATERAL (SELECT (w.waiting_in_worker
                                     AND CASE WHEN t.target <> 'D' OR w.unspent_attempts < 20 THEN true
                                              ELSE fencewatch.times_swept(w.item_id) < 20 END)::int AS unspent) d
         WHERE w.state = 'claimed'
           AND w.attempts > 0
           AND w.attempts >= w.max_attempts
           AND (t.target <> 'D' AND fencewatch.ran_beside_others(w)) IS NOT TRUE   -- a worker takes it over
           AND w.lease_expires_at < (SELECT clock_timestamp())
         ORDER BY w.tenant_id || '', w.operation_id   -- or the planner may read the whole primary key for its order
         LIMIT max_rows
           FOR UPDATE OF w SKIP LOCKED)
    UPDATE fencewatch.work_item w
       SET state = r.next_state,
           outcome_code = CASE r.next_state WHEN 'failed_terminal' THEN 'never_begun' END,
           max_attempts = CASE r.next_state WHEN 'queued' THEN w.max_attempts + 1 ELSE w.max_attempts END,
           unspent_attempts = w.unspent_attempts + CASE r.next_state WHEN 'queued' THEN r.unspent ELSE 0 END,
           available_at = CASE r.next_state WHEN 'queued'
                                            THEN clock_timestamp() + make_interval(secs => r.backoff_seconds)
                                            ELSE w.available_at END
      FROM ran_out r
     WHERE w.tenant_id = r.tenant_id
       AND w.operation_id = r.operation_id
       AND w.fence = r.fence
       AND w.state = 'claimed'
    RETURNING w.op_digest, w.state;
END $$;

-- Count how often a sweep has moved an item. SECURITY DEFINER, because keepers cannot read the history.
CREATE OR REPLACE FUNCTION fencewatch.times_swept(of_item bigint) RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT count(*) FROM fencewatch.work_event e WHERE e.item_id = of_item AND e.verb = 'sweep'
$$;

-- Hold up to max_rows items for approval whose job type has required approve_first_run only since their enqueue.
-- SECURITY DEFINER, because no other role may change these columns. For foreign workers, only the policy worker_write
-- blocks such items.
CREATE OR REPLACE FUNCTION fencewatch.hold_first_runs(max_rows int) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.work_item w
       SET start_when_approved = w.available_at, available_at = '8999-12-31 00:00Z'
     -- by ctid, as in the claim: the rows are locked, and no statistics can turn this into a scan of the table
     WHERE w.ctid = ANY (ARRAY(SELECT l.ctid
                                 FROM fencewatch.job_type t
                                CROSS JOIN LATERAL (
                                    SELECT q.ctid
                                      FROM fencewatch.work_item q
                                     WHERE q.job_type = t.name
                                       AND q.state = 'queued'
                                       AND q.fence = 0
                                       AND q.start_when_approved IS NULL
                                       AND q.available_at < '8999-12-31 00:00Z'   -- these wait already
                                     ORDER BY q.available_at
                                     LIMIT max_rows
                                       FOR UPDATE SKIP LOCKED) l
                                WHERE t.approve_first_run
                                LIMIT max_rows))
       AND w.state || '' = 'queued'
       AND w.fence = 0
       AND w.start_when_approved IS NULL
$$;

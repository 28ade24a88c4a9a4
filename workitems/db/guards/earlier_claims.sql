-- Functions that decide whether an item must be reconciled before it runs again. An earlier claim may have reached the
-- target without a trace in the row: its worker writes no effect stamps, or a failover lost the claim.

-- List the timeline switches that are recorded as lossless. No timeline repeats, so a record holds only for its own
-- epoch. A record from before the first epoch does not count if the server's timeline had fallen below it by then.
CREATE OR REPLACE FUNCTION fencewatch.lossless_steps() RETURNS TABLE (from_timeline bigint, to_timeline bigint)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT f.from_timeline, f.to_timeline
      FROM fencewatch.lossless_failover f
      JOIN fencewatch.epoch e ON e.number = 1 AND (f.proposed_at > e.started_at OR f.to_timeline <= e.first_timeline)
     WHERE f.confirmed_at IS NOT NULL AND f.withdrawn_at IS NULL
    UNION ALL
    SELECT e.from_timeline, e.first_timeline FROM fencewatch.epoch e WHERE e.kind = 'proved';
END;

-- Return whether every failover between two timelines was confirmed as lossless by two users
-- (operations/failovers.sql).
CREATE OR REPLACE FUNCTION fencewatch.nothing_lost(since bigint, until bigint) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH RECURSIVE reached (timeline) AS (
        SELECT since
        UNION
        SELECT f.to_timeline FROM reached r JOIN fencewatch.lossless_steps() f ON f.from_timeline = r.timeline)
    SELECT coalesce(bool_or(r.timeline = until), false) FROM reached r
$$;

-- Return whether a failover since a timeline may have lost a claim. Callers pass the current timeline in. The
-- body names each parameter only once, or PostgreSQL would not inline the function.
CREATE OR REPLACE FUNCTION fencewatch.may_be_lost(since bigint, timeline_now bigint) RETURNS boolean
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN CASE WHEN since = timeline_now THEN false ELSE NOT fencewatch.nothing_lost(since, fencewatch.timeline()) END;

-- Return the earliest time at which an operation may first have been enqueued. For one enqueued soon after a restore,
-- that lies in the period that the restore lost.
CREATE OR REPLACE FUNCTION fencewatch.first_enqueued(enqueued_at timestamptz) RETURNS timestamptz
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT least(enqueued_at, min(e.lost_since)) FROM fencewatch.epoch e WHERE enqueued_at <= e.resend_until
$$;

-- Return whether an item may run again whatever an earlier claim did. That holds if its job type has had, since the
-- enqueue, target A (effect and completion are one commit) or target E (a repeat is harmless).
CREATE OR REPLACE FUNCTION fencewatch.may_repeat(item fencewatch.work_item, type fencewatch.job_type) RETURNS boolean
LANGUAGE sql STABLE PARALLEL SAFE
RETURN coalesce(type.target IN ('A', 'E'), false)
       AND item.effect_system IN ('', type.system)
       AND (type.moved_at IS NULL OR type.moved_at <= fencewatch.first_enqueued(item.enqueued_at));

-- Return whether an earlier claim may have acted, so that the next must reconcile first: a claim began, a worker that
-- writes no effect stamps held the item, or a failover since the enqueue may have lost a claim. The verdict "did not
-- happen" clears one attempt.
CREATE OR REPLACE FUNCTION fencewatch.may_have_acted(
    item fencewatch.work_item, type fencewatch.job_type, timeline_now bigint)
RETURNS boolean
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN (item.effect_fence IS NOT NULL
        OR (item.foreign_claimed OR fencewatch.may_be_lost(item.enqueue_timeline, timeline_now))
           AND NOT fencewatch.may_repeat(item, type))
       AND item.cleared_for_attempt IS DISTINCT FROM item.attempts;

-- Return whether an earlier claim's effect may exist or still arrive. An item without attempts left then becomes
-- unknown, not failed. The verdict "did not happen" rules this out at target B, where reconciling raises the store's
-- fence. It does not at target C, where a late call may arrive, nor after a failover, which may have lost the cleared
-- claim's stamp.
CREATE OR REPLACE FUNCTION fencewatch.may_still_land(
    item fencewatch.work_item, type fencewatch.job_type, timeline_now bigint)
RETURNS boolean
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN (item.effect_fence IS NOT NULL
        OR NOT fencewatch.may_repeat(item, type)
           AND (item.foreign_claimed OR fencewatch.may_be_lost(item.enqueue_timeline, timeline_now)))
       AND NOT (type.target = 'B'
                AND type.reconciles
                AND item.effect_system = type.system
                AND item.cleared_for_attempt IS NOT DISTINCT FROM item.attempts
                AND NOT fencewatch.may_be_lost((item.fence >> 32) - item.timeline_shift, fencewatch.timeline()));

-- Return whether the job type's reconciler can find an item's effect. It cannot if the item acted at another system
-- than the job type's current one.
CREATE OR REPLACE FUNCTION fencewatch.can_be_asked(item fencewatch.work_item, type fencewatch.job_type) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN coalesce(type.reconciles AND item.effect_system IN ('', '?', type.system), false);

-- Return the system at which an earlier claim may have acted. It is '?' (unknown) after a worker that writes no effect
-- stamps, and after a failover that may have lost such a claim or one from when the job type used another system.
CREATE OR REPLACE FUNCTION fencewatch.acted_in(item fencewatch.work_item, type fencewatch.job_type, timeline_now bigint)
RETURNS text
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN CASE WHEN (type.foreign_claims OR type.moved_at IS NOT NULL)
                 AND item.effect_system IN ('', type.system)
                 AND fencewatch.may_be_lost(item.enqueue_timeline, timeline_now)
                 AND (type.foreign_claims OR type.moved_at > fencewatch.first_enqueued(item.enqueued_at))
            THEN '?'
            ELSE item.effect_system END;

-- Like acted_in, for workers from before schema 3. Their lookup may mistake a pending operation for a success. They do
-- not reconcile an item that acted at another system, so a pending item is reported as one.
CREATE OR REPLACE FUNCTION fencewatch.acted_at(item fencewatch.work_item, type fencewatch.job_type, timeline_now bigint)
RETURNS text
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN CASE WHEN item.pending_since IS NULL THEN fencewatch.acted_in(item, type, timeline_now) ELSE 'pending' END;

-- Return the start of a target C item's idempotency key window: the first effect stamp, or the enqueue if a claim may
-- have acted without one. Null: no claim can have acted at this provider.
CREATE OR REPLACE FUNCTION fencewatch.window_from(item fencewatch.work_item, system_now text, timeline_now bigint)
RETURNS timestamptz
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN CASE WHEN item.effect_system NOT IN ('', '?', system_now) THEN NULL
            WHEN item.foreign_claimed OR fencewatch.may_be_lost(item.enqueue_timeline, timeline_now)
            THEN fencewatch.first_enqueued(item.enqueued_at)
            ELSE item.first_effect_at END;

-- Return whether an item's job type has moved to another system since a given time. An earlier verdict then clears
-- nothing: a call to the old system may still arrive, and the new system does not know its key.
CREATE OR REPLACE FUNCTION fencewatch.moved_since(item fencewatch.work_item, moment timestamptz) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.job_type t
                    WHERE t.name = item.job_type
                      AND item.effect_system NOT IN ('', '?', t.system)
                      AND t.moved_at > moment)
$$;

-- Return the attempt that is cleared after a claim that did nothing: its clearance passes to the next attempt. It does
-- not after a failover, which may have lost a claim that acted, nor after a move to another system.
CREATE OR REPLACE FUNCTION fencewatch.still_cleared(item fencewatch.work_item, timeline_now bigint) RETURNS int
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN item.cleared_for_attempt = item.attempts
                     AND NOT fencewatch.may_be_lost((item.fence >> 32) - item.timeline_shift, timeline_now)
                     AND NOT fencewatch.moved_since(item, item.updated_at)
                THEN item.attempts + 1 END
$$;

-- Return whether the claim shared its worker process with other items. Any of them may have crashed the process, so the
-- claim does not count as an attempt.
CREATE OR REPLACE FUNCTION fencewatch.ran_beside_others(item fencewatch.work_item) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN NOT item.runs_alone AND item.stamping_fence IS NOT DISTINCT FROM item.fence;

-- Return whether a takeover of this claim may run beside other takeovers: the claim came from the queue, and shared its
-- process. Every other takeover runs alone and counts, so an item that crashes its process uses up its attempts.
-- SECURITY DEFINER, because workers cannot read the history.
CREATE OR REPLACE FUNCTION fencewatch.is_first_takeover(item fencewatch.work_item) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan AS $$
BEGIN   -- PL/pgSQL keeps the plan over all parts of the history
    RETURN fencewatch.ran_beside_others(item)
           AND EXISTS (SELECT FROM fencewatch.work_item w
                         JOIN fencewatch.work_event e ON e.item_id = w.item_id AND e.fence = w.fence
                        WHERE w.tenant_id = item.tenant_id AND w.operation_id = item.operation_id
                          AND e.verb = 'claim' AND fencewatch.worker_may(item.tenant_id));
END $$;
GRANT EXECUTE ON FUNCTION fencewatch.is_first_takeover TO fencewatch_worker;

-- Return whether a claim may have acted without an effect stamp. That holds at target D once the handler has started,
-- because no system can tell later what it did.
CREATE OR REPLACE FUNCTION fencewatch.started_unstamped(item fencewatch.work_item) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT item.state = 'claimed'
           AND item.stamping_fence = item.fence
           AND item.effect_fence IS DISTINCT FROM item.fence
           AND NOT item.waiting_in_worker
           AND EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = item.job_type AND t.target = 'D')
$$;

-- Add the missing effect stamp to such a claim, dated at the handler's start.
CREATE OR REPLACE FUNCTION fencewatch.with_start_stamped(item fencewatch.work_item, claimed fencewatch.work_item)
RETURNS fencewatch.work_item
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    item.effect_fence := claimed.fence;
    item.effect_at := claimed.progress_at;
    item.first_effect_at := coalesce(claimed.first_effect_at, claimed.progress_at);
    item.effect_system := (SELECT t.system FROM fencewatch.job_type t WHERE t.name = claimed.job_type);
    RETURN item;
END $$;

-- The attempts that a quarantine refunds: one if the quarantining claim had not begun, otherwise none.
CREATE OR REPLACE FUNCTION fencewatch.unspent(state text, fence bigint, stamping_fence bigint) RETURNS int
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT (state = 'quarantined' AND stamping_fence IS NOT DISTINCT FROM fence)::int $$;

GRANT EXECUTE ON FUNCTION fencewatch.unspent TO fencewatch_actions;

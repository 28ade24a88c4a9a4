-- Triggers that record each item's history, along with audit entries and outbox messages.

-- Return the history partition that receives new events (features/retention/history_parts.sql).
CREATE OR REPLACE FUNCTION fencewatch.open_part() RETURNS smallint
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    found_part smallint;
BEGIN
    SELECT p.part INTO found_part FROM fencewatch.history_part p WHERE p.opened_at IS NOT NULL AND p.closed_at IS NULL;
    RETURN coalesce(found_part, 0);
END $$;

-- Insert an event and a digest lookup row (item_key) for each new item. A replayed enqueue inserts no item, so it gets
-- neither. If the job type opts in, hold suspected duplicates for an operator (features/duplicates/duplicates.sql).
CREATE OR REPLACE FUNCTION fencewatch.record_enqueued() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF fencewatch.is_mover() THEN   -- these items bring their history along
        RETURN NULL;
    END IF;
    INSERT INTO fencewatch.work_event (item_id, tenant_digest, verb, state_after, fence, attempts, outcome_code,
                                       job_type, part)
    SELECT n.item_id, n.tenant_digest, CASE n.state WHEN 'queued' THEN 'enqueue' ELSE 'quarantine' END, n.state,
           n.fence, n.attempts, n.outcome_code, n.job_type, (SELECT fencewatch.open_part())
      FROM enqueued n;
    IF current_setting('fencewatch.all_new', true) = 'on' THEN   -- backfill_items, which repeats after a conflict
        INSERT INTO fencewatch.item_key (op_digest, tenant_digest, tenant_id, operation_id)
        SELECT n.op_digest, n.tenant_digest, n.tenant_id, n.operation_id FROM enqueued n;
    ELSE
        INSERT INTO fencewatch.item_key (op_digest, tenant_digest, tenant_id, operation_id)
        SELECT n.op_digest, n.tenant_digest, n.tenant_id, n.operation_id FROM enqueued n
        ON CONFLICT DO NOTHING;
    END IF;
    IF EXISTS (SELECT FROM fencewatch.adoption) THEN   -- retention/deletes.sql
        PERFORM fencewatch.refuse_deleted(array_agg(fencewatch.key_hash(n.tenant_id, n.operation_id))) FROM enqueued n
         HAVING count(*) > 0;
    END IF;
    IF EXISTS (SELECT FROM fencewatch.job_type t
                WHERE t.hold_twins_seconds > 0
                  AND t.name = ANY (ARRAY(SELECT n.job_type FROM enqueued n))) THEN
        PERFORM fencewatch.hold_twins(array_agg(n.tenant_id), array_agg(n.operation_id)) FROM enqueued n;
    END IF;
    RETURN NULL;
END $$;

-- Return the event details for an operator action or a reconcile. A separate function keeps the statement below small:
-- PostgreSQL initialises all of that statement on every write, and most writes come from workers.
CREATE OR REPLACE FUNCTION fencewatch.event_detail(action jsonb, lease_until timestamptz) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT nullif(jsonb_strip_nulls(coalesce(action -> 'detail', '{}')
                                    || jsonb_build_object('by', fencewatch.context_user(), 'lease_until', lease_until)),
                  '{}')
$$;

-- Insert an event for each row whose state, fence or effect stamp changed; heartbeats and withdrawn stamps get none. A
-- change by an operator, a reconcile, a webhook or a cancellation also gets an audit entry. Only those changes raise
-- the fence and leave the item unclaimed.
--
-- Without enable_nestloop = off, PostgreSQL would keep the plan that it made for a statement of one row. For a batch of
-- 200 rows that plan compares 40,000 pairs.
CREATE OR REPLACE FUNCTION fencewatch.record_changed() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_nestloop = off AS $$
DECLARE
    action jsonb := nullif(current_setting('fencewatch.action', true), '')::jsonb;
BEGIN
    INSERT INTO fencewatch.work_event (item_id, tenant_digest, verb, state_before, state_after, fence, attempts, worker,
                                       outcome_code, detail, job_type, seconds, part, db_role)
    SELECT n.item_id, n.tenant_digest,
           CASE WHEN n.state <> 'claimed' AND n.fence > o.fence THEN action ->> 'verb'
                WHEN o.state = 'queued' THEN 'claim'
                WHEN n.fence > o.fence THEN 'takeover'
                WHEN n.state = 'claimed' THEN 'begin'
                WHEN session_user = 'fencewatch_keeper' THEN 'sweep'
                -- a plain sweep names no outcome; a park always does
                WHEN n.state = 'unknown' AND n.outcome_code IS NULL THEN 'sweep'
                WHEN n.state = 'succeeded' THEN 'complete'
                WHEN n.state = 'failed_terminal' THEN 'fail'
                WHEN n.state = 'unknown' THEN 'park'
                WHEN n.state = 'quarantined' THEN 'quarantine'
                ELSE 'release' END,
           o.state, n.state, n.fence, n.attempts, coalesce(n.lease_owner, o.lease_owner), n.outcome_code,
           CASE WHEN n.state <> 'claimed' AND n.fence > o.fence
                THEN fencewatch.event_detail(action, o.lease_expires_at) END,
           n.job_type,
           -- date_part is several times faster than extract, which computes with decimal digits
           CASE WHEN n.state = o.state THEN NULL
                WHEN o.state = 'queued' THEN date_part('epoch', n.updated_at - o.available_at)
                WHEN o.state = 'claimed' THEN date_part('epoch', n.updated_at - o.claimed_at) END,
           (SELECT fencewatch.open_part()), (SELECT session_user::text)
      FROM changed n
      JOIN former o ON o.item_id = n.item_id
     WHERE n.state <> o.state OR n.fence <> o.fence
        OR n.effect_at IS DISTINCT FROM o.effect_at AND n.effect_fence = n.fence;
    IF NOT FOUND THEN
        RETURN NULL;   -- heartbeats
    END IF;
    IF NOT EXISTS (SELECT FROM changed n WHERE n.state <> 'claimed') THEN
        RETURN NULL;   -- claims and stamps
    END IF;
    -- If the job type publishes its outcomes (messages/outbox.sql), the message is written in this transaction.
    -- This cheap condition comes first, because most job types publish nothing.
    IF EXISTS (SELECT FROM fencewatch.job_type t
                WHERE t.publish_outcomes AND t.name = ANY (ARRAY(SELECT n.job_type FROM changed n))) THEN
        INSERT INTO fencewatch.outbox (tenant_id, operation_id, op_digest, tenant_digest, job_type, state,
                                       outcome_code, fence)
        SELECT n.tenant_id, n.operation_id, n.op_digest, n.tenant_digest, n.job_type, n.state, n.outcome_code,
               n.fence
          FROM changed n
          JOIN former o ON o.item_id = n.item_id
          JOIN fencewatch.job_type t ON t.name = n.job_type AND t.publish_outcomes
         WHERE n.state IN ('succeeded', 'failed_terminal')
           AND (n.state <> o.state OR n.outcome_code IS DISTINCT FROM o.outcome_code);
    END IF;
    -- Only a later claim or a replacement can add a second effect.
    PERFORM CASE WHEN n.state = 'succeeded' THEN fencewatch.note_double_effects(n.op_digest) END,
            CASE WHEN n.foreign_claimed AND action IS NULL
                 THEN fencewatch.recount_if_rerun(n.tenant_id, n.operation_id) END
       FROM changed n
      WHERE (n.state = 'succeeded' OR n.state = 'failed_terminal' AND n.foreign_claimed)
        AND (n.attempts > 1 AND (n.effect_fence IS NOT NULL OR n.foreign_claimed)
             OR n.cleared_for_attempt IS NOT NULL   -- the first claim may be lost
             OR n.payload_ref LIKE 'replacement/%'
             -- A failover or a move withdraws that clearance. The fence still shows that the item has a past.
             OR n.fence <> fencewatch.next_fence(0, n.enqueue_timeline + n.timeline_shift, fencewatch.fence_base())
                AND fencewatch.may_have_other_success(n.item_id, n.op_digest));
    -- The guard demands this setting for each change by a person, so no such change is without its entry.
    IF action IS NOT NULL THEN
        PERFORM fencewatch.enter(action ->> 'verb', 'applied', NULL, n.tenant_digest, n.op_digest, o.state, n.state,
                                 o.fence, n.fence, action -> 'subject', action ->> 'why',
                                 coalesce(action ->> 'proof', ''), fencewatch.asked_by(action ->> 'verb', n.op_digest),
                                 (action ->> 'batch')::uuid)
          FROM changed n
          JOIN former o ON o.item_id = n.item_id
         WHERE n.state <> 'claimed' AND n.fence > o.fence;
    END IF;
    -- Kept webhooks (webhooks.sql) apply here, so that no way of ending a claim or an item can miss them. This
    -- comes last, because it may change the item again.
    PERFORM fencewatch.apply_all_kept_webhooks(array_agg(n.tenant_id), array_agg(n.operation_id))
       FROM changed n
       JOIN former o ON o.item_id = n.item_id
      WHERE n.state <> o.state AND n.state <> 'claimed'
        -- The many successes that workers record for job types without a provider are left out, before the join.
        AND (coalesce(n.effect_fence, n.proceed_fence) IS NOT NULL OR n.state <> 'succeeded' OR action IS NOT NULL
             -- A lookup finds the effects that have no stamp: those of foreign claims, and of lost ones.
             OR n.foreign_claimed AND n.stamping_fence = n.fence OR n.enqueue_timeline <> fencewatch.timeline())
     HAVING count(*) > 0;
    RETURN NULL;
END $$;

-- Return the worker that held an item just before `moment`, or null. For the dashboard's lists (queries/work/past.py):
-- as a function, this query of all partitions is planned only if a row needs it.
CREATE OR REPLACE FUNCTION fencewatch.holder_at(item bigint, moment timestamptz) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN (SELECT CASE e.state_after WHEN 'claimed' THEN coalesce(e.worker, '?') END FROM fencewatch.work_event e
             WHERE e.item_id = item AND e.at < moment
               AND (e.verb IN ('claim', 'takeover') OR e.state_after <> 'claimed')
             ORDER BY e.event_id DESC
             LIMIT 1);
END $$;

-- Return whether an item changed, or a worker held it, at some time from `since` to just before `until`.
CREATE OR REPLACE FUNCTION fencewatch.was_active(item bigint, since timestamptz, until timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.work_event e
                    WHERE e.item_id = item AND (e.at >= since AND e.at < until) IS TRUE
                      AND (e.state_after IS DISTINCT FROM e.state_before OR e.verb = 'takeover'))
           OR fencewatch.holder_at(item, since) IS NOT NULL;
END $$;
GRANT EXECUTE ON FUNCTION fencewatch.holder_at, fencewatch.was_active TO fencewatch_web;
GRANT SELECT (part) ON fencewatch.work_event TO fencewatch_web;   -- so that a list can leave partitions out

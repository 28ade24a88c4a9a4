-- The guard: triggers that validate every change to a work item and issue the fencing tokens. They also run when
-- session_replication_role is `replica` (ENABLE ALWAYS).

-- Return the current epoch's offset for fences: the upper 32 bits are added to the timeline, the lower 32 to a
-- timeline's first fence. It is a function, not a table, because the guard reads it on every claim;
-- db/restore/epochs.sql rewrites it. If it were IMMUTABLE, prepared statements would keep the old value.
CREATE OR REPLACE FUNCTION fencewatch.epoch_base() RETURNS bigint
LANGUAGE sql STABLE PARALLEL SAFE RETURN 0::bigint;

-- Return the server's own timeline, or null on a standby. A primary keeps its timeline until it restarts, which ends
-- every session. So this can be IMMUTABLE, and plans hold the number instead of computing it for each row.
CREATE OR REPLACE FUNCTION fencewatch.server_timeline() RETURNS bigint
LANGUAGE plpgsql IMMUTABLE PARALLEL SAFE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF pg_is_in_recovery() THEN
        RETURN NULL;
    END IF;
    RETURN ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint;
END $$;

-- Return the timeline number, which rises when a standby is promoted and with each epoch. A standby cannot compute it,
-- so there the dashboard passes in the primary's number. On a primary the planner reduces this to a constant. The
-- second argument is for plans made on a standby, which may be promoted while they are in use.
CREATE OR REPLACE FUNCTION fencewatch.timeline() RETURNS bigint
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN coalesce(fencewatch.server_timeline() + (fencewatch.epoch_base() >> 32),
                CASE WHEN pg_is_in_recovery() AND current_setting('fencewatch.timeline', true) <> ''
                     THEN current_setting('fencewatch.timeline', true)::bigint
                     ELSE ('x' || left(pg_walfile_name(pg_current_wal_lsn()), 8))::bit(32)::bigint
                          + (fencewatch.epoch_base() >> 32) END);

-- Return the floor for new fences. A DBA may raise it if an external store has already seen higher fencing tokens.
CREATE OR REPLACE FUNCTION fencewatch.fence_base() RETURNS bigint
LANGUAGE sql IMMUTABLE PARALLEL SAFE RETURN 0::bigint;

-- Return the fence that follows `fence` on a timeline. Callers pass fence_base() in, so a change invalidates their
-- plans.
CREATE OR REPLACE FUNCTION fencewatch.next_fence(fence bigint, timeline bigint, base bigint) RETURNS bigint
LANGUAGE sql STABLE PARALLEL SAFE
RETURN greatest(fence, (timeline << 32) + (fencewatch.epoch_base() & 4294967295), base) + 1;

-- Return the timeline_shift for an item's next fence. A fence's upper half, less the shift, is the timeline that issued
-- it. A higher base or fence would hide that, so the shift makes it the start of timeline 1. It does not count from the
-- current timeline, because a failover may lose the new shift, and the next fence must then exceed the lost one.
-- `(x >> 31) - 1 >> 1` is the upper half less 1, rounded so that the lower half has room to count.
CREATE OR REPLACE FUNCTION fencewatch.next_shift(fence bigint, shift int, timeline bigint, base bigint) RETURNS int
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN greatest(CASE WHEN (fence + 1 >> 32) - shift > timeline THEN (fence >> 31) - 1 >> 1 ELSE shift END,
                CASE WHEN base >> 31 > 2 THEN (base >> 31) - 1 >> 1 END);

-- Give an item the fence that follows `former`'s. guard_claim does the same without the cost of a call.
CREATE OR REPLACE FUNCTION fencewatch.with_next_fence(item fencewatch.work_item, former fencewatch.work_item)
RETURNS fencewatch.work_item
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    timeline bigint := fencewatch.timeline();
BEGIN
    item.timeline_shift := fencewatch.next_shift(former.fence, former.timeline_shift, timeline,
                                                 fencewatch.fence_base());
    item.fence := fencewatch.next_fence(former.fence, timeline + item.timeline_shift, fencewatch.fence_base());
    RETURN item;
END $$;

-- Return the job types that must not be claimed now: those on hold, with an expired key record, or rate limited by
-- their provider. While the database is suspended, return all job types.
CREATE OR REPLACE FUNCTION fencewatch.held_types() RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    clock timestamptz := clock_timestamp();
    today date := (clock AT TIME ZONE 'UTC')::date;
    is_suspended boolean := fencewatch.suspension() IS NOT NULL;
BEGIN
    RETURN ARRAY(SELECT name FROM fencewatch.job_type
                  WHERE held_until > clock OR key_expires_on <= today OR is_suspended
                 UNION ALL
                 SELECT job_type FROM fencewatch.rate_limit WHERE until > clock);
END $$;

-- Return the job types open to foreign workers, which do not stamp effects. Like held_types(), it runs once per
-- statement.
CREATE OR REPLACE FUNCTION fencewatch.foreign_types() RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(array_agg(name), '{}') FROM fencewatch.job_type WHERE foreign_claims
$$;

-- Each update of an item is validated by one of the functions below; triggers.sql says which. They check the state
-- transition and fill in columns that a statement may omit. They run with the writer's privileges, so current_user is
-- the writer. Inside an action's function, that is the function's owner.

-- Reject changes to an item's identity, payload or priority. Only key rotation (operations/rotation.sql) may write a
-- new digest, and nothing else with it. Only a foreign row may get another job type (foreign.sql).
CREATE OR REPLACE FUNCTION fencewatch.guard_identity() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_user = 'fencewatch_owner' AND NEW.job_type <> OLD.job_type THEN
        IF fencewatch.is_assignment(OLD, NEW) THEN
            RETURN NEW;
        END IF;
    END IF;
    IF NEW.tenant_id <> OLD.tenant_id OR NEW.operation_id <> OLD.operation_id
       OR NEW.payload_hash <> OLD.payload_hash OR NEW.payload_ref <> OLD.payload_ref
       OR NEW.job_type <> OLD.job_type OR NEW.enqueued_at <> OLD.enqueued_at THEN
        RAISE EXCEPTION 'identity, payload and first-seen time of an item never change' USING ERRCODE = 'FW002';
    END IF;
    IF NEW.claim_priority <> OLD.claim_priority THEN
        RAISE EXCEPTION 'the priority of an item is set when it is enqueued, and never changes' USING ERRCODE = 'FW002';
    END IF;
    IF NEW.op_digest IS DISTINCT FROM OLD.op_digest
       AND (current_user <> 'fencewatch_owner'
            OR fencewatch.changes_more(OLD, NEW, '{op_digest,digest_key_version}')) THEN
        RAISE EXCEPTION 'a digest changes by rotation only, and nothing with it' USING ERRCODE = 'FW002';
    END IF;
    RETURN NEW;
END $$;

-- Adapt a claim by a worker older than schema 3, recognised by the missing `knows_pending`. Such a worker sends
-- idempotency keys in the old format, and mistakes a pending response for success. If nothing was sent yet, switch the
-- item to the old key format. Otherwise mark the item so that the worker does not act.
CREATE OR REPLACE FUNCTION fencewatch.for_old_worker(item fencewatch.work_item) RETURNS fencewatch.work_item
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF item.idempotency_key IS NULL AND item.pending_since IS NULL THEN
        RETURN item;
    END IF;
    IF (item.effect_fence IS NOT NULL OR fencewatch.may_be_lost(item.enqueue_timeline, fencewatch.timeline()))
       AND EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = item.job_type AND t.target IN ('B', 'C')) THEN
        item.effect_system := '?';
        item.cleared_for_attempt := NULL;
    ELSE
        item.idempotency_key := NULL;
    END IF;
    RETURN item;
END $$;

-- Validate a claim of a queued item, or a takeover after an expired lease. If the row must not be claimed, skip it
-- without an error, because a foreign worker's statements expect none. An item that was enqueued before its job type
-- was registered gets its max_attempts at the first claim.
CREATE OR REPLACE FUNCTION fencewatch.guard_claim() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock timestamptz := clock_timestamp();
    unspent int := 0;
BEGIN
    IF OLD.state <> 'queued' THEN
        IF OLD.state <> 'claimed' THEN
            RAISE EXCEPTION 'no arrow from % to claimed', OLD.state USING ERRCODE = 'FW002';
        ELSIF OLD.lease_expires_at >= clock THEN
            RAISE EXCEPTION 'the lease of fence % still runs', OLD.fence USING ERRCODE = 'FW002';
        ELSIF ARRAY[OLD.job_type::text, fencewatch.hold_key(OLD.job_type, OLD.tenant_digest)]
              && fencewatch.held_work() THEN
            RETURN NULL;
        END IF;
        -- The claim before this one does not count if its handler never started, or if it ran beside others.
        unspent := (OLD.waiting_in_worker
                    OR NOT OLD.runs_alone AND OLD.stamping_fence IS NOT DISTINCT FROM OLD.fence)::int;
    END IF;
    IF NEW.fence <> OLD.fence + 1
       OR NEW.attempts <> OLD.attempts + 1
       OR NEW.attempts > OLD.max_attempts + unspent
       OR NEW.max_attempts NOT IN (OLD.max_attempts, NEW.attempts)
       OR NEW.unspent_attempts <> OLD.unspent_attempts
       OR NEW.lease_expires_at NOT BETWEEN clock - interval '24 hours' AND clock + interval '24 hours' THEN
        RAISE EXCEPTION 'a claim takes one fence, one attempt that is left, and a lease of a day at most'
            USING ERRCODE = 'FW002';
    END IF;
    IF NEW.effect_fence IS DISTINCT FROM OLD.effect_fence
       OR NEW.effect_at IS DISTINCT FROM OLD.effect_at
       OR NEW.effect_system <> OLD.effect_system THEN
        RAISE EXCEPTION 'a claim leaves the stamps of earlier ones alone' USING ERRCODE = 'FW002';
    END IF;
    IF OLD.start_when_approved IS NOT NULL OR NEW.start_when_approved IS NOT NULL OR NEW.fault <> '' THEN
        RAISE EXCEPTION 'its first run waits for a person to approve it' USING ERRCODE = 'FW002';
    END IF;
    -- A failover may lose a claim. A plain fence + 1 would then be given out twice; the timeline makes it new.
    NEW.timeline_shift := fencewatch.next_shift(OLD.fence, OLD.timeline_shift, fencewatch.timeline(),
                                                fencewatch.fence_base());
    NEW.fence := fencewatch.next_fence(OLD.fence, fencewatch.timeline() + NEW.timeline_shift, fencewatch.fence_base());
    IF NEW.stamping_fence IS DISTINCT FROM OLD.stamping_fence THEN
        NEW.stamping_fence := NEW.fence;   -- a worker that stamps its effects
    ELSIF fencewatch.may_be_lost(OLD.enqueue_timeline, fencewatch.timeline())
          AND NOT fencewatch.is_foreign(OLD.job_type) THEN
        RETURN NULL;   -- an earlier claim may have begun, and a failover may have lost its stamp
    ELSE
        NEW.foreign_claimed := true;   -- a worker that stamps nothing
        NEW.waiting_in_worker := false;
        IF NOT EXISTS (SELECT FROM fencewatch.job_type t
                        WHERE t.name = OLD.job_type AND t.target IN ('A', 'E')) THEN
            NEW.effect_system := '?';
        END IF;
    END IF;
    IF unspent = 1 THEN
        -- The item gets another attempt. An item of type D does not get it here, because nobody may take it over while
        -- it is claimed.
        NEW.unspent_attempts := OLD.unspent_attempts + 1;
        NEW.max_attempts := NEW.max_attempts
                            + (SELECT count(*) FROM fencewatch.job_type t
                                WHERE t.name = OLD.job_type AND t.target <> 'D');
    END IF;
    IF OLD.waiting_in_worker THEN
        NEW.cleared_for_attempt := fencewatch.still_cleared(OLD, fencewatch.timeline());   -- its handler never started
    ELSIF OLD.cleared_for_attempt IS NOT NULL
          AND (fencewatch.may_be_lost((OLD.fence >> 32) - OLD.timeline_shift, fencewatch.timeline())
               OR fencewatch.moved_since(OLD, OLD.updated_at)) THEN
        NEW.cleared_for_attempt := NULL;   -- the answer no longer counts: see fencewatch.still_cleared
    END IF;
    IF OLD.effect_system = '' AND OLD.max_attempts = 1 AND OLD.attempts = 0
       AND NOT fencewatch.is_foreign(OLD.job_type) THEN
        NEW.max_attempts := greatest(1, (SELECT max_attempts FROM fencewatch.job_type WHERE name = OLD.job_type));
    END IF;
    IF NEW.outcome_code IS DISTINCT FROM 'knows_pending' AND NEW.stamping_fence = NEW.fence THEN
        NEW := fencewatch.for_old_worker(NEW);
    END IF;
    IF (octet_length(NEW.lease_owner) BETWEEN 1 AND 200) IS NOT TRUE THEN   -- foreign workers may have any name
        NEW.lease_owner := left(coalesce(nullif(NEW.lease_owner, ''), '?'), 200);
    END IF;
    NEW.claimed_at := clock;
    NEW.progress := 0;
    NEW.progress_at := clock;
    NEW.outcome_code := NULL;
    NEW.updated_at := clock;
    RETURN NEW;
END $$;

-- Validate an update that keeps state and fence. For a claimed item this is a heartbeat or an effect stamp. Any other
-- item can only be postponed (fencewatch.hold_first_runs, fencewatch.put_off), except by a superuser, who could disable
-- the guard anyway. Only the wait for another release can be cut short (jobs/registration/deploys.sql). Programs that
-- use an adopted table may also change max_attempts and their own columns.
CREATE OR REPLACE FUNCTION fencewatch.guard_heartbeat() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock timestamptz := clock_timestamp();
BEGIN
    IF OLD.state <> 'claimed' THEN
        IF current_setting('is_superuser') = 'on'
           OR NEW.job_type <> OLD.job_type   -- guard_identity judges this
           OR current_user = 'fencewatch_owner' AND NEW.claim_limit_key IS DISTINCT FROM OLD.claim_limit_key
              AND NOT fencewatch.changes_more(OLD, NEW, '{claim_limit_key}')   -- protocol/limit_keys.sql
           OR current_user = 'fencewatch_owner' AND OLD.state = 'queued'
              AND (NEW.available_at > OLD.available_at OR OLD.outcome_code = 'away:release')
              AND (NEW.start_when_approved IS NOT DISTINCT FROM OLD.start_when_approved
                   OR OLD.fence = 0 AND OLD.start_when_approved IS NULL AND NEW.start_when_approved = OLD.available_at)
              AND NOT fencewatch.changes_more(OLD, NEW, '{available_at,start_when_approved}') THEN
            RETURN NEW;
        END IF;
        IF fencewatch.is_adopted_type(OLD.job_type)
           AND NOT fencewatch.changes_more(OLD, NEW, '{max_attempts,updated_at}') THEN
            -- In the other states, look-ups and retention count from this time.
            NEW.updated_at := CASE OLD.state WHEN 'queued' THEN fencewatch.queued_time(NEW.updated_at, clock)
                                             ELSE OLD.updated_at END;
            RETURN NEW;
        END IF;
        RAISE EXCEPTION 'an item that is % changes by a verb only', OLD.state USING ERRCODE = 'FW002';
    END IF;
    IF NEW.attempts <> OLD.attempts
       OR NEW.lease_owner IS DISTINCT FROM OLD.lease_owner
       OR NEW.max_attempts <> OLD.max_attempts AND NOT fencewatch.is_adopted_type(OLD.job_type)
       OR NEW.unspent_attempts <> OLD.unspent_attempts
       OR NEW.stamping_fence IS DISTINCT FROM OLD.stamping_fence
       OR NEW.available_at <> OLD.available_at
       OR NEW.outcome_code IS DISTINCT FROM OLD.outcome_code
       OR NEW.fault <> ''
       OR NEW.lease_expires_at <> OLD.lease_expires_at
          AND NEW.lease_expires_at NOT BETWEEN clock - interval '24 hours' AND clock + interval '24 hours' THEN
        RAISE EXCEPTION 'a claim''s holder moves its progress, its stamp, and its lease by a day at most'
            USING ERRCODE = 'FW002';
    END IF;
    IF NEW.progress > OLD.progress THEN
        NEW.progress_at := clock;
    ELSIF NEW.progress < OLD.progress THEN
        RAISE EXCEPTION 'progress never falls' USING ERRCODE = 'FW002';
    END IF;
    IF NEW.updated_at <> OLD.updated_at THEN
        NEW.updated_at := clock;
    END IF;
    IF NEW.effect_fence IS DISTINCT FROM OLD.effect_fence OR NEW.effect_at IS DISTINCT FROM OLD.effect_at THEN
        IF current_user = 'fencewatch_owner' AND OLD.effect_fence = OLD.fence
           AND coalesce(NEW.effect_fence < OLD.fence, OLD.first_effect_at >= OLD.claimed_at) THEN
            RETURN NEW;   -- fencewatch.withdraw_stamp
        END IF;
        IF NEW.effect_fence IS DISTINCT FROM NEW.fence THEN
            RAISE EXCEPTION 'an effect is stamped with the fence of its claim' USING ERRCODE = 'FW002';
        END IF;
        NEW.effect_at := clock;
        NEW.first_effect_at := coalesce(OLD.first_effect_at, clock);
    ELSIF NEW.effect_system <> OLD.effect_system THEN
        RAISE EXCEPTION 'a system is named by the stamp of an effect alone' USING ERRCODE = 'FW002';
    END IF;
    RETURN NEW;
END $$;

-- Validate the end of a claim, by its worker or by the sweep. Leaving any other state requires a new fence.
CREATE OR REPLACE FUNCTION fencewatch.guard_leave() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF OLD.state <> 'claimed' THEN
        RAISE EXCEPTION 'no arrow from % to %', OLD.state, NEW.state USING ERRCODE = 'FW002',
            HINT = 'Only a claimed row changes its state by UPDATE. People redrive, approve and close the others on'
                   ' the pages of Fencewatch.';
    END IF;
    IF NEW.attempts <> OLD.attempts
       OR NEW.effect_fence IS DISTINCT FROM OLD.effect_fence
       OR NEW.effect_system <> OLD.effect_system
       OR NEW.effect_at IS DISTINCT FROM OLD.effect_at
       OR NEW.stamping_fence IS DISTINCT FROM OLD.stamping_fence THEN
        RAISE EXCEPTION 'attempts are never reset and stamps never erased' USING ERRCODE = 'FW002';
    END IF;
    -- Most completions already have every value that is assigned below. Returning the row unchanged saves building it
    -- again.
    IF NEW.state = 'succeeded' AND NEW.max_attempts = OLD.max_attempts AND NEW.unspent_attempts = OLD.unspent_attempts
       AND NEW.lease_owner IS NULL AND NEW.lease_expires_at IS NULL AND NOT NEW.waiting_in_worker AND NEW.fault = ''
       AND NEW.claim_limit_key IS NULL AND octet_length(NEW.outcome_code) BETWEEN 1 AND 100
       AND NEW.updated_at BETWEEN clock_timestamp() - interval '1 millisecond' AND clock_timestamp() THEN
        RETURN NEW;
    END IF;
    IF NEW.state IN ('queued', 'quarantined') AND OLD.effect_fence = OLD.fence
       AND (current_user = 'fencewatch_owner' AND NEW.outcome_code IN ('pending', 'away:rate_limited', 'retry'))
           IS NOT TRUE THEN   -- fencewatch.defer and fencewatch.retry
        RAISE EXCEPTION 'begun under this claim: neither released nor quarantined, the effect may have happened'
            USING ERRCODE = 'FW002';
    END IF;
    IF NEW.state = 'queued' AND fencewatch.started_unstamped(OLD) THEN
        RAISE EXCEPTION 'the handler of a type D has started: not released, it may have acted' USING ERRCODE = 'FW002';
    END IF;
    IF NEW.max_attempts - OLD.max_attempts NOT IN (0, 1) AND NOT fencewatch.is_adopted_type(OLD.job_type)
       OR NEW.unspent_attempts NOT BETWEEN OLD.unspent_attempts AND OLD.unspent_attempts
              + (NEW.state = 'queued')::int THEN
        RAISE EXCEPTION 'room for one more attempt at a time, and one back at most to an item that is queued again'
            USING ERRCODE = 'FW002';
    END IF;

    IF NEW.unspent_attempts > OLD.unspent_attempts AND OLD.effect_fence IS DISTINCT FROM OLD.fence THEN
        NEW.cleared_for_attempt := fencewatch.still_cleared(OLD, fencewatch.timeline());
    END IF;
    IF NEW.state = 'unknown' AND fencewatch.started_unstamped(OLD) THEN
        NEW := fencewatch.with_start_stamped(NEW, OLD);
    END IF;
    NEW.outcome_code := left(nullif(NEW.outcome_code, ''), 100);
    NEW.fault := CASE NEW.state WHEN 'quarantined' THEN left(NEW.fault, 200) ELSE '' END;
    NEW.lease_owner := NULL;
    NEW.lease_expires_at := NULL;
    NEW.waiting_in_worker := false;
    NEW.claim_limit_key := NULL;   -- the next claim may be able to read a payload that this one could not
    IF NEW.state <> 'queued' OR NOT fencewatch.is_adopted_type(OLD.job_type) THEN
        NEW.updated_at := clock_timestamp();
    ELSIF NEW.attempts < NEW.max_attempts THEN
        NEW.updated_at := greatest(fencewatch.queued_time(NEW.updated_at, clock_timestamp()), clock_timestamp());
    ELSE   -- no worker would claim it again, and no page would show it
        NEW.state := 'unknown';
        NEW.updated_at := clock_timestamp();
    END IF;
    RETURN NEW;
END $$;

-- Validate an operator action, a reconcile (operations/), a webhook or a cancellation (jobs/). Each raises the fence,
-- so that the former worker can no longer write. The guard repeats the rule that the action's function checks, so that
-- writing to the table directly allows nothing more.
CREATE OR REPLACE FUNCTION fencewatch.guard_verb() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    timeline bigint := fencewatch.timeline();
    by_verb text := nullif(current_setting('fencewatch.action', true), '')::jsonb ->> 'verb';
    changes text[] := ARRAY['state', 'fence', 'outcome_code']
        || (SELECT v.changes FROM fencewatch.verbs() v WHERE v.verb = by_verb);
    -- An action grants one more attempt. A team's own table may have no limit (0), or attempts beyond its limit.
    most_attempts int := greatest(OLD.attempts + 1, CASE WHEN OLD.state IN ('unknown', 'failed_terminal')
                                                         THEN OLD.max_attempts ELSE OLD.max_attempts + 1 END);
    -- A claim that ended in quarantine did nothing, and neither did one that is revoked before it began.
    did_nothing boolean := NEW.state = 'queued'
    AND (OLD.state = 'claimed' OR OLD.state = 'quarantined' AND OLD.stamping_fence IS NOT DISTINCT FROM OLD.fence);
BEGIN
    IF by_verb = 'void' AND current_user = 'fencewatch_owner' THEN
        RETURN fencewatch.guard_void(OLD, NEW);   -- protocol/late_outcomes.sql
    ELSIF by_verb = 'webhook' AND current_user = 'fencewatch_owner' AND NEW.fence > OLD.fence THEN
        IF OLD.state NOT IN ('queued', 'claimed', 'unknown') OR NEW.state NOT IN ('succeeded', 'failed_terminal') THEN
            RAISE EXCEPTION 'no arrow from % to % by a webhook', OLD.state, NEW.state USING ERRCODE = 'FW002';
        END IF;
    ELSIF by_verb = 'cancel' AND current_user = 'fencewatch_owner' AND NEW.fence > OLD.fence THEN
        IF NEW.state <> 'failed_terminal' OR fencewatch.cancel_refusal(OLD) IS NOT NULL THEN
            RAISE EXCEPTION 'a cancellation ends an item that has never begun' USING ERRCODE = 'FW002';
        END IF;
    ELSIF by_verb = 'sweep' AND current_user = 'fencewatch_owner' THEN
        RETURN fencewatch.guard_restored(OLD, NEW);
    ELSIF NEW.fence < OLD.fence
       OR OLD.state = 'succeeded'
       OR OLD.state = 'claimed' AND NEW.state NOT IN ('queued', 'unknown') AND by_verb IS DISTINCT FROM 'abandon'
       OR OLD.state = 'quarantined' AND NEW.state = 'unknown' AND by_verb = 'verdict'
       OR current_user <> 'fencewatch_actions'
          AND (current_user <> 'fencewatch_reconciling'
               OR OLD.state <> 'unknown' AND (OLD.state NOT IN ('quarantined', 'queued') OR NEW.state <> 'succeeded'))
          -- fencewatch.abandon_items
          AND (current_user = 'fencewatch_owner' AND by_verb IN ('revoke', 'abandon', 'reject')
               AND NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = OLD.job_type AND t.retired_at IS NULL))
              IS NOT TRUE THEN
        RAISE EXCEPTION 'only a claim moves the fence' USING ERRCODE = 'FW002';
    ELSIF NOT fencewatch.verb_may(by_verb, NEW.state, OLD.op_digest, OLD.fence) THEN
        RAISE EXCEPTION 'no arrow from % to % by this verb, as the item stands', OLD.state, NEW.state
            USING ERRCODE = 'FW002';
    END IF;
    IF OLD.state = 'claimed' AND NEW.state = 'queued' THEN
        IF (OLD.effect_fence = OLD.fence
            OR OLD.stamping_fence IS DISTINCT FROM OLD.fence
            OR fencewatch.started_unstamped(OLD))
           AND NOT EXISTS (SELECT FROM fencewatch.job_type t
                            WHERE t.name = OLD.job_type AND t.target IN ('A', 'E')) THEN
            RAISE EXCEPTION
                'begun under this claim, or by a worker that does not stamp: not queued, the effect may have happened'
                USING ERRCODE = 'FW002';
        END IF;
    END IF;
    IF fencewatch.changes_more(OLD, NEW, changes)
       OR NEW.max_attempts NOT BETWEEN OLD.max_attempts AND most_attempts
       OR NEW.unspent_attempts NOT BETWEEN OLD.unspent_attempts AND OLD.unspent_attempts + did_nothing::int
       OR NEW.cleared_for_attempt IS DISTINCT FROM OLD.cleared_for_attempt
          AND (NEW.cleared_for_attempt <> OLD.attempts + 1 OR OLD.state <> 'unknown') THEN
        RAISE EXCEPTION 'a verb changes its own columns, and leaves attempts, stamps and identity alone'
            USING ERRCODE = 'FW002';
    END IF;

    NEW := fencewatch.with_next_fence(NEW, OLD);
    IF OLD.state = 'claimed' THEN
        IF fencewatch.started_unstamped(OLD) THEN
            NEW := fencewatch.with_start_stamped(NEW, OLD);
        END IF;
        NEW.cleared_for_attempt := NULL;
    ELSIF OLD.state = 'quarantined' AND fencewatch.may_have_run(OLD, fencewatch.restored_timeline()) THEN
        NEW.cleared_for_attempt := NULL;
    ELSIF OLD.state = 'queued' AND fencewatch.may_be_lost((OLD.fence >> 32) - OLD.timeline_shift, timeline) THEN
        NEW.cleared_for_attempt := NULL;   -- the new fence would hide the failover from guard_claim
    END IF;
    -- An item of type A is queued again although its claim had begun. If its job type had another target at that time,
    -- the effect may have happened.
    IF NEW.unspent_attempts > OLD.unspent_attempts AND OLD.stamping_fence = OLD.fence
       AND OLD.effect_fence IS DISTINCT FROM OLD.fence THEN
        NEW.cleared_for_attempt := fencewatch.still_cleared(OLD, timeline);
    END IF;
    NEW.outcome_code := left(nullif(NEW.outcome_code, ''), 100);
    NEW.closed := CASE NEW.state WHEN 'unknown' THEN OLD.state = 'unknown' AND NEW.closed
                                 ELSE NEW.state = 'failed_terminal' AND by_verb NOT IN ('reconcile', 'webhook') END;
    IF OLD.state = 'unknown' AND NEW.state = 'queued' THEN
        NEW.pending_since := NULL;   -- it did not happen after all
    END IF;
    NEW.fault := '';
    NEW.start_when_approved := NULL;
    NEW.lease_owner := NULL;
    NEW.lease_expires_at := NULL;
    NEW.waiting_in_worker := false;
    NEW.updated_at := CASE NEW.state WHEN OLD.state THEN OLD.updated_at ELSE clock_timestamp() END;
    RETURN NEW;
END $$;

-- The guard's part of void_decisions. An unknown item starts afresh: it is reopened, its settle time restarts, and it
-- is scheduled for reconciling again.
CREATE OR REPLACE FUNCTION fencewatch.guard_void(former fencewatch.work_item, item fencewatch.work_item)
RETURNS fencewatch.work_item
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF former.state = 'succeeded'
       OR item.state <> (CASE former.state WHEN 'failed_terminal' THEN former.state ELSE 'unknown' END)
       OR fencewatch.changes_more(former, item, '{state,fence,outcome_code}') THEN
        RAISE EXCEPTION 'no arrow from % to % by a late outcome', former.state, item.state USING ERRCODE = 'FW002';
    END IF;
    item := fencewatch.with_next_fence(item, former);
    IF item.state = 'failed_terminal' THEN
        RETURN item;
    END IF;
    IF fencewatch.started_unstamped(former) THEN
        item := fencewatch.with_start_stamped(item, former);
    END IF;
    item.cleared_for_attempt := NULL;
    item.closed := false;
    item.fault := '';
    item.start_when_approved := NULL;
    item.lease_owner := NULL;
    item.lease_expires_at := NULL;
    item.waiting_in_worker := false;
    item.updated_at := clock_timestamp();
    RETURN item;
END $$;

-- Reject changes to append-only rows. The trigger's argument may name one role that can delete them, for retention.
CREATE OR REPLACE FUNCTION fencewatch.refuse_removal() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF TG_OP = 'DELETE' AND current_user = TG_ARGV[0] THEN
        RETURN OLD;
    END IF;
    RAISE EXCEPTION '% rows are never removed by %', TG_TABLE_NAME, TG_OP USING ERRCODE = 'FW003';
END $$;

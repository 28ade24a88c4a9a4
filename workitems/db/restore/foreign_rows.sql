-- Rows of foreign workers after a restore. These workers ask no system before they act, so they would run again what
-- ran in the lost time. Such rows are hidden from their claim (policies.sql), and the sweep makes them unknown.

-- The first timeline after the last restore that may have lost something. If there was none, a number below all
-- timelines: those of a tenant that came from another server may be negative.
CREATE OR REPLACE FUNCTION fencewatch.restored_timeline() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(max(e.first_timeline), -4294967296)
      FROM fencewatch.epoch e
     WHERE e.kind <> 'first' AND NOT fencewatch.nothing_lost(e.from_timeline, e.first_timeline)
$$;

-- Whether a row of foreign workers may have run in the time that a restore lost, and nobody has found out since. A row
-- of the resend period has the timeline from before the restore, too.
CREATE OR REPLACE FUNCTION fencewatch.may_have_run(item fencewatch.work_item, restored bigint) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT item.enqueue_timeline < restored
           AND (item.cleared_for_attempt IS NULL OR (item.fence >> 32) - item.timeline_shift < restored)
           AND fencewatch.is_foreign(item.job_type)
           AND NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = item.job_type AND t.target IN ('A', 'E'))
$$;

-- Make such rows unknown when they are due, or when their lease has run out; at most max_rows of each state and job
-- type. Of the queued rows it reads only the oldest, so that a backlog costs nothing: no worker takes a hidden row, so
-- each of them gets there.
CREATE OR REPLACE FUNCTION fencewatch.park_restored(max_rows int) RETURNS SETOF bytea
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    restored bigint := fencewatch.restored_timeline();
    clock timestamptz := clock_timestamp();
    places tid[];
BEGIN
    IF restored < 0 THEN
        RETURN;
    END IF;
    places := ARRAY(
        SELECT found.ctid
          FROM fencewatch.job_type t
         CROSS JOIN LATERAL ((SELECT q.ctid, q.enqueue_timeline FROM fencewatch.work_item q
                               WHERE q.state = 'queued' AND q.job_type = t.name AND q.available_at <= clock
                               ORDER BY q.available_at
                               LIMIT max_rows)
                             UNION ALL
                             (SELECT c.ctid, c.enqueue_timeline FROM fencewatch.work_item c
                               WHERE c.state = 'claimed' AND c.attempts > 0 AND c.job_type = t.name
                                 AND c.lease_expires_at < clock
                               ORDER BY c.claimed_at
                               LIMIT max_rows)) found
         WHERE fencewatch.is_foreign(t.name) AND t.target NOT IN ('A', 'E') AND found.enqueue_timeline < restored);
    PERFORM set_config('fencewatch.action', '{"verb": "sweep", "why": "it may have run before a restore"}', true);
    RETURN QUERY
    WITH chosen AS MATERIALIZED (
        SELECT l.tenant_id, l.operation_id, l.state, l.fence
          FROM fencewatch.work_item l
         WHERE l.ctid = ANY (places)
           AND (l.state || '' = 'queued' OR l.lease_expires_at < clock)
           AND fencewatch.may_have_run(l, restored)
           FOR UPDATE SKIP LOCKED)
    UPDATE fencewatch.work_item w
       SET state = 'unknown', fence = w.fence + 1, outcome_code = 'restored'
      FROM chosen c
     WHERE w.tenant_id = c.tenant_id
       AND w.operation_id = c.operation_id
       AND w.state = c.state
       AND w.fence = c.fence
    RETURNING w.op_digest;
    PERFORM set_config('fencewatch.action', '', true);
END $$;

-- The guard of that write. The new fence shows pages that a claim may be lost, and is one that no earlier worker has.
CREATE OR REPLACE FUNCTION fencewatch.guard_restored(was fencewatch.work_item, item fencewatch.work_item)
RETURNS fencewatch.work_item
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF was.state NOT IN ('queued', 'claimed') OR item.state <> 'unknown'
       OR NOT fencewatch.may_have_run(was, fencewatch.restored_timeline())
       OR fencewatch.changes_more(was, item, '{state,fence,outcome_code}') THEN
        RAISE EXCEPTION 'a sweep moves the fence only of a row that may have run before a restore'
            USING ERRCODE = 'FW002';
    END IF;
    item.fence := fencewatch.next_fence(was.fence, fencewatch.timeline() + was.timeline_shift,
                                        fencewatch.fence_base());
    item.cleared_for_attempt := NULL;
    item.lease_owner := NULL;
    item.lease_expires_at := NULL;
    item.updated_at := clock_timestamp();
    RETURN item;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.restored_timeline, fencewatch.may_have_run
    TO fencewatch_worker, fencewatch_actions, fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION fencewatch.park_restored TO fencewatch_keeping;

-- Epochs (docs/operate/backup-and-restore.md). A restore may lower the server's timeline or leave it unchanged, so each
-- epoch adds an offset to the timeline. The rest of the protocol then treats a restore like a failover.

-- Return a string that identifies this database. A dump, a copy and pg_upgrade each change it; a standby has its
-- primary's. It stays the same during a session, so it can be IMMUTABLE, and plans hold the string.
CREATE OR REPLACE FUNCTION fencewatch.database_identity() RETURNS text
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN concat_ws('/', (pg_control_system()).system_identifier,
                     (SELECT d.oid FROM pg_database d WHERE d.datname = current_database()),
                     'fencewatch.epoch'::regclass::oid);
END $$;

-- Return why the database is suspended, or null if it is not. Every claim calls this.
CREATE OR REPLACE FUNCTION fencewatch.suspension() RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT CASE WHEN e.suspended_because IS NOT NULL THEN e.suspended_because
                        WHEN e.identity <> fencewatch.database_identity() OR e.base <> fencewatch.epoch_base()
                        THEN 'other_database'
                        WHEN e.kind = 'claimed' AND NOT fencewatch.nothing_lost(e.from_timeline, e.first_timeline)
                        THEN 'awaits_confirmation' END
              FROM fencewatch.epoch e
             ORDER BY e.number DESC
             LIMIT 1);
END $$;

-- Suspend all work for a finding about one epoch, until a new epoch starts. If the database is already suspended, keep
-- the first reason. Return false, and change nothing, if that epoch has ended: the next one may explain the finding.
CREATE OR REPLACE FUNCTION fencewatch.suspend_epoch(of_epoch int, because text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM FROM fencewatch.epoch e WHERE e.number = of_epoch AND e.suspended_because IS NULL
        FOR NO KEY UPDATE;   -- this waits for start_epoch, whose new row only the next statement can see
    IF EXISTS (SELECT FROM fencewatch.epoch e WHERE e.number > of_epoch) THEN
        RETURN false;
    END IF;
    UPDATE fencewatch.epoch e SET suspended_at = clock_timestamp(), suspended_because = because
     WHERE e.number = of_epoch AND e.suspended_because IS NULL;
    IF FOUND THEN
        PERFORM fencewatch.enter('suspend', 'applied', of_subject => jsonb_build_object('because', because),
                                 why => nullif(current_setting('fencewatch.reason', true), ''));
    END IF;
    RETURN true;
END $$;

-- Suspend the newest epoch, for a reason that no new epoch removes, such as an operator's command.
CREATE OR REPLACE FUNCTION fencewatch.suspend(because text) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    newest int;
BEGIN
    LOOP
        -- Wait for a start_epoch also if the epoch is suspended, because the next one will not be.
        SELECT e.number INTO newest FROM fencewatch.epoch e ORDER BY e.number DESC LIMIT 1 FOR NO KEY UPDATE;
        EXIT WHEN fencewatch.suspend_epoch(newest, because);
    END LOOP;
END $$;

-- Return the timeline to record on a new item. During the resend period this is a timeline from before the restore,
-- because the item may have been enqueued and run in the interval that the restore lost.
CREATE OR REPLACE FUNCTION fencewatch.enqueue_timeline() RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF fencewatch.epoch_base() = 0 THEN
        RETURN fencewatch.timeline();
    END IF;
    RETURN coalesce((SELECT min(e.from_timeline) FROM fencewatch.epoch e WHERE e.resend_until > clock_timestamp()),
                    fencewatch.timeline());
END $$;

-- Rewrite fencewatch.epoch_base() to return the current epoch's base.
CREATE OR REPLACE FUNCTION fencewatch.write_epoch_base() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    EXECUTE format('CREATE OR REPLACE FUNCTION fencewatch.epoch_base() RETURNS bigint'
                   ' LANGUAGE sql STABLE PARALLEL SAFE RETURN %L::bigint',
                   (SELECT e.base FROM fencewatch.epoch e ORDER BY e.number DESC LIMIT 1));
END $$;
SELECT fencewatch.write_epoch_base();

-- Return the time up to which this database is known to be complete: the last check-in before the restore.
CREATE OR REPLACE FUNCTION fencewatch.whole_until(e fencewatch.epoch) RETURNS timestamptz
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(max(r.seen_at), (SELECT max(o.started_at) FROM fencewatch.epoch o WHERE o.kind <> 'claimed'))
      FROM fencewatch.server_run r
     WHERE r.epoch >= (SELECT max(o.number) FROM fencewatch.epoch o WHERE o.kind IN ('first', 'lossy'))
       AND r.seen_at <= coalesce(e.seen_at, 'infinity')
       AND (r.started_at <> pg_postmaster_start_time() OR e.identity <> fencewatch.database_identity())
$$;

-- Start the epoch that follows number `after`. The primary key rejects a concurrent second attempt.
--
-- The epoch's first timeline exceeds every timeline known to this database or to a high-water mark. An earlier epoch
-- may itself have been lost without trace, so the clock is used too: the timeline is at least the number of hours since
-- 2026, and a fence's lower half starts at the millisecond of that hour. Fences stay below 2^53 for two centuries.
CREATE OR REPLACE FUNCTION fencewatch.start_epoch(after int, of_kind text, resend interval, since timestamptz)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '10s' AS $$
DECLARE
    clock timestamptz := clock_timestamp();
    milliseconds bigint := greatest(0, extract(epoch FROM clock - '2026-01-01 00:00Z') * 1000);
    timeline bigint := fencewatch.timeline();
    e fencewatch.epoch;
    last_run bigint := (SELECT max(r.timeline) FROM fencewatch.server_run r);
    made fencewatch.epoch;
BEGIN
    -- Otherwise a claim could see the new epoch, and still have a plan with the old timeline.
    LOCK TABLE fencewatch.work_item IN EXCLUSIVE MODE;
    SELECT * INTO STRICT e FROM fencewatch.epoch WHERE number = after FOR UPDATE;
    made.number := after + 1;
    made.started_at := clock;
    made.kind := of_kind;
    made.installation := coalesce(e.installation, gen_random_uuid());
    made.identity := fencewatch.database_identity();
    made.from_timeline := CASE WHEN e.identity <> made.identity THEN greatest(last_run, e.first_timeline)
                               ELSE timeline END;
    made.first_timeline := 1 + greatest(
        milliseconds / 3600000, timeline, made.from_timeline, last_run, e.seen_timeline,
        (SELECT max(f.to_timeline) FROM fencewatch.lossless_failover f),
        (SELECT max(w.enqueue_timeline) FROM fencewatch.work_item w WHERE w.state <> 'succeeded'));
    made.base := ((made.first_timeline - timeline + (fencewatch.epoch_base() >> 32)) << 32) + milliseconds % 3600000;
    IF of_kind = 'lossy' THEN
        made.lost_since := least(coalesce(since, fencewatch.whole_until(e)), clock);
        made.lost_until := clock;
        made.resend_until := clock + resend;
    ELSIF of_kind = 'proved' THEN
        -- The mark knows that these claims were made, but not how they went on.
        UPDATE fencewatch.work_item w SET enqueue_timeline = 0, cleared_for_attempt = NULL
         WHERE w.state = 'claimed' AND w.attempts > 0;
    END IF;
    INSERT INTO fencewatch.epoch SELECT made.*;
    PERFORM fencewatch.write_epoch_base();
    PERFORM fencewatch.enter(
        'restored', 'applied', why => nullif(current_setting('fencewatch.reason', true), ''),
        of_subject => jsonb_build_object('epoch', made.number, 'kind', of_kind, 'lost_since', made.lost_since,
                                         'lost_until', made.lost_until, 'resend_until', made.resend_until));
END $$;

-- Stop treating new operations as possible resends. Return false if no resend period is active.
CREATE OR REPLACE FUNCTION fencewatch.end_resend_period() RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.epoch e SET resend_until = clock_timestamp() WHERE e.resend_until > clock_timestamp();
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM fencewatch.enter('end_resend_period', 'applied',
                             why => nullif(current_setting('fencewatch.reason', true), ''));
    RETURN true;
END $$;

GRANT SELECT ON epoch TO fencewatch_web, fencewatch_keeper, fencewatch_keeping, fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.suspension()
    TO fencewatch_web, fencewatch_worker, fencewatch_keeper, fencewatch_keeping, fencewatch_actions,
       fencewatch_reconciler, fencewatch_reconciling, fencewatch_intake;
GRANT EXECUTE ON FUNCTION fencewatch.epoch_base(), fencewatch.next_fence(bigint, bigint, bigint),
    fencewatch.first_enqueued(timestamptz), fencewatch.server_timeline()
    TO fencewatch_web, fencewatch_worker, fencewatch_keeping, fencewatch_actions, fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION fencewatch.suspend(text), fencewatch.suspend_epoch(int, text) TO fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.next_shift TO fencewatch_worker, fencewatch_actions, fencewatch_reconciling;
GRANT EXECUTE ON FUNCTION fencewatch.with_next_fence TO fencewatch_actions, fencewatch_reconciling;

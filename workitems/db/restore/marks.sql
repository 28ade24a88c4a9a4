-- Restore detection. Processes keep a high-water mark outside the database, and send it back for comparison (marks.py).
-- A mark is a JSON object. The database issues and signs `timeline`, `run` and `serial`. The process advances `lsn` and
-- `at` with each claim and each `begin`, so that the mark is never behind an effect. Times are in microseconds.

CREATE OR REPLACE FUNCTION fencewatch.microseconds(moment timestamptz) RETURNS bigint
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN (extract(epoch FROM moment - 'epoch'::timestamptz) * 1000000)::bigint;

-- Return a mark's signature. It prevents a damaged file or a forged mark from suspending the database.
CREATE OR REPLACE FUNCTION fencewatch.mark_signature(of_mark jsonb) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT left(encode(sha256('fencewatch/mark/1'::bytea || uuid_send(n.namespace) || convert_to(
               concat_ws(' ', of_mark ->> 'installation', of_mark ->> 'timeline', of_mark ->> 'run',
                         of_mark ->> 'serial'), 'UTF8')), 'hex'), 32)
      FROM fencewatch.key_namespace n
$$;

-- Return the installation's id and the server's start time (`run`). While both are unchanged, no restore has happened.
CREATE OR REPLACE FUNCTION fencewatch.this_run(OUT installation text, OUT run bigint, OUT suspension text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT e.installation::text, fencewatch.microseconds(pg_postmaster_start_time()), fencewatch.suspension()
      FROM fencewatch.epoch e
     ORDER BY e.number DESC
     LIMIT 1
$$;

-- Return whether the database is behind a mark, and neither a new epoch nor a failover explains that.
--
-- A promoted standby and a recovered backup both have a new timeline. The difference is that the standby was already
-- running while the lost work was done, and was less than five minutes behind when it started.
CREATE OR REPLACE FUNCTION fencewatch.is_behind(of_mark jsonb, this_run fencewatch.server_run) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH run AS (SELECT * FROM fencewatch.server_run UNION ALL SELECT this_run.* WHERE this_run.run_id IS NOT NULL),
         m AS (SELECT *
                 FROM jsonb_to_record(of_mark) AS (timeline bigint, run bigint, serial bigint, lsn numeric, at bigint))
    SELECT NOT EXISTS (SELECT FROM fencewatch.epoch e
                        WHERE e.kind IN ('lossy', 'claimed') AND e.first_timeline > m.timeline)
           AND (r.run_id IS NULL OR r.serial < m.serial OR next.epoch = r.epoch AND next.began_lsn - '0/0' < m.lsn)
               IS TRUE
           AND (promoted.timeline > (SELECT e.first_timeline FROM fencewatch.epoch e WHERE e.number = promoted.epoch)
                AND m.timeline >= (SELECT e.first_timeline FROM fencewatch.epoch e WHERE e.number = promoted.epoch)
                AND fencewatch.microseconds(promoted.started_at) < m.at
                AND coalesce(promoted.started_at - interval '5 minutes'
                             < (SELECT max(b.seen_at) FROM run b WHERE b.run_id < promoted.run_id), true))
               IS NOT TRUE
      FROM m
      LEFT JOIN run r ON r.timeline = m.timeline AND fencewatch.microseconds(r.started_at) = m.run
      LEFT JOIN LATERAL (SELECT * FROM run n WHERE n.run_id > r.run_id ORDER BY n.run_id LIMIT 1) next ON true
      LEFT JOIN LATERAL (SELECT * FROM run p WHERE p.timeline > m.timeline ORDER BY p.run_id LIMIT 1) promoted ON true
$$;

-- Return the server_run row to insert for the running server, or all nulls if that row exists.
CREATE OR REPLACE FUNCTION fencewatch.new_run(of_epoch int) RETURNS fencewatch.server_run
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    made fencewatch.server_run;
BEGIN
    IF EXISTS (SELECT FROM fencewatch.server_run r
                WHERE r.timeline = fencewatch.timeline() AND r.started_at = pg_postmaster_start_time()) THEN
        RETURN made;
    END IF;
    SELECT * INTO made FROM fencewatch.server_run r ORDER BY r.run_id DESC LIMIT 1;
    made.run_id := coalesce(made.run_id, 0) + 1;
    made.epoch := of_epoch;
    made.serial := 0;
    made.timeline := fencewatch.timeline();
    made.started_at := pg_postmaster_start_time();
    made.began_lsn := pg_current_wal_insert_lsn();
    BEGIN
        made.began_lsn := coalesce(nullif(pg_last_wal_replay_lsn(), '0/0'), made.began_lsn);
    EXCEPTION WHEN OTHERS THEN
        NULL;   -- some services refuse that function
    END;
    made.seen_at := clock_timestamp();
    RETURN made;
END $$;

-- Compare marks with the database, and suspend it if a mark is ahead. Otherwise issue a new mark to `of_host`, which
-- identifies the caller's mark file; null requests no mark. A read-only transaction gets only the suspension reason.
CREATE OR REPLACE FUNCTION fencewatch.check_in(marks jsonb, of_host text, OUT suspension text, OUT mark jsonb)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    writes boolean := current_setting('transaction_read_only') = 'off';
    e fencewatch.epoch := (SELECT o FROM fencewatch.epoch o ORDER BY o.number DESC LIMIT 1);
    run fencewatch.server_run;
    ahead record;
    changes_now bigint := coalesce(pg_sequence_last_value('fencewatch.work_event_event_id_seq'), 0)
                          + coalesce(pg_sequence_last_value('fencewatch.audit_entry_entry_id_seq'), 0);
BEGIN
    suspension := fencewatch.suspension();
    -- A standby and an old snapshot are behind without any loss.
    IF pg_is_in_recovery() OR current_setting('transaction_isolation') <> 'read committed' THEN
        RETURN;
    END IF;
    IF suspension IS NULL THEN
        run := fencewatch.new_run(e.number);
    END IF;
    SELECT max((m ->> 'at')::bigint) AS at, max((m ->> 'timeline')::bigint) AS timeline INTO ahead
      FROM jsonb_array_elements(marks) m
     WHERE CASE WHEN m ->> 'signature' = fencewatch.mark_signature(m) AND m ->> 'installation' = e.installation::text
                THEN fencewatch.is_behind(m, run) END;
    IF ahead.at IS NOT NULL THEN
        suspension := coalesce(e.suspended_because, 'went_back');
        IF writes THEN
            PERFORM fencewatch.suspend_epoch(e.number, 'went_back');
            UPDATE fencewatch.epoch o
               SET seen_at = greatest(o.seen_at, to_timestamp(ahead.at / 1e6)),
                   seen_timeline = greatest(o.seen_timeline, ahead.timeline)
             WHERE o.number = e.number
               AND (o.seen_at >= to_timestamp(ahead.at / 1e6) AND o.seen_timeline >= ahead.timeline) IS NOT TRUE;
        END IF;
    END IF;
    -- Each statement above has its own snapshot. If an epoch began between them, their findings are about the old one.
    IF EXISTS (SELECT FROM fencewatch.epoch o WHERE o.number > e.number) THEN
        SELECT * INTO suspension, mark FROM fencewatch.check_in(marks, of_host);
        RETURN;
    END IF;
    IF suspension IS NOT NULL OR of_host IS NULL OR NOT writes THEN
        RETURN;
    END IF;
    UPDATE fencewatch.epoch o SET installation = gen_random_uuid(), identity = fencewatch.database_identity()
     WHERE o.installation IS NULL;
    INSERT INTO fencewatch.server_run (epoch, timeline, started_at, began_lsn, seen_at, host, shared_at)
    SELECT run.epoch, run.timeline, run.started_at, run.began_lsn, run.seen_at, run.host, run.shared_at
     WHERE run.run_id IS NOT NULL
    ON CONFLICT DO NOTHING;
    UPDATE fencewatch.server_run r
       SET serial = r.serial + ((r.changes, r.host) IS DISTINCT FROM (changes_now, left(of_host, 64)))::int,
           changes = changes_now,
           seen_at = clock_timestamp(),
           shared_at = CASE WHEN r.host <> left(of_host, 64) THEN clock_timestamp() ELSE r.shared_at END,
           host = left(of_host, 64)
     WHERE r.timeline = fencewatch.timeline() AND r.started_at = pg_postmaster_start_time()
    RETURNING jsonb_build_object('installation', (fencewatch.this_run()).installation, 'timeline', r.timeline,
                                 'run', fencewatch.microseconds(r.started_at), 'serial', r.serial,
                                 'lsn', pg_current_wal_insert_lsn() - '0/0', 'at', fencewatch.microseconds(r.seen_at))
      INTO mark;
    mark := mark || jsonb_build_object('signature', fencewatch.mark_signature(mark));
END $$;

-- Return why a mark does not prove that this database has all the work of its source, or null if it does prove that.
CREATE OR REPLACE FUNCTION fencewatch.why_unproved(of_mark jsonb, of_host text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN (of_mark ->> 'signature' = fencewatch.mark_signature(of_mark)
                      AND (r.timeline, fencewatch.microseconds(r.started_at), r.serial)
                          = ((of_mark ->> 'timeline')::bigint, (of_mark ->> 'run')::bigint,
                             (of_mark ->> 'serial')::bigint)) IS NOT TRUE
                THEN 'differs'
                WHEN r.host <> of_host OR r.shared_at > r.seen_at - interval '24 hours' THEN 'other_hosts'
                WHEN of_mark ->> 'item' <> ''
                     AND NOT EXISTS (SELECT FROM fencewatch.key_of(decode(of_mark ->> 'item', 'hex'))
                                                 k (tenant, operation)
                                       LEFT JOIN fencewatch.work_item w
                                         ON w.tenant_id = k.tenant AND w.operation_id = k.operation
                                      WHERE k.tenant IS NOT NULL   -- without a row it is in the archive
                                        AND coalesce(w.fence >= (of_mark ->> 'fence')::bigint, true))
                     AND NOT EXISTS (SELECT FROM fencewatch.tombstone b
                                      WHERE b.op_digest = decode(of_mark ->> 'item', 'hex'))
                THEN 'differs'
                WHEN EXISTS (SELECT FROM fencewatch.work_item w
                              WHERE w.state = 'queued' AND w.job_type = ANY (fencewatch.foreign_types()))
                THEN 'foreign_workers' END
      FROM (SELECT) one
      LEFT JOIN (SELECT * FROM fencewatch.server_run ORDER BY run_id DESC LIMIT 1) r ON true
$$;

GRANT EXECUTE ON FUNCTION fencewatch.this_run(), fencewatch.check_in(jsonb, text)
    TO fencewatch_web, fencewatch_worker, fencewatch_keeper, fencewatch_reconciler, fencewatch_intake;

-- The notifier's queries and its record of what was sent. A notifier claims a channel as a worker claims an item: the
-- fence rises, a lease excludes other notifiers, and a result counts only under that fence. No transaction is open
-- during sending. If the notifier crashes then, the message may be sent twice, but is never lost.

-- Return the items that have waited longest in a state, for one tenant or all (null). Beyond the cap the newest items
-- follow, and the newest of each job type's largest causes, so that a backlog hides nothing. An item may then be
-- returned twice. Closed items are omitted, and so are failed items older than a day, since those never leave the
-- state. So are a mirror's quiet items, whose rows an earlier release had only counted.
CREATE OR REPLACE FUNCTION fencewatch.waiting_sample(of_state text, of_tenant bytea)
RETURNS TABLE (kind text, since timestamptz, digest bytea, because text, fault text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_sort = off SET jit = off AS $$
DECLARE
    cap CONSTANT int := 10000;
    start timestamptz := CASE of_state WHEN 'failed_terminal' THEN clock_timestamp() - interval '1 day'
                                       ELSE '-infinity' END;
    items CONSTANT text := $items$
        SELECT i.job_type, i.updated_at, i.op_digest, coalesce(i.outcome_code, '-'), i.fault
          FROM fencewatch.work_item i
         WHERE i.state = $1 AND NOT i.closed AND i.updated_at > $3 AND ($2 IS NULL OR i.tenant_digest = $2)
           AND (SELECT true FROM fencewatch.mirrored_row m WHERE m.item_id = i.item_id AND m.is_quiet) IS NULL $items$;
    found_rows bigint;
BEGIN
    -- EXECUTE plans each statement for its values, and so finds the index for one tenant or for all. Sorting is off,
    -- because the statistics may not know of a flood yet.
    RETURN QUERY EXECUTE items || 'ORDER BY i.updated_at, i.op_digest LIMIT $4' USING of_state, of_tenant, start, cap;
    GET DIAGNOSTICS found_rows = ROW_COUNT;
    IF found_rows < cap THEN
        RETURN;
    END IF;
    RETURN QUERY EXECUTE items || 'ORDER BY i.updated_at DESC, i.op_digest DESC LIMIT $4'
        USING of_state, of_tenant, start, cap;
    RETURN QUERY EXECUTE format($causes$
        SELECT n.* FROM fencewatch.largest_causes($1, $2) c
         CROSS JOIN LATERAL (%s AND i.attempts >= 0 AND i.job_type = c.job_type AND i.fault = c.fault
                                AND CASE WHEN i.outcome_code IS NULL THEN '-' ELSE i.outcome_code END = c.because
                              ORDER BY i.updated_at DESC LIMIT 500) n$causes$, items)
        USING of_state, of_tenant, start;
END $$;

-- Return up to 200 causes of the items in a state, for one tenant or all (null). Each job type's largest comes first.
CREATE OR REPLACE FUNCTION fencewatch.largest_causes(of_state text, of_tenant bytea)
RETURNS TABLE (job_type text, because text, fault text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp ROWS 10 AS $$
    SELECT c.job_type, c.because, c.fault
      FROM fencewatch.waiting_count c
     WHERE c.state = of_state AND (of_tenant IS NULL OR c.tenant_digest = of_tenant)
     GROUP BY c.job_type, c.because, c.fault
    HAVING sum(c.items) > 0
     ORDER BY row_number() OVER (PARTITION BY c.job_type ORDER BY sum(c.items) DESC), sum(c.items) DESC
     LIMIT 200
$$;

-- Return the oldest claims of each job type that have been stalled for at least a minute; most expired leases are taken
-- over sooner. `since` is the earlier of the lease's expiry and the progress deadline, so it does not change when the
-- other one passes.
CREATE OR REPLACE FUNCTION fencewatch.stalled_sample(of_tenants bytea[])
RETURNS TABLE (kind text, since timestamptz, digest bytea)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH RECURSIVE walk (kind) AS (
        (SELECT i.job_type FROM fencewatch.work_item i
          WHERE i.state = 'claimed' AND i.attempts > 0
          ORDER BY i.job_type, i.claimed_at
          LIMIT 1)
        UNION ALL
        SELECT (SELECT i.job_type FROM fencewatch.work_item i
                 WHERE i.state = 'claimed'
                   AND i.attempts > 0
                   AND i.job_type > walk.kind
                 ORDER BY i.job_type, i.claimed_at
                 LIMIT 1)
          FROM walk
         WHERE walk.kind IS NOT NULL)
    SELECT walk.kind, held.since, held.op_digest
      FROM (SELECT w.kind FROM walk w WHERE w.kind IS NOT NULL LIMIT 1000) walk
      LEFT JOIN fencewatch.job_type j ON j.name = walk.kind
     CROSS JOIN LATERAL (SELECT least(i.lease_expires_at,
                                      CASE WHEN NOT i.waiting_in_worker
                                           THEN coalesce(i.progress_at, i.claimed_at)
                                                + make_interval(secs => j.progress_seconds) END) AS since,
                                i.op_digest
                           FROM fencewatch.work_item i
                          WHERE i.state = 'claimed'
                            AND i.attempts > 0
                            AND i.job_type = walk.kind
                            AND (of_tenants IS NULL OR i.tenant_digest = ANY (of_tenants))
                          ORDER BY i.claimed_at
                          LIMIT 10000) held
     WHERE held.since < (SELECT fencewatch.page_clock()) - interval '1 minute'
$$;

-- Return the pending approvals: first runs, and two-person requests whose item has not changed since the request.
CREATE OR REPLACE FUNCTION fencewatch.asked_sample(of_states text[], of_tenants bytea[])
RETURNS TABLE (state text, kind text, since timestamptz, digest bytea)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    (SELECT 'first_run', i.job_type, i.enqueued_at, i.op_digest
       FROM fencewatch.work_item i
      WHERE 'first_run' = ANY (of_states)
        AND i.start_when_approved IS NOT NULL
        AND (of_tenants IS NULL OR i.tenant_digest = ANY (of_tenants))
      ORDER BY i.enqueued_at
      LIMIT 10000)
    UNION ALL
    (SELECT 'second_person', r.job_type, r.requested_at, r.op_digest
       FROM fencewatch.second_person_request r
      WHERE 'second_person' = ANY (of_states)
        AND fencewatch.stands_as(r.op_digest, r.state, r.fence)
        AND r.ended_at IS NULL
        AND r.expires_at > (SELECT clock_timestamp())
        AND (of_tenants IS NULL OR r.tenant_digest = ANY (of_tenants))
      ORDER BY r.requested_at
      LIMIT 10000)
    UNION ALL   -- a batch counts as one, by its first item
    (SELECT 'second_person', i.job_type, b.started_at, i.op_digest
       FROM fencewatch.batch b
      CROSS JOIN LATERAL fencewatch.first_of_batch(b.batch_id, of_tenants) i
      WHERE 'second_person' = ANY (of_states)
        AND b.stage = 'asked'
        AND b.due_at > (SELECT clock_timestamp()))
$$;

-- Return a batch's first item in these tenants or in all (null). Zero rows: it has no item in them.
CREATE OR REPLACE FUNCTION fencewatch.first_of_batch(of_batch uuid, of_tenants bytea[])
RETURNS TABLE (job_type text, op_digest bytea)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT i.job_type, i.op_digest
      FROM fencewatch.batch_item i
     WHERE i.batch_id = of_batch AND (of_tenants IS NULL OR i.tenant_digest = ANY (of_tenants))
     ORDER BY i.place
     LIMIT 1
$$;

-- Return the batches of these tenants or of all (null) that, within the last hour, stopped automatically or ended after
-- running for over a minute. The user who started a shorter batch is still watching its page.
CREATE OR REPLACE FUNCTION fencewatch.ended_batches(of_tenants bytea[])
RETURNS TABLE (batch_id uuid, verb text, job_type text, items int, done bigint, is_stopped boolean, at timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT b.batch_id, b.verb, first.job_type, b.items,
           (SELECT count(*) FROM fencewatch.batch_item i WHERE i.batch_id = b.batch_id AND i.result = 'done'),
           b.stage = 'stopped', coalesce(b.ended_at, b.stopped_at)
      FROM fencewatch.batch b
     CROSS JOIN LATERAL fencewatch.first_of_batch(b.batch_id, of_tenants) first
     WHERE b.started_at IS NOT NULL
       AND (b.stage = 'stopped' OR b.ended_as = 'finished' AND b.ended_at > b.started_at + interval '1 minute')
       AND coalesce(b.ended_at, b.stopped_at) > (SELECT clock_timestamp()) - interval '1 hour'
$$;

-- Return, by job type, the items of these tenants or of all (null) about which a contradiction was recorded in the last
-- day (fencewatch.note_contradiction): their number, the newest record's time, and the three newest items.
CREATE OR REPLACE FUNCTION fencewatch.recent_contradictions(of_tenants bytea[])
RETURNS TABLE (job_type text, items int, newest_at timestamptz, newest bytea[], owner text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT c.job_type, count(*)::int, max(c.at), (array_agg(c.op_digest ORDER BY c.at DESC))[1:3],
           coalesce((SELECT t.owner FROM fencewatch.job_type t WHERE t.name = c.job_type), 'On-call')
      FROM (SELECT e.subject ->> 'of' AS job_type, e.op_digest, max(e.at) AS at
              FROM fencewatch.audit_entry e
             WHERE e.outcome_reason = 'contradicts'
               AND e.at > (SELECT clock_timestamp() - interval '1 day')
               AND e.subject ? 'of'   -- the entry of a repeated webhook names none
               AND (of_tenants IS NULL OR e.tenant_digest = ANY (of_tenants))
             GROUP BY 1, 2) c
     GROUP BY c.job_type
$$;
GRANT EXECUTE ON FUNCTION fencewatch.recent_contradictions TO fencewatch_keeper;

-- Return the number of a job type's attestations that expire within four weeks or expired in the last four, and the
-- earliest expiry date.
CREATE OR REPLACE FUNCTION fencewatch.ending_statements(of_type text, today date)
RETURNS TABLE (statements int, first_on date)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT count(*)::int, min(n.expires_on)
      FROM (SELECT DISTINCT ON (s.kind) s.expires_on
              FROM fencewatch.statement s
             WHERE s.job_type = of_type
             ORDER BY s.kind, s.statement_id DESC) n
     WHERE n.expires_on > today - 28 AND n.expires_on <= today + 28
$$;

-- Summarise the waiting work of some tenants or all (null), by state and job type: the count (10,001: over 10,000;
-- `is_cut`: a lower bound), its age, the three oldest items, the two most frequent causes (outcome code, validation
-- error, count), and the owner of the next step. Zero rows: nothing waits.
CREATE OR REPLACE FUNCTION fencewatch.waiting_work(of_states text[], of_tenants bytea[])
RETURNS TABLE (state text, job_type text, waiting int, is_cut boolean, oldest_at timestamptz, newest_at timestamptz,
               oldest bytea[], causes jsonb, target text, runbook text, owner text, producer_team text,
               system_owner text, checked_at timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH clock AS MATERIALIZED (
        SELECT clock_timestamp() AS now),   -- read before the items
    seen AS MATERIALIZED (
        SELECT DISTINCT s.state, left(w.kind, 200) AS kind, w.since, w.digest,
               fencewatch.cause_code(w.because, w.fault) AS because, w.fault
          FROM unnest(of_states) s (state), unnest(coalesce(of_tenants, ARRAY[NULL]::bytea[])) t (tenant),
               fencewatch.waiting_sample(s.state, t.tenant) w
         WHERE s.state IN ('unknown', 'quarantined', 'failed_terminal')
        UNION ALL
        SELECT 'stalled', left(w.kind, 200), w.since, w.digest, NULL, NULL
          FROM fencewatch.stalled_sample(of_tenants) w
         WHERE 'stalled' = ANY (of_states)
        UNION ALL
        SELECT a.state, left(a.kind, 200), a.since, a.digest, NULL, NULL
          FROM fencewatch.asked_sample(of_states, of_tenants) a),
    cause AS (
        SELECT s.state, s.kind, jsonb_build_array(s.because, s.fault, count(*)) AS words,
               row_number() OVER (PARTITION BY s.state, s.kind ORDER BY count(*) DESC, min(s.since)) AS place
          FROM seen s
         WHERE s.because IS NOT NULL
         GROUP BY s.state, s.kind, s.because, s.fault),
    full_states AS (
        SELECT f.state FROM seen f GROUP BY f.state HAVING count(*) > 10000)
    SELECT s.state, s.kind, least(count(*), 10001)::int, s.state IN (SELECT f.state FROM full_states f), min(s.since),
           max(s.since), (array_agg(s.digest ORDER BY s.since, s.digest))[1:3],
           (SELECT jsonb_agg(c.words ORDER BY c.place) FROM cause c
             WHERE c.state = s.state AND c.kind = s.kind AND c.place <= 2),
           j.target, j.runbook, j.owner, j.producer_team, j.system_owner, (SELECT c.now FROM clock c)
      FROM seen s
      LEFT JOIN fencewatch.job_type j ON j.name = s.kind
     GROUP BY s.state, s.kind, j.name
    UNION ALL
    -- Items that keep failing. One or two failures are normal.
    SELECT 'retrying', r.job_type, least(sum(r.items), 10001)::int, bool_or(r.is_cut), min(r.since), max(r.newest),
           (array_agg(r.oldest ORDER BY r.since))[1:3],
           jsonb_path_query_array(jsonb_agg(jsonb_build_array('', r.kind, r.items) ORDER BY r.items DESC), '$[0 to 1]'),
           j.target, j.runbook, j.owner, j.producer_team, j.system_owner, (SELECT c.now FROM clock c)
      FROM (SELECT g.job_type, g.kind, sum(g.lasting) AS items, bool_or(g.is_cut) AS is_cut, min(g.since) AS since,
                   max(g.lasting_since) AS newest, (array_agg(g.oldest ORDER BY g.since))[1] AS oldest
              FROM fencewatch.retrying_work(of_tenants) g
             WHERE 'retrying' = ANY (of_states) AND g.lasting > 0
             GROUP BY g.job_type, g.kind) r
      LEFT JOIN fencewatch.job_type j ON j.name = r.job_type
     GROUP BY r.job_type, j.name
    UNION ALL
    -- Key records that run out within four weeks or already have: `oldest_at` is that day. Each week before and after
    -- it counts as new, so that it is reported again.
    SELECT 'key_record', j.name, 1, false, j.key_expires_on::timestamptz,
           j.key_expires_on + 7 * floor((c.today - j.key_expires_on) / 7.0)::int, '{}', NULL, j.target, j.runbook,
           j.owner, j.producer_team, j.system_owner, c.now
      FROM fencewatch.job_type j, (SELECT k.now, (k.now AT TIME ZONE 'UTC')::date AS today FROM clock k) c
     WHERE 'key_record' = ANY (of_states) AND j.key_expires_on <= c.today + 28
    UNION ALL
    -- The same for statements of people.
    SELECT 'statement', j.name, e.statements, false, e.first_on::timestamptz,
           e.first_on + 7 * floor((c.today - e.first_on) / 7.0)::int, '{}', NULL, j.target, '', j.owner,
           j.producer_team, j.system_owner, c.now
      FROM fencewatch.job_type j, (SELECT k.now, (k.now AT TIME ZONE 'UTC')::date AS today FROM clock k) c,
           fencewatch.ending_statements(j.name, c.today) e
     WHERE 'statement' = ANY (of_states) AND e.statements > 0
$$;

-- Lease a channel if it has something to report: newer or more items than last reported (after quiet_minutes), or items
-- that still wait (after remind_hours). The end of each health problem in `ends` is reported too.
--
-- Zero rows: there is nothing to report, another notifier holds the channel or has newer data, or the channel is
-- backing off after a failure (exponentially, up to an hour).
--
-- A line that no longer waits is forgotten after quiet_minutes. So the next item is reported at once, but items that
-- come and go are not reported every minute. A suspended database reports only its suspension, since its other data may
-- be stale.
CREATE OR REPLACE FUNCTION fencewatch.open_notice(
    of_channel text, lines jsonb, at timestamptz, remind_hours int, quiet_minutes int, ends text[])
RETURNS TABLE (taken_fence bigint, of_type text, of_state text, is_reminder boolean)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock timestamptz := clock_timestamp();
    seen fencewatch.notice_channel;
    due jsonb;
BEGIN
    IF fencewatch.suspension() IS NOT NULL THEN
        lines := jsonb_path_query_array(lines, '$[*] ? (@.state == "trouble" && @.job_type == "suspended")');
        ends := '{}';
    END IF;
    INSERT INTO fencewatch.notice_channel (channel) VALUES (of_channel) ON CONFLICT DO NOTHING;
    SELECT * INTO seen FROM fencewatch.notice_channel c WHERE c.channel = of_channel;
    IF seen.leased_until > clock
       OR seen.tried_at > at
       OR seen.failures > 0
          AND seen.tried_at + least(interval '1 hour', interval '1 minute' * 2 ^ (seen.failures - 1)) > clock THEN
        RETURN;
    END IF;
    -- The count only goes down. A row that was committed late, with an older time, then still shows as one more.
    UPDATE fencewatch.notice n
       SET waiting = now_waiting.number
      FROM (SELECT o.job_type, o.state, coalesce(max(l.waiting), 0) AS number
              FROM fencewatch.notice o
              LEFT JOIN jsonb_to_recordset(lines) AS l (job_type text, state text, waiting int) USING (job_type, state)
             WHERE o.channel = of_channel
             GROUP BY o.job_type, o.state) now_waiting
     WHERE n.channel = of_channel
       AND n.job_type = now_waiting.job_type
       AND n.state = now_waiting.state
       AND n.waiting > now_waiting.number;
    DELETE FROM fencewatch.notice n
     WHERE n.channel = of_channel
       AND n.waiting = 0
       AND n.sent_at + make_interval(mins => quiet_minutes) <= clock
       AND NOT (n.state = 'trouble' AND n.job_type = ANY (ends));
    SELECT jsonb_agg(to_jsonb(d))
      INTO due
      FROM (SELECT l.job_type, l.state, coalesce(l.newest <= n.newest AND l.waiting <= n.waiting, false) AS reminds
              FROM jsonb_to_recordset(lines) AS l (job_type text, state text, waiting int, newest timestamptz)
              LEFT JOIN fencewatch.notice n ON n.channel = of_channel AND n.job_type = l.job_type AND n.state = l.state
             WHERE n.job_type IS NULL
                   OR (l.newest > n.newest OR l.waiting > n.waiting)
                      AND n.sent_at + make_interval(mins => quiet_minutes) <= clock
                   OR l.state NOT IN ('failed_terminal', 'key_record', 'statement', 'batch')
                      AND n.sent_at + make_interval(hours => remind_hours) <= clock
            UNION ALL   -- troubles that are over, and whose end is still to be reported
            SELECT n.job_type, n.state, false
              FROM fencewatch.notice n
             WHERE n.channel = of_channel
               AND n.waiting = 0
               AND n.sent_at + make_interval(mins => quiet_minutes) <= clock) d;
    IF due IS NULL THEN
        RETURN;
    END IF;
    UPDATE fencewatch.notice_channel c
       SET fence = c.fence + 1, tried_at = clock, leased_until = clock + interval '2 minutes'
     WHERE c.channel = of_channel AND c.fence = seen.fence   -- a second notifier finds a higher fence
    RETURNING c.fence INTO taken_fence;
    IF FOUND THEN
        RETURN QUERY
        SELECT taken_fence, d.job_type, d.state, d.reminds
          FROM jsonb_to_recordset(due) AS d (job_type text, state text, reminds boolean);
    END IF;
END $$;

-- Record the result of sending, under the channel's fence. False: another notifier holds the channel now.
-- `got_through`: some URL accepted the message, so it is not sent again. `kind`: the failure, without any URL, or null.
CREATE OR REPLACE FUNCTION fencewatch.close_notice(
    of_channel text, of_fence bigint, got_through boolean, kind text, lines jsonb)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.notice_channel c
       SET leased_until = NULL,
           sent_at = CASE WHEN got_through THEN clock_timestamp() ELSE c.sent_at END,
           failures = CASE WHEN got_through THEN 0 ELSE least(c.failures + 1, 10) END,
           failing_since = CASE WHEN kind IS NOT NULL THEN coalesce(c.failing_since, c.tried_at) END,
           failure = kind
     WHERE c.channel = of_channel AND c.fence = of_fence;
    IF FOUND AND got_through THEN
        INSERT INTO fencewatch.notice AS n (channel, job_type, state, sent_at, newest, waiting)
        SELECT of_channel, l.job_type, l.state, clock_timestamp(), l.newest, l.waiting
          FROM jsonb_to_recordset(lines) AS l (job_type text, state text, waiting int, newest timestamptz)
        ON CONFLICT (channel, job_type, state) DO UPDATE
           SET sent_at = excluded.sent_at, newest = greatest(n.newest, excluded.newest), waiting = excluded.waiting;
        -- Only the end of a trouble is reported with nothing waiting.
        DELETE FROM fencewatch.notice n
         USING jsonb_to_recordset(lines) AS l (job_type text, state text, waiting int)
         WHERE n.channel = of_channel
           AND n.job_type = l.job_type
           AND n.state = l.state
           AND l.waiting = 0;
        RETURN true;
    END IF;
    RETURN FOUND;
END $$;

-- Return a channel's state, with the backlog of each URL (backlog.py) and the keys of the lines that it was told.
-- `all_failed`: a release before schema 25 reached no URL, and so did not record its news as told.
CREATE OR REPLACE FUNCTION fencewatch.notice_backlog(of_channel text)
RETURNS TABLE (fence bigint, tried_at timestamptz, all_failed boolean, failure text, urls jsonb, told text[],
               is_suspended boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT c.fence, c.tried_at, c.failures > 0, c.failure, c.urls,
           ARRAY(SELECT ARRAY[n.job_type, n.state] FROM fencewatch.notice n WHERE n.channel = c.channel),
           fencewatch.suspension() IS NOT NULL
      FROM fencewatch.notice_channel c
     WHERE c.channel = of_channel
$$;

-- Lease a channel that has no news, for its backlog, and return the new fence. Null: another notifier holds the
-- channel, has held it since the backlog was read, or has newer data than those of `at`.
CREATE OR REPLACE FUNCTION fencewatch.open_backlog(of_channel text, seen_fence bigint, at timestamptz) RETURNS bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.notice_channel c
       SET fence = c.fence + 1, tried_at = clock_timestamp(), leased_until = clock_timestamp() + interval '2 minutes'
     WHERE c.channel = of_channel
       AND c.fence = seen_fence
       AND (c.leased_until > clock_timestamp() OR c.tried_at > at) IS NOT TRUE
    RETURNING c.fence
$$;

-- Record a round under the channel's fence. Its `lines` count as told in any case, because the `backlogs` keep them for
-- each URL that has not accepted them. The fence rises, which voids a backlog that was read during the round.
CREATE OR REPLACE FUNCTION fencewatch.close_backlog(
    of_channel text, of_fence bigint, got_through boolean, kind text, lines jsonb, backlogs jsonb)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    last_sent_at timestamptz := (SELECT c.sent_at FROM fencewatch.notice_channel c WHERE c.channel = of_channel);
BEGIN
    IF fencewatch.close_notice(of_channel, of_fence, true, kind, lines) THEN
        UPDATE fencewatch.notice_channel c
           SET urls = backlogs, fence = c.fence + 1,
               sent_at = CASE WHEN got_through THEN c.sent_at ELSE last_sent_at END
         WHERE c.channel = of_channel;
    END IF;
END $$;

-- Record the channels that the configuration file lists (null: the file is invalid, so no channel works). An unlisted
-- channel stops counting as failed, but is deleted only after an hour. Otherwise notifiers with different files, during
-- a rollout, would make each other report everything again.
CREATE OR REPLACE FUNCTION fencewatch.keep_channels(names text[]) RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock timestamptz := clock_timestamp();
BEGIN
    IF names IS NULL THEN
        UPDATE fencewatch.notice_channel c
           SET failing_since = coalesce(c.failing_since, clock), failure = 'BadNotices', tried_at = clock;
        RETURN;
    END IF;
    UPDATE fencewatch.notice_channel c
       SET named_at = clock
     WHERE c.channel = ANY (names) AND c.named_at < clock - interval '10 minutes';
    UPDATE fencewatch.notice_channel c
       SET failing_since = NULL, failure = NULL
     WHERE c.failure = 'BadNotices' OR c.failing_since IS NOT NULL AND c.channel <> ALL (names);
    DELETE FROM fencewatch.notice n
     USING fencewatch.notice_channel c
     WHERE c.channel = n.channel AND c.named_at < clock - interval '1 hour';
    DELETE FROM fencewatch.notice_channel c WHERE c.named_at < clock - interval '1 hour';
END $$;

-- Return all channels, for the command line.
CREATE OR REPLACE FUNCTION fencewatch.notice_channels() RETURNS SETOF fencewatch.notice_channel
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM fencewatch.notice_channel c ORDER BY c.channel
$$;

ALTER TABLE notice_channel ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE notice ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_read ON notice_channel FOR SELECT TO fencewatch_owner USING (true);   -- for metrics
CREATE POLICY keeping_all ON notice_channel TO fencewatch_keeping USING (true) WITH CHECK (true);
CREATE POLICY keeping_all ON notice TO fencewatch_keeping USING (true) WITH CHECK (true);
CREATE POLICY web_read ON notice_channel FOR SELECT TO fencewatch_web
    USING (true);   -- channel names belong to no tenant
GRANT SELECT, INSERT, UPDATE, DELETE ON notice_channel, notice TO fencewatch_keeping;

GRANT EXECUTE ON FUNCTION fencewatch.waiting_sample(text, bytea), fencewatch.stalled_sample(bytea[]),
    fencewatch.asked_sample(text[], bytea[]), fencewatch.first_of_batch(uuid, bytea[]),
    fencewatch.ending_statements(text, date), fencewatch.largest_causes, fencewatch.retrying_work TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION
    fencewatch.waiting_work(text[], bytea[]), fencewatch.ended_batches(bytea[]),
    fencewatch.open_notice(text, jsonb, timestamptz, int, int, text[]),
    fencewatch.close_notice(text, bigint, boolean, text, jsonb), fencewatch.keep_channels(text[]),
    fencewatch.notice_channels(), fencewatch.notice_backlog, fencewatch.open_backlog, fencewatch.close_backlog
    TO fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_keeping;
ALTER FUNCTION fencewatch.waiting_work(text[], bytea[]) OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.ended_batches(bytea[]) OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.open_notice(text, jsonb, timestamptz, int, int, text[]) OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.close_notice(text, bigint, boolean, text, jsonb) OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.keep_channels(text[]) OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.notice_channels() OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.notice_backlog(text) OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.open_backlog(text, bigint, timestamptz) OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.close_backlog(text, bigint, boolean, text, jsonb, jsonb) OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping;

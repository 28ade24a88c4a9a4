-- The gauges and counters that Prometheus scrapes, aggregated over all tenants. None identifies a tenant, operation or
-- worker.
--
-- With ten million items a call takes about 35 ms, because it uses partial indexes and caps each count. `clock` is a
-- single reading of the database clock, so that the values are consistent.

-- Queue gauges by job type: the number of due items (capped at 10,000), the oldest one's wait, items pending at the
-- provider, and rate limit pauses. A pause counts as continuous across gaps of up to a minute (protocol/providers.sql).
CREATE OR REPLACE FUNCTION fencewatch.queue_gauges(clock timestamptz)
RETURNS TABLE (metric text, job_type text, label text, number float8)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT m.metric, h.kind, '', m.number
      FROM fencewatch.queue_heads() h
     CROSS JOIN LATERAL (
        SELECT 'queued_items',
               (SELECT count(*) FROM (SELECT FROM fencewatch.work_item i
                                       WHERE i.state = 'queued' AND i.job_type = h.kind AND i.available_at <= clock
                                       LIMIT 10000) due)
        UNION ALL
        SELECT 'queue_age_seconds',
               fencewatch.seconds_waited(h.kind, least(fencewatch.unpaused_head(h.kind, h.since), clock), clock)
        ) m (metric, number)
     WHERE h.since <= clock AND NOT (SELECT fencewatch.knows_waiting())
    UNION ALL
    SELECT 'pending_items', p.job_type, '', count(*)
      FROM (SELECT i.job_type FROM fencewatch.work_item i
             WHERE i.state = 'queued' AND i.pending_since IS NOT NULL
             ORDER BY i.tenant_digest, i.job_type   -- along their own index
             LIMIT 10000) p
     GROUP BY p.job_type
    UNION ALL
    SELECT 'paused_seconds', r.job_type, '', date_part('epoch', least(r.until, clock) - r.since)
      FROM fencewatch.rate_limit r
      JOIN fencewatch.job_type j ON j.name = r.job_type
     WHERE r.until > clock - interval '1 minute'
$$;

-- The waiting and finished jobs of an attached table, by job type. A counter is missing until such a job was seen.
CREATE OR REPLACE FUNCTION fencewatch.flow_gauges()
RETURNS TABLE (metric text, job_type text, label text, number float8)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT m.metric, f.job_type, m.label, m.number
      FROM fencewatch.job_flow f,
           LATERAL (VALUES ('queued_items', '', f.waiting::float8, (SELECT fencewatch.knows_waiting())),
                           ('queue_age_seconds', '',
                            greatest(0, date_part('epoch', fencewatch.page_clock() - f.waiting_since)),
                            (SELECT fencewatch.knows_waiting())),
                           ('finished_jobs_total', 'done', f.done_total,
                            NOT isempty(f.done_seen) AND NOT f.deletes_successes),
                           ('finished_jobs_total', 'failed', f.failed_total, NOT isempty(f.failed_seen))
                   ) m (metric, label, number, is_known)
     WHERE f.tenant_digest = '' AND m.is_known
    UNION ALL
    SELECT 'finished_until_timestamp_seconds', NULL, '', extract(epoch FROM a.counted_until)
      FROM fencewatch.attachment a
     WHERE a.counted_until IS NOT NULL
$$;

-- Claim gauges by job type: claimed items, and stalled ones (an expired lease, or no progress for longer than the job
-- type allows). Also the sweep's lag: the wait of the oldest item that it should have handled (sweep.sql).
CREATE OR REPLACE FUNCTION fencewatch.claim_gauges(clock timestamptz)
RETURNS TABLE (metric text, job_type text, label text, number float8)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    WITH held AS MATERIALIZED (
        SELECT i.job_type, s.why, count(*) AS items,
               -- nobody takes over the claims of a paused tenant
               coalesce(min(s.since) FILTER (WHERE s.why <> 'lease_over' OR (i.job_type, i.tenant_digest) NOT IN (
                   SELECT p.job_type, p.tenant_digest FROM fencewatch.tenant_holds() p)), clock) AS since,
               min(s.since) FILTER (WHERE s.why = 'lease_over' AND i.attempts >= i.max_attempts
                                          AND (j.target <> 'D' AND fencewatch.ran_beside_others(i)) IS NOT TRUE)
                   AS to_sweep_since
          FROM (SELECT * FROM fencewatch.work_item w WHERE w.state = 'claimed' AND w.attempts > 0 LIMIT 50000) i
          LEFT JOIN fencewatch.job_type j ON j.name = i.job_type
         CROSS JOIN LATERAL (SELECT coalesce(i.progress_at, i.claimed_at) + make_interval(secs => j.progress_seconds)
                                    AS moves_until) m
         CROSS JOIN LATERAL (SELECT CASE WHEN i.lease_expires_at < clock THEN 'lease_over'
                                         WHEN NOT i.waiting_in_worker AND m.moves_until < clock THEN 'no_progress'
                                    END AS why,
                                    CASE WHEN i.lease_expires_at < clock THEN i.lease_expires_at
                                         ELSE m.moves_until END AS since) s
         GROUP BY i.job_type, s.why)
    SELECT 'claimed_items', h.job_type, '', sum(h.items) FROM held h GROUP BY h.job_type
    UNION ALL
    SELECT 'stalled_items', h.job_type, h.why, h.items FROM held h WHERE h.why IS NOT NULL
    UNION ALL
    SELECT 'stalled_age_seconds', h.job_type, h.why,
           extract(epoch FROM clock - CASE h.why WHEN 'lease_over'   -- a takeover may have to wait for a limit
                                                 THEN least(fencewatch.admitted_since(h.job_type, h.since), clock)
                                                 ELSE h.since END)
      FROM held h
     WHERE h.why IS NOT NULL
    UNION ALL
    SELECT 'sweep_lag_seconds', NULL, '', coalesce(extract(epoch FROM clock - min(h.to_sweep_since)), 0) FROM held h
$$;

-- Gauges of unknown or quarantined items by job type. The age is that of the 20,000 oldest items in the state, or
-- behind such a backlog, that of the job type's largest causes. A mirror's dead rows beyond its limit count too.
CREATE OR REPLACE FUNCTION fencewatch.open_gauges(of_state text, clock timestamptz)
RETURNS TABLE (metric text, job_type text, label text, number float8)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
    SELECT of_state || '_items', c.job_type, '', sum(c.items)
      FROM (SELECT w.job_type, w.items FROM fencewatch.waiting_count w WHERE w.state = of_state
             UNION ALL
            SELECT m.job_type, m.items FROM fencewatch.mirror_count m
             WHERE (of_state, m.state, m.flaw) = ('unknown', 'dead', 'unlisted') AND m.job_type IS NOT NULL) c
     GROUP BY c.job_type
    HAVING sum(c.items) > 0
    UNION ALL
    SELECT of_state || '_age_seconds', o.job_type, '', extract(epoch FROM clock - min(o.updated_at))
      FROM ((SELECT i.job_type, i.updated_at
               FROM fencewatch.work_item i
              WHERE i.state = of_state AND i.state IN ('unknown', 'quarantined', 'failed_terminal') AND NOT i.closed
              ORDER BY i.updated_at, i.op_digest
              LIMIT 20000)
            UNION ALL
            SELECT c.job_type, first.updated_at
              FROM fencewatch.largest_causes(of_state, NULL) c
             CROSS JOIN LATERAL (SELECT i.updated_at FROM fencewatch.work_item i
                                  WHERE i.state NOT IN ('queued', 'claimed', 'succeeded') AND NOT i.closed
                                    AND i.attempts >= 0 AND i.state = of_state AND i.job_type = c.job_type
                                    AND CASE WHEN i.outcome_code IS NULL THEN '-' ELSE i.outcome_code END = c.because
                                    AND i.fault = c.fault
                                  ORDER BY i.updated_at
                                  LIMIT 1) first) o
     GROUP BY o.job_type
$$;

-- Gauges of retrying items by job type. A mirror's retrying rows beyond its limit count as lasting.
CREATE OR REPLACE FUNCTION fencewatch.retrying_gauges()
RETURNS TABLE (metric text, job_type text, label text, number float8)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'retrying_items', g.job_type, n.label, n.items
      FROM fencewatch.retrying_work(NULL) g,
           LATERAL (VALUES ('lasting', g.lasting), ('brief', g.items - g.lasting)) n (label, items)
    UNION ALL
    SELECT 'retrying_items', m.job_type, 'lasting', m.items FROM fencewatch.mirror_count m WHERE m.state = 'retrying'
$$;

-- Gauges of pending approvals, workers and health problems (features/alerting/notifications/health.sql).
CREATE OR REPLACE FUNCTION fencewatch.crew_gauges(clock timestamptz)
RETURNS TABLE (metric text, job_type text, label text, number float8)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT 'waiting_for_people', NULL, 'first_run',
           (SELECT count(*) FROM (SELECT FROM fencewatch.work_item i
                                   WHERE i.start_when_approved IS NOT NULL
                                   LIMIT 10000) f)::float8
    UNION ALL
    SELECT 'waiting_for_people', NULL, 'second_person', count(*)
      FROM fencewatch.asked_sample(ARRAY['second_person'], NULL)
    UNION ALL
    SELECT 'twins', t.job_type, '', count(*)
      FROM (SELECT w.job_type FROM fencewatch.twin w WHERE w.at > clock - interval '1 hour' LIMIT 10000) t
     GROUP BY t.job_type
    UNION ALL
    SELECT 'double_effects', d.job_type, '', d.items FROM fencewatch.open_doubles(NULL) d
    UNION ALL
    SELECT 'row_alarms', NULL, k, (SELECT count(*) FROM (SELECT FROM fencewatch.mirrored_row m
                                                          WHERE m.alarm = k ORDER BY m.alarm_at LIMIT 10000) a)
      FROM unnest('{already_happened,vanished,contradicted}'::text[]) k
     WHERE fencewatch.is_attached()
    UNION ALL
    -- Alerts are silent during such a hold. Nobody has decided the hold by a check, so it does not count.
    SELECT 'held', j.name, '',
           coalesce(j.held_until > clock AND NOT starts_with(j.held_reason, 'A check failed: '), false)::int
      FROM fencewatch.job_type j
    UNION ALL
    (WITH worker AS MATERIALIZED (
        SELECT p.seen_at > clock - interval '20 seconds' AS runs, p.slots, p.held
          FROM fencewatch.worker_presence p
         WHERE p.slots > 0)
     SELECT 'workers', NULL, 'running', count(*) FILTER (WHERE w.runs) FROM worker w
     UNION ALL
     SELECT 'workers', NULL, 'silent', count(*) FILTER (WHERE NOT w.runs) FROM worker w
     UNION ALL
     SELECT 'worker_slots', NULL, '', coalesce(sum(w.slots) FILTER (WHERE w.runs), 0) FROM worker w
     UNION ALL
     -- Workers under Celery do not report this.
     SELECT 'worker_slots_held', NULL, '', coalesce(sum(w.held) FILTER (WHERE w.runs), 0) FROM worker w
     HAVING bool_or(w.runs AND w.held IS NULL) IS NOT TRUE)
    UNION ALL
    SELECT 'suspended', NULL, s.why, 1 FROM fencewatch.suspension() s (why) WHERE s.why IS NOT NULL
    UNION ALL
    -- A suspension explains every other trouble.
    SELECT 'trouble', NULL, 'suspended', 1 WHERE fencewatch.suspension() IS NOT NULL
    UNION ALL
    SELECT 'trouble', NULL, 'cannot_act', 1 FROM fencewatch.cannot_act_since()
    UNION ALL
    SELECT 'trouble', NULL, t.kind, 1 FROM fencewatch.common_troubles() t WHERE (SELECT fencewatch.suspension()) IS NULL
    UNION ALL
    SELECT 'job_trouble', t.name, p.problem, 1
      FROM fencewatch.periodic_job p
      JOIN fencewatch.job_type t ON t.name = p.job_type
     WHERE p.problem = 'tenant_needed' AND t.renamed_to IS NULL AND (SELECT fencewatch.suspension()) IS NULL
    UNION ALL
    SELECT 'job_trouble', t.job_type, t.kind, 1
      FROM fencewatch.work_troubles(NULL, 1) t
     WHERE (SELECT fencewatch.suspension()) IS NULL
       AND (t.kind NOT IN ('held', 'late')
            OR t.kind = 'late' AND fencewatch.is_foreign(t.job_type)
            OR t.kind = 'late'   -- if nothing wakes the workers, that explains it
               AND NOT EXISTS (SELECT FROM fencewatch.common_troubles() c
                                WHERE c.kind IN ('no_worker', 'no_broker', 'no_beat')))
$$;

-- Gauges of the keeper's lag in sealing, publication, the outbox, notifications and event counting. Publication counts
-- as disabled until the first seal is published.
CREATE OR REPLACE FUNCTION fencewatch.keeping_gauges(clock timestamptz)
RETURNS TABLE (metric text, job_type text, label text, number float8)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT 'seal_lag_seconds', NULL, '',
           coalesce(extract(epoch FROM clock - (SELECT e.at
                                                  FROM (SELECT u.entry_id FROM fencewatch.audit_unsealed u
                                                         ORDER BY u.entry_id LIMIT 1) u
                                                  JOIN fencewatch.audit_entry e USING (entry_id))), 0)::float8
    UNION ALL
    SELECT 'publication_lag_seconds', NULL, '',
           coalesce(extract(epoch FROM clock - (SELECT s.sealed_at FROM fencewatch.audit_seal s
                                                 WHERE s.seal_id > newest.seal_id
                                                 ORDER BY s.seal_id LIMIT 1)), 0)
      FROM (SELECT p.seal_id FROM fencewatch.audit_publication p ORDER BY p.seal_id DESC LIMIT 1) newest
    UNION ALL
    SELECT 'retention_overdue_seconds', NULL, 'work', fencewatch.retention_overdue()
    UNION ALL
    SELECT 'outbox_items', NULL, '', count(*) FROM (SELECT FROM fencewatch.outbox LIMIT 10000) o
    UNION ALL
    SELECT 'outbox_age_seconds', NULL, '',
           coalesce(extract(epoch FROM clock - (SELECT o.at FROM fencewatch.outbox o ORDER BY o.outbox_id LIMIT 1)), 0)
    UNION ALL
    -- As on the overview, a failure counts for a day: while there is news, a channel is tried again every hour.
    SELECT 'notices_failing_seconds', NULL, c.channel,
           CASE WHEN c.failing_since IS NOT NULL AND c.tried_at > clock - interval '1 day'
                THEN extract(epoch FROM clock - c.failing_since) ELSE 0 END
      FROM fencewatch.notice_channel c
    UNION ALL
    SELECT 'counted_until_timestamp_seconds', NULL, '', extract(epoch FROM c.up_to) FROM fencewatch.counted c
     WHERE isfinite(c.up_to)
$$;

-- Return all metrics. Unregistered job types share one label value, because producers may send any name. SECURITY
-- DEFINER, because a scrape has no user context that would make tenants visible.
CREATE OR REPLACE FUNCTION fencewatch.metrics()
RETURNS TABLE (metric text, job_type text, label text, number float8)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock timestamptz := clock_timestamp();
BEGIN
    RETURN QUERY
    SELECT m.metric, n.job_type, m.label,
           CASE WHEN m.metric ~ '_(age|lag)_seconds$|^job_trouble$' THEN max(m.number) ELSE sum(m.number) END
      FROM (SELECT * FROM fencewatch.queue_gauges(clock)
            UNION ALL SELECT * FROM fencewatch.claim_gauges(least(clock, fencewatch.page_clock()))
            UNION ALL SELECT * FROM fencewatch.open_gauges('unknown', clock)
            UNION ALL SELECT * FROM fencewatch.open_gauges('quarantined', clock)
            UNION ALL SELECT * FROM fencewatch.retrying_gauges()
            UNION ALL SELECT * FROM fencewatch.flow_gauges()
            UNION ALL SELECT * FROM fencewatch.crew_gauges(clock)
            UNION ALL SELECT * FROM fencewatch.keeping_gauges(clock)) m
      LEFT JOIN fencewatch.job_type j ON j.name = m.job_type
     CROSS JOIN LATERAL (SELECT CASE WHEN m.job_type IS NULL THEN ''
                                     ELSE coalesce(j.name, 'unregistered') END AS job_type) n
     GROUP BY m.metric, n.job_type, m.label
    UNION ALL   -- the counters (counting.sql) keep the name that a job type had when they counted
    SELECT 'events_total', t.job_type, t.verb, t.events FROM fencewatch.event_total t
    UNION ALL
    SELECT k.what || '_seconds', k.job_type, l.up_to::text, coalesce(t.items, 0)
      FROM (SELECT DISTINCT d.what, d.job_type FROM fencewatch.duration_total d) k
     CROSS JOIN unnest(fencewatch.duration_limits()) l (up_to)
      LEFT JOIN fencewatch.duration_total t ON (t.what, t.job_type, t.up_to) = (k.what, k.job_type, l.up_to)
    UNION ALL
    SELECT t.what || '_seconds_sum', t.job_type, '', sum(t.seconds)
      FROM fencewatch.duration_total t
     GROUP BY t.what, t.job_type;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.metrics() TO fencewatch_web;

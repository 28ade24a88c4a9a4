-- Alarms: a row runs again although its effect was found (recounts.sql), an unresolved row has vanished, or a row was
-- written after a decision (mirror/store/decisions.sql). An alarm stays until a user acknowledges it. That changes
-- nothing in the team's table, so it works on a read-only table too.

-- The newest alarms of each kind up to a time, in these tenants or all (null). The dashboard gets only those of its
-- user's tenants.
CREATE OR REPLACE FUNCTION fencewatch.newest_alarms(of_tenants bytea[], kinds text[], until timestamptz, most int)
RETURNS TABLE (kind text, at timestamptz, tenant_id text, operation_id text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
BEGIN
    IF session_user = 'fencewatch_web' AND fencewatch.context_sees_all() IS NOT TRUE THEN
        of_tenants := ARRAY(SELECT t FROM unnest(fencewatch.context_tenants()) t
                             WHERE of_tenants IS NULL OR t = ANY (of_tenants));
    END IF;
    RETURN QUERY
    SELECT k, a.*
      FROM unnest(coalesce(kinds, '{already_happened,vanished,contradicted}')) k
     CROSS JOIN LATERAL (
           (SELECT m.alarm_at, m.tenant_id, coalesce(m.item_operation, m.operation_id) FROM fencewatch.mirrored_row m
             WHERE of_tenants IS NULL AND m.alarm = k AND m.alarm_at <= until
             ORDER BY m.alarm_at DESC LIMIT most)
            UNION ALL
           (SELECT o.* FROM fencewatch.tenant t
             CROSS JOIN LATERAL (SELECT m.alarm_at, m.tenant_id, coalesce(m.item_operation, m.operation_id)
                                   FROM fencewatch.mirrored_row m
                                  -- With `=`, the planner might read all tenants' alarms in the order of time.
                                  WHERE m.tenant_id = ANY (ARRAY[t.tenant_id]) AND m.alarm = k AND m.alarm_at <= until
                                  ORDER BY m.tenant_id DESC, m.alarm DESC, m.alarm_at DESC LIMIT most) o
             WHERE t.tenant_digest = ANY (of_tenants)
             ORDER BY o.alarm_at DESC LIMIT most)) a;
END $$;

-- The number of alarms by kind, for the banner of every page. 1,001 means more than 1,000.
CREATE OR REPLACE FUNCTION fencewatch.alarm_counts() RETURNS TABLE (kind text, items bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT a.kind, count(*) FROM fencewatch.newest_alarms(NULL, NULL, 'infinity', 1001) a GROUP BY a.kind
$$;

-- newest_alarms with their items' digests, or else the alarm of one item.
CREATE OR REPLACE FUNCTION fencewatch.alarms(
    of_tenants bytea[], kinds text[], until timestamptz, most int, of_item bytea DEFAULT NULL)
RETURNS TABLE (kind text, at timestamptz, op_digest bytea, tenant_digest bytea, job_type text, state text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT a.kind, a.at, w.op_digest, w.tenant_digest, w.job_type, w.state
      FROM fencewatch.newest_alarms(of_tenants, kinds, until, most) a
     CROSS JOIN LATERAL (SELECT * FROM fencewatch.work_item i
                          WHERE (i.tenant_id, i.operation_id) = (a.tenant_id, a.operation_id) LIMIT 1) w
     WHERE of_item IS NULL
     UNION ALL
    SELECT m.alarm, m.alarm_at, w.op_digest, w.tenant_digest, w.job_type, w.state
      FROM fencewatch.work_item w
      JOIN fencewatch.mirrored_row m ON m.item_id = w.item_id AND m.alarm IS NOT NULL
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
       AND (session_user <> 'fencewatch_web' OR fencewatch.context_sees(w.tenant_digest))
$$;

-- The number of vanished rows whose alarms the user may acknowledge, and the time of the newest.
CREATE OR REPLACE FUNCTION fencewatch.vanished_rows(OUT items bigint, OUT until timestamptz)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT count(*), max(m.alarm_at)
      FROM fencewatch.mirrored_row m JOIN fencewatch.tenant t USING (tenant_id)
     WHERE m.alarm = 'vanished' AND t.tenant_digest = ANY ((SELECT fencewatch.tenants_open_to('acknowledge'))::bytea[])
$$;

-- End those alarms up to a time, and return their numbers by tenant and job type. A queue may prune many thousand rows
-- at once. A row that a scan has locked is about to change, and so is left alone.
CREATE OR REPLACE FUNCTION fencewatch.end_vanished_alarms(until timestamptz)
RETURNS TABLE (tenant_digest bytea, job_type text, items bigint)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH ended AS (
        UPDATE fencewatch.mirrored_row m SET alarm = NULL, alarm_at = NULL
         WHERE m.item_id = ANY (ARRAY(
                   SELECT o.item_id FROM fencewatch.mirrored_row o JOIN fencewatch.tenant t USING (tenant_id)
                    WHERE o.alarm = 'vanished' AND o.alarm_at <= until
                      AND t.tenant_digest = ANY ((SELECT fencewatch.tenants_open_to('acknowledge'))::bytea[])
                      FOR NO KEY UPDATE OF o SKIP LOCKED))
        RETURNING m.tenant_id, coalesce(m.item_operation, m.operation_id) AS operation_id)
    SELECT w.tenant_digest, w.job_type, count(*)
      FROM ended e
     CROSS JOIN LATERAL (SELECT i.tenant_digest, i.job_type FROM fencewatch.work_item i
                          WHERE (i.tenant_id, i.operation_id) = (e.tenant_id, e.operation_id) LIMIT 1) w
     GROUP BY w.tenant_digest, w.job_type
$$;

-- End the alarms that the user saw, with an audit entry for each item. An alarm that was raised again since then stays.
-- With `vanished_until`, end all alarms about rows that had vanished by then, with an entry for each tenant and job
-- type.
CREATE OR REPLACE FUNCTION fencewatch.acknowledge(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
DECLARE
    seen record;
BEGIN
    IF press.given ? 'vanished_until' THEN
        PERFORM fencewatch.enter('acknowledge', 'applied', NULL, e.tenant_digest, why => press.why, of_subject =>
                    jsonb_build_object('alarm', 'vanished', 'of', e.job_type, 'rows', e.items,
                                       'until', (press.given ->> 'vanished_until')::timestamptz))
           FROM fencewatch.end_vanished_alarms((press.given ->> 'vanished_until')::timestamptz) e;
        press.outcome := CASE WHEN FOUND THEN 'applied' ELSE 'changed' END;
        press.because := CASE WHEN NOT FOUND THEN 'no_open_alarm' END;
        RETURN;
    END IF;
    FOR seen IN SELECT m.item_id, m.alarm, s.op_digest, w.tenant_digest, w.state, w.fence
                  FROM fencewatch.seen_alarms(press) s
                 CROSS JOIN LATERAL (SELECT i.item_id, i.tenant_digest, i.state, i.fence FROM fencewatch.work_item i
                                      WHERE (i.tenant_id, i.operation_id)
                                            = (SELECT * FROM fencewatch.key_of(s.op_digest)) LIMIT 1) w
                 -- A scan locks rows in another order, so waiting for it could deadlock.
                 CROSS JOIN LATERAL (SELECT o.item_id, o.alarm FROM fencewatch.mirrored_row o
                                      WHERE o.item_id = w.item_id AND o.alarm_at = s.at FOR UPDATE NOWAIT) m LOOP
        UPDATE fencewatch.mirrored_row m SET alarm = NULL, alarm_at = NULL WHERE m.item_id = seen.item_id;
        PERFORM fencewatch.enter('acknowledge', 'applied', NULL, seen.tenant_digest, seen.op_digest, seen.state,
                                 seen.state, seen.fence, seen.fence, jsonb_build_object('alarm', seen.alarm),
                                 press.why);
    END LOOP;
    press.outcome := CASE WHEN FOUND THEN 'applied' ELSE 'changed' END;
    press.because := CASE WHEN NOT FOUND THEN 'no_open_alarm' END;
END $$;

-- The work table's own policy limits this to the user's tenants.
CREATE POLICY actions_acknowledge ON mirrored_row TO fencewatch_actions
    USING ((SELECT true FROM fencewatch.work_item w
             WHERE w.tenant_id = mirrored_row.tenant_id
               AND w.operation_id = coalesce(mirrored_row.item_operation, mirrored_row.operation_id)))
    WITH CHECK (alarm IS NULL);
GRANT SELECT (item_id, alarm, alarm_at), UPDATE (alarm, alarm_at) ON mirrored_row TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.alarm_counts, fencewatch.alarms, fencewatch.vanished_rows TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.end_vanished_alarms TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.alarms TO fencewatch_keeper;

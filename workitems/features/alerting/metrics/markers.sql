-- Markers on the dashboard's charts: releases of the application, holds and failovers. Restores are in the table epoch.

-- Record the release that a worker runs, after its report (protocol/wake_ups.sql). Only the first call counts. The
-- release of a tenant-scoped worker is shown only to users who see one of its tenants.
CREATE OR REPLACE FUNCTION fencewatch.report_release(of_worker text, its_release text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.worker_release (worker, release, tenants)
    SELECT p.worker, left(its_release, 200),
           (SELECT CASE WHEN s.names IS NULL THEN ARRAY[''::bytea]
                        ELSE ARRAY(SELECT t.tenant_digest FROM fencewatch.tenant t
                                    WHERE t.tenant_id = ANY (s.names)
                                    ORDER BY 1) END
              FROM fencewatch.worker_tenants() s (names))
      FROM fencewatch.worker_presence p
     WHERE p.worker = of_worker AND p.db_role = session_user AND its_release <> ''
       AND NOT EXISTS (SELECT FROM fencewatch.worker_release r WHERE r.worker = of_worker)
    ON CONFLICT DO NOTHING
$$;

-- Mark each release that runs for the first time. Mark an earlier release again when it has replaced the last marked
-- one of its job types: one of its workers started after that marker, and that marker's release no longer runs. So
-- workers that restart while two releases run side by side add no marker. Only count_events calls this, with its lock.
CREATE OR REPLACE FUNCTION fencewatch.mark_releases(clock timestamptz) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET enable_seqscan = on SET jit = off AS $$
    DELETE FROM fencewatch.worker_release r
     WHERE NOT EXISTS (SELECT FROM fencewatch.worker_presence p WHERE p.worker = r.worker);
    WITH fleet AS (
        SELECT r.release, r.tenants, array_agg(DISTINCT p.started_at) AS starts, array_agg(DISTINCT k.name) AS job_types
          FROM fencewatch.worker_release r
          JOIN fencewatch.worker_presence p USING (worker)
         CROSS JOIN jsonb_object_keys(CASE jsonb_typeof(p.job_types) WHEN 'object' THEN p.job_types END) k (name)
         WHERE p.slots <> 0 AND p.seen_at > clock - interval '1 minute'
         GROUP BY r.release, r.tenants),
    running AS MATERIALIZED (
        SELECT f.release, t.tenant_digest, f.starts, f.job_types FROM fleet f, unnest(f.tenants) t (tenant_digest))
    INSERT INTO fencewatch.marker (at, kind, label, job_types, tenant_digest)
    SELECT DISTINCT ON (n.release, n.tenant_digest) began.at,
           CASE WHEN own.first_at < (SELECT min(m.at) FROM fencewatch.marker m
                                      WHERE m.tenant_digest = n.tenant_digest AND m.kind = 'release'
                                        AND m.label = newest.label)
                THEN 'rollback' ELSE 'release' END,
           n.release, n.job_types, n.tenant_digest
      FROM running n
      LEFT JOIN LATERAL (SELECT m.at, m.label FROM fencewatch.marker m
                          WHERE m.tenant_digest = n.tenant_digest AND m.kind IN ('release', 'rollback')
                            AND m.job_types && n.job_types
                          ORDER BY m.at DESC, m.marker_id DESC
                          LIMIT 1) newest ON true
     CROSS JOIN LATERAL (SELECT min(m.at) AS first_at FROM fencewatch.marker m
                          WHERE m.tenant_digest = n.tenant_digest AND m.kind IN ('release', 'rollback')
                            AND m.label = n.release AND m.job_types && n.job_types) own
     CROSS JOIN LATERAL (SELECT min(s) AS at FROM unnest(n.starts) s WHERE own.first_at IS NULL OR s > newest.at) began
     WHERE newest.label IS DISTINCT FROM n.release AND began.at IS NOT NULL
       AND (own.first_at IS NULL
            OR NOT EXISTS (SELECT FROM running o
                            WHERE o.tenant_digest = n.tenant_digest AND o.release = newest.label
                              AND o.job_types && n.job_types))
     ORDER BY n.release, n.tenant_digest, began.at
$$;

-- Mark a failover if the timeline has changed within this epoch. A restore suspends the database or starts an epoch.
CREATE OR REPLACE FUNCTION fencewatch.mark_failover(former_timeline bigint, clock timestamptz) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.marker (at, kind)
    SELECT clock, 'failover'
     WHERE former_timeline < fencewatch.timeline() AND fencewatch.suspension() IS NULL
       AND NOT EXISTS (SELECT FROM fencewatch.epoch e WHERE e.kind <> 'first' AND e.first_timeline > former_timeline)
$$;

-- Start, extend or end the marker of a hold. The hold's reason is not copied.
CREATE OR REPLACE FUNCTION fencewatch.mark_hold() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock timestamptz := clock_timestamp();
BEGIN
    UPDATE fencewatch.marker m SET until = greatest(NEW.held_until, clock)
     WHERE coalesce(m.until, m.at) > clock AND m.kind = 'hold' AND m.job_types = ARRAY[NEW.name];
    IF NOT FOUND AND NEW.held_until > clock THEN
        INSERT INTO fencewatch.marker (at, until, kind, job_types)
        VALUES (clock, NEW.held_until, 'hold', ARRAY[NEW.name]);
    END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER mark_hold AFTER UPDATE OF held_until ON job_type FOR EACH ROW
    WHEN (OLD.held_until IS DISTINCT FROM NEW.held_until)
    EXECUTE FUNCTION fencewatch.mark_hold();
ALTER TABLE job_type ENABLE ALWAYS TRIGGER mark_hold;

-- Delete the markers that no chart shows any more. Releases stay for a year and while they run, to recognise them.
CREATE OR REPLACE FUNCTION fencewatch.forget_markers(clock timestamptz) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    DELETE FROM fencewatch.marker m
     WHERE coalesce(m.until, m.at) < clock - interval '31 days'
       AND (m.kind NOT IN ('release', 'rollback')
            OR m.at < clock - interval '1 year' AND m.label NOT IN (SELECT r.release FROM fencewatch.worker_release r))
$$;

ALTER TABLE marker ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE worker_release ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON marker TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON worker_release TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY web_by_context ON marker FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[])
           OR tenant_digest = '' AND (SELECT cardinality(fencewatch.context_tenants()) > 0));
CREATE POLICY web_by_context ON worker_release FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenants && (SELECT fencewatch.context_tenants())
           OR tenants = ARRAY[''::bytea] AND (SELECT cardinality(fencewatch.context_tenants()) > 0));
GRANT SELECT ON marker TO fencewatch_web;
GRANT SELECT (worker, release) ON worker_release TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.report_release(text, text) TO fencewatch_worker, fencewatch_keeper;

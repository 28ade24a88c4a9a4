-- Snapshots of others: while somebody may still see a row that was changed or deleted, PostgreSQL has to keep it.

-- Who holds a snapshot or an open transaction, and the oldest transaction whose changes they may not see. Every role
-- may read these columns about all sessions. When a transaction began, and its query, are hidden from our roles.
--
-- Of other databases (not `is_here`) only transactions count that have written: each new snapshot here reaches back to
-- them. A vacuum has a snapshot too, but PostgreSQL keeps nothing for it.
CREATE OR REPLACE FUNCTION fencewatch.snapshot_holders()
RETURNS TABLE (holder text, horizon xid, has_written boolean, is_here boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT format('%s %s (role %s, application "%s")',
                  CASE WHEN a.datid IS NULL THEN 'standby at pid' ELSE 'session' END,
                  a.pid, a.usename, a.application_name),
           h.horizon, h.has_written, coalesce(a.datname = current_database(), true)
      FROM pg_stat_activity a
     CROSS JOIN LATERAL (VALUES (a.backend_xid, true), (a.backend_xmin, false)) AS h (horizon, has_written)
     WHERE h.horizon IS NOT NULL
       AND (h.has_written OR coalesce(a.datname = current_database(), true))
       AND a.pid <> pg_backend_pid()
       AND a.usesysid IS NOT NULL
       AND a.pid NOT IN (SELECT v.pid FROM pg_stat_progress_vacuum v)
    UNION ALL
    -- by its number, since its name may hold an identifier
    SELECT format('prepared transaction %s (role %s)', x.transaction, x.owner), x.transaction, true,
           x.database = current_database()
      FROM pg_prepared_xacts x
    UNION ALL
    SELECT format('replication slot %s', s.slot_name), s.xmin, false, true
      FROM pg_replication_slots s
     WHERE s.xmin IS NOT NULL
$$;

GRANT EXECUTE ON FUNCTION fencewatch.snapshot_holders() TO fencewatch_keeping;

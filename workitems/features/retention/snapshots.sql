-- Detection of long-held snapshots, which keep PostgreSQL from vacuuming the rows that they can still see.

-- Return the holders of snapshots and open transactions, each with its xmin horizon. Every role may read these columns
-- for all sessions, but a transaction's start time and query are hidden from our roles.
--
-- In other databases (not `is_here`) only transactions that have written count, because they hold back each new
-- snapshot here. Vacuums are omitted: their snapshots hold nothing back.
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

-- Record who holds which snapshot. Our roles cannot see transaction start times, so this is how they learn a snapshot's
-- age.
CREATE OR REPLACE FUNCTION fencewatch.note_snapshots() RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    DELETE FROM fencewatch.held_snapshot s
     WHERE (s.holder, s.horizon) NOT IN (SELECT h.holder, h.horizon::text FROM fencewatch.snapshot_holders() h);
    INSERT INTO fencewatch.held_snapshot (holder, horizon, since)
    SELECT h.holder, h.horizon::text, (SELECT clock_timestamp())
      FROM fencewatch.snapshot_holders() h
     ORDER BY 1, 2   -- so that no two keepers block each other
    ON CONFLICT DO NOTHING
$$;

-- Return the oldest snapshot if it has been held for 15 minutes. Only users who see all tenants get its holder, because
-- role and application names may reveal other tenants.
CREATE OR REPLACE FUNCTION fencewatch.old_snapshot() RETURNS TABLE (since timestamptz, holder text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp ROWS 1 AS $$
DECLARE
    old_since timestamptz := clock_timestamp() - interval '15 minutes';
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.held_snapshot s WHERE s.since < old_since) THEN
        RETURN;   -- the usual case needs no look at the sessions
    END IF;
    RETURN QUERY
    SELECT s.since,
           CASE WHEN pg_has_role(session_user, 'fencewatch_owner', 'MEMBER') OR fencewatch.context_sees_all()
                THEN s.holder ELSE '' END
      FROM fencewatch.held_snapshot s
      LEFT JOIN fencewatch.snapshot_holders() h ON h.holder = s.holder AND h.horizon::text = s.horizon
     WHERE s.since < old_since
       AND (h.holder IS NOT NULL OR pg_is_in_recovery())   -- a replica does not know the sessions of its primary
     ORDER BY s.since, h.has_written DESC   -- an open write makes the snapshots of all others look as old
     LIMIT 1;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.note_snapshots() TO fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.old_snapshot() TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.snapshot_holders() TO fencewatch_keeping;

-- Functions that record a restore in the audit log (see features/audit/restores.py and features/audit/lost_seals.py).

-- Return the ids of the entries that record restores. Row security decides who may read the entries themselves.
CREATE OR REPLACE FUNCTION fencewatch.restore_entries() RETURNS bigint[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    since timestamptz := (SELECT min(e.started_at) FROM fencewatch.epoch e WHERE e.kind <> 'first');
BEGIN
    IF since IS NULL THEN
        RETURN '{}';
    END IF;
    RETURN ARRAY(SELECT e.entry_id FROM fencewatch.audit_entry e
                  WHERE e.tenant_digest IS NULL
                    AND e.at >= since
                    AND e.verb IN ('restored', 'seals_lost')
                    AND e.outcome = 'applied');
END $$;

-- Return the ranges of published seals that the log has recorded as lost.
CREATE OR REPLACE FUNCTION fencewatch.lost_seals() RETURNS TABLE (first_seal bigint, last_seal bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT (e.subject ->> 'first_seal')::bigint, (e.subject ->> 'last_seal')::bigint
      FROM fencewatch.audit_entry e
     WHERE e.entry_id = ANY ((SELECT fencewatch.restore_entries())::bigint[]) AND e.verb = 'seals_lost'
$$;

-- Return what explains a missing seal with this time: 'restore', 'failover', or null if nothing does.
--
-- A promoted standby and a recovered backup both have a new timeline, but only the standby was running both before and
-- after the seal was created.
CREATE OR REPLACE FUNCTION fencewatch.why_seal_is_missing(sealed_at timestamptz) RETURNS text
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN EXISTS (SELECT FROM fencewatch.epoch e WHERE e.lost_until > sealed_at) THEN 'restore'
                WHEN EXISTS (SELECT FROM (SELECT r.epoch, r.timeline, r.started_at, r.seen_at
                                            FROM fencewatch.server_run r
                                           UNION ALL
                                          SELECT max(n.number), fencewatch.timeline(), pg_postmaster_start_time(),
                                                 'infinity'
                                            FROM fencewatch.epoch n) run
                               JOIN fencewatch.epoch e ON e.number = run.epoch
                              WHERE run.timeline > e.first_timeline
                                AND sealed_at BETWEEN run.started_at AND run.seen_at) THEN 'failover' END
$$;

-- Record that the last lossy restore lost these published seals. Seal numbers are skipped only after such a restore.
CREATE OR REPLACE FUNCTION fencewatch.enter_lost_seals(
    first_seal bigint, last_seal bigint, first_sealed_at timestamptz, last_sealed_at timestamptz)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    lossy int := (SELECT max(e.number) FROM fencewatch.epoch e WHERE e.kind = 'lossy');
BEGIN
    IF (lossy > 0 AND first_seal BETWEEN 1 AND last_seal AND last_seal < 10 ^ 14) IS NOT TRUE THEN
        RAISE EXCEPTION 'only a lossy restore loses seals, from a first one to a last one' USING ERRCODE = 'FW002';
    END IF;
    PERFORM FROM fencewatch.epoch e WHERE e.number = lossy FOR UPDATE;   -- two publishers make one entry
    IF NOT EXISTS (SELECT FROM fencewatch.lost_seals() s
                    WHERE (s.first_seal, s.last_seal) = (enter_lost_seals.first_seal, enter_lost_seals.last_seal)) THEN
        PERFORM fencewatch.enter('seals_lost', 'applied', of_subject => jsonb_build_object(
            'epoch', lossy, 'first_seal', first_seal, 'last_seal', last_seal,
            'first_sealed_at', first_sealed_at, 'last_sealed_at', last_sealed_at));
    END IF;
END $$;

-- Advance the entry id sequence after a lossy restore. Links and proofs refer to lost entries, whose highest id is
-- unknown. So skip a million ids, plus a thousand per lost second, which makes a later restore of the same backup skip
-- further.
CREATE OR REPLACE FUNCTION fencewatch.skip_entry_numbers(lost interval) RETURNS bigint
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT setval('fencewatch.audit_entry_entry_id_seq',
                  nextval('fencewatch.audit_entry_entry_id_seq') + 1000000 + 1000 * extract(epoch FROM lost)::bigint)
$$;

GRANT EXECUTE ON FUNCTION fencewatch.restore_entries() TO fencewatch_web;
GRANT EXECUTE ON FUNCTION
    fencewatch.lost_seals(), fencewatch.why_seal_is_missing(timestamptz),
    fencewatch.enter_lost_seals(bigint, bigint, timestamptz, timestamptz)
    TO fencewatch_keeper;

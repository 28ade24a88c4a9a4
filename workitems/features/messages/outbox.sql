-- The transactional outbox, for job types that publish their outcomes. The history trigger inserts a row in the
-- transaction that ends the item. The relay sends it to a broker, with no transaction open, and deletes it once the
-- broker confirms. If the relay crashes in between, the outcome is sent twice, but never lost.

-- Lease up to max_rows outcomes, oldest first, for lease_seconds. Zero rows: none waits, other relays hold them, or the
-- database is suspended. While the oldest outcome is being retried or backing off, no other is leased, so only one
-- process at a time waits for an unreachable broker.
CREATE OR REPLACE FUNCTION fencewatch.take_outcomes(max_rows int, lease_seconds int) RETURNS SETOF fencewatch.outbox
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.outbox o
       SET leased_until = clock_timestamp() + make_interval(secs => lease_seconds), tries = o.tries + 1
     WHERE o.outbox_id = ANY (ARRAY(SELECT q.outbox_id FROM fencewatch.outbox q
                                     WHERE (q.leased_until IS NULL OR q.leased_until < (SELECT clock_timestamp()))
                                       AND (SELECT fencewatch.suspension()) IS NULL
                                       AND NOT coalesce((SELECT f.tries > 1 AND f.leased_until > clock_timestamp()
                                                           FROM fencewatch.outbox f
                                                          ORDER BY f.outbox_id
                                                          LIMIT 1),
                                                        false)
                                     ORDER BY q.outbox_id
                                     LIMIT least(max_rows, 1000)
                                       FOR UPDATE SKIP LOCKED))
    RETURNING o.*
$$;

-- Delete the outcomes that the broker confirmed, even if their lease has expired and another relay holds them now.
CREATE OR REPLACE FUNCTION fencewatch.outcomes_sent(of_ids bigint[]) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    removed bigint;
BEGIN
    DELETE FROM fencewatch.outbox o WHERE o.outbox_id = ANY (of_ids);
    GET DIAGNOSTICS removed = ROW_COUNT;
    RETURN removed;
END $$;

-- Schedule a retry of outcomes that the broker did not confirm, with exponential backoff from 1 to 30 seconds.
CREATE OR REPLACE FUNCTION fencewatch.outcomes_not_sent(of_ids bigint[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$
    UPDATE fencewatch.outbox o
       SET leased_until = clock_timestamp() + make_interval(secs => least(2 ^ least(greatest(o.tries - 1, 0), 5), 30))
     WHERE o.outbox_id = ANY (of_ids)
$$;

-- Return the outbox's size (10,001: over 10,000), and its oldest outcome's age in seconds and number of tries.
CREATE OR REPLACE FUNCTION fencewatch.outcomes_waiting(OUT waiting int, OUT oldest_seconds float8, OUT tries int)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT (SELECT count(*) FROM (SELECT FROM fencewatch.outbox LIMIT 10001) c)::int,
           (SELECT extract(epoch FROM clock_timestamp() - o.at)::float8
              FROM fencewatch.outbox o
             ORDER BY o.outbox_id
             LIMIT 1),
           (SELECT o.tries FROM fencewatch.outbox o ORDER BY o.outbox_id LIMIT 1)
$$;

-- For the dashboard: if the oldest outcome is over 3 minutes old, return the outbox's size (10,001: over 10,000) and
-- that outcome's time. The outbox spans all tenants, so only users who see all tenants get a result.
CREATE OR REPLACE FUNCTION fencewatch.outcomes_late(OUT waiting int, OUT waits_since timestamptz)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    oldest timestamptz;
BEGIN
    IF NOT fencewatch.context_sees_all() THEN
        RETURN;
    END IF;
    SELECT o.at INTO oldest FROM fencewatch.outbox o ORDER BY o.outbox_id LIMIT 1;
    IF oldest < clock_timestamp() - interval '3 minutes' THEN
        waits_since := oldest;
        SELECT count(*) INTO waiting FROM (SELECT FROM fencewatch.outbox LIMIT 10001) c;
    END IF;
END $$;

ALTER TABLE outbox ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON outbox TO fencewatch_owner USING (true) WITH CHECK (true);
GRANT EXECUTE ON FUNCTION
    fencewatch.take_outcomes(int, int), fencewatch.outcomes_sent(bigint[]), fencewatch.outcomes_not_sent(bigint[]),
    fencewatch.outcomes_waiting()
    TO fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.outcomes_late() TO fencewatch_web;

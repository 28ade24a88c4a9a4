-- The cursor of a limited job type. While any session holds an old snapshot, the indexes keep an entry for each item
-- that was claimed or queued since then. The cursor says where the live entries are, so that searches skip the others.
--
-- It moves only under the lock of `admit`. Each earlier claim has then committed, and each later one gets a later
-- claimed_at, so the cursor misses no claim that obeyed the limits. It can miss a claim that was made without that
-- lock, as when a limit is being added, and a queued item whose producer committed late. So it expires, and the next
-- one comes from a search of everything.

-- Return the cursor of the job types `names`, which share these limits. Without a valid one, return one that skips
-- nothing, and whose valid_until is null.
CREATE OR REPLACE FUNCTION fencewatch.cursor_of(limits jsonb, names text[]) RETURNS fencewatch.limit_cursor
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off AS $$
DECLARE
    c fencewatch.limit_cursor;
BEGIN
    SELECT * INTO c FROM fencewatch.limit_cursor l WHERE l.job_type = limits ->> 'of' ORDER BY l.number DESC LIMIT 1;
    IF (c.names @> names AND clock_timestamp() BETWEEN c.made_at AND c.valid_until) IS NOT TRUE THEN
        c.claimed_from := '-infinity';
        c.older_claims := '{}';
        c.due_from := '-infinity';
        c.expiring_from := '-infinity';
        c.valid_until := NULL;
    END IF;
    RETURN c;
END $$;

-- Return the claimed items of the job types `names`, all of which the cursor must cover.
CREATE OR REPLACE FUNCTION fencewatch.claimed_items(c fencewatch.limit_cursor, names text[])
RETURNS TABLE (at tid, job_type text, tenant_digest bytea, claim_limit_key bytea, claimed_at timestamptz,
               lease_expires_at timestamptz)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_bitmapscan = off
SET jit = off SET plan_cache_mode = force_generic_plan ROWS 10 AS $$
BEGIN
    RETURN QUERY
    SELECT w.*
      FROM unnest(names) AS n (name)
     CROSS JOIN (SELECT o.at, o.at FROM unnest(c.older_claims) AS o (at)
                  UNION ALL
                 SELECT c.claimed_from, 'infinity') AS span (first, last)
     CROSS JOIN LATERAL (SELECT i.ctid, i.job_type::text, i.tenant_digest::bytea, i.claim_limit_key, i.claimed_at,
                                i.lease_expires_at
                           FROM fencewatch.work_item i
                          WHERE i.state = 'claimed' AND i.attempts > 0 AND i.job_type = n.name
                            AND i.claimed_at BETWEEN span.first AND span.last
                         OFFSET 0) w;   -- or the planner may read the whole index, and compare the times afterwards
END $$;

-- Move the cursor to the first live entries, or back to the `heads` that a worker has found in the queue. The caller
-- has the lock of `admit`, and has not claimed yet. It moves with each claim, so quick jobs do not outrun it.
--
-- Old claims are listed one by one, so that a long job does not hold the cursor back. The longer that list, the longer
-- the cursor rests, since an old snapshot keeps each copy of it. A cursor that comes from a search of everything lasts
-- 5,000 times as long as that search took, from a second to a minute. Its successors end with it.
CREATE OR REPLACE FUNCTION fencewatch.move_cursor(limits jsonb, names text[], heads timestamptz[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    most_listed CONSTANT int := 200;
    old_after CONSTANT interval := '0.1 seconds';
    rest_per_listed CONSTANT interval := '0.5 milliseconds';
    clock CONSTANT timestamptz := clock_timestamp();
    former CONSTANT fencewatch.limit_cursor := fencewatch.cursor_of(limits, names);
    due_from CONSTANT timestamptz := least(former.due_from, (SELECT min(h.at) FROM unnest(heads) AS h (at)));
    c fencewatch.limit_cursor := former;
BEGIN
    IF clock < former.made_at + cardinality(former.older_claims) * rest_per_listed
       AND former.valid_until IS NOT NULL AND due_from = former.due_from THEN
        RETURN;
    END IF;
    SELECT coalesce(array_agg(w.at ORDER BY w.at) FILTER (WHERE w.is_listed), '{}'),
           least(min(w.at) FILTER (WHERE NOT w.is_listed), clock)
      INTO c.older_claims, c.claimed_from
      FROM (SELECT i.claimed_at,
                   i.claimed_at < clock - old_after AND row_number() OVER (ORDER BY i.claimed_at) <= most_listed
              FROM fencewatch.claimed_items(former, names) i
             GROUP BY i.claimed_at) w (at, is_listed);
    c.due_from := '-infinity';
    IF limits ? 'argument' THEN   -- other claims begin at the heads of their partitions, which the worker knows
        SELECT least(min(first.available_at), clock) INTO c.due_from
          FROM unnest(names) AS n (name)
         CROSS JOIN LATERAL (SELECT q.available_at FROM fencewatch.work_item q
                              WHERE q.state = 'queued' AND q.job_type = n.name AND q.available_at >= due_from
                              ORDER BY q.available_at
                              LIMIT 1) first;
    END IF;
    c.expiring_from := least(clock, (SELECT s.expires_at FROM fencewatch.limit_start s
                                      WHERE s.expires_at >= former.expiring_from
                                      ORDER BY s.expires_at
                                      LIMIT 1));
    c.job_type := limits ->> 'of';
    c.number := coalesce(former.number, 0) + 1;
    c.names := names;
    c.made_at := clock;
    c.valid_until := coalesce(former.valid_until,
                              clock + least(greatest(5000 * (clock_timestamp() - clock), '1 second'), '1 minute'));
    DELETE FROM fencewatch.limit_cursor l WHERE l.job_type = c.job_type AND l.number = former.number;
    INSERT INTO fencewatch.limit_cursor SELECT (c).*;
END $$;

ALTER TABLE limit_cursor ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON limit_cursor TO fencewatch_owner USING (true) WITH CHECK (true);

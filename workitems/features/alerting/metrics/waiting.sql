-- Counts of the items that wait for an operator, by cause (table waiting_count), so that the dashboard sums a few rows
-- however many items wait. Each change inserts a delta row, so workers never contend. The keeper compacts the rows.

-- Insert a delta when an item starts or stops waiting. Items that go from queued to succeeded never fire this trigger.
CREATE OR REPLACE FUNCTION fencewatch.count_waiting() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.waiting_count
    SELECT (c.item).tenant_digest, (c.item).state, (c.item).job_type, coalesce((c.item).outcome_code, '-'),
           (c.item).fault, (c.item).effect_fence IS NOT NULL OR (c.item).foreign_claimed, (c.item).enqueue_timeline,
           (nullif((c.item).fence, 0) >> 32) - (c.item).timeline_shift, sum(c.items)
      FROM (VALUES (OLD, -1), (NEW, 1)) AS c (item, items)
     WHERE (c.item).state IN ('unknown', 'quarantined', 'failed_terminal') AND NOT (c.item).closed
     GROUP BY 1, 2, 3, 4, 5, 6, 7, 8
    HAVING sum(c.items) <> 0;
    RETURN NULL;
END $$;

-- Recount the work table and insert the difference, for rows that no trigger saw, as in an adopted table. One statement
-- reads both tables, so work can continue meanwhile. Concurrent calls would add the difference twice, hence the lock.
CREATE OR REPLACE FUNCTION fencewatch.recount_waiting() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.counted (recounted_at) VALUES (clock_timestamp())
    ON CONFLICT (only_row) DO UPDATE SET recounted_at = excluded.recounted_at;   -- waits for another keeper
    INSERT INTO fencewatch.waiting_count
    SELECT c.tenant_digest, c.state, c.job_type, c.because, c.fault, c.is_stamped, c.enqueue_timeline, c.fence_timeline,
           -sum(c.items)
      FROM (SELECT tenant_digest, state, job_type, because, fault, is_stamped, enqueue_timeline, fence_timeline, items
              FROM fencewatch.waiting_count
             UNION ALL
            SELECT w.tenant_digest, w.state, w.job_type, coalesce(w.outcome_code, '-'), w.fault,
                   w.effect_fence IS NOT NULL OR w.foreign_claimed, w.enqueue_timeline,
                   (nullif(w.fence, 0) >> 32) - w.timeline_shift, -1
              FROM fencewatch.work_item w
             WHERE w.state IN ('unknown', 'quarantined', 'failed_terminal') AND NOT w.closed) c
     GROUP BY 1, 2, 3, 4, 5, 6, 7, 8
    HAVING sum(c.items) <> 0;
END $$;

-- Merge the delta rows with the same key, and drop those that sum to zero. Once an hour, recount the work table first.
-- If two keepers call this concurrently, one skips its run.
CREATE OR REPLACE FUNCTION fencewatch.fold_waiting() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    recounted timestamptz;
BEGIN
    SELECT c.recounted_at INTO recounted FROM fencewatch.counted c FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN;
    ELSIF recounted NOT BETWEEN clock_timestamp() - interval '1 hour' AND clock_timestamp() THEN
        PERFORM fencewatch.recount_waiting();
    END IF;
    WITH folded AS (
        DELETE FROM fencewatch.waiting_count
         WHERE ctid = ANY (ARRAY(SELECT unnest(array_agg(c.ctid))
                                   FROM fencewatch.waiting_count c
                                  GROUP BY c.tenant_digest, c.state, c.job_type, c.because, c.fault, c.is_stamped,
                                           c.enqueue_timeline, c.fence_timeline
                                 HAVING count(*) > 1))
        RETURNING *)
    INSERT INTO fencewatch.waiting_count
    SELECT c.tenant_digest, c.state, c.job_type, c.because, c.fault, c.is_stamped, c.enqueue_timeline, c.fence_timeline,
           sum(c.items)
      FROM folded c
     GROUP BY 1, 2, 3, 4, 5, 6, 7, 8
    HAVING sum(c.items) <> 0;
END $$;

-- These columns suffice: the guard lets a waiting item change only together with its fence, or get another job type.
CREATE TRIGGER count_new AFTER INSERT ON work_item FOR EACH ROW
    WHEN (NEW.state NOT IN ('queued', 'succeeded'))
    EXECUTE FUNCTION fencewatch.count_waiting();
CREATE TRIGGER count_changed AFTER UPDATE OF state, fence, job_type ON work_item FOR EACH ROW
    WHEN (OLD.state = ANY ('{unknown,quarantined,failed_terminal}')
          OR NEW.state = ANY ('{unknown,quarantined,failed_terminal}'))
    EXECUTE FUNCTION fencewatch.count_waiting();
CREATE TRIGGER count_removed AFTER DELETE ON work_item FOR EACH ROW
    WHEN (OLD.state NOT IN ('queued', 'succeeded'))
    EXECUTE FUNCTION fencewatch.count_waiting();
ALTER TABLE work_item
    ENABLE ALWAYS TRIGGER count_new, ENABLE ALWAYS TRIGGER count_changed, ENABLE ALWAYS TRIGGER count_removed;

ALTER TABLE waiting_count ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON waiting_count TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_erase ON waiting_count TO fencewatch_keeping USING (true) WITH CHECK (false);
CREATE POLICY web_by_context ON waiting_count FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT ON waiting_count TO fencewatch_web;
GRANT SELECT, DELETE ON waiting_count TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.fold_waiting() TO fencewatch_keeper;

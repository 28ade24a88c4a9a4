-- Known double effects (protocol/late_outcomes.sql) stay open until a user closes them.

-- Close an item's double effect, provided that the number of effects is the one that the user saw.
CREATE OR REPLACE FUNCTION fencewatch.close_double(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.double_effect d
       SET closed_at = clock_timestamp(), closed_by = press.person
     WHERE d.op_digest = press.item AND d.closed_at IS NULL AND d.effects::text = press.given ->> 'effects'
    RETURNING 'applied', jsonb_build_object('effects', d.effects) INTO press.outcome, press.details;
    IF NOT FOUND THEN
        press.outcome := 'changed';
        press.because := coalesce((SELECT 'more_effects' FROM fencewatch.double_effect d
                                    WHERE d.op_digest = press.item AND d.closed_at IS NULL), 'no_open_double');
    END IF;
END $$;

-- Open double effects per job type, for these tenants or all (null): the count (capped at 10,001), the time range and
-- the oldest five. SECURITY INVOKER, so that row-level security applies to the dashboard.
CREATE OR REPLACE FUNCTION fencewatch.open_doubles(of_tenants bytea[])
RETURNS TABLE (job_type text, items int, since timestamptz, newest timestamptz, oldest bytea[], owner text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT d.job_type, count(*)::int, min(d.at), max(d.at), (array_agg(d.op_digest ORDER BY d.at))[1:5],
           coalesce((SELECT t.owner FROM fencewatch.job_type t WHERE t.name = d.job_type), 'On-call')
      FROM (SELECT o.job_type, o.at, o.op_digest
              FROM fencewatch.double_effect o
             WHERE o.closed_at IS NULL AND (of_tenants IS NULL OR o.tenant_digest = ANY (of_tenants))
               -- During a move, both databases have the rows.
               AND NOT EXISTS (SELECT FROM fencewatch.tenant t
                                WHERE t.tenant_digest = o.tenant_digest AND t.lives_in IS NOT NULL)
             ORDER BY o.at
             LIMIT 10001) d
     GROUP BY d.job_type
$$;

-- open_doubles for the notifier, whose role cannot read tables.
CREATE OR REPLACE FUNCTION fencewatch.doubles_to_tell(of_tenants bytea[])
RETURNS TABLE (job_type text, items int, since timestamptz, newest timestamptz, oldest bytea[], owner text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM fencewatch.open_doubles(of_tenants)
$$;

ALTER TABLE double_effect ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON double_effect TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_all ON double_effect TO fencewatch_keeping USING (true);
CREATE POLICY by_context ON double_effect TO fencewatch_web, fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT ON double_effect TO fencewatch_web;
GRANT SELECT, UPDATE (closed_at, closed_by) ON double_effect TO fencewatch_actions;
GRANT SELECT, DELETE ON double_effect TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.open_doubles TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.doubles_to_tell TO fencewatch_keeper;

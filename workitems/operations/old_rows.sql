-- An attached table's dead rows from long before the first scan are only counted, until an operator brings them in or
-- writes them off. Either decision is about one job type, and changes nothing in the team's table.

-- The old rows by tenant and job type, and how many of them nobody has decided about. Row security applies.
CREATE OR REPLACE FUNCTION fencewatch.counted_old_rows()
RETURNS TABLE (tenant_digest bytea, job_type text, items bigint, undecided bigint, is_brought_in boolean,
               oldest_at timestamptz)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT c.tenant_digest, c.job_type, c.items,
           CASE WHEN o.is_brought_in THEN 0 ELSE greatest(c.items - coalesce(o.written_off, 0), 0) END,
           o.is_brought_in IS TRUE, c.oldest_at
      FROM (SELECT m.tenant_digest, m.job_type, sum(m.items)::bigint AS items, min(m.oldest_at) AS oldest_at
              FROM fencewatch.mirror_count m
             WHERE m.flaw = 'old'
             GROUP BY m.tenant_digest, m.job_type) c
      LEFT JOIN fencewatch.old_rows o USING (tenant_digest, job_type)
$$;

-- Store the request's decision for each tenant in which the user has the permission, with an audit entry for each. It
-- is about the job type `subject`, and applies only if no more than the `rows` that the user saw are concerned.
CREATE OR REPLACE FUNCTION fencewatch.decide_old_rows(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    brings_in boolean := press.verb = 'bring_in';
    decided record;
BEGIN
    FOR decided IN
        WITH concerned AS MATERIALIZED (
            SELECT c.tenant_digest, c.items, CASE WHEN brings_in THEN c.items ELSE c.undecided END AS changed
              FROM fencewatch.counted_old_rows() c
             WHERE c.job_type = press.subject AND NOT c.is_brought_in
               AND c.tenant_digest = ANY ((SELECT fencewatch.tenants_open_to(press.verb))::bytea[])),
        stored AS (
            INSERT INTO fencewatch.old_rows AS o (tenant_digest, job_type, is_brought_in, written_off)
            SELECT c.tenant_digest, press.subject, brings_in, CASE WHEN brings_in THEN 0 ELSE c.items END
              FROM concerned c
             WHERE c.changed > 0 AND (SELECT sum(a.changed) FROM concerned a) <= (press.given ->> 'rows')::bigint
             ORDER BY c.tenant_digest
            ON CONFLICT (tenant_digest, job_type) DO UPDATE
               SET is_brought_in = excluded.is_brought_in, written_off = excluded.written_off
             WHERE NOT o.is_brought_in AND (brings_in OR o.written_off < excluded.written_off)
            RETURNING o.tenant_digest)
        SELECT c.tenant_digest, c.changed FROM stored s JOIN concerned c USING (tenant_digest)
    LOOP
        PERFORM fencewatch.enter(press.verb, 'applied', NULL, decided.tenant_digest, why => press.why,
                                 of_subject => jsonb_build_object('of', press.subject, 'rows', decided.changed));
    END LOOP;
    press.outcome := CASE WHEN FOUND THEN 'applied' ELSE 'changed' END;
    press.because := CASE WHEN NOT FOUND THEN 'old_rows_changed' END;
END $$;

-- Let scans list a job type's old rows, also those that were written off.
CREATE OR REPLACE FUNCTION fencewatch.bring_in(INOUT press fencewatch.press)
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$ SELECT * FROM fencewatch.decide_old_rows(press) $$;

-- Let a job type's old rows stay unlisted, without withholding "All clear".
CREATE OR REPLACE FUNCTION fencewatch.write_off(INOUT press fencewatch.press)
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$ SELECT * FROM fencewatch.decide_old_rows(press) $$;

CREATE POLICY web_by_context ON old_rows FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY actions_by_context ON old_rows TO fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY actions_by_context ON mirror_count FOR SELECT TO fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT ON old_rows TO fencewatch_web;
GRANT SELECT, INSERT, UPDATE ON old_rows TO fencewatch_actions;
GRANT SELECT ON mirror_count TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.counted_old_rows TO fencewatch_web, fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.decide_old_rows TO fencewatch_actions;

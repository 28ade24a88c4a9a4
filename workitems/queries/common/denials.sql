-- The unknown items that are known not to have acted, so that counts and lists do not say "may have acted" of them.

-- Return the unknown items of the signed context that have a valid answer "did not happen" at the time `at`: those
-- among `of_items`, quarantined ones too, or with null those of the newest 10,000 answers. `is_begun`: it would count
-- as begun otherwise.
-- `is_final`, only for `of_items`: no earlier call can still arrive, as in fencewatch.denial_refusal.
CREATE OR REPLACE FUNCTION fencewatch.denials(at timestamptz, of_items bigint[] DEFAULT NULL)
RETURNS TABLE (item_id bigint, job_type text, is_begun boolean, is_final boolean, because text, fault text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
SET enable_hashjoin = off SET enable_mergejoin = off AS $$
DECLARE
    tenants CONSTANT bytea[] := CASE WHEN fencewatch.context_sees_all() THEN NULL
                                     ELSE coalesce(fencewatch.context_tenants(), '{}') END;
    oldest CONSTANT timestamptz := at - greatest(fencewatch.answer_valid(NULL),
                                                 (SELECT max(fencewatch.answer_valid(t)) FROM fencewatch.job_type t));
BEGIN
    RETURN QUERY
    SELECT DISTINCT w.item_id, w.job_type::text, w.effect_fence IS NOT NULL OR fencewatch.is_begun(w),
           CASE WHEN of_items IS NULL THEN NULL
                WHEN t.target = 'C' THEN (a.run).asked_at >= fencewatch.settles_at(w, t.settle_seconds)
                ELSE true END,
           fencewatch.cause_code(coalesce(w.outcome_code, '-'), w.fault), w.fault
      FROM ((SELECT r FROM fencewatch.reconcile_run r
              WHERE of_items IS NULL AND r.verdict = 'did_not_happen' AND r.asked_at > oldest
                AND (tenants IS NULL OR r.tenant_digest = ANY (tenants))
              ORDER BY r.asked_at DESC
              LIMIT 10000)
            UNION ALL
            SELECT r FROM fencewatch.reconcile_run r
             WHERE r.item_id = ANY (of_items) AND (tenants IS NULL OR r.tenant_digest = ANY (tenants))) a (run)
      JOIN fencewatch.work_item w ON w.tenant_id = (a.run).tenant_id AND w.operation_id = (a.run).operation_id
      LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
     WHERE CASE WHEN (w.state = 'unknown' OR w.state = 'quarantined' AND of_items IS NOT NULL)
                     AND NOT w.closed AND w.fence = (a.run).fence
                THEN fencewatch.is_valid_denial(a.run, w, t, at) END;
END $$;

-- The same, without their causes.
CREATE OR REPLACE FUNCTION fencewatch.denied_items(at timestamptz, of_items bigint[] DEFAULT NULL)
RETURNS TABLE (item_id bigint, job_type text, is_begun boolean, is_final boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT d.item_id, d.job_type, d.is_begun, d.is_final FROM fencewatch.denials(at, of_items) d $$;

GRANT EXECUTE ON FUNCTION fencewatch.denials, fencewatch.denied_items TO fencewatch_web;

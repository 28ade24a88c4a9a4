-- Queues the runs that ask a target about an item, and plans recounts. A change of an item does that in its own
-- transaction. operations/reconcile.sql and operations/recounts.sql carry the runs out.

-- Queue a run under an item's present fence, and end any earlier run. SECURITY DEFINER, because
-- runs hold the raw key, which fencewatch_actions cannot read.
CREATE OR REPLACE FUNCTION fencewatch.open_run(of_item bytea, person bigint) RETURNS bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.reconcile_run r
       SET ended_at = clock_timestamp(), ended_as = 'expired'
      FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
       AND r.tenant_id = w.tenant_id
       AND r.operation_id = w.operation_id
       AND r.ended_at IS NULL;
    INSERT INTO fencewatch.reconcile_run (
        tenant_id, operation_id, item_id, tenant_digest, job_type, fence, started_by, expires_at)
    SELECT w.tenant_id, w.operation_id, w.item_id, w.tenant_digest, w.job_type, w.fence, person,
           clock_timestamp() + interval '2 minutes'
      FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
    RETURNING run_id
$$;

-- Set when an item's next recount is due, or with null that none is. Only one of its runs holds that time.
CREATE OR REPLACE FUNCTION fencewatch.plan_recount(of_item bigint, of_run bigint, due timestamptz) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.reconcile_run r SET recount_at = CASE r.run_id WHEN of_run THEN due END
     WHERE r.item_id = of_item AND (r.run_id = of_run OR r.recount_at IS NOT NULL)
$$;

-- Queue a recount, and plan its retry in case it gets no clear answer: eight tries in about a day and a half.
CREATE OR REPLACE FUNCTION fencewatch.open_recount(item fencewatch.work_item, tries int) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    opened bigint := fencewatch.open_run(item.op_digest, NULL);
BEGIN
    UPDATE fencewatch.reconcile_run r SET purpose = 'recount' WHERE r.run_id = opened;
    PERFORM fencewatch.plan_recount(item.item_id, opened, clock_timestamp() + interval '2 minutes' * 3 ^ tries);
END $$;

-- Have the effects of a locked item counted soon, if a file declares its lookup. The newest run holds that plan, so
-- that one in flight can still land.
CREATE OR REPLACE FUNCTION fencewatch.request_recount(item fencewatch.work_item) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    newest bigint;
BEGIN
    PERFORM FROM fencewatch.job_type t WHERE t.name = item.job_type AND t.reconciles AND t.declared_at IS NOT NULL;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    newest := (SELECT max(r.run_id) FROM fencewatch.reconcile_run r
                WHERE r.item_id = item.item_id AND r.job_type = item.job_type);
    IF newest IS NULL THEN
        PERFORM fencewatch.open_recount(item, 0);
    ELSE
        PERFORM fencewatch.plan_recount(item.item_id, newest, clock_timestamp());
    END IF;
END $$;

-- Request a recount of an item that a foreign worker has ended in this database, if it was stalled, unknown or
-- quarantined before. In a mirror, take_known_row does that.
CREATE OR REPLACE FUNCTION fencewatch.recount_if_rerun(of_tenant text, of_operation text) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_nestloop = on AS $$
BEGIN
    PERFORM fencewatch.request_recount(w)
       FROM fencewatch.work_item w
      WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation
        AND EXISTS (SELECT FROM fencewatch.work_event e
                     WHERE e.item_id = w.item_id
                       AND (e.verb IN ('takeover', 'revoke') OR e.state_before IN ('unknown', 'quarantined')));
END $$;

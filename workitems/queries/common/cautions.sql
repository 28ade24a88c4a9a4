-- What a user must be told before an action on an item. Its page, its requests and its batches ask the same functions.

-- When a scan last found the payload of this item changed, if that was after its quarantine began, or after somebody
-- had revealed the payload. Otherwise null.
CREATE OR REPLACE FUNCTION fencewatch.payload_changed_at(w fencewatch.work_item) RETURNS timestamptz
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    changed fencewatch.work_event;
BEGIN
    SELECT * INTO changed FROM fencewatch.work_event e
     WHERE e.item_id = w.item_id AND e.detail ? 'payload_changed'
     ORDER BY e.event_id DESC
     LIMIT 1;
    IF NOT FOUND THEN
        RETURN NULL;
    END IF;
    RETURN CASE WHEN EXISTS (SELECT FROM fencewatch.work_event e
                              WHERE e.item_id = w.item_id AND e.event_id < changed.event_id
                                AND e.state_after = 'quarantined')
                     OR EXISTS (SELECT FROM fencewatch.audit_entry a
                                 WHERE a.op_digest = w.op_digest AND a.verb = 'reveal' AND a.outcome = 'applied'
                                   AND a.at < changed.at
                                   AND (a.subject -> 'fields' ? 'payload' OR a.subject ->> 'field' = 'payload'))
                THEN changed.at END;
END $$;

-- True if a person's "did not happen" would stand in for this item's last lookup, should that fail as the one before.
-- Unless `is_recorded`, that verdict may be yet to come.
CREATE OR REPLACE FUNCTION fencewatch.may_stand_in(w fencewatch.work_item, is_recorded boolean) RETURNS boolean
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    denial bigint := (SELECT max(v.run_id) FROM fencewatch.reconcile_run v
                       WHERE v.item_id = w.item_id AND v.fence = w.fence AND v.by_person
                         AND v.verdict = 'did_not_happen');
BEGIN
    RETURN (w.state = 'unknown' AND NOT is_recorded OR denial IS NOT NULL)
       AND (SELECT r.verdict FROM fencewatch.reconcile_run r
             WHERE r.item_id = w.item_id AND (r.run_id > denial) IS NOT TRUE AND NOT r.by_person
             ORDER BY r.run_id DESC
             LIMIT 1) IS DISTINCT FROM 'did_not_happen'
       AND fencewatch.needs_last_lookup('redrive', w.op_digest);
END $$;

-- The cautions about those of these items that the user may see.
CREATE OR REPLACE FUNCTION fencewatch.cautions_about(of_items bytea[])
RETURNS TABLE (op_digest bytea, may_have_live_worker boolean, payload_changed_at timestamptz, may_stand_in boolean,
               takes_two text[], exit_confirmed_by bigint, exit_confirmed_at timestamptz)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT w.op_digest, fencewatch.may_have_live_worker(w), fencewatch.payload_changed_at(w),
           fencewatch.may_stand_in(w, false),
           ARRAY(SELECT v FROM unnest('{redrive,run_elsewhere,approve,abandon}'::text[]) v
                  WHERE fencewatch.takes_two(v, w)),
           (e.detail ->> 'by')::bigint, e.at
      FROM fencewatch.work_item w, fencewatch.confirmed_exit_of(w) e
     WHERE w.ctid = ANY ((SELECT fencewatch.places_of(of_items))::tid[])
$$;

-- Return a batch's `notes` with those that one more of its items gives rise to.
CREATE OR REPLACE FUNCTION fencewatch.with_notes_about(w fencewatch.work_item, of_verb text, notes text[])
RETURNS text[]
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF of_verb = 'run_elsewhere' THEN
        of_verb := 'redrive';
    END IF;
    IF 'live_worker' <> ALL (notes)
       AND (of_verb IN ('revoke', 'reconcile', 'verdict', 'redrive', 'abandon')
            OR of_verb = 'approve' AND fencewatch.may_have_lost_attempt(w)) THEN
        notes := notes || ARRAY(SELECT 'live_worker' WHERE fencewatch.may_have_live_worker(w));
    END IF;
    IF 'payload_changed' <> ALL (notes) AND of_verb = 'approve' THEN
        notes := notes || ARRAY(SELECT 'payload_changed' WHERE fencewatch.payload_changed_at(w) IS NOT NULL);
    END IF;
    IF 'verdict_needed' <> ALL (notes) AND of_verb = 'approve' THEN
        notes := notes || ARRAY(SELECT 'verdict_needed' WHERE fencewatch.doubt_refusal(of_verb, w) = 'verdict_needed');
    END IF;
    IF 'may_stand_in' <> ALL (notes) AND of_verb IN ('redrive', 'approve', 'verdict') THEN
        notes := notes || ARRAY(SELECT 'may_stand_in' WHERE fencewatch.may_stand_in(w, of_verb <> 'verdict'));
    END IF;
    IF 'exit_confirmed' <> ALL (notes) AND of_verb IN ('redrive', 'verdict') THEN
        notes := notes || ARRAY(SELECT 'exit_confirmed' FROM fencewatch.confirmed_exit_of(w) e WHERE e.at IS NOT NULL);
    END IF;
    RETURN notes;
END $$;

-- The job types of a batch to whose last action nobody could agree in some tenant, if its user asked.
CREATE OR REPLACE FUNCTION fencewatch.lacking_approver(of_batch uuid, of_verb text) RETURNS SETOF text
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT DISTINCT i.job_type
      FROM (SELECT DISTINCT n.job_type, n.tenant_digest
              FROM fencewatch.batch b JOIN fencewatch.batch_item n USING (batch_id)
             WHERE b.batch_id = of_batch AND b.made_by = fencewatch.context_user() OFFSET 0) i
     WHERE fencewatch.context_sees(i.tenant_digest)
       AND NOT fencewatch.has_second_approver(of_verb, i.tenant_digest, i.job_type)
     ORDER BY 1
$$;

GRANT EXECUTE ON FUNCTION fencewatch.cautions_about, fencewatch.lacking_approver TO fencewatch_web;

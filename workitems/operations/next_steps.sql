-- What the dashboard needs to choose the next steps of a page of items (queries/work/next_step.py). Neither function
-- answers about an item of a tenant that the user does not see.

-- The items that have an open alarm, double effect or approval request, or a reconcile under their current fence.
-- `was_asked_in_vain`: a user's own lookup could not tell, or none can, because another row has the item's id.
-- `is_too_early`: the lookup found nothing before the settle time.
CREATE OR REPLACE FUNCTION fencewatch.open_matters(of_items bytea[])
RETURNS TABLE (op_digest bytea, has_alarm boolean, has_double boolean, has_request boolean, was_asked_in_vain boolean,
               is_too_early boolean, settles_at timestamptz)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT w.op_digest, m.is_open IS TRUE, d.is_open IS TRUE, q.is_open IS TRUE,
           (r.verdict = 'cannot_tell'
            AND (r.started_by IS NOT NULL OR r.evidence ? 'shared' OR fencewatch.has_twin_row(w.item_id))) IS TRUE,
           (r.verdict = 'cannot_tell' AND r.evidence ? 'settle_time') IS TRUE,
           CASE WHEN r.verdict IS NOT NULL
                THEN fencewatch.settles_at(w, coalesce((SELECT t.settle_seconds FROM fencewatch.job_type t
                                                         WHERE t.name = w.job_type), 60)) END
      FROM fencewatch.work_item w
      -- Each LIMIT keeps the planner from reading a whole table.
      LEFT JOIN LATERAL (SELECT true FROM fencewatch.mirrored_row o
                          WHERE o.item_id = w.item_id AND o.alarm IS NOT NULL LIMIT 1) m (is_open) ON true
      LEFT JOIN LATERAL (SELECT true FROM fencewatch.double_effect o
                          WHERE o.op_digest = w.op_digest AND o.closed_at IS NULL LIMIT 1) d (is_open) ON true
      LEFT JOIN LATERAL (SELECT true FROM fencewatch.second_person_request o
                          WHERE o.item_id = w.item_id AND o.ended_at IS NULL AND o.fence = w.fence
                            AND o.state = w.state AND fencewatch.waits(o) LIMIT 1) q (is_open) ON true
      LEFT JOIN LATERAL (SELECT o.verdict, o.started_by, o.evidence FROM fencewatch.reconcile_run o
                          WHERE w.state = 'unknown' AND o.item_id = w.item_id AND o.fence = w.fence
                          ORDER BY o.run_id DESC LIMIT 1) r ON true
     WHERE w.ctid = ANY ((SELECT fencewatch.places_of(of_items))::tid[])
       AND (m.is_open OR d.is_open OR q.is_open OR r.verdict IS NOT NULL);
END $$;

-- What standing_refusal says to each pair of an item and an action, in their order. An item's pairs stand together,
-- and are left out after the first that is allowed. A call of standing_refusal for each would take four times as long.
-- An action that a second approver has declined is allowed, but is no next step, so it gets the code `declined`.
CREATE OR REPLACE FUNCTION fencewatch.first_refusals(of_items bytea[], of_verbs text[])
RETURNS TABLE (op_digest bytea, because text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    is_suspended boolean := fencewatch.suspension() IS NOT NULL;
    is_attached boolean := fencewatch.is_attached();
    pair record;
BEGIN
    FOR pair IN SELECT w AS item, w.op_digest, v.verb, v.states, v.wrong_state
                  FROM fencewatch.work_item w
                  JOIN unnest(of_items, of_verbs) WITH ORDINALITY a (digest, verb, place) ON a.digest = w.op_digest
                  JOIN fencewatch.verbs() v ON v.verb = a.verb
                 WHERE w.ctid = ANY ((SELECT fencewatch.places_of(of_items))::tid[])
                 ORDER BY a.place LOOP
        CONTINUE WHEN pair.op_digest = op_digest AND because IS NULL;
        op_digest := pair.op_digest;
        because := CASE WHEN is_suspended THEN 'suspended'
                        ELSE fencewatch.item_refusal(pair.verb, pair.states, pair.wrong_state, pair.item, is_attached)
                   END;
        IF coalesce(because = 'verdict_needed', true) AND fencewatch.is_declined(pair.verb, pair.item) THEN
            because := 'declined';
        END IF;
        RETURN NEXT;
    END LOOP;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.open_matters, fencewatch.first_refusals TO fencewatch_web;

-- A row's labels: the kind of its error, its profile's reasons against a write, and the command that reruns it. They
-- are not part of the row's version, so a change of labels voids no verdict, check, request or batch.
--
-- If pages show a label other than the item's outcome code, the item's `fault` holds that label (text/error_kinds.py),
-- and it alone names the item's cause. The reasons are in `facts`, keyed by the name of the SET list.

-- The next rows whose labels are due (relabel_time), in the form of missed_items.
CREATE OR REPLACE FUNCTION fencewatch.items_to_relabel(most int)
RETURNS TABLE (item_id bigint, tenant_id text, operation_id text, item_operation text, row_key text[], row_state text,
               is_kept boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT m.item_id, m.tenant_id, m.operation_id, coalesce(m.item_operation, m.operation_id), m.row_key,
           coalesce(m.row_state, ''), m.is_kept
      FROM fencewatch.mirrored_row m
     WHERE m.is_open AND m.relabel_at < (SELECT clock_timestamp()) AND m.tombstone IS NULL
     ORDER BY m.relabel_at
     LIMIT most
$$;

-- Store the labels of a locked item's row, unless the mirror has another version of the row. If an action has set the
-- item's outcome code, pages keep showing that code.
CREATE OR REPLACE FUNCTION fencewatch.take_labels(r fencewatch.read_row, of_item bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_fence bigint;
    is_kept boolean;
    of_type text;
BEGIN
    SELECT m.fence, m.is_kept INTO of_fence, is_kept
      FROM fencewatch.mirrored_row m
     WHERE m.item_id = of_item AND m.version = r.version;
    IF NOT FOUND THEN
        RETURN;
    END IF;
    IF r.failing_since IS NOT NULL AND NOT is_kept THEN   -- an earlier release may have stored this version
        UPDATE fencewatch.work_item w
           SET failing_since = least(r.failing_since, clock_timestamp()),
               failed_with = coalesce(nullif(r.failed_with, ''), '-'), available_at = greatest(w.available_at, r.due_at)
         WHERE w.tenant_id = r.tenant_id AND w.operation_id = r.item_operation AND w.state = r.state
           AND w.fence = of_fence AND w.failing_since IS NULL;
    END IF;
    UPDATE fencewatch.mirrored_row m
       SET relabel_at = fencewatch.relabel_time(r),
           facts = m.facts - 'why_not' - 'rerun_command' || jsonb_strip_nulls(jsonb_build_object(
                       'why_not', r.facts -> 'why_not', 'rerun_command', r.facts -> 'rerun_command'))
     WHERE m.item_id = of_item AND m.relabel_at IS DISTINCT FROM fencewatch.relabel_time(r);
    UPDATE fencewatch.work_item w
       SET fault = r.fault, state = w.state   -- naming the state updates the counts
     WHERE w.tenant_id = r.tenant_id AND w.operation_id = r.item_operation AND w.state = r.state AND w.fence = of_fence
       AND w.outcome_code IS NOT DISTINCT FROM r.outcome_code AND w.fault <> r.fault
    RETURNING w.job_type INTO of_type;
    -- Whoever has taken the cause for the outcome code also gets the cause for this error kind.
    IF FOUND AND r.fault <> '' THEN
        INSERT INTO fencewatch.taken_cause
        SELECT (jsonb_populate_record(t, jsonb_build_object('because', '', 'fault', r.fault, 'notify_at', NULL))).*
          FROM fencewatch.taken_cause t
         WHERE (t.job_type, t.state, t.because, t.fault) = (of_type, r.state, coalesce(r.outcome_code, '-'), '')
        ON CONFLICT DO NOTHING;
    END IF;
END $$;

-- The profile's reasons against writes to an item's row, for its page.
CREATE OR REPLACE FUNCTION fencewatch.reasons_against_writes(of_item bytea) RETURNS TABLE (list text, reason text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT r.key, r.value
      FROM fencewatch.work_item w
      JOIN fencewatch.mirrored_row m ON m.item_id = w.item_id
     CROSS JOIN jsonb_each_text(m.facts -> 'why_not') r
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
       AND fencewatch.context_sees(w.tenant_digest)
$$;

GRANT EXECUTE ON FUNCTION fencewatch.items_to_relabel TO fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.reasons_against_writes TO fencewatch_web;

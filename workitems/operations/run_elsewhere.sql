-- The action run_elsewhere, for a failed row that Fencewatch cannot queue again but its library's command can. It has
-- all conditions of a redrive, and writes nothing to the row. The item stays unknown until the row leaves or changes,
-- so a job that nobody runs is not forgotten.

-- The command that reruns an item's row, or null if there is none or Fencewatch can rerun the row itself.
CREATE OR REPLACE FUNCTION fencewatch.rerun_command_of(of_item bigint) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT m.facts ->> 'rerun_command' FROM fencewatch.mirrored_row m WHERE m.item_id = of_item);
END $$;

-- Record that the user will rerun an unknown item's row by its library's command. The new fence uses up the verdict.
CREATE OR REPLACE FUNCTION fencewatch.run_elsewhere(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press := fencewatch.ask_last(press);
    IF press.outcome IS NOT NULL THEN
        RETURN;
    END IF;
    PERFORM fencewatch.add_to_subject(fencewatch.about_rule(press.item));
    UPDATE fencewatch.work_item w
       SET fence = w.fence + 1, closed = false
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state = 'unknown'
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND fencewatch.refusal('run_elsewhere', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
END $$;

-- Those of these items that are left to their library's command now, among the items that the user may see.
CREATE OR REPLACE FUNCTION fencewatch.left_to_commands(of_items bytea[])
RETURNS TABLE (op_digest bytea, command text, until timestamptz)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF fencewatch.mirror_names() -> 'columns' ? 'rerun_command' THEN
        RETURN QUERY
        SELECT w.op_digest, fencewatch.rerun_command_of(w.item_id), u.until
          FROM fencewatch.work_item w, fencewatch.left_to_command_until(w.item_id, w.fence) u (until)
         WHERE w.ctid = ANY ((SELECT fencewatch.places_of(of_items))::tid[])
           AND w.state = 'unknown' AND u.until IS NOT NULL;
    END IF;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.left_to_commands TO fencewatch_web;

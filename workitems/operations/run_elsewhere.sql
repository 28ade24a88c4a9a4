-- The action run_elsewhere, for a failed row that Fencewatch cannot queue again but its library's command can. It has
-- all conditions of a redrive, and writes nothing to the row. The item stays unknown until the row leaves or changes,
-- so a job that nobody runs is not forgotten. The approval of such a row leaves it to the command in the same way.

-- The command that reruns an item's row, or null if there is none or Fencewatch can rerun the row itself.
CREATE OR REPLACE FUNCTION fencewatch.rerun_command_of(of_item bigint) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT m.facts ->> 'rerun_command' FROM fencewatch.mirrored_row m WHERE m.item_id = of_item);
END $$;

-- Add an item's command to the event that the running action will write. False if it has none.
CREATE OR REPLACE FUNCTION fencewatch.name_command(of_item bytea) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    action jsonb := current_setting('fencewatch.action');
    command text := (SELECT fencewatch.rerun_command_of(w.item_id) FROM fencewatch.work_item w
                      WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item)));
BEGIN
    PERFORM set_config('fencewatch.action', (action || jsonb_build_object(
                'detail', coalesce(action -> 'detail', '{}') || jsonb_build_object('command', command)))::text, true)
      WHERE command IS NOT NULL;
    RETURN FOUND;
END $$;

-- Record that the user will rerun an unknown item's row by its library's command. The new fence uses up the verdict.
CREATE OR REPLACE FUNCTION fencewatch.run_elsewhere(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press := fencewatch.ask_last(press);
    IF press.outcome IS NOT NULL THEN
        RETURN;
    END IF;
    PERFORM fencewatch.add_to_subject(fencewatch.about_rule(press.item)), fencewatch.name_command(press.item);
    UPDATE fencewatch.work_item w
       SET fence = w.fence + 1, closed = false
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state = 'unknown'
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND fencewatch.refusal('run_elsewhere', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
END $$;

-- Approve an item that only its library's command can rerun. Neither the item nor its row changes. SECURITY DEFINER,
-- because no other role may write the history.
CREATE OR REPLACE FUNCTION fencewatch.approve_for_command(INOUT press fencewatch.press)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    w fencewatch.work_item;
    action jsonb := current_setting('fencewatch.action');
BEGIN
    SELECT * INTO w
      FROM fencewatch.work_item i
     WHERE (i.tenant_id, i.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND i.state = press.seen_state AND i.fence = press.seen_fence
       FOR UPDATE;
    IF NOT FOUND OR fencewatch.refusal('approve', press.item) IS NOT NULL THEN
        RETURN;
    END IF;
    INSERT INTO fencewatch.work_event (
        item_id, tenant_digest, verb, state_before, state_after, fence, attempts, detail, job_type, part)
    VALUES (w.item_id, w.tenant_digest, 'approve', w.state, w.state, w.fence, w.attempts,
            fencewatch.event_detail(action, NULL), w.job_type, fencewatch.open_part());
    PERFORM fencewatch.enter('approve', 'applied', NULL, w.tenant_digest, w.op_digest, w.state, w.state, w.fence,
                             w.fence, action -> 'subject', press.why, '', fencewatch.asked_by('approve', press.item),
                             press.batch);
    press.outcome := 'applied';
END $$;

-- Those of these items that are left to their library's command now, among the items that the user may see. The command
-- is withdrawn if a reason has since arisen that holds against it too.
CREATE OR REPLACE FUNCTION fencewatch.left_to_commands(of_items bytea[])
RETURNS TABLE (op_digest bytea, command text, until timestamptz)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF fencewatch.mirror_names() -> 'columns' ? 'rerun_command' THEN
        RETURN QUERY
        SELECT w.op_digest, l.command, l.until
          FROM fencewatch.work_item w, fencewatch.left_to_command(w.item_id, w.fence) l
         WHERE w.ctid = ANY ((SELECT fencewatch.places_of(of_items))::tid[])
           AND w.state IN ('unknown', 'quarantined') AND l.until IS NOT NULL
           AND (SELECT m.facts ? 'rerun_command' OR m.facts #> '{why_not,requeue}' IS NULL
                  FROM fencewatch.mirrored_row m WHERE m.item_id = w.item_id);
    END IF;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.name_command, fencewatch.approve_for_command TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.left_to_commands TO fencewatch_web;

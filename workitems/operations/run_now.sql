-- The action run_now, for an item that waits for a retry. Its queue would run it anyway, so it needs no verdict and no
-- second approver. But the wait may be all that lets the last attempt's call arrive, or a lookup see it.

-- The refusal code for running an item now, or null.
CREATE OR REPLACE FUNCTION fencewatch.run_now_refusal(w fencewatch.work_item, t fencewatch.job_type) RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN w.state <> 'queued' OR w.failing_since IS NULL OR w.start_when_approved IS NOT NULL
                THEN 'not_retrying'
                WHEN w.available_at <= clock_timestamp() THEN 'already_due'
                WHEN fencewatch.may_repeat(w, t) AND t.declared_at IS NULL OR fencewatch.is_safe_to_repeat(w.op_digest)
                THEN NULL
                WHEN fencewatch.settles_at(w, coalesce(t.settle_seconds, 60)) > clock_timestamp() THEN 'not_settled' END
$$;

-- Make a retrying item due. It keeps its attempts, and gets no further one.
CREATE OR REPLACE FUNCTION fencewatch.run_now(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press := fencewatch.ask_last(press);
    IF press.outcome IS NOT NULL THEN
        RETURN;
    END IF;
    PERFORM fencewatch.add_to_subject(fencewatch.about_rule(press.item) - 'approval_rule');
    UPDATE fencewatch.work_item w
       SET fence = w.fence + 1, available_at = clock_timestamp()
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state = 'queued'
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND fencewatch.refusal('run_now', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
END $$;

-- The last check. A payload in the place that a job types file names can change while its row does not, and a foreign
-- worker need not compare the hash. So an approval has it read once more, in two transactions as in last_lookup.sql.
--
-- The setting fencewatch.last_check is `wanted` in the first, and the check's id in the second. A process from before
-- schema 24 sets neither, and goes by the stored check.

-- True if this action needs a last check. Fencewatch's own workers compare the hash before they act.
CREATE OR REPLACE FUNCTION fencewatch.needs_last_check(of_verb text, of_item bytea) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT of_verb = 'approve' AND EXISTS (
        SELECT FROM fencewatch.work_item w
          JOIN fencewatch.job_type t ON t.name = w.job_type
         WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item)) AND t.reads_payloads)
$$;

-- Hold an approval back for its last check. The outcome stays null if it may go on, or is refused for another reason.
CREATE OR REPLACE FUNCTION fencewatch.check_last(INOUT press fencewatch.press)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    named text := nullif(current_setting('fencewatch.last_check', true), '');
    look fencewatch.payload_check;
BEGIN
    IF named IS NULL OR NOT fencewatch.needs_last_check(press.verb, press.item)
       OR (press.state_now, press.fence_now) IS DISTINCT FROM (press.seen_state, press.seen_fence) THEN
        RETURN;
    ELSIF named <> 'wanted' THEN
        SELECT * INTO look
          FROM fencewatch.payload_check c
         WHERE c.check_id = named::bigint AND c.fence = press.seen_fence
           AND (c.tenant_id, c.operation_id) = (SELECT * FROM fencewatch.key_of(press.item));
        press.because := CASE WHEN look.ended_as = 'expired'   -- by the check of a colleague's approval
                                   AND EXISTS (SELECT FROM fencewatch.payload_check c
                                                WHERE c.item_id = look.item_id AND c.check_id > look.check_id
                                                  AND c.started_by IS NOT NULL) THEN 'locked'
                              WHEN look.ended_as IS DISTINCT FROM 'checked' THEN 'check_unanswered'
                              WHEN look.reason IS NOT NULL THEN 'payload_changed' END;
    ELSIF fencewatch.refusal(press.verb, press.item) IS NULL THEN
        PERFORM set_config('fencewatch.last_check', fencewatch.open_last_check(press)::text, true);
        press.because := 'check_runs';
    END IF;
    press.outcome := CASE WHEN press.because = 'payload_changed' THEN 'refused'
                          WHEN press.because IS NOT NULL THEN 'busy' END;
END $$;

-- Queue an item's last check, and return its id. A double click waits for the check of the first click.
CREATE OR REPLACE FUNCTION fencewatch.open_last_check(press fencewatch.press) RETURNS bigint
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.payload_check c SET ended_at = clock_timestamp(), ended_as = 'expired'
     WHERE (c.tenant_id, c.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND c.ended_at IS NULL AND c.started_at < clock_timestamp() - interval '2 seconds';
    SELECT fencewatch.open_check(press.item, press.seen_fence, press.person);
    SELECT max(c.check_id)
      FROM fencewatch.work_item w
      JOIN fencewatch.payload_check c ON c.item_id = w.item_id
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
$$;

-- True while an approval still waits for this check. A source has at most 25 seconds.
CREATE OR REPLACE FUNCTION fencewatch.is_check_awaited(of_check bigint) RETURNS boolean
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.payload_check c
                    WHERE c.check_id = of_check AND c.ended_at IS NULL
                      AND c.started_at > clock_timestamp() - interval '30 seconds'
                      AND fencewatch.context_sees(c.tenant_digest))
$$;

-- The code by which a batch first has an item's payload checked, or null once it has waited for that.
CREATE OR REPLACE FUNCTION fencewatch.missing_last_check(of_verb text, i fencewatch.batch_item) RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(fencewatch.refusal('check', i.op_digest), 'no_fresh_check')
     WHERE fencewatch.needs_last_check(of_verb, i.op_digest)
       AND (i.result = 'asking'
            AND (i.because = 'lookup_runs'
                 OR EXISTS (SELECT FROM fencewatch.payload_check c
                             WHERE c.item_id = i.item_id AND c.ended_as = 'checked' AND c.ended_at >= i.acted_at)))
           IS NOT TRUE
$$;

GRANT EXECUTE ON FUNCTION fencewatch.check_last TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.is_check_awaited TO fencewatch_web;

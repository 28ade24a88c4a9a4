-- A batch may have a follow-up, a second action on each item that the first leaves unknown, such as a redrive after
-- "did not happen". Its code is the batch's input `then`. Each of the two actions has its own checks and audit entry.

-- The action that a batch performs next on one of its items.
CREATE OR REPLACE FUNCTION fencewatch.verb_for(b fencewatch.batch, i fencewatch.batch_item) RETURNS text
LANGUAGE sql IMMUTABLE
RETURN CASE WHEN i.is_at_follow_up THEN b.given ->> 'then' ELSE b.verb END;

-- The follow-ups that a batch of the user in the signed context can have, each with the code that bars it, or null,
-- and whether it needs a second approver. One item of each job type and tenant stands for the others here.
CREATE OR REPLACE FUNCTION fencewatch.follow_ups_of(of_batch uuid)
RETURNS TABLE (verb text, because text, takes_two boolean)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH sample AS MATERIALIZED (
        SELECT b.verb, s.job_type, s.tenant_digest, s.op_digest
          FROM fencewatch.batch b
         CROSS JOIN LATERAL (SELECT DISTINCT ON (i.job_type, i.tenant_digest) i.job_type, i.tenant_digest, i.op_digest
                               FROM fencewatch.batch_item i
                              WHERE i.batch_id = b.batch_id AND i.forecast IN ('acts', 'asks')) s
         WHERE b.batch_id = of_batch AND b.made_by = fencewatch.context_user() AND b.verb IN ('verdict', 'revoke')),
    command AS MATERIALIZED (   -- for which items only the queue's own command can rerun the row
        SELECT bool_or(m.facts ? 'rerun_command') AS for_some, bool_and(m.facts ? 'rerun_command') AS for_all
          FROM fencewatch.batch_item i JOIN fencewatch.mirrored_row m USING (item_id)
         WHERE i.batch_id = of_batch AND (SELECT fencewatch.mirror_names() -> 'columns' ? 'rerun_command'))
    SELECT f.follow_up,
           min(coalesce(fencewatch.not_theirs(f.follow_up, s.tenant_digest, s.job_type),
                        CASE WHEN fencewatch.table_bars(f.follow_up) THEN 'not_in_profile'
                             WHEN f.follow_up = 'run_elsewhere' AND c.for_some IS NOT TRUE THEN 'no_rerun_command'
                             WHEN f.follow_up = 'redrive' AND c.for_all THEN 'unsafe_for_row'
                             WHEN f.follow_up = 'confirm_exit' AND NOT fencewatch.is_attached() THEN 'not_attached'
                             WHEN (f.verb, f.follow_up) = ('revoke', 'redrive')
                                  AND NOT fencewatch.is_safe_to_repeat(s.op_digest) THEN 'no_fresh_verdict' END)),
           bool_or((SELECT fencewatch.takes_two(f.follow_up, w) FROM fencewatch.work_item w
                     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(s.op_digest)))) IS TRUE
      FROM (VALUES ('verdict', 'redrive'), ('verdict', 'run_elsewhere'), ('verdict', 'abandon'),
                   ('revoke', 'redrive'), ('revoke', 'confirm_exit')) f (verb, follow_up)
      JOIN sample s USING (verb)
     CROSS JOIN command c
     GROUP BY f.follow_up
$$;

-- Record that an action of a batch was applied to one of its items. An item whose follow-up comes next waits as one
-- that has asked a question, so that the next group takes it, and the first items end before others begin.
CREATE OR REPLACE FUNCTION fencewatch.keep_applied(
    i fencewatch.batch_item, of_verb text, state_now text, fence_now bigint)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF of_verb = 'check' OR of_verb = 'reconcile' AND state_now = 'unknown'
       OR of_verb = 'verdict' AND (SELECT b.verb = 'approve' FROM fencewatch.batch b WHERE b.batch_id = i.batch_id) THEN
        PERFORM fencewatch.keep_result(i, 'asking', NULL, fence_now);
    ELSIF state_now = 'unknown' AND i.is_at_follow_up IS NOT TRUE
          AND (SELECT b.given ? 'then' FROM fencewatch.batch b WHERE b.batch_id = i.batch_id) THEN
        UPDATE fencewatch.batch_item n SET is_at_follow_up = true, state = state_now
         WHERE n.batch_id = i.batch_id AND n.place = i.place;
        PERFORM fencewatch.keep_result(i, 'asking', 'follow_up', fence_now);
    ELSE
        PERFORM fencewatch.keep_result(i, CASE state_now WHEN 'queued' THEN 'running' ELSE 'done' END, state_now);
    END IF;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.follow_ups_of TO fencewatch_actions, fencewatch_web;

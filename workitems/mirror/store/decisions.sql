-- Fencewatch's decisions about a row under a profile, and when a new reading of the row ends them. The team's table has
-- no state for "cancelled" or "taken from its worker", so an item keeps its own state while its row stays parked.
--
-- A row's `facts` (conversion.py) hold its `marks`: a hash of each value that a run would change, keyed by a hash of
-- the SQL that reads the value. So a changed profile loses only the marks whose SQL has changed.

-- True if a row has not run since it was last read or written, as far as a reading can tell. A value that has become
-- null is no evidence, because clean-ups do that.
CREATE OR REPLACE FUNCTION fencewatch.is_same_run(
    r fencewatch.read_row, m fencewatch.mirrored_row, was fencewatch.work_item)
RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
SELECT CASE WHEN m.facts IS NULL   -- it was last read under a mapping
            THEN (r.facts -> 'is_parked')::boolean AND was.closed AND r.attempts <= was.attempts
            WHEN r.row_state = 'succeeded' THEN m.row_state = 'succeeded'
            ELSE (r.facts -> 'is_parked')::boolean AND (m.facts -> 'is_parked')::boolean AND r.row_key = m.row_key
                 AND NOT EXISTS (SELECT FROM jsonb_each(r.facts -> 'marks') k
                                  WHERE k.value <> 'null' AND k.value <> m.facts -> 'marks' -> k.key)
                 AND NOT EXISTS (SELECT FROM jsonb_each(r.facts -> 'former_marks') k
                                  WHERE NOT k.value @> (m.facts -> 'marks' -> k.key)) END IS TRUE
$$;

-- True if a row's fence, attempts or token show a claim since it was last read or written.
CREATE OR REPLACE FUNCTION fencewatch.was_claimed_again(r fencewatch.read_row, m fencewatch.mirrored_row)
RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
SELECT EXISTS (SELECT FROM jsonb_array_elements_text(r.facts -> 'claim_marks') k
                WHERE r.facts -> 'marks' -> k NOT IN ('null', m.facts -> 'marks' -> k))
$$;

-- True if the row of a gone item is back. Under a profile, another job may have got the key of a deleted row, so such a
-- row counts only if it still needs an operator.
CREATE OR REPLACE FUNCTION fencewatch.is_back(
    r fencewatch.read_row, m fencewatch.mirrored_row, was fencewatch.work_item)
RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
SELECT was.state = 'gone' AND r.payload_hash = was.payload_hash
       AND (r.facts IS NULL OR m.row_state = 'unmapped' OR r.state IN ('unknown', 'quarantined'))
$$;

-- The queue's own command to which a user has left an item (operations/run_elsewhere.sql), and until when; nulls if
-- none. Any later decision or change of the row ends that, by raising the fence. So does the hour's end: a row that
-- leaves later may have been pruned.
CREATE OR REPLACE FUNCTION fencewatch.left_to_command(
    of_item bigint, of_fence bigint, OUT command text, OUT until timestamptz)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN   -- PL/pgSQL keeps the plan over all parts of the history
    SELECT max(e.detail ->> 'command'), max(e.at) + interval '1 hour' INTO command, until
      FROM fencewatch.work_event e
     WHERE e.item_id = of_item AND e.fence = of_fence AND e.detail ? 'command'
       AND e.at > clock_timestamp() - interval '1 hour';
END $$;

-- The alarm that a reading raises about an item, or null. A claimed or queued row may vanish, because some queues
-- delete what succeeds.
CREATE OR REPLACE FUNCTION fencewatch.alarm_of(
    r fencewatch.read_row, m fencewatch.mirrored_row, was fencewatch.work_item)
RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
SELECT CASE WHEN was.state IN ('unknown', 'quarantined')
                 AND (fencewatch.left_to_command(was.item_id, was.fence)).until IS NOT NULL
            THEN NULL   -- a user has said that the queue's command will rerun it
            WHEN r.state = 'gone'
            THEN CASE WHEN was.state IN ('unknown', 'quarantined') AND NOT was.closed THEN 'vanished' END
            WHEN m.is_kept AND r.state IN ('queued', 'claimed') AND was.state NOT IN ('queued', 'gone', r.state)
                 AND EXISTS (SELECT FROM fencewatch.reconcile_run a
                              WHERE a.item_id = was.item_id AND NOT a.by_person
                                AND (a.verdict = 'happened' OR a.outcome_code IS NOT NULL))
            THEN 'already_happened'   -- a lookup has found its effect, and the row runs again
            WHEN r.facts IS NULL OR fencewatch.is_same_run(r, m, was)
                 OR r.row_state = was.state AND was.state <> 'unknown' AND NOT fencewatch.was_claimed_again(r, m)
            THEN NULL   -- the team may write what was decided
            WHEN m.is_decided THEN 'contradicted'
            WHEN r.state = 'succeeded' AND was.state = 'unknown'
            THEN (SELECT 'contradicted' FROM fencewatch.reconcile_run a
                   WHERE a.item_id = was.item_id AND a.fence = was.fence AND a.verdict = 'did_not_happen'
                   LIMIT 1) END
$$;

-- True if an item's row was parked at its last reading, whatever was decided about it.
CREATE OR REPLACE FUNCTION fencewatch.is_row_parked(of_item bytea) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT (m.facts -> 'is_parked')::boolean
      FROM fencewatch.work_item w
      JOIN fencewatch.mirrored_row m ON m.item_id = w.item_id
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
       AND fencewatch.context_sees(w.tenant_digest)
$$;

-- The number of dead rows that no longer need an operator, for keepers from before schema 30.
CREATE OR REPLACE FUNCTION fencewatch.decided_dead() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT count(*) FROM fencewatch.mirrored_row m
     WHERE m.row_state = 'dead' AND m.is_open
       AND (m.tombstone IS NOT NULL
            OR (SELECT w.closed OR w.state = 'succeeded' FROM fencewatch.work_item w
                 WHERE (w.tenant_id, w.operation_id) = (m.tenant_id, coalesce(m.item_operation, m.operation_id))))
$$;

-- If a row's tenant has become null, as after a clean-up, give it its item's tenant, so that it keeps that item.
CREATE OR REPLACE FUNCTION fencewatch.with_known_tenants(given fencewatch.read_row[]) RETURNS fencewatch.read_row[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT array_agg(coalesce((SELECT jsonb_populate_record(r, jsonb_build_object('tenant_id', m.tenant_id))
                                 FROM fencewatch.mirrored_row m
                                WHERE r.tenant_id = '(no tenant)' AND m.row_key = r.row_key
                                  AND m.operation_id = r.operation_id AND m.version IS NOT NULL
                                ORDER BY m.item_id DESC
                                LIMIT 1), r))
      FROM unnest(given) r
$$;

-- For each of these rows that repeats an operation id, set had_twin on the first item with that id.
CREATE OR REPLACE FUNCTION fencewatch.note_repeated_ids(given fencewatch.read_row[]) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.mirrored_row m SET had_twin = true
     WHERE NOT m.had_twin
       AND m.item_id = ANY (ARRAY(SELECT (SELECT w.item_id FROM fencewatch.work_item w
                                           WHERE (w.tenant_id, w.operation_id) = (r.tenant_id, r.operation_id))
                                    FROM unnest(given) r
                                   WHERE r.item_operation <> r.operation_id))
$$;

-- Give each row its item's operation id. A profile's operation_id need not be unique, so the second and later rows with
-- the same id get their key appended to it.
CREATE OR REPLACE FUNCTION fencewatch.with_item_names(given fencewatch.read_row[]) RETURNS fencewatch.read_row[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT array_agg(CASE WHEN (n.r).state <> 'gone' AND NOT (n.r).is_shared
                               AND (n.is_named OR coalesce(n.holder, n.first) <> (n.r).row_key)
                          THEN jsonb_populate_record(n.r, jsonb_build_object('item_operation', n.with_key))
                          ELSE n.r END)
      FROM (SELECT r, k.with_key,
                   min(r.row_key) FILTER (WHERE r.state <> 'gone')
                       OVER (PARTITION BY r.tenant_id, r.operation_id) AS first,
                   (SELECT true FROM fencewatch.work_item w
                     WHERE (w.tenant_id, w.operation_id) = (r.tenant_id, k.with_key)) AS is_named,
                   (SELECT m.row_key FROM fencewatch.work_item w JOIN fencewatch.mirrored_row m USING (item_id)
                     WHERE (w.tenant_id, w.operation_id) = (r.tenant_id, r.operation_id)) AS holder
              FROM unnest(given) r,
                   format('%s (key %s)', r.operation_id, array_to_string(r.row_key, ',')) k (with_key)) n
$$;

GRANT EXECUTE ON FUNCTION fencewatch.decided_dead TO fencewatch_keeper;
GRANT EXECUTE ON FUNCTION fencewatch.is_row_parked TO fencewatch_web;

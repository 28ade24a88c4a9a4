-- What django.tasks reports about a task beside its item's state: attempts, errors and the return value.

-- Describe an item and its attempts, oldest first. `run_after` is null if the item was due at once.
CREATE OR REPLACE FUNCTION fencewatch.task_record(of_tenant text, of_operation text) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT to_jsonb(i) - 'item_id' - 'due_at' || jsonb_build_object(
               -- Items that wait for an approval are due in the year 8999.
               'run_after', CASE WHEN i.due_at > i.enqueued_at AND i.due_at < '8999-12-31 00:00Z' THEN i.due_at END,
               'attempts', coalesce(
               (SELECT jsonb_agg(to_jsonb(a) - 'item_id' - 'fence' ORDER BY a.fence)
                  FROM fencewatch.task_attempt a
                 WHERE a.item_id = i.item_id), '[]'))
      FROM (SELECT w.item_id, w.job_type, w.state, w.outcome_code, w.enqueued_at, w.updated_at,
                   w.claim_priority AS priority, coalesce(w.start_when_approved, w.available_at) AS due_at
              FROM fencewatch.work_item w
             WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation
             UNION ALL
            SELECT w.item_id, w.job_type, w.state, w.outcome_code, w.enqueued_at, w.updated_at, w.claim_priority,
                   w.available_at
              FROM fencewatch.archived_item w
             WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation) i
$$;

-- Return the item of a claim that holds, or null. The lock keeps the item until the caller's row commits. At target A
-- the handler's own transaction may have locked it, on another connection, so waiting would never end.
CREATE OR REPLACE FUNCTION fencewatch.item_of_claim(
    of_tenant text, of_operation text, my_fence bigint, my_lease_owner text)
RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF fencewatch.worker_may(of_tenant) IS NOT TRUE THEN
        RETURN NULL;
    END IF;
    PERFORM FROM fencewatch.work_item w
      WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation
        FOR KEY SHARE SKIP LOCKED;
    IF NOT FOUND THEN
        PERFORM FROM fencewatch.work_item w
          WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation
            AND NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = w.job_type AND t.target = 'A')
            FOR KEY SHARE;
    END IF;
    RETURN (SELECT w.item_id FROM fencewatch.work_item w
             WHERE w.tenant_id = of_tenant
               AND w.operation_id = of_operation
               AND w.fence = my_fence
               AND w.state = 'claimed'
               AND w.lease_owner = my_lease_owner);
END $$;

-- Record that a claim starts its task, and describe the item. An item keeps its newest 100 attempts. Null: the claim is
-- lost, and nothing was written.
CREATE OR REPLACE FUNCTION fencewatch.start_task(
    of_tenant text, of_operation text, my_fence bigint, my_lease_owner text)
RETURNS jsonb
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    of_item bigint := fencewatch.item_of_claim(of_tenant, of_operation, my_fence, my_lease_owner);
BEGIN
    IF of_item IS NULL THEN
        RETURN NULL;
    END IF;
    -- Results show the worker's host and process. The random end of its name would let their readers act as it.
    INSERT INTO fencewatch.task_attempt (item_id, fence, worker)
    VALUES (of_item, my_fence, regexp_replace(my_lease_owner, '/[^/]*$', ''))
    ON CONFLICT DO NOTHING;
    DELETE FROM fencewatch.task_attempt a
     WHERE a.item_id = of_item
       AND a.fence <= (SELECT o.fence FROM fencewatch.task_attempt o
                        WHERE o.item_id = of_item
                        ORDER BY o.fence DESC
                       OFFSET 100
                        LIMIT 1)
       AND NOT EXISTS (SELECT FROM fencewatch.tenant t
                        WHERE t.tenant_id = of_tenant AND fencewatch.is_on_legal_hold(t.tenant_digest, of_item));
    RETURN fencewatch.task_record(of_tenant, of_operation);
END $$;

-- Store what a claim's task has returned or raised. A row belongs to one fence, so no claim can change another's.
-- False: the claim is lost, and nothing was written.
CREATE OR REPLACE FUNCTION fencewatch.end_task(
    of_tenant text, of_operation text, my_fence bigint, my_lease_owner text, value_json text, class_path text,
    trace text)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    of_item bigint := fencewatch.item_of_claim(of_tenant, of_operation, my_fence, my_lease_owner);
BEGIN
    UPDATE fencewatch.task_attempt a
       SET returned = coalesce(value_json, a.returned), error_class = left(class_path, 500),
           traceback = right(trace, 50000)
     WHERE a.item_id = of_item AND a.fence = my_fence;
    RETURN FOUND;
END $$;

-- Describe the task with this digest, which only the database can compute. With `of_tenant`, it must be that tenant's.
-- The payload comes too if `with_payload`; for one in a bucket, its address. No row: there is no such item on this
-- shard, or it is no task (payload.py). A project's role thus reads nothing of other jobs, and can list nothing.
CREATE OR REPLACE FUNCTION fencewatch.task_result(of_digest bytea, of_tenant text, with_payload boolean)
RETURNS TABLE (record jsonb, body bytea, tenant_id text, payload_ref text)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off ROWS 1 AS $$
BEGIN
    RETURN QUERY
    SELECT fencewatch.task_record(k.tenant_id, k.operation_id), CASE WHEN with_payload THEN p.body END,
           CASE WHEN p.body IS NULL THEN k.tenant_id END, CASE WHEN p.body IS NULL THEN w.payload_ref END
      FROM fencewatch.item_key k
      JOIN fencewatch.tenant n ON n.tenant_id = k.tenant_id AND n.lives_in IS NULL AND n.erased_since IS NULL
      JOIN fencewatch.items() w ON w.tenant_id = k.tenant_id AND w.operation_id = k.operation_id
      LEFT JOIN fencewatch.payload p ON p.tenant_id = w.tenant_id AND p.payload_ref = w.payload_ref
     WHERE k.op_digest = coalesce((SELECT f.op_digest FROM fencewatch.former_digest f   -- after a rotation of keys
                                    WHERE f.former = of_digest AND f.resolves_until > clock_timestamp()), of_digest)
       AND (of_tenant IS NULL OR k.tenant_id = of_tenant)
       AND fencewatch.worker_may(k.tenant_id)
       AND coalesce(substring(p.body FOR 9) = '{"@task":',
                    NOT EXISTS (SELECT FROM fencewatch.job_type t
                                 WHERE t.name = w.job_type AND t.schemas #>> '{1,title}' IS DISTINCT FROM 'task'));
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.start_task(text, text, bigint, text),
    fencewatch.end_task(text, text, bigint, text, text, text, text) TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.task_result(bytea, text, boolean) TO fencewatch_producer, fencewatch_worker;

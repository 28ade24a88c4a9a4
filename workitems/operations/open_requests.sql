-- Read-only helpers with which the dashboard shows two-person approval requests (second_person.sql).

-- True if an item still has this state and fence.
CREATE OR REPLACE FUNCTION fencewatch.stands_as(of_item bytea, in_state text, of_fence bigint) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.work_item w
                    WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
                      AND w.state = in_state
                      AND w.fence = of_fence)
$$;

-- True if a request's item is still as the requester saw it.
CREATE OR REPLACE FUNCTION fencewatch.is_as_asked(of_request uuid) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.stands_as(r.op_digest, r.state, r.fence)
      FROM fencewatch.second_person_request r
     WHERE r.request_id = of_request AND fencewatch.context_sees(r.tenant_digest)
$$;

-- The code that bars the current user from deciding a request, or null.
CREATE OR REPLACE FUNCTION fencewatch.bars_from_deciding(of_request uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(fencewatch.second_person_fault(r.requested_by, fencewatch.context_user(), 'own_request'),
                    CASE WHEN NOT fencewatch.still_may(r) THEN 'requester_may_no_longer'
                         ELSE fencewatch.not_theirs_in(r.state, r.verb, r.tenant_digest, r.job_type) END)
      FROM fencewatch.second_person_request r
     WHERE r.request_id = of_request AND fencewatch.context_sees(r.tenant_digest)
$$;

-- The evidence for deciding a request: the target system's newest verdict (person is null) and, for a redrive or
-- abandon, the manual verdict that it rests on. Visible only to the requester and to those who may decide.
CREATE OR REPLACE FUNCTION fencewatch.evidence_for(of_request uuid)
RETURNS TABLE (person bigint, verdict text, at timestamptz, words text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH asked AS MATERIALIZED (
        SELECT r.item_id, r.op_digest, r.verb, r.fence
          FROM fencewatch.second_person_request r
         WHERE r.request_id = of_request
           AND fencewatch.context_sees(r.tenant_digest)
           AND coalesce(fencewatch.bars_from_deciding(r.request_id), 'own_request') = 'own_request')
    (SELECT NULL::bigint, a.verdict, a.ended_at,
            (SELECT string_agg(e.key || ': ' || e.value, ', ') FROM jsonb_each_text(a.evidence) e)
       FROM asked r
       JOIN fencewatch.reconcile_run a ON a.item_id = r.item_id AND a.ended_as = 'answered' AND NOT a.by_person
      ORDER BY a.verdict = 'cannot_tell', a.run_id DESC
      LIMIT 1)
    UNION ALL
    SELECT e.actor, e.subject ->> 'verdict', e.at, t.evidence
      FROM asked r
      JOIN fencewatch.audit_entry e
        ON e.op_digest = r.op_digest AND e.verb = 'verdict' AND e.outcome = 'applied' AND e.fence_after = r.fence
      JOIN fencewatch.audit_text t ON t.entry_id = e.entry_id
     WHERE r.verb IN ('redrive', 'run_elsewhere', 'approve', 'replace', 'abandon')
    UNION ALL   -- audit entries stay behind when a tenant moves
    SELECT a.started_by, a.verdict, a.ended_at, NULL
      FROM asked r
      JOIN fencewatch.reconcile_run a ON a.item_id = r.item_id AND a.by_person AND a.fence = r.fence
     WHERE r.verb IN ('redrive', 'run_elsewhere', 'approve', 'replace', 'abandon')
       AND NOT EXISTS (SELECT FROM fencewatch.audit_entry e
                        WHERE e.op_digest = r.op_digest AND e.verb = 'verdict' AND e.outcome = 'applied'
                          AND e.fence_after = r.fence)
$$;

-- The number of requests that the current user may decide. Permission is checked once for requests that differ only in
-- their item.
CREATE OR REPLACE FUNCTION fencewatch.requests_to_decide() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(sum(alike.requests), 0)::bigint
      FROM (SELECT (array_agg(r.request_id))[1] AS first, count(*) AS requests
              FROM fencewatch.second_person_request r
             WHERE r.ended_at IS NULL
               AND r.expires_at > clock_timestamp()
               AND fencewatch.stands_as(r.op_digest, r.state, r.fence)
               AND NOT fencewatch.request_is_revoked(r)
               AND ((SELECT fencewatch.context_sees_all())
                    OR r.tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]))
             GROUP BY r.requested_by, r.verb, r.state, r.tenant_digest, r.job_type) alike
     WHERE fencewatch.bars_from_deciding(alike.first) IS NULL
$$;

-- The number of batches that the current user may approve.
CREATE OR REPLACE FUNCTION fencewatch.batches_to_decide() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT count(*)
      FROM fencewatch.batch b
     WHERE b.stage = 'asked'
       AND b.due_at > clock_timestamp()
       AND (fencewatch.context_sees_all() OR b.tenants <@ fencewatch.context_tenants())
       AND NOT fencewatch.same_person(b.made_by, fencewatch.context_user())
       AND fencewatch.still_may_start(b)
       AND NOT fencewatch.approval_is_revoked(b.batch_id)
       AND fencewatch.batch_not_theirs('agree_to_batch', b.batch_id, fencewatch.context_user()) IS NULL
$$;

GRANT EXECUTE ON FUNCTION fencewatch.bars_from_deciding, fencewatch.requests_to_decide, fencewatch.evidence_for,
    fencewatch.is_as_asked, fencewatch.batches_to_decide TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.stands_as TO fencewatch_keeping;

-- What the requester and the second approver are told about a request that has ended without its action: who declined
-- it and why, or what made it outdated.
--
-- A batch's rows are new, so the planner's statistics say nothing about them. Each statement leaves it only one index.

-- Decline another user's batch. The audit entry keeps the reason.
CREATE OR REPLACE FUNCTION fencewatch.decline_batch(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    SELECT b.made_by INTO press.other FROM fencewatch.batch b WHERE b.batch_id = press.batch;
    press.because := fencewatch.second_person_fault(press.other, press.person, 'own_request');
    UPDATE fencewatch.batch b
       SET stage = 'ending', ended_as = 'cancelled', notes = b.notes || 'declined'::text, due_at = clock_timestamp(),
           holds_until = NULL
     WHERE b.batch_id = press.batch
       AND b.stage = 'asked'
       AND b.items_hash = decode(press.given ->> 'hash', 'hex')
       AND press.because IS NULL
    RETURNING 'applied', b.stage INTO press.outcome, press.state_now;
END $$;

-- The decline of a batch, if it has one. The reason may be about any of the batch's tenants, so only a user who sees
-- the batch gets the reason and the batch's id.
CREATE OR REPLACE FUNCTION fencewatch.decline_of_batch(of_batch uuid)
RETURNS TABLE (verb text, person bigint, at timestamptz, why text, batch_id uuid)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT coalesce(b.given ->> 'then', b.verb), e.actor, e.at, CASE WHEN seen.is_seen THEN t.reason END,
           CASE WHEN seen.is_seen THEN b.batch_id END
      FROM fencewatch.batch b
      JOIN fencewatch.audit_entry e ON e.batch = b.batch_id AND e.verb = 'decline_batch' AND e.outcome = 'applied'
      LEFT JOIN fencewatch.audit_text t ON t.entry_id = e.entry_id
     CROSS JOIN LATERAL (SELECT fencewatch.context_sees_all() OR b.tenants <@ fencewatch.context_tenants())
                seen (is_seen)
     WHERE b.batch_id = of_batch AND 'declined' = ANY (b.notes);
END $$;

-- An item's declined requests and batches. A decline stands until its action is done after all, whatever else happens
-- to the item, so a new verdict does not hide it. BEGIN ATOMIC without settings lets PostgreSQL inline this.
CREATE OR REPLACE FUNCTION fencewatch.standing_declines(of_item bigint, of_digest bytea)
RETURNS TABLE (verb text, person bigint, at timestamptz, why text, batch_id uuid)
LANGUAGE sql STABLE BEGIN ATOMIC
    SELECT d.verb, d.person, d.at, d.why, d.batch_id
      FROM (SELECT r.verb, r.ended_by AS person, r.ended_at AS at, r.ended_why AS why, NULL::uuid AS batch_id
              FROM fencewatch.second_person_request r
             WHERE r.op_digest = of_digest AND r.ended_as = 'declined'
             UNION ALL
            SELECT d.verb, d.person, d.at, d.why, d.batch_id
              FROM fencewatch.batch_item i, fencewatch.decline_of_batch(i.batch_id) d
             WHERE i.item_id = of_item AND i.result || '' = 'waiting'
               AND (SELECT 'declined' = ANY (b.notes) FROM fencewatch.batch b WHERE b.batch_id = i.batch_id)) d
     WHERE NOT EXISTS (SELECT FROM fencewatch.work_event e
                        WHERE e.item_id = of_item AND e.at > d.at AND e.verb = d.verb);
END;

-- True if a second approver has declined this action, or a rerun that this action would bring about or prepare.
CREATE OR REPLACE FUNCTION fencewatch.is_declined(of_verb text, w fencewatch.work_item) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.standing_declines(w.item_id, w.op_digest) d
                    WHERE d.verb = of_verb
                       OR d.verb IN ('redrive', 'run_elsewhere', 'approve')
                          AND of_verb IN ('redrive', 'run_elsewhere', 'reconcile', 'verdict', 'check'));
END $$;

-- The standing declines of those of these items that the user may see, and that have not ended.
CREATE OR REPLACE FUNCTION fencewatch.declines_of(of_items bytea[])
RETURNS TABLE (op_digest bytea, verb text, person bigint, at timestamptz, why text, batch_id uuid)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
    SELECT w.op_digest, d.*
      FROM fencewatch.work_item w
     CROSS JOIN LATERAL (SELECT * FROM fencewatch.standing_declines(w.item_id, w.op_digest) OFFSET 0) d
     WHERE w.ctid = ANY ((SELECT fencewatch.places_of(of_items))::tid[]) AND w.state <> 'succeeded' AND NOT w.closed
$$;

-- For a batch that the user sees: its own decline, or before it runs the standing declines of its items, each with
-- their number. Declines are rare, so the search starts from them. It looks at 1,000 items of each declined batch, and
-- at as many with a declined request; `is_cut` says that there may be more.
CREATE OR REPLACE FUNCTION fencewatch.declines_about(of_batch uuid)
RETURNS TABLE (verb text, person bigint, at timestamptz, why text, batch_id uuid, items bigint, is_cut boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off AS $$
    WITH declined (items) AS (
        SELECT ARRAY(SELECT r.item_id FROM fencewatch.second_person_request r WHERE r.ended_as = 'declined')
         UNION ALL
        SELECT ARRAY(SELECT o.item_id FROM fencewatch.batch_item o WHERE o.batch_id = b.batch_id)
          FROM fencewatch.batch b
         WHERE 'declined' = ANY (b.notes)
           AND b.tenants && (SELECT q.tenants FROM fencewatch.batch q WHERE q.batch_id = of_batch)),
    concerned AS MATERIALIZED (
        SELECT DISTINCT i.item_id, i.op_digest
          FROM declined d
         CROSS JOIN LATERAL (SELECT n.item_id, n.op_digest
                               FROM unnest(d.items) u (item_id)
                              CROSS JOIN LATERAL (SELECT k.item_id, k.op_digest, k.batch_id, k.result
                                                    FROM fencewatch.batch_item k
                                                   WHERE k.item_id = u.item_id OFFSET 0) n
                              WHERE n.batch_id = of_batch AND n.result = 'waiting'
                              LIMIT 1000) i
         WHERE EXISTS (SELECT FROM fencewatch.batch b
                        WHERE b.batch_id = of_batch AND b.stage IN ('preview', 'asked')
                          AND (fencewatch.context_sees_all() OR b.tenants <@ fencewatch.context_tenants())))
    SELECT d.*, NULL::bigint, false FROM fencewatch.decline_of_batch(of_batch) d WHERE d.batch_id IS NOT NULL
     UNION ALL
    SELECT d.verb, d.person, max(d.at), d.why, d.batch_id, count(DISTINCT i.item_id),
           (SELECT count(*) >= 1000 FROM concerned)
      FROM concerned i
     CROSS JOIN LATERAL (SELECT * FROM fencewatch.standing_declines(i.item_id, i.op_digest) OFFSET 0) d
     GROUP BY d.verb, d.person, d.why, d.batch_id
$$;

-- What made each of these requests outdated: the first event that changed its item, or else the refusal that an
-- agreement met. Both are null if a looser approval rule has ended the request.
CREATE OR REPLACE FUNCTION fencewatch.changes_since(of_requests uuid[])
RETURNS TABLE (request_id uuid, event text, person bigint, at timestamptz, state text, has_new_payload boolean,
               has_run boolean, refusal text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT r.request_id, e.verb, (e.detail ->> 'by')::bigint, coalesce(e.at, r.ended_at),
           nullif(e.state_after, r.state), (e.detail ? 'payload_changed') IS TRUE,
           (e.attempts > (SELECT max(o.attempts) FROM fencewatch.work_event o
                           WHERE o.item_id = r.item_id AND o.event_id < e.event_id)) IS TRUE,
           (SELECT max(a.outcome_reason) FROM fencewatch.audit_entry a
             WHERE e.verb IS NULL AND a.op_digest = r.op_digest AND a.verb = 'agree' AND a.xid = r.ended_xid)
      FROM fencewatch.second_person_request r
      LEFT JOIN LATERAL (SELECT * FROM fencewatch.work_event o
                          WHERE o.item_id = r.item_id
                            AND o.at BETWEEN r.requested_at AND coalesce(r.ended_at, 'infinity')
                            AND (o.fence > r.fence OR o.state_after <> r.state)
                          ORDER BY o.event_id
                          LIMIT 1) e ON true
     WHERE r.request_id = ANY (of_requests) AND fencewatch.context_sees(r.tenant_digest)
$$;

GRANT EXECUTE ON FUNCTION fencewatch.declines_of, fencewatch.declines_about, fencewatch.changes_since TO fencewatch_web;

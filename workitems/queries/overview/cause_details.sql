-- Queries for the page of one cause. `{oldest}` is a capped index range scan from scope.py that yields the cause's
-- oldest items, and `{of_cause}` is the condition on an item or a counter `i`. None reads all items of a large cause.

-- name: first
-- The digests of the oldest items, in the order of the work list. Zero rows: the cause is over.
SELECT i.op_digest FROM ({oldest}) i ORDER BY i.since, i.op_digest LIMIT %(take)s;

-- name: tenants
-- The items of each tenant, from the counters. Zero rows: the cause is over.
SELECT c.tenant_digest, t.label, c.items
  FROM (SELECT i.tenant_digest, sum(i.items)::bigint AS items
          FROM (SELECT *, because AS outcome_code FROM fencewatch.waiting_count) i   -- named as in an item
         WHERE {of_cause}
         GROUP BY i.tenant_digest
        HAVING sum(i.items) > 0) c
  JOIN fencewatch.tenant t ON t.tenant_digest = c.tenant_digest;

-- name: stalled_tenants
-- The same for the oldest stalled claims, which have no counters. Zero rows: the cause is over.
SELECT c.tenant_digest, t.label, c.items
  FROM (SELECT o.tenant_digest, count(*) AS items
          FROM (SELECT * FROM ({oldest}) i ORDER BY i.since, i.op_digest LIMIT %(take)s) o
         GROUP BY o.tenant_digest) c
  JOIN fencewatch.tenant t ON t.tenant_digest = c.tenant_digest;

-- name: retrying_tenants
-- The same for retrying items. Zero rows: the cause is over.
SELECT i.tenant_digest, t.label, i.items
  FROM fencewatch.visible_retrying_work(NULL) i
  JOIN fencewatch.tenant t ON t.tenant_digest = i.tenant_digest
 WHERE i.job_type = %(job_type)s AND i.kind = %(kind)s AND {own};

-- name: history
-- Of the oldest items, in one pass over their events: how many each worker has held, as the work list's filter
-- `worker` selects them; then on how many each user has taken each action, and when last. Zero rows: neither happened.
WITH oldest AS MATERIALIZED (SELECT * FROM ({oldest}) i ORDER BY i.since, i.op_digest LIMIT %(take)s),
event AS MATERIALIZED (
    SELECT e.item_id, e.verb, e.worker, e.at, e.detail ->> 'by' AS person
      FROM fencewatch.work_event e
     WHERE e.item_id = ANY (ARRAY(SELECT o.item_id FROM oldest o))
       -- IS TRUE keeps the planner from the index of all claims
       AND (e.verb IN ('claim', 'takeover') OR e.verb = ANY (%(actions)s::text[])) IS TRUE)
SELECT h.worker, NULL::bigint, NULL, count(*), NULL::timestamptz
  FROM (SELECT e.item_id, e.worker FROM event e WHERE e.verb IN ('claim', 'takeover')
         UNION
        SELECT o.item_id, o.holder FROM oldest o) h
 WHERE h.worker <> ''
 GROUP BY h.worker
 UNION ALL
SELECT NULL, e.person::bigint, e.verb, count(DISTINCT e.item_id), max(e.at)
  FROM event e
 WHERE e.person IS NOT NULL AND e.verb = ANY (%(actions)s::text[])
 GROUP BY e.person, e.verb;

-- name: requests
-- The cause's items that wait for a second approver, by action and by who asked. Zero rows: none waits.
WITH asked AS MATERIALIZED (
    SELECT r.op_digest, r.state, r.fence, r.verb, r.requested_by, r.requested_at
      FROM fencewatch.second_person_request r
     WHERE r.ended_at IS NULL AND r.expires_at > (SELECT clock_timestamp()) AND r.job_type = %(job_type)s
     ORDER BY r.requested_at DESC
     LIMIT %(take)s)
SELECT a.requested_by, a.verb, count(*), max(a.requested_at)
  FROM asked a
  JOIN fencewatch.work_item i ON (i.op_digest, i.state, i.fence) = (a.op_digest, a.state, a.fence)
 WHERE i.ctid = ANY ((SELECT fencewatch.places_of(ARRAY(SELECT a.op_digest FROM asked a)))::tid[])
   AND (NOT i.closed AND {of_cause}) IS TRUE   -- keeps the planner from reading all items of the cause
 GROUP BY a.requested_by, a.verb;

-- name: batches
-- The batches that were started from the cause within 30 days: the unfinished ones, then the newest. Each has its
-- number of successes (null until it ends, or if it is too large to count). Zero rows: there was none.
SELECT b.made_by, b.verb, b.items, coalesce(b.ended_at, b.started_at), b.batch_id, coalesce(b.ended_as, b.stage),
       b.stage <> 'ended',
       CASE WHEN b.stage = 'ended' AND b.items <= %(counted)s
            THEN (SELECT count(*) FROM fencewatch.batch_item i WHERE i.batch_id = b.batch_id AND i.result = 'done') END
  FROM (SELECT l.made_by, l.verb, l.items, l.ended_at, l.started_at, l.batch_id, l.ended_as, l.stage
          FROM fencewatch.batch l
         WHERE l.chosen_by ->> 'query' = %(query)s AND l.started_at IS NOT NULL
           AND l.made_at > (SELECT clock_timestamp()) - interval '30 days'
         ORDER BY l.stage = 'ended', l.made_at DESC
         LIMIT %(take)s) b;

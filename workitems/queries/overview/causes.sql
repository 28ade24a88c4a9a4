-- Details for the overview's causes: permissions, reconcile schedule, assignments and batches.

-- name: open_to
-- The tenants in which this user may perform each action; null means all. A job type is given for team-bound actions.
-- Always one row per action and job type. A read-only mirror allows none.
SELECT v.verb, v.job_type,
       CASE WHEN fencewatch.table_bars(v.verb) THEN '{}'
            WHEN v.job_type <> '' AND NOT fencewatch.may_somewhere(v.verb) THEN '{}'   -- spares the test of teams
            WHEN v.job_type <> '' AND fencewatch.refused_everywhere(v.verb, v.job_type) IS NOT NULL THEN '{}'
            WHEN NOT fencewatch.person_may(v.verb, NULL) THEN fencewatch.tenants_open_to(v.verb) END
  FROM unnest(%(verbs)s::text[], %(job_types)s::text[]) AS v (verb, job_type);

-- name: next_asks
-- The next automatic reconcile of each item. An item without a row is left to operators.
SELECT n.item, n.due_at, n.number, n.at_most FROM fencewatch.next_asks(%(items)s::bytea[]) n;

-- name: denied
-- By job type and error, the unknown items that have begun, but did not happen according to a valid answer.
SELECT d.job_type, d.because, d.fault, count(*) FROM fencewatch.denials(%(at)s) d WHERE d.is_begun GROUP BY 1, 2, 3;

-- name: taken
-- The assignments to causes that this user may see, newest first.
SELECT t.job_type, t.state, t.because, t.fault, t.tenants, coalesce(t.assignee, t.person), t.taken_at, t.later_until,
       t.note, CASE WHEN t.assignee IS NOT NULL THEN t.person END, t.notified, t.notify_at IS NOT NULL, t.notify_failure
  FROM fencewatch.assignments() t
 ORDER BY t.taken_at DESC
 LIMIT 1000;

-- name: assignees
-- This user's permission to assign, a cause's possible assignees, and whether any channel exists. Always one row.
SELECT fencewatch.may_somewhere('assign'),
       ARRAY(SELECT fencewatch.assignees(%(job_type)s, %(state)s, %(because)s, %(fault)s)),
       EXISTS (SELECT c.channel FROM fencewatch.notice_channel c);

-- name: batches
-- Of each item list, within 30 days: the newest started, unfinished batch, and the last one that finished, with its
-- number of successes (null if the batch is too large to count).
SELECT b.query, b.batch_id, b.made_by, b.stage, b.verb, b.ended_at, b.items,
       CASE WHEN b.stage = 'ended' AND b.items <= %(counted)s
            THEN (SELECT count(*) FROM fencewatch.batch_item i WHERE i.batch_id = b.batch_id AND i.result = 'done') END
  FROM (SELECT DISTINCT ON (l.chosen_by ->> 'query', l.stage = 'ended')
               l.chosen_by ->> 'query' AS query, l.batch_id, l.made_by, l.stage, l.verb, l.ended_at, l.items
          FROM fencewatch.batch l
         WHERE l.chosen_by ->> 'query' = ANY (%(queries)s::text[])
           AND (l.ended_as = 'finished' OR l.started_at IS NOT NULL AND l.stage <> 'ended')
           AND l.made_at > (SELECT clock_timestamp()) - interval '30 days'
         ORDER BY l.chosen_by ->> 'query', l.stage = 'ended', l.ended_at DESC, l.made_at DESC) b;

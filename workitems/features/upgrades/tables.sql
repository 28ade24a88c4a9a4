-- Converts the tables of format 1 into those of migration 0001, of which the schema fencewatch_0001 holds empty copies.
-- Both definitions are frozen. Tables are altered in place, which preserves sequences and users' views, foreign keys,
-- indexes and columns. Only the history is copied, because it becomes partitioned.

-- Drop what format 2 lacks or defines differently. An action request's `batch` survives in its audit entries.
SET LOCAL search_path = public;
INSERT INTO fencewatch_0001.job_type_presence (job_type, seen_at)
SELECT name, synced_at FROM job_type WHERE name <> 'legacy';
ALTER TABLE job_type DROP synced_at,
    DROP CONSTRAINT target_known, DROP CONSTRAINT reconciler_or_reason, DROP CONSTRAINT idempotent_api_says_its_window;
ALTER TABLE action_token DROP batch;
ALTER TABLE second_person_request DROP batch;
ALTER TABLE notice DROP CONSTRAINT notice_state_check;
ALTER TABLE payload DROP CONSTRAINT payload_tenant_id_fkey;
ALTER TABLE payload_check DROP CONSTRAINT check_ended_known, DROP CONSTRAINT check_looked_whole;
ALTER TABLE tenant DROP CONSTRAINT tenant_id_bounded;
ALTER TABLE work_item
    SET (fillfactor = 70, autovacuum_vacuum_scale_factor = 0.02, autovacuum_analyze_scale_factor = 0.02),
    DROP CONSTRAINT lease_owner_bounded, DROP CONSTRAINT operation_id_bounded, DROP CONSTRAINT outcome_code_bounded,
    DROP CONSTRAINT payload_hash_present, DROP CONSTRAINT payload_ref_bounded;
DROP INDEX IF EXISTS
    enqueue_conflict_lately, intake_rejected_lately, work_item_attention, work_item_attention_of_tenant,
    work_item_by_digest, work_item_in_flight, work_item_inbox, work_item_open_of_tenant;

-- Move the tables. Each one that other programs use leaves a security-invoker view with its old name and columns, so
-- the table's privileges and policies still apply.
DO $move$
DECLARE
    found record;
BEGIN
    FOR found IN SELECT c.relname AS name, given.statements,
                        c.relname IN ('work_item', 'payload', 'job_type') OR given.to_others AS leaves_view,
                        (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum)
                           FROM pg_attribute
                          WHERE attrelid = c.oid AND attnum > 0 AND NOT attisdropped) AS columns
                   FROM pg_class c
                  CROSS JOIN LATERAL (
                      SELECT string_agg(DISTINCT format('GRANT %s ON public.%I TO %I;', a.privilege_type, c.relname,
                                                        r.rolname), '') AS statements,
                             bool_or(r.rolname !~ '^fencewatch_') AS to_others
                        FROM (SELECT c.relacl UNION ALL SELECT attacl FROM pg_attribute WHERE attrelid = c.oid) g (acl)
                       CROSS JOIN aclexplode(g.acl) a
                        JOIN pg_roles r ON r.oid = a.grantee
                       WHERE r.rolname !~ '^fencewatch_(?!worker$|reconciler$)'
                         AND a.privilege_type IN ('SELECT', 'INSERT', 'UPDATE', 'DELETE')) given
                  WHERE c.relnamespace = 'public'::regnamespace
                    AND c.relname = ANY (current_setting('fencewatch.format_1_tables')::text[])
                    AND c.relname NOT IN ('work_event', 'adoption', 'context_key', 'installed', 'tenant_key',
                                          'worker_scope') LOOP
        EXECUTE format('ALTER TABLE public.%I SET SCHEMA fencewatch', found.name);
        IF found.leaves_view THEN
            EXECUTE format('CREATE VIEW public.%1$I WITH (security_invoker = true) AS SELECT %s FROM fencewatch.%1$I;',
                           found.name, found.columns) || coalesce(found.statements, '');
        END IF;
    END LOOP;
END
$move$;

-- New names and new columns.
SET LOCAL search_path = fencewatch;
ALTER TABLE audit_entry RENAME said_by TO os_user;
ALTER TABLE payload_check RENAME looked_at TO checked_at;
ALTER TABLE work_item RENAME foreign_held TO foreign_claimed;
ALTER TABLE enqueue_conflict ADD seen_to_at timestamptz;
ALTER TABLE intake_rejected ADD seen_to_at timestamptz,
    ADD holder bytea NOT NULL GENERATED ALWAYS AS (coalesce(tenant_digest, '')) STORED;
ALTER TABLE job_type ADD runbook text NOT NULL DEFAULT '', ADD system text NOT NULL DEFAULT '',
    ADD moved_at timestamptz, ADD hold_twins_seconds int, ADD held_by bigint, ADD schemas jsonb NOT NULL DEFAULT '{}';
ALTER TABLE personal_token ADD ended_as text NOT NULL DEFAULT 'revoked';
ALTER TABLE tenant ADD erased_since timestamptz, ADD lives_in text, ADD moves int NOT NULL DEFAULT 0,
    ADD leaves_for text, ADD held_elsewhere boolean NOT NULL DEFAULT false, ADD hold_told_at timestamptz,
    ADD has_left text[] NOT NULL DEFAULT '{}';
ALTER TABLE tombstone ADD has_history boolean NOT NULL DEFAULT true, ADD item_stays boolean NOT NULL DEFAULT false;
ALTER TABLE work_item ADD timeline_shift int NOT NULL DEFAULT 0, ADD effect_system text NOT NULL DEFAULT '',
    ADD runs_alone boolean NOT NULL DEFAULT false, ADD closed boolean NOT NULL DEFAULT false, ADD traceparent text;

-- Fill the new columns. `system` gets the default that jobs/registration/registry.py derives, so that the first sync
-- sees no change of system. The audit log shows when a job type had another target, and who put it on hold.
UPDATE payload_check SET ended_as = 'checked' WHERE ended_as = 'looked';
CREATE TABLE fencewatch_0001.former_target AS
SELECT subject ->> 'of' AS job_type, subject #>> '{was,target}' AS target, at AS until
  FROM audit_entry
 WHERE verb = 'job_type_put' AND outcome = 'applied' AND subject -> 'was' ? 'target';
UPDATE job_type t
   SET system = CASE t.name WHEN 'legacy' THEN ''
                     ELSE t.target || ' ' || split_part(regexp_replace(coalesce(nullif(t.key_source, ''),
                                                                                t.system_owner),
                                                                       '^https?://', ''), '/', 1) END,
       moved_at = (SELECT max(f.until) FROM fencewatch_0001.former_target f WHERE f.job_type = t.name),
       held_by = (SELECT e.actor
                    FROM audit_entry e
                   WHERE t.held_until IS NOT NULL AND e.verb = 'hold' AND e.outcome = 'applied'
                     AND e.subject ->> 'of' = t.name
                   ORDER BY e.entry_id DESC
                   LIMIT 1);
UPDATE work_item w
   SET effect_system = (
           SELECT CASE WHEN w.foreign_claimed AND (t.target IS DISTINCT FROM 'A' OR t.moved_at > w.enqueued_at) THEN '?'
                       WHEN t.moved_at > coalesce(w.effect_at, w.enqueued_at)
                       THEN (SELECT f.target
                               FROM fencewatch_0001.former_target f
                              WHERE f.job_type = t.name AND f.until > coalesce(w.effect_at, w.enqueued_at)
                              ORDER BY f.until
                              LIMIT 1)
                       ELSE coalesce(t.system, '') END
             FROM (SELECT) AS one
             LEFT JOIN job_type t ON t.name = w.job_type),
       -- A worker of format 1 ran one handler at a time, and each such claim counts as an attempt.
       runs_alone = w.stamping_fence IS NOT NULL,
       closed = CASE WHEN w.state IN ('unknown', 'failed_terminal')
                     THEN EXISTS (SELECT FROM public.work_event e
                                   WHERE e.item_id = w.item_id AND e.fence = w.fence
                                     AND (e.verb IN ('abandon', 'reject', 'replace')
                                          OR e.verb = 'verdict' AND e.detail ->> 'verdict' = 'cannot_tell'))
                     ELSE false END;
DROP TABLE fencewatch_0001.former_target;

-- Fill the new tables from the old ones. Format 1 did not measure `seconds`.
INSERT INTO fencewatch_0001.item_key (op_digest, tenant_digest, tenant_id, operation_id)
SELECT op_digest, tenant_digest, tenant_id, operation_id FROM work_item;
INSERT INTO fencewatch_0001.teams_decide (only_row) SELECT true WHERE EXISTS (SELECT FROM team_member);
INSERT INTO fencewatch_0001.work_event (event_id, item_id, tenant_digest, at, verb, state_before, state_after, fence,
                                        attempts, worker, outcome_code, detail, db_role, job_type, part)
OVERRIDING SYSTEM VALUE
SELECT e.event_id, e.item_id, e.tenant_digest, e.at, e.verb, e.state_before, e.state_after, e.fence, e.attempts,
       e.worker, e.outcome_code, e.detail, e.db_role, i.job_type, 1
  FROM public.work_event e
  LEFT JOIN (SELECT item_id, min(job_type) AS job_type
               FROM (SELECT item_id, job_type FROM work_item UNION ALL SELECT item_id, job_type FROM tombstone) AS known
              GROUP BY item_id) i USING (item_id)
 ORDER BY e.event_id;   -- the index on `at` needs rows in time order
UPDATE fencewatch_0001.history_part SET opened_at = least(opened_at, (SELECT min(at) FROM public.work_event))
 WHERE part = 1;
SELECT setval('fencewatch_0001.work_event_event_id_seq', last_value, is_called) FROM public.work_event_event_id_seq;
DROP TABLE public.work_event;

-- Give the old tables the checks and indexes of their empty copies, and move in the tables that are new.
DO $finish$
BEGIN
    EXECUTE (
        WITH twin AS (
            SELECT n.oid AS empty, o.oid AS filled
              FROM pg_class n
              JOIN pg_class o ON o.relname = n.relname AND o.relnamespace = 'fencewatch'::regnamespace
             WHERE n.relnamespace = 'fencewatch_0001'::regnamespace
               AND n.relname = ANY (current_setting('fencewatch.format_1_tables')::text[])),
        step (place, statement) AS (
            SELECT 1, format('ALTER TABLE %s ADD CONSTRAINT %I %s', t.filled::regclass, k.conname,
                             pg_get_constraintdef(k.oid))
              FROM twin t
              JOIN pg_constraint k ON k.conrelid = t.empty AND k.contype = 'c'
             WHERE NOT EXISTS (SELECT FROM pg_constraint o WHERE o.conrelid = t.filled AND o.conname = k.conname)
            UNION ALL
            (SELECT 2, replace(pg_get_indexdef(x.indexrelid), ' fencewatch_0001.', ' fencewatch.')
               FROM twin t JOIN pg_index x ON x.indrelid = t.empty
             EXCEPT
             SELECT 2, pg_get_indexdef(x.indexrelid) FROM twin t JOIN pg_index x ON x.indrelid = t.filled)
            UNION ALL
            SELECT 3, 'DROP TABLE ' || string_agg(t.empty::regclass::text, ', ') FROM twin t
            UNION ALL
            SELECT 4, format('ALTER TABLE %s SET SCHEMA fencewatch', n.oid::regclass)
              FROM pg_class n
             WHERE n.relnamespace = 'fencewatch_0001'::regnamespace AND n.relkind IN ('r', 'p')
               AND n.oid NOT IN (SELECT t.empty FROM twin t))
        SELECT string_agg(statement, '; ' ORDER BY place) FROM step);
END
$finish$;
DROP SCHEMA fencewatch_0001;

DELETE FROM django_migrations WHERE app = 'workitems';
INSERT INTO django_migrations (app, name, applied) VALUES ('workitems', '0001_tables', clock_timestamp());
ANALYZE work_item, work_event, item_key;

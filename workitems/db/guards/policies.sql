-- Row-level security policies and privileges. Security is FORCEd, so the owner needs policies too.

ALTER TABLE work_item ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE work_event ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE tenant ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE membership ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE payload ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;

-- The owner runs migrations and owns the SECURITY DEFINER functions. It can append to the history, but not change it.
CREATE POLICY owner_all ON work_item TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_append ON work_event FOR INSERT TO fencewatch_owner WITH CHECK (true);
CREATE POLICY owner_read ON work_event FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY owner_all ON tenant TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_read ON membership FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY owner_all ON payload TO fencewatch_owner USING (true) WITH CHECK (true);

-- The dashboard sees the tenants in the signed context. Each function is called in a subquery, so that it runs once per
-- statement and not per row. A separate branch for users who see every tenant avoids a list of a thousand tenants.
CREATE POLICY web_by_context ON work_item FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY web_by_context ON work_event FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY web_by_context ON tenant FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
-- Dashboards of every release sign a context for the tenants of the rows that they can read here.
CREATE POLICY web_own ON membership FOR SELECT TO fencewatch_web
    USING (user_id = (SELECT fencewatch.context_user()) AND role <> 'administrator'
           AND (ends_at IS NULL OR ends_at > (SELECT clock_timestamp())));

-- Workers see every tenant, or those listed in worker_scope. One subquery covers both cases: PostgreSQL initialises
-- each subquery of a policy for every statement, which is most of the cost of row-level security for a single-row
-- write.
--
-- Items that are not due, or paused with their job type, are hidden from UPDATE and FOR UPDATE, and so from a plain SQL
-- claim too. Foreign workers, which stamp no effects, see only the job types that are open to them. They see no item on
-- which one of our workers may have acted, because they would repeat the effect under their own idempotency key. After
-- a restore, they also do not see rows that they may have run themselves (db/restore/foreign_rows.sql).
CREATE POLICY worker_read ON work_item FOR SELECT TO fencewatch_worker
    USING (coalesce(tenant_id = ANY ((SELECT fencewatch.worker_tenants())::text[]), true));
CREATE POLICY worker_enqueue ON work_item FOR INSERT TO fencewatch_worker
    WITH CHECK (state IN ('queued', 'quarantined')
                AND coalesce(tenant_id = ANY ((SELECT fencewatch.worker_tenants())::text[]), true));
CREATE POLICY worker_write ON work_item FOR UPDATE TO fencewatch_worker
    USING ((state <> 'queued'
            OR (available_at <= (SELECT clock_timestamp())
                AND NOT array_append(ARRAY[job_type::text], fencewatch.hold_key(job_type, tenant_digest))
                        && (SELECT fencewatch.held_work())))
           AND ((SELECT coalesce(current_setting('fencewatch.worker', true), '') = 'stamps')
                OR job_type = ANY ((SELECT fencewatch.foreign_types())::text[])
                   AND effect_fence IS NULL
                   AND (state <> 'queued'
                        OR job_type = 'legacy'
                        OR NOT fencewatch.may_be_lost(enqueue_timeline, fencewatch.timeline())
                        OR fencewatch.is_foreign(job_type))
                   AND (enqueue_timeline >= (SELECT fencewatch.restored_timeline())
                        OR lease_expires_at >= clock_timestamp()
                        OR NOT fencewatch.may_have_run(work_item, fencewatch.restored_timeline())))
           AND coalesce(tenant_id = ANY ((SELECT fencewatch.worker_tenants())::text[]), true))
    WITH CHECK (true);
CREATE POLICY worker_all ON payload TO fencewatch_worker
    USING (coalesce(tenant_id = ANY ((SELECT fencewatch.worker_tenants())::text[]), true));

-- The keeper may update only claimed items whose lease has expired and that have no attempts left.
CREATE POLICY keeping_read ON work_item FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY keeping_sweep ON work_item FOR UPDATE TO fencewatch_keeping
    USING (state = 'claimed' AND attempts >= max_attempts AND lease_expires_at < (SELECT clock_timestamp()))
    WITH CHECK (state IN ('queued', 'unknown', 'failed_terminal'));

-- Only finished items may be deleted, and only once they have a tombstone. Only functions read tombstones.
ALTER TABLE tombstone ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_read ON tombstone FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY keeping_bury ON tombstone TO fencewatch_keeping USING (true) WITH CHECK (true);
CREATE POLICY keeping_retire ON work_item FOR DELETE TO fencewatch_keeping
    USING (fencewatch.has_ended(state, closed));

-- Workers never read the archive: a repeated enqueue is checked against the tombstone.
ALTER TABLE archived_item ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON archived_item TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_all ON archived_item TO fencewatch_keeping USING (true) WITH CHECK (true);
CREATE POLICY by_context ON archived_item FOR SELECT TO fencewatch_web, fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));

-- item_key maps digests to primary keys. The dashboard cannot read the raw keys.
ALTER TABLE item_key ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON item_key TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY by_context ON item_key FOR SELECT TO fencewatch_web, fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY keeping_all ON item_key TO fencewatch_keeping USING (true);

-- Handler errors are written and returned only through functions.
ALTER TABLE handler_error ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON handler_error TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_remove ON handler_error FOR DELETE TO fencewatch_keeping USING (true);
CREATE POLICY keeping_read ON handler_error FOR SELECT TO fencewatch_keeping USING (true);

-- So are the attempts at tasks, with their return values and tracebacks.
ALTER TABLE task_attempt ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON task_attempt TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_all ON task_attempt TO fencewatch_keeping USING (true);
GRANT SELECT (item_id), DELETE ON task_attempt TO fencewatch_keeping;

-- Providers' ids for effects are written and returned only through functions.
ALTER TABLE provider_reference ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON provider_reference TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_all ON provider_reference TO fencewatch_keeping USING (true);

-- Command-line tokens belong to the accounts role, like users and sessions.
ALTER TABLE personal_token ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY accounts_all ON personal_token TO fencewatch_accounts USING (true) WITH CHECK (true);
CREATE POLICY owner_read ON personal_token FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY owner_end ON personal_token FOR UPDATE TO fencewatch_owner
    USING (true)
    WITH CHECK (revoked_at IS NOT NULL);

-- The accounts role also stores sign-in rate limits and failures.
ALTER TABLE sign_in_limit ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE sign_in_failure ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY accounts_all ON sign_in_limit TO fencewatch_accounts USING (true) WITH CHECK (true);
CREATE POLICY accounts_all ON sign_in_failure TO fencewatch_accounts USING (true) WITH CHECK (true);

-- Privileges on tables and functions. Other SQL files grant the privileges for their own functions.
GRANT USAGE ON SCHEMA fencewatch
    TO fencewatch_web, fencewatch_accounts, fencewatch_worker, fencewatch_keeper, fencewatch_keeping,
       fencewatch_actions, fencewatch_reconciling, fencewatch_reconciler, fencewatch_intake,
       fencewatch_producer;

-- Triggers and policies call these functions with the writer's privileges.
GRANT EXECUTE ON FUNCTION fencewatch.scoped_tenants(), fencewatch.worker_tenants() TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION
    fencewatch.fence_base(), fencewatch.timeline(), fencewatch.held_types(), fencewatch.foreign_types(),
    fencewatch.may_be_lost(bigint, bigint), fencewatch.may_repeat(work_item, job_type),
    fencewatch.may_have_acted(work_item, job_type, bigint), fencewatch.started_unstamped(work_item),
    fencewatch.ran_beside_others(work_item), fencewatch.for_old_worker(work_item),
    fencewatch.with_start_stamped(work_item, work_item), fencewatch.still_cleared(work_item, bigint),
    fencewatch.moved_since(work_item, timestamptz), fencewatch.may_still_land(work_item, job_type, bigint),
    fencewatch.window_from(work_item, text, bigint), fencewatch.acted_at(work_item, job_type, bigint),
    fencewatch.acted_in(work_item, job_type, bigint)
    TO fencewatch_worker, fencewatch_keeping;

GRANT EXECUTE ON FUNCTION fencewatch.context_parts(), fencewatch.context_user(), fencewatch.context_sees_all(),
    fencewatch.context_tenants(), fencewatch.reference_digest(bytea), fencewatch.provider_digests(bytea),
    fencewatch.timeline(), fencewatch.places_of(bytea[]) TO fencewatch_web;
GRANT SELECT (ctid) ON work_item TO fencewatch_web;   -- for places_of
GRANT EXECUTE ON FUNCTION fencewatch.key_of(bytea) TO fencewatch_actions, fencewatch_reconciling, fencewatch_keeping;

-- Users and sessions belong to a role that can do nothing else.
GRANT SELECT, INSERT, UPDATE, DELETE
    ON auth_user, auth_group, auth_permission, auth_user_groups, auth_user_user_permissions, auth_group_permissions,
       django_content_type, django_session
    TO fencewatch_accounts;
GRANT SELECT, INSERT, UPDATE ON personal_token TO fencewatch_accounts;
GRANT SELECT, INSERT, UPDATE, DELETE ON sign_in_limit, sign_in_failure TO fencewatch_accounts;

GRANT SELECT ON work_item, job_type TO fencewatch_worker;
GRANT INSERT (tenant_id, operation_id, payload_hash, payload_ref, state, max_attempts, outcome_code, job_type,
              available_at, fault, traceparent, claim_priority)
    ON work_item TO fencewatch_worker;
GRANT UPDATE (state, fence, lease_owner, lease_expires_at, attempts, max_attempts, unspent_attempts, outcome_code,
              updated_at, available_at, stamping_fence, effect_fence, effect_at, effect_system, progress,
              waiting_in_worker, runs_alone, fault, proceed_fence)
    ON work_item TO fencewatch_worker;
GRANT SELECT, INSERT ON payload TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.enqueue(text, text, bytea, text, text, timestamptz, text),
    fencewatch.enqueue_many(text[], text[], bytea[], text[], text[], timestamptz[], text[], text[], boolean, text[]),
    fencewatch.note(text, text, bigint, text, text, text, jsonb), fencewatch.tombstone_of(text, text),
    fencewatch.note_rejected(text, text, bigint, text, text, text) TO fencewatch_worker;
GRANT EXECUTE ON FUNCTION fencewatch.note_error(text, text, bigint, text, text, text),
    fencewatch.refer(text, text, bigint, text, text), fencewatch.references_of(text, text),
    fencewatch.refer_with_call(text, text, bigint, text, text, jsonb), fencewatch.call_of(text, text)
    TO fencewatch_worker, fencewatch_reconciler;

GRANT SELECT ON work_item, job_type TO fencewatch_keeping;
GRANT UPDATE (state, outcome_code, max_attempts, unspent_attempts, available_at, updated_at) ON work_item
    TO fencewatch_keeping;
GRANT DELETE ON work_item TO fencewatch_keeping;
GRANT SELECT, DELETE ON handler_error, provider_reference TO fencewatch_keeping;
GRANT SELECT, INSERT, UPDATE ON tombstone TO fencewatch_keeping;
GRANT SELECT, INSERT, DELETE ON archived_item TO fencewatch_keeping;
GRANT SELECT (op_digest, tenant_digest, job_type, state, fence) ON archived_item TO fencewatch_actions;
GRANT SELECT, DELETE ON item_key TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.hold_first_runs(int), fencewatch.times_swept(bigint) TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.sweep(int) TO fencewatch_keeper;
-- These functions are owned by a role that owns no table, so the policy keeping_sweep applies to them. The new owner
-- needs CREATE on the schema only for the transfer.
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_keeping;
ALTER FUNCTION fencewatch.sweep(int) OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.bury(text[], text[]) OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping;

-- The keeper's batch functions run as the owner, and perform actions through fencewatch.act, as users do. Only the role
-- that owns that function can grant it.
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.act TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

-- The owner needs these privileges to create the functions' triggers, which a backfill does again
-- (features/accounts/rule_changes.sql, features/retention/deletes.sql).
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.end_overridden_rule TO fencewatch_owner;
SET LOCAL ROLE fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.bury_deleted TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

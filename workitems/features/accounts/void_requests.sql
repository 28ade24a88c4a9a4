-- A request for a second approver ends for good when its user could no longer send it (docs/operate/people.md). That
-- holds for each kind: one job, a batch, a looser rule, an erasure, and the record of a lossless failover.
--
-- Triggers end these requests after access is taken away, and also before it is given. The latter finds the requests
-- whose user's role has merely run out, which fires no trigger. In between, each decision checks the requester itself.

-- True if a request from that time is void. `refusal` is the code with which its user would now be refused.
CREATE OR REPLACE FUNCTION fencewatch.is_void(person bigint, since timestamptz, refusal text) RETURNS boolean
LANGUAGE sql STABLE
RETURN refusal IN ('not_permitted', 'not_your_team') IS TRUE OR fencewatch.was_closed_since(person, since);

-- Audit the end of a request for the action `of_verb`.
CREATE OR REPLACE FUNCTION fencewatch.enter_void(
    person bigint, of_verb text, details jsonb, of_tenant bytea DEFAULT NULL, of_item bytea DEFAULT NULL,
    of_batch uuid DEFAULT NULL) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.enter('request_void', 'applied', of_tenant => of_tenant, of_item => of_item, of_batch => of_batch,
                            of_subject => jsonb_build_object('user_id', person, 'for', of_verb) || details)
$$;

-- In the functions below, a null user stands for all users.
CREATE OR REPLACE FUNCTION fencewatch.void_item_requests(of_user bigint) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH ended AS (
        UPDATE fencewatch.second_person_request r
           SET ended_at = clock_timestamp(), ended_xid = pg_current_xact_id(), ended_as = 'void'
         WHERE r.ended_at IS NULL
           AND CASE WHEN r.requested_by = coalesce(of_user, r.requested_by) AND r.expires_at > clock_timestamp()
                    THEN fencewatch.is_void(r.requested_by, r.requested_at, fencewatch.not_theirs_in(
                             r.state, r.verb, r.tenant_digest, r.job_type, r.requested_by)) END
        RETURNING *)
    SELECT fencewatch.enter_void(e.requested_by, e.verb, jsonb_build_object('request', e.request_id), e.tenant_digest,
                                 e.op_digest)
      FROM ended e
$$;

-- Closing an account also cancels its batches that have started. After a lost role, those stop (batch_runner.sql).
CREATE OR REPLACE FUNCTION fencewatch.void_batches(of_user bigint) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH ended AS (
        UPDATE fencewatch.batch b
           SET stage = 'ending', ended_as = 'cancelled', due_at = clock_timestamp(), holds_until = NULL,
               notes = b.notes || 'void'::text
         WHERE b.stage IN ('asked', 'running', 'paused', 'stopped')
           AND CASE WHEN b.made_by = coalesce(of_user, b.made_by)
                    THEN fencewatch.is_void(b.made_by, b.started_at, CASE b.stage WHEN 'asked' THEN
                             fencewatch.batch_not_theirs('agree_to_batch', b.batch_id, b.made_by) END) END
        RETURNING *)
    SELECT fencewatch.enter_void(e.made_by, e.verb, jsonb_build_object('items', e.items),
                                 CASE WHEN cardinality(e.tenants) = 1 THEN e.tenants[1] END, of_batch => e.batch_id)
      FROM ended e
$$;

-- A void erasure stays in the list as lapsed until somebody cancels it, because the duty to erase remains.
CREATE OR REPLACE FUNCTION fencewatch.void_erasures(of_user bigint) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH ended AS (
        UPDATE fencewatch.erasure e SET still_there = '{"lapsed": 1}'
         WHERE e.stage = 'asked' AND NOT e.still_there ? 'lapsed'
           AND CASE WHEN e.made_by = coalesce(of_user, e.made_by)
                    THEN fencewatch.is_void(e.made_by, e.made_at, CASE WHEN NOT fencewatch.is_entitled(
                             e.made_by, 'erase', e.tenant_digest) THEN 'not_permitted' END) END
        RETURNING *)
    SELECT fencewatch.enter_void(e.made_by, 'erase', jsonb_build_object('erasure', e.erasure_id), e.tenant_digest)
      FROM ended e
$$;

-- Only fencewatch_actions may write these two tables.
CREATE OR REPLACE FUNCTION fencewatch.drop_rule_request(of_entry bigint) RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.approval_rule r SET wanted = NULL, request_entry = NULL WHERE r.request_entry = of_entry
    RETURNING true
$$;

CREATE OR REPLACE FUNCTION fencewatch.expire_proposal(of_failover bigint) RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.lossless_failover f SET expires_at = clock_timestamp()
     WHERE f.failover_id = of_failover AND f.confirmed_at IS NULL AND f.expires_at > clock_timestamp()
    RETURNING true
$$;

CREATE OR REPLACE FUNCTION fencewatch.void_rule_requests(of_user bigint) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.enter_void(e.actor, e.verb, jsonb_build_object('of', nullif(r.job_type, '')))
      FROM fencewatch.approval_rule r
      JOIN fencewatch.audit_entry e ON e.entry_id = r.request_entry
     WHERE CASE WHEN e.actor = coalesce(of_user, e.actor) AND e.at > clock_timestamp() - interval '24 hours'
                     AND fencewatch.is_void(e.actor, e.at, CASE WHEN NOT fencewatch.may_loosen_rules(e.actor)
                                                                THEN 'not_permitted' END)
                THEN fencewatch.drop_rule_request(r.request_entry) END
$$;

CREATE OR REPLACE FUNCTION fencewatch.void_proposals(of_user bigint) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.enter_void(f.proposed_by, 'propose_lossless', jsonb_build_object('failover', f.failover_id))
      FROM fencewatch.lossless_failover f
     WHERE CASE WHEN f.proposed_by = coalesce(of_user, f.proposed_by) AND f.withdrawn_at IS NULL
                     AND fencewatch.is_void(f.proposed_by, f.proposed_at, CASE WHEN NOT fencewatch.is_entitled(
                             f.proposed_by, 'propose_lossless', NULL) THEN 'not_permitted' END)
                THEN fencewatch.expire_proposal(f.failover_id) END
$$;

-- End the void requests of the user in the changed row's column TG_ARGV[0], or without an argument those of all users.
-- The entries name no actor, since whoever changes an account need not belong to its requests' tenants.
CREATE OR REPLACE FUNCTION fencewatch.void_requests() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_user CONSTANT bigint := coalesce(to_jsonb(OLD), to_jsonb(NEW)) ->> TG_ARGV[0];
    context CONSTANT text := coalesce(current_setting('fencewatch.context', true), '');
BEGIN
    -- A shard's sync deletes and inserts each changed row, and a shard that has lost touch with main refuses everybody.
    -- Neither is a loss of access.
    IF NOT EXISTS (SELECT FROM fencewatch.parcel_key k WHERE k.is_taking) AND NOT fencewatch.rights_expired() THEN
        PERFORM set_config('fencewatch.context', '', true);
        PERFORM fencewatch.void_item_requests(of_user), fencewatch.void_batches(of_user),
                fencewatch.void_erasures(of_user), fencewatch.void_rule_requests(of_user),
                fencewatch.void_proposals(of_user);
        PERFORM set_config('fencewatch.context', context, true);
    END IF;
    RETURN NEW;
END $$;

CREATE TRIGGER void_requests_before BEFORE UPDATE ON auth_user FOR EACH ROW WHEN (NOT OLD.is_active AND NEW.is_active)
    EXECUTE FUNCTION fencewatch.void_requests('id');
-- By its name, it fires after account_changed, whose audit entry was_closed_since reads.
CREATE TRIGGER void_requests_after AFTER UPDATE ON auth_user FOR EACH ROW WHEN (OLD.is_active AND NOT NEW.is_active)
    EXECUTE FUNCTION fencewatch.void_requests('id');
CREATE TRIGGER void_requests_before BEFORE INSERT OR UPDATE ON membership FOR EACH ROW
    EXECUTE FUNCTION fencewatch.void_requests('user_id');
-- A tenant's erasure removes its roles together with its requests.
CREATE TRIGGER void_requests_after AFTER DELETE ON membership FOR EACH ROW WHEN (current_user <> 'fencewatch_keeping')
    EXECUTE FUNCTION fencewatch.void_requests('user_id');
CREATE TRIGGER void_requests_before BEFORE INSERT OR UPDATE ON team_member FOR EACH ROW
    EXECUTE FUNCTION fencewatch.void_requests('user_id');
CREATE TRIGGER void_requests_after AFTER DELETE ON team_member FOR EACH ROW
    EXECUTE FUNCTION fencewatch.void_requests('user_id');
CREATE TRIGGER void_requests_after AFTER DELETE ON verb_right EXECUTE FUNCTION fencewatch.void_requests();
-- Before and after a shard's sync.
CREATE TRIGGER void_requests_before BEFORE UPDATE OF is_taking ON parcel_key
    EXECUTE FUNCTION fencewatch.void_requests();
CREATE TRIGGER void_requests_after AFTER UPDATE OF is_taking ON parcel_key EXECUTE FUNCTION fencewatch.void_requests();
ALTER TABLE auth_user ENABLE ALWAYS TRIGGER void_requests_before, ENABLE ALWAYS TRIGGER void_requests_after;
ALTER TABLE membership ENABLE ALWAYS TRIGGER void_requests_before, ENABLE ALWAYS TRIGGER void_requests_after;
ALTER TABLE team_member ENABLE ALWAYS TRIGGER void_requests_before, ENABLE ALWAYS TRIGGER void_requests_after;
ALTER TABLE verb_right ENABLE ALWAYS TRIGGER void_requests_after;
ALTER TABLE parcel_key ENABLE ALWAYS TRIGGER void_requests_before, ENABLE ALWAYS TRIGGER void_requests_after;

GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.drop_rule_request OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.expire_proposal OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.drop_rule_request, fencewatch.expire_proposal TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

-- The only functions that write memberships and permissions. A trigger audits each change in the same
-- statement. Commands call them as fencewatch_owner, which cannot write the tables directly. They return true if
-- something changed, false if it was already so, and null if the object does not exist.

-- Give a role, or change its end. `of_group` is the identity provider's group that gives it. A right given by hand
-- replaces one from a group, but a group never changes a right that was given by hand and is still in force.
CREATE OR REPLACE FUNCTION fencewatch.put_membership(
    of_user bigint, of_tenant text, of_role text, until timestamptz, of_group text DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.membership AS m (user_id, tenant_id, role, ends_at, from_group)
    VALUES (of_user, of_tenant, of_role, until, of_group)
    ON CONFLICT ON CONSTRAINT membership_once DO UPDATE SET ends_at = until, from_group = of_group
     WHERE (m.ends_at, m.from_group) IS DISTINCT FROM (until, of_group)
       AND (of_group IS NULL OR m.from_group IS NOT NULL OR NOT fencewatch.in_force(m.ends_at));
    RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.add_membership(of_user bigint, of_tenant text, of_role text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN fencewatch.put_membership(of_user, of_tenant, of_role, NULL);
END $$;

CREATE OR REPLACE FUNCTION fencewatch.remove_membership(of_user bigint, of_tenant text, of_role text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM fencewatch.membership m
     WHERE m.user_id = of_user AND m.tenant_id IS NOT DISTINCT FROM of_tenant AND m.role = of_role;
    RETURN FOUND;
END $$;

-- Add a user to a team, or change the end, by the rules of put_membership.
CREATE OR REPLACE FUNCTION fencewatch.put_team_member(
    of_user bigint, of_team text, until timestamptz, of_group text DEFAULT NULL) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.team_member AS m (user_id, team, ends_at, from_group)
    VALUES (of_user, of_team, until, of_group)
    ON CONFLICT (user_id, team) DO UPDATE SET ends_at = until, from_group = of_group
     WHERE (m.ends_at, m.from_group) IS DISTINCT FROM (until, of_group)
       AND (of_group IS NULL OR m.from_group IS NOT NULL OR NOT fencewatch.in_force(m.ends_at));
    RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.add_to_team(of_user bigint, of_team text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN fencewatch.put_team_member(of_user, of_team, NULL);
END $$;

CREATE OR REPLACE FUNCTION fencewatch.remove_from_team(of_user bigint, of_team text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM fencewatch.team_member m WHERE m.user_id = of_user AND m.team = of_team;
    RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.give_right(of_role text, of_verb text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.verb_right (role, verb) VALUES (of_role, of_verb) ON CONFLICT (role, verb) DO NOTHING;
    RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.take_right(of_role text, of_verb text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM fencewatch.verb_right r WHERE r.role = of_role AND r.verb = of_verb;
    RETURN FOUND;
END $$;

-- Let a worker role see a tenant, or all tenants if null. Returns null if the role does not exist.
CREATE OR REPLACE FUNCTION fencewatch.allow_worker(of_role text, of_tenant text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles r WHERE r.rolname = of_role) THEN
        RETURN NULL;
    END IF;
    INSERT INTO fencewatch.worker_scope (role, tenant_id) VALUES (of_role, of_tenant)
    ON CONFLICT ON CONSTRAINT worker_scope_once DO NOTHING;
    RETURN FOUND;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.withdraw_worker(of_role text, of_tenant text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM fencewatch.worker_scope s WHERE s.role = of_role AND s.tenant_id IS NOT DISTINCT FROM of_tenant;
    RETURN FOUND;
END $$;

-- The action name under which the audit log records a change to these tables.
CREATE OR REPLACE FUNCTION fencewatch.administration_verb(of_table text, operation text, was jsonb, now_is jsonb)
RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE of_table
        WHEN 'membership' THEN CASE operation WHEN 'INSERT' THEN 'member_add'
                                              WHEN 'DELETE' THEN 'member_remove' ELSE 'member_change' END
        WHEN 'team_member' THEN CASE operation WHEN 'INSERT' THEN 'team_add'
                                               WHEN 'DELETE' THEN 'team_remove' ELSE 'team_change' END
        WHEN 'worker_scope' THEN CASE operation WHEN 'INSERT' THEN 'worker_allow'
                                                WHEN 'DELETE' THEN 'worker_withdraw' ELSE 'worker_change' END
        WHEN 'verb_right' THEN CASE operation WHEN 'INSERT' THEN 'right_give'
                                              WHEN 'DELETE' THEN 'right_take' ELSE 'right_change' END
        WHEN 'retention_rule' THEN CASE WHEN operation = 'DELETE' THEN 'retention_drop'
                                        WHEN was ->> 'source' <> 'default' AND now_is ->> 'source' = 'default'
                                        THEN 'retention_drop'
                                        ELSE 'retention_set' END
        WHEN 'producer_token' THEN CASE WHEN operation = 'INSERT' THEN 'producer_add'
                                        WHEN now_is ->> 'revoked_at' IS NOT NULL THEN 'producer_revoke'
                                        ELSE 'producer_change' END
        ELSE CASE WHEN operation = 'DELETE' THEN 'job_type_remove'
                  WHEN was ->> 'retired_at' IS NULL AND now_is ->> 'retired_at' IS NOT NULL THEN 'job_type_retire'
                  WHEN was ->> 'target' = 'F' AND now_is ->> 'target' <> 'F' THEN 'cut_over'
                  WHEN was ->> 'target' <> 'F' AND now_is ->> 'target' = 'F' THEN 'switch_back'
                  WHEN operation = 'INSERT' OR was -> 'held_until' = now_is -> 'held_until' THEN 'job_type_put'
                  WHEN now_is ->> 'held_until' IS NULL THEN 'release_hold'
                  ELSE 'hold' END END
$$;

-- The keys of `one` that `other` lacks or holds with a different value; all of `one` if `other` is null.
CREATE OR REPLACE FUNCTION fencewatch.differing(one jsonb, other jsonb) RETURNS jsonb
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN other IS NULL THEN one
                ELSE (SELECT jsonb_object_agg(k, v) FROM jsonb_each(one) e (k, v) WHERE v <> other -> k) END
$$;

-- A row's name in the audit log: the job type's name, or the subject of a retention rule.
CREATE OR REPLACE FUNCTION fencewatch.name_of_row(of_row jsonb) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN of_row ? 'kind'
                THEN btrim(replace(concat_ws(' ', of_row ->> 'kind', of_row ->> 'job_type', of_row ->> 'state'),
                                   '  ', ' '))
                ELSE of_row ->> 'name' END
$$;

-- Audit every change, even a superuser's. Entries hold digests instead of raw ids and, for updates, only the changed
-- columns. Schemas can be long and are omitted; the fingerprint shows that they changed.
CREATE OR REPLACE FUNCTION fencewatch.enter_administration() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    left_out CONSTANT text[] := '{tenant_id,tenant_digest,moved_at,created_at,token_hash,signing_key,held_by,schemas,'
                                'is_default,default_days,is_upgraded}';
    was jsonb := CASE WHEN TG_OP <> 'INSERT' THEN to_jsonb(OLD) - left_out END;
    now_is jsonb := CASE WHEN TG_OP <> 'DELETE' THEN to_jsonb(NEW) - left_out END;
    of_tenant bytea;
BEGIN
    IF TG_TABLE_NAME IN ('membership', 'worker_scope', 'producer_token') THEN
        of_tenant := coalesce(NEW.tenant_digest, OLD.tenant_digest);
    END IF;
    IF TG_TABLE_NAME IN ('membership', 'team_member') THEN
        was := jsonb_strip_nulls(was);
        now_is := jsonb_strip_nulls(now_is);
        -- A right that is in force and only gets another end or source goes on.
        IF TG_OP = 'UPDATE' AND fencewatch.in_force(OLD.ends_at) AND was <> now_is
           AND to_jsonb(OLD) - '{ends_at,from_group}'::text[] = to_jsonb(NEW) - '{ends_at,from_group}'::text[] THEN
            PERFORM fencewatch.enter(CASE TG_TABLE_NAME WHEN 'membership' THEN 'member_until' ELSE 'team_until' END,
                                     'applied', of_tenant => of_tenant, why => fencewatch.reason_given(),
                                     of_subject => jsonb_build_object('of', NULL, 'was', was, 'is', now_is));
            RETURN NULL;
        END IF;
    END IF;
    -- Any other UPDATE of a right ends one and grants another. The history of rights needs both in full.
    IF TG_OP = 'UPDATE' AND TG_TABLE_NAME IN ('membership', 'team_member', 'verb_right')
       AND to_jsonb(OLD) - 'created_at' <> to_jsonb(NEW) - 'created_at' THEN
        PERFORM fencewatch.enter(fencewatch.administration_verb(TG_TABLE_NAME, c.operation, NULL, NULL), 'applied',
                                 of_tenant => (c.whole ->> 'tenant_digest')::bytea, why => fencewatch.reason_given(),
                                 of_subject => jsonb_build_object('of', NULL, 'was', c.before, 'is', c.after))
           FROM (VALUES ('DELETE', to_jsonb(OLD), was, NULL), ('INSERT', to_jsonb(NEW), NULL, now_is))
                c (operation, whole, before, after);
        RETURN NULL;
    END IF;
    PERFORM fencewatch.enter(
        fencewatch.administration_verb(TG_TABLE_NAME, TG_OP, was, now_is), 'applied', of_tenant => of_tenant,
        of_subject => jsonb_build_object('of', fencewatch.name_of_row(coalesce(now_is, was)),
                                         'was', fencewatch.differing(was, now_is),
                                         'is', fencewatch.differing(now_is, was))
                      || fencewatch.missing_then(),
        why => fencewatch.reason_given());
    RETURN NULL;
END $$;

CREATE TRIGGER enter_administration AFTER INSERT OR UPDATE OR DELETE ON membership
    FOR EACH ROW EXECUTE FUNCTION fencewatch.enter_administration();
CREATE TRIGGER enter_administration AFTER INSERT OR UPDATE OR DELETE ON verb_right
    FOR EACH ROW EXECUTE FUNCTION fencewatch.enter_administration();
CREATE TRIGGER enter_administration AFTER INSERT OR UPDATE OR DELETE ON job_type
    FOR EACH ROW EXECUTE FUNCTION fencewatch.enter_administration();
CREATE TRIGGER enter_administration AFTER INSERT OR UPDATE OR DELETE ON team_member
    FOR EACH ROW EXECUTE FUNCTION fencewatch.enter_administration();
CREATE TRIGGER enter_administration AFTER INSERT OR UPDATE OR DELETE ON fencewatch.worker_scope
    FOR EACH ROW EXECUTE FUNCTION fencewatch.enter_administration();
CREATE TRIGGER identify_member BEFORE INSERT OR UPDATE ON fencewatch.worker_scope
    FOR EACH ROW EXECUTE FUNCTION fencewatch.identify_member();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON membership
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON verb_right
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON job_type
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON team_member
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON fencewatch.worker_scope
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE membership ENABLE ALWAYS TRIGGER enter_administration, ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE team_member ENABLE ALWAYS TRIGGER enter_administration, ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE fencewatch.worker_scope
    ENABLE ALWAYS TRIGGER enter_administration, ENABLE ALWAYS TRIGGER identify_member,
    ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE verb_right ENABLE ALWAYS TRIGGER enter_administration, ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE job_type ENABLE ALWAYS TRIGGER enter_administration, ENABLE ALWAYS TRIGGER never_truncated;

-- Revoke a user's command-line tokens when the password changes, the account is deactivated, or any one role is removed
-- (except by a tenant's erasure). SECURITY DEFINER, because the role that changes passwords cannot write audit entries,
-- and the role that removes memberships cannot change tokens.
CREATE OR REPLACE FUNCTION fencewatch.end_tokens() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    person bigint := CASE TG_TABLE_NAME WHEN 'membership' THEN to_jsonb(OLD) -> 'user_id'
                                        ELSE to_jsonb(OLD) -> 'id' END;
    ended bigint;
BEGIN
    UPDATE fencewatch.personal_token t
       SET revoked_at = clock_timestamp(), ended_as = TG_ARGV[0]
     WHERE t.user_id = person AND t.revoked_at IS NULL AND t.expires_at > clock_timestamp();
    GET DIAGNOSTICS ended = ROW_COUNT;
    IF ended > 0 THEN
        PERFORM fencewatch.enter('tokens_end', 'applied',
                                 of_subject => jsonb_build_object('user_id', person, 'tokens', ended,
                                                                  'because', TG_ARGV[0]));
    END IF;
    RETURN NULL;
END $$;

-- Act on at most `most` open items of a retired or unregistered job type, and return how many changed. These are the
-- operators' own actions, so an item that may have acted becomes unknown, and one that needs two persons stays.
CREATE OR REPLACE FUNCTION fencewatch.abandon_items(of_type text, most int) RETURNS int
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET lock_timeout = '5s' AS $$
DECLARE
    press fencewatch.press;
    changed int := 0;
BEGIN
    press.why := fencewatch.reason_given();
    FOR press.item, press.seen_state, press.seen_fence, press.verb IN
        SELECT i.* FROM fencewatch.open_items(of_type) i
         WHERE i.verb IS NOT NULL AND fencewatch.refusal(i.verb, i.op_digest) IS NULL
         LIMIT most LOOP
        changed := changed + (SELECT count(*) FROM fencewatch.carry_out(press) p WHERE p.outcome = 'applied');
    END LOOP;
    PERFORM set_config('fencewatch.action', '', true);
    RETURN changed;
END $$;
CREATE TRIGGER password_ends_tokens AFTER UPDATE ON auth_user FOR EACH ROW WHEN (OLD.password <> NEW.password)
    EXECUTE FUNCTION fencewatch.end_tokens('password changed');
CREATE TRIGGER account_ends_tokens AFTER UPDATE ON auth_user FOR EACH ROW WHEN (OLD.is_active AND NOT NEW.is_active)
    EXECUTE FUNCTION fencewatch.end_tokens('account closed');
CREATE TRIGGER role_ends_tokens AFTER UPDATE OF user_id, tenant_id, role OR DELETE ON membership FOR EACH ROW
    WHEN (current_user <> 'fencewatch_keeping') EXECUTE FUNCTION fencewatch.end_tokens('role withdrawn');
ALTER TABLE auth_user ENABLE ALWAYS TRIGGER password_ends_tokens, ENABLE ALWAYS TRIGGER account_ends_tokens;
ALTER TABLE membership ENABLE ALWAYS TRIGGER role_ends_tokens;

ALTER TABLE fencewatch.worker_scope ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_read ON fencewatch.worker_scope FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY actions_all ON fencewatch.worker_scope TO fencewatch_actions USING (true) WITH CHECK (true);
CREATE POLICY actions_all ON membership TO fencewatch_actions USING (true) WITH CHECK (true);
REVOKE INSERT, UPDATE, DELETE, TRUNCATE
    ON membership, verb_right, job_type, replaced_task, team_member, fencewatch.worker_scope FROM fencewatch_owner;
GRANT SELECT, INSERT, DELETE ON membership, verb_right, fencewatch.worker_scope TO fencewatch_actions;
GRANT UPDATE (ends_at, from_group) ON membership, team_member TO fencewatch_actions;
GRANT SELECT, INSERT, UPDATE ON job_type, job_type_presence TO fencewatch_actions;
GRANT SELECT, INSERT, UPDATE, DELETE ON replaced_task TO fencewatch_actions;
GRANT SELECT ON verb_right TO fencewatch_web;

GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.put_membership OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.put_team_member OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.add_membership(bigint, text, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.remove_membership(bigint, text, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.add_to_team(bigint, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.remove_from_team(bigint, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.give_right(text, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.take_right(text, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.allow_worker(text, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.withdraw_worker(text, text) OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;

-- The new owner grants these privileges again, since the former owner's grants to itself ended with its ownership.
GRANT USAGE ON SCHEMA fencewatch TO fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.put_membership, fencewatch.put_team_member, fencewatch.add_membership,
    fencewatch.remove_membership, fencewatch.add_to_team, fencewatch.remove_from_team, fencewatch.give_right,
    fencewatch.take_right, fencewatch.allow_worker, fencewatch.withdraw_worker TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

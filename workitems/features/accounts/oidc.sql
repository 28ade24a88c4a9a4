-- Single sign-on: the identities of accounts, and the rights that a provider's groups give
-- (docs/operate/single-sign-on.md). Each function that writes first calls lock_people, so that a sign-in cannot give
-- a right from a mapping that is being removed.

-- Return the rights that these groups give: a role or a team in each row, with the first group that gives it.
CREATE OR REPLACE FUNCTION fencewatch.rights_of_groups(groups text[])
RETURNS TABLE (tenant_id text, role text, team text, group_name text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT g.tenant_id, g.role, g.team, min(g.group_name)
      FROM fencewatch.group_mapping g
     WHERE g.group_name = ANY (groups)
     GROUP BY g.tenant_id, g.role, g.team
$$;

-- Remove the user's rights from groups, except those that these groups give. No right is spared, not even the last
-- administrator's.
CREATE OR REPLACE FUNCTION fencewatch.trim_group_rights(person bigint, groups text[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    DELETE FROM fencewatch.membership m
     WHERE m.user_id = person AND m.from_group IS NOT NULL
       AND NOT EXISTS (SELECT FROM fencewatch.rights_of_groups(groups) r
                        WHERE r.role = m.role AND r.tenant_id IS NOT DISTINCT FROM m.tenant_id);
    DELETE FROM fencewatch.team_member m
     WHERE m.user_id = person AND m.from_group IS NOT NULL
       AND NOT EXISTS (SELECT FROM fencewatch.rights_of_groups(groups) r WHERE r.team = m.team);
$$;

-- Map a group to a role in a tenant (null: in all tenants), or to a team. False: it is mapped already.
CREATE OR REPLACE FUNCTION fencewatch.map_group(of_group text, of_tenant text, of_role text, of_team text)
RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.group_mapping (group_name, tenant_id, role, team)
    VALUES (of_group, of_tenant, of_role, of_team)
    ON CONFLICT ON CONSTRAINT group_mapping_once DO NOTHING;
    RETURN FOUND;
END $$;

-- Remove a mapping, and the rights that nothing else gives. False: there is no such mapping.
CREATE OR REPLACE FUNCTION fencewatch.unmap_group(of_group text, of_tenant text, of_role text, of_team text)
RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.lock_people();
    DELETE FROM fencewatch.group_mapping g
     WHERE g.group_name = of_group
       AND (g.tenant_id, g.role, g.team) IS NOT DISTINCT FROM (of_tenant, of_role, of_team);
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM fencewatch.trim_group_rights(i.user_id, i.groups)
       FROM fencewatch.oidc_identity i
      WHERE i.unlinked_at IS NULL AND of_group = ANY (i.groups);
    RETURN true;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.enter_group_mapping() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.enter(c.verb, 'applied', of_tenant => (c.g).tenant_digest, why => fencewatch.reason_given(),
                             of_subject => jsonb_strip_nulls(jsonb_build_object(
                                 'group', (c.g).group_name, 'role', (c.g).role, 'team', (c.g).team)))
       FROM (VALUES ('group_remove', OLD), ('group_add', NEW)) c (verb, g)
      WHERE (c.g).group_name IS NOT NULL;
    RETURN NULL;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.unmap_tenant() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM fencewatch.group_mapping g WHERE g.tenant_id = OLD.tenant_id;
    RETURN OLD;
END $$;

-- Return a password that nothing matches. Each one differs, so setting it ends the account's sessions and tokens.
CREATE OR REPLACE FUNCTION fencewatch.no_password() RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp
AS $$ SELECT '!' || gen_random_uuid() $$;

-- Separate an account from its identity, with its rights from groups, its sessions and its tokens. The row stays for
-- same_person. False: the account has no identity.
CREATE OR REPLACE FUNCTION fencewatch.unlink_identity(person bigint) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.lock_people();
    UPDATE fencewatch.oidc_identity i SET unlinked_at = clock_timestamp(), groups = '{}'
     WHERE i.user_id = person AND i.unlinked_at IS NULL;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM fencewatch.enter('identity_unlink', 'applied', of_subject => jsonb_build_object('user_id', person),
                             why => fencewatch.reason_given());
    PERFORM fencewatch.trim_group_rights(person, '{}');
    UPDATE fencewatch.auth_user u SET password = fencewatch.no_password() WHERE u.id = person;
    RETURN true;
END $$;

-- Repeat the removals that another shard knows of, after a failover has set main back (set_back.sql). A shard with an
-- older schema sends neither table.
CREATE OR REPLACE FUNCTION fencewatch.repeat_lost_unlinks(mappings jsonb, identities jsonb) RETURNS void
LANGUAGE sql STRICT SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.unmap_group(x.group_name, x.tenant_id, x.role, x.team)
      FROM (SELECT group_name, tenant_id, role, team FROM fencewatch.group_mapping
            EXCEPT SELECT group_name, tenant_id, role, team
                     FROM jsonb_populate_recordset(NULL::fencewatch.group_mapping, mappings)) x;
    SELECT fencewatch.unlink_identity(i.user_id)
      FROM jsonb_populate_recordset(NULL::fencewatch.oidc_identity, identities) n
      JOIN fencewatch.oidc_identity i USING (user_id, linked_at)
     WHERE n.unlinked_at IS NOT NULL AND i.unlinked_at IS NULL;
$$;

-- Apply a bundle's new end dates in place. The sync would otherwise remove and add each right that a sign-in renews.
CREATE OR REPLACE FUNCTION fencewatch.take_ends(content jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.membership m SET ends_at = n.ends_at, from_group = n.from_group
      FROM jsonb_populate_recordset(NULL::fencewatch.membership, content -> 'membership') n
     WHERE (m.membership_id, m.user_id, m.role) = (n.membership_id, n.user_id, n.role)
       AND m.tenant_id IS NOT DISTINCT FROM n.tenant_id
       AND n.ends_at IS NOT NULL AND m.ends_at IS DISTINCT FROM n.ends_at;
    UPDATE fencewatch.team_member m SET ends_at = n.ends_at, from_group = n.from_group
      FROM jsonb_populate_recordset(NULL::fencewatch.team_member, content -> 'team_member') n
     WHERE (m.user_id, m.team) = (n.user_id, n.team)
       AND n.ends_at IS NOT NULL AND m.ends_at IS DISTINCT FROM n.ends_at;
$$;

-- Create an account without a password, and return its id. A name that is taken, in any case, gets a number.
CREATE OR REPLACE FUNCTION fencewatch.add_oidc_account(wanted text) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    name text := wanted;
    number int := 1;
    made bigint;
BEGIN
    LOOP
        INSERT INTO fencewatch.auth_user (username, password, email, first_name, last_name, is_active, is_staff,
                                          is_superuser, date_joined)
        SELECT name, fencewatch.no_password(), '', '', '', true, false, false, clock_timestamp()
         WHERE NOT EXISTS (SELECT FROM fencewatch.auth_user u WHERE lower(u.username) = lower(name))
            ON CONFLICT (username) DO NOTHING
        RETURNING id INTO made;
        EXIT WHEN FOUND;
        number := number + 1;
        name := wanted || '-' || number;
    END LOOP;
    RETURN made;
END $$;

-- Return true if a user has a role that is in force. With `by_hand`, roles from groups do not count.
CREATE OR REPLACE FUNCTION fencewatch.has_a_role(person bigint, by_hand boolean) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.membership m
                    WHERE m.user_id = person AND fencewatch.in_force(m.ends_at)
                      AND (m.from_group IS NULL OR NOT by_hand))
$$;

-- Return why an identity cannot be linked to `person`, or null. `holder` is the account that has it now, if any.
CREATE OR REPLACE FUNCTION fencewatch.link_fault(person bigint, holder bigint, of_issuer text) RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN EXISTS (SELECT FROM unnest(ARRAY[person, holder]) a (id)
                               LEFT JOIN fencewatch.auth_user u ON u.id = a.id
                              WHERE a.id IS NOT NULL AND u.is_active IS NOT TRUE) THEN 'closed'
                WHEN EXISTS (SELECT FROM fencewatch.oidc_identity i
                              WHERE i.user_id = person AND i.unlinked_at IS NULL AND i.issuer = of_issuer)
                THEN 'linked_already'
                WHEN fencewatch.has_a_role(holder, by_hand => true)
                     OR EXISTS (SELECT FROM fencewatch.second_factor f WHERE f.user_id = holder)
                THEN 'identity_in_use'
                -- The holder could have given itself this account's roles.
                WHEN holder = ANY (fencewatch.accounts_behind(person))
                     AND fencewatch.why_one_person(holder, person) NOT IN ('same_account', 'same_email')
                THEN 'own_invitation' END
$$;

-- Keep the address that the provider claims. The first verified one stays, so that nobody becomes a second approver by
-- changing theirs at the provider. An unverified one is only shown: it ties no accounts, and gets no notification.
CREATE OR REPLACE FUNCTION fencewatch.note_email(person bigint, claimed text, is_verified boolean) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.auth_user u SET email = claimed WHERE u.id = person AND u.email = '' AND is_verified;
    UPDATE fencewatch.oidc_identity i SET unverified_email = n.mark
      FROM fencewatch.auth_user u, LATERAL (SELECT CASE WHEN is_verified THEN '' ELSE claimed END) n (mark)
     WHERE u.id = person AND i.user_id = person AND i.unlinked_at IS NULL AND i.unverified_email IS DISTINCT FROM n.mark
       AND CASE u.email WHEN '' THEN true
                        -- An earlier release stored it unasked. It is marked, and counts until it is corrected.
                        WHEN claimed THEN is_verified OR i.unverified_email IS NULL END;
$$;

-- Record a sign-in that the provider has vouched for, and set the account's rights from groups to exactly what the
-- claimed groups give. `fault` is null if the user may enter. A refusal keeps the removal of rights.
--
-- `request` is JSON: issuer, subject, groups, name, email, email_verified, hours (how long the provider's word counts),
-- invitation (the id of one that the browser holds, or null), link_to (an account that takes this identity, or null)
-- and expires_at. `signature` is the context key's HMAC of it and of this transaction's id, so the accounts role can
-- neither forge nor replay a call.
CREATE OR REPLACE FUNCTION fencewatch.oidc_sign_in(request text, signature bytea, OUT person bigint, OUT fault text)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET debug_print_plan = off SET lock_timeout = '5s' AS $$
DECLARE
    asked record;
    claimed text[];
    is_new boolean := false;
    needs_invitation boolean;
    until timestamptz;
BEGIN
    -- Hashed once more, so that the time of the comparison tells nothing about the right signature.
    IF NOT EXISTS (SELECT FROM fencewatch.context_key k
                    WHERE k.retired_at IS NULL
                      AND sha256(signature) = sha256(fencewatch.keyed_digest(
                              k.inner_pad, k.outer_pad,
                              convert_to('oidc|' || pg_current_xact_id() || '|' || request, 'UTF8')))) THEN
        fault := 'not_signed';
        RETURN;
    END IF;
    SELECT * INTO asked
      FROM jsonb_to_record(request::jsonb) AS r (issuer text, subject text, groups text[], name text, email text,
                                                 email_verified boolean, hours int, invitation bigint, link_to bigint,
                                                 expires_at bigint);
    IF (asked.expires_at >= extract(epoch FROM clock_timestamp())) IS NOT TRUE THEN
        fault := 'not_signed';
        RETURN;
    END IF;

    PERFORM fencewatch.lock_people();
    PERFORM set_config('fencewatch.reason', 'Single sign-on.', true), set_config('fencewatch.os_user', '', true);
    claimed := ARRAY(SELECT DISTINCT g.group_name FROM fencewatch.group_mapping g
                      WHERE g.group_name = ANY (asked.groups) ORDER BY 1);
    SELECT i.user_id INTO person
      FROM fencewatch.oidc_identity i
     WHERE i.issuer = asked.issuer AND i.subject = asked.subject AND i.unlinked_at IS NULL;
    -- An account that enters loses its old rights after it has its new ones, or a promotion would end its requests.
    PERFORM fencewatch.trim_group_rights(person, claimed)
      WHERE asked.link_to IS NOT NULL
         OR EXISTS (SELECT FROM fencewatch.auth_user u WHERE u.id = person AND NOT u.is_active);
    UPDATE fencewatch.oidc_identity i SET groups = claimed
     WHERE i.user_id = person AND i.unlinked_at IS NULL AND i.groups <> claimed;

    IF asked.link_to IS NOT NULL THEN
        fault := fencewatch.link_fault(asked.link_to, person, asked.issuer);
        IF fault IS NOT NULL THEN
            RETURN;
        END IF;
        -- One human has proved to hold both accounts, and keeps one.
        PERFORM fencewatch.unlink_identity(person), fencewatch.unlink_identity(asked.link_to);
        UPDATE fencewatch.auth_user u SET is_active = false, closed_at = clock_timestamp() WHERE u.id = person;
        -- A password would still let in somebody whom the provider has removed.
        UPDATE fencewatch.auth_user u SET password = fencewatch.no_password() WHERE u.id = asked.link_to;
        person := asked.link_to;
    ELSIF person IS NULL THEN
        needs_invitation := NOT EXISTS (SELECT FROM fencewatch.rights_of_groups(claimed) r WHERE r.role IS NOT NULL);
        IF needs_invitation AND NOT EXISTS (SELECT FROM fencewatch.one_time_link l
                                             WHERE l.link_id = asked.invitation AND fencewatch.link_works(l)
                                               FOR SHARE) THEN
            fault := 'no_role';
            RETURN;
        END IF;
        person := fencewatch.add_oidc_account(asked.name);
        is_new := true;
        -- Already now, since the inviter could give it a role without the invitation.
        PERFORM fencewatch.tie_to_inviter(person, asked.invitation) WHERE needs_invitation;
    ELSIF NOT EXISTS (SELECT FROM fencewatch.auth_user u WHERE u.id = person AND u.is_active) THEN
        fault := 'closed';
        RETURN;
    END IF;

    IF is_new OR asked.link_to IS NOT NULL THEN
        INSERT INTO fencewatch.oidc_identity (user_id, issuer, subject, groups, valid_until)
        VALUES (person, asked.issuer, asked.subject, claimed, clock_timestamp());
        PERFORM fencewatch.enter('identity_link', 'applied', why => fencewatch.reason_given(),
                                 of_subject => jsonb_build_object('user_id', person, 'issuer', asked.issuer,
                                                                  'new_account', is_new));
    END IF;
    -- Each new end costs an audit entry for each right, so the end stays during the first sixth of its time.
    until := clock_timestamp() + asked.hours * interval '1 hour';
    UPDATE fencewatch.oidc_identity i SET valid_until = until
     WHERE i.user_id = person AND i.unlinked_at IS NULL
       AND i.valid_until NOT BETWEEN until - asked.hours * interval '10 minutes' AND until;
    SELECT i.valid_until INTO until FROM fencewatch.oidc_identity i WHERE i.user_id = person AND i.unlinked_at IS NULL;
    PERFORM fencewatch.note_email(person, asked.email, asked.email_verified IS NOT FALSE) WHERE asked.email <> '';
    PERFORM CASE WHEN r.role IS NULL THEN fencewatch.put_team_member(person, r.team, until, r.group_name)
                 ELSE fencewatch.put_membership(person, r.tenant_id, r.role, until, r.group_name) END
       FROM fencewatch.rights_of_groups(claimed) r;
    PERFORM fencewatch.trim_group_rights(person, claimed);
    IF asked.invitation IS NULL AND asked.link_to IS NULL
       AND NOT fencewatch.has_a_role(person, by_hand => false) THEN
        fault := 'no_role';
    END IF;
END $$;

CREATE TRIGGER identify_member BEFORE INSERT OR UPDATE ON group_mapping
    FOR EACH ROW EXECUTE FUNCTION fencewatch.identify_member();
CREATE TRIGGER enter_group_mapping AFTER INSERT OR UPDATE OR DELETE ON group_mapping
    FOR EACH ROW EXECUTE FUNCTION fencewatch.enter_group_mapping();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON group_mapping
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE group_mapping
    ENABLE ALWAYS TRIGGER identify_member, ENABLE ALWAYS TRIGGER enter_group_mapping,
    ENABLE ALWAYS TRIGGER never_truncated;
-- BEFORE, because a shard other than main lets a mapping go only while it sees the tenant as erased.
CREATE TRIGGER unmap_tenant BEFORE DELETE ON tenant FOR EACH ROW EXECUTE FUNCTION fencewatch.unmap_tenant();
ALTER TABLE tenant ENABLE ALWAYS TRIGGER unmap_tenant;

ALTER TABLE oidc_identity ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE group_mapping ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON oidc_identity TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON group_mapping TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY accounts_read ON oidc_identity FOR SELECT TO fencewatch_accounts USING (true);
CREATE POLICY actions_read ON group_mapping FOR SELECT TO fencewatch_actions USING (true);
-- Commands of every release look tokens up as this role, so none accepts a token while the provider's word is too old.
CREATE POLICY vouched_for ON personal_token AS RESTRICTIVE FOR SELECT TO fencewatch_accounts
    USING (NOT EXISTS (SELECT FROM fencewatch.oidc_identity i
                        WHERE i.user_id = personal_token.user_id AND i.unlinked_at IS NULL
                          AND i.valid_until <= (SELECT clock_timestamp())));
GRANT SELECT ON oidc_identity TO fencewatch_accounts;
GRANT SELECT ON group_mapping TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.oidc_sign_in TO fencewatch_accounts;
GRANT EXECUTE ON FUNCTION fencewatch.rights_of_groups TO fencewatch_actions;

GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.trim_group_rights OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.take_ends OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.trim_group_rights, fencewatch.take_ends TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

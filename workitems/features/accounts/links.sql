-- One-time links: invitations, password links and the shell's sign-in links. They exist only on the shard main. The
-- database knows a link by the SHA-256 of its secret. No login role can read or write the table, and each function
-- that makes or uses a link takes a request that the web process has signed (administrators.sql).

-- The refusal code for a link that its maker may not make, or null. It is asked again when the link is used.
CREATE OR REPLACE FUNCTION fencewatch.link_refusal(l fencewatch.one_time_link) RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN l.kind = 'invitation' THEN
        CASE WHEN coalesce(cardinality(l.roles) * cardinality(l.tenants), 0) = 0 THEN 'nothing_chosen'
             WHEN EXISTS (SELECT FROM unnest(l.tenants) d
                           WHERE NOT fencewatch.administers(l.made_by, d)
                              OR d IS NOT NULL AND NOT EXISTS (SELECT FROM fencewatch.tenant t
                                                                WHERE t.tenant_digest = d AND t.erased_since IS NULL))
             THEN 'not_permitted'
             WHEN NOT l.roles <@ '{viewer,operator,approver,auditor,administrator}' THEN 'no_such_role'
             WHEN EXISTS (SELECT FROM unnest(l.teams) t
                           WHERE NOT EXISTS (SELECT FROM fencewatch.job_type j WHERE j.producer_team = t))
             THEN 'no_such_team'
             WHEN l.ends_at <= clock_timestamp() THEN 'ends_in_the_past' END
    ELSE coalesce(
        CASE WHEN l.kind = 'password' THEN fencewatch.account_refusal(l.made_by, l.user_id) END,
        CASE WHEN NOT EXISTS (SELECT FROM fencewatch.auth_user u WHERE u.id = l.user_id AND u.is_active)
             THEN 'account_closed'
             WHEN l.kind = 'sign_in' THEN NULL
             WHEN l.user_id = l.made_by THEN 'own_password'
             WHEN fencewatch.has_identity(l.user_id)
                  OR EXISTS (SELECT FROM fencewatch.auth_user u WHERE u.id = l.user_id AND u.host_table IS NOT NULL)
             THEN 'no_own_password' END) END
$$;

-- True if a link can be used now. A failover or restore voids all links, since it may have undone a use or revocation.
-- A link also ends when its maker's account may have changed hands, or the former holder could still act in its name.
CREATE OR REPLACE FUNCTION fencewatch.link_works(l fencewatch.one_time_link) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(l.expires_at > clock_timestamp() AND l.timeline = ANY (fencewatch.safe_timelines())
                    AND (l.kind = 'sign_in' OR fencewatch.suspension() IS NULL)
                    AND NOT fencewatch.may_have_changed_hands(l.made_by, l.created_at)
                    AND fencewatch.link_refusal(l) IS NULL, false)
$$;

-- Audit a step of a link. An invitation gets an entry in each of its tenants, unless the step was refused.
CREATE OR REPLACE FUNCTION fencewatch.enter_link(l fencewatch.one_time_link, step text, because text, why text)
RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.enter(
               l.kind || CASE l.kind WHEN 'invitation' THEN '_' ELSE '_link_' END || step,
               CASE WHEN because IS NULL THEN 'applied' ELSE 'refused' END, because, d, why => left(why, 2000),
               of_subject => jsonb_strip_nulls(jsonb_build_object(
                   'link', l.link_id, 'user_id', l.user_id, 'ends_at', l.ends_at,
                   'invited', CASE WHEN because IS NULL THEN nullif(l.label, '') END,
                   'roles', CASE WHEN because IS NULL THEN nullif(l.roles, '{}') END,
                   'teams', CASE WHEN because IS NULL THEN nullif(l.teams, '{}') END)))
      FROM unnest(CASE WHEN because IS NULL AND l.kind = 'invitation' THEN l.tenants ELSE ARRAY[NULL::bytea] END) d
$$;

-- Store and audit a new link. It replaces the account's earlier link of the same kind.
CREATE OR REPLACE FUNCTION fencewatch.store_link(l fencewatch.one_time_link, life interval) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM fencewatch.one_time_link o
     WHERE o.expires_at <= clock_timestamp() OR (o.user_id = l.user_id AND o.kind = l.kind);
    INSERT INTO fencewatch.one_time_link (secret_hash, kind, made_by, user_id, label, roles, tenants, teams, ends_at,
                                          reason, timeline, expires_at)
    VALUES (l.secret_hash, l.kind, l.made_by, l.user_id, coalesce(l.label, ''), coalesce(l.roles, '{}'),
            coalesce(l.tenants, '{}'), coalesce(l.teams, '{}'), l.ends_at, l.reason, fencewatch.timeline(),
            clock_timestamp() + life)
    RETURNING * INTO l;
    PERFORM fencewatch.enter_link(l, 'create', NULL, l.reason);
END $$;

-- Make an invitation or a password link as an administrator. The request's keys are columns of one_time_link.
CREATE OR REPLACE FUNCTION fencewatch.make_link(request text, signature bytea, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    l fencewatch.one_time_link := jsonb_populate_record(NULL::fencewatch.one_time_link,
                                                        fencewatch.signed_request('make_link', request, signature));
BEGIN
    IF coalesce(l.kind NOT IN ('invitation', 'password'), true) THEN
        because := 'not_permitted';
        RETURN;
    END IF;
    l.made_by := fencewatch.context_user();
    because := coalesce(fencewatch.link_refusal(l), fencewatch.reason_fault(l.reason),
                        CASE WHEN l.kind = 'invitation' AND coalesce(l.label !~ '\S', true) THEN 'person_missing'
                             WHEN fencewatch.suspension() IS NOT NULL THEN 'suspended' END);
    IF because IS NULL THEN
        PERFORM fencewatch.store_link(l, CASE l.kind WHEN 'invitation' THEN 168 ELSE 24 END * interval '1 hour');
    ELSE
        PERFORM fencewatch.enter_link(l, 'create', because, l.reason);
    END IF;
END $$;

-- Make a sign-in link from the shell, and return the refusal code or null. Only the owner role can call this.
CREATE OR REPLACE FUNCTION fencewatch.make_sign_in_link(of_user bigint, of_hash bytea) RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    l fencewatch.one_time_link;
    because text;
BEGIN
    SELECT 'sign_in', of_user, of_hash, fencewatch.reason_given() INTO l.kind, l.user_id, l.secret_hash, l.reason;
    because := coalesce(fencewatch.link_refusal(l), fencewatch.reason_fault(l.reason));
    IF because IS NULL THEN
        PERFORM fencewatch.store_link(l, interval '15 minutes');
    END IF;
    RETURN because;
END $$;

-- The unexpired links that the user in the signed context administers in full, without their hashes.
CREATE OR REPLACE FUNCTION fencewatch.open_links()
RETURNS TABLE (link_id bigint, kind text, maker text, user_id bigint, label text, roles text[], tenants text[],
               teams text[], ends_at timestamptz, expires_at timestamptz, works boolean)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT l.link_id, l.kind,
           (SELECT u.username::text FROM fencewatch.auth_user u
             WHERE u.id = l.made_by AND fencewatch.sees_account(c.person, u.id)),
           l.user_id, coalesce((SELECT u.username::text FROM fencewatch.auth_user u WHERE u.id = l.user_id), l.label),
           l.roles, fencewatch.link_tenants(l), l.teams, l.ends_at, l.expires_at, fencewatch.link_works(l)
      FROM fencewatch.one_time_link l, fencewatch.context_user() c (person)
     WHERE l.expires_at > clock_timestamp() AND fencewatch.context_token() IS NULL
       AND CASE l.kind WHEN 'invitation' THEN NOT EXISTS (SELECT FROM unnest(l.tenants) d
                                                           WHERE NOT fencewatch.administers(c.person, d))
                       WHEN 'password' THEN fencewatch.administers_account(c.person, l.user_id) END
     ORDER BY l.link_id DESC
$$;

-- The labels of an invitation's tenants. A tenant without a label has its digest in hexadecimal, after a line feed.
CREATE OR REPLACE FUNCTION fencewatch.link_tenants(l fencewatch.one_time_link) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT ARRAY(SELECT coalesce(nullif(t.label, ''), E'\n' || encode(d, 'hex'))
                   FROM unnest(l.tenants) d
                   LEFT JOIN fencewatch.tenant t ON t.tenant_digest = d
                  ORDER BY 1)
$$;

CREATE OR REPLACE FUNCTION fencewatch.revoke_link(request text, signature bytea, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    given jsonb := fencewatch.signed_request('revoke_link', request, signature);
    l fencewatch.one_time_link;
BEGIN
    because := CASE WHEN given IS NULL THEN 'not_permitted' ELSE fencewatch.reason_fault(given ->> 'reason') END;
    IF because IS NOT NULL THEN
        RETURN;
    END IF;
    DELETE FROM fencewatch.one_time_link o
     WHERE o.link_id = (given ->> 'link_id')::bigint AND o.link_id IN (SELECT x.link_id FROM fencewatch.open_links() x)
    RETURNING * INTO l;
    IF FOUND THEN
        PERFORM fencewatch.enter_link(l, 'revoke', NULL, given ->> 'reason');
    ELSE
        because := 'no_such_link';
    END IF;
END $$;

-- The link with this hash, as open_links describes it. A used, expired, revoked, void or unknown link gives no row.
CREATE OR REPLACE FUNCTION fencewatch.link_with(of_hash bytea)
RETURNS TABLE (link_id bigint, kind text, maker text, user_id bigint, label text, roles text[], tenants text[],
               teams text[], ends_at timestamptz, expires_at timestamptz, works boolean)
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT l.link_id, l.kind, (SELECT u.username::text FROM fencewatch.auth_user u WHERE u.id = l.made_by), l.user_id,
           coalesce((SELECT u.username::text FROM fencewatch.auth_user u WHERE u.id = l.user_id), l.label), l.roles,
           fencewatch.link_tenants(l), l.teams, l.ends_at, l.expires_at, true
      FROM fencewatch.one_time_link l
     WHERE l.secret_hash = of_hash AND fencewatch.link_works(l)
$$;

-- The refusal code for an existing account that wants to accept an invitation, or null.
CREATE OR REPLACE FUNCTION fencewatch.acceptance_refusal(l fencewatch.one_time_link, person bigint) RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN NOT EXISTS (SELECT FROM fencewatch.auth_user u WHERE u.id = person AND u.is_active)
                THEN 'account_closed'
                WHEN fencewatch.gives_to_self(l.made_by, person)
                THEN CASE WHEN person = ANY (fencewatch.accounts_behind(l.made_by)) THEN 'own_invitation'
                          ELSE 'inviter_not_linked' END
                -- A team counts in every tenant of its member. A sign-in renews a role from a group.
                WHEN l.teams <> '{}' AND EXISTS (SELECT FROM fencewatch.membership m
                                                  WHERE m.user_id = person
                                                    AND (fencewatch.in_force(m.ends_at) OR m.from_group IS NOT NULL)
                                                    AND NOT fencewatch.administers(l.made_by, m.tenant_digest))
                THEN 'teams_reach_further' END
$$;

-- Give an invitation's roles and teams, in the inviter's name. It never shortens a right that the account has.
CREATE OR REPLACE FUNCTION fencewatch.give_invited(l fencewatch.one_time_link) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.stand_in(l.made_by),
            set_config('fencewatch.reason', format('Invitation %s: %s', l.link_id, l.reason), true);
    PERFORM fencewatch.put_membership(
                l.user_id, (SELECT t.tenant_id FROM fencewatch.tenant t WHERE t.tenant_digest = d), r, l.ends_at)
       FROM unnest(l.roles) r, unnest(l.tenants) d
      WHERE (d IS NULL OR EXISTS (SELECT FROM fencewatch.tenant t WHERE t.tenant_digest = d))
        AND NOT EXISTS (SELECT FROM fencewatch.membership m
                         WHERE m.user_id = l.user_id AND m.role = r AND m.tenant_digest IS NOT DISTINCT FROM d
                           AND m.from_group IS NULL
                           AND coalesce(m.ends_at, 'infinity') >= coalesce(l.ends_at, 'infinity'));
    PERFORM fencewatch.put_team_member(l.user_id, t, l.ends_at)
       FROM unnest(l.teams) t
      WHERE NOT EXISTS (SELECT FROM fencewatch.team_member m
                         WHERE m.user_id = l.user_id AND m.team = t AND m.from_group IS NULL
                           AND coalesce(m.ends_at, 'infinity') >= coalesce(l.ends_at, 'infinity'));
END $$;

-- Record that an invitation lets this account in, which leaves it unconfirmed (same_person.sql).
CREATE OR REPLACE FUNCTION fencewatch.tie_to_inviter(person bigint, of_link bigint) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    context CONSTANT text := coalesce(current_setting('fencewatch.context', true), '');
    l CONSTANT fencewatch.one_time_link := (SELECT o FROM fencewatch.one_time_link o WHERE o.link_id = of_link);
BEGIN
    PERFORM fencewatch.stand_in(l.made_by);
    PERFORM fencewatch.note_control(person, 'invitation', l.label);
    PERFORM set_config('fencewatch.context', context, true);
END $$;

-- Use a link up, and return its account. The request has `secret_hash`, `link_id` and, where they apply, the new
-- account's `username` and the hash `password`. An invitation without a name goes to the user in the signed context.
-- debug_print_plan is off because the plans would reveal the contexts that stand_in signs.
CREATE OR REPLACE FUNCTION fencewatch.use_link(request text, signature bytea, OUT because text, OUT person bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET debug_print_plan = off AS $$
DECLARE
    given jsonb := fencewatch.signed_request('use_link', request, signature);
    context text := current_setting('fencewatch.context', true);
    l fencewatch.one_time_link;
BEGIN
    IF given IS NOT NULL THEN
        PERFORM fencewatch.lock_people();
        PERFORM FROM fencewatch.auth_user u   -- before the link, as in void_links
          WHERE u.id = (SELECT o.user_id FROM fencewatch.one_time_link o
                         WHERE o.link_id = (given ->> 'link_id')::bigint)
            FOR NO KEY UPDATE;
        SELECT * INTO l FROM fencewatch.one_time_link o
         WHERE o.secret_hash = (given ->> 'secret_hash')::bytea AND o.link_id = (given ->> 'link_id')::bigint
           FOR UPDATE;
    END IF;
    IF NOT fencewatch.link_works(l) THEN
        because := 'no_such_link';
        RETURN;
    END IF;
    IF l.kind = 'invitation' AND given ? 'username' THEN
        INSERT INTO fencewatch.auth_user (username, password, is_active, is_superuser, is_staff, first_name, last_name,
                                          email, date_joined)
        SELECT given ->> 'username', given ->> 'password', true, false, false, '', '', '', clock_timestamp()
         WHERE NOT EXISTS (SELECT FROM fencewatch.auth_user u WHERE lower(u.username) = lower(given ->> 'username'))
            ON CONFLICT (username) DO NOTHING
        RETURNING id INTO l.user_id;
        IF NOT FOUND THEN
            because := 'name_taken';
            RETURN;
        END IF;
        PERFORM fencewatch.tie_to_inviter(l.user_id, l.link_id);
    ELSIF l.kind = 'invitation' THEN
        l.user_id := fencewatch.context_user();
        because := fencewatch.acceptance_refusal(l, l.user_id);
        IF because IS NOT NULL THEN
            PERFORM fencewatch.enter_link(l, 'use', because, NULL);
            RETURN;
        END IF;
        PERFORM fencewatch.tie_to_inviter(l.user_id, l.link_id) WHERE fencewatch.is_newcomer(l.user_id);
    ELSIF l.kind = 'password' THEN
        PERFORM fencewatch.stand_in(l.made_by);
        PERFORM fencewatch.note_control(l.user_id, 'password');
    END IF;
    DELETE FROM fencewatch.one_time_link o WHERE o.link_id = l.link_id;
    PERFORM fencewatch.stand_in(l.user_id);
    PERFORM fencewatch.enter_link(l, 'use', NULL, NULL);
    IF l.kind = 'password' THEN
        UPDATE fencewatch.auth_user u SET password = given ->> 'password' WHERE u.id = l.user_id;
    ELSIF l.kind = 'invitation' THEN
        PERFORM fencewatch.give_invited(l);
    END IF;
    PERFORM set_config('fencewatch.context', context, true);
    person := l.user_id;
END $$;

-- A new password voids the links into an account. Closing it also voids those that it made, so reopening revives none.
CREATE OR REPLACE FUNCTION fencewatch.void_links() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    DELETE FROM fencewatch.one_time_link l WHERE l.user_id = NEW.id OR l.made_by = NEW.id AND NOT NEW.is_active;
    RETURN NULL;
END $$;
CREATE TRIGGER void_links AFTER UPDATE ON auth_user FOR EACH ROW
    WHEN (OLD.password <> NEW.password OR OLD.is_active AND NOT NEW.is_active) EXECUTE FUNCTION fencewatch.void_links();
ALTER TABLE auth_user ENABLE ALWAYS TRIGGER void_links;

ALTER TABLE one_time_link ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON one_time_link TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE TRIGGER only_in_main BEFORE INSERT OR DELETE ON one_time_link
    FOR EACH ROW EXECUTE FUNCTION fencewatch.only_in_main();
ALTER TABLE one_time_link ENABLE ALWAYS TRIGGER only_in_main;
GRANT EXECUTE ON FUNCTION
    fencewatch.make_link, fencewatch.open_links, fencewatch.revoke_link, fencewatch.link_with, fencewatch.use_link
    TO fencewatch_web;

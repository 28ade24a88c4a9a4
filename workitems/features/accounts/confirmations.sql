-- The pages on which administrators and auditors confirm accounts, and the correction of an account's address. The
-- rule that both serve is in same_person.sql.

-- Return the tenants in which a user is an administrator or auditor. A null stands for all tenants.
CREATE OR REPLACE FUNCTION fencewatch.overseen_tenants(person bigint) RETURNS bytea[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN ARRAY(SELECT m.tenant_digest
                   FROM fencewatch.membership m
                   JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
                  WHERE m.user_id = person AND m.role IN ('administrator', 'auditor') AND fencewatch.in_force(m.ends_at)
                    AND NOT fencewatch.rights_expired());
END $$;

-- Return account_refusal's code for a user who oversees these tenants: null only if they include all of the account's.
CREATE OR REPLACE FUNCTION fencewatch.oversight_refusal(tenants bytea[], of_user bigint) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF array_position(tenants, NULL) IS NOT NULL THEN
        RETURN CASE WHEN NOT EXISTS (SELECT FROM fencewatch.auth_user u WHERE u.id = of_user) THEN 'no_such_user' END;
    END IF;
    RETURN (SELECT CASE WHEN bool_or(m.tenant_digest = ANY (tenants) AND fencewatch.in_force(m.ends_at)) IS NOT TRUE
                        THEN 'no_such_user'
                        WHEN bool_or((m.tenant_digest = ANY (tenants)) IS NOT TRUE) THEN 'other_tenants' END
              FROM fencewatch.membership m
             WHERE m.user_id = of_user
               AND (fencewatch.in_force(m.ends_at) OR m.from_group IS NOT NULL));   -- a sign-in renews it
END $$;

-- The users who could have invited or reset an account in another's name: they had invited or reset the author of one
-- of its open ties, who was still unconfirmed at that time. Confirming the author later says nothing about that time.
CREATE OR REPLACE FUNCTION fencewatch.hidden_authors(of_user bigint) RETURNS SETOF bigint
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH RECURSIVE reached (author, tie_id, is_hidden) AS (
        SELECT t.by_user, t.tie_id, false FROM fencewatch.open_ties(of_user) t WHERE t.kind <> 'confirmed'
         UNION
        SELECT t.by_user, t.tie_id, true
          FROM reached r
          JOIN fencewatch.account_tie t ON t.user_id = r.author AND t.tie_id < r.tie_id AND NOT t.is_legacy
         WHERE NOT EXISTS (SELECT FROM fencewatch.account_tie c
                            WHERE c.user_id = t.user_id AND c.tie_id BETWEEN t.tie_id AND r.tie_id
                              AND c.kind IN ('confirmed', 'separated')))
    SELECT r.author FROM reached r WHERE r.is_hidden
$$;

-- The reason why a user may not confirm an account, or null. A confirmer must be a second approver to everybody who
-- could hold the account: its inviter and resetters or, for a further confirmation, its first confirmer.
CREATE OR REPLACE FUNCTION fencewatch.confirmation_refusal(person bigint, of_user bigint) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(
        fencewatch.oversight_refusal(fencewatch.overseen_tenants(person), of_user),
        CASE WHEN fencewatch.suspension() IS NOT NULL THEN 'suspended'
             WHEN fencewatch.confirmation_state(person) = 'unconfirmed'
                  OR of_user = ANY (fencewatch.accounts_behind(person))
                  OR EXISTS (SELECT FROM fencewatch.open_ties(of_user) t
                              WHERE (t.kind, t.by_user) <> ('confirmed', person)   -- repeating it changes nothing
                                AND fencewatch.same_person(person, t.by_user))
                  OR EXISTS (SELECT FROM fencewatch.hidden_authors(of_user) a WHERE fencewatch.are_tied(person, a))
             THEN 'not_independent' END)
$$;

-- Confirm that an account is held by the person whom it is for. Takes `user_id`, `reason` and, as `seen`, the newest
-- invitation or reset that the page showed: a link that was used since may have given the account to somebody else.
CREATE OR REPLACE FUNCTION fencewatch.confirm_person(request text, signature bytea, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    given jsonb := fencewatch.signed_request('confirm_person', request, signature);
    person bigint := fencewatch.context_user();
    of_user bigint := given ->> 'user_id';
BEGIN
    IF given IS NULL THEN
        because := 'not_permitted';
        RETURN;
    END IF;
    PERFORM fencewatch.lock_people();
    because := coalesce(fencewatch.confirmation_refusal(person, of_user),
                        fencewatch.reason_fault(given ->> 'reason'),
                        CASE WHEN EXISTS (SELECT FROM fencewatch.account_tie t
                                           WHERE t.user_id = of_user AND t.tie_id > (given ->> 'seen')::bigint
                                             AND t.kind NOT IN ('confirmed', 'separated'))
                             THEN 'changed_meanwhile' END);
    INSERT INTO fencewatch.account_tie (user_id, by_user, kind, is_legacy)
    SELECT of_user, person, 'confirmed', false WHERE because IS NULL;
    PERFORM fencewatch.enter('person_confirm', CASE WHEN because IS NULL THEN 'applied' ELSE 'refused' END, because,
                             of_subject => jsonb_build_object('user_id', of_user),
                             why => left(given ->> 'reason', 2000));
END $$;

-- The state of an account as pages show it: confirmation_state, or `not_linked` for a confirmed password account that
-- some user of single sign-on could hold.
CREATE OR REPLACE FUNCTION fencewatch.shown_state(of_user bigint) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    state CONSTANT text := fencewatch.confirmation_state(of_user);
BEGIN
    IF state IN ('unconfirmed', 'legacy') OR NOT fencewatch.is_unlinked(of_user) THEN
        RETURN state;
    END IF;
    RETURN CASE WHEN EXISTS (SELECT FROM fencewatch.oidc_identity i
                               JOIN fencewatch.auth_user u ON u.id = i.user_id AND u.is_active
                              WHERE i.unlinked_at IS NULL AND fencewatch.awaits_link(of_user, i.user_id))
                THEN 'not_linked' ELSE state END;
END $$;

-- Everything that a confirmer needs to know of an account, or null unless the user in the signed context oversees one
-- of its tenants. Names that belong only to other tenants are left out, and so is what their administrators wrote.
CREATE OR REPLACE FUNCTION fencewatch.confirmation_of(of_user bigint) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_build_object(
        'user_id', u.id, 'username', u.username, 'state', fencewatch.shown_state(u.id),
        'refusal', fencewatch.confirmation_refusal(c.person, u.id),
        'may_have_password', u.host_table IS NULL AND NOT fencewatch.has_identity(u.id),
        'waits_for_author', EXISTS (SELECT FROM fencewatch.open_ties(u.id) t
                                     WHERE fencewatch.confirmation_state(t.by_user) = 'unconfirmed'),
        'is_own_word', EXISTS (SELECT FROM fencewatch.open_ties(u.id) t
                                WHERE t.kind = 'confirmed' AND t.by_user = c.person),
        'has_confirmer', EXISTS (SELECT FROM (SELECT DISTINCT m.user_id FROM fencewatch.membership m
                                               WHERE m.role IN ('administrator', 'auditor') OFFSET 0) m
                                  WHERE fencewatch.confirmation_refusal(m.user_id, u.id) IS NULL),
        'events', ARRAY(
            SELECT jsonb_build_object(
                       'tie_id', t.tie_id, 'kind', t.kind, 'at', t.at,
                       'invited_as', CASE WHEN reach IS NULL THEN t.invited_as END,
                       'by', (SELECT b.username FROM fencewatch.auth_user b
                               WHERE b.id = t.by_user
                                 AND (fencewatch.oversight_refusal(tenants, b.id) IS DISTINCT FROM 'no_such_user'
                                      OR EXISTS (SELECT FROM fencewatch.membership m
                                                  WHERE m.user_id = b.id AND m.tenant_digest IS NULL))))
              FROM fencewatch.account_tie t WHERE t.user_id = u.id ORDER BY t.tie_id))
      FROM fencewatch.auth_user u, fencewatch.context_user() c (person), fencewatch.overseen_tenants(c.person) tenants,
           fencewatch.oversight_refusal(tenants, of_user) reach
     WHERE u.id = of_user AND reach IS DISTINCT FROM 'no_such_user' AND fencewatch.context_token() IS NULL
$$;

-- The open accounts with a role that the user in the signed context sees as an administrator or auditor.
CREATE OR REPLACE FUNCTION fencewatch.overseen_accounts() RETURNS TABLE (user_id bigint, username text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    tenants CONSTANT bytea[] := fencewatch.overseen_tenants(fencewatch.context_user());
BEGIN
    RETURN QUERY
    SELECT u.id::bigint, u.username::text
      FROM fencewatch.auth_user u
     WHERE tenants <> '{}' AND (SELECT fencewatch.context_token()) IS NULL AND u.is_active
       AND u.id IN (SELECT m.user_id FROM fencewatch.membership m
                     WHERE (array_position(tenants, NULL) IS NOT NULL OR m.tenant_digest = ANY (tenants))
                       AND fencewatch.in_force(m.ends_at));
END $$;

-- Those of them for which a confirmation would change something, the unconfirmed ones first.
CREATE OR REPLACE FUNCTION fencewatch.accounts_to_confirm(max_rows int)
RETURNS TABLE (user_id bigint, username text, state text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT a.user_id, a.username, state
      FROM fencewatch.overseen_accounts() a, fencewatch.shown_state(a.user_id) state
     WHERE state <> 'confirmed'
     ORDER BY array_position('{unconfirmed,legacy,not_linked}', state), a.username
     LIMIT max_rows
$$;

-- For the header of every page: whether the user in the signed context is unconfirmed, and how many accounts that the
-- user oversees are.
CREATE OR REPLACE FUNCTION fencewatch.own_confirmations(OUT is_unconfirmed boolean, OUT waiting bigint)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    unconfirmed CONSTANT bigint[] := ARRAY(
        SELECT t.user_id FROM fencewatch.account_tie t
         WHERE t.kind NOT IN ('confirmed', 'separated') AND NOT t.is_legacy
           AND NOT EXISTS (SELECT FROM fencewatch.account_tie c
                            WHERE c.user_id = t.user_id AND c.tie_id > t.tie_id
                              AND c.kind IN ('confirmed', 'separated')));
BEGIN
    is_unconfirmed := coalesce(fencewatch.context_user() = ANY (unconfirmed), false);
    waiting := 0;
    IF unconfirmed <> '{}' THEN
        SELECT count(*) INTO waiting FROM fencewatch.overseen_accounts() a WHERE a.user_id = ANY (unconfirmed);
    END IF;
END $$;

-- What the list of people marks, for an administrator who sees the account: its confirmation_state, and an address
-- that the provider has not verified.
CREATE OR REPLACE FUNCTION fencewatch.account_marks(of_user bigint, OUT state text, OUT unverified_email text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.confirmation_state(of_user),
           (SELECT i.unverified_email FROM fencewatch.oidc_identity i
             WHERE i.user_id = of_user AND i.unlinked_at IS NULL)
     WHERE fencewatch.sees_account(fencewatch.context_user(), of_user) AND fencewatch.context_token() IS NULL
$$;

-- confirmation_of as the dashboards of schemas 9 to 13 read it.
CREATE OR REPLACE FUNCTION fencewatch.ties_of(of_user bigint) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_build_object(
               'refusal', c -> 'refusal', 'is_unlinked', c ->> 'state' = 'not_linked',
               'may_have_password', c -> 'may_have_password',
               'ties', ARRAY(SELECT e - 'tie_id' - 'invited_as' FROM jsonb_array_elements(c -> 'events') e))
      FROM fencewatch.confirmation_of(of_user) c
     WHERE c IS NOT NULL
$$;

-- The refusal code for an administrator who wants to change an account's address, or null. A shared address is what
-- keeps two accounts of one human from approving each other, so nobody changes one that may be their own.
CREATE OR REPLACE FUNCTION fencewatch.email_refusal(person bigint, of_user bigint) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(
        fencewatch.account_refusal(person, of_user),
        CASE WHEN fencewatch.suspension() IS NOT NULL THEN 'suspended'
             WHEN fencewatch.confirmation_state(person) = 'unconfirmed'
                  OR of_user = ANY (fencewatch.accounts_behind(person))
                  OR EXISTS (SELECT FROM fencewatch.auth_user a
                               JOIN fencewatch.auth_user b ON lower(btrim(b.email)) = lower(btrim(a.email))
                              WHERE a.id = of_user AND b.id <> of_user AND btrim(a.email) <> ''
                                AND fencewatch.accounts_behind(person) && fencewatch.accounts_behind(of_user))
             THEN 'own_email' END)
$$;

-- Set the `email` of the account `user_id` for a `reason`, as an administrator. The addresses go into the entry's
-- erasable text.
CREATE OR REPLACE FUNCTION fencewatch.correct_email(request text, signature bytea, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    given CONSTANT jsonb := fencewatch.signed_request('correct_email', request, signature);
    of_user CONSTANT bigint := given ->> 'user_id';
    change text := '';
BEGIN
    IF given IS NULL THEN
        because := 'not_permitted';
        RETURN;
    END IF;
    PERFORM fencewatch.lock_people();
    because := coalesce(fencewatch.email_refusal(fencewatch.context_user(), of_user),
                        fencewatch.reason_fault(given ->> 'reason'));
    IF because IS NULL THEN
        SELECT format('From "%s" to "%s"', coalesce(nullif(u.email, ''), m.unverified_email), given ->> 'email')
          INTO change
          FROM fencewatch.auth_user u, fencewatch.account_marks(u.id) m
         WHERE u.id = of_user;
        UPDATE fencewatch.auth_user u SET email = given ->> 'email' WHERE u.id = of_user;
        UPDATE fencewatch.oidc_identity i SET unverified_email = '' WHERE i.user_id = of_user;
    END IF;
    PERFORM fencewatch.enter('account_email', CASE WHEN because IS NULL THEN 'applied' ELSE 'refused' END, because,
                             of_subject => jsonb_build_object('user_id', of_user),
                             why => left(given ->> 'reason', 2000), proof => change);
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.confirmation_refusal TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.confirm_person, fencewatch.confirmation_of, fencewatch.accounts_to_confirm, fencewatch.own_confirmations,
    fencewatch.account_marks, fencewatch.ties_of, fencewatch.correct_email
    TO fencewatch_web;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.confirm_person OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;

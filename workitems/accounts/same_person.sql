-- Who counts as a second person. Every two-person rule asks same_person (docs/operate/invitations.md).
--
-- An administrator who invites or resets an account has seen its link, and could have used it. account_tie records
-- each such event. It also records that an account is a person of its own: `confirmed` by an independent administrator,
-- or `separated` in the shell. Both cover only earlier rows, so a later reset ties the account again.

-- True if the account is linked to an identity of the single sign-on provider.
CREATE OR REPLACE FUNCTION fencewatch.has_identity(person bigint) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.oidc_identity i WHERE i.user_id = person AND i.unlinked_at IS NULL);
END $$;

-- The account itself, and all whose holders could control it: those with its e-mail address, and those that invited or
-- reset it, transitively. A later row of one of the kinds `ended_by` ends a tie. PL/pgSQL keeps the plan.
CREATE OR REPLACE FUNCTION fencewatch.accounts_behind(person bigint, ended_by text[]) RETURNS bigint[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN ARRAY(
        WITH RECURSIVE reached (id) AS (
            SELECT person
            UNION
            SELECT n.id
              FROM reached r
             CROSS JOIN LATERAL (
                   SELECT t.by_user
                     FROM fencewatch.account_tie t
                    WHERE t.user_id = r.id AND t.kind NOT IN ('confirmed', 'separated')
                      AND NOT EXISTS (SELECT FROM fencewatch.account_tie e
                                       WHERE e.user_id = r.id AND e.tie_id > t.tie_id AND e.kind = ANY (ended_by))
                   UNION ALL   -- accounts that ever had the same identity at the provider
                   SELECT b.user_id
                     FROM fencewatch.oidc_identity a
                     JOIN fencewatch.oidc_identity b USING (issuer, subject)
                    WHERE a.user_id = r.id
                   UNION ALL
                   SELECT b.id
                     FROM fencewatch.auth_user a
                     JOIN fencewatch.auth_user b ON lower(btrim(b.email)) = lower(btrim(a.email))
                    WHERE a.id = r.id AND btrim(a.email) <> '') n (id))
        SELECT r.id FROM reached r);
END $$;

-- True if nothing shows that the holder of this account has no other account by single sign-on.
CREATE OR REPLACE FUNCTION fencewatch.is_unlinked(person bigint) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN NOT EXISTS (SELECT FROM fencewatch.oidc_identity a   -- it is linked, or gave its identity to another account
                         JOIN fencewatch.oidc_identity b USING (issuer, subject)
                        WHERE a.user_id = person AND b.unlinked_at IS NULL)
           AND NOT EXISTS (SELECT FROM fencewatch.account_tie t
                            WHERE t.user_id = person AND t.kind IN ('confirmed', 'separated'));
END $$;

-- The reason why two accounts count as one person, or null if they count as two.
CREATE OR REPLACE FUNCTION fencewatch.why_one_person(one bigint, other bigint) RETURNS text
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    ones bigint[];
    others bigint[];
BEGIN
    IF one = other THEN
        RETURN 'same_account';
    END IF;
    ones := fencewatch.accounts_behind(one, '{separated}');
    others := fencewatch.accounts_behind(other, '{separated}');
    IF one = ANY (others) OR other = ANY (ones) THEN
        RETURN CASE WHEN EXISTS (SELECT FROM fencewatch.auth_user a
                                   JOIN fencewatch.auth_user b ON lower(btrim(a.email)) = lower(btrim(b.email))
                                  WHERE a.id = one AND b.id = other AND btrim(a.email) <> '')
                    THEN 'same_email'
                    WHEN EXISTS (SELECT FROM fencewatch.oidc_identity a
                                   JOIN fencewatch.oidc_identity b USING (issuer, subject)
                                  WHERE a.user_id = one AND b.user_id = other)
                    THEN 'same_account' ELSE 'invited_or_reset' END;
    END IF;
    IF cardinality(ones) + cardinality(others) > 2 THEN
        ones := fencewatch.accounts_behind(one, '{separated,confirmed}');
        others := fencewatch.accounts_behind(other, '{separated,confirmed}');
    END IF;
    IF ones && others THEN
        RETURN 'same_administrator';
    END IF;
    RETURN (SELECT 'not_linked'
              FROM unnest(ones) a, unnest(others) b
             WHERE fencewatch.has_identity(a) AND fencewatch.is_unlinked(b)
                OR fencewatch.has_identity(b) AND fencewatch.is_unlinked(a)
             LIMIT 1);
END $$;

CREATE OR REPLACE FUNCTION fencewatch.same_person(one bigint, other bigint) RETURNS boolean
LANGUAGE sql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT fencewatch.why_one_person(one, other) IS NOT NULL $$;

-- The refusal code for a second person who counts as the first, or null. `own` is the caller's code for one's own work.
CREATE OR REPLACE FUNCTION fencewatch.second_person_fault(one bigint, other bigint, own text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    why text := fencewatch.why_one_person(one, other);
BEGIN
    RETURN CASE WHEN why IN ('same_account', 'same_email') THEN own ELSE why END;
END $$;

-- True if a right that `giver` gives to `taker` may be a gift to oneself: the taker could control the giver's account,
-- or may be the same human. It has a direction, since an administrator manages the accounts that they invited.
CREATE OR REPLACE FUNCTION fencewatch.gives_to_self(giver bigint, taker bigint) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT taker = ANY (fencewatch.accounts_behind(giver, '{separated}'))
        OR fencewatch.why_one_person(giver, taker) IS NOT DISTINCT FROM 'not_linked'
$$;

-- Record that the administrator in the signed context reset an account's `password` or `second_factor`. The shell has
-- no context, and ties nobody. The caller writes the audit entry.
CREATE OR REPLACE FUNCTION fencewatch.note_control(of_user bigint, how text) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.account_tie (user_id, by_user, kind)
    SELECT of_user, c.person, how FROM fencewatch.context_user() c (person) WHERE c.person <> of_user
$$;

-- The refusal code for an administrator who wants to confirm an account, or null.
CREATE OR REPLACE FUNCTION fencewatch.confirmation_refusal(person bigint, of_user bigint) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(fencewatch.account_refusal(person, of_user),
                    CASE WHEN fencewatch.suspension() IS NOT NULL THEN 'suspended' END,
                    (SELECT 'not_independent' FROM unnest(fencewatch.accounts_behind(of_user, '{separated}')) a
                      WHERE fencewatch.same_person(person, a)
                      LIMIT 1))
$$;

-- Confirm as an independent administrator that an account is a person of its own. Takes `user_id` and `reason`.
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
                        CASE WHEN coalesce(given ->> 'reason' !~ '\S', true) OR char_length(given ->> 'reason') > 2000
                             THEN 'reason_missing' END);
    INSERT INTO fencewatch.account_tie (user_id, by_user, kind)
    SELECT of_user, person, 'confirmed' WHERE because IS NULL;
    PERFORM fencewatch.enter('person_confirm', CASE WHEN because IS NULL THEN 'applied' ELSE 'refused' END, because,
                             of_subject => jsonb_build_object('user_id', of_user),
                             why => left(given ->> 'reason', 2000));
END $$;

-- An account's rows since the shell last separated it, for an administrator who sees the account; otherwise null. A
-- name that belongs only to other tenants is left out.
CREATE OR REPLACE FUNCTION fencewatch.ties_of(of_user bigint) RETURNS jsonb
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_build_object(
               'refusal', fencewatch.confirmation_refusal(c.person, of_user),
               'is_unlinked', fencewatch.is_unlinked(of_user)
                              AND EXISTS (SELECT FROM fencewatch.auth_user u WHERE fencewatch.has_identity(u.id)),
               'may_have_password', NOT fencewatch.has_identity(of_user)
                                    AND EXISTS (SELECT FROM fencewatch.auth_user u
                                                 WHERE u.id = of_user AND u.host_table IS NULL),
               'ties', ARRAY(SELECT jsonb_build_object('kind', t.kind, 'at', t.at, 'by', u.username)
                               FROM fencewatch.account_tie t
                               LEFT JOIN fencewatch.auth_user u
                                 ON u.id = t.by_user AND fencewatch.sees_account(c.person, t.by_user)
                              WHERE t.user_id = of_user
                                AND NOT EXISTS (SELECT FROM fencewatch.account_tie e
                                                 WHERE e.user_id = of_user AND e.tie_id > t.tie_id
                                                   AND e.kind = 'separated')
                              ORDER BY t.tie_id))
      FROM fencewatch.context_user() c (person)
     WHERE fencewatch.sees_account(c.person, of_user) AND fencewatch.context_token() IS NULL
$$;

-- Record from the shell that an account is a person of its own, even beside those who invited or reset it.
CREATE OR REPLACE FUNCTION fencewatch.separate_account(of_user bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.account_tie (user_id, kind) VALUES (of_user, 'separated');
    SELECT fencewatch.enter('person_separate', 'applied', of_subject => jsonb_build_object('user_id', of_user),
                            why => fencewatch.reason_given());
$$;

-- Repeat the invitations and resets that another shard knows and a failover of main has lost (set_back.sql).
CREATE OR REPLACE FUNCTION fencewatch.restore_ties(theirs jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.account_tie (user_id, by_user, kind, at)
    SELECT n.user_id, n.by_user, n.kind, n.at
      FROM jsonb_populate_recordset(NULL::fencewatch.account_tie, theirs) n
     WHERE n.kind NOT IN ('confirmed', 'separated')
    EXCEPT
    SELECT t.user_id, t.by_user, t.kind, t.at FROM fencewatch.account_tie t
$$;

-- No function updates a row, and only a shard's sync deletes one.
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON account_tie
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE account_tie ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE account_tie ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_read ON account_tie FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY actions_all ON account_tie TO fencewatch_actions USING (true) WITH CHECK (true);
REVOKE INSERT, UPDATE, DELETE, TRUNCATE ON account_tie FROM fencewatch_owner;
GRANT SELECT, INSERT, DELETE ON account_tie TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.same_person, fencewatch.why_one_person, fencewatch.second_person_fault,
    fencewatch.gives_to_self, fencewatch.confirmation_refusal, fencewatch.reason_given TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.confirm_person, fencewatch.ties_of TO fencewatch_web;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.confirm_person OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.note_control OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.separate_account OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.restore_ties OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.note_control, fencewatch.separate_account, fencewatch.restore_ties
    TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

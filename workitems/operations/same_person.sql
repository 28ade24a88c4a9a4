-- Who is a second approver. Every two-person rule asks why_one_person (docs/operate/invitations.md).
--
-- Anybody may hold an account that an administrator has let in or reset, since a link can be passed on. So it takes no
-- part in a two-person approval until somebody independent confirms it, and nobody's own confirmation counts for them.
--
-- account_tie has these events in order: `invitation`, `password` and `second_factor` make an account unconfirmed;
-- `confirmed` (on a page, confirmations.sql) and `separated` (in the shell) confirm it. An account without rows, such
-- as one from the shell, is confirmed. A row that `is_legacy` takes away no approver that an earlier schema accepted.

-- True if the account is linked to an identity of the single sign-on provider.
CREATE OR REPLACE FUNCTION fencewatch.has_identity(person bigint) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.oidc_identity i WHERE i.user_id = person AND i.unlinked_at IS NULL);
END $$;

-- The events whose author could hold the account: its invitations and resets since the last confirmation, or else its
-- confirmation while that is one user's word alone. PL/pgSQL keeps the plan.
CREATE OR REPLACE FUNCTION fencewatch.open_ties(person bigint) RETURNS SETOF fencewatch.account_tie
LANGUAGE plpgsql STABLE ROWS 1 SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    WITH own AS (SELECT *, t.kind IN ('confirmed', 'separated') AS confirms
                   FROM fencewatch.account_tie t WHERE t.user_id = person),
    latest AS (SELECT max(o.tie_id) FILTER (WHERE o.confirms) AS confirmation,
                      max(o.tie_id) FILTER (WHERE NOT o.confirms) AS doubt
                 FROM own o)
    SELECT t.*
      FROM fencewatch.account_tie t, latest l
     WHERE t.user_id = person
       AND CASE t.kind
           WHEN 'separated' THEN false
           WHEN 'confirmed' THEN t.tie_id > l.doubt AND NOT EXISTS (
               SELECT FROM own o WHERE o.tie_id > l.doubt AND (o.is_legacy OR o.by_user IS DISTINCT FROM t.by_user))
           ELSE t.tie_id > coalesce(l.confirmation, 0) END;
END $$;

-- Return `unconfirmed`, `legacy` (unconfirmed only since before schema 14), `confirmed_once` or `confirmed`.
CREATE OR REPLACE FUNCTION fencewatch.confirmation_state(person bigint) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN (SELECT CASE WHEN count(*) = 0 THEN 'confirmed'
                        WHEN bool_or(t.kind = 'confirmed') THEN 'confirmed_once'
                        WHEN bool_and(t.is_legacy) THEN 'legacy'
                        ELSE 'unconfirmed' END
              FROM fencewatch.open_ties(person) t);
END $$;

-- The account itself, and all whose holders alone could hold it too, transitively: the authors of its open ties, and
-- the accounts with its identity or its verified address. What happens to a confirmer after confirming does not count.
CREATE OR REPLACE FUNCTION fencewatch.accounts_behind(person bigint) RETURNS bigint[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN ARRAY(
        WITH RECURSIVE reached (id, before) AS (
            SELECT person, NULL::bigint
            UNION
            SELECT n.id, n.before
              FROM reached r
             CROSS JOIN LATERAL (
                   SELECT t.by_user, CASE t.kind WHEN 'confirmed' THEN t.tie_id ELSE r.before END
                     FROM fencewatch.open_ties(r.id) t
                    WHERE r.before IS NULL OR t.tie_id < r.before
                   UNION ALL   -- accounts that ever had the same identity at the provider
                   SELECT b.user_id, r.before
                     FROM fencewatch.oidc_identity a
                     JOIN fencewatch.oidc_identity b USING (issuer, subject)
                    WHERE a.user_id = r.id
                   UNION ALL
                   SELECT b.id, r.before
                     FROM fencewatch.auth_user a
                     JOIN fencewatch.auth_user b ON lower(btrim(b.email)) = lower(btrim(a.email))
                    WHERE a.id = r.id AND btrim(a.email) <> '') n (id, before))
        SELECT DISTINCT r.id FROM reached r);
END $$;

-- True if the account is not linked to single sign-on, and has not given its identity to an account that is.
CREATE OR REPLACE FUNCTION fencewatch.is_unlinked(person bigint) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN NOT EXISTS (SELECT FROM fencewatch.oidc_identity a
                         JOIN fencewatch.oidc_identity b USING (issuer, subject)
                        WHERE a.user_id = person AND b.unlinked_at IS NULL);
END $$;

-- True if the holder of a password account may have made the other account, by signing in at the provider. Only a
-- third user's confirmation from a time when both existed rules that out.
CREATE OR REPLACE FUNCTION fencewatch.awaits_link(one bigint, other bigint) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    unlinked CONSTANT bigint := CASE WHEN fencewatch.has_identity(one) AND fencewatch.is_unlinked(other) THEN other
                                     WHEN fencewatch.has_identity(other) AND fencewatch.is_unlinked(one) THEN one END;
BEGIN
    RETURN unlinked IS NOT NULL AND NOT EXISTS (
        SELECT FROM fencewatch.account_tie t
         WHERE t.user_id IN (one, other) AND t.kind IN ('confirmed', 'separated')
           AND CASE WHEN t.is_legacy THEN t.user_id = unlinked
                    ELSE t.at > (SELECT max(u.date_joined) FROM fencewatch.auth_user u WHERE u.id IN (one, other))
                         AND NOT (ARRAY[one, other] && fencewatch.accounts_behind(t.by_user)) END);
END $$;

-- The reason why two accounts are not each other's second approver, or null if they are. The order does not matter.
-- The codes are those that the dashboards of earlier releases can explain.
CREATE OR REPLACE FUNCTION fencewatch.why_one_person(one bigint, other bigint) RETURNS text
LANGUAGE plpgsql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    states CONSTANT text[] := ARRAY[fencewatch.confirmation_state(one), fencewatch.confirmation_state(other)];
    ones CONSTANT bigint[] := fencewatch.accounts_behind(one);
    others CONSTANT bigint[] := fencewatch.accounts_behind(other);
BEGIN
    RETURN CASE
        WHEN one = other THEN 'same_account'
        WHEN EXISTS (SELECT FROM fencewatch.auth_user a
                       JOIN fencewatch.auth_user b ON lower(btrim(a.email)) = lower(btrim(b.email))
                      WHERE a.id = one AND b.id = other AND btrim(a.email) <> '') THEN 'same_email'
        WHEN EXISTS (SELECT FROM fencewatch.oidc_identity a JOIN fencewatch.oidc_identity b USING (issuer, subject)
                      WHERE a.user_id = one AND b.user_id = other) THEN 'same_account'
        WHEN 'unconfirmed' = ANY (states) OR 'legacy' = ANY (states) AND ones && others THEN 'invited_or_reset'
        WHEN one = ANY (others) OR other = ANY (ones) THEN 'same_administrator'
        WHEN fencewatch.awaits_link(one, other) THEN 'not_linked' END;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.same_person(one bigint, other bigint) RETURNS boolean
LANGUAGE sql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT fencewatch.why_one_person(one, other) IS NOT NULL $$;

-- The refusal code for a second approver who does not count, or null. `own` is the caller's code for one's own work.
CREATE OR REPLACE FUNCTION fencewatch.second_person_fault(one bigint, other bigint, own text) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    why text := fencewatch.why_one_person(one, other);
BEGIN
    RETURN CASE WHEN why IN ('same_account', 'same_email') THEN own ELSE why END;
END $$;

-- True if the account is closed, or has been at any time since then.
CREATE OR REPLACE FUNCTION fencewatch.was_closed_since(person bigint, since timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET jit = off
SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.auth_user u WHERE u.id = person AND NOT u.is_active)
        OR EXISTS (SELECT FROM fencewatch.audit_entry e
                    -- Only the index by verb serves this form. The one by time would read each entry since then.
                    WHERE (e.verb, e.at) >= ('account_deactivate', since) AND e.verb = 'account_deactivate'
                      AND e.outcome = 'applied' AND e.subject ->> 'user_id' = person::text);
END $$;

-- True if the account was closed or reset since then, or was unconfirmed then and has been confirmed. A confirmation
-- says nothing of who held the account before, so what it requested at that time is approved by nobody.
CREATE OR REPLACE FUNCTION fencewatch.may_have_changed_hands(person bigint, since timestamptz) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.account_tie t
                    WHERE t.user_id = person AND t.kind NOT IN ('confirmed', 'separated') AND NOT t.is_legacy
                      AND since < (SELECT coalesce(min(c.at), t.at) FROM fencewatch.account_tie c
                                    WHERE c.user_id = person AND c.tie_id > t.tie_id
                                      AND c.kind IN ('confirmed', 'separated')))
        OR fencewatch.was_closed_since(person, since);
END $$;

-- True if something points from one of these accounts to the other. Being unconfirmed is not enough, or every reviewer
-- would count an unconfirmed account's audit entries as their own.
CREATE OR REPLACE FUNCTION fencewatch.are_tied(one bigint, other bigint) RETURNS boolean
LANGUAGE sql STABLE STRICT SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT one = ANY (fencewatch.accounts_behind(other)) OR other = ANY (fencewatch.accounts_behind(one))
        OR fencewatch.awaits_link(one, other)
$$;

-- True if a right that `giver` gives to `taker` may be a gift to oneself: the taker could control the giver's account,
-- or may be the same human. It has a direction, since an administrator manages the accounts that they invited.
CREATE OR REPLACE FUNCTION fencewatch.gives_to_self(giver bigint, taker bigint) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT taker = ANY (fencewatch.accounts_behind(giver))
        OR fencewatch.awaits_link(giver, taker) AND giver <> ALL (fencewatch.accounts_behind(taker))
$$;

-- Make an account unconfirmed, because the administrator in the signed context let it in (`invitation`, for the person
-- `named`) or reset its `password` or `second_factor`. The shell has no context, and changes nothing. The caller writes
-- the audit entry.
CREATE OR REPLACE FUNCTION fencewatch.note_control(of_user bigint, how text, named text DEFAULT NULL) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.account_tie (user_id, by_user, kind, invited_as, is_legacy)
    SELECT of_user, c.person, how, named, false FROM fencewatch.context_user() c (person) WHERE c.person <> of_user
$$;

-- True for a host project's account that nobody has let in yet. Anybody may have registered it there.
CREATE OR REPLACE FUNCTION fencewatch.is_newcomer(person bigint) RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.auth_user u WHERE u.id = person AND u.host_table IS NOT NULL)
       AND NOT EXISTS (SELECT FROM fencewatch.membership m WHERE m.user_id = person)
       AND NOT EXISTS (SELECT FROM fencewatch.account_tie t WHERE t.user_id = person)
       AND NOT EXISTS (SELECT FROM fencewatch.audit_entry e
                        WHERE e.verb = 'member_remove' AND e.outcome = 'applied'
                          AND coalesce(e.subject -> 'was', e.subject) ->> 'user_id' = person::text)
$$;

-- An administrator who gives such an account its first role lets it in, as an invitation does.
CREATE OR REPLACE FUNCTION fencewatch.note_newcomer() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF fencewatch.context_user() IS NOT NULL AND fencewatch.is_newcomer(NEW.user_id) THEN
        PERFORM fencewatch.note_control(NEW.user_id, 'invitation');
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER note_newcomer BEFORE INSERT ON membership FOR EACH ROW EXECUTE FUNCTION fencewatch.note_newcomer();
ALTER TABLE membership ENABLE ALWAYS TRIGGER note_newcomer;

-- Confirm an account from the shell. This counts for every approver.
CREATE OR REPLACE FUNCTION fencewatch.separate_account(of_user bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.account_tie (user_id, kind, is_legacy) VALUES (of_user, 'separated', false);
    SELECT fencewatch.enter('person_separate', 'applied', of_subject => jsonb_build_object('user_id', of_user),
                            why => fencewatch.reason_given());
$$;

-- Repeat the invitations and resets that another shard knows and a failover of main has lost (set_back.sql).
CREATE OR REPLACE FUNCTION fencewatch.restore_ties(theirs jsonb) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.account_tie (user_id, by_user, kind, at, invited_as, is_legacy)
    SELECT n.user_id, n.by_user, n.kind, n.at, n.invited_as, coalesce(n.is_legacy, false)
      FROM jsonb_populate_recordset(NULL::fencewatch.account_tie, theirs) n
     WHERE n.kind NOT IN ('confirmed', 'separated')
       AND NOT EXISTS (SELECT FROM fencewatch.account_tie t
                        WHERE (t.user_id, t.by_user, t.kind, t.at) = (n.user_id, n.by_user, n.kind, n.at))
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
    fencewatch.may_have_changed_hands, fencewatch.are_tied, fencewatch.gives_to_self, fencewatch.reason_given
    TO fencewatch_actions;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.note_control OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.separate_account OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.restore_ties OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.note_control, fencewatch.separate_account, fencewatch.restore_ties
    TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

-- The page /people/: what an administrator reads, and the one function through which it changes people.

-- Return the tenants that the user in the signed context administers: one row with nulls for all tenants.
CREATE OR REPLACE FUNCTION fencewatch.own_administration() RETURNS TABLE (tenant_digest bytea, label text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT m.tenant_digest, (SELECT t.label FROM fencewatch.tenant t WHERE t.tenant_id = m.tenant_id)
      FROM fencewatch.membership m
      JOIN fencewatch.auth_user u ON u.id = m.user_id AND u.is_active
     WHERE m.user_id = (SELECT fencewatch.context_user()) AND m.role = 'administrator'
       AND fencewatch.in_force(m.ends_at) AND (SELECT fencewatch.context_token()) IS NULL
$$;

-- Return each tenant in which that user may give roles.
CREATE OR REPLACE FUNCTION fencewatch.administered_tenants() RETURNS TABLE (tenant_digest bytea, label text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.tenant_digest, t.label
      FROM fencewatch.tenant t
     WHERE t.erased_since IS NULL AND t.tenant_id NOT LIKE 'fencewatch-drill-%'
       AND NOT fencewatch.is_no_tenant(t.tenant_id)
       AND (EXISTS (SELECT FROM fencewatch.own_administration() a WHERE a.tenant_digest IS NULL)
            OR t.tenant_digest IN (SELECT a.tenant_digest FROM fencewatch.own_administration() a))
$$;

-- Return how an account signs in, as words for the page.
CREATE OR REPLACE FUNCTION fencewatch.ways_in(u fencewatch.auth_user) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT array_remove(ARRAY[
        CASE WHEN u.host_table IS NOT NULL THEN 'project account' WHEN u.password !~ '^(!|$)' THEN 'password' END,
        CASE WHEN fencewatch.has_identity(u.id) THEN 'single sign-on' END,
        (SELECT 'second factor' FROM fencewatch.second_factor_of(u.id))
    ], NULL)
$$;

-- Return the accounts that the user in the signed context sees (fencewatch.sees_account), by name, with their roles in
-- that user's tenants. Null arguments do not filter. `matches` counts all pages.
CREATE OR REPLACE FUNCTION fencewatch.people(
    of_user bigint, search text, of_role text, of_tenant bytea, of_status text, after_name text, max_rows int)
RETURNS TABLE (user_id bigint, username text, email text, is_active boolean, is_closed boolean, last_login timestamptz,
               ways_in text[], roles jsonb, teams jsonb, is_whole boolean, matches bigint)
LANGUAGE plpgsql STABLE SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    person CONSTANT bigint := fencewatch.context_user();
    has_all CONSTANT boolean := EXISTS (SELECT FROM fencewatch.own_administration() a WHERE a.tenant_digest IS NULL);
    tenants CONSTANT bytea[] := ARRAY(SELECT a.tenant_digest FROM fencewatch.own_administration() a
                                       WHERE a.tenant_digest IS NOT NULL);
BEGIN
    RETURN QUERY
    WITH seen AS NOT MATERIALIZED (
        SELECT * FROM fencewatch.membership m
         WHERE (has_all OR m.tenant_digest = ANY (tenants))
           AND (m.ends_at IS NULL OR m.ends_at > (SELECT clock_timestamp()))),
    matching AS (
        SELECT u.id, u.username
          FROM fencewatch.auth_user u
         WHERE (of_user IS NULL OR u.id = of_user)
           AND (search IS NULL OR strpos(lower(u.username), lower(search)) > 0
                OR strpos(lower(u.email), lower(search)) > 0)
           AND (of_status IS NULL OR u.is_active = (of_status = 'active'))
           AND (has_all AND of_role IS NULL AND of_tenant IS NULL
                OR u.id IN (SELECT s.user_id FROM seen s
                             WHERE (of_role IS NULL OR s.role = of_role)
                               AND (of_tenant IS NULL OR s.tenant_digest IS NULL OR s.tenant_digest = of_tenant))))
    SELECT u.id::bigint, u.username::text, u.email::text, u.is_active, u.closed_at IS NOT NULL, u.last_login,
           fencewatch.ways_in(u),
           (SELECT coalesce(jsonb_agg(jsonb_build_array(s.role, encode(s.tenant_digest, 'hex'), t.label, s.ends_at,
                                                        s.from_group)), '[]')
              FROM seen s LEFT JOIN fencewatch.tenant t ON t.tenant_id = s.tenant_id
             WHERE s.user_id = u.id),
           (SELECT coalesce(jsonb_agg(jsonb_build_array(m.team, m.ends_at, m.from_group) ORDER BY m.team), '[]')
              FROM fencewatch.team_member m
             WHERE m.user_id = u.id AND fencewatch.in_force(m.ends_at)),
           of_user IS NOT NULL AND (has_all OR fencewatch.administers_account(person, u.id)),
           (SELECT count(*) FROM matching)
      FROM (SELECT p.id FROM matching p
             WHERE after_name IS NULL OR p.username > after_name
             ORDER BY p.username LIMIT max_rows) page
      JOIN fencewatch.auth_user u ON u.id = page.id
     ORDER BY u.username;
END $$;

-- The rights that a request names, each with its row if the account has it now. A team has no role.
CREATE OR REPLACE FUNCTION fencewatch.rights_named(asked jsonb, of_user bigint)
RETURNS TABLE (role text, tenant_digest bytea, tenant_id text, team text, is_held boolean, ends_at timestamptz,
               from_group text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT r.role, r.tenant, t.tenant_id, NULL, m.role IS NOT NULL, m.ends_at, m.from_group
      FROM jsonb_to_recordset(asked -> 'roles') AS r (role text, tenant bytea)
      LEFT JOIN fencewatch.tenant t ON t.tenant_digest = r.tenant AND t.erased_since IS NULL
      LEFT JOIN fencewatch.membership m
             ON m.user_id = of_user AND m.role = r.role AND fencewatch.in_force(m.ends_at)
            AND coalesce(m.tenant_digest, '') = coalesce(r.tenant, '')
    UNION ALL
    SELECT NULL, NULL, NULL, n.team, m.team IS NOT NULL, m.ends_at, m.from_group
      FROM jsonb_array_elements_text(asked -> 'teams') n (team)
      LEFT JOIN fencewatch.team_member m ON m.user_id = of_user AND m.team = n.team AND fencewatch.in_force(m.ends_at)
$$;

-- Return the code with which a request of fencewatch.administer is refused, or null. No answer depends on an account
-- before the user is known to administer the tenants, and to see the account.
CREATE OR REPLACE FUNCTION fencewatch.administration_refusal(asked jsonb, person bigint, u fencewatch.auth_user)
RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    change CONSTANT text := asked ->> 'change';
    until CONSTANT timestamptz := asked ->> 'until';
    fault CONSTANT text := fencewatch.reason_fault(asked ->> 'reason');
    n record;
BEGIN
    SELECT count(r.role) AS roles, count(r.team) AS teams,
           bool_or(r.team IS NULL AND (NOT fencewatch.administers(person, r.tenant_digest)
                                       OR r.tenant_digest IS NOT NULL AND r.tenant_id IS NULL)) AS is_foreign,
           bool_or(NOT r.is_held AND r.team NOT IN (SELECT j.producer_team FROM fencewatch.job_type j)) AS lacks_team,
           bool_or(NOT r.is_held) AS is_gone,
           bool_or(r.from_group IS NOT NULL) AS is_managed,
           bool_or(r.ends_at < coalesce(until, 'infinity')) AS extends,
           bool_or(CASE WHEN r.role = 'administrator'
                             AND (change = 'take' OR until < coalesce(r.ends_at, 'infinity')
                                  OR until IS NOT NULL AND r.from_group IS NOT NULL)
                        THEN fencewatch.is_last_administrator(u.id, r.tenant_digest) END) AS ends_last
      INTO n
      FROM fencewatch.rights_named(asked, u.id) r;
    RETURN CASE
        WHEN NOT EXISTS (SELECT FROM fencewatch.own_administration()) OR n.is_foreign THEN 'not_permitted'
        WHEN fault IS NOT NULL THEN fault
        WHEN change IN ('give', 'take', 'end') AND n.roles + n.teams = 0 THEN 'nothing_chosen'
        WHEN until <= clock_timestamp() THEN 'date_passed'
        -- A restore may have brought back an administrator who had been removed.
        WHEN change NOT IN ('take', 'close') AND fencewatch.suspension() IS NOT NULL THEN 'suspended'
        WHEN NOT fencewatch.sees_account(person, u.id) THEN 'no_such_user'
        WHEN (n.teams > 0 OR change IN ('close', 'reopen')) AND NOT fencewatch.administers_account(person, u.id)
            THEN 'other_tenants'
        WHEN change = 'close' AND u.id = person THEN 'own_account'
        WHEN (change IN ('give', 'reopen') OR change = 'end' AND n.extends) AND fencewatch.gives_to_self(person, u.id)
            THEN 'own_rights'
        WHEN change = 'give' AND NOT u.is_active THEN 'account_closed'
        WHEN change = 'give' AND n.lacks_team THEN 'no_such_team'
        WHEN change = 'end' AND n.is_gone THEN 'no_such_right'
        WHEN change = 'end' AND n.is_managed THEN 'managed'
        WHEN n.ends_last
             OR change = 'close' AND EXISTS (SELECT FROM fencewatch.membership m
                                              WHERE m.user_id = u.id AND m.role = 'administrator'
                                                AND fencewatch.is_last_administrator(u.id, m.tenant_digest))
            THEN 'last_administrator' END;
END $$;

-- Make a change that was not refused, and return whether anything changed. Triggers write the audit entries.
CREATE OR REPLACE FUNCTION fencewatch.apply_administration(asked jsonb, u fencewatch.auth_user) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    change CONSTANT text := asked ->> 'change';
    until CONSTANT timestamptz := asked ->> 'until';
BEGIN
    PERFORM set_config('fencewatch.reason', asked ->> 'reason', true), set_config('fencewatch.os_user', '', true),
            set_config('fencewatch.missing', '', true);
    IF change = 'close' THEN
        UPDATE fencewatch.auth_user a SET closed_at = clock_timestamp() WHERE a.id = u.id AND a.closed_at IS NULL;
        IF FOUND AND NOT u.is_active THEN   -- no trigger notices this
            PERFORM fencewatch.enter('account_deactivate', 'applied', why => asked ->> 'reason',
                                     of_subject => jsonb_build_object('user_id', u.id));
        END IF;
        RETURN u.closed_at IS NULL;
    ELSIF change = 'reopen' THEN   -- what a host project has deactivated is the project's to activate
        UPDATE fencewatch.auth_user a SET closed_at = NULL, is_active = true
         WHERE a.id = u.id AND NOT a.is_active AND (a.closed_at IS NOT NULL OR a.host_table IS NULL);
        RETURN FOUND;
    END IF;
    RETURN (SELECT bool_or(CASE WHEN change = 'take' AND r.team IS NULL
                                    THEN fencewatch.remove_membership(u.id, r.tenant_id, r.role)
                                WHEN change = 'take' THEN fencewatch.remove_from_team(u.id, r.team)
                                WHEN r.team IS NULL THEN fencewatch.put_membership(u.id, r.tenant_id, r.role, until)
                                ELSE fencewatch.put_team_member(u.id, r.team, until) END)
              FROM fencewatch.rights_named(asked, u.id) r);
END $$;

-- Change an account as the user in the signed context: all of the request or nothing. The request is JSON:
--   change   give, take, end (set or clear the end date), close or reopen
--   user     the account's id; or its `name`
--   roles    [{role, tenant}], and `teams`, [name]
--   until    the end, or null for none
--   reason   required
-- The outcome is applied, refused or busy. A refusal does not raise, as that would roll back its audit entry. A
-- repeated request changes nothing, and is applied with the code `unchanged`.
CREATE OR REPLACE FUNCTION fencewatch.administer(
    request text, signature bytea, OUT outcome text, OUT because text, OUT account bigint)
LANGUAGE plpgsql SECURITY DEFINER
SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' SET debug_print_plan = off AS $$
DECLARE
    person CONSTANT bigint := fencewatch.context_user();
    asked CONSTANT jsonb := fencewatch.signed_request('administer', request, signature);
    kind CONSTANT text := CASE WHEN asked -> 'roles' = '[]' AND asked -> 'teams' <> '[]' THEN 'team' ELSE 'member' END;
    verb CONSTANT text := CASE coalesce(asked ->> 'change', 'give')
        WHEN 'give' THEN kind || '_add' WHEN 'take' THEN kind || '_remove' WHEN 'end' THEN kind || '_until'
        WHEN 'close' THEN 'account_deactivate' WHEN 'reopen' THEN 'account_activate' END;
    u fencewatch.auth_user;
BEGIN
    IF verb IS NULL OR current_setting('transaction_isolation') <> 'read committed' THEN
        RAISE EXCEPTION 'a known change is needed, in a READ COMMITTED transaction' USING ERRCODE = 'FW002';
    END IF;
    outcome := 'refused';
    because := 'not_signed';
    IF asked IS NOT NULL THEN
        BEGIN
            PERFORM fencewatch.lock_people();
            SELECT * INTO u FROM fencewatch.auth_user a
             WHERE a.id = (asked ->> 'user')::bigint OR a.username = asked ->> 'name';
            because := fencewatch.administration_refusal(asked, person, u);
            IF because IS NULL THEN
                because := CASE WHEN NOT fencewatch.apply_administration(asked, u) THEN 'unchanged' END;
                outcome := 'applied';
                account := u.id;
            END IF;
        EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
            outcome := 'busy';
            because := 'locked';
        END;
    END IF;
    IF outcome <> 'applied' AND person IS NOT NULL THEN   -- the entry names nothing that the user does not see
        PERFORM fencewatch.enter(
            verb, outcome, because,
            of_tenant => (SELECT r.tenant_digest FROM fencewatch.rights_named(asked, NULL) r
                           WHERE r.tenant_id IS NOT NULL AND fencewatch.administers(person, r.tenant_digest) LIMIT 1),
            of_subject => CASE WHEN fencewatch.sees_account(person, u.id) THEN jsonb_build_object('user_id', u.id) END,
            why => CASE WHEN because <> 'reason_missing' THEN left(asked ->> 'reason', 2000) END);
    END IF;
END $$;

-- Remove roles and places in teams that have ended, and return their number. They stopped counting at their end, so
-- this only completes the audit log. The other shards follow main. Rights from groups stay, since the next single
-- sign-on renews them, and a removal would revoke the user's tokens.
CREATE OR REPLACE FUNCTION fencewatch.forget_rights(max_rows int) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
    ended_by CONSTANT timestamptz := clock_timestamp();
BEGIN
    IF EXISTS (SELECT FROM fencewatch.parcel_key k, fencewatch.this_database d WHERE d.name <> 'main')
       OR NOT EXISTS (SELECT FROM fencewatch.membership m WHERE m.ends_at <= ended_by AND m.from_group IS NULL
                      UNION ALL
                      SELECT FROM fencewatch.team_member m WHERE m.ends_at <= ended_by AND m.from_group IS NULL) THEN
        RETURN 0;
    END IF;
    PERFORM set_config('fencewatch.reason', 'Its end date has passed.', true);
    RETURN fencewatch.remove_ended(ended_by, max_rows);
END $$;

-- Each DELETE repeats the condition, so a right that is renewed meanwhile stays.
CREATE OR REPLACE FUNCTION fencewatch.remove_ended(ended_by timestamptz, max_rows int) RETURNS bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH roles AS (
        DELETE FROM fencewatch.membership m
         WHERE m.ends_at <= ended_by AND m.from_group IS NULL
           AND m.membership_id IN (SELECT e.membership_id FROM fencewatch.membership e
                                    WHERE e.ends_at <= ended_by AND e.from_group IS NULL LIMIT max_rows)
        RETURNING 1),
    teams AS (DELETE FROM fencewatch.team_member m WHERE m.ends_at <= ended_by AND m.from_group IS NULL RETURNING 1)
    SELECT (SELECT count(*) FROM roles) + (SELECT count(*) FROM teams)
$$;

GRANT EXECUTE ON FUNCTION
    fencewatch.own_administration, fencewatch.administered_tenants, fencewatch.people, fencewatch.administer
    TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.forget_rights TO fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.remove_ended OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.remove_ended TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

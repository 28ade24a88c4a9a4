-- Second factors. Only main writes them, so a code that was used through one shard is used on all. No login role can
-- read or write the table: the accounts role checks codes, and a change needs a request that the web process signed.

-- A user's second factor, if any, without the hashes of the recovery codes.
CREATE OR REPLACE FUNCTION fencewatch.second_factor_of(of_user bigint)
RETURNS TABLE (sealed_seed bytea, created_at timestamptz, codes_left int)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT f.sealed_seed, f.created_at, cardinality(f.recovery_hashes)
      FROM fencewatch.second_factor f
     WHERE f.user_id = of_user
$$;

-- Return whether a user has one of these roles, in any tenant.
CREATE OR REPLACE FUNCTION fencewatch.has_any_role(of_user bigint, roles text[]) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.membership m
                    WHERE m.user_id = of_user AND m.role = ANY (roles) AND fencewatch.in_force(m.ends_at))
$$;

-- Use up the code of a time step, and those of all earlier steps. Return false if it was used, or the seed replaced.
CREATE OR REPLACE FUNCTION fencewatch.use_time_step(of_user bigint, of_seed bytea, step timestamptz) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.second_factor f SET last_login = step
     WHERE f.user_id = of_user AND f.sealed_seed = of_seed AND coalesce(f.last_login, '-infinity') < step;
    RETURN FOUND;
END $$;

-- Use up a recovery code, and audit it. Return how many are left, or null if the user has no such code.
CREATE OR REPLACE FUNCTION fencewatch.use_recovery_code(of_user bigint, code_hash bytea) RETURNS int
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    codes_left int;
BEGIN
    UPDATE fencewatch.second_factor f SET recovery_hashes = array_remove(f.recovery_hashes, code_hash)
     WHERE f.user_id = of_user AND code_hash = ANY (f.recovery_hashes)
    RETURNING cardinality(f.recovery_hashes) INTO codes_left;
    IF FOUND THEN
        PERFORM fencewatch.enter_own(of_user, 'recovery_code_use', jsonb_build_object('codes_left', codes_left));
    END IF;
    RETURN codes_left;
END $$;

-- Set up, replace or remove the signed-in user's own second factor, or renew its recovery codes. `was` is the seed that
-- the page saw. Return false if there is another by now, or the request is not signed.
CREATE OR REPLACE FUNCTION fencewatch.change_second_factor(request text, signature bytea) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
    asked CONSTANT jsonb := fencewatch.signed_request('change_second_factor', request, signature);
    person CONSTANT bigint := fencewatch.context_user();
    was CONSTANT bytea := asked ->> 'was';
    hashes CONSTANT bytea[] := ARRAY(SELECT h::bytea FROM jsonb_array_elements_text(asked -> 'hashes') h);
BEGIN
    CASE asked ->> 'verb'
    WHEN 'second_factor_on' THEN
        INSERT INTO fencewatch.second_factor AS f (user_id, sealed_seed, recovery_hashes, last_login)
        VALUES (person, (asked ->> 'seed')::bytea, hashes, (asked ->> 'step')::timestamptz)
        ON CONFLICT (user_id) DO UPDATE
           SET sealed_seed = excluded.sealed_seed, recovery_hashes = excluded.recovery_hashes,
               last_login = excluded.last_login, created_at = excluded.created_at
         WHERE f.sealed_seed = was AND f.sealed_seed <> excluded.sealed_seed;
    WHEN 'recovery_codes_renew' THEN
        UPDATE fencewatch.second_factor f SET recovery_hashes = hashes WHERE f.user_id = person AND f.sealed_seed = was;
    WHEN 'second_factor_off' THEN
        DELETE FROM fencewatch.second_factor f WHERE f.user_id = person AND f.sealed_seed = was;
    ELSE
        RETURN false;
    END CASE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM fencewatch.enter(asked ->> 'verb', 'applied', of_subject => jsonb_build_object('user_id', person));
    RETURN true;
END $$;

-- Remove a user's second factor, and end their sessions and tokens, which a lost device may hold. Return false if they
-- have none. The shell calls this directly.
CREATE OR REPLACE FUNCTION fencewatch.remove_second_factor(of_user bigint, why text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    tokens bigint;
BEGIN
    DELETE FROM fencewatch.second_factor f WHERE f.user_id = of_user;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM fencewatch.note_control(of_user, 'second_factor'), fencewatch.end_sessions(of_user);
    UPDATE fencewatch.personal_token t SET revoked_at = clock_timestamp(), ended_as = 'second factor reset'
     WHERE t.user_id = of_user AND t.revoked_at IS NULL AND t.expires_at > clock_timestamp();
    GET DIAGNOSTICS tokens = ROW_COUNT;
    PERFORM fencewatch.enter('second_factor_reset', 'applied', why => why,
                             of_subject => jsonb_build_object('user_id', of_user, 'tokens', tokens));
    RETURN true;
END $$;

-- Reset the second factor of `user` for a `reason`, as an administrator of that whole account. Return null, or the
-- refusal code. A refusal does not raise, as that would roll back its audit entry.
CREATE OR REPLACE FUNCTION fencewatch.reset_second_factor(request text, signature bytea, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET lock_timeout = '2s' AS $$
DECLARE
    asked CONSTANT jsonb := fencewatch.signed_request('reset_second_factor', request, signature);
    person CONSTANT bigint := fencewatch.context_user();
    of_user CONSTANT bigint := asked ->> 'user';
    why CONSTANT text := asked ->> 'reason';
BEGIN
    BEGIN
        PERFORM fencewatch.lock_people() WHERE asked IS NOT NULL;
        because := coalesce(CASE WHEN asked IS NULL THEN 'not_signed' END,
                            fencewatch.account_refusal(person, of_user),
                            CASE WHEN fencewatch.gives_to_self(person, of_user) THEN 'own_account' END,
                            fencewatch.reason_fault(why),
                            CASE WHEN fencewatch.suspension() IS NOT NULL THEN 'suspended' END);
        IF because IS NULL THEN
            because := CASE WHEN NOT fencewatch.remove_second_factor(of_user, why) THEN 'no_second_factor' END;
        END IF;
    EXCEPTION WHEN lock_not_available OR deadlock_detected THEN
        because := 'locked';
    END;
    IF because IS NOT NULL AND person IS NOT NULL THEN
        PERFORM fencewatch.enter(
            'second_factor_reset', CASE because WHEN 'locked' THEN 'busy' ELSE 'refused' END, because,
            of_subject => CASE WHEN fencewatch.sees_account(person, of_user)
                               THEN jsonb_build_object('user_id', of_user) END);
    END IF;
END $$;

-- After a failover of main, take the newer factors and recovery codes that another shard knows (set_back.sql). None is
-- removed, as the password alone would then sign in.
CREATE OR REPLACE FUNCTION fencewatch.restore_second_factors(known jsonb) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.second_factor AS f
    SELECT n.* FROM jsonb_populate_recordset(NULL::fencewatch.second_factor, known) n
        ON CONFLICT (user_id) DO UPDATE
       SET sealed_seed = excluded.sealed_seed, created_at = excluded.created_at,
           recovery_hashes = CASE WHEN f.recovery_hashes && excluded.recovery_hashes
                                  THEN ARRAY(SELECT unnest(f.recovery_hashes)
                                             INTERSECT SELECT unnest(excluded.recovery_hashes))
                                  ELSE excluded.recovery_hashes END
     WHERE excluded.created_at >= f.created_at
$$;

-- Fail the sign-in of a user with a second factor unless the dashboard has checked it. An earlier release knows of no
-- code, but it too records the time of each sign-in before it saves the session.
CREATE OR REPLACE FUNCTION fencewatch.require_second_factor() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM fencewatch.second_factor f WHERE f.user_id = NEW.id)
       AND current_setting('fencewatch.second_factor', true) IS DISTINCT FROM 'checked' THEN
        RAISE EXCEPTION 'This account has a second factor, which this dashboard has not checked. Upgrade it.'
            USING ERRCODE = 'FW002';
    END IF;
    RETURN NEW;
END $$;
CREATE TRIGGER require_second_factor BEFORE UPDATE OF last_login ON auth_user FOR EACH ROW
    WHEN (NEW.last_login IS DISTINCT FROM OLD.last_login) EXECUTE FUNCTION fencewatch.require_second_factor();
ALTER TABLE auth_user ENABLE ALWAYS TRIGGER require_second_factor;

ALTER TABLE second_factor ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON second_factor TO fencewatch_owner USING (true) WITH CHECK (true);
GRANT EXECUTE ON FUNCTION
    fencewatch.second_factor_of, fencewatch.has_any_role, fencewatch.use_time_step, fencewatch.use_recovery_code
    TO fencewatch_accounts;
GRANT EXECUTE ON FUNCTION fencewatch.change_second_factor, fencewatch.reset_second_factor TO fencewatch_web;

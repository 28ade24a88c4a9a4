-- A user's own account: roles, sessions and password. A session remembers its user's `sessions_ended_at` from when it
-- began, and ends when that time is later (dashboard/people/user_sessions.py).

-- Return the roles and teams of the user in the signed context. Unlike the tables, this shows the role administrator.
CREATE OR REPLACE FUNCTION fencewatch.own_rights()
RETURNS TABLE (is_team boolean, name text, tenant_digest bytea, label text, ends_at timestamptz, from_group text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT false, m.role, m.tenant_digest, t.label, m.ends_at, m.from_group
      FROM fencewatch.membership m
      LEFT JOIN fencewatch.tenant t ON t.tenant_digest = m.tenant_digest
     WHERE m.user_id = (SELECT fencewatch.context_user()) AND fencewatch.in_force(m.ends_at)
    UNION ALL
    SELECT true, m.team, NULL, NULL, m.ends_at, m.from_group
      FROM fencewatch.team_member m
     WHERE m.user_id = (SELECT fencewatch.context_user()) AND fencewatch.in_force(m.ends_at)
$$;

-- End all of a user's sessions for good. Call it on main.
CREATE OR REPLACE FUNCTION fencewatch.end_sessions(of_user bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.auth_user u
       SET sessions_ended_at = greatest(clock_timestamp(), u.sessions_ended_at + interval '1 microsecond')
     WHERE u.id = of_user
$$;

-- End an account's sessions when it is closed, so that reopening it does not revive them.
CREATE OR REPLACE FUNCTION fencewatch.closing_ends_sessions() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    NEW.sessions_ended_at := greatest(clock_timestamp(), OLD.sessions_ended_at + interval '1 microsecond');
    RETURN NEW;
END $$;
-- By its name, it fires after keep_closed.
CREATE TRIGGER sessions_end BEFORE UPDATE ON auth_user FOR EACH ROW WHEN (OLD.is_active AND NOT NEW.is_active)
    EXECUTE FUNCTION fencewatch.closing_ends_sessions();
ALTER TABLE auth_user ENABLE ALWAYS TRIGGER sessions_end;

-- Replace the password hash that the user has just proved, and audit it. Return false if it has changed meanwhile.
CREATE OR REPLACE FUNCTION fencewatch.change_password(of_user bigint, old_hash text, new_hash text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.auth_user u SET password = new_hash
     WHERE u.id = of_user AND u.password = old_hash AND u.is_active AND u.host_table IS NULL;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM fencewatch.enter_own(of_user, 'password_change');
    RETURN true;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.own_rights TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.end_sessions TO fencewatch_accounts, fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.change_password TO fencewatch_accounts;

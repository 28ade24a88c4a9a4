-- Handling of a shard that has newer metadata than main, because a failover or restore has rolled main back.

-- Return true between the detection of a restore and `fencewatch restored`. Meanwhile main is not authoritative: it
-- keeps the backup's version, and accepts newer metadata like any other shard.
CREATE OR REPLACE FUNCTION fencewatch.awaits_epoch() RETURNS boolean
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT coalesce(fencewatch.suspension() <> 'awaits_confirmation', false) $$;

-- Advance main's sequences past all ids that another shard knows, because audit logs refer to users by id.
CREATE OR REPLACE FUNCTION fencewatch.skip_lost_numbers(content jsonb) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT setval(n.numbers, n.highest)
      FROM (SELECT pg_get_serial_sequence(a.attrelid::regclass::text, a.attname)::regclass,
                   (SELECT max((r ->> a.attname::text)::bigint) FROM jsonb_array_elements(content -> t.name) r)
              FROM fencewatch.decided_tables() t
              JOIN pg_attribute a ON a.attrelid = format('fencewatch.%I', t.name)::regclass AND a.attidentity <> ''
            OFFSET 0) n (numbers, highest)
     WHERE n.highest > coalesce(pg_sequence_last_value(n.numbers), 0)
$$;

-- After a failover main stays authoritative, but first repeats the revocations that the other shards know of. A sync
-- bundle never grants a permission on main.
CREATE OR REPLACE FUNCTION fencewatch.note_lost_decisions(content jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.personal_token t SET revoked_at = n.revoked_at, ended_as = n.ended_as
      FROM jsonb_populate_recordset(NULL::fencewatch.personal_token, content -> 'personal_token') n
     WHERE n.token_hash = t.token_hash AND n.revoked_at IS NOT NULL AND t.revoked_at IS NULL;
    PERFORM fencewatch.revoke_webhook_token(k.token_id)
       FROM jsonb_populate_recordset(NULL::fencewatch.webhook_token, content -> 'webhook_token') n
       JOIN fencewatch.webhook_token k USING (token_hash)
      WHERE n.revoked_at IS NOT NULL;
    UPDATE fencewatch.auth_user u SET closed_at = n.closed_at
      FROM jsonb_to_recordset(content -> 'auth_user') AS n (id bigint, closed_at timestamptz)
     WHERE n.id = u.id AND n.closed_at IS NOT NULL AND u.closed_at IS NULL;
    UPDATE fencewatch.auth_user u SET is_active = false
     WHERE u.is_active AND u.id NOT IN (
         SELECT n.id FROM jsonb_to_recordset(content -> 'auth_user') AS n (id bigint, is_active boolean)
          WHERE n.is_active);
    UPDATE fencewatch.auth_user u SET password = n.password
      FROM jsonb_to_recordset(content -> 'auth_user') AS n (id bigint, password text)
     WHERE n.id = u.id AND n.password <> u.password;
    UPDATE fencewatch.auth_user u SET sessions_ended_at = n.sessions_ended_at
      FROM jsonb_to_recordset(content -> 'auth_user') AS n (id bigint, sessions_ended_at timestamptz)
     WHERE n.id = u.id AND n.sessions_ended_at > coalesce(u.sessions_ended_at, '-infinity');
    PERFORM fencewatch.restore_second_factors(content -> 'second_factor');
    PERFORM fencewatch.remove_membership(x.user_id, x.tenant_id, x.role)
       FROM (SELECT user_id, tenant_id, role FROM fencewatch.membership
             EXCEPT SELECT user_id, tenant_id, role
                      FROM jsonb_populate_recordset(NULL::fencewatch.membership, content -> 'membership')) x;
    PERFORM fencewatch.put_membership(m.user_id, m.tenant_id, m.role, n.ends_at, m.from_group)
       FROM jsonb_populate_recordset(NULL::fencewatch.membership, content -> 'membership') n
       JOIN fencewatch.membership m ON (m.user_id, m.role) = (n.user_id, n.role)
                                   AND m.tenant_id IS NOT DISTINCT FROM n.tenant_id
      WHERE n.ends_at < coalesce(m.ends_at, 'infinity');
    PERFORM fencewatch.put_team_member(m.user_id, m.team, n.ends_at, m.from_group)
       FROM jsonb_populate_recordset(NULL::fencewatch.team_member, content -> 'team_member') n
       JOIN fencewatch.team_member m USING (user_id, team)
      WHERE n.ends_at < coalesce(m.ends_at, 'infinity');
    PERFORM fencewatch.repeat_lost_unlinks(content -> 'group_mapping', content -> 'oidc_identity');
    PERFORM fencewatch.take_right(x.role, x.verb)
       FROM (SELECT role, verb FROM fencewatch.verb_right
             EXCEPT SELECT role, verb
                      FROM jsonb_populate_recordset(NULL::fencewatch.verb_right, content -> 'verb_right')) x;
    PERFORM fencewatch.remove_from_team(x.user_id, x.team)
       FROM (SELECT user_id, team FROM fencewatch.team_member
             EXCEPT SELECT user_id, team
                      FROM jsonb_populate_recordset(NULL::fencewatch.team_member, content -> 'team_member')) x;
    PERFORM fencewatch.withdraw_worker(x.role, x.tenant_id)
       FROM (SELECT role, tenant_id FROM fencewatch.worker_scope
             EXCEPT SELECT role, tenant_id
                      FROM jsonb_populate_recordset(NULL::fencewatch.worker_scope, content -> 'worker_scope')) x;
    PERFORM fencewatch.restore_ties(content -> 'account_tie');
    INSERT INTO fencewatch.teams_decide (only_row) SELECT true WHERE content -> 'teams_decide' <> '[]'
    ON CONFLICT DO NOTHING;
    PERFORM fencewatch.raise_version();
    PERFORM fencewatch.enter('decisions_lost', 'applied', of_subject => jsonb_build_object('of', content ->> 'from'));
END $$;

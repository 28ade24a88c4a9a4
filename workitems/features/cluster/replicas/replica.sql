-- Support for serving the dashboard from a read replica, and for checking forms rendered from one
-- (docs/scale/replicas.md).

-- Return an identifier that a database shares with its replicas and with no other database.
CREATE OR REPLACE FUNCTION fencewatch.origin() RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT concat_ws('/', s.system_identifier, current_database(), d.name)
      FROM pg_control_system() s, fencewatch.this_database d
$$;

-- Hash everything that determines what a user may see. If a replica's hash differs from its primary's, it lacks a
-- permission change. The hash includes the secret keys, so that the permissions cannot be found by brute force.
CREATE OR REPLACE FUNCTION fencewatch.rights_hash(person bigint) RETURNS bytea
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN sha256(convert_to(concat_ws('|', person,
        ARRAY(SELECT m.role || ' ' || coalesce(encode(m.tenant_digest, 'hex'), '')
                     || coalesce(' ' || extract(epoch FROM m.ends_at), '')
                FROM fencewatch.membership m WHERE m.user_id = person ORDER BY 1),
        ARRAY(SELECT m.team || coalesce(' ' || extract(epoch FROM m.ends_at), '')
                FROM fencewatch.team_member m WHERE m.user_id = person ORDER BY 1),
        ARRAY(SELECT r.role || ' ' || r.verb FROM fencewatch.verb_right r ORDER BY 1),
        ARRAY(SELECT encode(k.inner_pad, 'hex') FROM fencewatch.context_key k WHERE k.retired_at IS NULL ORDER BY 1),
        -- Until a replica has the end of a move, it may have old copies of the items.
        (SELECT (count(t.lives_in), sum(t.moves)) FROM fencewatch.tenant t WHERE t.moves > 0),
        (SELECT i.fingerprint FROM fencewatch.installed i)), 'UTF8'));
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.origin, fencewatch.rights_hash TO fencewatch_web;

-- Producers of the HTTP intake. Each has a token for one tenant and one job type, and a key that signs its requests;
-- both are shown only once. Only these functions write producers, and each change is audited
-- (operations/administration.sql).

-- Create a producer that is valid for `days`, and return its id. Null: the tenant or the job type does not exist.
CREATE OR REPLACE FUNCTION fencewatch.add_producer(
    of_tenant text, of_type text, of_label text, hash_of_token bytea, key bytea, days int)
RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    made bigint;
BEGIN
    IF coalesce(days NOT BETWEEN 1 AND 366, true) THEN
        RAISE EXCEPTION 'a producer''s token lasts 1 to 366 days' USING ERRCODE = 'FW002';
    END IF;
    INSERT INTO fencewatch.producer_token (tenant_id, job_type, label, token_hash, signing_key, expires_at)
    SELECT of_tenant, j.name, of_label, hash_of_token, key, clock_timestamp() + make_interval(days => days)
      FROM fencewatch.job_type j WHERE j.name = of_type AND j.name <> 'legacy'
    RETURNING token_id INTO made;
    RETURN made;
EXCEPTION WHEN foreign_key_violation OR not_null_violation THEN
    RETURN NULL;
END $$;

-- Revoke a producer's token. False: it was already revoked. Null: there is no such producer.
CREATE OR REPLACE FUNCTION fencewatch.revoke_producer(of_id bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.producer_token p
       SET revoked_at = clock_timestamp()
     WHERE p.token_id = of_id AND p.revoked_at IS NULL;
    IF FOUND THEN
        RETURN true;
    END IF;
    RETURN CASE WHEN EXISTS (SELECT FROM fencewatch.producer_token p WHERE p.token_id = of_id) THEN false END;
END $$;

-- Return all producers, without their tokens and keys.
CREATE OR REPLACE FUNCTION fencewatch.producers()
RETURNS TABLE (token_id bigint, tenant_digest bytea, job_type text, label text, created_at timestamptz,
               expires_at timestamptz, status text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT p.token_id, p.tenant_digest, p.job_type, p.label, p.created_at, p.expires_at,
           CASE WHEN p.revoked_at IS NOT NULL THEN 'revoked'
                WHEN p.expires_at <= clock_timestamp() THEN 'expired'
                ELSE 'good' END
      FROM fencewatch.producer_token p
     ORDER BY p.token_id
$$;

-- Return the producer with this token hash, and its signing key. Zero rows: the token is unknown, revoked or expired.
CREATE OR REPLACE FUNCTION fencewatch.producer_of(hash_of_token bytea)
RETURNS TABLE (token_id bigint, tenant_id text, job_type text, signing_key bytea)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT p.token_id, p.tenant_id, p.job_type, p.signing_key
      FROM fencewatch.producer_token p
     WHERE p.token_hash = hash_of_token
       AND p.revoked_at IS NULL
       AND p.expires_at > (SELECT clock_timestamp())
$$;

CREATE TRIGGER enter_administration AFTER INSERT OR UPDATE OR DELETE ON producer_token FOR EACH ROW
    EXECUTE FUNCTION fencewatch.enter_administration();
CREATE TRIGGER identify_member BEFORE INSERT OR UPDATE ON producer_token FOR EACH ROW
    EXECUTE FUNCTION fencewatch.identify_member();
CREATE TRIGGER never_removed BEFORE DELETE ON producer_token FOR EACH ROW
    WHEN (current_user <> 'fencewatch_owner' OR coalesce(current_setting('fencewatch.moves', true), '') = '')
    EXECUTE FUNCTION fencewatch.refuse_removal('fencewatch_keeping');
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON producer_token FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE producer_token
    ENABLE ALWAYS TRIGGER enter_administration,
    ENABLE ALWAYS TRIGGER identify_member,
    ENABLE ALWAYS TRIGGER never_removed,
    ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE producer_token ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_read ON producer_token FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY actions_all ON producer_token TO fencewatch_actions USING (true) WITH CHECK (true);
REVOKE INSERT, UPDATE, DELETE, TRUNCATE ON producer_token FROM fencewatch_owner;
GRANT SELECT, INSERT, UPDATE ON producer_token TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.producer_of(bytea) TO fencewatch_intake;

GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.add_producer(text, text, text, bytea, bytea, int) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.revoke_producer(bigint) OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.add_producer(text, text, text, bytea, bytea, int), fencewatch.revoke_producer(bigint)
    TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

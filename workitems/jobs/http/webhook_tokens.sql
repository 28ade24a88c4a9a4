-- Webhook tokens. Each lets a program settle the items of some job types and tenants over HTTP, and do nothing else.
-- They are written on main and synced like roles, so a tenant's move leaves them alone. They name tenants by digest,
-- which matches nothing once the tenant is erased.

-- Create a token that is valid for `days`, and return its id. Null: one of the job types does not exist.
CREATE OR REPLACE FUNCTION fencewatch.add_webhook_token(
    of_tenants bytea[], of_types text[], of_label text, hash_of_token bytea, days int)
RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    made bigint;
BEGIN
    IF coalesce(days NOT BETWEEN 1 AND 366, true) THEN
        RAISE EXCEPTION 'a webhook token lasts 1 to 366 days' USING ERRCODE = 'FW002';
    END IF;
    INSERT INTO fencewatch.webhook_token (token_hash, label, job_types, tenants, expires_at)
    SELECT hash_of_token, of_label, of_types, of_tenants, clock_timestamp() + days * interval '24 hours'
     WHERE of_types <@ ARRAY(SELECT j.name FROM fencewatch.job_type j WHERE j.name <> 'legacy')
    RETURNING token_id INTO made;
    RETURN made;
END $$;

-- Revoke a token. False: it was already revoked. Null: there is no such token.
CREATE OR REPLACE FUNCTION fencewatch.revoke_webhook_token(of_id bigint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.webhook_token k SET revoked_at = clock_timestamp()
     WHERE k.token_id = of_id AND k.revoked_at IS NULL;
    IF FOUND THEN
        RETURN true;
    END IF;
    RETURN CASE WHEN EXISTS (SELECT FROM fencewatch.webhook_token k WHERE k.token_id = of_id) THEN false END;
END $$;

-- Audit every change, even a superuser's: one entry for each tenant, so that its auditors see it. A sync replaces a
-- changed row, so a revocation can arrive as an insert.
CREATE OR REPLACE FUNCTION fencewatch.enter_webhook_token() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.enter(
        CASE WHEN NEW.revoked_at IS NULL THEN 'webhook_token_add' ELSE 'webhook_token_revoke' END, 'applied',
        of_tenant => t.digest, why => fencewatch.reason_given(),
        of_subject => jsonb_build_object('of', NEW.label,
                                         'is', to_jsonb(NEW) - '{token_hash,label,tenants,created_at}'::text[]))
       FROM unnest(NEW.tenants) t (digest);
    RETURN NULL;
END $$;

-- Return the id of the token with this secret, or null if it is unknown, revoked or expired. The caller presents the
-- secret itself, so a copy of the table is of no use.
CREATE OR REPLACE FUNCTION fencewatch.webhook_token_of(secret text) RETURNS bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT k.token_id FROM fencewatch.webhook_token k
     WHERE k.token_hash = sha256(convert_to(secret, 'UTF8'))
       AND k.revoked_at IS NULL
       AND k.expires_at > (SELECT clock_timestamp())
$$;

-- Settle an item with a webhook token. `of_tenant` may be null if the token has one tenant. The results are those of
-- fencewatch.settle_as, and these refusals:
--
--   no_such_token   the token is not valid;
--   rights_expired  this shard may not have heard of a revocation (features/cluster/sharding/permission_expiry.sql);
--   not_permitted   the token is not for this tenant and job type, whether or not they exist.
CREATE OR REPLACE FUNCTION fencewatch.settle_by_token(
    secret text, of_tenant text, of_type text, of_key text, of_reference text, next_state text, code text,
    OUT outcome text, OUT because text, OUT state text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    token fencewatch.webhook_token := (SELECT k FROM fencewatch.webhook_token k
                                        WHERE k.token_id = (SELECT fencewatch.webhook_token_of(secret)));
    t fencewatch.tenant;
BEGIN
    outcome := 'refused';
    because := CASE WHEN token.token_id IS NULL THEN 'no_such_token'
                    WHEN fencewatch.rights_expired() THEN 'rights_expired' END;
    IF because IS NOT NULL THEN
        RETURN;
    END IF;
    PERFORM set_config('fencewatch.context', '', true);   -- no person is the actor
    SELECT * INTO t FROM fencewatch.tenant n
     WHERE n.tenant_digest = ANY (token.tenants)
       AND n.erased_since IS NULL
       AND coalesce(n.tenant_id = of_tenant, cardinality(token.tenants) = 1);
    IF FOUND AND fencewatch.names_of(of_type) && token.job_types THEN
        SELECT * INTO outcome, because, state
          FROM fencewatch.settle_as(token.token_id, t.tenant_id, of_type, of_key, of_reference, next_state, code, NULL);
        RETURN;
    END IF;
    because := 'not_permitted';
    PERFORM fencewatch.enter('webhook', outcome, because, t.tenant_digest,
                             of_subject => jsonb_build_object('token', token.token_id));
END $$;

CREATE TRIGGER enter_webhook_token AFTER INSERT OR UPDATE ON webhook_token FOR EACH ROW
    EXECUTE FUNCTION fencewatch.enter_webhook_token();
ALTER TABLE webhook_token ENABLE ALWAYS TRIGGER enter_webhook_token;
ALTER TABLE webhook_token ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_read ON webhook_token FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY actions_all ON webhook_token TO fencewatch_actions USING (true) WITH CHECK (true);
REVOKE INSERT, UPDATE, DELETE, TRUNCATE ON webhook_token FROM fencewatch_owner;
GRANT SELECT, INSERT, UPDATE (revoked_at), DELETE ON webhook_token TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.webhook_token_of, fencewatch.settle_by_token TO fencewatch_web;

GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.add_webhook_token OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.revoke_webhook_token OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.add_webhook_token, fencewatch.revoke_webhook_token TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

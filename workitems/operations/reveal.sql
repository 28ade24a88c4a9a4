-- A reveal shows one hidden field of one item to one user, only after its audit entry has committed. The first
-- transaction authorises and audits. In a later one, the same user can read the value with the same token for a minute.

CREATE OR REPLACE FUNCTION fencewatch.reveal(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press.because := fencewatch.reveal_refusal(press.subject, press.item);
    press.outcome := CASE WHEN press.because IS NULL THEN 'applied' ELSE 'refused' END;
END $$;

-- The code that bars this user from revealing a field, or null. The fields are the item's identifiers, payload,
-- idempotency key (type C), provider reference and error texts. Errors may quote the payload, so they need the same
-- permission.
CREATE OR REPLACE FUNCTION fencewatch.reveal_refusal(of_field text, of_item bytea) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN coalesce(of_field NOT IN ('operation_id', 'tenant_id', 'payload_ref', 'identity_key', 'payload',
                                               'error', 'provider_reference'), true)
                     OR of_field = 'identity_key'
                        AND NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = w.job_type AND t.target = 'C')
                THEN 'no_such_field'
                WHEN of_field IN ('payload', 'error')
                THEN fencewatch.not_theirs('reveal_payload', w.tenant_digest, w.job_type) END
      FROM fencewatch.items() w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
$$;

-- The item and field of a committed reveal that was granted to this user within the last minute.
CREATE OR REPLACE FUNCTION fencewatch.open_reveal(of_token uuid) RETURNS TABLE (op_digest bytea, field text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT w.op_digest, k.subject
      FROM fencewatch.action_token k
     CROSS JOIN LATERAL fencewatch.key_of(k.op_digest) i
      JOIN fencewatch.items() w USING (tenant_id, operation_id)
     WHERE k.token = of_token
       AND k.verb = 'reveal'
       AND k.outcome = 'applied'
       AND k.user_id = fencewatch.context_user()
       AND k.at > (SELECT clock_timestamp()) - interval '1 minute'
       AND pg_visible_in_snapshot(k.xid, pg_current_snapshot())
       AND k.xid IS DISTINCT FROM pg_current_xact_id_if_assigned()
       AND fencewatch.not_theirs('reveal', w.tenant_digest, w.job_type) IS NULL
       AND fencewatch.reveal_refusal(k.subject, w.op_digest) IS NULL
       AND fencewatch.context_sees(w.tenant_digest)
$$;

-- The revealed value. Null if there is none, its minute is over, or its audit entry has not committed.
CREATE OR REPLACE FUNCTION fencewatch.revealed(of_token uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE k.field
               WHEN 'operation_id' THEN w.operation_id
               WHEN 'tenant_id' THEN w.tenant_id
               WHEN 'payload_ref' THEN w.payload_ref
               WHEN 'identity_key' THEN fencewatch.identity_key(w.tenant_id, w.operation_id)
               WHEN 'provider_reference'
               THEN (SELECT string_agg(p.reference, E'\n' ORDER BY p.at DESC)
                       FROM fencewatch.provider_reference p
                      WHERE p.item_id = w.item_id)
               WHEN 'error'
               THEN (SELECT string_agg(to_char(e.at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS "UTC"')
                                       || E'\n' || e.text, E'\n\n' ORDER BY e.error_id DESC)
                       FROM fencewatch.handler_error e
                      WHERE e.item_id = w.item_id) END
      FROM fencewatch.open_reveal(of_token) k
     CROSS JOIN LATERAL fencewatch.key_of(k.op_digest) i
      JOIN fencewatch.items() w USING (tenant_id, operation_id)
$$;

-- The revealed payload: its bytes if the database stores them, otherwise null and its reference.
CREATE OR REPLACE FUNCTION fencewatch.revealed_payload(of_token uuid)
RETURNS TABLE (tenant_id text, payload_ref text, body bytea)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT w.tenant_id, w.payload_ref, p.body
      FROM fencewatch.open_reveal(of_token) k
     CROSS JOIN LATERAL fencewatch.key_of(k.op_digest) i
      JOIN fencewatch.items() w USING (tenant_id, operation_id)
      LEFT JOIN fencewatch.payload p ON p.tenant_id = w.tenant_id AND p.payload_ref = w.payload_ref
     WHERE k.field = 'payload'
$$;

CREATE POLICY owner_read ON action_token FOR SELECT TO fencewatch_owner USING (true);
GRANT EXECUTE ON FUNCTION fencewatch.revealed, fencewatch.revealed_payload TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.reveal_refusal TO fencewatch_actions;

-- Reveal: show one raw identifier of one item to one person, after its audit entry is committed. This takes two
-- transactions: the first one decides and writes the entry; in the second one the value can be read, for a minute, by
-- that person and with that form.

CREATE OR REPLACE FUNCTION fencewatch.reveal(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press.because := fencewatch.reveal_refusal(press.subject, press.item);
    press.outcome := CASE WHEN press.because IS NULL THEN 'applied' ELSE 'refused' END;
END $$;

-- Why a field of an item is not shown to this person; null: it is. Fields are its identifiers, its payload, the key by
-- which the provider of a type C item knows it, what a provider calls its effect, and the text of its errors. An error
-- may quote the payload, so it takes the same right.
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

-- The item and the field of a reveal that was allowed to this person within the last minute and whose entry is
-- committed.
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

-- The revealed value; null: there is none, its minute is over, or its entry is not committed yet.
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

-- The same for a payload: its bytes if the database stores them, else null and where they are.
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

-- A reveal shows hidden fields of one item to one user, only after its audit entry has committed. The first transaction
-- authorises and audits. In a later one, the same user can read the values with the same token for a minute.

-- The subject is one field. With the input `together`, it is several with commas, and each must be allowed.
CREATE OR REPLACE FUNCTION fencewatch.reveal(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    fields text[] := ARRAY[press.subject];
BEGIN
    IF press.given ? 'together' AND press.subject ~ '^[a-z_,]{1,200}$' THEN   -- the token keeps 200 characters
        fields := string_to_array(press.subject, ',');
        press.details := jsonb_build_object('fields', fields);
    END IF;
    press.because := (SELECT min(fencewatch.reveal_refusal(f, press.item)) FROM unnest(fields) f);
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

-- True if this user may reveal the payloads of a job type in a tenant. A payload's hash has no key, and confirms a
-- guess of the payload, so nobody else is shown it.
CREATE OR REPLACE FUNCTION fencewatch.may_reveal_payloads(of_tenant bytea, of_type text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.not_theirs('reveal', of_tenant, of_type) IS NULL
           AND fencewatch.not_theirs('reveal_payload', of_tenant, of_type) IS NULL
$$;

-- Where an item's error and payload are: `here`, in the attached table's `row`, or where a job types `file` says. Any
-- other word is the reason why there is nothing to show.
CREATE OR REPLACE FUNCTION fencewatch.places_of_texts(of_item bytea, OUT error text, OUT payload text)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN EXISTS (SELECT FROM fencewatch.handler_error e WHERE e.item_id = w.item_id) THEN 'here'
                WHEN NOT fencewatch.is_foreign(w.job_type) THEN 'none'
                WHEN NOT a.names -> 'columns' ? 'error' AND 'outcome_code' = ANY (a.absent) THEN 'undeclared'
                WHEN a.only_row THEN coalesce(outside.bar, 'row')
                WHEN w.outcome_code IS NULL THEN 'none'
                ELSE 'here' END,
           CASE WHEN t.reads_payloads THEN coalesce(outside.bar, 'file')
                WHEN a.names -> 'columns' ? 'payload' THEN coalesce(outside.bar, 'row')
                WHEN fencewatch.is_foreign(w.job_type)
                     AND NOT EXISTS (SELECT FROM fencewatch.payload p
                                      WHERE p.tenant_id = w.tenant_id AND p.payload_ref = w.payload_ref)
                THEN 'undeclared'
                ELSE 'here' END
      FROM fencewatch.items() w
      LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
      LEFT JOIN fencewatch.attachment a ON true
     CROSS JOIN LATERAL (
         SELECT CASE WHEN a.is_temporary THEN 'only_watched'
                     WHEN EXISTS (SELECT FROM fencewatch.erasure_item i
                                   WHERE i.item_id = w.item_id AND i.result = 'cleared')
                     THEN 'erased' END) outside (bar)
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
$$;

-- The identifiers that an item has, its error and its payload, each with the reason why this user gets none, or null.
CREATE OR REPLACE FUNCTION fencewatch.hidden_fields(of_item bytea) RETURNS TABLE (field text, because text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT f.field,
           CASE WHEN f.place IN ('here', 'row', 'file') THEN fencewatch.reveal_refusal(f.field, of_item)
                ELSE f.place END
      FROM fencewatch.items() w
      LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
     CROSS JOIN fencewatch.places_of_texts(of_item) places
     CROSS JOIN LATERAL (
         VALUES (1, 'operation_id', 'here', true),
                (2, 'tenant_id', 'here',
                 NOT EXISTS (SELECT FROM fencewatch.attachment a WHERE 'tenant_id' = ANY (a.absent))),
                (3, 'payload_ref', 'here', w.payload_ref <> ''),
                (4, 'identity_key', 'here', t.target = 'C' AND NOT fencewatch.is_foreign(w.job_type)),
                (5, 'provider_reference', 'here',
                 EXISTS (SELECT FROM fencewatch.provider_reference p WHERE p.item_id = w.item_id)),
                (6, 'error', places.error, true),
                (7, 'payload', places.payload, true)) f (rank, field, place, applies)
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
       AND f.applies
       AND fencewatch.context_sees(w.tenant_digest)
     ORDER BY f.rank
$$;

-- The item and each field of a committed reveal that was granted to this user within the last minute.
CREATE OR REPLACE FUNCTION fencewatch.open_reveal(of_token uuid) RETURNS TABLE (op_digest bytea, field text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT w.op_digest, f.field
      FROM fencewatch.action_token k
     CROSS JOIN string_to_table(k.subject, ',') f (field)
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
       AND fencewatch.reveal_refusal(f.field, w.op_digest) IS NULL
       AND fencewatch.context_sees(w.tenant_digest)
$$;

-- Each revealed field, with its place and with its text if that is here. Zero rows: its minute is over, or its audit
-- entry has not committed. A foreign worker's error is what it wrote as the outcome code.
CREATE OR REPLACE FUNCTION fencewatch.revealed_fields(of_token uuid) RETURNS TABLE (field text, place text, value text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT k.field,
           CASE k.field WHEN 'error' THEN places.error WHEN 'payload' THEN places.payload ELSE 'here' END,
           CASE k.field
               WHEN 'operation_id' THEN w.operation_id
               WHEN 'tenant_id' THEN w.tenant_id
               WHEN 'payload_ref'   -- a payload may be stored under its hash, or under the start of that
               THEN CASE WHEN length(w.payload_hash) < 4 OR fencewatch.may_reveal_payloads(w.tenant_digest, w.job_type)
                         THEN w.payload_ref
                         ELSE regexp_replace(w.payload_ref, left(encode(w.payload_hash, 'hex'), 8) || '[0-9a-f]*',
                                             '(hash withheld)', 'gi') END
               WHEN 'identity_key' THEN fencewatch.identity_key(w.tenant_id, w.operation_id)
               WHEN 'provider_reference'
               THEN (SELECT string_agg(p.reference, E'\n' ORDER BY p.at DESC)
                       FROM fencewatch.provider_reference p
                      WHERE p.item_id = w.item_id)
               WHEN 'error'
               THEN coalesce((SELECT string_agg(to_char(e.at AT TIME ZONE 'UTC', 'YYYY-MM-DD HH24:MI:SS "UTC"')
                                                || E'\n' || e.text, E'\n\n' ORDER BY e.error_id DESC)
                                FROM fencewatch.handler_error e
                               WHERE e.item_id = w.item_id),
                             CASE places.error WHEN 'here' THEN w.outcome_code END) END
      FROM fencewatch.open_reveal(of_token) k
     CROSS JOIN LATERAL fencewatch.key_of(k.op_digest) i
      JOIN fencewatch.items() w USING (tenant_id, operation_id)
     CROSS JOIN LATERAL fencewatch.places_of_texts(k.op_digest) places
$$;

-- The value of a reveal of one field, or null.
CREATE OR REPLACE FUNCTION fencewatch.revealed(of_token uuid) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT r.value FROM fencewatch.revealed_fields(of_token) r $$;

-- What finds a revealed error or payload outside this database, and tells whether it is still the item's.
CREATE OR REPLACE FUNCTION fencewatch.revealed_item(of_token uuid)
RETURNS TABLE (op_digest bytea, item_id bigint, fence bigint, tenant_id text, operation_id text, payload_ref text,
               payload_hash bytea, payload_digest text, job_type text, fingerprint text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT w.op_digest, w.item_id, w.fence, w.tenant_id, coalesce(m.operation_id, w.operation_id), w.payload_ref,
           w.payload_hash, m.facts ->> 'payload', w.job_type, t.fingerprint
      FROM fencewatch.open_reveal(of_token) k
     CROSS JOIN LATERAL fencewatch.key_of(k.op_digest) i
      JOIN fencewatch.items() w USING (tenant_id, operation_id)
      LEFT JOIN fencewatch.mirrored_row m ON m.item_id = w.item_id
      LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
     WHERE k.field IN ('error', 'payload')
     LIMIT 1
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
GRANT EXECUTE ON FUNCTION
    fencewatch.hidden_fields, fencewatch.revealed_fields, fencewatch.revealed, fencewatch.revealed_item,
    fencewatch.revealed_payload, fencewatch.may_reveal_payloads
    TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.reveal_refusal TO fencewatch_actions;

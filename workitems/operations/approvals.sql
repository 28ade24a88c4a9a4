-- The producer teams' actions on a payload: approve, replace and reject. Approval needs a fresh check (checks.sql)
-- under the item's current fence. Payloads are never edited; a replacement is a new operation. A decision on several
-- items is one action request per item, with a shared batch id.

-- The refusal code for a payload action in the item's current state, ignoring two-person approval; null if allowed.
CREATE OR REPLACE FUNCTION fencewatch.input_refusal(of_verb text, w fencewatch.work_item) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t fencewatch.job_type;
    look fencewatch.payload_check;
BEGIN
    SELECT * INTO t FROM fencewatch.job_type j WHERE j.name = w.job_type;
    IF of_verb = 'replace' AND w.state IN ('quarantined', 'failed_terminal') AND t.declared_at IS NOT NULL THEN
        RETURN 'foreign_payloads';   -- its workers would not find the new one
    ELSIF of_verb = 'replace' AND w.state = 'failed_terminal' THEN
        RETURN CASE WHEN EXISTS (SELECT FROM fencewatch.replacement r WHERE r.replaced_digest = w.op_digest)
                    THEN 'replaced_already'
                    WHEN t.name IS NULL THEN 'unregistered' END;
    ELSIF w.state <> 'quarantined' AND (of_verb = 'replace' OR w.start_when_approved IS NULL)
          AND NOT (of_verb IN ('check', 'approve') AND fencewatch.is_rejected(w)) THEN
        RETURN CASE WHEN w.state IN ('succeeded', 'failed_terminal') THEN 'ended' ELSE 'not_quarantined' END;
    ELSIF of_verb = 'reject' THEN
        RETURN NULL;
    ELSIF t.name IS NULL THEN
        RETURN 'unregistered';
    ELSIF of_verb = 'replace' THEN
        RETURN NULL;
    ELSIF fencewatch.has_unread_payloads(t) THEN   -- an approval rests on people instead of a check
        RETURN CASE WHEN of_verb = 'check' THEN 'payload_unread'
                    WHEN fencewatch.is_at_ceiling(t, w.attempts) THEN 'ceiling_reached' END;
    ELSIF of_verb = 'check' THEN
        RETURN (SELECT 'check_runs'
                  FROM fencewatch.payload_check c
                 WHERE c.tenant_id = w.tenant_id
                   AND c.operation_id = w.operation_id
                   AND c.ended_at IS NULL
                   AND c.expires_at > clock_timestamp()
                   AND c.fence = w.fence);
    END IF;
    SELECT * INTO look
      FROM fencewatch.payload_check c
     WHERE c.item_id = w.item_id AND c.fence = w.fence AND c.ended_as = 'checked'
     ORDER BY c.check_id DESC
     LIMIT 1;
    RETURN CASE WHEN look.check_id IS NULL
                     OR look.checked_at + fencewatch.answer_valid(t) <= clock_timestamp()
                     OR look.job_type <> w.job_type
                     OR look.checked_at < t.declared_at
                THEN 'no_fresh_check'
                WHEN look.reason IS NOT NULL OR look.hash_found IS DISTINCT FROM w.payload_hash THEN 'not_understood'
                WHEN w.attempts - w.unspent_attempts - fencewatch.unspent(w.state, w.fence, w.stamping_fence)
                     >= t.attempts_ceiling
                THEN 'ceiling_reached' END;
END $$;

-- True if an earlier claim of a quarantined item may have acted: it began, or a non-stamping worker held it, and the
-- quarantining claim had no did_not_happen verdict. For type C, a delayed call can arrive even after that verdict, and
-- a replacement's new idempotency key would not stop it.
CREATE OR REPLACE FUNCTION fencewatch.input_may_have_acted(w fencewatch.work_item, type fencewatch.job_type)
RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN   -- PL/pgSQL keeps the plan over all parts of the history
    RETURN w.state = 'quarantined'
       AND (w.effect_fence IS NOT NULL OR NOT fencewatch.may_repeat(w, type))
       AND ((w.effect_fence IS NOT NULL OR w.foreign_claimed)
            AND (type.target IS NULL
                 OR type.target = 'C'
                 OR w.stamping_fence IS DISTINCT FROM w.fence
                 OR w.cleared_for_attempt IS DISTINCT FROM w.attempts
                    AND NOT EXISTS (SELECT FROM fencewatch.work_event e
                                     WHERE e.item_id = w.item_id
                                       AND e.fence = w.fence
                                       AND e.verb = 'reconcile'
                                       AND e.outcome_code = 'did_not_happen'))
            OR fencewatch.may_be_lost(CASE w.fence WHEN 0 THEN w.enqueue_timeline
                                                   ELSE (w.fence >> 32) - w.timeline_shift END,
                                      fencewatch.timeline()));
END $$;

-- Queue a quarantined item, or one that awaits first-run approval, with its payload unchanged. A claim that only found
-- the fault does not count as an attempt. If an earlier claim may have acted, the next one still reconciles first.
-- For an item that a rejection has left unknown, this takes the place of the redrive.
CREATE OR REPLACE FUNCTION fencewatch.approve(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    press := fencewatch.check_last(press);
    IF press.outcome IS NULL THEN
        press := fencewatch.ask_last(press);
    END IF;
    IF press.outcome IS NOT NULL THEN
        RETURN;
    END IF;
    PERFORM fencewatch.add_to_subject(fencewatch.about_rule(press.item) - 'safe_to_repeat');
    IF fencewatch.name_command(press.item) THEN
        press := fencewatch.approve_for_command(press);
        RETURN;
    END IF;
    UPDATE fencewatch.work_item w
       SET state = 'queued',
           fence = w.fence + 1,
           outcome_code = NULL,
           fault = '',
           start_when_approved = NULL,
           max_attempts = greatest(w.max_attempts + fencewatch.unspent(w.state, w.fence, w.stamping_fence),
                                   w.attempts + 1),
           unspent_attempts = w.unspent_attempts + fencewatch.unspent(w.state, w.fence, w.stamping_fence),
           cleared_for_attempt = CASE w.state WHEN 'unknown' THEN fencewatch.cleared_by_answer(press.item)
                                              ELSE w.cleared_for_attempt END,
           available_at = greatest(w.start_when_approved, clock_timestamp())
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND (w.state IN ('quarantined', 'unknown') OR w.start_when_approved IS NOT NULL)
       AND fencewatch.refusal('approve', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
END $$;

-- End an item that is quarantined or awaits first-run approval. If an earlier claim may have acted, it becomes unknown.
CREATE OR REPLACE FUNCTION fencewatch.reject(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.work_item w
       SET state = fencewatch.ended_to(press.item),
           fence = w.fence + 1,
           outcome_code = 'rejected',
           fault = '',
           start_when_approved = NULL
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND (w.state = 'quarantined' OR w.start_when_approved IS NOT NULL)
       AND fencewatch.refusal('reject', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
END $$;

-- The refusal code for invalid replacement input, or null.
CREATE OR REPLACE FUNCTION fencewatch.replacement_fault(new_operation text, new_body bytea, why text) RETURNS text
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN coalesce(octet_length(new_body) NOT BETWEEN 1 AND 1048576, true) THEN 'payload_unfit'
                WHEN new_operation <> ''
                     AND (char_length(new_operation) > 1000
                          OR octet_length(new_operation) > 2500
                          OR new_operation !~ '\S')
                THEN 'operation_unfit'
                WHEN char_length(new_operation) >= 4 AND strpos(lower(why), lower(new_operation)) > 0
                THEN 'reason_names_the_item' END
$$;

-- True if the tenant has or had a different operation id that looks like this one: in another Unicode normal form, with
-- other hyphens or spaces, in quotes, with an invisible character at one end, or under another name of a renamed job.
-- Removed operations leave only a digest, so each spelling is looked up. SECURITY DEFINER, to read the digest keys.
CREATE OR REPLACE FUNCTION fencewatch.look_alike_exists(of_item bytea, operation text) RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    marks text[];
    bare text;
    digests bytea[];
BEGIN
    IF coalesce(operation, '') = '' OR getdatabaseencoding() <> 'UTF8' THEN   -- normalize() needs UTF8
        RETURN false;
    END IF;
    marks := ARRAY(SELECT chr(c) FROM unnest(ARRAY[0x09, 0x0A, 0x0D, 0x20, 0xA0, 0xAD, 0x200B, 0x200C, 0x200D, 0x200E,
                                                   0x200F, 0x202A, 0x202C, 0x2060, 0xFEFF]) c) || E'\r\n'::text;
    bare := btrim(operation, array_to_string(marks, ''));   -- an earlier release may have written the request
    digests := ARRAY(
        SELECT fencewatch.item_digest(k.inner_pad, k.outer_pad, k.tenant_id, s.spelling)
          FROM (SELECT unnest(ARRAY[bare, normalize(bare, NFC), normalize(bare, NFD), normalize(bare, NFKC),
                                    replace(bare, ' ', chr(0xA0)), '"' || bare || '"',
                                    chr(0x202A) || bare || chr(0x202C)])
                 UNION
                SELECT n || substr(bare, char_length(split_part(bare, '/', 1)) + 1)
                  FROM unnest(fencewatch.names_of(split_part(bare, '/', 1))) n
                 WHERE strpos(bare, '/') > 0
                 UNION
                SELECT replace(bare, '-', chr(c)) FROM unnest(ARRAY[0x2010, 0x2011, 0x2012, 0x2013, 0x2014, 0x2212]) c
                 UNION
                SELECT unnest(ARRAY[m || bare, bare || m, chr(0xFEFF) || bare || m]) FROM unnest(marks) m) s (spelling)
          JOIN fencewatch.tenant_key k ON k.tenant_id = (SELECT o.tenant_id FROM fencewatch.key_of(of_item) o)
         WHERE s.spelling <> operation);
    RETURN EXISTS (SELECT FROM fencewatch.item_key k WHERE k.op_digest = ANY (digests))
        OR EXISTS (SELECT FROM fencewatch.tombstone t WHERE t.op_digest = ANY (digests));
END $$;

-- End the item as superseded (or unknown, if an earlier claim may have acted) and enqueue a new operation with the new
-- payload, in one transaction. The new id is the user's, or generated. If it or a look-alike exists, nothing changes.
-- After two-person approval, the payload comes from the stored request instead of the form.
CREATE OR REPLACE FUNCTION fencewatch.replace(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    operation text := press.given ->> 'operation';
    agreed jsonb := CASE WHEN press.body IS NULL
                         THEN (SELECT a.input FROM fencewatch.agreed('replace', press.item) a) END;
    new_ref text := coalesce(agreed ->> 'ref', 'replacement/' || gen_random_uuid());
    new_hash bytea := coalesce(decode(agreed ->> 'hash', 'hex'), sha256(press.body));
    made bytea;
BEGIN
    IF agreed IS NULL THEN
        press.because := fencewatch.replacement_fault(operation, press.body, press.why);
    END IF;
    UPDATE fencewatch.work_item w
       SET state = fencewatch.ended_to(press.item), fence = w.fence + 1, outcome_code = 'superseded', fault = ''
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
       AND w.state IN ('quarantined', 'failed_terminal')
       AND w.state = press.seen_state
       AND w.fence = press.seen_fence
       AND press.because IS NULL
       AND fencewatch.refusal('replace', press.item) IS NULL
    RETURNING 'applied', w.state, w.fence INTO press.outcome, press.state_now, press.fence_now;
    IF press.outcome IS NULL THEN
        RETURN;
    END IF;
    IF agreed IS NULL THEN
        PERFORM fencewatch.keep_payload(press.item, new_ref, press.body);
    END IF;
    INSERT INTO fencewatch.work_item AS n (tenant_id, operation_id, payload_hash, payload_ref, job_type, max_attempts,
                                           traceparent, claim_priority)
    SELECT w.tenant_id, coalesce(nullif(operation, ''), new_ref), new_hash, new_ref, w.job_type, t.max_attempts,
           w.traceparent, w.claim_priority
      FROM fencewatch.work_item w
      JOIN fencewatch.job_type t ON t.name = w.job_type
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(press.item))
    ON CONFLICT (tenant_id, operation_id) DO NOTHING
    RETURNING n.op_digest INTO made;
    IF made IS NULL THEN   -- in use, or it was before retention removed it
        RAISE EXCEPTION 'key_exists' USING ERRCODE = 'FW004';
    ELSIF fencewatch.look_alike_exists(press.item, operation) THEN
        RAISE EXCEPTION 'look_alike_exists' USING ERRCODE = 'FW004';
    END IF;
    INSERT INTO fencewatch.replacement (replaced_digest, new_digest, tenant_digest, by_person)
    VALUES (press.item, made, press.tenant, press.person);
END $$;

-- Store a user-supplied payload. SECURITY DEFINER, because the dashboard's role has no access to payloads.
CREATE OR REPLACE FUNCTION fencewatch.keep_payload(of_item bytea, new_ref text, new_body bytea) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.payload (tenant_id, payload_ref, body)
    SELECT w.tenant_id, new_ref, new_body
      FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
$$;

-- Privileges and row-level security.

ALTER TABLE replacement ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE team_member ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON replacement TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY actions_link ON replacement FOR INSERT TO fencewatch_actions
    WITH CHECK ((SELECT fencewatch.context_sees_all())
                OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY web_by_context ON replacement FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY actions_enqueue ON work_item FOR INSERT TO fencewatch_actions
    WITH CHECK (state = 'queued' AND payload_ref LIKE 'replacement/%'
                AND ((SELECT fencewatch.context_sees_all())
                     OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[])));
CREATE POLICY owner_read ON team_member FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY actions_all ON team_member TO fencewatch_actions USING (true) WITH CHECK (true);
CREATE POLICY web_own ON team_member FOR SELECT TO fencewatch_web
    USING (user_id = (SELECT fencewatch.context_user()) AND (ends_at IS NULL OR ends_at > (SELECT clock_timestamp())));
-- The dashboard validates a new payload before submitting it. Lists need no schemas, so the model omits the column.
GRANT SELECT (schemas) ON job_type TO fencewatch_web;
GRANT SELECT (cleared_for_attempt) ON work_item TO fencewatch_actions;
GRANT INSERT ON replacement TO fencewatch_actions;
GRANT SELECT, INSERT, DELETE ON team_member TO fencewatch_actions;
GRANT INSERT (tenant_id, operation_id, payload_hash, payload_ref, job_type, max_attempts, traceparent, claim_priority)
    ON work_item TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.replacement_fault, fencewatch.look_alike_exists, fencewatch.keep_payload
    TO fencewatch_actions;

-- The export of ids: a reveal of many items at once. As in operations/reveal.sql, the first transaction authorises and
-- audits. In a later one, the same user can read the values with the same token for a minute. The audit entries list
-- the items, and are the only record of what may be read.

-- The live or archived items with these digests, in the tenants of the signed context.
CREATE OR REPLACE FUNCTION fencewatch.items_to_export(of_items bytea[])
RETURNS TABLE (op_digest bytea, tenant_digest bytea)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT k.op_digest, k.tenant_digest
      FROM fencewatch.item_key k
     WHERE k.op_digest = ANY (of_items)
       AND ((SELECT fencewatch.context_sees_all())
            OR k.tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]))
$$;

-- The code that bars this user from exporting these items, or null. `total` counts the items of all shards, and is
-- null if one of them did not answer.
CREATE OR REPLACE FUNCTION fencewatch.export_ids_refusal(of_items bytea[], total int) RETURNS text
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT CASE WHEN NOT fencewatch.may_somewhere('reveal') THEN 'not_permitted'
                WHEN greatest(total, cardinality(of_items)) > 10000 THEN 'too_many_items'
                WHEN total IS NULL THEN 'not_all_seen'
                WHEN NOT EXISTS (SELECT FROM fencewatch.items_to_export(of_items)) THEN 'no_items'
                WHEN EXISTS (SELECT i.tenant_digest FROM fencewatch.items_to_export(of_items) i
                             EXCEPT
                             SELECT unnest(fencewatch.tenants_open_to('reveal')))
                THEN 'not_permitted' END
$$;

-- Authorise and audit an export. Each tenant gets one entry that lists its items, so that its auditors see it; the
-- token ties the entries together. A repeat with the same token gets the first answer, even if the list has changed
-- since. The rate limit is ten exports a minute.
CREATE OR REPLACE FUNCTION fencewatch.export_ids(
    of_items bytea[], total int, chosen text, why text, of_token uuid, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    press fencewatch.press;
BEGIN
    press.verb := 'export_ids';
    press.person := fencewatch.context_user();
    press.subject := left(chosen, 200);
    press.why := why;
    press.token := of_token;
    IF press.person IS NULL OR of_token IS NULL THEN
        press.because := CASE WHEN press.person IS NULL THEN 'not_permitted' ELSE 'token_missing' END;
    ELSE
        -- Without this lock, two exports at once would both count before either has its entry.
        PERFORM pg_advisory_xact_lock(hashtextextended('fencewatch.export_ids', press.person));
        press := fencewatch.take_token(press);
    END IF;
    IF press.is_repeated THEN
        SELECT press.outcome, press.because INTO outcome, because;
        RETURN;
    END IF;
    because := coalesce(fencewatch.export_ids_refusal(of_items, total), press.because,
                        fencewatch.export_sign_in_fault(of_items), fencewatch.reason_fault(why, of_items),
                        CASE WHEN fencewatch.entered_in_a_minute(press.person, 'export_ids', 'applied') >= 10
                             THEN 'too_many_exports' END);
    outcome := CASE WHEN because IS NULL THEN 'applied' ELSE 'refused' END;
    -- A refusal keeps no reason, which may not have been checked for ids.
    PERFORM fencewatch.enter(
                'export_ids', outcome, because, t.tenant_digest, of_batch => of_token,
                why => CASE outcome WHEN 'applied' THEN why END,
                of_subject => jsonb_strip_nulls(jsonb_build_object(
                    'of', press.subject, 'rows', t.rows, 'items', CASE outcome WHEN 'applied' THEN t.items END)))
       FROM (SELECT) one
       LEFT JOIN (SELECT i.tenant_digest, count(*) AS rows,
                         jsonb_agg(encode(i.op_digest, 'hex') ORDER BY i.op_digest) AS items
                    FROM fencewatch.items_to_export(of_items[:10001]) i
                   GROUP BY i.tenant_digest) t ON true;
    DELETE FROM fencewatch.action_token k   -- the form may be sent again
     WHERE k.token = press.token AND export_ids.because = 'sign_in_not_recent';
    UPDATE fencewatch.action_token k
       SET outcome = export_ids.outcome, because = export_ids.because
     WHERE k.token = press.token;
END $$;

-- The items of a committed export that was granted to this user within the last minute, and that the user may still
-- reveal. `granted` counts the items that the audit log lists, so that the caller notices if one is missing.
--
-- The key is the one that our workers send to a type C target. It is null, with a code in `key_note`, where none of
-- them can have sent it.
CREATE OR REPLACE FUNCTION fencewatch.exported_ids(of_token uuid)
RETURNS TABLE (granted bigint, op_digest bytea, tenant_digest bytea, tenant_label text, job_type text, state text,
               outcome_code text, attempts int, fence bigint, enqueued_at timestamptz, first_effect_at timestamptz,
               effect_at timestamptz, updated_at timestamptz, operation_id text, idempotency_key text, key_note text,
               provider_references text[])
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    WITH listed AS MATERIALIZED (
        SELECT decode(d.digits, 'hex') AS op_digest, count(*) OVER () AS granted
          FROM fencewatch.action_token k
          JOIN fencewatch.audit_entry e ON e.batch = k.token AND e.xid = k.xid AND e.verb = k.verb
         CROSS JOIN LATERAL jsonb_array_elements_text(e.subject -> 'items') d (digits)
         WHERE k.token = of_token
           AND k.verb = 'export_ids'
           AND k.outcome = 'applied'
           AND k.user_id = (SELECT fencewatch.context_user())
           AND k.at > (SELECT clock_timestamp()) - interval '1 minute'
           AND pg_visible_in_snapshot(k.xid, pg_current_snapshot())
           AND k.xid IS DISTINCT FROM pg_current_xact_id_if_assigned())
    SELECT l.granted, w.op_digest, w.tenant_digest, o.label, w.job_type, w.state, w.outcome_code, w.attempts, w.fence,
           w.enqueued_at, w.first_effect_at, w.effect_at, w.updated_at, w.operation_id,
           CASE WHEN coalesce(n.note IN ('no_call', 'also_foreign'), true)
                THEN coalesce(w.idempotency_key::text, fencewatch.hex_key(w.tenant_id, w.operation_id)) END,
           n.note,
           ARRAY(SELECT p.reference FROM fencewatch.provider_reference p WHERE p.item_id = w.item_id ORDER BY p.at DESC)
      FROM listed l
      JOIN fencewatch.item_key i USING (op_digest)
     CROSS JOIN LATERAL (
         SELECT w.tenant_id, w.operation_id, w.op_digest, w.tenant_digest, w.item_id, w.job_type, w.state,
                w.outcome_code, w.attempts, w.fence, w.enqueued_at, w.first_effect_at, w.effect_at, w.updated_at,
                w.idempotency_key, w.foreign_claimed, w.stamping_fence, w.enqueue_timeline
           FROM fencewatch.work_item w
          WHERE w.tenant_id = i.tenant_id AND w.operation_id = i.operation_id
         UNION ALL
         SELECT a.tenant_id, a.operation_id, a.op_digest, a.tenant_digest, a.item_id, a.job_type, a.state,
                a.outcome_code, a.attempts, a.fence, a.enqueued_at, a.first_effect_at, a.effect_at, a.updated_at,
                a.idempotency_key, a.foreign_claimed, a.stamping_fence, a.enqueue_timeline
           FROM fencewatch.archived_item a
          WHERE a.tenant_id = i.tenant_id AND a.operation_id = i.operation_id
          LIMIT 1) w
      JOIN fencewatch.tenant o ON o.tenant_id = i.tenant_id
      LEFT JOIN fencewatch.job_type t ON t.name = w.job_type
     CROSS JOIN LATERAL (
         SELECT CASE WHEN w.job_type = 'legacy' OR t.declared_at IS NOT NULL
                          OR w.foreign_claimed AND w.stamping_fence IS NULL THEN 'foreign'
                     WHEN t.target IS DISTINCT FROM 'C' THEN 'no_key'
                     WHEN w.foreign_claimed THEN 'also_foreign'
                     -- a failover may have lost the claim that sent it
                     WHEN w.attempts = 0 AND w.enqueue_timeline = (SELECT fencewatch.timeline()) THEN 'not_claimed'
                     WHEN w.effect_at IS NULL THEN 'no_call' END) n (note)
     WHERE i.tenant_digest = ANY ((SELECT fencewatch.tenants_open_to('reveal'))::bytea[])
$$;

-- The audit entries of the exports that held an item, if the user may read them. SECURITY DEFINER, because PostgreSQL
-- does not search this index under the dashboard's row-level security.
CREATE OR REPLACE FUNCTION fencewatch.exports_of(of_item bytea) RETURNS bigint[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    SELECT ARRAY(SELECT e.entry_id
                   FROM fencewatch.audit_entry e
                  WHERE e.verb = 'export_ids'
                    AND e.subject -> 'items' ? encode(of_item, 'hex')
                    AND fencewatch.person_may('read_audit', e.tenant_digest))
$$;

-- The same for an export of ids, which reveals many items at once.
CREATE OR REPLACE FUNCTION fencewatch.export_sign_in_fault(of_items bytea[]) RETURNS text
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.sign_in_fault(min(t.recent_sign_in_seconds))
      FROM fencewatch.items_to_export(of_items) i
     CROSS JOIN LATERAL fencewatch.item_now(i.op_digest) w
      JOIN fencewatch.job_type t ON t.name = w.job_type
     WHERE EXISTS (SELECT FROM fencewatch.job_type j WHERE j.recent_sign_in_seconds IS NOT NULL)
$$;

GRANT EXECUTE ON FUNCTION fencewatch.items_to_export, fencewatch.export_ids_refusal TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.export_ids_refusal, fencewatch.export_ids, fencewatch.exported_ids, fencewatch.exports_of
    TO fencewatch_web;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.export_ids OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;

GRANT EXECUTE ON FUNCTION fencewatch.export_sign_in_fault TO fencewatch_actions;

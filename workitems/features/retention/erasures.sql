-- Users' requests for erasures, which the keeper executes (erasing.sql). These functions return
-- applied, changed or refused with a reason code, and raise no error, which would roll back the refusal's audit entry.

-- Create the preview of an erasure, which deletes nothing yet. add_to_erasure adds its operations.
CREATE OR REPLACE FUNCTION fencewatch.preview_erasure(
    of_tenant bytea, is_whole boolean, OUT outcome text, OUT because text, OUT erasure uuid)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    because := CASE WHEN NOT fencewatch.context_sees(of_tenant) OR NOT fencewatch.person_may('erase', of_tenant)
                    THEN 'not_permitted'
                    WHEN fencewatch.lives_elsewhere(of_tenant) THEN 'lives_elsewhere'
                    WHEN (SELECT t.erased_since FROM fencewatch.tenant t WHERE t.tenant_digest = of_tenant) IS NOT NULL
                    THEN 'erased_already' END;
    outcome := CASE WHEN because IS NULL THEN 'applied' ELSE 'refused' END;
    IF because IS NULL THEN
        INSERT INTO fencewatch.erasure (tenant_digest, whole_tenant, made_by)
        VALUES (of_tenant, is_whole, fencewatch.context_user())
        RETURNING erasure_id INTO erasure;
        UPDATE fencewatch.erasure e SET found = fencewatch.count_for_erasure(e) WHERE e.erasure_id = erasure;
    END IF;
    PERFORM fencewatch.enter('preview_erasure', outcome, because,
                             of_tenant => CASE WHEN fencewatch.context_sees(of_tenant) THEN of_tenant END,
                             of_subject => jsonb_build_object('erasure', erasure, 'whole_tenant', is_whole));
END $$;

-- Add operations to an erasure that has not started, and count what it would delete. The ids are masked as in a search,
-- each in several candidate forms; `lines` gives each form's line in the user's list. Per line, only the first form
-- that exists in the tenant is added. A line with none is recorded as unknown, unless its number is negative, which
-- marks a possible heading.
CREATE OR REPLACE FUNCTION fencewatch.add_to_erasure(of_erasure uuid, lines int[], masked bytea[], nonce bytea)
RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    mine fencewatch.erasure;
    digests bytea[];
    known int[];   -- lines
    unknown int[];
BEGIN
    SELECT * INTO mine
      FROM fencewatch.erasure e
     WHERE e.erasure_id = of_erasure AND e.made_by = fencewatch.context_user() AND e.stage = 'preview'
       FOR UPDATE;
    IF NOT FOUND OR cardinality(masked) > 4000 OR mine.whole_tenant THEN
        RAISE EXCEPTION 'nothing can be added to this erasure' USING ERRCODE = 'FW002';
    END IF;
    SELECT coalesce(array_agg(f.digest), '{}'), array_agg(f.line)
      INTO digests, known
      FROM (SELECT d.digest, lines[d.place] AS line, rank() OVER (PARTITION BY lines[d.place] ORDER BY d.place)
              FROM fencewatch.digests_of(masked, nonce, ARRAY[mine.tenant_digest], with_keys => false) d
             WHERE EXISTS (SELECT FROM fencewatch.item_key k WHERE k.op_digest = d.digest)
                OR EXISTS (SELECT FROM fencewatch.tombstone t WHERE t.op_digest = d.digest)
                OR d.digest IN (SELECT r.of_id FROM fencewatch.further_rows(mine.tenant_digest) r)) f
     WHERE f.rank = 1;
    digests := digests || ARRAY(SELECT r.op_digest FROM fencewatch.further_rows(mine.tenant_digest) r
                                 WHERE r.of_id = ANY (digests));
    unknown := ARRAY(SELECT l FROM unnest(lines) l WHERE l > 0 EXCEPT SELECT unnest(known) ORDER BY 1);
    -- An operation that replaced another one has the same data, or better ones.
    INSERT INTO fencewatch.erasure_item (erasure_id, item_id, op_digest)
    SELECT of_erasure, i.item_id, i.op_digest
      FROM fencewatch.items_with(digests || fencewatch.replacements_of(digests)) i
    ON CONFLICT DO NOTHING;
    UPDATE fencewatch.erasure e
       SET ids = e.ids + (SELECT count(DISTINCT l) FROM unnest(known || unknown) l),
           unknown_lines = e.unknown_lines || to_jsonb(unknown),
           found = fencewatch.count_for_erasure(e)
     WHERE e.erasure_id = of_erasure;
END $$;

-- Return the items with these digests, including those that retention has removed.
CREATE OR REPLACE FUNCTION fencewatch.items_with(digests bytea[]) RETURNS TABLE (item_id bigint, op_digest bytea)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT w.item_id, w.op_digest
      FROM fencewatch.item_key k
      JOIN fencewatch.work_item w USING (tenant_id, operation_id)
     WHERE k.op_digest = ANY (digests)
    UNION
    SELECT t.item_id, t.op_digest
      FROM fencewatch.tombstone t
     WHERE t.op_digest = ANY (digests)
$$;

-- Count by kind what an erasure would delete now. Counting stops above 100,000. `ruled`: the operations of which a
-- user's retention rule still keeps something.
CREATE OR REPLACE FUNCTION fencewatch.count_for_erasure(e fencewatch.erasure) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH items AS MATERIALIZED (
        SELECT w.state, w.item_id, w.op_digest, w.job_type, w.state AS last_state, w.updated_at
          FROM fencewatch.tenant t
         CROSS JOIN LATERAL (SELECT i.state, i.item_id, i.op_digest, i.job_type, i.updated_at FROM fencewatch.items() i
                              WHERE i.tenant_id = t.tenant_id
                              LIMIT 100001) w
         WHERE e.whole_tenant AND t.tenant_digest = e.tenant_digest
        UNION ALL
        SELECT w.state, x.item_id, x.op_digest, coalesce(w.job_type, b.job_type), coalesce(w.state, b.state),
               coalesce(w.updated_at, b.ended_at)
          FROM fencewatch.erasure_item x
          LEFT JOIN fencewatch.tombstone b ON b.op_digest = x.op_digest AND b.has_history
          LEFT JOIN fencewatch.item_key k ON k.op_digest = x.op_digest
          LEFT JOIN fencewatch.items() w ON w.tenant_id = k.tenant_id AND w.operation_id = k.operation_id
         WHERE x.erasure_id = e.erasure_id),
    ruled AS MATERIALIZED (   -- an open item may end in either state, and its period has not begun
        SELECT c.job_type, c.last_state, c.last_state NOT IN ('succeeded', 'failed_terminal', 'gone') AS is_open,
               fencewatch.days_before(clock_timestamp(), max(fencewatch.chosen_days(k, c.job_type, s))) AS since
          FROM (SELECT DISTINCT i.job_type, i.last_state FROM items i) c,
               unnest('{work,payload,history}'::text[]) k, unnest('{succeeded,failed_terminal}'::text[]) s
         WHERE c.last_state = s OR c.last_state NOT IN ('succeeded', 'failed_terminal')
         GROUP BY c.job_type, c.last_state),
    reasons (since) AS MATERIALIZED (
        SELECT fencewatch.days_before(clock_timestamp(), fencewatch.chosen_days('reason', '', '')))
    SELECT jsonb_strip_nulls(jsonb_build_object(
               'operations', count(*),
               'queued', nullif(count(*) FILTER (WHERE i.state = 'queued'), 0),
               'claimed', nullif(count(*) FILTER (WHERE i.state = 'claimed'), 0),
               'unknown', nullif(count(*) FILTER (WHERE i.state = 'unknown'), 0),
               'quarantined', nullif(count(*) FILTER (WHERE i.state = 'quarantined'), 0),
               'removed', nullif(count(*) FILTER (WHERE i.state IS NULL), 0),
               'ruled', nullif(count(*) FILTER (
                   WHERE CASE WHEN r.is_open THEN 'infinity' ELSE i.updated_at END >= r.since
                      OR n.since IS NOT NULL
                         AND EXISTS (SELECT FROM fencewatch.audit_entry a JOIN fencewatch.audit_text USING (entry_id)
                                      WHERE a.op_digest = i.op_digest AND a.at >= n.since)), 0),
               'held', (SELECT nullif(count(DISTINCT l.item_id), 0)
                          FROM fencewatch.legal_hold h
                          JOIN items l ON h.item_id IS NULL OR h.item_id = l.item_id
                         WHERE h.tenant_digest = e.tenant_digest AND h.lifted_at IS NULL)))
      FROM items i LEFT JOIN ruled r USING (job_type, last_state), reasons n
$$;

-- Start an erasure that the current user has previewed. The erasure of a whole tenant waits for a second approver. One
-- that overrides a user's retention rule waits for a second approver or the grace period, whichever comes first.
CREATE OR REPLACE FUNCTION fencewatch.start_erasure(of_erasure uuid, why text, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    e fencewatch.erasure;
BEGIN
    SELECT * INTO e FROM fencewatch.erasure x WHERE x.erasure_id = of_erasure FOR UPDATE;
    because := CASE WHEN e.erasure_id IS NULL OR e.made_by <> fencewatch.context_user() THEN 'no_such_erasure'
                    ELSE fencewatch.erasure_refusal(e, why) END;
    IF because IS NULL AND e.stage IN ('asked', 'running', 'ended') THEN   -- a second press of the same button
        outcome := 'applied';
        RETURN;
    ELSIF because IS NULL AND e.stage <> 'preview' THEN
        because := 'changed_meanwhile';
    ELSIF because IS NULL THEN
        e.found := CASE WHEN e.whole_tenant THEN e.found ELSE fencewatch.count_for_erasure(e) END;   -- rules may be new
        UPDATE fencewatch.erasure x
           SET stage = CASE WHEN e.whole_tenant OR e.found ? 'ruled' THEN 'asked' ELSE 'running' END,
               found = e.found,
               started_at = clock_timestamp(),
               why = start_erasure.why,
               due_at = CASE WHEN NOT (e.whole_tenant OR e.found ? 'ruled') THEN clock_timestamp() END
         WHERE x.erasure_id = of_erasure;
        PERFORM fencewatch.keep_mirrored(array_agg(i.item_id)) FROM fencewatch.erasure_item i
          WHERE i.erasure_id = of_erasure;
    END IF;
    outcome := fencewatch.enter_erasure('erase', e, because, why);
END $$;

-- Start the erasures of operations that have waited for the grace period. One whose requester may no longer erase stays
-- among the requests, for somebody to cancel and repeat.
CREATE OR REPLACE FUNCTION fencewatch.start_waiting_erasures() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    cutoff timestamptz := clock_timestamp() - fencewatch.grace_period();
BEGIN
    UPDATE fencewatch.erasure e SET still_there = '{"lapsed": 1}'
     WHERE e.stage = 'asked' AND NOT e.whole_tenant AND e.started_at < cutoff AND e.still_there = '{}'
       AND (NOT fencewatch.is_entitled(e.made_by, 'erase', e.tenant_digest)
            OR fencewatch.erasure_is_revoked(e)
            OR fencewatch.may_have_changed_hands(e.made_by, e.made_at));
    UPDATE fencewatch.erasure e SET stage = 'running', due_at = clock_timestamp()
     WHERE e.stage = 'asked' AND NOT e.whole_tenant AND e.started_at < cutoff AND e.still_there = '{}';
END $$;

-- Approve another user's erasure. If it is of a whole tenant, that accepts no new work from then on.
CREATE OR REPLACE FUNCTION fencewatch.agree_to_erasure(of_erasure uuid, why text, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    e fencewatch.erasure;
BEGIN
    SELECT * INTO e FROM fencewatch.erasure x WHERE x.erasure_id = of_erasure FOR UPDATE;
    -- A legal hold that somebody places at this moment comes before this, or stops the erasure afterwards.
    PERFORM FROM fencewatch.tenant t WHERE t.tenant_digest = e.tenant_digest FOR UPDATE;
    because := CASE WHEN e.erasure_id IS NULL OR NOT fencewatch.context_sees(e.tenant_digest) THEN 'no_such_erasure'
                    WHEN fencewatch.same_person(e.made_by, fencewatch.context_user())
                    THEN fencewatch.second_person_fault(e.made_by, fencewatch.context_user(), 'same_person')
                    WHEN e.still_there ? 'lapsed' OR NOT fencewatch.is_entitled(e.made_by, 'erase', e.tenant_digest)
                         OR fencewatch.erasure_is_revoked(e)
                         OR fencewatch.may_have_changed_hands(e.made_by, e.made_at) THEN 'requester_may_no_longer'
                    ELSE fencewatch.erasure_refusal(e, why) END;
    IF because IS NULL AND e.agreed_by = fencewatch.context_user() AND e.stage <> 'cancelled' THEN   -- a second press
        outcome := 'applied';
        RETURN;
    ELSIF because IS NULL AND e.stage <> 'asked' THEN
        because := 'changed_meanwhile';
    ELSIF because IS NULL THEN
        UPDATE fencewatch.tenant t SET erased_since = clock_timestamp()
         WHERE t.tenant_digest = e.tenant_digest AND e.whole_tenant;
        UPDATE fencewatch.erasure x
           SET stage = 'running', agreed_by = fencewatch.context_user(), agreed_at = clock_timestamp(),
               agreed_xid = pg_current_xact_id(),
               due_at = clock_timestamp()
         WHERE x.erasure_id = of_erasure;
    END IF;
    outcome := fencewatch.enter_erasure('agree_erasure', e, because, why);
END $$;

-- Return the number of erasures that wait for the current user's approval.
CREATE OR REPLACE FUNCTION fencewatch.erasures_to_decide() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT count(*)
      FROM fencewatch.erasure e
     WHERE e.stage = 'asked' AND NOT e.still_there ? 'lapsed'
       AND fencewatch.context_sees(e.tenant_digest)
       AND NOT fencewatch.same_person(e.made_by, fencewatch.context_user())
       AND fencewatch.person_may('erase', e.tenant_digest)
$$;

-- True if an erasure has deleted something, here or on another shard. Before schema 23, none had deleting_since.
CREATE OR REPLACE FUNCTION fencewatch.has_begun_to_erase(e fencewatch.erasure) RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN e.deleting_since IS NOT NULL OR e.erased @? '$.* ? (@ > 0)' OR e.elsewhere <> '{}';

-- Cancel an erasure that has deleted nothing yet. A tenant that it has closed accepts work again.
CREATE OR REPLACE FUNCTION fencewatch.cancel_erasure(of_erasure uuid, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    e fencewatch.erasure;
BEGIN
    SELECT * INTO e FROM fencewatch.erasure x WHERE x.erasure_id = of_erasure FOR UPDATE;
    because := CASE WHEN e.erasure_id IS NULL OR NOT fencewatch.context_sees(e.tenant_digest) THEN 'no_such_erasure'
                    WHEN NOT fencewatch.person_may('erase', e.tenant_digest) THEN 'not_permitted'
                    WHEN e.stage IN ('ended', 'cancelled') OR fencewatch.has_begun_to_erase(e)
                    THEN 'changed_meanwhile' END;
    IF because IS NULL THEN
        UPDATE fencewatch.erasure x SET stage = 'cancelled', ended_at = clock_timestamp(), why = '', due_at = NULL,
                                        still_there = '{}'
         WHERE x.erasure_id = of_erasure;
        PERFORM FROM fencewatch.tenant t WHERE t.tenant_digest = e.tenant_digest AND e.whole_tenant FOR NO KEY UPDATE;
        UPDATE fencewatch.tenant t SET erased_since = NULL
         WHERE t.tenant_digest = e.tenant_digest AND e.whole_tenant AND e.stage = 'running'
           AND NOT EXISTS (SELECT FROM fencewatch.erasure o
                            WHERE o.tenant_digest = t.tenant_digest AND o.whole_tenant AND o.stage = 'running');
        DELETE FROM fencewatch.erasure_item i WHERE i.erasure_id = of_erasure;
    END IF;
    outcome := fencewatch.enter_erasure('cancel_erasure', e, because, NULL);
END $$;

-- Return the reason why the current user may not proceed with an erasure, or null if they may.
CREATE OR REPLACE FUNCTION fencewatch.erasure_refusal(e fencewatch.erasure, why text) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN NOT fencewatch.person_may('erase', e.tenant_digest) THEN 'not_permitted'
                WHEN r.fault IS NOT NULL THEN r.fault
                WHEN fencewatch.lives_elsewhere(e.tenant_digest) THEN 'lives_elsewhere'
                WHEN e.whole_tenant AND EXISTS (SELECT FROM fencewatch.legal_hold h
                                                 WHERE h.tenant_digest = e.tenant_digest AND h.lifted_at IS NULL)
                THEN 'on_legal_hold' END
      FROM fencewatch.reason_fault(why) r (fault)
$$;

-- Write the audit entry of a decision about an erasure, and return its outcome.
CREATE OR REPLACE FUNCTION fencewatch.enter_erasure(of_verb text, e fencewatch.erasure, because text, why text)
RETURNS text
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    outcome text := CASE because WHEN 'changed_meanwhile' THEN 'changed' ELSE 'refused' END;
    is_seen boolean := because IS DISTINCT FROM 'no_such_erasure';
    subject jsonb := jsonb_build_object('erasure', e.erasure_id, 'whole_tenant', e.whole_tenant, 'found', e.found);
BEGIN
    -- The decision after which data will be deleted says when. A review shows it as an exception (is_of_kind).
    IF because IS NULL AND (of_verb = 'agree_erasure' OR of_verb = 'erase' AND NOT e.whole_tenant) THEN
        subject := subject || jsonb_build_object(
            'effective_at', clock_timestamp() + CASE WHEN e.whole_tenant THEN interval '1 hour'
                                                     WHEN of_verb = 'erase' AND e.found ? 'ruled'
                                                     THEN fencewatch.grace_period() ELSE '0' END);
    END IF;
    outcome := CASE WHEN because IS NULL THEN 'applied' ELSE outcome END;
    PERFORM fencewatch.enter(of_verb, outcome, because, of_tenant => CASE WHEN is_seen THEN e.tenant_digest END,
                             of_subject => CASE WHEN is_seen THEN subject END,
                             why => left(why, 2000),
                             other_person => CASE WHEN of_verb = 'agree_erasure' AND is_seen THEN e.made_by END);
    RETURN outcome;
END $$;

ALTER TABLE erasure ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE erasure_item ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE retention_count ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON erasure TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON erasure_item TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON retention_count TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_all ON retention_count TO fencewatch_keeping USING (true) WITH CHECK (true);
CREATE POLICY keeping_all ON erasure TO fencewatch_keeping USING (true) WITH CHECK (true);
CREATE POLICY keeping_all ON erasure_item TO fencewatch_keeping USING (true) WITH CHECK (true);
-- Users who see a tenant see its erasures. The requester and the approver still see an erasure's record after
-- the tenant is deleted.
CREATE POLICY web_by_context ON erasure FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[])
           OR (SELECT fencewatch.context_user()) IN (made_by, agreed_by));
CREATE POLICY web_by_context ON retention_count FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all()));
GRANT EXECUTE ON FUNCTION
    fencewatch.preview_erasure(bytea, boolean), fencewatch.add_to_erasure(uuid, int[], bytea[], bytea),
    fencewatch.start_erasure(uuid, text), fencewatch.agree_to_erasure(uuid, text), fencewatch.cancel_erasure(uuid),
    fencewatch.erasures_to_decide()
    TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.items_with(bytea[]), fencewatch.start_waiting_erasures TO fencewatch_keeping;

-- Users' requests for erasures and legal holds; the keeper executes the erasures (erasing.sql). These functions return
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
                OR EXISTS (SELECT FROM fencewatch.tombstone t WHERE t.op_digest = d.digest)) f
     WHERE f.rank = 1;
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

-- Count by kind what an erasure would delete now. Counting stops above 100,000.
CREATE OR REPLACE FUNCTION fencewatch.count_for_erasure(e fencewatch.erasure) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH items AS MATERIALIZED (
        SELECT w.state, w.item_id
          FROM fencewatch.tenant t
         CROSS JOIN LATERAL (SELECT i.state, i.item_id FROM fencewatch.items() i
                              WHERE i.tenant_id = t.tenant_id
                              LIMIT 100001) w
         WHERE e.whole_tenant AND t.tenant_digest = e.tenant_digest
        UNION ALL
        SELECT w.state, x.item_id
          FROM fencewatch.erasure_item x
          LEFT JOIN fencewatch.item_key k ON k.op_digest = x.op_digest
          LEFT JOIN fencewatch.items() w ON w.tenant_id = k.tenant_id AND w.operation_id = k.operation_id
         WHERE x.erasure_id = e.erasure_id)
    SELECT jsonb_strip_nulls(jsonb_build_object(
               'operations', count(*),
               'queued', nullif(count(*) FILTER (WHERE i.state = 'queued'), 0),
               'claimed', nullif(count(*) FILTER (WHERE i.state = 'claimed'), 0),
               'unknown', nullif(count(*) FILTER (WHERE i.state = 'unknown'), 0),
               'quarantined', nullif(count(*) FILTER (WHERE i.state = 'quarantined'), 0),
               'removed', nullif(count(*) FILTER (WHERE i.state IS NULL), 0),
               'held', (SELECT nullif(count(DISTINCT l.item_id), 0)
                          FROM fencewatch.legal_hold h
                          JOIN items l ON h.item_id IS NULL OR h.item_id = l.item_id
                         WHERE h.tenant_digest = e.tenant_digest AND h.lifted_at IS NULL)))
      FROM items i
$$;

-- Start an erasure that the current user has previewed. The erasure of a whole tenant waits for a second approver.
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
        UPDATE fencewatch.erasure x
           SET stage = CASE WHEN e.whole_tenant THEN 'asked' ELSE 'running' END,
               started_at = clock_timestamp(),
               why = start_erasure.why,
               due_at = CASE WHEN NOT e.whole_tenant THEN clock_timestamp() END
         WHERE x.erasure_id = of_erasure;
    END IF;
    outcome := fencewatch.enter_erasure('erase', e, because, why);
END $$;

-- Approve another user's erasure of a tenant. From then on the tenant accepts no new work.
CREATE OR REPLACE FUNCTION fencewatch.agree_to_erasure(of_erasure uuid, why text, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    e fencewatch.erasure;
BEGIN
    SELECT * INTO e FROM fencewatch.erasure x WHERE x.erasure_id = of_erasure FOR UPDATE;
    -- A legal hold that somebody places at this moment comes before this, or is refused.
    PERFORM FROM fencewatch.tenant t WHERE t.tenant_digest = e.tenant_digest FOR UPDATE;
    because := CASE WHEN e.erasure_id IS NULL OR NOT fencewatch.context_sees(e.tenant_digest) THEN 'no_such_erasure'
                    WHEN fencewatch.same_person(e.made_by, fencewatch.context_user())
                    THEN fencewatch.second_person_fault(e.made_by, fencewatch.context_user(), 'same_person')
                    WHEN NOT fencewatch.is_entitled(e.made_by, 'erase', e.tenant_digest)
                         OR fencewatch.may_have_changed_hands(e.made_by, e.made_at) THEN 'requester_may_no_longer'
                    ELSE fencewatch.erasure_refusal(e, why) END;
    IF because IS NULL AND e.agreed_by = fencewatch.context_user() THEN   -- a second press of the same button
        outcome := 'applied';
        RETURN;
    ELSIF because IS NULL AND e.stage <> 'asked' THEN
        because := 'changed_meanwhile';
    ELSIF because IS NULL THEN
        UPDATE fencewatch.tenant t SET erased_since = clock_timestamp() WHERE t.tenant_digest = e.tenant_digest;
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
     WHERE e.stage = 'asked'
       AND fencewatch.context_sees(e.tenant_digest)
       AND NOT fencewatch.same_person(e.made_by, fencewatch.context_user())
       AND fencewatch.person_may('erase', e.tenant_digest)
$$;

-- Cancel an erasure that has not begun.
CREATE OR REPLACE FUNCTION fencewatch.cancel_erasure(of_erasure uuid, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    e fencewatch.erasure;
BEGIN
    SELECT * INTO e FROM fencewatch.erasure x WHERE x.erasure_id = of_erasure FOR UPDATE;
    because := CASE WHEN e.erasure_id IS NULL OR NOT fencewatch.context_sees(e.tenant_digest) THEN 'no_such_erasure'
                    WHEN NOT fencewatch.person_may('erase', e.tenant_digest) THEN 'not_permitted'
                    WHEN e.stage NOT IN ('preview', 'asked') THEN 'changed_meanwhile' END;
    IF because IS NULL THEN
        UPDATE fencewatch.erasure x SET stage = 'cancelled', ended_at = clock_timestamp(), why = ''
         WHERE x.erasure_id = of_erasure;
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
BEGIN
    outcome := CASE WHEN because IS NULL THEN 'applied' ELSE outcome END;
    PERFORM fencewatch.enter(of_verb, outcome, because, of_tenant => CASE WHEN is_seen THEN e.tenant_digest END,
                             of_subject => CASE WHEN is_seen THEN jsonb_build_object(
                                 'erasure', e.erasure_id, 'whole_tenant', e.whole_tenant, 'found', e.found) END,
                             why => left(why, 2000),
                             other_person => CASE WHEN of_verb = 'agree_erasure' AND is_seen THEN e.made_by END);
    RETURN outcome;
END $$;

-- Place a legal hold on a tenant or on one of its operations, which protects it from erasure and retention.
CREATE OR REPLACE FUNCTION fencewatch.place_legal_hold(
    of_tenant bytea, of_item bytea, why text, OUT outcome text, OUT because text, OUT hold bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    fault text := fencewatch.reason_fault(why, ARRAY[of_item]);
    held bigint;
BEGIN
    -- Both the keeper's erasures and its retention hold one of these locks during a step.
    PERFORM FROM fencewatch.tenant t WHERE t.tenant_digest = of_tenant FOR SHARE;
    PERFORM FROM fencewatch.retention_round FOR SHARE;
    SELECT w.item_id INTO held
      FROM fencewatch.items() w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item)) AND w.tenant_digest = of_tenant;
    because := CASE WHEN NOT fencewatch.context_sees(of_tenant) OR NOT fencewatch.person_may('legal_hold', of_tenant)
                    THEN 'not_permitted'
                    WHEN fencewatch.lives_elsewhere(of_tenant) THEN 'lives_elsewhere'
                    WHEN of_item IS NOT NULL AND held IS NULL THEN 'no_such_item'
                    WHEN EXISTS (SELECT FROM fencewatch.erasure_item i
                                  WHERE i.item_id = held AND i.result = 'cleared')
                    THEN 'erased_already'
                    WHEN fault IS NOT NULL THEN fault
                    WHEN EXISTS (SELECT FROM fencewatch.tenant t
                                  WHERE t.tenant_digest = of_tenant AND t.erased_since IS NOT NULL)
                    THEN 'erased_already'
                    WHEN EXISTS (SELECT FROM fencewatch.legal_hold h
                                  WHERE h.tenant_digest = of_tenant
                                    AND h.lifted_at IS NULL
                                    AND h.item_id IS NOT DISTINCT FROM held)
                    THEN 'held_already' END;
    outcome := CASE WHEN because IS NULL THEN 'applied' ELSE 'refused' END;
    IF because IS NULL THEN
        INSERT INTO fencewatch.legal_hold (tenant_digest, item_id, op_digest, placed_by, why)
        VALUES (of_tenant, held, of_item, fencewatch.context_user(), place_legal_hold.why)
        RETURNING hold_id INTO hold;
    END IF;
    PERFORM fencewatch.enter('legal_hold', outcome, because,
                             of_tenant => CASE WHEN fencewatch.context_sees(of_tenant) THEN of_tenant END,
                             of_item => CASE WHEN held IS NOT NULL THEN of_item END,
                             of_subject => jsonb_build_object('hold', hold), why => left(why, 2000));
END $$;

-- Lift a legal hold, so that the retention rules apply again.
CREATE OR REPLACE FUNCTION fencewatch.lift_legal_hold(of_hold bigint, why text, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    h fencewatch.legal_hold;
    fault text;
BEGIN
    SELECT * INTO h FROM fencewatch.legal_hold x WHERE x.hold_id = of_hold FOR UPDATE;
    fault := fencewatch.reason_fault(why, ARRAY[h.op_digest]);
    because := CASE WHEN h.hold_id IS NULL OR NOT fencewatch.context_sees(h.tenant_digest) THEN 'no_such_hold'
                    WHEN NOT fencewatch.person_may('legal_hold', h.tenant_digest) THEN 'not_permitted'
                    WHEN fault IS NOT NULL THEN fault
                    WHEN fencewatch.lives_elsewhere(h.tenant_digest) THEN 'lives_elsewhere'
                    WHEN h.lifted_at IS NOT NULL THEN 'changed_meanwhile' END;
    outcome := CASE WHEN because IS NULL THEN 'applied' WHEN because = 'changed_meanwhile' THEN 'changed'
                    ELSE 'refused' END;
    IF because IS NULL THEN
        UPDATE fencewatch.legal_hold x SET lifted_at = clock_timestamp(), lifted_by = fencewatch.context_user()
         WHERE x.hold_id = of_hold;
        PERFORM fencewatch.begin_round(true);
    END IF;
    PERFORM fencewatch.enter('lift_legal_hold', outcome, because,
                             of_tenant => CASE WHEN because IS DISTINCT FROM 'no_such_hold' THEN h.tenant_digest END,
                             of_subject => jsonb_build_object('hold', of_hold), why => left(why, 2000));
END $$;

ALTER TABLE erasure ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE erasure_item ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE legal_hold ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE retention_count ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON erasure TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON erasure_item TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON legal_hold TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON retention_count TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_all ON retention_count TO fencewatch_keeping USING (true) WITH CHECK (true);
CREATE POLICY keeping_read ON legal_hold FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY keeping_all ON erasure TO fencewatch_keeping USING (true) WITH CHECK (true);
CREATE POLICY keeping_all ON erasure_item TO fencewatch_keeping USING (true) WITH CHECK (true);
-- Users who see a tenant see its erasures and holds. The requester and the approver still see an erasure's record after
-- the tenant is deleted.
CREATE POLICY web_by_context ON erasure FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[])
           OR (SELECT fencewatch.context_user()) IN (made_by, agreed_by));
CREATE POLICY web_by_context ON legal_hold FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY web_by_context ON retention_count FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all()));
GRANT EXECUTE ON FUNCTION
    fencewatch.preview_erasure(bytea, boolean), fencewatch.add_to_erasure(uuid, int[], bytea[], bytea),
    fencewatch.start_erasure(uuid, text), fencewatch.agree_to_erasure(uuid, text), fencewatch.cancel_erasure(uuid),
    fencewatch.erasures_to_decide(),
    fencewatch.place_legal_hold(bytea, bytea, text), fencewatch.lift_legal_hold(bigint, text)
    TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.items_with(bytea[]) TO fencewatch_keeping;

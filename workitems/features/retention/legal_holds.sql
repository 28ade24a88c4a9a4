-- Legal holds, which stop every deletion of a tenant's or an operation's data. A hold is in force until it has a
-- lifted_at. Users' functions return applied, changed or refused, as those of erasures.sql do.

-- Return true if a report that another shard sent at this time is still current (within 5 minutes).
CREATE OR REPLACE FUNCTION fencewatch.is_fresh(told_at timestamptz) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT told_at BETWEEN clock_timestamp() - interval '5 minutes' AND clock_timestamp() + interval '5 minutes'
$$;

-- Return true if a tenant that moved to another shard may be on legal hold there. A stale report counts as a hold, so
-- that neither a network partition nor a keeper can hide one.
CREATE OR REPLACE FUNCTION fencewatch.may_be_held_elsewhere(t fencewatch.tenant) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.lives_in IS NOT NULL AND (t.held_elsewhere OR fencewatch.is_fresh(t.hold_told_at) IS FALSE)
$$;
GRANT EXECUTE ON FUNCTION fencewatch.is_fresh, fencewatch.may_be_held_elsewhere TO fencewatch_keeping;

-- Return true if any data of these tenants (null: of any tenant) is on legal hold.
CREATE OR REPLACE FUNCTION fencewatch.has_legal_hold(of_tenants bytea[]) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.legal_hold h WHERE h.tenant_digest = ANY (of_tenants) AND h.lifted_at IS NULL)
        OR EXISTS (SELECT FROM fencewatch.tenant t
                    WHERE t.tenant_digest = ANY (of_tenants) AND fencewatch.may_be_held_elsewhere(t))
        OR of_tenants IS NULL
           AND (EXISTS (SELECT FROM fencewatch.legal_hold h WHERE h.lifted_at IS NULL)
                OR EXISTS (SELECT FROM fencewatch.tenant t WHERE fencewatch.may_be_held_elsewhere(t)))
$$;

-- Place a legal hold on a tenant or on one of its operations, which protects it from erasure and retention. If its
-- hold was lifted and has not ended yet, that one stays instead.
CREATE OR REPLACE FUNCTION fencewatch.place_legal_hold(
    of_tenant bytea, of_item bytea, why text, OUT outcome text, OUT because text, OUT hold bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    fault text := fencewatch.reason_fault(why, ARRAY[of_item]);
    held bigint;
BEGIN
    -- The keeper holds one of these locks while it erases or removes items. It holds neither while it calls the bucket,
    -- so that a bucket that hangs cannot keep a hold from being placed.
    PERFORM FROM fencewatch.tenant t WHERE t.tenant_digest = of_tenant FOR SHARE;
    PERFORM FROM fencewatch.retention_round FOR SHARE;
    of_item := coalesce((SELECT f.op_digest FROM fencewatch.former_digest f WHERE f.former = of_item), of_item);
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
                    WHEN NOT EXISTS (SELECT FROM fencewatch.tenant t WHERE t.tenant_digest = of_tenant)
                    THEN 'erased_already'
                    WHEN EXISTS (SELECT FROM fencewatch.legal_hold h
                                  WHERE h.tenant_digest = of_tenant
                                    AND h.lifted_at IS NULL AND h.ends_at IS NULL
                                    AND h.item_id IS NOT DISTINCT FROM held)
                    THEN 'held_already' END;
    outcome := CASE WHEN because IS NULL THEN 'applied' ELSE 'refused' END;
    IF because IS NULL THEN
        WITH kept AS (
            UPDATE fencewatch.legal_hold h SET ends_at = NULL, ended_by = NULL
             WHERE h.tenant_digest = of_tenant AND h.lifted_at IS NULL AND h.item_id IS NOT DISTINCT FROM held
            RETURNING h.hold_id)
        SELECT max(k.hold_id) INTO hold FROM kept k;
    END IF;
    IF because IS NULL AND hold IS NULL THEN
        PERFORM fencewatch.keep_mirrored(ARRAY[held]);
        INSERT INTO fencewatch.legal_hold (tenant_digest, item_id, op_digest, placed_by, why)
        VALUES (of_tenant, held, of_item, fencewatch.context_user(), place_legal_hold.why)
        RETURNING hold_id INTO hold;
    END IF;
    PERFORM fencewatch.enter('legal_hold', outcome, because,
                             of_tenant => CASE WHEN fencewatch.context_sees(of_tenant) THEN of_tenant END,
                             of_item => CASE WHEN held IS NOT NULL THEN of_item END,
                             of_subject => jsonb_build_object('hold', hold), why => left(why, 2000));
END $$;

-- Lift a legal hold. It ends after the grace period.
CREATE OR REPLACE FUNCTION fencewatch.lift_legal_hold(of_hold bigint, why text, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    h fencewatch.legal_hold;
    fault text;
    subject jsonb := jsonb_build_object('hold', of_hold);
BEGIN
    SELECT * INTO h FROM fencewatch.legal_hold x WHERE x.hold_id = of_hold FOR UPDATE;
    fault := fencewatch.reason_fault(why, ARRAY[h.op_digest]);
    because := CASE WHEN h.hold_id IS NULL OR NOT fencewatch.context_sees(h.tenant_digest) THEN 'no_such_hold'
                    WHEN NOT fencewatch.person_may('legal_hold', h.tenant_digest) THEN 'not_permitted'
                    WHEN fault IS NOT NULL THEN fault
                    WHEN fencewatch.lives_elsewhere(h.tenant_digest) THEN 'lives_elsewhere'
                    WHEN h.lifted_at IS NOT NULL OR h.ends_at IS NOT NULL THEN 'changed_meanwhile' END;
    outcome := CASE WHEN because IS NULL THEN 'applied' WHEN because = 'changed_meanwhile' THEN 'changed'
                    ELSE 'refused' END;
    IF because IS NULL THEN
        UPDATE fencewatch.legal_hold x
           SET ends_at = clock_timestamp() + fencewatch.grace_period(), ended_by = fencewatch.context_user()
         WHERE x.hold_id = of_hold
        RETURNING subject || jsonb_build_object('effective_at', x.ends_at) INTO subject;
    END IF;
    PERFORM fencewatch.enter('lift_legal_hold', outcome, because,
                             of_tenant => CASE WHEN because IS DISTINCT FROM 'no_such_hold' THEN h.tenant_digest END,
                             of_subject => subject, why => left(why, 2000));
END $$;

-- Return the holds in force on an item that the user sees, and on its tenant.
CREATE OR REPLACE FUNCTION fencewatch.holds_on(of_item bytea) RETURNS bigint[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT ARRAY(SELECT h.hold_id
                   FROM fencewatch.items() w
                   JOIN fencewatch.legal_hold h USING (tenant_digest)
                  WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
                    AND fencewatch.context_sees(w.tenant_digest)
                    AND h.lifted_at IS NULL AND (h.item_id IS NULL OR h.item_id = w.item_id))
$$;

-- End the holds that were lifted, and whose grace period is over.
CREATE OR REPLACE FUNCTION fencewatch.end_lifted_holds() RETURNS void
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    -- In the order in which place_legal_hold locks them.
    PERFORM FROM fencewatch.retention_round
      WHERE EXISTS (SELECT FROM fencewatch.legal_hold h WHERE h.lifted_at IS NULL AND h.ends_at < clock_timestamp())
        FOR UPDATE;
    IF FOUND THEN
        UPDATE fencewatch.legal_hold h SET lifted_at = clock_timestamp(), lifted_by = h.ended_by
         WHERE h.lifted_at IS NULL AND h.ends_at < clock_timestamp()
           AND NOT fencewatch.lives_elsewhere(h.tenant_digest);
        PERFORM fencewatch.begin_round(FOUND);
    END IF;
END $$;

ALTER TABLE legal_hold ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON legal_hold TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY keeping_read ON legal_hold FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY web_by_context ON legal_hold FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT ON legal_hold TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.has_legal_hold, fencewatch.end_lifted_holds
    TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.place_legal_hold, fencewatch.lift_legal_hold, fencewatch.holds_on
    TO fencewatch_web;

-- Records of lossless failovers. A promotion may lose a claim that acted, so every open item enqueued before it must
-- reconcile before acting. Two users can lift this for one timeline switch after verifying that the new primary
-- replayed everything: one proposes a record with evidence, and the other confirms it before it expires.

-- The timelines since which no commit was lost, including the current one. Queries evaluate this once per statement.
CREATE OR REPLACE FUNCTION fencewatch.safe_timelines() RETURNS bigint[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH RECURSIVE reached (timeline) AS (
        SELECT fencewatch.timeline()
        UNION
        SELECT f.from_timeline FROM reached r JOIN fencewatch.lossless_steps() f ON f.to_timeline = r.timeline)
    SELECT array_agg(r.timeline) FROM reached r
$$;

-- These functions return applied, changed, refused or busy with a reason code. They do not raise on a refusal, as that
-- would roll back its audit entry.
CREATE OR REPLACE FUNCTION fencewatch.propose_lossless(since bigint, until bigint, why text, proof text,
    OUT outcome text, OUT because text, OUT failover bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    fault text := fencewatch.reason_fault(why);
BEGIN
    because := CASE WHEN NOT fencewatch.person_may('propose_lossless', NULL) THEN 'not_permitted'
                    WHEN fault IS NOT NULL THEN fault
                    WHEN coalesce(proof !~ '\S', true) OR char_length(proof) > 8000 THEN 'evidence_missing'
                    WHEN fencewatch.names_an_item(proof) THEN 'evidence_names_the_item'
                    WHEN coalesce(since < 1 OR until <= since OR until > fencewatch.timeline(), true)
                    THEN 'no_such_failover' END;
    outcome := CASE WHEN because IS NULL THEN 'applied' ELSE 'refused' END;
    IF because IS NULL THEN
        INSERT INTO fencewatch.lossless_failover (from_timeline, to_timeline, proposed_by, expires_at)
        VALUES (since, until, fencewatch.context_user(), clock_timestamp() + interval '24 hours')
        RETURNING failover_id INTO failover;
    END IF;
    PERFORM fencewatch.enter('propose_lossless', outcome, because,
                             of_subject => jsonb_build_object('failover', failover,
                                                              'from_timeline', since, 'to_timeline', until),
                             why => left(why, 2000), proof => left(coalesce(proof, ''), 8000));
END $$;

CREATE OR REPLACE FUNCTION fencewatch.confirm_lossless(of_failover bigint, why text, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    person bigint := fencewatch.context_user();
    fault text := fencewatch.reason_fault(why);
    found_row fencewatch.lossless_failover;
BEGIN
    SELECT * INTO found_row FROM fencewatch.lossless_failover f WHERE f.failover_id = of_failover FOR UPDATE;
    because := CASE WHEN NOT fencewatch.person_may('confirm_lossless', NULL) THEN 'not_permitted'
                    WHEN found_row.failover_id IS NULL THEN 'no_such_proposal'
                    WHEN fault IS NOT NULL THEN fault
                    WHEN found_row.withdrawn_at IS NOT NULL THEN 'withdrawn'
                    WHEN found_row.confirmed_at IS NOT NULL THEN 'confirmed_already'
                    WHEN fencewatch.same_person(found_row.proposed_by, person)
                    THEN fencewatch.second_person_fault(found_row.proposed_by, person, 'same_person')
                    WHEN NOT fencewatch.is_entitled(found_row.proposed_by, 'propose_lossless', NULL)
                         OR fencewatch.may_have_changed_hands(found_row.proposed_by, found_row.proposed_at)
                    THEN 'proposer_may_no_longer'
                    WHEN found_row.expires_at <= clock_timestamp() THEN 'expired' END;
    outcome := CASE WHEN because IS NULL THEN 'applied'
                    WHEN because IN ('withdrawn', 'confirmed_already') THEN 'changed'
                    ELSE 'refused' END;
    IF because IS NULL THEN
        UPDATE fencewatch.lossless_failover f
           SET confirmed_at = clock_timestamp(), confirmed_by = person
         WHERE f.failover_id = of_failover AND f.confirmed_at IS NULL AND f.withdrawn_at IS NULL;
    END IF;
    PERFORM fencewatch.enter('confirm_lossless', outcome, because,
                             of_subject => jsonb_build_object('failover', of_failover,
                                                              'from_timeline', found_row.from_timeline,
                                                              'to_timeline', found_row.to_timeline),
                             why => left(why, 2000), other_person => found_row.proposed_by);
END $$;

-- Any permitted user can withdraw a confirmation. From their next claim on, items reconcile first again.
CREATE OR REPLACE FUNCTION fencewatch.withdraw_lossless(
    of_failover bigint, why text, OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    fault text := fencewatch.reason_fault(why);
    found_row fencewatch.lossless_failover;
BEGIN
    SELECT * INTO found_row FROM fencewatch.lossless_failover f WHERE f.failover_id = of_failover FOR UPDATE;
    because := CASE WHEN NOT fencewatch.person_may('withdraw_lossless', NULL) THEN 'not_permitted'
                    WHEN found_row.failover_id IS NULL THEN 'no_such_proposal'
                    WHEN fault IS NOT NULL THEN fault
                    WHEN found_row.withdrawn_at IS NOT NULL THEN 'withdrawn' END;
    outcome := CASE WHEN because IS NULL THEN 'applied' WHEN because = 'withdrawn' THEN 'changed' ELSE 'refused' END;
    IF because IS NULL THEN
        UPDATE fencewatch.lossless_failover f
           SET withdrawn_at = clock_timestamp(), withdrawn_by = fencewatch.context_user()
         WHERE f.failover_id = of_failover AND f.withdrawn_at IS NULL;
    END IF;
    PERFORM fencewatch.enter('withdraw_lossless', outcome, because,
                             of_subject => jsonb_build_object('failover', of_failover,
                                                              'from_timeline', found_row.from_timeline,
                                                              'to_timeline', found_row.to_timeline),
                             why => left(why, 2000));
END $$;

CREATE TRIGGER never_removed BEFORE DELETE ON lossless_failover
    FOR EACH ROW EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON lossless_failover
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE lossless_failover ENABLE ALWAYS TRIGGER never_removed, ENABLE ALWAYS TRIGGER never_truncated;

ALTER TABLE lossless_failover ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_read ON lossless_failover FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY actions_all ON lossless_failover TO fencewatch_actions USING (true) WITH CHECK (true);
CREATE POLICY web_by_context ON lossless_failover FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_sees_all()));
GRANT SELECT, INSERT, UPDATE ON lossless_failover TO fencewatch_actions;
GRANT SELECT ON lossless_failover TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.nothing_lost(bigint, bigint), fencewatch.safe_timelines()
    TO fencewatch_web, fencewatch_worker, fencewatch_keeping, fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.timeline(), fencewatch.context_user(), fencewatch.context_parts()
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.propose_lossless, fencewatch.confirm_lossless, fencewatch.withdraw_lossless
    TO fencewatch_web;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.propose_lossless(bigint, bigint, text, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.confirm_lossless(bigint, text) OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.withdraw_lossless(bigint, text) OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;

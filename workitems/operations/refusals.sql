-- Enqueue conflicts and rejected messages stay in the inbox until a member of the producer team marks them as seen.

-- Mark one inbox line as seen: the rejected messages of one tenant (null for none), job type, source and reason, or the
-- enqueue conflicts if the source is null. Marks at most `shown` rows, oldest first, and none newer than `shown_until`,
-- which the user cannot have seen. Needs permission to reject the job type's payloads.
CREATE OR REPLACE FUNCTION fencewatch.see_to(INOUT press fencewatch.press)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_source text := press.given ->> 'source';
    of_reason text := press.given ->> 'reason';
    shown bigint := least((press.given ->> 'shown')::bigint, 10000);
    shown_until timestamptz := press.given ->> 'shown_until';
    changed bigint;
BEGIN
    IF of_source IS NULL THEN
        UPDATE fencewatch.enqueue_conflict c
           SET seen_to_at = clock_timestamp()
          FROM (SELECT o.op_digest, o.offered_hash
                  FROM fencewatch.enqueue_conflict o
                 WHERE o.seen_to_at IS NULL
                   AND o.tenant_digest = press.tenant
                   AND o.job_type = press.subject
                   AND o.last_at <= shown_until
                 ORDER BY o.last_at LIMIT shown) s
         WHERE c.op_digest = s.op_digest
           AND c.offered_hash = s.offered_hash
           AND c.seen_to_at IS NULL
           AND c.last_at <= shown_until;
    ELSE
        UPDATE fencewatch.intake_rejected r
           SET seen_to_at = clock_timestamp()
          FROM (SELECT o.rejected_id
                  FROM fencewatch.intake_rejected o
                 WHERE o.seen_to_at IS NULL
                   AND o.holder = coalesce(press.tenant, '')
                   AND o.job_type = press.subject
                   AND o.source = of_source
                   AND o.reason = of_reason
                   AND o.last_at <= shown_until
                 ORDER BY o.last_at LIMIT shown) s
         WHERE r.rejected_id = s.rejected_id
           AND r.seen_to_at IS NULL
           AND r.last_at <= shown_until;
    END IF;
    GET DIAGNOSTICS changed = ROW_COUNT;
    press.outcome := CASE WHEN changed > 0 THEN 'applied' ELSE 'changed' END;
    press.because := CASE WHEN changed = 0 THEN 'seen_to_already' END;
    -- If no row was found, the log does not repeat what the form named.
    press.details := CASE WHEN changed > 0 THEN jsonb_strip_nulls(jsonb_build_object(
        'of', coalesce(nullif(press.subject, ''), of_source),
        'rows', changed, 'source', of_source, 'reason', of_reason)) END;
END $$;

CREATE POLICY actions_see_to ON enqueue_conflict TO fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
CREATE POLICY actions_see_to ON intake_rejected TO fencewatch_actions
    USING ((SELECT fencewatch.context_sees_all())
           OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[]));
GRANT SELECT (op_digest, offered_hash, tenant_digest, job_type, last_at, seen_to_at), UPDATE (seen_to_at)
    ON enqueue_conflict TO fencewatch_actions;
GRANT SELECT (rejected_id, tenant_digest, holder, job_type, source, reason, last_at, seen_to_at), UPDATE (seen_to_at)
    ON intake_rejected TO fencewatch_actions;

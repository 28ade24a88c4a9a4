-- Comparison of a provider's report with a job type's unknown items (docs/guides/reports.md). The dashboard sends only
-- hashes of the file's keys. These functions are SECURITY DEFINER, so each checks the signed context itself.

-- Register an uploaded report; keep_report_part stores its content. Returns null if the user may not record verdicts
-- there, or the job type has no external system. Only a user's newest five reports are kept.
CREATE OR REPLACE FUNCTION fencewatch.open_report(
    of_type text, of_tenant bytea, file_sha256 bytea, file_lines int, file_headings bytea)
RETURNS uuid
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    made uuid;
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.job_type t WHERE t.name = of_type AND t.target IN ('C', 'D'))
       OR NOT fencewatch.sees_name('job_type', of_type)
       OR cardinality(fencewatch.tenants_of_report(of_tenant)) = 0 THEN
        RETURN NULL;
    END IF;
    UPDATE fencewatch.report r
       SET expires_at = clock_timestamp()
     WHERE r.report_id IN (SELECT o.report_id FROM fencewatch.report o
                            WHERE o.person = fencewatch.context_user() AND o.expires_at > clock_timestamp()
                            ORDER BY o.sent_at DESC OFFSET 4);
    INSERT INTO fencewatch.report (person, job_type, tenant_digest, sha256, lines, headings, expires_at)
    VALUES (fencewatch.context_user(), of_type, of_tenant, file_sha256, file_lines, file_headings,
            clock_timestamp() + fencewatch.report_lasts())
    RETURNING report_id INTO made;
    RETURN made;
END $$;

-- The tenants that a report may cover: those in which the user may record verdicts.
CREATE OR REPLACE FUNCTION fencewatch.tenants_of_report(of_tenant bytea) RETURNS bytea[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(array_agg(t.digest), '{}')
      FROM unnest(fencewatch.tenants_open_to('verdict')) AS t (digest)
     WHERE of_tenant IS NULL OR t.digest = of_tenant
$$;

-- The job types whose items a report covers: all names of its job, as far as they act at the same system.
CREATE OR REPLACE FUNCTION fencewatch.types_of_report(of_type text) RETURNS text[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT array_agg(o.name)
      FROM fencewatch.job_type t
      JOIN fencewatch.job_type o ON o.system = t.system
     WHERE t.name = of_type AND o.name = ANY (fencewatch.names_of(of_type))
$$;

-- Store one encrypted chunk of a report.
CREATE OR REPLACE FUNCTION fencewatch.keep_report_part(of_report uuid, of_number int, of_sealed bytea) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.report_part (report_id, number, sealed)
    SELECT r.report_id, of_number, of_sealed
      FROM fencewatch.report r
     WHERE r.report_id = of_report AND r.person = fencewatch.context_user()
$$;

-- The hashes of the keys by which a provider may identify an item: its idempotency key, and each provider reference
-- with the fence that recorded it. Hex digits and UUIDs from a file arrive in lower case (reports/columns.py).
CREATE OR REPLACE FUNCTION fencewatch.names_at_provider(of_tenant text, of_operation text, of_key uuid, of_item bigint)
RETURNS TABLE (key bytea, reference text, fence bigint)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT sha256(convert_to(coalesce(of_key::text, fencewatch.hex_key(of_tenant, of_operation)), 'UTF8')),
           NULL::text, NULL::bigint
    UNION ALL
    SELECT sha256(convert_to(r.name, 'UTF8')), p.reference, p.fence
      FROM fencewatch.provider_reference p
     CROSS JOIN LATERAL (SELECT CASE WHEN octet_length(p.reference) IN (36, 64)
                                          AND p.reference ~ '^([0-9A-F]{64}|[0-9A-F]{8}(-[0-9A-F]{4}){3}-[0-9A-F]{12})$'
                                     THEN lower(p.reference) ELSE p.reference END) r (name)
     WHERE p.item_id = of_item
       -- the provider may call it by this very key
       AND r.name <> coalesce(of_key::text, fencewatch.hex_key(of_tenant, of_operation));
END;

-- The keys of these job types' items, up to `most` of each kind: those that succeeded in a period, or acted in it and
-- succeeded within a week after it, and those that are unknown or pending.
CREATE OR REPLACE FUNCTION fencewatch.items_at_provider(
    of_types text[], tenants bytea[], since timestamptz, until timestamptz, most int)
RETURNS TABLE (item_id bigint, tenant_digest bytea, state text, first_at timestamptz, last_at timestamptz, key bytea,
               is_reference boolean)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT i.item_id, i.tenant_digest, i.state, least(i.first_effect_at, i.updated_at),
           least(i.effect_at, i.updated_at), n.key, n.reference IS NOT NULL
      FROM ((SELECT w.tenant_id, w.operation_id, w.idempotency_key, w.item_id, w.tenant_digest, w.state,
                    w.first_effect_at, w.effect_at, w.updated_at
               FROM fencewatch.work_item w
              WHERE w.state = 'succeeded' AND w.updated_at BETWEEN since AND until + interval '7 days'
                AND least(w.effect_at, w.updated_at) <= until
                AND w.job_type = ANY (of_types) AND w.tenant_digest = ANY (tenants)
              UNION ALL
             SELECT a.tenant_id, a.operation_id, a.idempotency_key, a.item_id, a.tenant_digest, a.state,
                    a.first_effect_at, a.effect_at, a.updated_at
               FROM fencewatch.archived_item a
              WHERE a.state = 'succeeded' AND a.updated_at BETWEEN since AND until + interval '7 days'
                AND least(a.effect_at, a.updated_at) <= until
                AND a.job_type = ANY (of_types) AND a.tenant_digest = ANY (tenants)
              LIMIT most)
            UNION ALL
            (SELECT w.tenant_id, w.operation_id, w.idempotency_key, w.item_id, w.tenant_digest, w.state,
                    w.first_effect_at, w.effect_at, w.updated_at
               FROM fencewatch.work_item w
              WHERE (w.state = 'unknown' AND NOT w.closed OR w.state = 'queued' AND w.pending_since IS NOT NULL)
                AND w.job_type = ANY (of_types) AND w.tenant_digest = ANY (tenants)
              LIMIT most)) i
     CROSS JOIN LATERAL fencewatch.names_at_provider(i.tenant_id, i.operation_id, i.idempotency_key, i.item_id) n;
END;

-- The positions (from 1) of the keys that match an item that is unknown or succeeded in a period. The dashboard uses
-- this to detect the key column, the sign of payments, and the delay between an attempt and its line's date.
CREATE OR REPLACE FUNCTION fencewatch.known_keys(
    of_type text, of_tenant bytea, keys bytea[], since timestamptz, until timestamptz)
RETURNS TABLE (place bigint, is_reference boolean, has_succeeded boolean, first_at timestamptz, last_at timestamptz)
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan
SET jit = off AS $$
DECLARE
    tenants bytea[] := fencewatch.tenants_of_report(of_tenant);
    types text[] := fencewatch.types_of_report(of_type);
BEGIN
    RETURN QUERY
    SELECT k.place, i.is_reference, i.state = 'succeeded', i.first_at, i.last_at
      FROM fencewatch.items_at_provider(types, tenants, since, until, 50000) i
      JOIN unnest(keys) WITH ORDINALITY AS k (key, place) ON k.key = i.key;
END $$;

-- For dashboards of schema 5 and earlier: the columns that hold a job type's keys, with their hit counts, best first.
CREATE OR REPLACE FUNCTION fencewatch.key_columns(of_type text, of_tenant bytea, keys bytea[], columns int[])
RETURNS TABLE (number int, hits bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT columns[k.place], count(*)
      FROM fencewatch.known_keys(of_type, of_tenant, keys, clock_timestamp() - interval '7 days', clock_timestamp()) k
     GROUP BY 1
     ORDER BY 2 DESC, 1
$$;

-- Combine a report's lines about one item into a finding. A payment listed twice may have been made twice.
-- Contradictions, refunds and unmapped values yield no verdict. A failure line may refer to an earlier attempt, so with
-- several attempts the verdict rests on the absence of the last one.
CREATE OR REPLACE FUNCTION fencewatch.finding(
    happened numeric, did_not numeric, negative numeric, not_known numeric, neither numeric, is_shared boolean,
    had_one_try boolean, is_covered boolean)
RETURNS text
LANGUAGE sql IMMUTABLE
RETURN CASE WHEN happened > 1 THEN 'twice'
            WHEN is_shared OR (happened > 0)::int + (did_not > 0)::int + (negative > 0)::int > 1
                 OR did_not > 0 AND neither > 0 THEN 'contradictory'
            WHEN negative > 0 THEN 'negative'
            WHEN not_known > 0 THEN 'no_meaning'
            WHEN happened > 0 THEN 'happened'
            WHEN did_not > 0 AND had_one_try THEN 'did_not_happen'
            WHEN neither > 0 THEN 'no_meaning'
            WHEN is_covered THEN 'absent'
            ELSE 'not_covered' END;

-- True if a report for this period would list the item had its effect happened. All its possible effects must lie
-- inside the period, 15 minutes from both ends. Absence proves nothing if a foreign worker held the item, it acted at
-- another system, a failover may have lost a claim, or it was pending (many reports list only finished payments).
CREATE OR REPLACE FUNCTION fencewatch.is_covered(
    w fencewatch.work_item, t fencewatch.job_type, safe_timelines bigint[], since timestamptz, until timestamptz)
RETURNS boolean
LANGUAGE sql VOLATILE PARALLEL SAFE
RETURN NOT w.foreign_claimed
       AND w.pending_since IS NULL
       AND w.effect_system = t.system
       AND w.enqueue_timeline = ANY (safe_timelines)
       AND w.first_effect_at > since + interval '15 minutes'
       -- a revoked claim may have gone on until the end of its lease
       AND greatest(w.effect_at, w.updated_at) + make_interval(secs => t.lease_seconds + t.settle_seconds)
           < until - interval '15 minutes';

-- The keys that match no item in the user's tenants: neither a begun item that has not succeeded, nor one that
-- succeeded from 90 days before this period onwards.
CREATE OR REPLACE FUNCTION fencewatch.strange_keys(
    r fencewatch.report, keys bytea[], since timestamptz, until timestamptz)
RETURNS bytea[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET jit = off
AS $$
DECLARE
    tenants bytea[] := fencewatch.tenants_of_report(NULL);
    types text[] := ARRAY(SELECT t.name FROM fencewatch.job_type t WHERE t.target IN ('C', 'D'));
    part record;
BEGIN
    keys := ARRAY(
        SELECT unnest(keys)
        EXCEPT
        SELECT n.key
          FROM (SELECT w.tenant_id, w.operation_id, w.idempotency_key, w.item_id
                  FROM fencewatch.work_item w
                 WHERE (w.state = 'queued' OR w.state = 'claimed' AND w.attempts > 0 OR w.closed
                        OR w.state = 'failed_terminal' AND NOT w.closed)
                   AND w.effect_at IS NOT NULL AND w.job_type = ANY (types) AND w.tenant_digest = ANY (tenants)
                 LIMIT 100000) i
         CROSS JOIN LATERAL fencewatch.names_at_provider(i.tenant_id, i.operation_id, i.idempotency_key, i.item_id) n);
    FOR part IN SELECT v.* FROM (VALUES
        -- The caller has looked at the report's own items of this time.
        (CASE WHEN r.tenant_digest IS NULL THEN array_remove(types, r.job_type) ELSE types END, since, until, 500000),
        (types, since - interval '90 days', since, 100000),
        (types, until, 'infinity', 100000)) v (types, since, until, most)
    LOOP
        EXIT WHEN keys <@ ARRAY[''::bytea];   -- a line without a key is nobody's
        keys := ARRAY(SELECT unnest(keys)
                      EXCEPT
                      SELECT i.key
                        FROM fencewatch.items_at_provider(part.types, tenants, part.since, part.until, part.most) i);
    END LOOP;
    RETURN keys;
END $$;

-- The evidence against a report that is claimed to be complete. `missing`: how many of the items that `succeeded` or
-- were pending in its period it lacks. `unexplained`: the numbers of lines that may be payments but match no item.
-- `by_reference`: the key column holds provider ids, so it cannot identify an attempt whose response was lost.
-- `tenants`: those with a listed payment; for the others, the report may be from another account.
CREATE OR REPLACE FUNCTION fencewatch.gaps_of_report(
    r fencewatch.report, keys bytea[], says text[], numbers int[], since timestamptz, until timestamptz,
    OUT succeeded bigint, OUT missing bigint, OUT unexplained int[], OUT by_reference boolean, OUT tenants bytea[])
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET jit = off
AS $$
DECLARE
    of_tenants bytea[] := fencewatch.tenants_of_report(r.tenant_digest);
    types text[] := fencewatch.types_of_report(r.job_type);
    -- Lines without a zone reach further than the time that they cover.
    earliest timestamptz := since - interval '2 days';
    latest timestamptz := until + interval '2 days';
    strange bytea[];
BEGIN
    WITH pair AS MATERIALIZED (
        SELECT i.item_id, i.tenant_digest, i.is_reference, l.says = 'happened' AS is_payment,
               coalesce(l.says <> 'fee', false) AS is_named,
               CASE WHEN i.item_id IS NULL AND l.number > 0 THEN l.key END AS strange_key,
               i.state <> 'unknown' AND i.first_at > since + interval '15 minutes'
                   AND i.last_at < until - interval '15 minutes' AS is_due
          FROM fencewatch.items_at_provider(types, of_tenants, earliest, latest, 1000001) i
          FULL JOIN unnest(keys, says, numbers) AS l (key, says, number) ON l.key = i.key),
    due AS (SELECT bool_or(p.is_named) AS is_named FROM pair p WHERE p.is_due GROUP BY p.item_id)
    SELECT (SELECT count(*) FROM due), (SELECT count(*) FROM due d WHERE NOT d.is_named),
           array_agg(p.strange_key) FILTER (WHERE p.strange_key IS NOT NULL),
           coalesce(bool_or(p.is_reference AND p.is_named), false),
           -- Beyond its limit, the list of items is not whole, and vouches for nobody.
           CASE WHEN count(*) FILTER (WHERE NOT p.is_reference) <= 1000000
                THEN nullif(ARRAY(SELECT DISTINCT o.tenant_digest FROM pair o
                                   WHERE o.is_payment AND o.item_id IS NOT NULL), '{}') END
      INTO succeeded, missing, strange, by_reference, tenants
      FROM pair p;
    strange := CASE WHEN strange IS NOT NULL THEN fencewatch.strange_keys(r, strange, earliest, latest) END;
    unexplained := ARRAY(SELECT l.number FROM unnest(keys, numbers) AS l (key, number)
                          WHERE cardinality(strange) > 0 AND l.number > 0 AND l.key IN (SELECT unnest(strange))
                          ORDER BY l.number);
END $$;

-- Compare a report with its job type's unknown items, and save its column mapping. `keys`, `says` and `numbers` have
-- one entry per line; the number is 0 unless the line may be a payment between `since` and `until` (null if the period
-- is unknown). `of_basis` is stored with the result. Absence counts only if its key `complete` is true and no evidence
-- contradicts that. Returns false if the report does not exist.
CREATE OR REPLACE FUNCTION fencewatch.compare_lines(
    of_report uuid, keys bytea[], says text[], numbers int[], since timestamptz, until timestamptz, columns jsonb,
    of_basis jsonb)
RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET work_mem = '64MB' AS $$
DECLARE
    r fencewatch.report;
    gaps record;
    vouched bytea[];
    by_reference boolean;
BEGIN
    SELECT * INTO r
      FROM fencewatch.report o
     WHERE o.report_id = of_report
       AND o.person = fencewatch.context_user()
       AND o.expires_at > clock_timestamp()
       FOR UPDATE;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    until := CASE WHEN until > r.sent_at THEN r.sent_at ELSE until END;   -- no file knows what happened later
    IF of_basis -> 'complete' = 'true' AND since IS NOT NULL THEN
        SELECT * INTO gaps FROM fencewatch.gaps_of_report(r, keys, says, numbers, since, until);
        vouched := CASE WHEN gaps.missing = 0 AND gaps.unexplained = '{}' THEN gaps.tenants END;
        by_reference := gaps.by_reference;
        of_basis := of_basis || jsonb_build_object(
            'succeeded', gaps.succeeded, 'missing', gaps.missing, 'unexplained', cardinality(gaps.unexplained),
            'first_unexplained', gaps.unexplained[:10], 'by_reference', by_reference,
            'has_payment', gaps.tenants IS NOT NULL);
    END IF;
    DELETE FROM fencewatch.report_item i WHERE i.report_id = of_report;
    PERFORM fencewatch.write_findings(r, keys, says, since, until, vouched, by_reference);
    IF fencewatch.context_user() IS NULL THEN   -- it has expired meanwhile, and the steps since then saw no tenant
        RAISE query_canceled USING MESSAGE = 'the comparison outlasted the signed context';
    END IF;
    UPDATE fencewatch.report o
       SET compared_at = clock_timestamp(), chosen = columns, basis = of_basis, covers_from = since,
           covers_until = until,
           lines_matched = (SELECT coalesce(sum(i.lines), 0) FROM fencewatch.report_item i
                             WHERE i.report_id = of_report)
     WHERE o.report_id = of_report;
    -- With such a file, a person can find out whether a real id exists. So the log has an entry, as for a search.
    PERFORM fencewatch.enter('search', 'applied', NULL, r.tenant_digest, of_subject => jsonb_build_object(
        'file', encode(r.sha256, 'hex'), 'lines', r.lines, 'job_type', r.job_type));
    INSERT INTO fencewatch.report_columns AS c (job_type, headings, chosen, chosen_by)
    VALUES (r.job_type, r.headings, columns, r.person)
    ON CONFLICT (job_type, headings) DO UPDATE
       SET chosen = excluded.chosen, chosen_by = excluded.chosen_by, chosen_at = clock_timestamp()
     WHERE c.chosen <> excluded.chosen;
    RETURN true;
END $$;

-- For dashboards of schema 5 and earlier. They do not ask whether a report is complete, so absence proves nothing.
CREATE OR REPLACE FUNCTION fencewatch.compare_report(
    of_report uuid, keys bytea[], says text[], since timestamptz, until timestamptz, columns jsonb)
RETURNS boolean
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.compare_lines(of_report, keys, says, NULL, since, until, columns, NULL)
$$;

-- Write the report's finding for each unknown item. Absence counts only in the `vouched` tenants and, if the keys are
-- provider ids, only for items whose last attempt received one.
CREATE OR REPLACE FUNCTION fencewatch.write_findings(
    r fencewatch.report, keys bytea[], says text[], since timestamptz, until timestamptz, vouched bytea[],
    by_reference boolean)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_custom_plan SET jit = off AS $$
DECLARE
    tenants bytea[] := fencewatch.tenants_of_report(r.tenant_digest);
    safe_timelines bigint[] := fencewatch.safe_timelines();
BEGIN
    WITH item AS MATERIALIZED (
        SELECT w.op_digest, w.tenant_digest, w.updated_at, k.key,
               count(*) OVER (PARTITION BY k.key) > 1
                   OR (SELECT true FROM fencewatch.provider_reference o
                        WHERE o.reference = k.reference AND o.item_id <> w.item_id LIMIT 1) AS is_shared,
               w.first_effect_at = w.effect_at AND NOT w.foreign_claimed AND late.tried IS NULL AS had_one_try,
               w.tenant_digest = ANY (vouched)
                   AND (NOT by_reference OR k.fence >= w.effect_fence)
                   AND fencewatch.is_covered(w, t, safe_timelines, since, until)
                   AND late.tried IS DISTINCT FROM 'complete' AS is_covered
          FROM fencewatch.work_item w
          JOIN fencewatch.job_type t ON t.name = w.job_type
         -- The file may be older than a late call. No file alone stands against a worker that reports a success.
         CROSS JOIN LATERAL (SELECT CASE WHEN w.fence IS DISTINCT FROM w.effect_fence
                                         THEN fencewatch.late_outcome_of(w.item_id) END
                             OFFSET 0) late (tried)
         CROSS JOIN LATERAL fencewatch.names_at_provider(w.tenant_id, w.operation_id, w.idempotency_key, w.item_id) k
         WHERE w.state = 'unknown' AND NOT w.closed AND w.tenant_digest = ANY (tenants)
           AND w.job_type = ANY ((SELECT fencewatch.types_of_report(r.job_type))::text[]))
    INSERT INTO fencewatch.report_item (report_id, op_digest, tenant_digest, unknown_since, lines, finding)
    SELECT r.report_id, i.op_digest, i.tenant_digest, i.updated_at, count(l.key),
           fencewatch.finding(count(*) FILTER (WHERE l.says = 'happened'),
                              count(*) FILTER (WHERE l.says = 'did_not_happen'),
                              count(*) FILTER (WHERE l.says = 'negative'),
                              count(*) FILTER (WHERE l.says = 'not_known'),
                              count(*) FILTER (WHERE l.says IN ('neither', 'fee')),
                              bool_or(i.is_shared AND l.key IS NOT NULL), i.had_one_try, bool_or(i.is_covered))
      FROM item i
      LEFT JOIN unnest(keys, says) AS l (key, says) ON l.key = i.key
     GROUP BY i.op_digest, i.tenant_digest, i.updated_at, i.had_one_try;
END $$;

CREATE OR REPLACE FUNCTION fencewatch.report_lasts() RETURNS interval
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT least(fencewatch.kept_days('report', '', '', clock_timestamp()), 50000) * interval '24 hours' $$;

-- Delete expired reports, at most ten files and `most` item rows per call. A result below `most` means none are left.
CREATE OR REPLACE FUNCTION fencewatch.forget_reports(most int) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    lasts interval := fencewatch.report_lasts();
    over uuid[];
    removed bigint;
BEGIN
    -- A report that is still shown follows a change of the period.
    UPDATE fencewatch.report r SET expires_at = r.sent_at + lasts
     WHERE r.expires_at > clock_timestamp()
       AND (r.expires_at < r.sent_at + lasts - interval '1 hour'
            OR r.expires_at > r.sent_at + lasts + interval '1 hour'
               AND r.sent_at < fencewatch.grace_ended_at('{report}'));
    over := ARRAY(SELECT r.report_id FROM fencewatch.report r
                   WHERE r.expires_at < (SELECT clock_timestamp())
                     -- Without a user's rule, one that five newer ones have displaced goes at once.
                     AND (r.sent_at < (SELECT fencewatch.kept_since('report'))
                          OR (SELECT fencewatch.chosen_days('report', '', '') IS NULL AND fencewatch.may_delete()))
                     AND NOT fencewatch.has_legal_hold(nullif(ARRAY[r.tenant_digest], '{NULL}'))
                   ORDER BY r.expires_at
                   LIMIT 10
                     FOR UPDATE SKIP LOCKED);
    DELETE FROM fencewatch.report_item i
     WHERE (i.report_id, i.op_digest) IN (SELECT o.report_id, o.op_digest FROM fencewatch.report_item o
                                           WHERE o.report_id = ANY (over) LIMIT most);
    GET DIAGNOSTICS removed = ROW_COUNT;
    IF removed < most THEN
        DELETE FROM fencewatch.report_part p WHERE p.report_id = ANY (over);
        DELETE FROM fencewatch.report r WHERE r.report_id = ANY (over);
    END IF;
    RETURN CASE cardinality(over) WHEN 10 THEN most ELSE removed END;
END $$;

-- Users see only their own reports, and in them only their tenants' items.
ALTER TABLE report ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE report_part ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE report_item ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE report_columns ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON report TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON report_part TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON report_item TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY owner_all ON report_columns TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY web_own ON report FOR SELECT TO fencewatch_web
    USING (person = (SELECT fencewatch.context_user()) AND expires_at > (SELECT clock_timestamp()));
CREATE POLICY web_own ON report_part FOR SELECT TO fencewatch_web
    USING (report_id IN (SELECT r.report_id FROM fencewatch.report r));
CREATE POLICY web_own ON report_item FOR SELECT TO fencewatch_web
    USING (report_id IN (SELECT r.report_id FROM fencewatch.report r)
           AND ((SELECT fencewatch.context_sees_all())
                OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[])));
CREATE POLICY web_read ON report_columns FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.context_user()) IS NOT NULL);
GRANT EXECUTE ON FUNCTION
    fencewatch.open_report, fencewatch.keep_report_part, fencewatch.known_keys, fencewatch.compare_lines,
    fencewatch.key_columns, fencewatch.compare_report
    TO fencewatch_web;
GRANT EXECUTE ON FUNCTION fencewatch.forget_reports TO fencewatch_keeper;

-- The consequences of a late outcome, the report of a worker that had lost its claim (notes.sql). Decisions made
-- without it become void, and two reported successes are a double effect. Callers have locked the item's row.

-- Return an item's most significant late outcome: `complete`, or `park` for a call in doubt. Null: it has neither.
CREATE OR REPLACE FUNCTION fencewatch.late_outcome_of(of_item bigint) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN   -- PL/pgSQL keeps the plan over all parts of the history
    RETURN (SELECT min(e.detail ->> 'tried')
              FROM fencewatch.work_event e
             WHERE e.item_id = of_item AND e.verb = 'late_outcome' AND e.detail ->> 'tried' <> 'fail'
               AND NOT e.detail ? 'no_news');
END $$;

-- Return why a late outcome adds nothing, or null if it does. `sent_again`: its write had arrived, and only the
-- response was lost. `refused`: the store rejected the write. `no_such_claim`: the history lacks the claim, and no
-- failover or restore can have lost it. `shift` is the highest timeline_shift that a lost claim can have had.
CREATE OR REPLACE FUNCTION fencewatch.no_news(
    of_item bigint, shift int, my_fence bigint, my_name text, tried text, code text)
RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN tried = 'park' AND code = 'refused_by_target' THEN 'refused'
                WHEN EXISTS (SELECT FROM fencewatch.work_event e
                              WHERE e.item_id = of_item AND e.fence = my_fence AND e.verb = tried
                                AND e.outcome_code IS NOT DISTINCT FROM code) THEN 'sent_again'
                WHEN NOT fencewatch.had_claim(of_item, my_fence, my_name)
                     AND my_fence >> 32 NOT BETWEEN 1 AND fencewatch.timeline() + shift - 1
                     AND fencewatch.suspension() IS NULL
                THEN 'no_such_claim' END
$$;

-- Void the decisions about an item and its replacements, and record any double effect. `is_lost`: a failover or a
-- restore has lost the reporting claim.
CREATE OR REPLACE FUNCTION fencewatch.follow_late_outcome(of_item bytea, tried text, is_lost boolean) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    PERFORM fencewatch.void_decisions(of_item, tried, is_lost, is_replacement => false);
    PERFORM fencewatch.void_decisions(r.digest, tried, is_lost, is_replacement => true)
       FROM unnest(fencewatch.replacements_of(ARRAY[of_item])) r (digest)
      WHERE tried <> 'fail';
    PERFORM fencewatch.note_double_effects(of_item) WHERE tried = 'complete';
END $$;

-- Record in an item's history and the audit log that a webhook and another report of its provider disagree. `source` is
-- the report that did not decide the item: a `webhook`, the `reply` to a call, or a `lookup`. `said` is the state that
-- it reports. False: that is on record already.
CREATE OR REPLACE FUNCTION fencewatch.note_contradiction(
    of_tenant text, of_operation text, source text, said text, code text DEFAULT NULL, token bigint DEFAULT NULL,
    of_fence bigint DEFAULT NULL, of_worker text DEFAULT NULL)
RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    report jsonb := jsonb_build_object(source, said);
    item record;
BEGIN
    SELECT * INTO STRICT item FROM fencewatch.items() w WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation;
    INSERT INTO fencewatch.work_event (item_id, tenant_digest, verb, state_before, state_after, fence, attempts, worker,
                                       outcome_code, detail, job_type, part)
    SELECT item.item_id, item.tenant_digest, 'late_outcome', item.state, item.state, coalesce(of_fence, item.fence),
           item.attempts, CASE source WHEN 'webhook' THEN source ELSE left(of_worker, 200) END, code,
           report || jsonb_build_object('tried', CASE said WHEN 'succeeded' THEN 'complete' ELSE 'fail' END,
                                        'fence_now', item.fence),
           item.job_type, fencewatch.open_part()
     WHERE NOT EXISTS (SELECT FROM fencewatch.work_event e
                        WHERE e.item_id = item.item_id AND e.verb = 'late_outcome' AND e.detail @> report);
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    -- The notifier reads the entries that name a job type (fencewatch.recent_contradictions).
    PERFORM fencewatch.enter('webhook', 'refused', 'contradicts', item.tenant_digest, item.op_digest, item.state,
                             item.state, item.fence, item.fence,
                             jsonb_strip_nulls(report || jsonb_build_object('of', item.job_type, 'token', token)));
    PERFORM fencewatch.follow_late_outcome(item.op_digest, 'complete', is_lost => false) WHERE said = 'succeeded';
    RETURN true;
END $$;

-- Return whether a webhook has finished an item with the opposite of the state `said`.
CREATE OR REPLACE FUNCTION fencewatch.webhook_denies(of_item bigint, said text) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.work_event e
                    WHERE e.item_id = of_item AND e.verb = 'webhook' AND e.state_after <> said);
END $$;

-- Raise an item's fence, which invalidates every verdict, form, approval request and batch row bound to the old one. An
-- item about to run on such a decision becomes unknown, and its worker cannot begin. A claim that has begun continues,
-- but passes on no clearance: its clearance becomes 0, which tells the history's trigger to check for a double effect.
CREATE OR REPLACE FUNCTION fencewatch.void_decisions(of_item bytea, tried text, is_lost boolean, is_replacement boolean)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    item fencewatch.work_item;
    type fencewatch.job_type;
    may_act boolean;
    outer_action text := coalesce(current_setting('fencewatch.action', true), '');
BEGIN
    SELECT * INTO item FROM fencewatch.work_item w
     WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item)) AND w.state || '' <> 'succeeded'
       FOR UPDATE;
    IF NOT FOUND OR item.state = 'failed_terminal' AND tried = 'fail' THEN
        RETURN;
    END IF;
    SELECT * INTO type FROM fencewatch.job_type t WHERE t.name = item.job_type;
    IF fencewatch.may_repeat(item, type) THEN
        RETURN;
    END IF;
    -- Without a clearance, a claim asks before it acts. It does not if its item has no stamp of the call. At types B
    -- and C, a failover since the enqueue makes it ask all the same, so only a lost claim's success is news there.
    may_act := coalesce(item.cleared_for_attempt = item.attempts + (item.state = 'queued')::int, false)
               OR item.effect_fence IS NULL
                  AND (is_replacement
                       OR is_lost AND (tried <> 'complete' AND type.target IN ('B', 'C')
                                       AND fencewatch.may_be_lost(item.enqueue_timeline, fencewatch.timeline()))
                                      IS NOT TRUE);
    IF item.state = 'claimed'
       AND (item.effect_fence = item.fence OR item.stamping_fence IS DISTINCT FROM item.fence) THEN
        UPDATE fencewatch.work_item w SET cleared_for_attempt = 0
         WHERE w.tenant_id = item.tenant_id AND w.operation_id = item.operation_id;
    ELSIF may_act OR item.state NOT IN ('queued', 'claimed') THEN
        PERFORM set_config('fencewatch.action', jsonb_build_object(
            'verb', 'void',
            'why', 'a late outcome' || CASE WHEN is_replacement THEN ' of the operation that it replaces' ELSE '' END
        )::text, true);
        -- The codes that stay, and `contested:`, keep the schedule from running the item again.
        UPDATE fencewatch.work_item w
           SET fence = w.fence + 1,
               state = CASE w.state WHEN 'failed_terminal' THEN w.state ELSE 'unknown' END,
               outcome_code = CASE WHEN w.state = 'failed_terminal'
                                        OR w.outcome_code ~ '^(abandoned$|rejected$|superseded$|contested:)'
                                   THEN w.outcome_code
                                   WHEN is_replacement THEN 'contested:replaced_one_acted'
                                   WHEN tried = 'complete' OR w.outcome_code = 'late_success' THEN 'late_success'
                                   ELSE 'late_outcome' END
         WHERE w.tenant_id = item.tenant_id AND w.operation_id = item.operation_id
           AND w.state = item.state AND w.fence = item.fence;
        PERFORM set_config('fencewatch.action', outer_action, true);
        UPDATE fencewatch.reconcile_run r SET ended_at = clock_timestamp(), ended_as = 'overtaken'
         WHERE r.tenant_id = item.tenant_id AND r.operation_id = item.operation_id AND r.ended_at IS NULL;
    END IF;
END $$;

-- Count an item's known effects. Each claim counts that has reported the success of its own call, and
-- not what a lookup found. Several of them are several effects only where nothing has stopped the repeat:
--
--   - at types D and F, and if the job type has moved to another system between the claims;
--   - at a provider that is not known to drop repeats, unless it has given them all the same reference;
--   - at one that drops them, if it has given them different references and the window of the key lay between them,
--     or if the call `has_no_key`.
CREATE OR REPLACE FUNCTION fencewatch.known_effect_count(of_item bigint, t fencewatch.job_type, has_no_key boolean)
RETURNS int
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    s record;
BEGIN
    SELECT count(*) AS claims, min(c.since) AS first_claim, max(c.since) AS last_claim,
           max(c.until) - min(c.until) AS apart,
           (SELECT count(DISTINCT p.fence) FROM fencewatch.provider_reference p WHERE p.item_id = of_item) AS named
      INTO s
      FROM (SELECT min(e.at) AS since, max(e.at) FILTER (WHERE e.verb IN ('complete', 'late_outcome')) AS until
              FROM fencewatch.work_event e
             WHERE e.item_id = of_item AND (e.detail ?| '{no_news,webhook,lookup}') IS NOT TRUE
             GROUP BY e.fence
            HAVING bool_or(e.verb = 'complete' OR e.verb = 'late_outcome' AND e.detail ->> 'tried' = 'complete')
               AND bool_or(e.verb = 'reconcile' AND e.outcome_code = 'happened') IS NOT TRUE) c;
    RETURN CASE WHEN t.moved_at > s.last_claim THEN least(s.claims, 1)   -- nothing is known about the former system
                WHEN t.target IN ('D', 'F')
                     OR t.target IN ('B', 'C') AND t.moved_at > s.first_claim
                     OR t.target = 'C' AND NOT t.drops_repeats AND s.named <> 1
                     OR t.target = 'C' AND s.named > 1
                        AND (has_no_key OR s.apart > make_interval(secs => t.key_window_seconds))
                THEN s.claims
                ELSE least(s.claims, 1) END;
END $$;

-- Record that an item has had several effects. A further effect reopens a closed entry. Each finding is audited, so
-- that the review of its month shows it even if nobody has closed it.
CREATE OR REPLACE FUNCTION fencewatch.keep_double_effect(of_item bytea, of_tenant bytea, of_type text, number int)
RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.double_effect AS d (op_digest, tenant_digest, job_type, effects)
    VALUES (of_item, of_tenant, of_type, number)
    ON CONFLICT (op_digest) DO UPDATE
       SET effects = excluded.effects, at = clock_timestamp(), closed_at = NULL, closed_by = NULL
     WHERE excluded.effects > d.effects;
    IF FOUND THEN
        PERFORM fencewatch.enter('double_effect', 'applied', NULL, of_tenant, of_item,
                                 of_subject => jsonb_build_object('of', of_type, 'effects', number));
    END IF;
END $$;

-- Return whether a success is possible that an item's own attempts do not account for: a lost claim has reported one,
-- or the item has a replacement. This is much cheaper than note_double_effects.
CREATE OR REPLACE FUNCTION fencewatch.may_have_other_success(of_item bigint, digest bytea) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET plan_cache_mode = force_generic_plan AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.work_event e
                    WHERE e.item_id = of_item AND e.detail @> '{"tried": "complete", "known_claim": false}')
           OR EXISTS (SELECT FROM fencewatch.replacement r WHERE r.replaced_digest = digest);
END $$;

-- Record the double effects of an item and its replacements. A replacement has its own idempotency key, so its effect
-- adds to those of the operations before it.
CREATE OR REPLACE FUNCTION fencewatch.note_double_effects(of_item bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off SET enable_nestloop = on AS $$
DECLARE
    noted record;
BEGIN
    -- Most items have no replacement and at most one reported success. Starting the search would cost them far more.
    IF NOT EXISTS (SELECT FROM fencewatch.replacement r WHERE r.replaced_digest = of_item)
       AND NOT EXISTS (SELECT FROM fencewatch.replacement r WHERE r.new_digest = of_item)
       AND NOT EXISTS (SELECT FROM fencewatch.work_event e
                        WHERE e.item_id = (SELECT i.item_id FROM fencewatch.items() i
                                            WHERE (i.tenant_id, i.operation_id)
                                                  = (SELECT * FROM fencewatch.key_of(of_item))
                                            LIMIT 1)
                          AND e.verb IN ('complete', 'late_outcome')
                       OFFSET 1) THEN
        RETURN;
    END IF;
    FOR noted IN
    WITH RECURSIVE line (last, digest) AS (
        SELECT n.digest, n.digest FROM unnest(of_item || fencewatch.replacements_of(ARRAY[of_item])) n (digest)
        UNION
        SELECT l.last, r.replaced_digest FROM line l JOIN fencewatch.replacement r ON r.new_digest = l.digest)
    SELECT l.last, k.tenant_digest, min(t.name) AS job_type, sum(c.effects)::int AS effects
      FROM line l
      JOIN fencewatch.item_key k ON k.op_digest = l.digest
     CROSS JOIN LATERAL (SELECT i.item_id, i.job_type, i.state FROM fencewatch.items() i
                          WHERE i.tenant_id = k.tenant_id AND i.operation_id = k.operation_id
                          LIMIT 1) w
      JOIN fencewatch.job_type t ON t.name = w.job_type AND t.target NOT IN ('A', 'E')
     CROSS JOIN LATERAL (
         SELECT greatest(fencewatch.known_effect_count(w.item_id, t, (
                             SELECT o.effect_system = '?' FROM fencewatch.work_item o
                              WHERE o.tenant_id = k.tenant_id AND o.operation_id = k.operation_id)),
                         (w.state = 'succeeded' OR fencewatch.late_outcome_of(w.item_id) = 'complete')::int, 0)
         OFFSET 0) c (effects)
     GROUP BY l.last, k.tenant_digest
    HAVING sum(c.effects) > 1 AND bool_or(l.digest = l.last AND c.effects > 0) LOOP
        PERFORM fencewatch.keep_double_effect(noted.last, noted.tenant_digest, noted.job_type, noted.effects);
    END LOOP;
END $$;

-- Return the operations that replaced these ones, transitively.
CREATE OR REPLACE FUNCTION fencewatch.replacements_of(digests bytea[]) RETURNS bytea[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    WITH RECURSIVE later (digest) AS (
        SELECT r.new_digest FROM fencewatch.replacement r WHERE r.replaced_digest = ANY (digests)
        UNION
        SELECT r.new_digest FROM later l JOIN fencewatch.replacement r ON r.replaced_digest = l.digest)
    SELECT coalesce(array_agg(l.digest), '{}') FROM later l
$$;

GRANT EXECUTE ON FUNCTION fencewatch.replacements_of(bytea[]) TO fencewatch_keeping;

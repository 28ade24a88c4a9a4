-- Changes of the retention rules. Each stands between periods_before and delay_shortening, so that whatever period it
-- shortens stays in force for the grace period, however the rules interact.

-- Lock the rules against other changes, and return the periods that they give, also for these job types.
CREATE OR REPLACE FUNCTION fencewatch.periods_before(of_types text[]) RETURNS fencewatch.former_period[]
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    LOCK TABLE fencewatch.retention_rule IN SHARE ROW EXCLUSIVE MODE;
    WITH classes AS MATERIALIZED (SELECT * FROM fencewatch.data_classes(of_types))
    SELECT array_agg(jsonb_populate_record(NULL::fencewatch.former_period, to_jsonb(c) || jsonb_build_object(
               'other_than', ARRAY(SELECT DISTINCT o.job_type FROM classes o
                                    WHERE c.job_type = '' AND o.job_type <> ''),
               'days', fencewatch.kept_days(c.kind, c.job_type, c.state, 'infinity'),
               'is_chosen', (r.source <> 'default') IS TRUE,
               'ends_at', clock + fencewatch.grace_period())))
      FROM clock_timestamp() clock, classes c, fencewatch.rule_for(c.kind, c.job_type, c.state) r
     WHERE c.kind <> 'work_table'   -- archiving deletes nothing
$$;

-- Return what undo_retention needs to bring a rule back to how it is now.
CREATE OR REPLACE FUNCTION fencewatch.undo_of(of_kind text, of_type text, of_state text) RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_build_object('kind', of_kind, 'job_type', of_type, 'state', of_state,
                              'names', fencewatch.names_of(of_type), 'rows', coalesce(jsonb_agg(r), '[]'))
      FROM fencewatch.retention_rule r
     WHERE r.kind = of_kind AND r.job_type = ANY (fencewatch.names_of(of_type)) AND r.state = of_state
$$;

-- Keep in force those of the periods that are shorter now, and write an audit entry if there are any.
CREATE OR REPLACE FUNCTION fencewatch.delay_shortening(before fencewatch.former_period[], of_rule text, to_undo jsonb)
RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    DELETE FROM fencewatch.former_period f WHERE f.ends_at < clock_timestamp() - interval '1 year';
    WITH shortened AS (
        INSERT INTO fencewatch.former_period (kind, job_type, other_than, state, days, is_chosen, ends_at, undo)
        SELECT b.kind, b.job_type, b.other_than, b.state, b.days, b.is_chosen, b.ends_at, to_undo
          FROM unnest(before) b
         WHERE fencewatch.kept_days(b.kind, b.job_type, b.state, 'infinity') < b.days
        RETURNING *)
    SELECT fencewatch.enter(
               'retention_shorten', 'applied', why => fencewatch.reason_given(),
               of_subject => jsonb_build_object(
                   'of', of_rule, 'effective_at', max(s.ends_at),
                   'was', jsonb_build_object('keep_days', replace(max(s.days)::text, 'Infinity', 'for ever')),
                   'is', jsonb_build_object(
                       'keep_days', min(fencewatch.kept_days(s.kind, s.job_type, s.state, 'infinity'))::text)))
      FROM shortened s
    HAVING count(*) > 0;
    SELECT fencewatch.begin_round(true);
$$;

-- Set the retention period (null: for ever) and the owner of a kind of data, under each name of the job type.
CREATE OR REPLACE FUNCTION fencewatch.set_retention(
    of_kind text, of_type text, of_state text, days int, named_owner text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    before fencewatch.former_period[] := fencewatch.periods_before(ARRAY[of_type]);
    undo jsonb := fencewatch.undo_of(of_kind, of_type, of_state);
BEGIN
    INSERT INTO fencewatch.retention_rule AS r (kind, job_type, state, keep_days, owner, source, is_upgraded)
    SELECT of_kind, n, of_state, days, named_owner, 'user', false FROM unnest(fencewatch.names_of(of_type)) n
    ON CONFLICT (kind, job_type, state) DO UPDATE
       SET keep_days = excluded.keep_days,
           owner = excluded.owner,
           source = 'user',
           is_default = false,
           set_at = CASE WHEN (r.keep_days, r.source) IS DISTINCT FROM (excluded.keep_days, 'user')
                         THEN clock_timestamp() ELSE r.set_at END
     WHERE (r.keep_days, r.owner, r.source) IS DISTINCT FROM (excluded.keep_days, excluded.owner, 'user');
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM fencewatch.delay_shortening(before, fencewatch.name_of_row(undo), undo);
    RETURN true;
END $$;

-- Remove a user's rule. If it has replaced a default, that returns. False: no user has set such a rule.
CREATE OR REPLACE FUNCTION fencewatch.drop_retention(of_kind text, of_type text, of_state text) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    before fencewatch.former_period[] := fencewatch.periods_before(ARRAY[of_type]);
    undo jsonb := fencewatch.undo_of(of_kind, of_type, of_state);
BEGIN
    DELETE FROM fencewatch.retention_rule r
     WHERE r.kind = of_kind AND r.job_type = ANY (fencewatch.names_of(of_type)) AND r.state = of_state
       AND r.default_days IS NULL;
    IF NOT FOUND THEN
        UPDATE fencewatch.retention_rule r
           SET keep_days = nullif(r.default_days, 'Infinity'), source = 'default', is_default = r.state <> '',
               set_at = clock_timestamp()
         WHERE (r.kind, r.job_type, r.state) = (of_kind, of_type, of_state) AND r.source <> 'default';
    END IF;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM fencewatch.delay_shortening(before, fencewatch.name_of_row(undo), undo);
    RETURN true;
END $$;

-- Bring a rule back to how it was before it last shortened a period. Setting it again would not do for one from before
-- schema 23, which would then reach further. False: no such shortening is still to come.
CREATE OR REPLACE FUNCTION fencewatch.undo_retention(of_kind text, of_type text, of_state text) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    before fencewatch.former_period[] := fencewatch.periods_before(ARRAY[of_type]);
    names text[] := fencewatch.names_of(of_type);
    last fencewatch.former_period;
BEGIN
    SELECT * INTO last FROM fencewatch.former_period f
     WHERE f.undo ->> 'kind' = of_kind AND f.undo ->> 'job_type' = ANY (names) AND f.undo ->> 'state' = of_state
       AND f.ends_at > clock_timestamp() AND fencewatch.kept_days(f.kind, f.job_type, f.state, 'infinity') < f.days
     ORDER BY f.ends_at DESC
     LIMIT 1;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    UPDATE fencewatch.former_period f SET undo = NULL WHERE f.ends_at = last.ends_at;
    -- A name that the job has got since then keeps its rule, unless that is a copy of this one.
    DELETE FROM fencewatch.retention_rule r USING fencewatch.retention_rule own
     WHERE own.kind = of_kind AND last.undo -> 'names' ? own.job_type AND own.state = of_state
       AND r.kind = of_kind AND r.job_type = ANY (names) AND r.state = of_state
       AND r.keep_days IS NOT DISTINCT FROM own.keep_days;
    INSERT INTO fencewatch.retention_rule
    SELECT * FROM jsonb_populate_recordset(NULL::fencewatch.retention_rule, last.undo -> 'rows');
    PERFORM fencewatch.delay_shortening(before, fencewatch.name_of_row(last.undo), NULL);
    RETURN true;
END $$;

-- Make "for ever" the default for these kinds of data, and return their general rules to it.
CREATE OR REPLACE FUNCTION fencewatch.keep_by_default(of_kinds text[]) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.retention_rule r
       SET keep_days = NULL, default_days = 'Infinity', source = 'default', set_at = clock_timestamp()
     WHERE r.kind = ANY (of_kinds) AND r.default_days IS NOT NULL AND r.keep_days IS NOT NULL
$$;

-- Give a job these names, and the rules that only they have. Each rule then covers them all.
CREATE OR REPLACE FUNCTION fencewatch.join_with_retention(of_type text, names text[]) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    before fencewatch.former_period[] := fencewatch.periods_before(names);
BEGIN
    PERFORM fencewatch.join_names(names);
    INSERT INTO fencewatch.retention_rule (kind, job_type, state, keep_days, owner, source, is_upgraded)
    SELECT DISTINCT ON (o.kind, o.state) o.kind, of_type, o.state, o.keep_days, o.owner, o.source, o.is_upgraded
      FROM fencewatch.retention_rule o
     WHERE o.job_type = ANY (names)
     ORDER BY o.kind, o.state, o.keep_days DESC
    ON CONFLICT DO NOTHING;
    PERFORM fencewatch.delay_shortening(before, of_type, NULL);
END $$;

-- Count a kind's data that are older than the cutoff of their job type and state: those that may be deleted, and those
-- on legal hold. The job type '' stands for all that are not listed.
CREATE OR REPLACE FUNCTION fencewatch.count_due(
    of_kind text, payloads_in_bucket boolean, of_types text[], of_states text[], cutoffs timestamptz[])
RETURNS TABLE (job_type text, state text, due bigint, held bigint)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    WITH dated (job_type, state, at, is_held) AS (
        SELECT w.job_type, w.state, w.updated_at, w.is_held
          FROM fencewatch.expiring_items() w
         WHERE of_kind = 'work'
            OR of_kind = 'payload'
               AND (payloads_in_bucket OR EXISTS (SELECT FROM fencewatch.payload p
                                                   WHERE p.tenant_id = w.tenant_id AND p.payload_ref = w.payload_ref))
            OR of_kind = 'history' AND EXISTS (SELECT FROM fencewatch.work_event e WHERE e.item_id = w.item_id)
         UNION ALL
        SELECT t.job_type, t.state, t.ended_at, fencewatch.is_on_legal_hold(t.tenant_digest, NULL)
          FROM fencewatch.tombstone t
         WHERE of_kind = fencewatch.history_kind() AND t.has_history
           AND NOT EXISTS (SELECT FROM fencewatch.item_key k WHERE k.op_digest = t.op_digest)
         UNION ALL
        SELECT '', '', p.stored_at, fencewatch.has_legal_hold(ARRAY[t.tenant_digest])
          FROM fencewatch.payload p JOIN fencewatch.tenant t USING (tenant_id)
         WHERE of_kind = 'payload' AND p.stored_at < cutoffs[array_position(of_states, '')]
           AND NOT fencewatch.payload_is_shared(p.tenant_id, p.payload_ref, NULL)
         UNION ALL
        SELECT r.job_type, '', r.seen_to_at, fencewatch.has_legal_hold(ARRAY[r.tenant_digest])
          FROM fencewatch.intake_rejected r WHERE of_kind = 'message'
         UNION ALL
        SELECT c.job_type, '', c.seen_to_at, fencewatch.has_legal_hold(ARRAY[c.tenant_digest])
          FROM fencewatch.enqueue_conflict c WHERE of_kind = 'conflict'
         UNION ALL
        SELECT o.job_type, '', o.at, fencewatch.has_legal_hold(ARRAY[o.tenant_digest])
          FROM fencewatch.outbox o WHERE of_kind = 'outcome'
         UNION ALL
        SELECT '', '', e.at, fencewatch.has_legal_hold(ARRAY[e.tenant_digest])
          FROM fencewatch.audit_text t JOIN fencewatch.audit_entry e USING (entry_id) WHERE of_kind = 'reason'
         UNION ALL
        SELECT '', '', b.ended_at, fencewatch.has_legal_hold(b.tenants) FROM fencewatch.batch b WHERE of_kind = 'batch'
         UNION ALL
        SELECT '', '', r.sent_at, fencewatch.has_legal_hold(nullif(ARRAY[r.tenant_digest], '{NULL}'))
          FROM fencewatch.report r WHERE of_kind = 'report'
         UNION ALL
        SELECT '', '', s.expire_date, false FROM fencewatch.django_session s WHERE of_kind = 'session'
         UNION ALL
        SELECT '', '', k.at, false FROM fencewatch.action_token k WHERE of_kind = 'form')
    SELECT c.job_type, c.state, count(*) FILTER (WHERE NOT d.is_held), count(*) FILTER (WHERE d.is_held)
      FROM dated d
      JOIN unnest(of_types, of_states, cutoffs) c (job_type, state, cutoff)
        ON c.job_type = CASE WHEN d.job_type = ANY (of_types) THEN d.job_type ELSE '' END
       AND c.state = CASE d.state WHEN 'gone' THEN 'unknown' ELSE d.state END
     WHERE d.at < c.cutoff
     GROUP BY c.job_type, c.state
$$;

CREATE TRIGGER enter_administration AFTER INSERT OR UPDATE OR DELETE ON retention_rule
    FOR EACH ROW EXECUTE FUNCTION fencewatch.enter_administration();
ALTER TABLE retention_rule ENABLE ALWAYS TRIGGER enter_administration;

-- The role that deletes these data is the one that sees them all.
CREATE POLICY keeping_read ON action_token FOR SELECT TO fencewatch_keeping USING (true);
GRANT USAGE, CREATE ON SCHEMA fencewatch TO fencewatch_keeping;
ALTER FUNCTION fencewatch.count_due OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping;
SET LOCAL ROLE fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.count_due TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

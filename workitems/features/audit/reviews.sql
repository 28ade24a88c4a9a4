-- Reviews of the audit log. Marks and sign-offs are audit entries themselves, so they are sealed, kept and restored
-- with the log. Both need the permissions `sign_off` and `read_audit`.

-- The months of a period such as 2026-11 or 2026-Q4, in UTC. Any other text gives no rows.
CREATE OR REPLACE FUNCTION fencewatch.months_of(of_period text)
RETURNS TABLE (month text, since timestamptz, until timestamptz)
LANGUAGE sql STABLE ROWS 3 SET search_path = pg_catalog, pg_temp AS $$
    SELECT to_char(d.day, 'YYYY-MM'), d.day AT TIME ZONE 'UTC', (d.day + interval '1 month') AT TIME ZONE 'UTC'
      FROM regexp_match(of_period, '^(2[0-9]{3})-(?:(0[1-9]|1[0-2])|Q([1-4]))$') p (part),
           generate_series(coalesce(p.part[2]::int, 3 * p.part[3]::int - 2),
                           coalesce(p.part[2]::int, 3 * p.part[3]::int)) n,
           make_timestamp(p.part[1]::int, n, 1, 0, 0, 0) d (day)
$$;

-- True if an entry is of this kind of exception (features/audit/kinds.py); an entry is of one kind at most. The planner
-- inlines the function, so a constant kind can use the index of verbs. check_audit.py repeats these rules in `kind_of`.
CREATE OR REPLACE FUNCTION fencewatch.is_of_kind(
    kind text, verb text, outcome text, subject jsonb, second_person bigint)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE kind
    WHEN 'refusals' THEN outcome = 'refused'
    WHEN 'undecidable' THEN outcome = 'undecidable'
    ELSE outcome = 'applied' AND CASE kind
        WHEN 'reveals' THEN verb IN ('reveal', 'export_ids', 'search', 'export_audit')
        WHEN 'overrides' THEN
            verb IN ('cut_over', 'approve', 'redrive', 'run_elsewhere', 'rule_loosen', 'confirm_lossless',
                     'end_resend_period', 'lift_legal_hold', 'resume')
            AND CASE verb WHEN 'cut_over' THEN subject ? 'missing'
                          WHEN 'approve' THEN subject ?| '{payload,verdict_stands_in}'
                          WHEN 'redrive' THEN subject ? 'verdict_stands_in'
                          WHEN 'run_elsewhere' THEN subject ? 'verdict_stands_in'
                          ELSE (subject ? 'effective_at') IS NOT TRUE END IS TRUE
        -- Entries from before schema 23 lack `effective_at`, and keep the kind under which they were signed off.
        WHEN 'destruction' THEN
            verb IN ('erase', 'agree_erasure', 'retention_shorten', 'lift_legal_hold')
            AND (subject ? 'effective_at') IS TRUE
        -- Entries of earlier releases lack `against_system`. There, only the second approver hints at it.
        WHEN 'verdicts' THEN
            verb = 'verdict'
            AND coalesce(subject -> 'against_system' = 'true',
                         second_person IS NOT NULL AND subject ->> 'verdict' <> 'did_not_happen') IS TRUE
        WHEN 'rights' THEN verb IN (
            'member_add', 'member_remove', 'member_change', 'team_add', 'team_remove', 'team_change',
            'member_until', 'team_until', 'team_strict', 'right_give', 'right_take', 'right_change', 'rights_limit',
            'account_deactivate', 'account_activate', 'account_delete',
            'worker_allow', 'worker_withdraw', 'worker_change', 'producer_add', 'producer_revoke', 'producer_change',
            'invitation_create', 'invitation_revoke', 'invitation_use', 'person_confirm', 'person_separate',
            'password_link_create', 'password_link_revoke', 'password_link_use',
            'sign_in_link_create', 'sign_in_link_use', 'second_factor_reset', 'account_email',
            'group_add', 'group_remove', 'identity_link', 'identity_unlink',
            'webhook_token_add', 'webhook_token_revoke')
        WHEN 'doubles' THEN verb IN ('double_effect', 'close_double') END END;

-- True if an entry is of any kind of exception.
CREATE OR REPLACE FUNCTION fencewatch.is_exception(verb text, outcome text, subject jsonb, second_person bigint)
RETURNS boolean LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN fencewatch.is_of_kind('refusals', verb, outcome, subject, second_person)
    OR fencewatch.is_of_kind('undecidable', verb, outcome, subject, second_person)
    OR fencewatch.is_of_kind('reveals', verb, outcome, subject, second_person)
    OR fencewatch.is_of_kind('overrides', verb, outcome, subject, second_person)
    OR fencewatch.is_of_kind('destruction', verb, outcome, subject, second_person)
    OR fencewatch.is_of_kind('verdicts', verb, outcome, subject, second_person)
    OR fencewatch.is_of_kind('rights', verb, outcome, subject, second_person)
    OR fencewatch.is_of_kind('doubles', verb, outcome, subject, second_person);

-- The tenants that the user may review. A reviewer of all tenants gets an array of one null.
CREATE OR REPLACE FUNCTION fencewatch.reviewed_tenants() RETURNS bytea[]
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN fencewatch.person_may('sign_off', NULL) AND fencewatch.person_may('read_audit', NULL)
                THEN ARRAY[NULL::bytea]
                ELSE ARRAY(SELECT unnest(fencewatch.tenants_open_to('sign_off'))
                           INTERSECT
                           SELECT unnest(fencewatch.tenants_open_to('read_audit'))
                           ORDER BY 1) END
$$;

-- The figures that the user would sign for a period: an array with one object for each of reviewed_tenants(). Plans
-- are made for each call, so that a tenant's entries are read by that tenant's index. A copy is no exception for a
-- reviewer of all tenants, who has its original.
CREATE OR REPLACE FUNCTION fencewatch.review_figures(of_period text) RETURNS jsonb
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    person bigint := fencewatch.context_user();
    figures jsonb := '[]';
    tenant bytea;
    m record;
    counted record;
    marked record;
    by_month jsonb;
    totals bigint[];
BEGIN
    FOREACH tenant IN ARRAY fencewatch.reviewed_tenants() LOOP
        by_month := '{}';
        totals := '{0,0,0,0,0}';
        FOR m IN SELECT * FROM fencewatch.months_of(of_period) LOOP
            SELECT coalesce(sum(g.entries), 0) AS entries, coalesce(sum(g.exceptions), 0) AS exceptions,
                   coalesce(sum(g.entries) FILTER (WHERE fencewatch.are_tied(person, g.actor)
                                                      OR fencewatch.are_tied(person, g.second_person)), 0) AS own
              INTO counted
              FROM (SELECT e.actor, e.second_person, count(*) AS entries,
                           count(*) FILTER (WHERE fencewatch.is_exception(e.verb, e.outcome, e.subject, e.second_person)
                                              AND (tenant IS NOT NULL OR e.subject -> 'copy_of' IS NULL)) AS exceptions
                      FROM fencewatch.audit_entry e
                     WHERE e.at >= m.since AND e.at < m.until AND (tenant IS NULL OR e.tenant_digest = tenant)
                     GROUP BY e.actor, e.second_person) g;
            SELECT coalesce(sum(k.marks), 0) AS marks, count(*) FILTER (WHERE k.newest = 'follow_up') AS follow_ups,
                   count(*) FILTER (WHERE (SELECT fencewatch.is_exception(x.verb, x.outcome, x.subject, x.second_person)
                                                  AND (tenant IS NOT NULL OR x.subject -> 'copy_of' IS NULL)
                                             FROM fencewatch.audit_entry x WHERE x.entry_id = k.entry)) AS exceptions
              INTO marked
              FROM (SELECT (e.subject ->> 'entry')::bigint AS entry, count(*) AS marks,
                           (array_agg(e.subject ->> 'mark' ORDER BY e.entry_id DESC))[1] AS newest
                      FROM fencewatch.audit_entry e
                     WHERE e.verb = 'mark_entry' AND e.outcome = 'applied' AND e.at >= m.since
                       AND e.subject ->> 'month' = m.month AND (tenant IS NULL OR e.tenant_digest = tenant)
                     GROUP BY 1) k;
            by_month := by_month || jsonb_build_object(
                m.month, jsonb_build_object('entries', counted.entries, 'marks', marked.marks));
            totals := ARRAY[totals[1] + counted.entries, totals[2] + counted.own, totals[3] + marked.follow_ups,
                            totals[4] + counted.exceptions, totals[5] + counted.exceptions - marked.exceptions];
        END LOOP;
        figures := figures || jsonb_build_object(
            'tenant', encode(tenant, 'hex'), 'entries', totals[1], 'own_entries', totals[2], 'follow_ups', totals[3],
            'exceptions', totals[4], 'unmarked', totals[5], 'by_month', by_month);
    END LOOP;
    RETURN figures;
END $$;

-- The code of the reason why the user cannot sign off a period up to this seal, or null.
CREATE OR REPLACE FUNCTION fencewatch.sign_off_fault(of_period text, of_seal bigint, of_chained bytea) RETURNS text
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    tenants bytea[] := fencewatch.reviewed_tenants();
    p record;
BEGIN
    SELECT min(m.since) AS since, max(m.until) AS until INTO p FROM fencewatch.months_of(of_period) m;
    RETURN CASE
        WHEN cardinality(tenants) = 0 THEN 'not_permitted'
        WHEN p.until IS NULL THEN 'no_such_period'
        WHEN p.until > clock_timestamp() THEN 'not_ended'
        WHEN fencewatch.suspension() IS NOT NULL THEN 'suspended'
        ELSE coalesce(
            (SELECT min(n.fault)
               FROM (SELECT u.entry_id, 'not_sealed' AS fault FROM fencewatch.audit_unsealed u
                     UNION ALL
                     SELECT l.entry_id, 'changed_meanwhile' FROM fencewatch.audit_leaf l WHERE l.seal_id > of_seal) n
               JOIN fencewatch.audit_entry e ON e.entry_id = n.entry_id
              WHERE e.at >= p.since AND e.at < p.until AND (tenants[1] IS NULL OR e.tenant_digest = ANY (tenants))),
            CASE WHEN fencewatch.sealed_up_to() IS NULL THEN 'not_sealed'
                 WHEN NOT EXISTS (SELECT FROM fencewatch.audit_seal s
                                   WHERE s.seal_id = of_seal AND s.chained = of_chained)
                 THEN 'changed_meanwhile' END) END;
END $$;

-- True if the user has signed off the same figures before, whatever the seal was then.
CREATE OR REPLACE FUNCTION fencewatch.has_signed(of_tenant bytea, figures jsonb) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT EXISTS (SELECT FROM fencewatch.audit_entry e
                    WHERE e.verb = 'sign_off' AND e.outcome = 'applied' AND e.subject @> figures
                      AND e.actor = (SELECT fencewatch.context_user())
                      AND e.tenant_digest IS NOT DISTINCT FROM of_tenant)
$$;

-- Sign off a period, provided that the seal and review_figures() are still those that the user saw. Each tenant gets an
-- entry with its own figures; a reviewer of all tenants gets one entry without a tenant. A repeat writes nothing.
-- Otherwise every tenant gets an entry, also one that is signed already, because may_read_note goes by these entries.
CREATE OR REPLACE FUNCTION fencewatch.sign_off(
    of_period text, seen_seal bigint, seen_chained bytea, seen_figures bytea, why text,
    OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    note text := nullif(btrim(why, E' \t\r\n'), '');
    tenants bytea[] := fencewatch.reviewed_tenants();
    figures jsonb;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('fencewatch.review', fencewatch.context_user()));
    -- One statement, so that the figures and the fault come from one snapshot.
    SELECT f.fault, CASE WHEN f.fault IS NULL THEN fencewatch.review_figures(of_period) END INTO because, figures
      FROM fencewatch.sign_off_fault(of_period, seen_seal, seen_chained) f (fault);
    because := coalesce(because, CASE WHEN char_length(note) > 2000 THEN 'note_too_long'
                                      WHEN fencewatch.names_an_item(note) THEN 'note_names_the_item'
                                      WHEN sha256(convert_to(figures::text, 'UTF8')) IS DISTINCT FROM seen_figures
                                      THEN 'changed_meanwhile' END);
    IF because IS NOT NULL THEN
        outcome := CASE because WHEN 'changed_meanwhile' THEN 'changed' ELSE 'refused' END;
        PERFORM fencewatch.enter('sign_off', outcome, because, CASE cardinality(tenants) WHEN 1 THEN tenants[1] END,
                                 of_subject => (SELECT jsonb_build_object('of', of_period)
                                                  FROM fencewatch.months_of(of_period) LIMIT 1));
        RETURN;
    END IF;
    outcome := 'applied';
    PERFORM fencewatch.enter('sign_off', outcome, NULL, t.tenant, why => note,
                             of_subject => t.signed || jsonb_build_object('seal', seen_seal,
                                                                          'chained', encode(seen_chained, 'hex')))
       FROM (SELECT s.*, bool_and(fencewatch.has_signed(s.tenant, s.signed)) OVER () AS is_repeated
               FROM (SELECT decode(f ->> 'tenant', 'hex') AS tenant,
                            (f - 'tenant') || jsonb_build_object(
                                'of', of_period,
                                'covers', CASE WHEN f ->> 'tenant' IS NULL THEN 'all tenants' ELSE 'this tenant' END)
                            AS signed
                       FROM jsonb_array_elements(figures) f) s) t
      WHERE NOT t.is_repeated;
END $$;

-- Those of these entries that the user may review. `is_repeated`: the newest mark is this user's, with this note.
CREATE OR REPLACE FUNCTION fencewatch.entries_to_mark(of_entries bigint[], of_mark text, note text)
RETURNS TABLE (entry_id bigint, month text, tenant_digest bytea, op_digest bytea, is_repeated boolean)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH chosen AS MATERIALIZED (
        SELECT e.entry_id, e.at, e.tenant_digest, e.op_digest, r.person
          FROM (SELECT fencewatch.reviewed_tenants() AS tenants, fencewatch.context_user() AS person OFFSET 0) r
          JOIN fencewatch.audit_entry e ON r.tenants = ARRAY[NULL::bytea] OR e.tenant_digest = ANY (r.tenants)
         WHERE e.entry_id = ANY (of_entries)),
    -- No index leads from an entry to its marks, so they are read once for all the entries.
    newest AS MATERIALIZED (
        SELECT DISTINCT ON (1) (k.subject ->> 'entry')::bigint AS entry, k.entry_id, k.actor,
               k.subject ->> 'mark' AS mark
          FROM fencewatch.audit_entry k
         WHERE k.verb = 'mark_entry' AND k.outcome = 'applied' AND k.at >= (SELECT min(c.at) FROM chosen c)
           AND k.subject ->> 'entry' = ANY ((SELECT of_entries::text[])::text[])
         ORDER BY 1, k.at DESC)
    SELECT e.entry_id, to_char(e.at AT TIME ZONE 'UTC', 'YYYY-MM'), e.tenant_digest, e.op_digest,
           (k.actor, k.mark, (SELECT t.reason FROM fencewatch.audit_text t WHERE t.entry_id = k.entry_id))
           IS NOT DISTINCT FROM (e.person, of_mark, note)
      FROM chosen e
      LEFT JOIN newest k ON k.entry = e.entry_id
     ORDER BY e.entry_id
$$;

-- Mark 1 to 500 entries as `fine` or `follow_up`: all or none. The newest mark of an entry counts. A mark has the
-- tenant and the item of its entry, so that an erasure finds its note. A repeat writes nothing; otherwise every
-- entry gets the mark, as in sign_off.
CREATE OR REPLACE FUNCTION fencewatch.mark_entries(of_entries bigint[], of_mark text, why text,
    OUT outcome text, OUT because text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    note text := nullif(btrim(why, E' \t\r\n'), '');
    tenants bytea[] := fencewatch.reviewed_tenants();
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('fencewatch.review', fencewatch.context_user()));
    because := CASE WHEN cardinality(tenants) = 0 THEN 'not_permitted'
                    WHEN coalesce(of_mark NOT IN ('fine', 'follow_up'), true) THEN 'no_such_mark'
                    WHEN coalesce(cardinality(of_entries) NOT BETWEEN 1 AND 500, true) THEN 'nothing_chosen'
                    WHEN of_mark = 'follow_up' AND note IS NULL THEN 'note_missing'
                    WHEN char_length(note) > 2000 THEN 'note_too_long' END;
    IF because IS NULL THEN
        SELECT CASE WHEN count(*) <> (SELECT count(DISTINCT n) FROM unnest(of_entries) n) THEN 'no_such_entry'
                    WHEN fencewatch.names_an_item(note, array_agg(e.op_digest)) THEN 'note_names_the_item' END
          INTO because
          FROM fencewatch.entries_to_mark(of_entries, of_mark, note) e;
    END IF;
    outcome := CASE WHEN because IS NULL THEN 'applied' ELSE 'refused' END;
    IF because IS NOT NULL THEN
        PERFORM fencewatch.enter('mark_entry', outcome, because, CASE cardinality(tenants) WHEN 1 THEN tenants[1] END);
        RETURN;
    END IF;
    PERFORM fencewatch.enter('mark_entry', outcome, NULL, e.tenant_digest, e.op_digest, why => note,
                             of_subject => jsonb_build_object('entry', e.entry_id, 'month', e.month, 'mark', of_mark))
       FROM (SELECT m.*, bool_and(m.is_repeated) OVER () AS are_repeated
               FROM fencewatch.entries_to_mark(of_entries, of_mark, note) m) e
      WHERE NOT e.are_repeated;
END $$;

-- True if the user may read the log of every tenant that the note of a mark or a sign-off is about: those of all the
-- entries that its transaction wrote. The minute bounds the search, since a signed context ends sooner.
CREATE OR REPLACE FUNCTION fencewatch.may_read_note(of_entry bigint) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(array_agg(o.tenant_digest) <@ fencewatch.tenants_open_to('read_audit'), false)
      FROM fencewatch.audit_entry e
     CROSS JOIN LATERAL (
         SELECT s.tenant_digest FROM fencewatch.audit_entry s
          WHERE s.verb = e.verb AND s.at BETWEEN e.at - interval '1 minute' AND e.at + interval '1 minute'
            AND s.xid = e.xid AND s.actor IS NOT DISTINCT FROM e.actor
         UNION ALL
         -- Before schema 14, which added `unmarked`, a sign-off skipped the tenants that the user had signed already.
         SELECT s.tenant_digest FROM fencewatch.audit_entry s
          WHERE e.verb = 'sign_off' AND NOT e.subject ? 'unmarked'
            AND s.verb = 'sign_off' AND s.outcome = 'applied' AND s.at < e.at AND s.actor = e.actor
            AND s.subject -> 'of' = e.subject -> 'of') o
     WHERE e.entry_id = of_entry AND e.verb IN ('mark_entry', 'sign_off')
$$;

CREATE POLICY web_whole_note ON audit_text AS RESTRICTIVE FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.person_may('read_audit', NULL))
           OR (SELECT e.verb NOT IN ('mark_entry', 'sign_off') OR fencewatch.may_read_note(e.entry_id)
                 FROM fencewatch.audit_entry e WHERE e.entry_id = audit_text.entry_id) IS NOT FALSE);

GRANT EXECUTE ON FUNCTION
    fencewatch.months_of, fencewatch.reviewed_tenants, fencewatch.review_figures, fencewatch.sign_off_fault,
    fencewatch.has_signed, fencewatch.entries_to_mark
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.review_figures, fencewatch.sign_off_fault, fencewatch.sign_off, fencewatch.mark_entries,
    fencewatch.is_of_kind, fencewatch.may_read_note
    TO fencewatch_web;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_actions;
ALTER FUNCTION fencewatch.sign_off OWNER TO fencewatch_actions;
ALTER FUNCTION fencewatch.mark_entries OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_actions;

-- The approval rule of a job type that the team's own workers run: `two` people decide, `one` person does, or a second
-- run is `harmless`. A job type without a rule follows the default, which is stored under the empty name. These
-- functions read the rules, and features/accounts/rule_changes.sql changes them.

-- True if this installation has approval rules. Shards have none, because each would keep its own.
CREATE OR REPLACE FUNCTION fencewatch.has_approval_rules() RETURNS boolean
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.attachment a WHERE NOT a.is_temporary)
           OR EXISTS (SELECT FROM fencewatch.adoption a WHERE a.flipped_at IS NOT NULL)
              AND NOT EXISTS (SELECT FROM fencewatch.parcel_key);
END $$;

-- The code that says why a job type cannot be harmless, or null. `legacy` stands for rows of any kind, and so may a
-- name that was cut at 100 characters.
CREATE OR REPLACE FUNCTION fencewatch.harmless_fault(t fencewatch.job_type) RETURNS text
LANGUAGE sql IMMUTABLE
RETURN CASE WHEN t.name IS NULL OR t.name = 'legacy' OR char_length(t.name) = 100 THEN 'not_one_job_type'
            WHEN t.reconciles THEN 'has_lookup' END;

-- True if the job types file has a `target` or `second_person` for this job type. A keeper from before schema 32 does
-- not say so, but stores their values.
CREATE OR REPLACE FUNCTION fencewatch.is_ruled_by_file(t fencewatch.job_type) RETURNS boolean
LANGUAGE sql IMMUTABLE
RETURN (t.file_sets_rule OR t.target <> 'D' OR t.second_person <> '[]') IS TRUE;

-- The rule that the team has chosen for a job type, whatever its file says. For null, it is the default. A job type
-- that has got a lookup is no longer harmless.
CREATE OR REPLACE FUNCTION fencewatch.chosen_rule(t fencewatch.job_type) RETURNS text
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN coalesce((SELECT r.rule FROM fencewatch.approval_rule r
                      WHERE r.job_type IN (t.name, '')
                        AND (r.rule IN ('two', 'one') OR r.rule = 'harmless' AND fencewatch.harmless_fault(t) IS NULL)
                      ORDER BY r.job_type = ''
                      LIMIT 1), 'two');
END $$;

-- The rule in force for a job type, or null if its code or its file decides instead.
CREATE OR REPLACE FUNCTION fencewatch.rule_of(t fencewatch.job_type) RETURNS text
LANGUAGE sql VOLATILE
RETURN CASE WHEN (t.name = 'legacy' OR t.declared_at IS NOT NULL) AND NOT fencewatch.is_ruled_by_file(t)
                 AND fencewatch.has_approval_rules()
            THEN fencewatch.chosen_rule(t) END;

-- True unless the prefixes of the job types file have changed, and the keeper has yet to give this item its new type.
CREATE OR REPLACE FUNCTION fencewatch.has_current_type(w fencewatch.work_item) RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (SELECT FROM fencewatch.attachment a WHERE a.names -> 'columns' ->> 'job_type' <> '')
           OR w.job_type = fencewatch.type_of_row(w.operation_id, w.payload_ref);
END $$;

-- The rule by which one person decides about this item, `one` or `harmless`. Null if it has neither.
CREATE OR REPLACE FUNCTION fencewatch.loose_rule_of(w fencewatch.work_item, t fencewatch.job_type) RETURNS text
LANGUAGE plpgsql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    rule text := nullif(fencewatch.rule_of(t), 'two');
BEGIN
    RETURN CASE WHEN rule IS NOT NULL AND fencewatch.has_current_type(w) THEN rule END;
END $$;

-- True if a job types file or the team's rule says that a repeat of this item does no harm.
CREATE OR REPLACE FUNCTION fencewatch.is_safe_to_repeat(of_item bytea) RETURNS boolean
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN EXISTS (
        SELECT FROM fencewatch.work_item w
          JOIN fencewatch.job_type t ON t.name = w.job_type
         WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))
           AND CASE WHEN t.declared_at IS NOT NULL AND (t.target = 'E' OR fencewatch.rule_of(t) = 'harmless')
                    THEN fencewatch.has_current_type(w) END);
END $$;

-- What the audit entry of an action that lets this item run says of its rule, as keys for the entry's subject.
CREATE OR REPLACE FUNCTION fencewatch.about_rule(of_item bytea) RETURNS jsonb
LANGUAGE plpgsql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN coalesce((SELECT jsonb_strip_nulls(jsonb_build_object(
                                'approval_rule', fencewatch.loose_rule_of(w, t),
                                'safe_to_repeat', nullif(fencewatch.is_safe_to_repeat(of_item), false)))
                       FROM fencewatch.work_item w
                       JOIN fencewatch.job_type t ON t.name = w.job_type
                      WHERE (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_item))), '{}');
END $$;

-- The rules in force, by job type, of these job types or of all (null).
CREATE OR REPLACE FUNCTION fencewatch.rules_in_force(of_types text[]) RETURNS jsonb
LANGUAGE sql VOLATILE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT jsonb_strip_nulls(coalesce(jsonb_object_agg(t.name, fencewatch.rule_of(t)), '{}'))
      FROM fencewatch.job_type t
     WHERE of_types IS NULL OR t.name = ANY (of_types)
$$;

-- True if anybody could be this user's second approver for an action in a tenant.
CREATE OR REPLACE FUNCTION fencewatch.has_second_approver(of_verb text, of_tenant bytea, of_type text) RETURNS boolean
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.context_sees(of_tenant) AND EXISTS (
        SELECT FROM (SELECT DISTINCT m.user_id FROM fencewatch.membership m
                      WHERE m.tenant_digest IS NULL OR m.tenant_digest = of_tenant OFFSET 0) other
         WHERE CASE WHEN fencewatch.not_theirs(of_verb, of_tenant, of_type, other.user_id) IS NULL
                    THEN NOT fencewatch.same_person(other.user_id, (SELECT fencewatch.context_user())) END)
$$;

-- As with job_type, the owner role reads the table, and only an audited function of fencewatch_actions writes it.
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON approval_rule
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE approval_rule ENABLE ALWAYS TRIGGER never_truncated;
REVOKE INSERT, UPDATE, DELETE, TRUNCATE ON approval_rule FROM fencewatch_owner;
GRANT SELECT, INSERT, UPDATE ON approval_rule TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.is_safe_to_repeat, fencewatch.about_rule, fencewatch.rules_in_force, fencewatch.chosen_rule
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.rules_in_force, fencewatch.has_second_approver TO fencewatch_web;

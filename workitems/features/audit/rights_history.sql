-- The history of rights. It has no table: audit entries are never removed, and retention deletes only their reasons.
-- features/audit/rights_history.py turns the entries and today's rows into periods.

-- Audit that an account was deactivated, activated, or deleted while it had a role. A shard's sync replaces a changed
-- row by deleting and inserting it, so a deletion is judged at the commit.
CREATE OR REPLACE FUNCTION fencewatch.enter_account() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    active boolean := CASE TG_OP WHEN 'UPDATE' THEN NEW.is_active
                                 ELSE (SELECT u.is_active FROM fencewatch.auth_user u WHERE u.id = OLD.id) END;
BEGIN
    IF active IS DISTINCT FROM OLD.is_active
       AND (active IS NOT NULL OR EXISTS (SELECT FROM fencewatch.membership m WHERE m.user_id = OLD.id)) THEN
        PERFORM fencewatch.enter(CASE WHEN active THEN 'account_activate' WHEN NOT active THEN 'account_deactivate'
                                      ELSE 'account_delete' END, 'applied',
                                 of_subject => jsonb_build_object('user_id', OLD.id), why => fencewatch.reason_given());
    END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER account_changed AFTER UPDATE ON auth_user FOR EACH ROW WHEN (OLD.is_active <> NEW.is_active)
    EXECUTE FUNCTION fencewatch.enter_account();
CREATE CONSTRAINT TRIGGER account_deleted AFTER DELETE ON auth_user INITIALLY DEFERRED FOR EACH ROW
    EXECUTE FUNCTION fencewatch.enter_account();
ALTER TABLE auth_user ENABLE ALWAYS TRIGGER account_changed, ENABLE ALWAYS TRIGGER account_deleted;

-- Earlier releases did not audit accounts.
UPDATE this_database
   SET accounts_audited_since = CASE WHEN EXISTS (SELECT FROM auth_user) THEN clock_timestamp() ELSE '-infinity' END
 WHERE accounts_audited_since IS NULL;

-- Return what the user may know about rights: those in the tenants that the user audits (or in `of_tenant` alone),
-- those in all tenants, and the teams and accounts of their holders. A row with an entry is a change, and `is_held`
-- tells a grant from a removal. A row without an entry is held now. Three more kinds tell the limits of the record:
-- `start` of the log, since when `accounts` are audited, and an `unclear` entry, which an earlier release wrote for an
-- UPDATE, with only the changed columns. A right that outlived its end date is removed at that date, by `end date`.
CREATE OR REPLACE FUNCTION fencewatch.rights_record(of_tenant bytea)
RETURNS TABLE (kind text, user_id bigint, role text, name text, tenant_digest bytea, label text, is_held boolean,
               at timestamptz, entry_id bigint, actor bigint, os_user text, db_role text)
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH facts (kind, user_id, role, name, tenant_digest, is_held, at, entry_id, actor, os_user, db_role) AS (
        SELECT v.kind, (r.named ->> 'user_id')::bigint, r.named ->> 'role', r.named ->> v.name_key,
               CASE v.kind WHEN 'role' THEN e.tenant_digest END,   -- teams and accounts count in every tenant
               v.is_held, coalesce(d.ended_at, e.at), e.entry_id, CASE WHEN d.ended_at IS NULL THEN e.actor END,
               CASE WHEN d.ended_at IS NULL THEN e.os_user END,
               CASE WHEN d.ended_at IS NULL THEN e.db_role ELSE 'end date' END
          FROM (VALUES ('member_add', 'role', 'role', true), ('member_remove', 'role', 'role', false),
                       ('team_add', 'team', 'team', true), ('team_remove', 'team', 'team', false),
                       ('right_give', 'permission', 'verb', true), ('right_take', 'permission', 'verb', false),
                       ('account_deactivate', 'inactive', '', true), ('account_delete', 'inactive', '', true),
                       ('account_activate', 'inactive', '', false), ('member_change', 'unclear', '', NULL),
                       ('team_change', 'unclear', '', NULL), ('right_change', 'unclear', '', NULL))
               v (verb, kind, name_key, is_held)
          JOIN fencewatch.audit_entry e ON e.verb = v.verb AND e.outcome = 'applied'
         CROSS JOIN LATERAL (SELECT coalesce(nullif(e.subject -> 'is', 'null'), e.subject -> 'was', e.subject))
               r (named)
          LEFT JOIN LATERAL (SELECT (r.named ->> 'ends_at')::timestamptz) d (ended_at)
                 ON NOT v.is_held AND d.ended_at < e.at
         WHERE r.named <> 'null' AND NOT e.subject ? 'copy_of'
        UNION ALL
        SELECT 'role', m.user_id, m.role, m.role, m.tenant_digest, f.counts,
               CASE WHEN f.counts THEN m.created_at ELSE m.ends_at END, NULL, NULL, NULL,
               CASE WHEN NOT f.counts THEN 'end date' END
          FROM fencewatch.membership m, fencewatch.in_force(m.ends_at) f (counts)
        UNION ALL
        SELECT 'team', m.user_id, NULL, m.team, NULL, f.counts, CASE WHEN NOT f.counts THEN m.ends_at END, NULL, NULL,
               NULL, CASE WHEN NOT f.counts THEN 'end date' END
          FROM fencewatch.team_member m, fencewatch.in_force(m.ends_at) f (counts)
        UNION ALL
        SELECT 'permission', NULL, r.role, r.verb, NULL, true, NULL, NULL, NULL, NULL, NULL FROM fencewatch.verb_right r
        UNION ALL
        SELECT 'start', NULL, NULL, NULL, NULL, NULL, min(e.at), NULL, NULL, NULL, NULL FROM fencewatch.audit_entry e
        UNION ALL
        SELECT 'accounts', NULL, NULL, NULL, NULL, NULL, nullif(d.accounts_audited_since, '-infinity'),
               NULL, NULL, NULL, NULL
          FROM fencewatch.this_database d),
    in_sight AS (
        SELECT * FROM facts f
         WHERE (SELECT fencewatch.may_somewhere('read_audit'))
           AND (f.tenant_digest IS NULL
                OR f.tenant_digest = coalesce(of_tenant, f.tenant_digest)
                   AND ((SELECT fencewatch.person_may('read_audit', NULL))
                        OR f.tenant_digest = ANY ((SELECT fencewatch.tenants_open_to('read_audit'))::bytea[])))),
    holders AS (SELECT DISTINCT s.user_id FROM in_sight s WHERE s.kind = 'role')
    SELECT s.kind, s.user_id, s.role, s.name, s.tenant_digest, t.label, s.is_held, s.at, s.entry_id, s.actor, s.os_user,
           s.db_role
      FROM in_sight s
      LEFT JOIN fencewatch.tenant t ON t.tenant_digest = s.tenant_digest
     WHERE s.user_id IS NULL OR s.user_id IN (SELECT h.user_id FROM holders h)
    UNION ALL
    SELECT 'inactive', h.user_id, NULL, NULL, NULL, NULL, true, NULL, NULL, NULL, NULL, NULL
      FROM holders h
      LEFT JOIN fencewatch.auth_user u ON u.id = h.user_id
     WHERE coalesce(NOT u.is_active,
                    h.user_id IN (SELECT f.user_id FROM facts f
                                   WHERE f.kind = 'inactive' OR f.kind = 'role' AND f.entry_id IS NULL))
$$;

GRANT EXECUTE ON FUNCTION fencewatch.rights_record(bytea) TO fencewatch_web;

-- The append-only audit log, with one entry per decision. Only fencewatch.enter and triggers write it.

-- Return the id of the account that an entry is about, or null. Roles, invitations and assignments name a user too, but
-- belong to the tenants of the role or the work.
CREATE OR REPLACE FUNCTION fencewatch.account_concerned(of_verb text, of_subject jsonb) RETURNS bigint
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(of_subject ->> 'user_id', of_subject #>> '{is,user_id}', of_subject #>> '{was,user_id}')::bigint
     WHERE of_verb ~ '^(account|password|sign_in|second_factor|recovery|tokens?|identity|person|team)_'
$$;

-- Return the tenants in which an account has a role (null: all tenants), each with the roles that `person` has there.
-- A role from a group counts beyond its end, because a sign-in renews it. So does a role that this transaction has
-- removed, because the same reason is about it. `is_outsider`: `person` is another user, without a role in that tenant.
CREATE OR REPLACE FUNCTION fencewatch.tenants_of_account(account bigint, person bigint)
RETURNS TABLE (tenant_digest bytea, actor_rights text[], is_outsider boolean)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.tenant_digest, r.roles, coalesce(person <> account AND r.roles = '{}', false)
      FROM (SELECT m.tenant_digest FROM fencewatch.membership m
             WHERE m.user_id = account AND (fencewatch.in_force(m.ends_at) OR m.from_group IS NOT NULL)
             UNION
            SELECT e.tenant_digest FROM fencewatch.audit_entry e
             WHERE e.verb = 'member_remove' AND e.at > (SELECT clock_timestamp() - interval '1 minute')
               AND e.xid = pg_current_xact_id() AND e.outcome = 'applied'
               AND e.subject #>> '{was,user_id}' = account::text) t
     CROSS JOIN LATERAL (SELECT coalesce(array_agg(DISTINCT m.role ORDER BY m.role), '{}')
                           FROM fencewatch.membership m
                          WHERE m.user_id = person AND fencewatch.in_force(m.ends_at)
                            AND (m.tenant_digest IS NULL OR m.tenant_digest = t.tenant_digest)) r (roles)
$$;

-- Copy an entry without a tenant into each tenant of the account that it is about. The reason may concern any of them,
-- so a copy has none, and only the details that name no tenant. An outsider stays unnamed, and an outsider's failed
-- attempt is not copied. A role in all tenants gets no copies: each would cost one entry for every tenant.
CREATE OR REPLACE FUNCTION fencewatch.copy_to_tenants(e fencewatch.audit_entry, account bigint) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.audit_entry (actor, actor_rights, os_user, verb, outcome, outcome_reason, tenant_digest,
                                        subject, request_id, software_version)
    SELECT known.actor, t.actor_rights, known.os_user, e.verb, e.outcome, e.outcome_reason, t.tenant_digest,
           d.details || jsonb_strip_nulls(jsonb_build_object('copy_of', e.entry_id, 'user_id', account,
                                                             'by_outsider', nullif(t.is_outsider, false))),
           known.request_id, e.software_version
      FROM fencewatch.tenants_of_account(account, e.actor) t
      LEFT JOIN (SELECT e.actor, e.os_user, e.request_id) known ON NOT t.is_outsider
     CROSS JOIN (SELECT coalesce(jsonb_object_agg(f.key, f.value), '{}')
                   FROM jsonb_each(coalesce(nullif(e.subject -> 'is', 'null'), e.subject -> 'was', e.subject)) f
                  WHERE f.key IN ('team', 'ends_at', 'link', 'token_id', 'scope', 'until', 'codes_left')) d (details)
     WHERE t.tenant_digest IS NOT NULL AND (e.outcome = 'applied' OR NOT t.is_outsider)
     ORDER BY t.tenant_digest
$$;

-- The job type that an entry is about: that of its item, the only one of its batch, or the one that its subject names.
-- The column is no part of the entry's sealed bytes.
CREATE OR REPLACE FUNCTION fencewatch.job_type_concerned(of_item bytea, of_batch uuid, of_subject jsonb) RETURNS text
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF of_item IS NOT NULL THEN
        RETURN coalesce((SELECT w.job_type FROM fencewatch.items() w
                          WHERE (w.tenant_id, w.operation_id) = (SELECT k.tenant_id, k.operation_id
                                                                   FROM fencewatch.item_key k
                                                                  WHERE k.op_digest = of_item)
                          LIMIT 1),
                        (SELECT t.job_type FROM fencewatch.tombstone t WHERE t.op_digest = of_item),
                        -- A search may find a row of an attached table that has no item.
                        (SELECT t.name FROM fencewatch.job_type t WHERE t.name = of_subject ->> 'of'));
    ELSIF of_batch IS NOT NULL THEN
        RETURN (SELECT min(i.job_type) FROM fencewatch.batch_item i WHERE i.batch_id = of_batch
                HAVING min(i.job_type) = max(i.job_type));
    END IF;
    -- A user may send any name, and must not learn from the entry that another tenant has such a job type.
    RETURN (SELECT t.name FROM fencewatch.job_type t
             WHERE t.name = of_subject ->> 'of'
               AND (fencewatch.context_user() IS NULL OR fencewatch.sees_name('job_type', of_subject ->> 'of')));
END $$;

-- Write one audit entry. The actor is the user of the signed context, with their current roles in the tenant. Without a
-- context the change came from a command, which reports its (unverified) OS user in the setting fencewatch.os_user. The
-- request id and software version also come from settings. SECURITY DEFINER, because no login role may write entries.
--
-- An entry about an account is filed under that account's only tenant, unless an outsider acts. Otherwise it has no
-- tenant, and each of the account's tenants gets a copy. Later changes of roles move no entry.
CREATE OR REPLACE FUNCTION fencewatch.enter(
    of_verb text, of_outcome text, of_reason_code text DEFAULT NULL, of_tenant bytea DEFAULT NULL,
    of_item bytea DEFAULT NULL, was_state text DEFAULT NULL, is_state text DEFAULT NULL, was_fence bigint DEFAULT NULL,
    is_fence bigint DEFAULT NULL, of_subject jsonb DEFAULT NULL, why text DEFAULT NULL, proof text DEFAULT '',
    other_person bigint DEFAULT NULL, of_batch uuid DEFAULT NULL)
RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    person bigint := fencewatch.context_user();
    pepper bytea;
    account bigint;
    made fencewatch.audit_entry;
BEGIN
    IF of_outcome <> 'applied' AND (fencewatch.names_an_item(why, ARRAY[of_item]) OR fencewatch.names_an_item(proof))
    THEN   -- a refused text has not passed the check for raw ids
        why := NULL;
    END IF;
    IF of_tenant IS NULL THEN
        account := fencewatch.account_concerned(of_verb, of_subject);
    END IF;
    IF account IS NOT NULL THEN
        SELECT (array_agg(t.tenant_digest))[1] INTO of_tenant FROM fencewatch.tenants_of_account(account, person) t
        HAVING count(*) = 1 AND NOT bool_or(t.is_outsider);
    END IF;
    IF why IS NOT NULL THEN
        pepper := uuid_send(gen_random_uuid()) || uuid_send(gen_random_uuid());
    END IF;
    INSERT INTO fencewatch.audit_entry (actor, actor_rights, os_user, verb, outcome, outcome_reason, tenant_digest,
                                        op_digest, state_before, state_after, fence_before, fence_after, subject,
                                        second_person, batch, request_id, software_version, text_hash, job_type)
    VALUES (person,
            coalesce((SELECT array_agg(DISTINCT m.role ORDER BY m.role)
                        FROM fencewatch.membership m
                       WHERE m.user_id = person AND fencewatch.in_force(m.ends_at)
                         AND (m.tenant_digest IS NULL OR m.tenant_digest = of_tenant)),
                     '{}'),
            left(nullif(current_setting('fencewatch.os_user', true), ''), 200), of_verb, of_outcome, of_reason_code,
            of_tenant, of_item, was_state, is_state, was_fence, is_fence, of_subject, other_person, of_batch,
            left(nullif(current_setting('fencewatch.request_id', true), ''), 100),
            left(nullif(current_setting('fencewatch.software_version', true), ''), 100),
            sha256(pepper || convert_to(why || E'\x01' || proof, 'UTF8')),
            fencewatch.job_type_concerned(of_item, of_batch, of_subject))
    RETURNING * INTO made;
    IF why IS NOT NULL THEN
        INSERT INTO fencewatch.audit_text (entry_id, salt, reason, evidence)
        VALUES (made.entry_id, pepper, why, proof);
    END IF;
    IF account IS NOT NULL AND of_tenant IS NULL THEN
        PERFORM fencewatch.copy_to_tenants(made, account);
    END IF;
    RETURN made.entry_id;
END $$;

-- Queue each new entry for sealing.
CREATE OR REPLACE FUNCTION fencewatch.await_seal() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.audit_unsealed (entry_id) VALUES (NEW.entry_id);
    RETURN NULL;
END $$;
CREATE TRIGGER await_seal AFTER INSERT ON audit_entry FOR EACH ROW EXECUTE FUNCTION fencewatch.await_seal();
ALTER TABLE audit_entry ENABLE ALWAYS TRIGGER await_seal;

-- These triggers reject changes to the log from every role. A superuser can drop them, but any change then breaks the
-- seals.
CREATE TRIGGER append_only BEFORE UPDATE OR DELETE ON audit_entry FOR EACH ROW
    EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER append_only BEFORE UPDATE OR DELETE ON audit_text FOR EACH ROW
    EXECUTE FUNCTION fencewatch.refuse_removal('fencewatch_keeping');
CREATE TRIGGER append_only BEFORE UPDATE OR DELETE ON audit_seal FOR EACH ROW
    EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER append_only BEFORE UPDATE OR DELETE ON audit_leaf FOR EACH ROW
    EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON audit_entry FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON audit_text FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON audit_seal FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON audit_leaf FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON audit_unsealed FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE audit_entry ENABLE ALWAYS TRIGGER append_only, ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE audit_text ENABLE ALWAYS TRIGGER append_only, ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE audit_seal ENABLE ALWAYS TRIGGER append_only, ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE audit_leaf ENABLE ALWAYS TRIGGER append_only, ENABLE ALWAYS TRIGGER never_truncated;
ALTER TABLE audit_unsealed ENABLE ALWAYS TRIGGER never_truncated;

-- A seal is the Merkle root (RFC 6962) of a batch of entries, chained to the previous seal. Sealing is asynchronous,
-- because doing it on write would serialise all decisions. features/audit/seals.py recomputes the same hashes from the
-- rows.

-- Encode one column of an entry for hashing.
CREATE OR REPLACE FUNCTION fencewatch.sealed_field(field text) RETURNS bytea
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE WHEN field IS NULL THEN '\x00'::bytea ELSE '\x01'::bytea || fencewatch.length_prefixed(field) END;

-- Return an entry's leaf hash, format 1: sha256(0x00 || label || every column as text). Each text is length-prefixed,
-- and null differs from an empty string. Times are microseconds since 1970, bytes are hexadecimal, lists are
-- comma-separated, and JSON is PostgreSQL's text form of jsonb.
CREATE OR REPLACE FUNCTION fencewatch.entry_leaf(e fencewatch.audit_entry) RETURNS bytea
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT sha256('\x00'::bytea || 'fencewatch/entry/1'::bytea
                  || fencewatch.sealed_field(e.entry_id::text)
                  || fencewatch.sealed_field(((extract(epoch FROM e.at) * 1000000)::bigint)::text)
                  || fencewatch.sealed_field(e.xid::text)
                  || fencewatch.sealed_field(e.actor::text)
                  || fencewatch.sealed_field(array_to_string(e.actor_rights, ','))
                  || fencewatch.sealed_field(e.os_user)
                  || fencewatch.sealed_field(e.db_role)
                  || fencewatch.sealed_field(e.verb)
                  || fencewatch.sealed_field(e.outcome)
                  || fencewatch.sealed_field(e.outcome_reason)
                  || fencewatch.sealed_field(encode(e.tenant_digest, 'hex'))
                  || fencewatch.sealed_field(encode(e.op_digest, 'hex'))
                  || fencewatch.sealed_field(e.state_before)
                  || fencewatch.sealed_field(e.state_after)
                  || fencewatch.sealed_field(e.fence_before::text)
                  || fencewatch.sealed_field(e.fence_after::text)
                  || fencewatch.sealed_field(e.subject::text)
                  || fencewatch.sealed_field(e.second_person::text)
                  || fencewatch.sealed_field(e.batch::text)
                  || fencewatch.sealed_field(e.request_id)
                  || fencewatch.sealed_field(e.software_version)
                  || fencewatch.sealed_field(encode(e.text_hash, 'hex')))
$$;

-- Compute the next level of the Merkle tree (RFC 6962): hash the nodes in pairs, and promote an odd last node
-- unchanged.
CREATE OR REPLACE FUNCTION fencewatch.merkle_level(below bytea[]) RETURNS bytea[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT array_agg(CASE WHEN p.other IS NULL THEN p.one
                          ELSE sha256('\x01'::bytea || p.one || p.other) END ORDER BY p.n)
      FROM (SELECT u.n, u.hash AS one, lead(u.hash) OVER (ORDER BY u.n) AS other
              FROM unnest(below) WITH ORDINALITY u (hash, n)) p
     WHERE p.n % 2 = 1
$$;

CREATE OR REPLACE FUNCTION fencewatch.merkle_root(leaves bytea[]) RETURNS bytea
LANGUAGE plpgsql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    level bytea[] := leaves;
BEGIN
    WHILE cardinality(level) > 1 LOOP
        level := fencewatch.merkle_level(level);
    END LOOP;
    RETURN level[1];
END $$;

-- Seal at most max_entries waiting entries. Entries are chosen by transaction, not by entry id, so one that commits
-- late goes into a later batch. After a restore, entries may have transaction ids from the future; those transactions
-- count as ended. Concurrent calls run one after the other, and never block writers of entries.
--
-- A suspended database seals nothing. The seal of a `seals_lost` entry skips the seal numbers that were published
-- before the restore (features/audit/restores.sql).
CREATE OR REPLACE FUNCTION fencewatch.seal(max_entries int, OUT sealed bigint)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    former fencewatch.audit_seal;
    ids bigint[];
    leaves bytea[];
    cut xid8;
    number bigint;
    root_now bytea;
BEGIN
    IF coalesce(max_entries NOT BETWEEN 1 AND 100000, true) THEN
        RAISE EXCEPTION 'a batch has 1 to 100,000 entries' USING ERRCODE = 'FW002';
    END IF;
    IF fencewatch.suspension() IS NOT NULL THEN
        sealed := 0;
        RETURN;
    END IF;
    LOCK TABLE fencewatch.audit_unsealed IN SHARE UPDATE EXCLUSIVE MODE;
    SELECT * INTO former FROM fencewatch.audit_seal s ORDER BY s.seal_id DESC LIMIT 1;
    SELECT array_agg(e.entry_id ORDER BY e.entry_id), array_agg(e.leaf ORDER BY e.entry_id), (array_agg(e.horizon))[1],
           greatest(former.seal_id, max(e.last_lost), 0) + 1
      INTO ids, leaves, cut, number
      FROM (SELECT a.entry_id, fencewatch.entry_leaf(a) AS leaf, pg_snapshot_xmin(h.snap) AS horizon,
                   CASE WHEN a.verb = 'seals_lost' AND a.outcome = 'applied'
                        THEN (a.subject ->> 'last_seal')::bigint END AS last_lost
              FROM (SELECT pg_current_snapshot() AS snap) h, fencewatch.audit_unsealed u
              JOIN fencewatch.audit_entry a ON a.entry_id = u.entry_id
             WHERE a.xid < pg_snapshot_xmin(h.snap) OR a.xid >= pg_snapshot_xmax(h.snap)
             ORDER BY u.entry_id
             LIMIT max_entries) e;
    sealed := coalesce(cardinality(ids), 0);
    IF sealed = 0 THEN
        RETURN;
    END IF;
    root_now := fencewatch.merkle_root(leaves);
    former.entries_total := coalesce(former.entries_total, 0);
    former.chained := coalesce(former.chained, decode(repeat('00', 32), 'hex'));
    INSERT INTO fencewatch.audit_seal (seal_id, horizon, entries, entries_total, root, previous, chained)
    VALUES (number, cut, sealed, former.entries_total + sealed, root_now, former.chained,
            sha256(former.chained || int8send(number) || int8send(sealed)
                   || int8send(former.entries_total + sealed) || root_now))
    ON CONFLICT (seal_id) DO NOTHING;
    IF NOT FOUND THEN
        sealed := 0;
        RETURN;
    END IF;
    INSERT INTO fencewatch.audit_leaf (entry_id, seal_id, place, leaf)
    SELECT l.id, number, l.place, l.leaf FROM unnest(ids, leaves) WITH ORDINALITY l (id, leaf, place);
    DELETE FROM fencewatch.audit_unsealed u WHERE u.entry_id = ANY (ids);
END $$;

-- The reason for a change, which the command stores in a transaction-local setting.
CREATE OR REPLACE FUNCTION fencewatch.reason_given() RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp
AS $$ SELECT left(nullif(current_setting('fencewatch.reason', true), ''), 2000) $$;

-- The preconditions that were unmet in a forced cut-over (cut_over.sql), for the audit log.
CREATE OR REPLACE FUNCTION fencewatch.missing_then() RETURNS jsonb
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce((SELECT jsonb_build_object('missing', m.missing)
                       FROM nullif(current_setting('fencewatch.missing', true), '') AS m (missing)
                      WHERE m.missing IS NOT NULL), '{}')
$$;

-- Row-level security and privileges.

ALTER TABLE audit_entry ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE audit_text ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE audit_seal ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE audit_leaf ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
ALTER TABLE audit_unsealed ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_append ON audit_entry FOR INSERT TO fencewatch_owner WITH CHECK (true);
CREATE POLICY owner_read ON audit_entry FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY owner_append ON audit_text FOR INSERT TO fencewatch_owner WITH CHECK (true);
CREATE POLICY owner_read ON audit_text FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY owner_append ON audit_unsealed FOR INSERT TO fencewatch_owner WITH CHECK (true);
CREATE POLICY owner_read ON audit_unsealed FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY owner_read ON audit_seal FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY owner_read ON audit_leaf FOR SELECT TO fencewatch_owner USING (true);
CREATE POLICY keeping_read ON audit_entry FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY keeping_all ON audit_unsealed TO fencewatch_keeping USING (true) WITH CHECK (true);
CREATE POLICY keeping_read ON audit_seal FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY keeping_append ON audit_seal FOR INSERT TO fencewatch_keeping WITH CHECK (true);
CREATE POLICY keeping_read ON audit_leaf FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY keeping_append ON audit_leaf FOR INSERT TO fencewatch_keeping WITH CHECK (true);
GRANT SELECT ON audit_entry, audit_seal, audit_leaf, audit_unsealed TO fencewatch_keeping;
GRANT INSERT ON audit_seal, audit_leaf TO fencewatch_keeping;
GRANT DELETE ON audit_unsealed TO fencewatch_keeping;

-- The dashboard shows a tenant's entries to users with `read_audit` in that tenant. Entries without a tenant need that
-- permission for all tenants. Every auditor sees restore entries, but not their reasons, which may name other tenants.
CREATE POLICY web_by_right ON audit_entry FOR SELECT TO fencewatch_web
    USING ((SELECT fencewatch.person_may('read_audit', NULL))
           OR tenant_digest = ANY ((SELECT fencewatch.tenants_open_to('read_audit'))::bytea[])
           OR verb IN ('restored', 'seals_lost') AND tenant_digest IS NULL
              AND (SELECT fencewatch.may_somewhere('read_audit')));
CREATE POLICY web_by_entry ON audit_text FOR SELECT TO fencewatch_web
    USING (EXISTS (SELECT FROM fencewatch.audit_entry e
                    WHERE e.entry_id = audit_text.entry_id
                      AND (e.tenant_digest IS NOT NULL OR (SELECT fencewatch.person_may('read_audit', NULL)))));
GRANT SELECT ON audit_entry, audit_text TO fencewatch_web;

GRANT EXECUTE ON FUNCTION
    fencewatch.enter(text, text, text, bytea, bytea, text, text, bigint, bigint, jsonb, text, text, bigint, uuid)
    TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION
    fencewatch.entry_leaf(fencewatch.audit_entry), fencewatch.merkle_root(bytea[]), fencewatch.merkle_level(bytea[])
    TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.seal(int) TO fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_keeping;
ALTER FUNCTION fencewatch.seal(int) OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping;

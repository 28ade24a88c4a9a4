-- People, rights and job types are decided in the database main. Each change there raises a version, and the other
-- databases refuse changes of their own. Holds and tenants are different: each database may have news of them.

-- The version of main's decisions that this database has; 0 if it is the only database.
CREATE OR REPLACE FUNCTION fencewatch.common_version() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT coalesce((SELECT d.version FROM fencewatch.decided d), 0) $$;

-- Give main's decisions a new version. In other databases, and in a restored main, this does nothing.
CREATE OR REPLACE FUNCTION fencewatch.raise_version() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.decided d
       SET version = greatest(d.version + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)
     WHERE (SELECT t.name FROM fencewatch.this_database t) = 'main' AND NOT fencewatch.awaits_epoch()
$$;

-- Whether a change of a row is main's business. The last sign-in and holds are not, nor what a drill makes for itself.
CREATE OR REPLACE FUNCTION fencewatch.is_decision(was jsonb, now_is jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT was - c.own IS DISTINCT FROM now_is - c.own
           AND coalesce(c.changed ->> 'name', c.changed ->> 'job_type', '') NOT LIKE '% (drill)'
      FROM (VALUES ('{last_login,held_until,held_reason,held_by}'::text[], coalesce(now_is, was))) c (own, changed)
$$;

-- This also runs when a courier commits, and its plans would show the rows to the courier.
CREATE OR REPLACE FUNCTION fencewatch.note_decision() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET debug_print_plan = off AS $$
BEGIN
    IF EXISTS (SELECT FROM fencewatch.decided) AND fencewatch.is_decision(to_jsonb(OLD), to_jsonb(NEW)) THEN
        PERFORM fencewatch.raise_version();
    END IF;
    RETURN NULL;
END $$;

-- The roles in a tenant go with the tenant, in whichever database it is erased.
CREATE OR REPLACE FUNCTION fencewatch.only_in_main() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM fencewatch.parcel_key k, fencewatch.this_database t
                WHERE NOT k.is_taking AND t.name <> 'main')
       AND fencewatch.is_decision(to_jsonb(OLD), to_jsonb(NEW))
       AND NOT EXISTS (SELECT FROM fencewatch.probe)   -- a check of readiness, which can never commit
       AND NOT (TG_OP = 'DELETE'
                AND EXISTS (SELECT FROM fencewatch.tenant t
                             WHERE t.tenant_id = to_jsonb(OLD) ->> 'tenant_id' AND t.erased_since IS NOT NULL)) THEN
        RAISE EXCEPTION 'People, rights and job types are decided in the database main. Change this there.'
            USING ERRCODE = 'FW020';
    END IF;
    RETURN coalesce(NEW, OLD);
END $$;

-- The tables that main decides, in the order in which another database takes them. Tokens come after roles, since a
-- role that is taken away ends tokens. `by_actions`: the owner itself may not write the table.
CREATE OR REPLACE FUNCTION fencewatch.decided_tables() RETURNS TABLE (name text, by_actions boolean)
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    VALUES ('auth_user', false), ('membership', true), ('verb_right', true), ('team_member', true),
           ('teams_decide', false), ('personal_token', false), ('worker_scope', true), ('context_key', false),
           ('job_type', true), ('replaced_task', true), ('statement', true), ('drill', true),
           ('retention_rule', false), ('key_namespace', false)
$$;

-- The version rises at the commit. So its row is the last one that a transaction locks, and causes no deadlock.
DO $triggers$
DECLARE
    of_table text;
BEGIN
    FOR of_table IN SELECT t.name FROM fencewatch.decided_tables() t LOOP
        EXECUTE format('CREATE TRIGGER only_in_main BEFORE INSERT OR UPDATE OR DELETE ON %1$I
                            FOR EACH ROW EXECUTE FUNCTION fencewatch.only_in_main();
                        CREATE CONSTRAINT TRIGGER note_decision AFTER INSERT OR UPDATE OR DELETE ON %1$I
                            INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION fencewatch.note_decision();
                        ALTER TABLE %1$I ENABLE ALWAYS TRIGGER only_in_main, ENABLE ALWAYS TRIGGER note_decision',
                       of_table);
    END LOOP;
END
$triggers$;

CREATE OR REPLACE FUNCTION fencewatch.note_erased_tenant() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.erased_tenant SELECT OLD.tenant_digest FROM fencewatch.parcel_key ON CONFLICT DO NOTHING;
    RETURN NULL;
END $$;

CREATE TRIGGER only_in_main AFTER UPDATE ON tenant FOR EACH ROW WHEN (OLD.label <> NEW.label)
    EXECUTE FUNCTION fencewatch.only_in_main();
CREATE TRIGGER note_decision AFTER UPDATE ON tenant FOR EACH ROW WHEN (OLD.label <> NEW.label)
    EXECUTE FUNCTION fencewatch.note_decision();
CREATE TRIGGER note_erased_tenant AFTER DELETE ON tenant FOR EACH ROW
    WHEN (OLD.lives_in IS NULL AND OLD.erased_since IS NOT NULL AND OLD.tenant_id NOT LIKE 'fencewatch-drill-%')
    EXECUTE FUNCTION fencewatch.note_erased_tenant();
ALTER TABLE tenant
    ENABLE ALWAYS TRIGGER only_in_main, ENABLE ALWAYS TRIGGER note_decision, ENABLE ALWAYS TRIGGER note_erased_tenant;

-- Whether a person holds this job type now. A hold by a failed check stays in its database: each has its own checks.
CREATE OR REPLACE FUNCTION fencewatch.is_held_by_people(t fencewatch.job_type) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT coalesce(t.held_until > clock_timestamp(), false)
           AND (t.held_by IS NOT NULL OR NOT starts_with(t.held_reason, 'A check failed: '))
           AND t.name NOT LIKE '% (drill)'
$$;

-- Whoever changes a hold ends those that this database knows. One that was set elsewhere, and has not arrived, stays.
CREATE OR REPLACE FUNCTION fencewatch.share_hold() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM fencewatch.parcel_key k WHERE NOT k.is_taking) THEN
        UPDATE fencewatch.shared_hold h SET is_ended = true WHERE h.job_type = NEW.name;
        INSERT INTO fencewatch.shared_hold (job_type, held_until, held_reason, held_by)
        SELECT NEW.name, NEW.held_until, NEW.held_reason, NEW.held_by WHERE fencewatch.is_held_by_people(NEW);
    END IF;
    RETURN NULL;
END $$;
CREATE TRIGGER share_hold AFTER UPDATE OF held_until ON job_type FOR EACH ROW EXECUTE FUNCTION fencewatch.share_hold();
ALTER TABLE job_type ENABLE ALWAYS TRIGGER share_hold;

-- Let this database be one of several, with the key of their parcels. If it has a key, nothing changes.
CREATE OR REPLACE FUNCTION fencewatch.begin_sharing(new_inner bytea, new_outer bytea) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    INSERT INTO fencewatch.parcel_key (inner_pad, outer_pad) VALUES (new_inner, new_outer) ON CONFLICT DO NOTHING;
    IF FOUND THEN
        PERFORM fencewatch.lock_job_types();
        INSERT INTO fencewatch.decided (version) VALUES (0);
        PERFORM fencewatch.raise_version();
        INSERT INTO fencewatch.shared_hold (job_type, held_until, held_reason, held_by)
        SELECT t.name, t.held_until, t.held_reason, t.held_by
          FROM fencewatch.job_type t
         WHERE fencewatch.is_held_by_people(t);
    END IF;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.common_version TO fencewatch_accounts;

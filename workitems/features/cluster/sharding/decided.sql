-- Users, permissions and job types are written only on the shard main. Each change there raises a version, and the
-- other shards reject local changes. Holds and tenants differ: any shard may change them.

-- Return the version of main's metadata that this shard has, or 0 without sharding.
CREATE OR REPLACE FUNCTION fencewatch.common_version() RETURNS bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp
AS $$ SELECT coalesce((SELECT d.version FROM fencewatch.decided d), 0) $$;

-- Raise the version of main's metadata. Does nothing on other shards, or on a restored main.
CREATE OR REPLACE FUNCTION fencewatch.raise_version() RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.decided d
       SET version = greatest(d.version + 1, (extract(epoch FROM clock_timestamp()) * 1000000)::bigint)
     WHERE (SELECT t.name FROM fencewatch.this_database t) = 'main' AND NOT fencewatch.awaits_epoch()
$$;

-- Return true if a row change is one that only main may make. The last sign-in, holds and a drill's own rows are
-- exempt.
CREATE OR REPLACE FUNCTION fencewatch.is_decision(was jsonb, now_is jsonb) RETURNS boolean
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT was - c.own IS DISTINCT FROM now_is - c.own
           AND coalesce(c.changed ->> 'name', c.changed ->> 'job_type', '') NOT LIKE '% (drill)'
      FROM (VALUES ('{last_login,held_until,held_reason,held_by}'::text[], coalesce(now_is, was))) c (own, changed)
$$;

-- Raise the version after such a change. debug_print_plan is off because this also runs when a sync commits, and the
-- plans would reveal the rows to the syncing role.
CREATE OR REPLACE FUNCTION fencewatch.note_decision() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET debug_print_plan = off AS $$
BEGIN
    IF EXISTS (SELECT FROM fencewatch.decided) AND fencewatch.is_decision(to_jsonb(OLD), to_jsonb(NEW)) THEN
        PERFORM fencewatch.raise_version();
    END IF;
    RETURN NULL;
END $$;

-- Reject a metadata change on a shard other than main. A tenant's roles may be deleted on whichever shard erases the
-- tenant.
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

-- Return the tables that main owns, in the order in which other shards apply them. Tokens come after roles, because
-- removing a role revokes tokens. `by_actions`: the owner role itself may not write the table.
CREATE OR REPLACE FUNCTION fencewatch.decided_tables() RETURNS TABLE (name text, by_actions boolean)
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    VALUES ('auth_user', false), ('membership', true), ('verb_right', true), ('team_member', true),
           ('teams_decide', false), ('personal_token', false), ('worker_scope', true), ('context_key', false),
           ('job_type', true), ('replaced_task', true), ('statement', true), ('drill', true),
           ('retention_rule', false), ('former_period', false), ('key_namespace', false), ('job_name', false),
           ('oidc_identity', false), ('group_mapping', false),
           ('account_tie', true), ('webhook_token', true), ('second_factor', false)
$$;

-- The triggers are deferred to the commit, so the version row is the last that a transaction locks, and causes no
-- deadlock.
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

-- Record a changed hold for syncing, and end the holds that this shard knows. One set elsewhere and not yet synced
-- stays.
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

-- Make this database a shard, by storing the key for sync bundles. Does nothing if it already has a key.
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

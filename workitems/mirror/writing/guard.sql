-- The rules of a mirror. Only two writers may change it: the sync, which copies what it has read (sync.sql), and an
-- action, whose transaction commits only if the same change was committed in the team's table (intents.sql).
-- Retention and erasure remove items from it, and never touch the team's rows (tombstones.sql).

-- Validate every write that is not the sync's. It runs after guard_verb, which has checked the action itself.
CREATE OR REPLACE FUNCTION fencewatch.guard_write() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    refused text;
BEGIN
    IF TG_OP = 'UPDATE' AND NEW.fence = OLD.fence AND NOT fencewatch.changes_more(
           OLD, NEW, '{op_digest,digest_key_version,job_type,enqueue_timeline,cleared_for_attempt}') THEN
        RETURN NEW;   -- the team's table has none of these
    ELSIF TG_OP <> 'UPDATE' OR NEW.fence <= OLD.fence OR NEW.state = 'claimed' THEN
        RAISE EXCEPTION 'this table mirrors another one, and takes no write of its own' USING ERRCODE = 'FW002';
    ELSIF OLD.item_id = ANY (fencewatch.unsent_items()) THEN
        RAISE EXCEPTION 'a mirror sends an item''s change before it takes another' USING ERRCODE = 'FW002';
    END IF;
    refused := CASE WHEN coalesce(current_setting('fencewatch.obstacles', true), '') = '' THEN 'not_connected'
                    ELSE fencewatch.mirror_refusal(OLD.item_id) END;
    IF refused IS NOT NULL THEN
        RAISE EXCEPTION '%', refused USING ERRCODE = 'FW004';
    END IF;
    -- The fence belongs to the team's table, so it does not encode this server's timeline.
    NEW.fence := OLD.fence + 1;
    NEW.timeline_shift := (NEW.fence >> 32) - fencewatch.timeline();
    NEW.enqueue_timeline := fencewatch.timeline();
    IF NEW.state = OLD.state THEN
        NEW.lease_owner := OLD.lease_owner;
        NEW.fault := OLD.fault;
    END IF;
    PERFORM set_config('fencewatch.unsent', (fencewatch.unsent_items() || OLD.item_id)::text, true);
    RETURN NEW;
END $$;

-- At the commit, reject a change that did not reach the team's table.
CREATE OR REPLACE FUNCTION fencewatch.require_sent() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.mirrored_row m WHERE m.item_id = NEW.item_id AND m.fence >= NEW.fence) THEN
        RAISE EXCEPTION 'a change of the mirror was not sent to the table that it mirrors' USING ERRCODE = 'FW002';
    END IF;
    RETURN NULL;
END $$;

-- Give the work table the rules of a mirror, if it is one. Every install ends with this. The team's rows need not obey
-- the constraints of Fencewatch's own, and an item whose row has vanished is in the state `gone`.
CREATE OR REPLACE FUNCTION fencewatch.guard_mirror() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET client_min_messages = warning AS $$
DECLARE
    not_sync CONSTANT text := '(current_user <> ''fencewatch_owner'''
                              ' OR coalesce(current_setting(''fencewatch.syncs'', true), '''') = '''')';
    former name;
BEGIN
    IF NOT EXISTS (SELECT FROM fencewatch.attachment) THEN
        RETURN;
    END IF;
    ALTER TABLE fencewatch.work_item
        DROP CONSTRAINT IF EXISTS state_known, DROP CONSTRAINT IF EXISTS claimed_iff_leased,
        DROP CONSTRAINT IF EXISTS queued_has_attempts_left, DROP CONSTRAINT IF EXISTS fence_not_negative,
        DROP CONSTRAINT IF EXISTS attempts_not_negative;
    ALTER TABLE fencewatch.tenant
        DROP CONSTRAINT IF EXISTS tenant_id_bounded, DROP CONSTRAINT IF EXISTS tenant_label_is_not_the_id;
    FOR former IN SELECT t.tgname FROM pg_trigger t
                   WHERE t.tgrelid = 'fencewatch.work_item'::regclass AND NOT t.tgisinternal
                     AND t.tgname NOT IN ('never_truncated', 'count_new', 'count_changed', 'count_removed',
                                          'note_retrying') LOOP
        EXECUTE format('DROP TRIGGER %I ON fencewatch.work_item', former);
    END LOOP;
    EXECUTE format('
        CREATE TRIGGER guard_verb BEFORE UPDATE OF fence ON fencewatch.work_item FOR EACH ROW
            WHEN (NEW.fence <> OLD.fence AND %1$s) EXECUTE FUNCTION fencewatch.guard_verb();
        CREATE TRIGGER guard_write BEFORE INSERT OR UPDATE ON fencewatch.work_item FOR EACH ROW
            WHEN %1$s EXECUTE FUNCTION fencewatch.guard_write();
        CREATE TRIGGER guard_delete BEFORE DELETE ON fencewatch.work_item FOR EACH ROW
            WHEN (%1$s AND current_user <> ''fencewatch_keeping'') EXECUTE FUNCTION fencewatch.guard_write();
        CREATE TRIGGER bury_row BEFORE DELETE ON fencewatch.work_item FOR EACH ROW
            WHEN (current_user = ''fencewatch_keeping'') EXECUTE FUNCTION fencewatch.bury_row();
        CREATE TRIGGER record_changed AFTER UPDATE ON fencewatch.work_item
            REFERENCING OLD TABLE AS former NEW TABLE AS changed FOR EACH STATEMENT
            WHEN %1$s EXECUTE FUNCTION fencewatch.record_changed();
        CREATE CONSTRAINT TRIGGER require_sent AFTER UPDATE OF fence ON fencewatch.work_item INITIALLY DEFERRED
            FOR EACH ROW WHEN (NEW.fence <> OLD.fence AND %1$s) EXECUTE FUNCTION fencewatch.require_sent()', not_sync);
    EXECUTE '
        CREATE TRIGGER note_job_types AFTER INSERT ON fencewatch.work_item REFERENCING NEW TABLE AS added
            FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.note_written_job_types();
        CREATE TRIGGER note_new_job_type AFTER UPDATE OF job_type ON fencewatch.work_item FOR EACH ROW
            WHEN (NEW.job_type <> OLD.job_type) EXECUTE FUNCTION fencewatch.note_written_job_types()';
    ALTER TABLE fencewatch.work_item
        ENABLE ALWAYS TRIGGER guard_verb, ENABLE ALWAYS TRIGGER guard_write, ENABLE ALWAYS TRIGGER record_changed,
        ENABLE ALWAYS TRIGGER require_sent, ENABLE ALWAYS TRIGGER guard_delete, ENABLE ALWAYS TRIGGER bury_row,
        ENABLE ALWAYS TRIGGER note_job_types, ENABLE ALWAYS TRIGGER note_new_job_type;
    PERFORM fencewatch.note_stored_job_types();
END $$;

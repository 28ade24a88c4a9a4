-- The triggers that attach the guard and history functions to the tables.

-- Each update matches exactly one of the guard's conditions below. A null state or fence matches none, and the table's
-- constraints reject it. `OF` lets the server skip a condition when the statement does not set that column.
-- fencewatch.enqueue_items skips guard_insert: it runs as the owner, and fills in the digest and other columns itself.
CREATE TRIGGER guard_insert BEFORE INSERT ON work_item FOR EACH ROW
    WHEN (NEW.op_digest IS NULL OR current_user <> 'fencewatch_owner')
    EXECUTE FUNCTION fencewatch.guard_insert();
CREATE TRIGGER guard_claim BEFORE UPDATE OF fence ON work_item FOR EACH ROW
    WHEN (NEW.fence > OLD.fence AND NEW.state = 'claimed')
    EXECUTE FUNCTION fencewatch.guard_claim();
CREATE TRIGGER guard_heartbeat BEFORE UPDATE ON work_item FOR EACH ROW
    WHEN (NEW.fence = OLD.fence AND NEW.state = OLD.state AND NEW.op_digest IS NOT DISTINCT FROM OLD.op_digest)
    EXECUTE FUNCTION fencewatch.guard_heartbeat();
CREATE TRIGGER guard_leave BEFORE UPDATE OF state ON work_item FOR EACH ROW
    WHEN (NEW.fence = OLD.fence AND NEW.state <> OLD.state)
    EXECUTE FUNCTION fencewatch.guard_leave();
CREATE TRIGGER guard_verb BEFORE UPDATE OF fence ON work_item FOR EACH ROW
    WHEN (NEW.fence < OLD.fence OR NEW.fence > OLD.fence AND NEW.state <> 'claimed')
    EXECUTE FUNCTION fencewatch.guard_verb();
-- For the columns that identify an item:
CREATE TRIGGER guard_identity BEFORE UPDATE
    OF tenant_id, operation_id, payload_hash, payload_ref, job_type, enqueued_at, op_digest, claim_priority ON work_item
    FOR EACH ROW EXECUTE FUNCTION fencewatch.guard_identity();
CREATE TRIGGER require_tombstone BEFORE DELETE ON work_item
    FOR EACH ROW EXECUTE FUNCTION fencewatch.require_tombstone();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON work_item FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER record_enqueued AFTER INSERT ON work_item REFERENCING NEW TABLE AS enqueued
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.record_enqueued();
CREATE TRIGGER wake_workers AFTER INSERT ON work_item REFERENCING NEW TABLE AS enqueued
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.wake_workers();
CREATE TRIGGER record_changed AFTER UPDATE ON work_item REFERENCING OLD TABLE AS former NEW TABLE AS changed
    FOR EACH STATEMENT EXECUTE FUNCTION fencewatch.record_changed();
ALTER TABLE work_item
    ENABLE ALWAYS TRIGGER guard_insert,
    ENABLE ALWAYS TRIGGER guard_claim,
    ENABLE ALWAYS TRIGGER guard_heartbeat,
    ENABLE ALWAYS TRIGGER guard_leave,
    ENABLE ALWAYS TRIGGER guard_verb,
    ENABLE ALWAYS TRIGGER guard_identity,
    ENABLE ALWAYS TRIGGER require_tombstone,
    ENABLE ALWAYS TRIGGER never_truncated,
    ENABLE ALWAYS TRIGGER record_enqueued,
    ENABLE ALWAYS TRIGGER wake_workers,
    ENABLE ALWAYS TRIGGER record_changed;

CREATE TRIGGER guard_archived BEFORE UPDATE ON archived_item FOR EACH ROW EXECUTE FUNCTION fencewatch.guard_archived();
CREATE TRIGGER require_tombstone BEFORE DELETE ON archived_item
    FOR EACH ROW EXECUTE FUNCTION fencewatch.require_tombstone();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON archived_item FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE archived_item
    ENABLE ALWAYS TRIGGER guard_archived,
    ENABLE ALWAYS TRIGGER require_tombstone,
    ENABLE ALWAYS TRIGGER never_truncated;

CREATE TRIGGER identify_member BEFORE INSERT OR UPDATE ON membership FOR EACH ROW
    EXECUTE FUNCTION fencewatch.identify_member();
ALTER TABLE membership ENABLE ALWAYS TRIGGER identify_member;

-- Retention deletes events and moves them between partitions; it may update no other column. A tenant move deletes the
-- events and tombstones that row-level security shows it (features/cluster/moving/move.sql).
CREATE TRIGGER append_only BEFORE UPDATE OR DELETE ON work_event FOR EACH ROW
    WHEN (current_user <> 'fencewatch_keeping'
          AND (current_user <> 'fencewatch_owner' OR coalesce(current_setting('fencewatch.moves', true), '') = ''))
    EXECUTE FUNCTION fencewatch.refuse_removal();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON work_event FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE work_event ENABLE ALWAYS TRIGGER append_only, ENABLE ALWAYS TRIGGER never_truncated;

CREATE TRIGGER never_removed BEFORE DELETE ON tombstone FOR EACH ROW
    WHEN (current_user <> 'fencewatch_owner' OR coalesce(current_setting('fencewatch.moves', true), '') = '')
    EXECUTE FUNCTION fencewatch.keep_tombstone();
CREATE TRIGGER never_truncated BEFORE TRUNCATE ON tombstone FOR EACH STATEMENT
    EXECUTE FUNCTION fencewatch.refuse_removal();
ALTER TABLE tombstone ENABLE ALWAYS TRIGGER never_removed, ENABLE ALWAYS TRIGGER never_truncated;

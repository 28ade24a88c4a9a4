-- Items that are retrying: an attempt has failed, and another follows. Their state stays queued or claimed.
-- `failing_since` is the first failure since the item was enqueued or redriven, and `failed_with` the kind of the last
-- one, or `-`. Both are null for every other item, so a success leaves nothing behind.

-- Set `failing_since` and `failed_with`. A claim that spent no attempt counts as a failure only if the worker could not
-- reach a dependency, since that can go on for ever. In a mirror, the sync sets both (mirror/store/sync.sql).
CREATE OR REPLACE FUNCTION fencewatch.note_retrying() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    is_away boolean := starts_with(NEW.outcome_code, 'away:');
BEGIN
    IF NEW.state <> 'queued' OR NEW.outcome_code = 'pending' AND NOT fencewatch.is_attached() THEN
        NEW.failing_since := NULL;
        NEW.failed_with := NULL;
    ELSIF NEW.fence = OLD.fence AND (NEW.unspent_attempts = OLD.unspent_attempts OR is_away)
          AND NEW.outcome_code IS DISTINCT FROM 'away:rate_limited' AND NOT fencewatch.is_attached() THEN
        NEW.failing_since := coalesce(OLD.failing_since, clock_timestamp());
        NEW.failed_with := coalesce(
            CASE WHEN is_away THEN NEW.outcome_code END,
            (SELECT e.outcome_code FROM fencewatch.work_event e
              WHERE e.item_id = OLD.item_id AND e.fence = OLD.fence AND e.verb = 'error'
              ORDER BY e.event_id DESC LIMIT 1),
            -- Another program's code may have an id or a sentence in it.
            substring(nullif(NEW.outcome_code, 'retry') FROM '^[A-Za-z_.-]+$'), '-');
    END IF;
    RETURN NEW;
END $$;

-- Triggers fire in the order of their names, so this one sees what the guard has made of the row.
CREATE TRIGGER note_retrying BEFORE UPDATE OF state ON work_item FOR EACH ROW
    WHEN (CASE NEW.state WHEN 'claimed' THEN false WHEN 'queued' THEN OLD.state = 'claimed'
                         ELSE OLD.failing_since IS NOT NULL END)
    EXECUTE FUNCTION fencewatch.note_retrying();
ALTER TABLE work_item ENABLE ALWAYS TRIGGER note_retrying;

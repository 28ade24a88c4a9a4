-- The history is a ring of twelve partitions ("parts"). The open one receives all new events, for a tenth of the
-- history's retention period. When a partition expires, the keeper moves the events that must be kept to partition 0,
-- and truncates it for reuse.
--
-- Partitions are never created or dropped, because that locks the whole table. The clock does not choose an event's
-- partition: without a keeper or a free partition, the open one stays open.
--
-- This file does not decide what expires. It removes only events whose item's tombstone allows that (forget_history).

-- Return for how long the general rules keep history or items, whichever is longer. For ever counts as a century.
CREATE OR REPLACE FUNCTION fencewatch.history_lasts() RETURNS interval
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT least(max(fencewatch.kept_days(k, '', 'succeeded', clock_timestamp())), 36500) * interval '24 hours'
      FROM unnest('{history,work}'::text[]) k
$$;

-- Open the next partition if it is due, and mark those that will be truncated soon. A longer retention rule does not
-- postpone a marked partition, because forget_history relies on the mark.
CREATE OR REPLACE FUNCTION fencewatch.plan_parts() RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock timestamptz := clock_timestamp();
    lasts interval := fencewatch.history_lasts();
    free smallint := (SELECT min(p.part) FROM fencewatch.history_part p WHERE p.opened_at IS NULL);
BEGIN
    -- A time in the future comes from a wrong clock, and nobody waits until then.
    UPDATE fencewatch.history_part p SET opened_at = clock WHERE p.opened_at > clock;
    UPDATE fencewatch.history_part p SET closed_at = clock WHERE p.closed_at > clock;
    UPDATE fencewatch.history_part p SET closed_at = clock
     WHERE p.closed_at IS NULL AND p.opened_at < clock - lasts / 10 AND free IS NOT NULL;
    IF FOUND THEN
        UPDATE fencewatch.history_part p SET opened_at = clock WHERE p.part = free;
    END IF;
    UPDATE fencewatch.history_part p SET due_at = p.closed_at + lasts
     WHERE p.closed_at + lasts < least(clock + lasts / 10, p.due_at - interval '1 hour');   -- it may only come nearer
END $$;

-- Scan about `most` events of a partition from `first_item` on, and move those that must be kept to partition 0. Return
-- the item at which to continue, or null at the end. An erasure that meets a moving row fails and is retried; with
-- DELETE and INSERT instead of this UPDATE, it would miss the row.
CREATE OR REPLACE FUNCTION fencewatch.move_kept_events(of_part smallint, first_item bigint, most int) RETURNS bigint
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off
SET plan_cache_mode = force_custom_plan AS $$
DECLARE
    items bigint[] := ARRAY(SELECT e.item_id FROM fencewatch.work_event e
                             WHERE e.part = of_part AND e.item_id >= first_item
                             ORDER BY e.item_id
                             LIMIT greatest(most, 1));
BEGIN
    UPDATE fencewatch.work_event e SET part = 0
     WHERE e.part = of_part
       AND e.item_id = ANY (ARRAY(SELECT unnest(items)
                                  EXCEPT
                                  SELECT t.item_id FROM fencewatch.tombstone t
                                   WHERE t.item_id = ANY (items) AND NOT t.has_history));
    RETURN items[cardinality(items)] + 1;
END $$;

-- Return a partition's table.
CREATE OR REPLACE FUNCTION fencewatch.table_of_part(part smallint) RETURNS regclass
LANGUAGE sql STABLE
RETURN to_regclass('fencewatch.work_event_' || part::text);

-- Truncate a partition. False: it is in use. This never waits for the lock, so nobody queues behind it. It locks only
-- this partition, which writes to the open one do not touch, and PostgreSQL unlinks the files after releasing the lock.
CREATE OR REPLACE FUNCTION fencewatch.empty_part(part smallint) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp
SET lock_timeout = '1ms' AS $$   -- for its indexes and its TOAST table, which LOCK TABLE leaves out
BEGIN
    EXECUTE format('LOCK TABLE %1$s NOWAIT; ALTER TABLE %1$s DISABLE TRIGGER never_truncated;'
                   ' TRUNCATE %1$s; ALTER TABLE %1$s ENABLE ALWAYS TRIGGER never_truncated',
                   fencewatch.table_of_part(part));
    RETURN true;
EXCEPTION WHEN lock_not_available THEN
    RETURN false;
END $$;

-- Run the next step of partition rotation, and return true if another can follow at once. Commit after each step.
--
-- The keeper waits twice for all older transactions to end: before moving events, since one may still write to the
-- partition, and before truncating, since a report or dump with an older snapshot would not find the moved events.
CREATE OR REPLACE FUNCTION fencewatch.turn_history(most int) RETURNS boolean
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    turn fencewatch.history_round;
BEGIN
    SELECT * INTO turn FROM fencewatch.history_round FOR UPDATE SKIP LOCKED;
    IF NOT FOUND THEN
        RETURN false;
    END IF;
    PERFORM fencewatch.plan_parts();
    IF turn.part IS NULL THEN
        UPDATE fencewatch.history_round
           SET part = d.part, next_item = -9223372036854775808, waits_for = pg_current_xact_id()
          FROM (SELECT p.part FROM fencewatch.history_part p
                 WHERE p.due_at < (SELECT clock_timestamp())
                 ORDER BY p.due_at
                 LIMIT 1) d;
    ELSIF turn.waits_for >= pg_current_xact_id() THEN   -- not committed yet, or a copy on another server
        UPDATE fencewatch.history_round SET waits_for = pg_current_xact_id();
    ELSIF turn.waits_for IS NOT NULL THEN
        UPDATE fencewatch.history_round SET waits_for = NULL
         WHERE NOT EXISTS (SELECT FROM fencewatch.snapshot_holders() h
                            WHERE h.is_here AND age(h.horizon) >= age(turn.waits_for::xid))
           AND NOT EXISTS (SELECT FROM pg_locks l   -- a writer that got its number only later
                             JOIN pg_database d ON d.oid = l.database AND d.datname = current_database()
                            WHERE l.relation = fencewatch.table_of_part(turn.part) AND l.mode = 'RowExclusiveLock');
    ELSIF turn.next_item IS NOT NULL THEN
        IF fencewatch.forget_history(most) = most THEN   -- first, so that nothing is moved which may go
            RETURN true;
        END IF;
        turn.next_item := fencewatch.move_kept_events(turn.part, turn.next_item, most);
        UPDATE fencewatch.history_round
           SET next_item = turn.next_item, waits_for = CASE WHEN turn.next_item IS NULL THEN pg_current_xact_id() END;
    ELSIF fencewatch.empty_part(turn.part) THEN
        UPDATE fencewatch.history_part p SET opened_at = NULL, closed_at = NULL, due_at = NULL WHERE p.part = turn.part;
        UPDATE fencewatch.history_round SET part = NULL;
    ELSE
        RETURN false;
    END IF;
    RETURN FOUND;
END $$;

-- A partition has no policies or grants, so its rows are accessible only through work_event, from which it inherits the
-- trigger append_only.
DO $parts$
DECLARE
    part regclass;
BEGIN
    FOR part IN SELECT i.inhrelid FROM pg_inherits i WHERE i.inhparent = 'work_event'::regclass LOOP
        EXECUTE format('CREATE TRIGGER never_truncated BEFORE TRUNCATE ON %s'
                       ' EXECUTE FUNCTION fencewatch.refuse_removal()', part);
        EXECUTE format('ALTER TABLE %s ENABLE ALWAYS TRIGGER never_truncated,'
                       ' ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY', part);
    END LOOP;
END
$parts$;

CREATE POLICY keeping_move ON work_event FOR UPDATE TO fencewatch_keeping USING (true) WITH CHECK (part = 0);
GRANT SELECT (part), UPDATE (part) ON work_event TO fencewatch_keeping;
GRANT SELECT, UPDATE ON history_part, history_round TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION
    fencewatch.history_lasts(), fencewatch.plan_parts(), fencewatch.move_kept_events(smallint, bigint, int),
    fencewatch.table_of_part(smallint), fencewatch.empty_part(smallint)
    TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.turn_history(int) TO fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_keeping;
ALTER FUNCTION fencewatch.turn_history(int) OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping;

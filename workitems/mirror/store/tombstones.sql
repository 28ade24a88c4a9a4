-- When retention or an erasure removes an item, its row may stay in the team's table, still dead or failed. So the
-- item's mirrored_row stays as the row's tombstone: with the decision, and with salted hashes in place of the operation
-- id and the key. A scan passes over that row until the row has run again. Then it is new work, and gets a new item.

CREATE OR REPLACE FUNCTION fencewatch.salted(id text, a fencewatch.attachment) RETURNS text
LANGUAGE sql STABLE
RETURN encode(sha256(uuid_send(a.salt) || convert_to(id, 'UTF8')), 'hex');

-- Return the items that must stay although they have ended: those with an open alarm, a row that cannot be read, or an
-- unconfirmed change. An item that only a search has opened is left to the scans, which remove it without a tombstone.
CREATE OR REPLACE FUNCTION fencewatch.unsettled_items() RETURNS SETOF bigint
LANGUAGE sql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp ROWS 10 AS $$
    SELECT m.item_id FROM fencewatch.mirrored_row m WHERE m.alarm IS NOT NULL
     UNION ALL
    SELECT m.item_id FROM fencewatch.mirrored_row m WHERE m.unreadable IS NOT NULL
     UNION ALL
    SELECT i.item_id FROM fencewatch.intent i
     UNION ALL
    SELECT m.item_id FROM fencewatch.mirrored_row m
     WHERE m.opened_until > (SELECT clock_timestamp()) - interval '1 hour' AND NOT m.is_kept
$$;

-- Before the keeper deletes an item: leave its row's tombstone, or skip the item if it has just become unsettled.
CREATE OR REPLACE FUNCTION fencewatch.bury_row() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.mirrored_row m
       SET tombstone = jsonb_build_object(
               'item', jsonb_build_object('state', OLD.state, 'fence', OLD.fence, 'closed', OLD.closed,
                                          -- Attempts that are read for the first time are no sign of another run.
                                          'attempts', CASE WHEN a.names -> 'columns' ->> 'attempts' <> ''
                                                           THEN OLD.attempts ELSE 2147483647 END),
               'tenant', CASE WHEN a.names -> 'columns' ->> 'tenant_id' <> '' AND m.tenant_id <> '(no tenant)'
                              THEN fencewatch.salted(m.tenant_id, a) END,
               'key', fencewatch.salted(coalesce(m.row_key::text, OLD.operation_id), a),
               'key_columns', a.names -> 'key',
               'payload', left(fencewatch.salted(encode(OLD.payload_hash, 'hex'), a), 12),
               'payload_column', a.names -> 'columns' -> 'payload_hash',
               'op_digest', encode(OLD.op_digest, 'hex'),
               'of_id', (SELECT encode(fencewatch.item_digest(k.inner_pad, k.outer_pad, m.tenant_id, m.operation_id),
                                       'hex')   -- for further_rows
                           FROM fencewatch.tenant_key k
                          WHERE (k.tenant_id, k.version) = (m.tenant_id, OLD.digest_key_version)
                            AND m.item_operation IS NOT NULL),
               'row', CASE WHEN m.version IS NULL THEN 'vanished' END),
           operation_id = fencewatch.salted(m.operation_id, a), item_operation = NULL, row_key = NULL,
           row_state = coalesce(m.row_state, OLD.state), is_kept = true, is_shared = false, due_at = NULL
      FROM fencewatch.attachment a
     WHERE m.item_id = OLD.item_id AND m.alarm IS NULL AND fencewatch.has_ended(OLD.state, OLD.closed)
       AND NOT EXISTS (SELECT FROM fencewatch.intent i WHERE i.item_id = OLD.item_id);
    RETURN CASE WHEN FOUND THEN OLD END;
END $$;

-- Return the tombstones with a row's operation id, in its tenant. `is_own` is false for the tombstone of another row
-- with the same id.
CREATE OR REPLACE FUNCTION fencewatch.tombstones_of_row(r fencewatch.read_row, a fencewatch.attachment)
RETURNS TABLE (m fencewatch.mirrored_row, is_own boolean)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT o, o.tombstone ->> 'key' = fencewatch.salted(coalesce(r.row_key::text, r.item_operation), a)
              -- Keys of different columns cannot be compared.
              OR o.tombstone ->> 'key_columns' IS DISTINCT FROM a.names ->> 'key'
      FROM fencewatch.mirrored_row o
     WHERE o.tombstone IS NOT NULL AND o.operation_id = fencewatch.salted(r.operation_id, a)
       AND (r.tenant_id = '(no tenant)' OR o.tombstone ->> 'tenant' = fencewatch.salted(r.tenant_id, a)) IS NOT FALSE;
END;

-- True if a row has not run since its item was removed. The team may have updated the row to the state that was
-- decided.
CREATE OR REPLACE FUNCTION fencewatch.still_rests(
    r fencewatch.read_row, m fencewatch.mirrored_row, a fencewatch.attachment)
RETURNS boolean
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    was fencewatch.work_item := jsonb_populate_record(NULL::fencewatch.work_item, m.tombstone -> 'item');
BEGIN
    m.row_key := r.row_key;
    RETURN CASE WHEN r.facts IS NULL AND m.tombstone -> 'payload_column' = a.names -> 'columns' -> 'payload_hash'
                     AND NOT starts_with(fencewatch.salted(encode(r.payload_hash, 'hex'), a), m.tombstone ->> 'payload')
                THEN false
                WHEN m.version = r.version THEN true
                WHEN m.tombstone ->> 'row' = 'vanished' THEN false   -- so this is another job
                WHEN r.facts IS NULL THEN (r.state, r.fence) = (was.state, was.fence)
                ELSE fencewatch.is_same_run(r, m, was)
                     OR r.row_state = was.state AND was.state <> 'unknown' AND NOT fencewatch.was_claimed_again(r, m)
           END;
END $$;

-- Return the rows that need a new item. For the other rows without an item, store the version in the tombstone, so that
-- no scan reads them again. One statement looks for both items and tombstones, so it sees one of the two even while an
-- item is being removed.
CREATE OR REPLACE FUNCTION fencewatch.without_item(given fencewatch.read_row[], a fencewatch.attachment)
RETURNS fencewatch.read_row[]
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    WITH lacking AS MATERIALIZED (
        SELECT r, (SELECT (t.m).item_id FROM fencewatch.tombstones_of_row(r, a) t
                    WHERE EXISTS (SELECT FROM fencewatch.mirrored_row o WHERE o.tombstone IS NOT NULL)
                      AND t.is_own AND fencewatch.still_rests(r, t.m, a)
                    LIMIT 1) AS buried
          FROM unnest(given) r
         WHERE r.state <> 'gone'
           AND (SELECT true FROM fencewatch.work_item w
                 WHERE (w.tenant_id, w.operation_id) = (r.tenant_id, r.item_operation)) IS NULL),
    met AS (
        UPDATE fencewatch.mirrored_row m
           SET version = (l.r).version, facts = (l.r).facts, row_state = coalesce((l.r).row_state, (l.r).state),
               is_open = (l.r).state <> 'succeeded', tombstone = m.tombstone - 'row',
               tenant_id = coalesce((SELECT t.tenant_id FROM fencewatch.tenant t
                                      WHERE t.tenant_id = (l.r).tenant_id), '')
          FROM lacking l
         WHERE m.item_id = l.buried)
    SELECT array_agg(l.r) FROM lacking l WHERE l.buried IS NULL
$$;

-- Pass on to these rows' new items what their tombstones show: that the row's fence went back, that the row ran after a
-- decision, or that another row had its operation id. Then delete each row's own tombstone.
CREATE OR REPLACE FUNCTION fencewatch.inherit_from_tombstones(given fencewatch.read_row[], a fencewatch.attachment)
RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    SELECT fencewatch.suspend_mirror('the fence of a row went back')
      FROM unnest(given) r, fencewatch.tombstones_of_row(r, a) t
     WHERE EXISTS (SELECT FROM fencewatch.mirrored_row o WHERE o.tombstone IS NOT NULL)
       AND t.is_own AND NOT r.is_shared AND (t.m).tombstone ->> 'row' IS NULL
       AND r.state <> 'queued'   -- scans do not see a succeeded row vanish, so this may be a new job that reuses its id
       AND starts_with(fencewatch.salted(encode(r.payload_hash, 'hex'), a), (t.m).tombstone ->> 'payload')
       AND CASE WHEN r.facts IS NULL THEN r.fence < (t.m).fence
                ELSE r.facts #> '{fence,0}' = (t.m).facts #> '{fence,0}'
                     AND (r.facts #>> '{fence,1}')::bigint < ((t.m).facts #>> '{fence,1}')::bigint END;
    WITH found AS MATERIALIZED (
        SELECT (SELECT w.item_id FROM fencewatch.work_item w
                 WHERE (w.tenant_id, w.operation_id) = (r.tenant_id, r.item_operation)), t.m, t.is_own
          FROM unnest(given) r, fencewatch.tombstones_of_row(r, a) t
         WHERE EXISTS (SELECT FROM fencewatch.mirrored_row o WHERE o.tombstone IS NOT NULL)),
    served AS (
        DELETE FROM fencewatch.mirrored_row o USING found f
         WHERE o.item_id = (f.m).item_id AND f.is_own AND f.item_id IS NOT NULL)
    UPDATE fencewatch.mirrored_row o
       SET had_twin = o.had_twin OR n.had_twin, is_kept = true,
           alarm = CASE WHEN n.was_decided THEN 'contradicted' ELSE o.alarm END,
           alarm_at = CASE WHEN n.was_decided THEN clock_timestamp() ELSE o.alarm_at END
      FROM (SELECT f.item_id, bool_or(NOT f.is_own OR (f.m).had_twin) AS had_twin,
                   bool_or(f.is_own AND (f.m).is_decided) AS was_decided
              FROM found f
             GROUP BY f.item_id) n
     WHERE o.item_id = n.item_id
$$;

-- Stop expecting the rows with these versions, which a scan has not seen. A tombstone has no key by which to look them
-- up. One scan may miss a row that changes. If the next scan misses it too, and its state is not in `cut`, the row has
-- vanished.
CREATE OR REPLACE FUNCTION fencewatch.close_tombstones(versions bigint[], cut text[]) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    UPDATE fencewatch.mirrored_row m SET tombstone = m.tombstone || '{"row": "vanished"}'
     WHERE m.tombstone ->> 'row' = 'missed'
       AND m.row_state = ANY (ARRAY(SELECT unnest('{dead,failed_terminal,unknown,quarantined}'::text[])
                                    EXCEPT SELECT unnest(cut)));
    UPDATE fencewatch.mirrored_row m SET is_open = false, tombstone = m.tombstone || '{"row": "missed"}'
      FROM unnest(versions) v
     WHERE m.tombstone IS NOT NULL AND m.is_open AND m.version = v AND versions <> '{}'
$$;

-- Return the items of a tenant's rows that repeat another row's operation id, each with the digest of that bare id.
CREATE OR REPLACE FUNCTION fencewatch.further_rows(of_tenant bytea) RETURNS TABLE (of_id bytea, op_digest bytea)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp ROWS 10 AS $$
    SELECT fencewatch.item_digest(k.inner_pad, k.outer_pad, m.tenant_id, m.operation_id), w.op_digest
      FROM fencewatch.mirrored_row m
      JOIN fencewatch.work_item w ON (w.tenant_id, w.operation_id) = (m.tenant_id, m.item_operation)
      JOIN fencewatch.tenant_key k ON k.tenant_id = m.tenant_id
     WHERE m.item_operation IS NOT NULL AND w.tenant_digest = of_tenant
     UNION ALL
    SELECT decode(m.tombstone ->> 'of_id', 'hex'), decode(m.tombstone ->> 'op_digest', 'hex')
      FROM fencewatch.mirrored_row m JOIN fencewatch.tenant t USING (tenant_id)
     WHERE m.tombstone ->> 'of_id' IS NOT NULL AND t.tenant_digest = of_tenant
$$;

-- Compare rows, as a new profile names them, with the tombstones whose rows are still listed. Return how many rows
-- match a tombstone, and how many have a tombstone's key but would not match it. The new profile is not stored yet.
CREATE OR REPLACE FUNCTION fencewatch.match_tombstones(rows jsonb, OUT found bigint, OUT lost bigint)
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp SET jit = off AS $$
    SELECT count(*) FILTER (WHERE n.finds), count(*) FILTER (WHERE n.has_key AND NOT n.finds)
      FROM (SELECT EXISTS (SELECT FROM fencewatch.tombstones_of_row(r, a)) AS finds,
                   fencewatch.salted(r.row_key::text, a) IN (SELECT m.tombstone ->> 'key' FROM fencewatch.mirrored_row m
                                                              WHERE m.tombstone IS NOT NULL AND m.is_open) AS has_key
              FROM jsonb_populate_recordset(NULL::fencewatch.read_row, rows) r, fencewatch.attachment a) n
$$;

-- Keep these items when a scan no longer lists their rows, because a legal hold or an erasure is about them.
CREATE OR REPLACE FUNCTION fencewatch.keep_mirrored(of_items bigint[]) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    -- A scan reads and writes is_kept under its item's lock.
    SELECT FROM fencewatch.mirrored_row m
      JOIN fencewatch.work_item w
        ON (w.tenant_id, w.operation_id) = (m.tenant_id, coalesce(m.item_operation, m.operation_id))
     WHERE m.item_id = ANY (of_items) AND NOT m.is_kept
       FOR SHARE OF w;
    UPDATE fencewatch.mirrored_row m SET is_kept = true WHERE m.item_id = ANY (of_items) AND NOT m.is_kept
$$;

CREATE OR REPLACE FUNCTION fencewatch.unname_tombstones() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.mirrored_row m SET tenant_id = '' WHERE m.tombstone IS NOT NULL AND m.tenant_id = OLD.tenant_id;
    DELETE FROM fencewatch.mirror_count c WHERE c.tenant_digest = OLD.tenant_digest;
    DELETE FROM fencewatch.old_rows o WHERE o.tenant_digest = OLD.tenant_digest;
    DELETE FROM fencewatch.name_in_use n WHERE n.tenant_digest = OLD.tenant_digest;
    DELETE FROM fencewatch.job_flow f WHERE f.tenant_digest = OLD.tenant_digest;
    DELETE FROM fencewatch.finished_count c WHERE c.tenant_digest = OLD.tenant_digest;
    RETURN NULL;
END $$;

-- A row that ran again has had two items with one digest. Move the first item's events to the second, whose tombstone
-- then covers both histories.
CREATE OR REPLACE FUNCTION fencewatch.hand_on_history() RETURNS trigger
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    UPDATE fencewatch.work_event e SET item_id = NEW.item_id, part = 0
     WHERE e.item_id = OLD.item_id AND OLD.has_history;
    RETURN NULL;
END $$;

CREATE TRIGGER unname_tombstones AFTER DELETE ON tenant FOR EACH ROW EXECUTE FUNCTION fencewatch.unname_tombstones();
ALTER TABLE tenant ENABLE ALWAYS TRIGGER unname_tombstones;
CREATE TRIGGER hand_on_history AFTER UPDATE OF item_id ON tombstone FOR EACH ROW
    WHEN (NEW.item_id <> OLD.item_id AND current_user = 'fencewatch_keeping')
    EXECUTE FUNCTION fencewatch.hand_on_history();
ALTER TABLE tombstone ENABLE ALWAYS TRIGGER hand_on_history;

GRANT UPDATE (item_id) ON work_event TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.unsettled_items TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.close_tombstones TO fencewatch_keeper;

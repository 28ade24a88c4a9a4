-- The keeper's execution of the erasures that users requested (erasures.sql), in small steps. These functions run as a
-- role that owns nothing else, and cover every table that may hold an item's data.

-- Run the next step of one erasure, on at most `most` rows of each kind. `more`: another step can follow now.
-- `bucket_of`: a tenant whose payloads the caller must delete from the bucket, and then call bucket_is_empty.
CREATE OR REPLACE FUNCTION fencewatch.erase(
    most int, payloads_in_bucket boolean, OUT more boolean, OUT erasure uuid, OUT bucket_of text)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
DECLARE
    e fencewatch.erasure;
    waits_for text;
    done jsonb;
BEGIN
    SELECT * INTO e
      FROM fencewatch.erasure x
     WHERE x.due_at NOT BETWEEN clock_timestamp() AND clock_timestamp() + interval '2 minutes'   -- the clock was wrong
       AND (SELECT fencewatch.suspension()) IS NULL
     ORDER BY x.due_at
     LIMIT 1
       FOR UPDATE SKIP LOCKED;
    more := FOUND;
    IF NOT more THEN
        RETURN;
    END IF;
    -- A legal hold that somebody places at this moment comes before this step or after it.
    PERFORM FROM fencewatch.tenant t WHERE t.tenant_digest = e.tenant_digest FOR NO KEY UPDATE;
    waits_for := fencewatch.erasure_waits_for(e);
    IF waits_for IS NOT NULL THEN
        UPDATE fencewatch.erasure x
           SET still_there = jsonb_build_object(waits_for, 1),
               due_at = clock_timestamp() + CASE WHEN NOT e.whole_tenant OR fencewatch.is_attached() THEN '1 minute'
                                                 WHEN fencewatch.put_off(e.tenant_digest, most) = most THEN '0'
                                                 ELSE interval '1 minute' END
         WHERE x.erasure_id = e.erasure_id;
        RETURN;
    END IF;
    IF e.whole_tenant THEN
        UPDATE fencewatch.erasure x SET deleting_since = clock_timestamp()
         WHERE x.erasure_id = e.erasure_id AND x.deleting_since IS NULL;
        done := fencewatch.erase_tenant(e, most);
        IF done = '{}' AND payloads_in_bucket AND NOT e.erased ? 'bucket' THEN
            -- If the bucket refuses, other erasures have their turn before the next try.
            UPDATE fencewatch.erasure x SET due_at = clock_timestamp() + interval '1 minute'
             WHERE x.erasure_id = e.erasure_id;
            SELECT e.erasure_id, t.tenant_id INTO erasure, bucket_of
              FROM fencewatch.tenant t
             WHERE t.tenant_digest = e.tenant_digest AND fencewatch.is_quiet(e, t);
            RETURN;
        END IF;
    ELSE
        done := fencewatch.erase_operations(e, most, payloads_in_bucket);
    END IF;
    PERFORM fencewatch.note_erased(e, done);
END $$;

-- Return why an erasure may delete nothing now, or null.
--
-- During a tenant's first hour nothing is deleted, because an enqueue with an older snapshot does not see that the
-- tenant is closed (require_recent), and would run a deleted operation again. An open row of an attached table would
-- come back with the next scan, without what was known about it.
CREATE OR REPLACE FUNCTION fencewatch.erasure_waits_for(e fencewatch.erasure) RETURNS text
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN NOT fencewatch.may_delete() THEN 'restore'
                WHEN NOT e.whole_tenant THEN NULL
                WHEN fencewatch.has_legal_hold(ARRAY[e.tenant_digest]) THEN 'legal_hold'
                WHEN fencewatch.is_attached()
                     AND EXISTS (SELECT FROM fencewatch.work_item w
                                  WHERE w.tenant_id = t.tenant_id
                                    AND (NOT fencewatch.has_ended(w.state, w.closed)
                                         OR w.item_id IN (SELECT fencewatch.unsettled_items()))) THEN 'open_rows'
                WHEN t.erased_since > clock_timestamp() - interval '1 hour' THEN 'first_hour' END
      FROM (SELECT) one LEFT JOIN fencewatch.tenant t ON t.tenant_digest = e.tenant_digest
$$;

-- Record that the erased tenant's payloads were deleted from the bucket.
CREATE OR REPLACE FUNCTION fencewatch.bucket_is_empty(of_erasure uuid, objects bigint) RETURNS void
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.erasure e
       SET erased = e.erased || jsonb_build_object('bucket', coalesce((e.erased ->> 'bucket')::bigint, 0) + objects),
           due_at = clock_timestamp()
     WHERE e.erasure_id = of_erasure AND e.stage = 'running'
$$;

-- Add one step's counts to the erasure. If the step erased nothing, end the erasure, or retry in a minute if something
-- remains that cannot be erased yet.
CREATE OR REPLACE FUNCTION fencewatch.note_erased(e fencewatch.erasure, done jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    total jsonb;
    is_over boolean := false;
BEGIN
    SELECT e.erased || coalesce(jsonb_object_agg(d.key, coalesce((e.erased ->> d.key)::bigint, 0) + d.value::bigint),
                                '{}')
      INTO total
      FROM jsonb_each_text(done) d;
    IF done = '{}' THEN
        is_over := CASE WHEN e.whole_tenant THEN fencewatch.remove_tenant(e)
                        ELSE NOT EXISTS (SELECT FROM fencewatch.erasure_item i
                                          WHERE i.erasure_id = e.erasure_id
                                            AND i.result NOT IN ('erased', 'held')) END;
    END IF;
    UPDATE fencewatch.erasure x
       SET erased = total,
           still_there = (SELECT coalesce(jsonb_object_agg(i.result, i.n), '{}')
                            FROM (SELECT l.result, count(*) AS n FROM fencewatch.erasure_item l
                                   WHERE l.erasure_id = e.erasure_id AND l.result IN ('open', 'held')
                                   GROUP BY l.result
                                   UNION ALL
                                  SELECT 'legal_hold', 1
                                   WHERE NOT is_over AND fencewatch.is_on_legal_hold(e.tenant_digest, NULL)) i),
           stage = CASE WHEN is_over THEN 'ended' ELSE x.stage END,
           ended_at = CASE WHEN is_over THEN clock_timestamp() END,
           due_at = CASE WHEN is_over THEN NULL
                         ELSE clock_timestamp() + CASE done WHEN '{}' THEN interval '1 minute' ELSE '0' END END
     WHERE x.erasure_id = e.erasure_id;
    IF is_over THEN
        PERFORM fencewatch.enter('end_erasure', 'applied', of_tenant => e.tenant_digest,
                                 of_subject => jsonb_build_object('erasure', e.erasure_id, 'erased', total));
        DELETE FROM fencewatch.erasure_item i WHERE i.erasure_id = e.erasure_id;
    END IF;
END $$;

-- Return the batches that contain only these items or other erased ones, so that their reasons and evidence can be
-- erased.
CREATE OR REPLACE FUNCTION fencewatch.batches_only_of(of_items bigint[]) RETURNS uuid[]
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT ARRAY(SELECT b.batch_id
                   FROM fencewatch.batch b
                  WHERE b.batch_id IN (SELECT i.batch_id FROM fencewatch.batch_item i WHERE i.item_id = ANY (of_items))
                    -- retention removes the items of an old batch in parts, and then nobody knows the others
                    AND b.items = (SELECT count(*) FROM fencewatch.batch_item n WHERE n.batch_id = b.batch_id)
                    AND NOT EXISTS (
                        SELECT FROM fencewatch.batch_item o
                         WHERE o.batch_id = b.batch_id
                           AND o.item_id <> ALL (of_items)
                           AND (EXISTS (SELECT FROM fencewatch.item_key k WHERE k.op_digest = o.op_digest)
                                -- the key changed while the batch was made
                                OR EXISTS (SELECT FROM fencewatch.former_digest f WHERE f.former = o.op_digest)
                                OR EXISTS (SELECT FROM fencewatch.tombstone t
                                            WHERE t.op_digest = o.op_digest AND t.payload_hash <> ''))))
$$;

-- Delete all data that depends on these items, and return the counts by kind.
CREATE OR REPLACE FUNCTION fencewatch.clear_items(of_items bigint[], of_digests bytea[]) RETURNS jsonb
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    WITH RECURSIVE digests AS MATERIALIZED (
        SELECT d.digest FROM unnest(of_digests) d (digest)
        UNION
        SELECT f.former FROM fencewatch.former_digest f WHERE f.op_digest = ANY (of_digests)),
    with_replaced (digest) AS (
        SELECT d.digest FROM digests d
        UNION
        SELECT r.replaced_digest FROM with_replaced d JOIN fencewatch.replacement r ON r.new_digest = d.digest),
    events AS (DELETE FROM fencewatch.work_event e WHERE e.item_id = ANY (of_items) RETURNING 1),
    errors AS (DELETE FROM fencewatch.handler_error e WHERE e.item_id = ANY (of_items) RETURNING 1),
    attempts AS (DELETE FROM fencewatch.task_attempt a WHERE a.item_id = ANY (of_items)),
    refs AS (DELETE FROM fencewatch.provider_reference p WHERE p.item_id = ANY (of_items) RETURNING 1),
    runs AS (DELETE FROM fencewatch.reconcile_run r WHERE r.item_id = ANY (of_items) RETURNING 1),
    checks AS (DELETE FROM fencewatch.payload_check c WHERE c.item_id = ANY (of_items) RETURNING 1),
    requests AS (DELETE FROM fencewatch.second_person_request r WHERE r.item_id = ANY (of_items) RETURNING 1),
    names AS (   -- the request for a replacement belongs to the item that was replaced, and names the new one
        UPDATE fencewatch.second_person_request q SET input = q.input - 'operation'
          FROM fencewatch.replacement r, digests d
         WHERE r.new_digest = d.digest AND q.op_digest = r.replaced_digest AND q.item_id <> ALL (of_items)),
    in_batches AS (
        UPDATE fencewatch.batch_item b SET given = '{}' WHERE b.item_id = ANY (of_items) AND b.given <> '{}'
        RETURNING 1),
    conflicts AS (
        DELETE FROM fencewatch.enqueue_conflict c USING digests d WHERE c.op_digest = d.digest RETURNING 1),
    -- Nobody may replace an operation again while it is there, and its id must lead to all that came after it.
    replacements AS (
        DELETE FROM fencewatch.replacement r
         WHERE r.replaced_digest = ANY (ARRAY(SELECT d.digest FROM with_replaced d))
           AND NOT EXISTS (
               SELECT FROM fencewatch.item_key k
                WHERE k.op_digest = ANY (r.replaced_digest || fencewatch.replacements_of(ARRAY[r.replaced_digest])))
           AND NOT EXISTS (SELECT FROM fencewatch.tombstone t   -- retention removed it, and it may still be erased
                            WHERE t.op_digest IN (r.replaced_digest, r.new_digest) AND t.payload_hash <> '')
        RETURNING 1),
    twins AS (
        DELETE FROM fencewatch.twin t USING digests d WHERE d.digest IN (t.op_digest, t.first_digest) RETURNING 1),
    doubles AS (DELETE FROM fencewatch.double_effect o USING digests d WHERE o.op_digest = d.digest),
    payloads AS (DELETE FROM fencewatch.payload_seen s USING digests d WHERE s.op_digest = d.digest),
    findings AS (DELETE FROM fencewatch.report_item r USING digests d WHERE r.op_digest = d.digest RETURNING 1),
    batches AS (
        UPDATE fencewatch.batch b SET why = '', proof = '', given = '{}', chosen_by = '{}'
         WHERE b.batch_id = ANY (fencewatch.batches_only_of(of_items))
        RETURNING b.batch_id),
    holds AS (
        UPDATE fencewatch.legal_hold h SET why = '' WHERE h.item_id = ANY (of_items) AND h.lifted_at IS NOT NULL),
    texts AS (
        DELETE FROM fencewatch.audit_text t
         USING fencewatch.audit_entry e
         WHERE t.entry_id = e.entry_id
           AND (e.op_digest = ANY (ARRAY(SELECT d.digest FROM digests d))
                OR e.batch = ANY (ARRAY(SELECT b.batch_id FROM batches b)))
        RETURNING 1),
    outcomes AS (DELETE FROM fencewatch.outbox o USING digests d WHERE o.op_digest = d.digest RETURNING 1),
    links AS (DELETE FROM fencewatch.former_digest f WHERE f.op_digest = ANY (of_digests) RETURNING 1)
    SELECT jsonb_strip_nulls(jsonb_build_object(
               'events', nullif((SELECT count(*) FROM events), 0),
               'errors', nullif((SELECT count(*) FROM errors), 0),
               'references', nullif((SELECT count(*) FROM refs), 0),
               'answers', nullif((SELECT count(*) FROM runs) + (SELECT count(*) FROM checks), 0),
               'requests', nullif((SELECT count(*) FROM requests) + (SELECT count(*) FROM in_batches), 0),
               'conflicts', nullif((SELECT count(*) FROM conflicts), 0),
               'messages', nullif((SELECT count(*) FROM outcomes), 0),
               'links', nullif((SELECT count(*) FROM replacements) + (SELECT count(*) FROM links)
                               + (SELECT count(*) FROM findings) + (SELECT count(*) FROM twins), 0),
               'texts', nullif((SELECT count(*) FROM texts), 0)))
$$;

-- Erase some of an erasure's operations. An operation waits until it has ended and its outcome has been sent. Then all
-- its dependent data is deleted at once. Its row is deleted like any other, after writing a tombstone, which here keeps
-- neither payload hash nor outcome.
CREATE OR REPLACE FUNCTION fencewatch.erase_operations(e fencewatch.erasure, most int, payloads_in_bucket boolean)
RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    ids bigint[];
    digests bytea[];
    tenants text[];
    operations text[];
    refs text[];
    tenants_of text[];       -- of the payloads
    without_item text[];     -- the operations, and nulls for payloads that no item has
    gone bytea[];
    payloads bigint;
    buried record;
BEGIN
    WITH next AS (
        SELECT n.item_id, coalesce(f.op_digest, n.op_digest) AS digest   -- the key may have changed during the preview
          FROM fencewatch.erasure_item n
          LEFT JOIN fencewatch.former_digest f ON f.former = n.op_digest
         WHERE n.erasure_id = e.erasure_id
           AND n.result <> 'erased'
           AND (n.looked_at BETWEEN clock_timestamp() - interval '50 seconds' AND clock_timestamp()) IS NOT TRUE
         ORDER BY n.looked_at NULLS FIRST
         LIMIT most),
    looked AS (
        UPDATE fencewatch.erasure_item i
           SET looked_at = clock_timestamp(),
               op_digest = n.digest,
               -- A hold only interrupts what has begun, so that nobody reopens an item whose history is gone.
               result = CASE WHEN (i.result, can_be) = ('cleared', 'held') THEN i.result ELSE can_be END
          FROM next n, fencewatch.erasable_as(e.tenant_digest, n.item_id, n.digest) can_be
         WHERE i.erasure_id = e.erasure_id AND i.item_id = n.item_id
        RETURNING i.*, can_be)
    SELECT array_agg(l.item_id), array_agg(l.op_digest), array_agg(w.tenant_id), array_agg(w.operation_id),
           array_agg(w.payload_ref), array_agg(l.op_digest) FILTER (WHERE l.result = 'erased')
      INTO ids, digests, tenants, operations, refs, gone
      FROM looked l
      LEFT JOIN fencewatch.item_key k ON k.op_digest = l.op_digest
      LEFT JOIN fencewatch.items() w ON w.tenant_id = k.tenant_id AND w.operation_id = k.operation_id
     WHERE l.can_be IN ('cleared', 'erased');
    IF ids IS NULL THEN
        RETURN '{}';
    END IF;
    UPDATE fencewatch.erasure x SET deleting_since = clock_timestamp()
     WHERE x.erasure_id = e.erasure_id AND x.deleting_since IS NULL;
    -- What has replaced them since the preview, and the new item of an attached row that was listed anew.
    INSERT INTO fencewatch.erasure_item (erasure_id, item_id, op_digest)
    SELECT e.erasure_id, i.item_id, i.op_digest
      FROM fencewatch.items_with(digests || fencewatch.replacements_of(digests)) i
    ON CONFLICT DO NOTHING;
    -- Their former digests are about to go, and other erasures may still have them.
    UPDATE fencewatch.erasure_item i SET op_digest = u.digest
      FROM unnest(ids, digests) AS u (item_id, digest)
     WHERE i.item_id = u.item_id AND i.op_digest <> u.digest;
    -- Payloads that somebody proposed for these operations, and nobody agreed to, go too. From now on nobody can agree.
    WITH proposed AS (
        DELETE FROM fencewatch.second_person_request q
         USING fencewatch.tenant t
         WHERE q.item_id = ANY (ids) AND q.ended_as IS DISTINCT FROM 'agreed' AND t.tenant_digest = q.tenant_digest
        RETURNING t.tenant_id, q.input ->> 'ref' AS ref)
    SELECT tenants || array_agg(p.tenant_id), refs || array_agg(p.ref), operations || array_agg(NULL::text)
      INTO tenants_of, refs, without_item
      FROM proposed p;
    SELECT * INTO buried FROM fencewatch.bury(tenants, operations);   -- before the payloads, as `retire` does
    payloads := fencewatch.remove_payloads(tenants_of, refs, without_item, payloads_in_bucket);
    IF buried.removed > 0 THEN   -- two of them may have had the same payload
        payloads := payloads + fencewatch.remove_payloads(buried.payload_tenants, buried.payload_refs,
                                                          array_fill(NULL::text,
                                                                     ARRAY[cardinality(buried.payload_refs)]),
                                                          payloads_in_bucket);
    END IF;
    UPDATE fencewatch.tombstone t SET payload_hash = '', outcome_code = NULL, has_history = false
     WHERE t.op_digest = ANY (gone);
    RETURN fencewatch.clear_items(ids, digests)
           || jsonb_strip_nulls(jsonb_build_object('payloads', nullif(payloads, 0),
                                                   'operations', CASE WHEN gone IS NOT NULL OR buried.removed > 0
                                                                      THEN coalesce(cardinality(gone), 0) END));
END $$;

-- Return how far an operation can be erased now, given its state, legal holds and unsent outcomes.
CREATE OR REPLACE FUNCTION fencewatch.erasable_as(of_tenant bytea, of_item bigint, of_digest bytea) RETURNS text
LANGUAGE sql STABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT CASE WHEN fencewatch.is_on_legal_hold(coalesce(w.tenant_digest, of_tenant), coalesce(w.item_id, of_item))
                THEN 'held'
                WHEN w.item_id IS NOT NULL
                     AND NOT EXISTS (SELECT FROM fencewatch.ended_items() i
                                      WHERE i.tenant_id = w.tenant_id AND i.operation_id = w.operation_id)
                     OR w.item_id IN (SELECT fencewatch.unsettled_items())
                     OR EXISTS (SELECT FROM fencewatch.outbox o   -- it has the digest from when the item ended
                                 WHERE o.op_digest = ANY (of_digest || ARRAY(SELECT f.former
                                                                               FROM fencewatch.former_digest f
                                                                              WHERE f.op_digest = of_digest)))
                THEN 'open'
                WHEN w.item_id IS NULL
                THEN CASE WHEN EXISTS (SELECT FROM fencewatch.tombstone t WHERE t.op_digest = of_digest)
                               OR NOT EXISTS (SELECT FROM fencewatch.tenant t WHERE t.tenant_digest = of_tenant)
                               OR fencewatch.is_attached()   -- a scan has dropped it since the preview
                          THEN 'erased' ELSE 'waiting' END   -- its digest has just changed
                ELSE 'cleared' END
      FROM (SELECT) one
      LEFT JOIN fencewatch.items() w ON (w.tenant_id, w.operation_id) = (SELECT * FROM fencewatch.key_of(of_digest))
$$;

-- Run one step of a tenant's erasure: first its items, then archived and removed ones, then everything else. A claimed
-- item may still finish, and is erased once its lease expires. An empty result: nothing can be erased now, or only the
-- tenant's row is left.
CREATE OR REPLACE FUNCTION fencewatch.erase_tenant(e fencewatch.erasure, most int) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    named text := (SELECT t.tenant_id FROM fencewatch.tenant t WHERE t.tenant_digest = e.tenant_digest);
    ids bigint[];
    digests bytea[];
BEGIN
    WITH gone AS (
        DELETE FROM fencewatch.work_item w
         USING (SELECT i.operation_id FROM fencewatch.work_item i
                 WHERE i.tenant_id = named
                   AND (i.state <> 'claimed' OR i.lease_expires_at < (SELECT clock_timestamp()))
                 ORDER BY i.operation_id
                 LIMIT most) n
         WHERE w.tenant_id = named
           AND w.operation_id = n.operation_id
           AND (w.state <> 'claimed' OR w.lease_expires_at < (SELECT clock_timestamp()))   -- a worker may be quicker
        RETURNING w.item_id, w.op_digest)
    SELECT array_agg(g.item_id), array_agg(g.op_digest) INTO ids, digests FROM gone g;
    IF ids IS NULL THEN
        WITH gone AS (
            DELETE FROM fencewatch.tombstone t
             WHERE t.op_digest = ANY (ARRAY(SELECT b.op_digest FROM fencewatch.tombstone b
                                             WHERE b.tenant_digest = e.tenant_digest
                                             LIMIT most))
            RETURNING t.item_id, t.op_digest)
        SELECT array_agg(g.item_id), array_agg(g.op_digest) INTO ids, digests FROM gone g;
        DELETE FROM fencewatch.archived_item a WHERE a.op_digest = ANY (digests);   -- each one has a tombstone
    END IF;
    IF ids IS NOT NULL THEN
        DELETE FROM fencewatch.item_key k WHERE k.op_digest = ANY (digests);
        RETURN fencewatch.clear_items(ids, digests) || jsonb_build_object('operations', cardinality(ids));
    END IF;
    IF EXISTS (SELECT FROM fencewatch.work_item w WHERE w.tenant_id = named) THEN
        RETURN '{}';   -- a worker still has some of them, and may need their payloads
    END IF;
    RETURN fencewatch.erase_beside(e, named, most);
END $$;

-- Postpone at most `most` of a tenant's queued items, so that none starts within the next hour, and return their
-- number. SECURITY DEFINER, because no other role may update available_at.
CREATE OR REPLACE FUNCTION fencewatch.put_off(of_tenant bytea, most int) RETURNS bigint
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    WITH later AS (
        UPDATE fencewatch.work_item w
           SET available_at = clock_timestamp() + interval '2 hours'
         WHERE w.ctid = ANY (ARRAY(SELECT q.ctid
                                     FROM fencewatch.work_item q
                                    WHERE q.tenant_digest = of_tenant
                                      AND q.state = 'queued'
                                      AND q.available_at < clock_timestamp() + interval '1 hour'
                                    ORDER BY q.available_at
                                    LIMIT most
                                      FOR UPDATE SKIP LOCKED))
        RETURNING 1)
    SELECT count(*) FROM later
$$;

-- Erase a tenant's data other than items: payloads, messages, audit reasons and users' notes. A record that covers
-- several tenants is kept for the others.
CREATE OR REPLACE FUNCTION fencewatch.erase_beside(e fencewatch.erasure, named text, most int) RETURNS jsonb
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    alone bytea[] := ARRAY[e.tenant_digest];
    payloads bigint;
    messages bigint;
    entries bigint[] := ARRAY(SELECT a.entry_id FROM fencewatch.audit_entry a
                               WHERE a.tenant_digest = e.tenant_digest
                                 AND a.entry_id > e.at_entry
                                 AND a.verb !~ 'erase|erasure|legal_hold'   -- why it was erased stays
                               ORDER BY a.entry_id
                               LIMIT most);
    texts bigint;
BEGIN
    DELETE FROM fencewatch.payload p
     USING (SELECT q.payload_ref FROM fencewatch.payload q WHERE q.tenant_id = named LIMIT most) n
     WHERE p.tenant_id = named AND p.payload_ref = n.payload_ref;
    GET DIAGNOSTICS payloads = ROW_COUNT;
    DELETE FROM fencewatch.intake_rejected r
     WHERE r.rejected_id = ANY (ARRAY(SELECT o.rejected_id FROM fencewatch.intake_rejected o
                                       WHERE o.tenant_id = named
                                       LIMIT most));
    GET DIAGNOSTICS messages = ROW_COUNT;
    DELETE FROM fencewatch.payload_leftover l WHERE l.tenant_id = named;
    DELETE FROM fencewatch.payload_reservation r WHERE r.tenant_id = named;
    WITH reports AS (DELETE FROM fencewatch.report r WHERE r.tenant_digest = e.tenant_digest RETURNING r.report_id)
    DELETE FROM fencewatch.report_part p USING reports r WHERE p.report_id = r.report_id;
    DELETE FROM fencewatch.payload_seen s WHERE s.tenant_digest = e.tenant_digest;
    DELETE FROM fencewatch.twin t WHERE t.tenant_digest = e.tenant_digest;
    DELETE FROM fencewatch.limit_start s WHERE s.tenant_digest = e.tenant_digest;
    DELETE FROM fencewatch.tenant_hold h WHERE h.tenant_digest = e.tenant_digest;
    DELETE FROM fencewatch.waiting_count c WHERE c.tenant_digest = e.tenant_digest;
    DELETE FROM fencewatch.minute_total t WHERE t.tenant_digest = e.tenant_digest;
    PERFORM fencewatch.erase_rollups(e.tenant_digest);
    DELETE FROM fencewatch.taken_cause t WHERE t.tenants = alone;
    UPDATE fencewatch.taken_cause t
       SET tenants = array_remove(t.tenants, e.tenant_digest),
           note = CASE WHEN coalesce(t.note_tenants, t.tenants) @> alone THEN '' ELSE t.note END,
           note_tenants = CASE WHEN NOT t.note_tenants @> alone THEN t.note_tenants END
     WHERE t.tenants @> alone OR t.note_tenants @> alone;
    UPDATE fencewatch.batch b SET why = '', proof = '', given = '{}', chosen_by = '{}'
     WHERE b.tenants = alone AND (b.why, b.proof, b.given, b.chosen_by) <> ('', '', '{}', '{}');
    UPDATE fencewatch.batch b SET tenants = array_remove(b.tenants, e.tenant_digest)
     WHERE b.tenants @> alone AND b.tenants <> alone;
    DELETE FROM fencewatch.audit_text t WHERE t.entry_id = ANY (entries);
    GET DIAGNOSTICS texts = ROW_COUNT;
    UPDATE fencewatch.erasure x SET at_entry = entries[cardinality(entries)]
     WHERE x.erasure_id = e.erasure_id AND cardinality(entries) > 0;
    IF payloads + messages + cardinality(entries) = 0 THEN
        RETURN '{}';
    END IF;
    RETURN jsonb_build_object('payloads', payloads, 'messages', messages, 'texts', texts);
END $$;

-- Return true if nothing of a tenant is left and nothing can be added: it was closed over an hour ago, and every
-- transaction that was writing then has ended. require_recent rejects an enqueue whose snapshot is 50 minutes old.
CREATE OR REPLACE FUNCTION fencewatch.is_quiet(e fencewatch.erasure, t fencewatch.tenant) RETURNS boolean
LANGUAGE sql VOLATILE SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.erased_since < clock_timestamp() - interval '1 hour'
       AND (e.agreed_xid < pg_snapshot_xmin(pg_current_snapshot())
            OR e.agreed_xid >= pg_snapshot_xmax(pg_current_snapshot()))   -- from a dump of another server
       AND NOT EXISTS (SELECT FROM fencewatch.items() w WHERE w.tenant_id = t.tenant_id)
       AND NOT EXISTS (SELECT FROM fencewatch.payload p WHERE p.tenant_id = t.tenant_id)
$$;

-- Delete the tenant's row and its keys, after which its digests cannot be resolved. This waits until an hour after the
-- tenant was closed, so that no earlier enqueue can still add an item. False: some data is left.
CREATE OR REPLACE FUNCTION fencewatch.remove_tenant(e fencewatch.erasure) RETURNS boolean
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    t fencewatch.tenant;
BEGIN
    SELECT * INTO t FROM fencewatch.tenant x WHERE x.tenant_digest = e.tenant_digest FOR UPDATE;
    IF NOT fencewatch.is_quiet(e, t) THEN
        RETURN false;
    END IF;
    DELETE FROM fencewatch.producer_token x WHERE x.tenant_id = t.tenant_id;
    DELETE FROM fencewatch.worker_scope x WHERE x.tenant_id = t.tenant_id;
    DELETE FROM fencewatch.membership x WHERE x.tenant_id = t.tenant_id;
    DELETE FROM fencewatch.tenant_key x WHERE x.tenant_id = t.tenant_id;
    DELETE FROM fencewatch.tenant x WHERE x.tenant_id = t.tenant_id;
    RETURN true;
END $$;

-- In these tables the keeper may delete only the rows of a tenant that is being erased: unfinished work, the tenant
-- itself, and its configuration.
CREATE POLICY keeping_erase ON work_item FOR DELETE TO fencewatch_keeping
    USING (tenant_id = ANY (ARRAY(SELECT t.tenant_id FROM tenant t WHERE t.erased_since IS NOT NULL)));
CREATE POLICY keeping_read ON tenant FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY keeping_lock ON tenant FOR UPDATE TO fencewatch_keeping USING (true) WITH CHECK (false);
CREATE POLICY keeping_erase ON tenant FOR DELETE TO fencewatch_keeping USING (erased_since IS NOT NULL);
ALTER TABLE tenant_key ENABLE ROW LEVEL SECURITY;   -- not forced: the owner's functions read all keys
CREATE POLICY keeping_erase ON tenant_key TO fencewatch_keeping
    USING (tenant_id = ANY (ARRAY(SELECT t.tenant_id FROM tenant t WHERE t.erased_since IS NOT NULL)));
CREATE POLICY keeping_erase ON membership TO fencewatch_keeping
    USING (tenant_id = ANY (ARRAY(SELECT t.tenant_id FROM tenant t WHERE t.erased_since IS NOT NULL)));
CREATE POLICY keeping_erase ON worker_scope TO fencewatch_keeping
    USING (tenant_id = ANY (ARRAY(SELECT t.tenant_id FROM tenant t WHERE t.erased_since IS NOT NULL)));
CREATE POLICY keeping_erase ON producer_token TO fencewatch_keeping
    USING (tenant_id = ANY (ARRAY(SELECT t.tenant_id FROM tenant t WHERE t.erased_since IS NOT NULL)));
CREATE POLICY keeping_read ON taken_cause FOR SELECT TO fencewatch_keeping USING (true);
CREATE POLICY keeping_erase ON taken_cause TO fencewatch_keeping
    USING ((tenants || note_tenants) && ARRAY(SELECT t.tenant_digest FROM tenant t WHERE t.erased_since IS NOT NULL))
    WITH CHECK (tenants IS DISTINCT FROM '{}');   -- a row without tenants would be visible to everybody
CREATE POLICY keeping_erase ON batch FOR UPDATE TO fencewatch_keeping
    USING (tenants && ARRAY(SELECT t.tenant_digest FROM tenant t WHERE t.erased_since IS NOT NULL))
    WITH CHECK (tenants <> '{}');
CREATE POLICY keeping_erase_items ON batch FOR UPDATE TO fencewatch_keeping
    USING (EXISTS (SELECT FROM batch_item i
                     JOIN erasure_item e ON e.item_id = i.item_id
                    WHERE i.batch_id = batch.batch_id AND e.result IN ('cleared', 'erased')));
CREATE POLICY keeping_erase ON legal_hold FOR UPDATE TO fencewatch_keeping
    USING (lifted_at IS NOT NULL)
    WITH CHECK (why = '');
CREATE POLICY keeping_erase ON batch_item FOR UPDATE TO fencewatch_keeping USING (true);
CREATE POLICY keeping_erase ON second_person_request FOR UPDATE TO fencewatch_keeping
    USING (true)
    WITH CHECK (NOT input ? 'operation');
CREATE POLICY keeping_erase ON replacement TO fencewatch_keeping USING (true);
CREATE POLICY keeping_erase ON report TO fencewatch_keeping USING (true);
CREATE POLICY keeping_erase ON report_part TO fencewatch_keeping USING (true);
CREATE POLICY keeping_erase ON report_item TO fencewatch_keeping USING (true);
GRANT SELECT, DELETE
    ON tenant, membership, worker_scope, producer_token, replacement, report, report_part, report_item, taken_cause
    TO fencewatch_keeping;
-- When a tenant is deleted, foreign key checks lock the referencing rows as the table's owner, which therefore needs
-- the UPDATE privilege on one column.
GRANT UPDATE (created_at) ON membership TO fencewatch_owner;
GRANT UPDATE (tenant_digest) ON worker_scope TO fencewatch_owner;
GRANT UPDATE (created_at) ON producer_token TO fencewatch_owner;
GRANT SELECT (tenant_id), DELETE ON tenant_key TO fencewatch_keeping;
GRANT UPDATE (erased_since) ON tenant TO fencewatch_keeping;   -- to lock its row
GRANT UPDATE (why, proof, given, chosen_by, tenants) ON batch TO fencewatch_keeping;
GRANT UPDATE (why) ON legal_hold TO fencewatch_keeping;
GRANT UPDATE (tenants, note, note_tenants) ON taken_cause TO fencewatch_keeping;
GRANT UPDATE (given) ON batch_item TO fencewatch_keeping;
GRANT UPDATE (input) ON second_person_request TO fencewatch_keeping;
GRANT SELECT, UPDATE, DELETE ON erasure TO fencewatch_keeping;
GRANT SELECT, INSERT, UPDATE, DELETE ON erasure_item TO fencewatch_keeping;
GRANT DELETE ON tombstone TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION
    fencewatch.note_erased(fencewatch.erasure, jsonb), fencewatch.clear_items(bigint[], bytea[]),
    fencewatch.batches_only_of(bigint[]), fencewatch.erasure_waits_for,
    fencewatch.erase_operations(fencewatch.erasure, int, boolean),
    fencewatch.erasable_as(bytea, bigint, bytea), fencewatch.erase_tenant(fencewatch.erasure, int),
    fencewatch.erase_beside(fencewatch.erasure, text, int), fencewatch.remove_tenant(fencewatch.erasure),
    fencewatch.is_quiet(fencewatch.erasure, fencewatch.tenant), fencewatch.put_off(bytea, int),
    fencewatch.enter(text, text, text, bytea, bytea, text, text, bigint, bigint, jsonb, text, text, bigint, uuid)
    TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.erase(int, boolean), fencewatch.bucket_is_empty(uuid, bigint)
    TO fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_keeping;
ALTER FUNCTION fencewatch.erase(int, boolean) OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.bucket_is_empty(uuid, bigint) OWNER TO fencewatch_keeping;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping;

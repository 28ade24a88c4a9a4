-- Online rotation of a tenant's digest key, run by the owner's commands. New items use the new key at once. Older items
-- then get new digests in small batches, while their old digests keep resolving. The old key can then be destroyed,
-- unless an item was deleted under it: only that key finds its tombstone.

-- Add a key for new items. Existing items keep theirs and are still found by it. The tenant's own digest is unchanged.
CREATE OR REPLACE FUNCTION fencewatch.rotate_tenant_key(of_tenant text, new_inner bytea, new_outer bytea) RETURNS int
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    next_version int;
    digest bytea;
BEGIN
    -- Two rotations at once take turns.
    SELECT t.tenant_digest INTO digest FROM fencewatch.tenant t WHERE t.tenant_id = of_tenant FOR UPDATE;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown tenant' USING ERRCODE = 'FW001';
    END IF;
    SELECT max(version) + 1 INTO next_version FROM fencewatch.tenant_key WHERE tenant_id = of_tenant;
    INSERT INTO fencewatch.tenant_key (tenant_id, version, inner_pad, outer_pad, limit_secret)
    VALUES (of_tenant, next_version, new_inner, new_outer, fencewatch.limit_secret(of_tenant));
    PERFORM fencewatch.enter('rotate_key', 'applied', of_tenant => digest,
                             of_subject => jsonb_build_object('version', next_version),
                             why => fencewatch.reason_given());
    RETURN next_version;
END $$;

-- Recompute up to max_rows digests under the tenant's newest key, in primary key order. Pass the returned `last` as the
-- next `since`; a null `since` starts the run and is audited, and a null `last` ends it. Locked rows are left for the
-- next round. Old links resolve for resolve_days. Retention, erasure and archiving find rows by digest, so their steps
-- are locked out meanwhile.
CREATE OR REPLACE FUNCTION fencewatch.redigest(
    of_tenant text, since text, max_rows int, resolve_days int, OUT changed bigint, OUT last text)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    newest fencewatch.tenant_key;
    operations text[];
BEGIN
    IF coalesce(max_rows < 1 OR resolve_days NOT BETWEEN 0 AND 3650, true) THEN
        RAISE EXCEPTION 'a batch has one row at least, and old links resolve for 0 to 3,650 days'
            USING ERRCODE = 'FW002';
    END IF;
    PERFORM FROM fencewatch.tenant t, fencewatch.retention_round, fencewatch.archive_round
      WHERE t.tenant_id = of_tenant
        FOR SHARE;
    SELECT * INTO newest FROM fencewatch.tenant_key k WHERE k.tenant_id = of_tenant ORDER BY k.version DESC LIMIT 1;
    IF NOT FOUND THEN
        RAISE EXCEPTION 'unknown tenant, or its keys were destroyed' USING ERRCODE = 'FW001';
    END IF;
    IF since IS NULL THEN
        PERFORM fencewatch.enter('redigest', 'applied', of_tenant => t.tenant_digest,
                                 of_subject => jsonb_build_object('version', newest.version,
                                                                  'resolve_days', resolve_days),
                                 why => fencewatch.reason_given())
           FROM fencewatch.tenant t WHERE t.tenant_id = of_tenant;
    END IF;
    -- Items with the newest key count too. Otherwise each call might search one of the two tables to its end.
    operations := ARRAY(SELECT w.operation_id
                          FROM fencewatch.items() w
                         WHERE w.tenant_id = of_tenant AND w.operation_id >= coalesce(since, '')
                           AND w.operation_id IS DISTINCT FROM since
                         ORDER BY w.operation_id
                         LIMIT max_rows);
    last := operations[max_rows];
    WITH moved AS MATERIALIZED (
        SELECT * FROM fencewatch.write_digests(newest, operations)),
    keys AS (
        UPDATE fencewatch.item_key k
           SET op_digest = m.op_digest
          FROM moved m
         WHERE k.op_digest = m.former),
    old_links AS (
        INSERT INTO fencewatch.former_digest (former, tenant_digest, item_id, op_digest, resolves_until)
        SELECT m.former, m.tenant_digest, m.item_id, m.op_digest,
               clock_timestamp() + make_interval(days => resolve_days)
          FROM moved m),
    older_links AS (   -- links from two keys ago lead to the same item
        UPDATE fencewatch.former_digest f
           SET op_digest = m.op_digest
          FROM moved m
         WHERE f.op_digest = m.former),
    requests AS (
        UPDATE fencewatch.second_person_request r SET op_digest = m.op_digest FROM moved m
         WHERE r.op_digest = m.former),
    holds AS (
        UPDATE fencewatch.legal_hold h SET op_digest = m.op_digest FROM moved m WHERE h.item_id = m.item_id),
    erasures AS (
        UPDATE fencewatch.erasure_item e SET op_digest = m.op_digest FROM moved m WHERE e.item_id = m.item_id),
    batches AS (
        UPDATE fencewatch.batch_item b SET op_digest = m.op_digest FROM moved m
         WHERE b.item_id = m.item_id AND b.op_digest = m.former),
    replacements AS (
        UPDATE fencewatch.replacement r
           SET replaced_digest = m.op_digest
          FROM moved m
         WHERE r.replaced_digest = m.former),
    doubles AS (
        UPDATE fencewatch.double_effect d SET op_digest = m.op_digest FROM moved m WHERE d.op_digest = m.former),
    conflicts AS (
        UPDATE fencewatch.enqueue_conflict c SET op_digest = m.op_digest FROM moved m
         WHERE c.op_digest = m.former),
    tombstones AS (   -- of items that are in the archive, or will soon leave the work table
        UPDATE fencewatch.tombstone t
           SET op_digest = m.op_digest, digest_key_version = newest.version,
               written_at = clock_timestamp(), xid = pg_current_xact_id()
          FROM moved m
         WHERE t.op_digest = m.former)
    SELECT count(*) INTO changed FROM moved;
    PERFORM fencewatch.redigest_replacements(of_tenant) WHERE changed > 0 OR last IS NULL;
END $$;

-- Write these operations' digests under this key, skipping rows that have them already or are locked.
CREATE OR REPLACE FUNCTION fencewatch.write_digests(newest fencewatch.tenant_key, operations text[])
RETURNS TABLE (former bytea, op_digest bytea, tenant_digest bytea, item_id bigint)
LANGUAGE sql SET search_path = pg_catalog, pg_temp ROWS 100 AS $$
    WITH chosen AS MATERIALIZED (
        SELECT w.operation_id, w.op_digest
          FROM fencewatch.work_item w
         WHERE w.tenant_id = newest.tenant_id
           AND w.operation_id = ANY (operations)
           AND w.digest_key_version < newest.version
           FOR UPDATE SKIP LOCKED),
    in_work_table AS (
        UPDATE fencewatch.work_item w
           SET op_digest = fencewatch.item_digest(newest.inner_pad, newest.outer_pad, w.tenant_id, w.operation_id),
               digest_key_version = newest.version
          FROM chosen c
         WHERE w.tenant_id = newest.tenant_id
           AND w.operation_id = c.operation_id
           AND w.op_digest = c.op_digest
        RETURNING c.op_digest AS former, w.op_digest, w.tenant_digest, w.item_id),
    in_archive AS (
        UPDATE fencewatch.archived_item a
           SET op_digest = fencewatch.item_digest(newest.inner_pad, newest.outer_pad, a.tenant_id, a.operation_id),
               digest_key_version = newest.version
          FROM fencewatch.archived_item c
         WHERE c.tenant_id = newest.tenant_id
           AND c.operation_id = ANY (operations)
           AND c.digest_key_version < newest.version
           AND a.op_digest = c.op_digest
        RETURNING c.op_digest AS former, a.op_digest, a.tenant_digest, a.item_id)
    SELECT * FROM in_work_table UNION ALL SELECT * FROM in_archive
$$;

-- Update the digests in replacement and suspected-duplicate links. These are separate statements, because an item may
-- be on both sides of a replacement, and one statement can change a row only once.
CREATE OR REPLACE FUNCTION fencewatch.redigest_replacements(of_tenant text) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    UPDATE fencewatch.replacement r
       SET new_digest = f.op_digest
      FROM fencewatch.former_digest f
     WHERE f.former = r.new_digest
       AND f.tenant_digest = (SELECT t.tenant_digest FROM fencewatch.tenant t WHERE t.tenant_id = of_tenant)
       AND r.tenant_digest = f.tenant_digest;
    SELECT fencewatch.redigest_twins(t.tenant_digest) FROM fencewatch.tenant t WHERE t.tenant_id = of_tenant
$$;

-- Destroy an unused key. False if rows or tombstones still use it, or it is the newest; null if it does not exist. The
-- caller first waits for open transactions: a row that one commits under this key would get an unfindable tombstone.
CREATE OR REPLACE FUNCTION fencewatch.retire_tenant_key(
    of_tenant text, of_version int,
    OUT retired boolean, OUT rows_left boolean, OUT tombstones_left bigint, OUT is_newest boolean)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    digest bytea;
BEGIN
    SELECT t.tenant_digest INTO digest FROM fencewatch.tenant t WHERE t.tenant_id = of_tenant FOR UPDATE;
    IF NOT EXISTS (SELECT FROM fencewatch.tenant_key k WHERE k.tenant_id = of_tenant AND k.version = of_version) THEN
        RETURN;
    END IF;
    is_newest := NOT EXISTS (SELECT FROM fencewatch.tenant_key k
                              WHERE k.tenant_id = of_tenant AND k.version > of_version);
    rows_left := EXISTS (SELECT FROM fencewatch.items() w
                          WHERE w.tenant_id = of_tenant AND w.digest_key_version = of_version);
    SELECT count(*) INTO tombstones_left
      FROM fencewatch.tombstone t
     WHERE t.tenant_digest = digest AND t.digest_key_version = of_version;
    retired := NOT is_newest AND NOT rows_left AND tombstones_left = 0;
    IF retired THEN
        DELETE FROM fencewatch.tenant_key k WHERE k.tenant_id = of_tenant AND k.version = of_version;
    END IF;
    PERFORM fencewatch.enter('retire_key', CASE WHEN retired THEN 'applied' ELSE 'refused' END,
                             CASE WHEN is_newest THEN 'newest'
                                  WHEN rows_left THEN 'rows_left'
                                  WHEN tombstones_left > 0 THEN 'tombstones_left' END,
                             of_tenant => digest, of_subject => jsonb_build_object('version', of_version),
                             why => fencewatch.reason_given());
END $$;

-- The dashboard resolves old links until they expire, within the signed context's tenants.
ALTER TABLE former_digest ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY;
CREATE POLICY owner_all ON former_digest TO fencewatch_owner USING (true) WITH CHECK (true);
CREATE POLICY web_by_context ON former_digest FOR SELECT TO fencewatch_web
    USING (resolves_until > (SELECT clock_timestamp())
           AND ((SELECT fencewatch.context_sees_all())
                OR tenant_digest = ANY ((SELECT fencewatch.context_tenants())::bytea[])));
CREATE POLICY owner_redigest ON tombstone FOR UPDATE TO fencewatch_owner USING (true) WITH CHECK (true);

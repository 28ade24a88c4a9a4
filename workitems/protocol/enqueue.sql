-- Enqueueing, the only way for new work to enter the table. It runs in the caller's transaction, so that the item
-- commits together with the caller's business write, or not at all.

-- Return whether an item's identifiers and hash have valid lengths. With the tenant, 2,500 bytes fit an entry of the
-- primary key, and 2,550 one of payload_leftover. Retention would stop at an item that does not fit.
CREATE OR REPLACE FUNCTION fencewatch.fits(operation text, payload_hash bytea, payload_ref text) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN (octet_length(operation) BETWEEN 1 AND 1000   -- counting characters takes longer
        OR octet_length(operation) >= 1 AND octet_length(operation) <= 2500
           AND char_length(operation) <= 1000)
       AND octet_length(payload_hash) BETWEEN 1 AND 64
       AND (octet_length(payload_ref) BETWEEN 1 AND 2000
            OR octet_length(payload_ref) >= 1 AND octet_length(payload_ref) <= 2550
               AND char_length(payload_ref) <= 2000);

-- Return what all new items of a tenant and a job type share. No row: the tenant is unknown. The planner inlines this
-- function and the next ones.
CREATE OR REPLACE FUNCTION fencewatch.item_settings(of_tenant text, of_type text)
RETURNS TABLE (tenant_digest bytea, digest_key_version int, inner_pad bytea, outer_pad bytea, namespace uuid,
               max_attempts int, effect_system text, needs_approval boolean, priority smallint, has_tombstones boolean)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT t.tenant_digest, k.version, k.inner_pad, k.outer_pad,
           (SELECT fencewatch.namespace_of(n, of_type) FROM fencewatch.key_namespace n),
           coalesce(j.max_attempts, 1),   -- without a job type; the first claim adds the rest
           CASE WHEN j.name <> 'legacy' AND j.declared_at IS NULL THEN j.system ELSE '' END,
           j.approve_first_run, coalesce(j.priority, '0'), EXISTS (SELECT FROM fencewatch.tombstone)
      FROM fencewatch.tenant t
      LEFT JOIN LATERAL (SELECT n.version, n.inner_pad, n.outer_pad FROM fencewatch.tenant_key n
                          WHERE n.tenant_id = of_tenant
                          ORDER BY n.version DESC
                          LIMIT 1) k ON true
      LEFT JOIN fencewatch.job_type j ON j.name = of_type
     WHERE t.tenant_id = of_tenant AND t.erased_since IS NULL
       AND CASE WHEN t.lives_in IS NULL AND t.leaves_for IS NULL THEN k.version IS NOT NULL
                -- repeated, since the planner may evaluate other tenants' rows first
                WHEN t.tenant_id = of_tenant THEN fencewatch.require_home(t) END;
END;

-- Return the settings of each distinct pair of a known tenant and a job type. Callers use a FULL JOIN, which adds no
-- row and rules out a nested loop. That would be slow for many tenants.
CREATE OR REPLACE FUNCTION fencewatch.item_kinds(of_tenants text[], of_types text[])
RETURNS TABLE (tenant_id text, job_type text, tenant_digest bytea, digest_key_version int, inner_pad bytea,
               outer_pad bytea, namespace uuid, max_attempts int, effect_system text, needs_approval boolean,
               priority smallint, has_tombstones boolean)
LANGUAGE sql STABLE
BEGIN ATOMIC
    WITH kinds AS MATERIALIZED (
        SELECT k.*, s.*
          FROM (SELECT DISTINCT * FROM unnest(of_tenants, of_types) AS u (tenant_id, job_type)
                 WHERE u.job_type IS NOT NULL) k
         CROSS JOIN LATERAL fencewatch.item_settings(k.tenant_id, k.job_type) s)
    SELECT * FROM kinds;
END;

-- Return a row if retention has removed an operation, or is about to.
CREATE OR REPLACE FUNCTION fencewatch.retired(of_tenant text, of_operation text) RETURNS SETOF bytea
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT b.op_digest
      FROM fencewatch.tenant_key o
      JOIN fencewatch.tombstone b
        ON b.op_digest = fencewatch.item_digest(o.inner_pad, o.outer_pad, of_tenant, of_operation)
     WHERE o.tenant_id = of_tenant;
END;

-- Return when a new item is due. Workers take the earliest date first. With a date in the past, a producer could put
-- its work before that of others. A constraint of the table refuses dates that are not allowed at all.
CREATE OR REPLACE FUNCTION fencewatch.first_due(not_before timestamptz, clock timestamptz) RETURNS timestamptz
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE WHEN not_before < '2000-01-01 00:00Z' THEN not_before ELSE greatest(not_before, clock) END;

-- Return the two dates of a new item. No worker can claim one that `waits` until a person has approved it.
CREATE OR REPLACE FUNCTION fencewatch.first_dates(due timestamptz, waits boolean)
RETURNS TABLE (available_at timestamptz, start_when_approved timestamptz)
LANGUAGE sql IMMUTABLE
BEGIN ATOMIC
    SELECT CASE WHEN waits THEN '8999-12-31 00:00Z' ELSE due END, CASE WHEN waits THEN due END;
END;

-- Return the computed columns of a new item, and whether retention removed the operation earlier. No row: the tenant is
-- unknown.
CREATE OR REPLACE FUNCTION fencewatch.new_item(
    of_tenant text, of_operation text, of_type text, of_state text, not_before timestamptz, clock timestamptz)
RETURNS TABLE (op_digest bytea, tenant_digest bytea, digest_key_version int, max_attempts int, effect_system text,
               available_at timestamptz, start_when_approved timestamptz, idempotency_key uuid, is_retired boolean)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT fencewatch.item_digest(s.inner_pad, s.outer_pad, of_tenant, of_operation), s.tenant_digest,
           s.digest_key_version, s.max_attempts, s.effect_system, d.available_at, d.start_when_approved,
           fencewatch.key_in(s.namespace, of_tenant, of_operation),
           s.has_tombstones AND EXISTS (SELECT FROM fencewatch.retired(of_tenant, of_operation))
      FROM fencewatch.item_settings(of_tenant, of_type) s,
           fencewatch.first_dates(fencewatch.first_due(not_before, clock), s.needs_approval AND of_state = 'queued') d;
END;

-- Return a W3C `traceparent` if it is valid, otherwise null; an invalid one never blocks an enqueue. A regular
-- expression would take five times as long.
CREATE OR REPLACE FUNCTION fencewatch.valid_trace(given text) RETURNS text
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN CASE WHEN given LIKE '00-________________________________-________________-__'
                 AND length(replace(given, '-', '')) = 52
                 AND rtrim(replace(given, '-', ''), '0123456789abcdef') = ''
                 AND strpos(given, '-00000000000000000000000000000000-') = 0   -- no trace
                 AND strpos(given, '-0000000000000000-') = 0   -- no span
            THEN given END;

CREATE OR REPLACE FUNCTION fencewatch.refuse_priority() RETURNS smallint
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RAISE EXCEPTION 'a priority is a whole number from -100 to 100, such as 10; higher runs first'
        USING ERRCODE = 'FW002';
END $$;

-- Return a priority or null as it is, and raise an error if it is out of range. A constraint would also be checked at
-- every claim and completion.
CREATE OR REPLACE FUNCTION fencewatch.valid_priority(given int) RETURNS smallint
LANGUAGE sql STABLE
RETURN CASE WHEN given NOT BETWEEN -100 AND 100 THEN fencewatch.refuse_priority() ELSE given::smallint END;

-- Refuse an enqueue with an old snapshot. It could miss both a removed item and its tombstone, which is written an hour
-- before the removal, and the operation would run again.
CREATE OR REPLACE FUNCTION fencewatch.require_recent(taken_at timestamptz) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF taken_at < clock_timestamp() - interval '50 minutes' THEN
        RAISE EXCEPTION 'this transaction is too old to enqueue: begin a new one'
            USING ERRCODE = 'serialization_failure';
    END IF;
END $$;

-- Return the current time for an enqueue, after checking that the transaction's snapshot is recent.
CREATE OR REPLACE FUNCTION fencewatch.time_of_enqueue() RETURNS timestamptz
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF current_setting('transaction_isolation') <> 'read committed' THEN   -- otherwise each statement has its own
        PERFORM fencewatch.require_recent(transaction_timestamp());
    END IF;
    RETURN clock_timestamp();
END $$;

-- Return whether the caller is a worker that may see only some tenants (db/guards/worker_scope.sql).
CREATE OR REPLACE FUNCTION fencewatch.may_be_scoped() RETURNS boolean
LANGUAGE sql STABLE
RETURN session_user <> 'fencewatch_worker' AND pg_has_role(session_user, 'fencewatch_worker', 'USAGE');

-- Refuse work for a tenant that the calling worker does not see.
CREATE OR REPLACE FUNCTION fencewatch.require_sight(of_tenants text[]) RETURNS void
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    IF EXISTS (SELECT FROM (SELECT DISTINCT unnest(of_tenants)) t (id) WHERE NOT fencewatch.worker_may(t.id)) THEN
        RAISE EXCEPTION 'this worker does not see that tenant' USING ERRCODE = 'insufficient_privilege';
    END IF;
END $$;

-- Mark payloads that were stored for removed operations, or for operations with another payload. The keeper deletes
-- them after a day, unless an item refers to them by then.
CREATE OR REPLACE FUNCTION fencewatch.leave_payloads(of_tenants text[], of_refs text[]) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp SET enable_seqscan = off AS $$
    INSERT INTO fencewatch.payload_leftover (tenant_id, payload_ref)
    SELECT DISTINCT u.tenant_id, u.payload_ref
      FROM unnest(of_tenants, of_refs) AS u (tenant_id, payload_ref)
     WHERE u.payload_ref NOT LIKE 'backfill/________________/%'   -- these are stored only for new items
       AND NOT fencewatch.payload_is_shared(u.tenant_id, u.payload_ref, NULL)
       AND NOT EXISTS (SELECT FROM fencewatch.payload_leftover l   -- another producer may have locked it
                        WHERE l.tenant_id = u.tenant_id AND l.payload_ref = u.payload_ref)
     ORDER BY u.tenant_id, u.payload_ref   -- so that two callers do not deadlock
    ON CONFLICT DO NOTHING
$$;

-- Enqueue one new operation, store its payload, and return its digest. Null: nothing was written, because this is not
-- the usual case, and enqueue_items has the answer or the error. PostgreSQL plans and starts these statements faster
-- than those for arrays.
CREATE OR REPLACE FUNCTION fencewatch.enqueue_if_new(
    new_tenant text, new_operation text, new_hash bytea, new_ref text, new_type text, not_before timestamptz,
    priority int, new_body bytea, trace text)
RETURNS bytea
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    clock timestamptz := fencewatch.time_of_enqueue();
    s record;
    digest bytea;
BEGIN
    IF (new_type <> 'legacy' AND fencewatch.fits(new_operation, new_hash, new_ref)) IS NOT TRUE THEN
        RETURN NULL;
    END IF;
    IF fencewatch.may_be_scoped() THEN
        IF NOT fencewatch.worker_may(new_tenant) THEN
            RETURN NULL;
        END IF;
    END IF;
    SELECT * INTO s FROM fencewatch.item_settings(new_tenant, new_type);
    IF s.inner_pad IS NULL OR s.needs_approval THEN
        RETURN NULL;
    END IF;
    -- Retention writes a tombstone an hour before it removes the item, so the insert meets what this misses.
    IF s.has_tombstones THEN
        IF EXISTS (SELECT FROM fencewatch.retired(new_tenant, new_operation)) THEN
            RETURN NULL;
        END IF;
    END IF;
    IF trace IS NOT NULL THEN
        trace := fencewatch.valid_trace(trace);
    END IF;
    INSERT INTO fencewatch.work_item AS w (
           tenant_id, operation_id, payload_hash, payload_ref, job_type, state, max_attempts, effect_system,
           available_at, enqueued_at, updated_at, enqueue_timeline, op_digest, tenant_digest, digest_key_version,
           traceparent, idempotency_key, claim_priority)
    VALUES (new_tenant, new_operation, new_hash, new_ref, new_type, 'queued', s.max_attempts, s.effect_system,
            fencewatch.first_due(not_before, clock), clock, clock, fencewatch.enqueue_timeline(),
            fencewatch.item_digest(s.inner_pad, s.outer_pad, new_tenant, new_operation), s.tenant_digest,
            s.digest_key_version, trace, fencewatch.key_in(s.namespace, new_tenant, new_operation),
            fencewatch.valid_priority(coalesce(priority, s.priority)))
    ON CONFLICT (tenant_id, operation_id) DO NOTHING
    RETURNING w.op_digest INTO digest;
    PERFORM fencewatch.require_recent(clock);   -- it may have waited for another producer
    IF digest IS NOT NULL AND new_body IS NOT NULL THEN
        INSERT INTO fencewatch.payload (tenant_id, payload_ref, body) VALUES (new_tenant, new_ref, new_body)
        ON CONFLICT (tenant_id, payload_ref) DO UPDATE SET stored_at = excluded.stored_at;
    END IF;
    RETURN digest;
END $$;

-- Enqueue many operations. The results are in the order of the arrays:
--
-- - enqueued: the item is new;
-- - replay: the operation exists with the same payload and job type, and its state and outcome are returned. An erased
-- operation has no payload hash left, so every payload is a replay;
-- - conflict: the operation exists with another payload or job type, and nothing changes.
--
-- An operation that occurs twice is enqueued once; later occurrences are a replay or a conflict. An item of an
-- unregistered job type stays queued until the job type is registered.
--
-- A null priority stands for that of the job type; a replay keeps the first one. Each body is stored as the payload of
-- its item, if that is new. A null body is in another store. An optional array may be null as a whole.
--
-- Three arguments serve the message intake (features/messages/intake.sql). An item with a reason is quarantined, with
-- its fault. `tells_all` is false if the sender may be limited to one job type: after a conflict with another job type,
-- it does not learn that item's state. `traces` holds each operation's traceparent; a replay keeps the first one.
--
-- SECURITY DEFINER, because no login role may read the keys.
CREATE OR REPLACE FUNCTION fencewatch.enqueue_items(
    new_tenants text[], new_operations text[], new_hashes bytea[], new_refs text[], new_types text[],
    not_before timestamptz[] DEFAULT NULL, priorities int[] DEFAULT NULL, bodies bytea[] DEFAULT NULL,
    traces text[] DEFAULT NULL, reasons text[] DEFAULT NULL, faults text[] DEFAULT NULL, tells_all boolean DEFAULT true)
RETURNS TABLE (place bigint, outcome text, state text, outcome_code text, fault text, op_digest bytea)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    clock timestamptz;
    digests bytea[];
    made bytea[];
    is_usual boolean;
BEGIN
    IF cardinality(new_operations) = 1 AND reasons IS NULL THEN
        op_digest := fencewatch.enqueue_if_new(new_tenants[1], new_operations[1], new_hashes[1], new_refs[1],
                                               new_types[1], not_before[1], priorities[1], bodies[1], traces[1]);
        IF op_digest IS NOT NULL THEN
            place := 1; outcome := 'enqueued'; state := 'queued'; fault := '';
            RETURN NEXT;
            RETURN;
        END IF;
    END IF;
    clock := fencewatch.time_of_enqueue();
    IF fencewatch.may_be_scoped() THEN
        PERFORM fencewatch.require_sight(new_tenants);
    END IF;
    WITH offered AS MATERIALIZED (
        SELECT n.*, CASE WHEN n.reason IS NULL THEN 'queued' ELSE 'quarantined' END AS state, k.tenant_digest,
               k.digest_key_version, k.namespace, k.max_attempts, k.effect_system, k.needs_approval, k.priority,
               k.has_tombstones,
               CASE WHEN fencewatch.fits(n.operation_id, n.payload_hash, n.payload_ref)
                    THEN fencewatch.item_digest(k.inner_pad, k.outer_pad, n.tenant_id, n.operation_id) END AS op_digest
          FROM unnest(new_tenants, new_operations, new_hashes, new_refs, new_types, not_before, reasons, faults, traces,
                      priorities)
               WITH ORDINALITY AS n (tenant_id, operation_id, payload_hash, payload_ref, job_type, not_before, reason,
                                     fault, trace, own_priority, place)
          FULL JOIN fencewatch.item_kinds(new_tenants, new_types) k
            ON k.tenant_id = n.tenant_id AND k.job_type = n.job_type),
    made_now AS (
        INSERT INTO fencewatch.work_item AS w (
               tenant_id, operation_id, payload_hash, payload_ref, job_type, state, outcome_code, fault, max_attempts,
               effect_system, available_at, start_when_approved, enqueued_at, updated_at, enqueue_timeline, op_digest,
               tenant_digest, digest_key_version, traceparent, idempotency_key, claim_priority)
        SELECT o.tenant_id, o.operation_id, o.payload_hash, o.payload_ref,
               CASE o.job_type WHEN 'legacy' THEN fencewatch.type_of_row(o.operation_id, o.payload_ref)
                               ELSE o.job_type END,
               o.state, left(nullif(o.reason, ''), 100),
               CASE o.state WHEN 'quarantined' THEN left(coalesce(o.fault, ''), 200) ELSE '' END,
               o.max_attempts, o.effect_system, d.available_at, d.start_when_approved, clock, clock,
               (SELECT fencewatch.enqueue_timeline()), o.op_digest, o.tenant_digest, o.digest_key_version,
               fencewatch.valid_trace(o.trace), fencewatch.key_in(o.namespace, o.tenant_id, o.operation_id),
               fencewatch.valid_priority(coalesce(o.own_priority, o.priority, 0))
          FROM offered o,
               fencewatch.first_dates(fencewatch.first_due(o.not_before, clock),
                                      o.needs_approval AND o.state = 'queued') d
         WHERE o.op_digest IS NULL   -- guard_insert refuses the row
            OR NOT o.has_tombstones
            OR NOT EXISTS (SELECT FROM fencewatch.retired(o.tenant_id, o.operation_id))
        -- Key order, so that two callers with common keys do not deadlock. Of equal keys, the first place is enqueued.
         ORDER BY o.tenant_id, o.operation_id, o.place
        ON CONFLICT (tenant_id, operation_id) DO NOTHING
        RETURNING w.op_digest)
    SELECT array_agg(o.op_digest ORDER BY o.place), (SELECT array_agg(m.op_digest) FROM made_now m)
      INTO digests, made
      FROM offered o;
    PERFORM fencewatch.require_recent(clock);   -- it may have waited for another producer
    -- Usually all items are new and queued. Then the answers need no look at the table.
    is_usual := cardinality(made) = cardinality(digests) AND coalesce(array_remove(reasons, NULL), '{}') = '{}';
    IF is_usual IS NOT TRUE THEN
        PERFORM fencewatch.leave_payloads(new_tenants, new_refs);
        -- A replay or a conflict leaves no payload behind.
        bodies := ARRAY(SELECT CASE WHEN u.op_digest IN (SELECT unnest(made))
                                         AND u.place = min(u.place) OVER (PARTITION BY u.op_digest) THEN u.body END
                          FROM unnest(digests, bodies) WITH ORDINALITY AS u (op_digest, body, place)
                         ORDER BY u.place);
    END IF;
    IF bodies IS NOT NULL THEN
        INSERT INTO fencewatch.payload (tenant_id, payload_ref, body)
        SELECT n.tenant_id, n.payload_ref, n.body
          FROM unnest(new_tenants, new_refs, bodies) AS n (tenant_id, payload_ref, body)
         WHERE n.body IS NOT NULL
        -- Retention leaves a payload that is locked, also if it was there before.
        ON CONFLICT (tenant_id, payload_ref) DO UPDATE SET stored_at = excluded.stored_at;
    END IF;
    IF is_usual THEN
        place := 0; outcome := 'enqueued'; state := 'queued'; fault := '';
        FOREACH op_digest IN ARRAY digests LOOP
            place := place + 1;
            RETURN NEXT;
        END LOOP;
        RETURN;
    END IF;
    -- This is a statement of its own, so that it sees rows that others committed a moment ago. Hash and job type of an
    -- item never change, so they can be compared after they were read.
    RETURN QUERY
    SELECT u.place,
           CASE WHEN u.op_digest IN (SELECT unnest(made)) AND u.place = min(u.place) OVER (PARTITION BY u.op_digest)
                THEN 'enqueued'
                WHEN coalesce(w.payload_hash, b.payload_hash) IN (u.payload_hash, '') AND same.type THEN 'replay'
                ELSE fencewatch.note_conflict(u.tenant_id, u.operation_id, u.payload_hash) END,
           CASE WHEN same.type OR tells_all THEN coalesce(w.state, b.state) END,
           CASE WHEN NOT (same.type OR tells_all) THEN NULL
                WHEN w.state IS NULL THEN b.outcome_code
                ELSE w.outcome_code END,
           CASE WHEN same.type OR tells_all THEN coalesce(w.fault, '') ELSE '' END,
           coalesce(w.op_digest, b.op_digest)
      FROM unnest(new_tenants, new_operations, new_hashes, new_types, digests)
           WITH ORDINALITY AS u (tenant_id, operation_id, payload_hash, job_type, op_digest, place)
      -- LIMIT keeps the planner from reading the whole table, which it does with a plan from when the table was small.
      LEFT JOIN LATERAL (SELECT * FROM fencewatch.work_item i
                          WHERE i.tenant_id = u.tenant_id AND i.operation_id = u.operation_id
                          LIMIT 1) w ON true
      LEFT JOIN LATERAL fencewatch.tombstone_of(u.tenant_id, u.operation_id) b ON w.state IS NULL   -- it was retired
     CROSS JOIN LATERAL (SELECT fencewatch.is_same_type(coalesce(w.job_type, b.job_type), u.job_type) AS type) same
     ORDER BY u.place;
END $$;

-- Enqueue many operations with their payloads, and return only the outcomes of enqueue_items, in order.
--
-- Usually all are new, so first try without ON CONFLICT, which searches each unique index twice. If an item is not the
-- usual case, that attempt is rolled back. Only a transaction's first write makes it, because many subtransactions in
-- one transaction slow down all sessions.
CREATE OR REPLACE FUNCTION fencewatch.backfill_items(
    new_tenants text[], new_operations text[], new_hashes bytea[], new_refs text[], new_types text[],
    not_before timestamptz[], priorities int[], bodies bytea[], traces text[])
RETURNS SETOF text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    clock timestamptz := fencewatch.time_of_enqueue();
    made bigint;
BEGIN
    IF pg_current_xact_id_if_assigned() IS NULL AND NOT fencewatch.may_be_scoped() THEN
        BEGIN
            PERFORM set_config('fencewatch.all_new', 'on', true);   -- for record_enqueued
            INSERT INTO fencewatch.work_item (
                   tenant_id, operation_id, payload_hash, payload_ref, job_type, state, max_attempts, effect_system,
                   available_at, enqueued_at, updated_at, enqueue_timeline, op_digest, tenant_digest,
                   digest_key_version, traceparent, idempotency_key, claim_priority)
            SELECT n.tenant_id, n.operation_id, n.payload_hash, n.payload_ref, n.job_type, 'queued', k.max_attempts,
                   k.effect_system, fencewatch.first_due(n.not_before, clock), clock, clock,
                   (SELECT fencewatch.enqueue_timeline()),
                   fencewatch.item_digest(k.inner_pad, k.outer_pad, n.tenant_id, n.operation_id), k.tenant_digest,
                   k.digest_key_version, fencewatch.valid_trace(n.trace),
                   fencewatch.key_in(k.namespace, n.tenant_id, n.operation_id),
                   fencewatch.valid_priority(coalesce(n.priority, k.priority))
              FROM unnest(new_tenants, new_operations, new_hashes, new_refs, new_types, not_before, priorities, traces)
                   AS n (tenant_id, operation_id, payload_hash, payload_ref, job_type, not_before, priority, trace)
              FULL JOIN fencewatch.item_kinds(new_tenants, new_types) k
                ON k.tenant_id = n.tenant_id AND k.job_type = n.job_type
             -- CASE keeps the join FULL, and the conditions in this order.
             WHERE CASE WHEN k.inner_pad IS NULL OR k.needs_approval OR k.job_type = 'legacy' THEN false
                        WHEN fencewatch.fits(n.operation_id, n.payload_hash, n.payload_ref)
                        THEN NOT k.has_tombstones
                             OR NOT EXISTS (SELECT FROM fencewatch.retired(n.tenant_id, n.operation_id)) END
             ORDER BY n.tenant_id, n.operation_id;   -- as in enqueue_items, so that two callers do not deadlock
            GET DIAGNOSTICS made = ROW_COUNT;
            IF made <> cardinality(new_operations) THEN
                RAISE unique_violation;
            END IF;
            PERFORM fencewatch.require_recent(clock), set_config('fencewatch.all_new', '', true);
            INSERT INTO fencewatch.payload (tenant_id, payload_ref, body)
            SELECT * FROM unnest(new_tenants, new_refs, bodies) AS n (tenant_id, payload_ref, body)
             WHERE n.body IS NOT NULL;
            RETURN QUERY SELECT 'enqueued' FROM generate_series(1, made);
            RETURN;
        EXCEPTION WHEN unique_violation THEN
            NULL;
        END;
    END IF;
    RETURN QUERY
    SELECT e.outcome FROM fencewatch.enqueue_items(new_tenants, new_operations, new_hashes, new_refs, new_types,
                                                   not_before, priorities, bodies, traces) e;
END $$;

-- Enqueue many operations whose payloads are stored, with the priorities of their job types.
CREATE OR REPLACE FUNCTION fencewatch.enqueue_many(
    new_tenants text[], new_operations text[], new_hashes bytea[], new_refs text[], new_types text[],
    not_before timestamptz[], reasons text[] DEFAULT NULL, faults text[] DEFAULT NULL, tells_all boolean DEFAULT true,
    traces text[] DEFAULT NULL)
RETURNS TABLE (place bigint, outcome text, state text, outcome_code text, fault text, op_digest bytea)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN QUERY
    SELECT * FROM fencewatch.enqueue_items(new_tenants, new_operations, new_hashes, new_refs, new_types, not_before,
                                           NULL, NULL, traces, reasons, faults, tells_all);
END $$;

-- Guard a producer's plain INSERT, which may set only the producer's own columns.
CREATE OR REPLACE FUNCTION fencewatch.guard_insert() RETURNS trigger
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    clock timestamptz := fencewatch.time_of_enqueue();
    filled record;
BEGIN
    IF NEW.state NOT IN ('queued', 'quarantined') OR NEW.attempts <> 0 THEN
        RAISE EXCEPTION 'new work is queued or quarantined, without attempts' USING ERRCODE = 'FW002';
    END IF;
    IF NOT fencewatch.fits(NEW.operation_id, NEW.payload_hash, NEW.payload_ref) THEN
        RAISE EXCEPTION 'an operation id has 1 to 1,000 characters of at most 2,500 bytes, a payload hash 1 to 64'
            ' bytes, and a payload reference 1 to 2,000 characters of at most 2,550 bytes' USING ERRCODE = 'FW002';
    END IF;
    IF EXISTS (SELECT FROM fencewatch.adoption) AND fencewatch.was_just_deleted(NEW.tenant_id, NEW.operation_id) THEN
        RETURN NULL;   -- retention/deletes.sql
    END IF;
    SELECT * INTO filled
      FROM fencewatch.new_item(NEW.tenant_id, NEW.operation_id, NEW.job_type, NEW.state, NEW.available_at, clock);
    -- Without max_attempts, this is a row that fencewatch.enqueue_items has found no tenant for.
    IF NOT FOUND AND NEW.max_attempts IS NOT NULL AND fencewatch.is_adopted_type(NEW.job_type) THEN
        PERFORM fencewatch.admit_tenant(NEW.tenant_id);
        SELECT * INTO filled
          FROM fencewatch.new_item(NEW.tenant_id, NEW.operation_id, NEW.job_type, NEW.state, NEW.available_at, clock);
    END IF;
    IF filled.op_digest IS NULL THEN
        RAISE EXCEPTION 'unknown tenant: add it before work is enqueued for it' USING ERRCODE = 'FW001';
    END IF;
    -- An operation that retention has removed, or is about to remove, is left out, as if the key still existed.
    IF filled.is_retired
       AND fencewatch.worker_may(NEW.tenant_id) THEN   -- otherwise row security refuses the item, whatever there was
        PERFORM fencewatch.leave_payloads(ARRAY[NEW.tenant_id], ARRAY[NEW.payload_ref]);
        RETURN NULL;
    END IF;
    NEW.op_digest := filled.op_digest;
    NEW.tenant_digest := filled.tenant_digest;
    NEW.digest_key_version := filled.digest_key_version;
    IF NEW.job_type = 'legacy' THEN
        NEW.job_type := fencewatch.type_of_row(NEW.operation_id, NEW.payload_ref);
    ELSIF NOT fencewatch.is_foreign(NEW.job_type) THEN
        NEW.max_attempts := least(NEW.max_attempts, filled.max_attempts);
    END IF;
    NEW.effect_system := filled.effect_system;
    NEW.available_at := filled.available_at;
    NEW.start_when_approved := filled.start_when_approved;
    NEW.idempotency_key := filled.idempotency_key;
    NEW.claim_priority := fencewatch.valid_priority(NEW.claim_priority);
    NEW.pending_since := NULL;
    NEW.fence := 0;
    NEW.closed := false;
    NEW.unspent_attempts := 0;
    NEW.outcome_code := CASE NEW.state WHEN 'quarantined' THEN left(nullif(NEW.outcome_code, ''), 100) END;
    NEW.fault := CASE NEW.state WHEN 'quarantined' THEN left(NEW.fault, 200) ELSE '' END;
    NEW.lease_owner := NULL;
    NEW.lease_expires_at := NULL;
    NEW.enqueued_at := clock;
    NEW.updated_at := CASE WHEN NEW.state = 'queued' AND fencewatch.is_adopted_type(NEW.job_type)
                           THEN fencewatch.queued_time(NEW.updated_at, clock) ELSE clock END;
    NEW.enqueue_timeline := fencewatch.enqueue_timeline();
    NEW.traceparent := fencewatch.valid_trace(NEW.traceparent);
    RETURN NEW;
END $$;

-- Enqueue one operation. Producers in any language call this.
CREATE OR REPLACE FUNCTION fencewatch.enqueue(
    new_tenant text, new_operation text, new_hash bytea, new_ref text, new_type text DEFAULT 'legacy',
    not_before timestamptz DEFAULT NULL, trace text DEFAULT NULL,
    OUT outcome text, OUT state text, OUT outcome_code text, OUT op_digest bytea)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    SELECT e.outcome, e.state, e.outcome_code, e.op_digest INTO outcome, state, outcome_code, op_digest
      FROM fencewatch.enqueue_many(ARRAY[new_tenant], ARRAY[new_operation], ARRAY[new_hash], ARRAY[new_ref],
                                   ARRAY[new_type], ARRAY[not_before], traces => ARRAY[trace]) e;
END $$;

-- Enqueue one operation with a priority of its own. `enqueue` cannot get another argument, because callers and their
-- privileges name its signature.
CREATE OR REPLACE FUNCTION fencewatch.enqueue_with_priority(
    new_tenant text, new_operation text, new_hash bytea, new_ref text, new_type text, priority int,
    not_before timestamptz DEFAULT NULL, trace text DEFAULT NULL,
    OUT outcome text, OUT state text, OUT outcome_code text, OUT op_digest bytea)
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    SELECT e.outcome, e.state, e.outcome_code, e.op_digest INTO outcome, state, outcome_code, op_digest
      FROM fencewatch.enqueue_items(ARRAY[new_tenant], ARRAY[new_operation], ARRAY[new_hash], ARRAY[new_ref],
                                    ARRAY[new_type], ARRAY[not_before], ARRAY[priority], traces => ARRAY[trace]) e;
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.enqueue_items, fencewatch.backfill_items, fencewatch.enqueue_with_priority
    TO fencewatch_producer, fencewatch_worker;

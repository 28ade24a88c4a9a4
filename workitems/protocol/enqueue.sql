-- Enqueueing, the only way for new work to enter the table. It runs in the caller's transaction, so that the item
-- commits together with the caller's business write, or not at all.

-- Return whether an item's identifiers and hash have valid lengths. With the tenant, 2,500 bytes fit an entry of the
-- primary key, and 2,550 one of payload_leftover. Retention would stop at an item that does not fit.
CREATE OR REPLACE FUNCTION fencewatch.fits(operation text, payload_hash bytea, payload_ref text) RETURNS boolean
LANGUAGE sql IMMUTABLE PARALLEL SAFE
RETURN octet_length(operation) <= 2500 AND char_length(operation) BETWEEN 1 AND 1000
       AND octet_length(payload_hash) BETWEEN 1 AND 64
       AND char_length(payload_ref) BETWEEN 1 AND 2000 AND octet_length(payload_ref) <= 2550;

-- Return the computed columns of a new item, and whether retention removed the operation earlier. No row: the tenant is
-- unknown. The planner inlines this query, so that many items cost one statement.
CREATE OR REPLACE FUNCTION fencewatch.new_item(
    of_tenant text, of_operation text, of_type text, of_state text, not_before timestamptz, clock timestamptz)
RETURNS TABLE (op_digest bytea, tenant_digest bytea, digest_key_version int, max_attempts int, effect_system text,
               available_at timestamptz, start_when_approved timestamptz, idempotency_key uuid, is_retired boolean,
               priority smallint)
LANGUAGE sql STABLE
BEGIN ATOMIC
    SELECT fencewatch.item_digest(k.inner_pad, k.outer_pad, of_tenant, of_operation), t.tenant_digest, k.version,
           coalesce(j.max_attempts, 1),   -- without a job type; the first claim adds the rest
           CASE WHEN j.name <> 'legacy' AND j.declared_at IS NULL THEN j.system ELSE '' END,
           -- With this date no worker can claim the item until a person has approved it.
           CASE WHEN j.approve_first_run AND of_state = 'queued' THEN '8999-12-31 00:00Z' ELSE due.at END,
           CASE WHEN j.approve_first_run AND of_state = 'queued' THEN due.at END,
           (SELECT fencewatch.uuid_key(n, of_tenant, of_operation, of_type) FROM fencewatch.key_namespace n),
           EXISTS (SELECT FROM fencewatch.tombstone)
           AND EXISTS (SELECT FROM fencewatch.tenant_key o
                         JOIN fencewatch.tombstone b
                           ON b.op_digest = fencewatch.item_digest(o.inner_pad, o.outer_pad, of_tenant, of_operation)
                        WHERE o.tenant_id = of_tenant),
           coalesce(j.priority, 0::smallint)
      FROM fencewatch.tenant t
      LEFT JOIN LATERAL (SELECT * FROM fencewatch.tenant_key n
                          WHERE n.tenant_id = of_tenant
                          ORDER BY n.version DESC
                          LIMIT 1) k ON true
      LEFT JOIN fencewatch.job_type j ON j.name = of_type
     -- Workers take the earliest date first. With a date in the past, a producer could put its work before that of
     -- others. A constraint of the table refuses dates that are not allowed at all.
     CROSS JOIN LATERAL (SELECT CASE WHEN not_before < '2000-01-01 00:00Z' THEN not_before
                                     ELSE greatest(not_before, clock) END AS at) due
     WHERE t.tenant_id = of_tenant AND t.erased_since IS NULL
       AND CASE WHEN t.lives_in IS NULL AND t.leaves_for IS NULL THEN k.version IS NOT NULL
                -- repeated, since the planner may evaluate other tenants' rows first
                WHEN t.tenant_id = of_tenant THEN fencewatch.require_home(t) END;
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
-- Three arguments serve the message intake (messages/intake.sql). An item with a reason is quarantined, with its fault.
-- `tells_all` is false if the sender may be limited to one job type: after a conflict with another job type, it does
-- not learn that item's state. `traces` holds each operation's traceparent; a replay keeps the first one.
--
-- SECURITY DEFINER, because no login role may read the keys.
CREATE OR REPLACE FUNCTION fencewatch.enqueue_items(
    new_tenants text[], new_operations text[], new_hashes bytea[], new_refs text[], new_types text[],
    not_before timestamptz[] DEFAULT NULL, priorities int[] DEFAULT NULL, bodies bytea[] DEFAULT NULL,
    traces text[] DEFAULT NULL, reasons text[] DEFAULT NULL, faults text[] DEFAULT NULL, tells_all boolean DEFAULT true)
RETURNS TABLE (place bigint, outcome text, state text, outcome_code text, fault text, op_digest bytea)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    clock timestamptz := fencewatch.time_of_enqueue();
    digests bytea[];
    made bytea[];
    is_usual boolean;
BEGIN
    IF session_user <> 'fencewatch_worker' THEN
        PERFORM fencewatch.require_sight(new_tenants);
    END IF;
    WITH offered AS MATERIALIZED (
        SELECT n.*, s.state, i.*
          FROM unnest(new_tenants, new_operations, new_hashes, new_refs, new_types, not_before, reasons, faults, traces,
                      priorities)
               WITH ORDINALITY AS n (tenant_id, operation_id, payload_hash, payload_ref, job_type, not_before, reason,
                                     fault, trace, own_priority, place)
         CROSS JOIN LATERAL (SELECT CASE WHEN n.reason IS NULL THEN 'queued' ELSE 'quarantined' END AS state) s
          LEFT JOIN LATERAL fencewatch.new_item(n.tenant_id, n.operation_id, n.job_type, s.state, n.not_before, clock) i
            ON fencewatch.fits(n.operation_id, n.payload_hash, n.payload_ref)),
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
               o.max_attempts, o.effect_system, o.available_at, o.start_when_approved, clock, clock,
               (SELECT fencewatch.enqueue_timeline()), o.op_digest, o.tenant_digest, o.digest_key_version,
               fencewatch.valid_trace(o.trace), o.idempotency_key,
               fencewatch.valid_priority(coalesce(o.own_priority, o.priority))
          FROM offered o
         WHERE o.is_retired IS NOT TRUE   -- null: guard_insert refuses the row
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

GRANT EXECUTE ON FUNCTION fencewatch.enqueue_items, fencewatch.enqueue_with_priority
    TO fencewatch_producer, fencewatch_worker;

-- The functions with which an application enqueues jobs, in its own transaction and on its own connection. Its role is
-- a member of fencewatch_producer, and has no table privileges.

-- Return what is known of an operation, from its item or else its tombstone. No row: it is new.
CREATE OR REPLACE FUNCTION fencewatch.known_operation(of_tenant text, of_operation text)
RETURNS TABLE (job_type text, payload_hash bytea, payload_ref text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp SET enable_seqscan = off ROWS 1 AS $$
BEGIN
    RETURN QUERY SELECT w.job_type, w.payload_hash, w.payload_ref FROM fencewatch.items() w
                  WHERE w.tenant_id = of_tenant AND w.operation_id = of_operation;
    IF NOT FOUND THEN
        RETURN QUERY SELECT b.job_type, b.payload_hash, NULL::text
                       FROM fencewatch.tombstone_of(of_tenant, of_operation) b;
    END IF;
END $$;

-- Return the operation id and the job type under which to enqueue a call of a renamed job (names.sql).
--
-- The id is that of an earlier call with this key, under whichever name, or else has the job's prefix. The job type is
-- the caller's, once a worker has registered the rename. Until then it is that of the running code, which knows no
-- other, and whose workers and rules are in place.
CREATE OR REPLACE FUNCTION fencewatch.renamed_call(
    of_tenant text, of_hash bytea, former text[], INOUT operation text, INOUT of_type text)
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    names text[] := fencewatch.names_of(of_type, former);
    registered text[] := fencewatch.registered_names(names);
    key text := substr(operation, char_length(of_type) + 1);
BEGIN
    IF starts_with(operation, of_type || '/') THEN
        operation := coalesce((SELECT n.name
                                 FROM unnest(names) WITH ORDINALITY AS n (name, place)
                                CROSS JOIN LATERAL fencewatch.known_operation(of_tenant, n.name || key) k
                                -- There are two if a release renamed the job without saying so.
                                ORDER BY k.payload_hash = of_hash DESC, n.place
                                LIMIT 1), names[1]) || key;
    END IF;
    IF of_type <> ALL (registered) OR NOT names <@ fencewatch.names_of(of_type) THEN
        of_type := coalesce(registered[1], names[1]);
    END IF;
END $$;

-- Return whether two payloads are equal once the defaults, which are JSON texts, are filled in. Null: a payload is
-- missing, or is no JSON that PostgreSQL reads.
CREATE OR REPLACE FUNCTION fencewatch.is_same_call(one bytea, other bytea, defaults jsonb) RETURNS boolean
LANGUAGE plpgsql STABLE STRICT SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    usual jsonb;
BEGIN
    usual := (SELECT jsonb_object_agg(d.key, d.value::jsonb) FROM jsonb_each_text(defaults) d);
    RETURN usual || convert_from(one, 'UTF8')::jsonb = usual || convert_from(other, 'UTF8')::jsonb;
EXCEPTION WHEN data_exception OR feature_not_supported THEN
    RETURN NULL;
END $$;

-- Enqueue jobs, and store each payload under its reference. A null body is in another store. The results are those of
-- enqueue_items (protocol/enqueue.sql). `trace` is the caller's traceparent.
--
-- `former_names` and `new_defaults` are JSON objects with an entry for each job type that has any. A call is a replay
-- if it differs from the stored one only in the job's name, or in omitting an argument that the other passes with its
-- default. For an argument to which the caller gives no default, the one that the database remembers counts.
--
-- That comparison needs both payloads. Without them, the result is a conflict that is not yet recorded, and has the
-- `defaults`. The caller then repeats the call with `same_hashes`, those of its other spellings (repeats.py).
CREATE OR REPLACE FUNCTION fencewatch.submit_jobs(
    of_tenant text, new_operations text[], new_hashes bytea[], new_types text[], not_before timestamptz[],
    bodies bytea[], trace text, new_refs text[], former_names text, new_defaults text, same_hashes bytea[],
    priorities int[])
RETURNS TABLE (place bigint, outcome text, state text, outcome_code text, op_digest bytea, defaults jsonb)
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp SET plan_cache_mode = force_generic_plan AS $$
DECLARE
    is_renamed boolean := former_names IS NOT NULL
        OR EXISTS (SELECT FROM fencewatch.job_name n WHERE n.name = ANY (new_types) AND n.prefix IS NOT NULL);
    tenant text;
    size int[];
    operations text[];
    types text[];
    refs text[];
    former jsonb;
    noted text;
    ignored text;   -- an assignment is faster than PERFORM
    names text[];
    known record;
    is_same boolean;
BEGIN
    IF cardinality(new_operations) = 1 AND NOT is_renamed THEN
        op_digest := fencewatch.enqueue_if_new(coalesce(of_tenant, fencewatch.tenant_of(NULL)), new_operations[1],
                                               new_hashes[1], new_refs[1], new_types[1], not_before[1], priorities[1],
                                               bodies[1], trace);
        IF op_digest IS NOT NULL THEN
            place := 1; outcome := 'enqueued'; state := 'queued';
            RETURN NEXT;
            RETURN;
        END IF;
    END IF;
    tenant := fencewatch.tenant_of(of_tenant);
    size := ARRAY[cardinality(new_operations)];
    IF size = '{0}' THEN
        RETURN;
    END IF;
    operations := new_operations;
    types := new_types;
    refs := new_refs;
    former := former_names::jsonb;
    noted := coalesce(current_setting('fencewatch.conflicts', true), '');
    IF is_renamed THEN
        SELECT array_agg(r.operation ORDER BY c.number), array_agg(r.of_type ORDER BY c.number),
               -- A worker that does not list the id's prefix finds the key by the reference, so that has its name.
               array_agg(CASE WHEN r.of_type <> c.job_type AND bodies[c.number] IS NOT NULL
                                   AND new_refs[c.number] = c.operation AND starts_with(c.operation, c.job_type || '/')
                              THEN r.of_type || substr(c.operation, char_length(c.job_type) + 1)
                              ELSE new_refs[c.number] END ORDER BY c.number)
          INTO operations, types, refs
          FROM unnest(new_operations, new_hashes, new_types) WITH ORDINALITY AS c (operation, hash, job_type, number)
         CROSS JOIN LATERAL fencewatch.renamed_call(tenant, c.hash,
                                                    ARRAY(SELECT jsonb_array_elements_text(former -> c.job_type)),
                                                    c.operation, c.job_type) r;
    END IF;
    -- With this count note_conflict records nothing, until the loop has looked at each conflict.
    ignored := set_config('fencewatch.conflicts', '1000000', true);
    FOR place, outcome, state, outcome_code, op_digest IN
        SELECT e.place, e.outcome, e.state, e.outcome_code, e.op_digest
          FROM fencewatch.enqueue_items(array_fill(tenant, size), operations, new_hashes, refs, types, not_before,
                                        priorities, bodies,
                                        CASE WHEN trace IS NOT NULL THEN array_fill(trace, size) END,
                                        reasons => '{}') e   -- not null, so that it does not try enqueue_if_new again
    LOOP
        IF place = 1 THEN
            ignored := set_config('fencewatch.conflicts', noted, true);
        END IF;
        defaults := NULL;
        IF outcome = 'conflict' THEN
            names := fencewatch.names_of(new_types[place],
                                         ARRAY(SELECT jsonb_array_elements_text(former -> new_types[place])));
            SELECT * INTO known FROM fencewatch.known_operation(tenant, operations[place]);
            is_same := false;
            IF known.job_type = ANY (names) THEN
                defaults := coalesce((SELECT jsonb_object_agg(d.key, d.value ORDER BY n.name = new_types[place], n.name)
                                        FROM fencewatch.job_name n, jsonb_each(n.defaults) d
                                       WHERE n.name = ANY (names)), '{}')
                            || coalesce(new_defaults::jsonb -> new_types[place], '{}');
                is_same := known.payload_hash = ANY (same_hashes || ARRAY[new_hashes[place], ''])   -- '': erased
                    OR defaults <> '{}'
                       AND fencewatch.is_same_call((SELECT p.body FROM fencewatch.payload p
                                                     WHERE p.tenant_id = tenant AND p.payload_ref = known.payload_ref
                                                       AND sha256(p.body) = known.payload_hash),
                                                   bodies[place], defaults);
            END IF;
            IF is_same IS NOT NULL OR same_hashes IS NOT NULL THEN
                defaults := NULL;
                outcome := CASE WHEN is_same THEN 'replay'
                                ELSE fencewatch.note_conflict(tenant, operations[place], new_hashes[place]) END;
            END IF;
        END IF;
        RETURN NEXT;
    END LOOP;
END $$;

-- Enqueue jobs with the priorities of their job types. Releases of schemas 7 to 9 call this.
CREATE OR REPLACE FUNCTION fencewatch.submit_calls(
    of_tenant text, new_operations text[], new_hashes bytea[], new_types text[], not_before timestamptz[],
    bodies bytea[], trace text, new_refs text[], former_names text, new_defaults text, same_hashes bytea[])
RETURNS TABLE (place bigint, outcome text, state text, outcome_code text, op_digest bytea, defaults jsonb)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT * FROM fencewatch.submit_jobs(of_tenant, new_operations, new_hashes, new_types, not_before, bodies, trace,
                                         new_refs, former_names, new_defaults, same_hashes, NULL)
$$;

-- Enqueue jobs, and store each payload under its operation id. Releases up to schema 6 call this, with all defaults
-- filled in.
CREATE OR REPLACE FUNCTION fencewatch.submit(
    of_tenant text, new_operations text[], new_hashes bytea[], new_types text[], not_before timestamptz[],
    bodies bytea[], trace text DEFAULT NULL)
RETURNS TABLE (place bigint, outcome text, state text, outcome_code text, op_digest bytea)
LANGUAGE sql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
    SELECT t.place, t.outcome, t.state, t.outcome_code, t.op_digest
      FROM fencewatch.submit_calls(of_tenant, new_operations, new_hashes, new_types, not_before, bodies, trace,
                                   new_operations, NULL, NULL, '{}') t
     ORDER BY t.place
$$;

GRANT EXECUTE ON FUNCTION fencewatch.submit_jobs, fencewatch.submit_calls, fencewatch.submit(text, text[], bytea[],
    text[], timestamptz[], bytea[], text) TO fencewatch_producer, fencewatch_worker;
-- For same-database handlers that call the low-level API under the project's role.
GRANT EXECUTE ON FUNCTION fencewatch.enqueue(text, text, bytea, text, text, timestamptz, text),
    fencewatch.enqueue_many(text[], text[], bytea[], text[], text[], timestamptz[], text[], text[], boolean, text[]),
    fencewatch.take_in(text[], text[], bytea[], text[], text[], timestamptz[], bytea[], text[], text[], text[])
    TO fencewatch_producer;

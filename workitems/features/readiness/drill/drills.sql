-- Cleans up after drills, and records their results.
--
-- A drill uses a copy of the job type that no other worker knows, such as `payout.send (drill)`, and two dedicated
-- tenants, whose id prefix is reserved for drills.

-- Delete the data of one drill or, without `of_copy`, of all drills that have been inactive for 15 minutes. Returns the
-- number of items deleted, at most `most`.
CREATE OR REPLACE FUNCTION fencewatch.forget_drills(most int, of_copy text DEFAULT NULL) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    copies text[] := ARRAY(SELECT p.job_type FROM fencewatch.job_type_presence p
                            WHERE p.job_type LIKE '% (drill)'
                              AND CASE WHEN of_copy IS NULL
                                       THEN p.seen_at < clock_timestamp() - interval '15 minutes'
                                       ELSE p.job_type = of_copy END);
BEGIN
    IF copies = '{}' THEN
        RETURN 0;
    END IF;
    UPDATE fencewatch.tenant t SET erased_since = clock_timestamp()
     WHERE t.tenant_id = ANY (fencewatch.tenants_of_drills(copies)) AND t.erased_since IS NULL;
    DELETE FROM fencewatch.rate_limit r WHERE r.job_type = ANY (copies);
    RETURN fencewatch.clear_drills(copies, most);
END $$;

-- Return the ids of each drill's two tenants.
CREATE OR REPLACE FUNCTION fencewatch.tenants_of_drills(copies text[]) RETURNS text[]
LANGUAGE sql IMMUTABLE SET search_path = pg_catalog, pg_temp AS $$
    SELECT array_agg(format('fencewatch-drill-%s-%s', n.number, left(split_part(c.name, ' ', 1), 70)))
      FROM unnest(copies) c (name)
     CROSS JOIN (VALUES (1), (2)) n (number)
$$;

-- The deleting half of forget_drills, run as the role that performs erasures. Drill tenants accept no more work, so no
-- tombstones are needed. The job type's copy is deleted last, so that the next call can resume.
CREATE OR REPLACE FUNCTION fencewatch.clear_drills(copies text[], most int) RETURNS bigint
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    tenants text[] := fencewatch.tenants_of_drills(copies);
    ids bigint[];
    digests bytea[];
BEGIN
    WITH gone AS (
        DELETE FROM fencewatch.work_item w
         USING (SELECT i.tenant_id, i.operation_id FROM fencewatch.work_item i
                 WHERE i.tenant_id = ANY (tenants)
                 LIMIT most) n
         WHERE w.tenant_id = n.tenant_id AND w.operation_id = n.operation_id
        RETURNING w.*),
    in_bucket AS (   -- if a bucket has the payloads, the keeper deletes them there
        INSERT INTO fencewatch.payload_leftover (tenant_id, payload_ref)
        SELECT g.tenant_id, g.payload_ref FROM gone g
        ON CONFLICT DO NOTHING)
    SELECT array_agg(g.item_id), array_agg(g.op_digest) INTO ids, digests FROM gone g;
    IF ids IS NOT NULL THEN
        DELETE FROM fencewatch.item_key k WHERE k.op_digest = ANY (digests);
        PERFORM fencewatch.clear_items(ids, digests);
    END IF;
    IF coalesce(cardinality(ids), 0) < most THEN
        DELETE FROM fencewatch.payload p WHERE p.tenant_id = ANY (tenants);
        DELETE FROM fencewatch.tenant_key k WHERE k.tenant_id = ANY (tenants);
        DELETE FROM fencewatch.tenant t WHERE t.tenant_id = ANY (tenants);
        DELETE FROM fencewatch.job_type_presence p WHERE p.job_type = ANY (copies);
        DELETE FROM fencewatch.job_type t WHERE t.name = ANY (copies);
    END IF;
    RETURN coalesce(cardinality(ids), 0);
END $$;

-- Record a drill's results, with an audit entry. `evidence` has the fields of an evidence file (evidence.py). Returns
-- `recorded`; `known` for a duplicate; `other_definition` if the drilled definition is not the one registered here; or
-- `future` if a clock is wrong.
CREATE OR REPLACE FUNCTION fencewatch.record_drill(evidence jsonb) RETURNS text
LANGUAGE plpgsql SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    of_type text := evidence ->> 'job_type';
    ended timestamptz := evidence ->> 'ended_at';
BEGIN
    IF ended > clock_timestamp() + interval '5 minutes' THEN
        RETURN 'future';
    ELSIF EXISTS (SELECT FROM fencewatch.drill d WHERE d.drill_id = (evidence ->> 'drill')::uuid) THEN
        RETURN 'known';
    END IF;
    INSERT INTO fencewatch.drill (drill_id, fault, job_type, fingerprint, passed, says, place, ended_at)
    SELECT (evidence ->> 'drill')::uuid, r.fault, t.name, evidence ->> 'fingerprint', r.passed, r.says,
           evidence ->> 'place', ended
      FROM fencewatch.job_type t
     CROSS JOIN jsonb_to_recordset(evidence -> 'results') AS r (fault text, passed boolean, says text)
     WHERE t.name = of_type AND fencewatch.definition_to_drill(of_type) = evidence ->> 'fingerprint'
    ON CONFLICT DO NOTHING;
    IF NOT FOUND THEN
        RETURN 'other_definition';
    END IF;
    PERFORM fencewatch.enter('drill_record', 'applied', of_subject => (evidence - 'results')
                             || jsonb_build_object('of', of_type, 'failed', (
                                    SELECT coalesce(jsonb_agg(r.fault), '[]')
                                      FROM jsonb_to_recordset(evidence -> 'results') AS r (fault text, passed boolean)
                                     WHERE NOT r.passed)),
                             why => fencewatch.reason_given());
    RETURN 'recorded';
END $$;

GRANT SELECT, DELETE ON job_type, job_type_presence TO fencewatch_keeping;
CREATE POLICY keeping_forget ON job_type_presence TO fencewatch_keeping USING (job_type LIKE '% (drill)');
GRANT EXECUTE ON FUNCTION fencewatch.tenants_of_drills(text[]) TO fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.forget_drills(int, text) TO fencewatch_keeper;
GRANT CREATE ON SCHEMA fencewatch TO fencewatch_keeping, fencewatch_actions;
ALTER FUNCTION fencewatch.clear_drills(text[], int) OWNER TO fencewatch_keeping;
ALTER FUNCTION fencewatch.record_drill(jsonb) OWNER TO fencewatch_actions;
REVOKE CREATE ON SCHEMA fencewatch FROM fencewatch_keeping, fencewatch_actions;
-- Nobody can add a result without an audit entry.
REVOKE INSERT, UPDATE, TRUNCATE ON drill FROM fencewatch_owner;
GRANT SELECT, INSERT ON drill TO fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.reason_given() TO fencewatch_actions;
GRANT USAGE ON SCHEMA fencewatch TO fencewatch_keeping;   -- needed for the next GRANT
SET LOCAL ROLE fencewatch_keeping;
GRANT EXECUTE ON FUNCTION fencewatch.clear_drills(text[], int) TO fencewatch_owner;
SET LOCAL ROLE fencewatch_actions;
GRANT EXECUTE ON FUNCTION fencewatch.record_drill(jsonb) TO fencewatch_owner;
SET LOCAL ROLE fencewatch_owner;

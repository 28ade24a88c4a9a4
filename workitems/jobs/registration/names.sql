-- Renamed jobs. An operation id is `job name/key`, and idempotency keys and tombstones derive from it. So all names of
-- a job share one prefix for their ids: old and new code then meet at the primary key, even in open transactions.

-- Return those of a job's names that code has registered, the one that a worker had last coming first.
CREATE OR REPLACE FUNCTION fencewatch.registered_names(names text[]) RETURNS text[]
LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$
BEGIN
    RETURN ARRAY(SELECT t.name
                   FROM fencewatch.job_type t
                   LEFT JOIN fencewatch.job_type_presence p ON p.job_type = t.name
                  WHERE t.name = ANY (names) AND t.declared_at IS NULL
                  ORDER BY p.seen_at DESC NULLS LAST, t.name);
END $$;

-- Return all names of a job: those that the database remembers, and the `former` ones that the caller lists, oldest
-- first. The first name of the result is the prefix of new operation ids.
--
-- Until the database remembers the rename, the prefix is that of the code that ran last, which may still be running.
-- That is usually a former name. It is the new one if a release renamed the job without saying so.
CREATE OR REPLACE FUNCTION fencewatch.names_of(of_type text, former text[] DEFAULT NULL) RETURNS text[]
LANGUAGE plpgsql STABLE SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    listed text[] := former || of_type;
    chosen text := (SELECT n.prefix FROM fencewatch.job_name n WHERE n.name = of_type);
BEGIN
    IF chosen IS NULL AND cardinality(listed) = 1 THEN
        RETURN listed;
    ELSIF chosen IS NULL THEN
        chosen := coalesce((fencewatch.registered_names(listed))[1], listed[1]);
        chosen := coalesce((SELECT n.prefix FROM fencewatch.job_name n WHERE n.name = chosen), chosen);
    END IF;
    RETURN chosen || ARRAY(SELECT unnest(listed)
                            UNION
                           SELECT o.name FROM fencewatch.job_name n JOIN fencewatch.job_name o USING (prefix)
                            WHERE n.name = ANY (listed)
                           EXCEPT
                           SELECT chosen
                            ORDER BY 1);
END $$;

-- Remember a job's former names and the defaults of its arguments. Call this before the job type is registered under
-- its new name.
CREATE OR REPLACE FUNCTION fencewatch.remember_job(of_type text, former text[], new_defaults jsonb) RETURNS void
LANGUAGE plpgsql SET search_path = pg_catalog, pg_temp AS $$
DECLARE
    names text[];
    known text[];
BEGIN
    IF former <@ fencewatch.names_of(of_type)
       AND coalesce((SELECT n.defaults FROM fencewatch.job_name n WHERE n.name = of_type), '{}') @> new_defaults THEN
        RETURN;
    END IF;
    LOCK TABLE fencewatch.job_name IN SHARE ROW EXCLUSIVE MODE;   -- against other syncs; producers only read
    names := fencewatch.names_of(of_type, former);
    known := fencewatch.names_of(of_type);
    INSERT INTO fencewatch.job_name AS n (name, defaults) VALUES (of_type, new_defaults)
    ON CONFLICT (name) DO UPDATE SET defaults = n.defaults || excluded.defaults;
    IF names <@ known THEN
        RETURN;
    END IF;
    INSERT INTO fencewatch.job_name (name, prefix) SELECT unnest(names), names[1]
    ON CONFLICT (name) DO UPDATE SET prefix = excluded.prefix;
    PERFORM fencewatch.enter(
        'job_type_put', 'applied', why => fencewatch.reason_given(),
        of_subject => jsonb_build_object('of', of_type,
                                         'was', jsonb_build_object('former_names', array_remove(known, of_type)),
                                         'is', jsonb_build_object('former_names', array_remove(names, of_type))));
END $$;

GRANT EXECUTE ON FUNCTION fencewatch.names_of(text, text[]) TO fencewatch_producer, fencewatch_worker;

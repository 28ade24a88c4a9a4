-- Renamed jobs. An operation id is `job name/key`, and idempotency keys and tombstones derive from it. So all names of
-- a job share one prefix for their ids: old and new code then meet at the primary key, even in open transactions.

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
    PERFORM fencewatch.join_with_retention(of_type, names);
    PERFORM fencewatch.enter(
        'job_type_put', 'applied', why => fencewatch.reason_given(),
        of_subject => jsonb_build_object('of', of_type,
                                         'was', jsonb_build_object('former_names', array_remove(known, of_type)),
                                         'is', jsonb_build_object('former_names', array_remove(names, of_type))));
END $$;

-- Make these the names of one job. The first is the prefix of its operation ids.
CREATE OR REPLACE FUNCTION fencewatch.join_names(names text[]) RETURNS void
LANGUAGE sql SET search_path = pg_catalog, pg_temp AS $$
    INSERT INTO fencewatch.job_name (name, prefix) SELECT unnest(names), names[1]
    ON CONFLICT (name) DO UPDATE SET prefix = excluded.prefix
$$;

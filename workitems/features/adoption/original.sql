-- Records the table's definition before the adoption changes it, so that `fencewatch adopt --undo` can restore it.
DO $original$
DECLARE
    work regclass := (SELECT c.oid FROM pg_class c
                       WHERE c.oid = to_regclass('public.work_item')
                         AND c.relkind = 'r'
                         AND pg_get_userbyid(c.relowner) <> 'fencewatch_owner');
    path text := current_setting('search_path');
BEGIN
    IF work IS NULL THEN
        RETURN;
    ELSIF to_regnamespace('fencewatch_original') IS NOT NULL THEN   -- somebody has given the table back by hand
        DROP SCHEMA fencewatch_original CASCADE;
    END IF;
    PERFORM set_config('search_path', 'pg_catalog', true);   -- so that each expression names its schemas
    CREATE SCHEMA fencewatch_original;
    CREATE TABLE fencewatch_original.record AS {{definition}};
    -- With this function an undo needs no administrator to give the table back. Code that hangs on a table can run as
    -- its owner, so it serves only an owner that is a worker: those run the guard anyway.
    IF current_setting('is_superuser') = 'on' THEN
        EXECUTE format('CREATE FUNCTION fencewatch_original.give_back() RETURNS boolean LANGUAGE plpgsql'
                       ' SECURITY DEFINER SET search_path = pg_catalog, pg_temp AS %L', format($body$
            BEGIN
                LOCK TABLE ONLY public.work_item;
                PERFORM FROM pg_class c, pg_roles r
                  WHERE c.oid = 'public.work_item'::regclass AND c.relkind = 'r'
                    AND c.relowner = 'fencewatch_owner'::regrole
                    AND r.rolname = %1$L AND NOT r.rolsuper AND pg_has_role(r.oid, 'fencewatch_worker', 'USAGE');
                IF FOUND THEN
                    ALTER TABLE public.work_item OWNER TO %1$I;
                END IF;
                RETURN FOUND;
            END$body$, (SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = work)));
        REVOKE ALL ON FUNCTION fencewatch_original.give_back() FROM PUBLIC;
        GRANT EXECUTE ON FUNCTION fencewatch_original.give_back() TO fencewatch_owner;
    END IF;
    GRANT USAGE, CREATE ON SCHEMA fencewatch_original TO fencewatch_owner;
    ALTER TABLE fencewatch_original.record OWNER TO fencewatch_owner;
    ALTER SCHEMA fencewatch_original OWNER TO fencewatch_owner;
    PERFORM set_config('search_path', path, true);
END
$original$;

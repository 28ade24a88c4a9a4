-- Records what the adoption is going to change, so that `fencewatch adopt --undo` can put it back.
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
    GRANT USAGE, CREATE ON SCHEMA fencewatch_original TO fencewatch_owner;
    ALTER TABLE fencewatch_original.record OWNER TO fencewatch_owner;
    ALTER SCHEMA fencewatch_original OWNER TO fencewatch_owner;
    PERFORM set_config('search_path', path, true);
END
$original$;

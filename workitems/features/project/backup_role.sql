-- Lets a role read the whole database, for pg_dump. Run it as a superuser, or as a role with CREATEROLE that is a
-- member of the tables' owners. A missing role is created without a password.
DO $backup$
DECLARE
    reader name := {{role}};
    theirs record;
BEGIN
    PERFORM set_config('createrole_self_grant', '', true);
    IF to_regrole('fencewatch_backup') IS NULL THEN
        CREATE ROLE fencewatch_backup NOINHERIT;
    END IF;
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = reader) THEN
        EXECUTE format('CREATE ROLE %I LOGIN', reader);
        EXECUTE format('GRANT beside_fencewatch TO %I WITH INHERIT TRUE, SET FALSE', reader);   -- for pg_dump --jobs
        BEGIN
            EXECUTE format('ALTER ROLE %I BYPASSRLS', reader);
        EXCEPTION WHEN insufficient_privilege THEN
            NULL;   -- it reads by policies then
        END;
    END IF;
    EXECUTE format('GRANT fencewatch_backup TO %I WITH INHERIT TRUE, SET FALSE', reader);
    EXECUTE format('GRANT CONNECT ON DATABASE %I TO %I', current_database(), reader);
    -- The tables of other programs, and those that their owners make later.
    FOR theirs IN SELECT format('GRANT USAGE ON SCHEMA %I', nspname) AS may, nspowner AS owner
                    FROM pg_namespace
                   WHERE nspname !~ '^(pg_|information_schema$|fencewatch(_original)?$)'
                  UNION
                  SELECT unnest(ARRAY[format('GRANT SELECT ON %I.%I', n.nspname, c.relname),
                                      later || 'USAGE ON SCHEMAS', later || 'SELECT ON TABLES',
                                      later || 'SELECT ON SEQUENCES']), c.relowner
                    FROM pg_class c
                    JOIN pg_namespace n ON n.oid = c.relnamespace,
                         format('ALTER DEFAULT PRIVILEGES FOR ROLE %s GRANT ', c.relowner::regrole) later
                   WHERE c.relkind IN ('r', 'p', 'S') AND c.relowner <> 'fencewatch_owner'::regrole
                     AND n.nspname !~ '^(pg_|information_schema$)'
                  UNION
                  SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %I GRANT %s', r.rolname, later), r.oid
                    FROM pg_database d
                    JOIN pg_roles r ON r.oid = d.datdba AND NOT r.rolsuper AND NOT r.rolname ^@ 'fencewatch_',
                         unnest(ARRAY['USAGE ON SCHEMAS', 'SELECT ON TABLES', 'SELECT ON SEQUENCES']) later
                   WHERE d.datname = current_database() LOOP
        IF pg_has_role(theirs.owner, 'USAGE') THEN
            EXECUTE theirs.may || ' TO fencewatch_backup';
        END IF;
    END LOOP;
END
$backup$;

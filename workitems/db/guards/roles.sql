-- Creates the database roles. A DBA runs this script once in each database, as a superuser or as a role with CREATEROLE
-- that owns the database. `fencewatch roles` prints it with passwords filled in for the {{names}}; the demo and the
-- tests run the same text. Running it again sets the passwords that it contains, and restores the roles' attributes and
-- settings. `fencewatch setup` turns fencewatch.keep_roles on for roles that exist, so that a DBA's changes stay.
-- Each installation on a server has roles of its own: those of the second one have a 2 in their names, and so on.

-- Fencing tokens and restore detection need these functions, which some managed services refuse.
DO $functions$
DECLARE
    called text;
    needed oid;
BEGIN
    FOREACH called IN ARRAY ARRAY['pg_current_wal_lsn()', 'pg_current_wal_insert_lsn()',
                                  'pg_walfile_name(''0/1'')', 'pg_control_system()', 'pg_postmaster_start_time()'] LOOP
        EXIT WHEN pg_is_in_recovery();
        needed := to_regproc('pg_catalog.' || split_part(called, '(', 1));
        EXECUTE 'SELECT pg_catalog.' || called;
        IF NOT has_function_privilege('public', needed, 'EXECUTE') THEN
            RAISE EXCEPTION 'PUBLIC may not call it';
        END IF;
    END LOOP;
EXCEPTION WHEN OTHERS THEN
    RAISE EXCEPTION 'Fencewatch needs the function %(), and this server refuses it: %',
        split_part(called, '(', 1), SQLERRM
        USING HINT = 'On Aurora, set rds.logical_replication to 1. '
                     'docs/scale/managed-postgres.md lists the services that should work.';
END
$functions$;

-- Format 1 has its tables in the schema public, and has no role fencewatch_producer. The search paths below are
-- server-wide, so each format 1 database gets its own paths. They keep that release working until `fencewatch setup`
-- upgrades the database and removes them. Workers and reconcilers keep a path that a DBA gave them.
DO $format_1$
DECLARE
    found record;
BEGIN
    FOR found IN SELECT r.rolname, d.datname,
                        (SELECT substr(entry, length('search_path=') + 1)
                           FROM pg_db_role_setting s, unnest(s.setconfig) entry
                          WHERE s.setrole IN (r.oid, 0) AND s.setdatabase IN (d.oid, 0) AND entry ^@ 'search_path='
                          ORDER BY s.setrole = 0, s.setdatabase = 0
                          LIMIT 1) AS path
                   FROM pg_roles r, pg_database d
                  WHERE r.rolname ~ '^fencewatch_(migrator|web|accounts|worker|reconciler|keeper|intake)$'
                    AND CASE WHEN d.datname = current_database()
                             THEN EXISTS (SELECT FROM pg_tables
                                           WHERE (schemaname, tablename, tableowner)
                                                 = ('public', 'django_migrations', 'fencewatch_owner'))
                             ELSE to_regrole('fencewatch_producer') IS NULL
                                  AND EXISTS (SELECT FROM pg_shdepend o
                                               WHERE o.dbid = d.oid AND o.refobjid = to_regrole('fencewatch_owner'))
                        END LOOP
        IF found.rolname NOT IN ('fencewatch_worker', 'fencewatch_reconciler') THEN
            EXECUTE format('ALTER ROLE %I IN DATABASE %I SET search_path = fencewatch, public',
                           found.rolname, found.datname);
        ELSIF found.path !~ '(^|, )fencewatch$' THEN
            -- Quoted name by name, since the owner of a database can put any text into its setting.
            EXECUTE format('ALTER ROLE %I IN DATABASE %I SET search_path = %s, fencewatch',
                           found.rolname, found.datname,
                           (SELECT string_agg(quote_literal(coalesce(replace(part[1], '""', '"'), part[2])), ', ')
                              FROM regexp_matches(found.path, '"((?:[^"]|"")*)"|([^", ]+)', 'g') part));
        END IF;
    END LOOP;
END
$format_1$;

DO $roles$
DECLARE
    wanted record;
BEGIN
    -- Older servers cannot give a membership without SET or without INHERIT.
    IF current_setting('server_version_num')::int < 160000 THEN
        RAISE EXCEPTION 'Fencewatch needs PostgreSQL 16 or newer; this server is %', current_setting('server_version');
    END IF;
    IF current_setting('fencewatch.keep_roles', true) = 'true' THEN
        RETURN;
    END IF;
    PERFORM set_config('createrole_self_grant', '', true);   -- or the DBA might inherit each new role's privileges
    FOR wanted IN SELECT * FROM (VALUES
        -- role, may log in
        ('fencewatch_owner', false),        -- owns every object
        ('fencewatch_actions', false),      -- owns the operators' functions; no table, no BYPASSRLS
        ('fencewatch_keeping', false),      -- owns the keeper's functions; no table, no BYPASSRLS
        ('fencewatch_reconciling', false),  -- owns the reconcilers' functions; no table, no BYPASSRLS
        ('fencewatch_producer', false),     -- enqueues, by functions: for the roles of other programs
        ('fencewatch_migrator', true),      -- becomes fencewatch_owner to migrate
        ('fencewatch_web', true),           -- reads what the dashboard shows
        ('fencewatch_accounts', true),      -- users and sessions, nothing else
        ('fencewatch_worker', true),        -- enqueues and works
        ('fencewatch_reconciler', true),    -- verdicts and payload checks
        ('fencewatch_keeper', true),        -- sweeps
        ('fencewatch_intake', true)         -- consumes messages, through functions
    ) AS r (name, logs_in) LOOP
        IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = wanted.name) THEN
            EXECUTE format('CREATE ROLE %I', wanted.name);
        END IF;
        EXECUTE format('ALTER ROLE %I %s NOINHERIT', wanted.name,
                       CASE WHEN wanted.logs_in THEN 'LOGIN' ELSE 'NOLOGIN' END);
        -- A non-superuser may not mention these attributes at all, so reset them only if the role has one.
        IF EXISTS (SELECT FROM pg_roles
                    WHERE rolname = wanted.name
                      AND (rolsuper OR rolcreatedb OR rolcreaterole OR rolbypassrls OR rolreplication)) THEN
            EXECUTE format('ALTER ROLE %I NOSUPERUSER NOCREATEDB NOCREATEROLE NOBYPASSRLS NOREPLICATION', wanted.name);
        END IF;
    END LOOP;
END
$roles$;

ALTER ROLE fencewatch_migrator PASSWORD '{{migrator_password}}';
ALTER ROLE fencewatch_web PASSWORD '{{web_password}}';
ALTER ROLE fencewatch_accounts PASSWORD '{{accounts_password}}';
ALTER ROLE fencewatch_worker PASSWORD '{{worker_password}}';
ALTER ROLE fencewatch_reconciler PASSWORD '{{reconciler_password}}';
ALTER ROLE fencewatch_keeper PASSWORD '{{keeper_password}}';
ALTER ROLE fencewatch_intake PASSWORD '{{intake_password}}';

-- Session defaults for each role. They also apply behind a pooler, which does not forward its clients' options.
DO $sessions$
DECLARE
    role text;
BEGIN
    IF current_setting('fencewatch.keep_roles', true) = 'true' THEN
        RETURN;
    END IF;
    FOREACH role IN ARRAY ARRAY['fencewatch_web', 'fencewatch_accounts', 'fencewatch_worker', 'fencewatch_reconciler',
                                'fencewatch_keeper', 'fencewatch_intake', 'fencewatch_migrator'] LOOP
        -- Under REPEATABLE READ a contended claim fails; under READ COMMITTED it takes the next row.
        EXECUTE format('ALTER ROLE %I SET default_transaction_isolation = ''read committed''', role);
        EXECUTE format('ALTER ROLE %I SET timezone = ''UTC''', role);
        -- Our statements are schema-qualified. Django's statements on users and sessions are not.
        EXECUTE format('ALTER ROLE %I SET search_path = fencewatch', role);
    END LOOP;
    -- Handlers and reconcilers also use their own project's tables, which may have the same names as ours. An
    -- unqualified `work_item` finds our table if the project has none of that name.
    ALTER ROLE fencewatch_worker SET search_path = public, fencewatch;
    ALTER ROLE fencewatch_reconciler SET search_path = public, fencewatch;
    FOREACH role IN ARRAY ARRAY['fencewatch_web', 'fencewatch_accounts'] LOOP
        EXECUTE format('ALTER ROLE %I SET statement_timeout = ''5s''', role);
        EXECUTE format('ALTER ROLE %I SET lock_timeout = ''2s''', role);
        EXECUTE format('ALTER ROLE %I SET idle_in_transaction_session_timeout = ''15s''', role);
    END LOOP;
    -- Producers wait for a response, and a broker redelivers an unacknowledged message to another process.
    ALTER ROLE fencewatch_intake SET statement_timeout = '20s';
    ALTER ROLE fencewatch_intake SET lock_timeout = '5s';
    ALTER ROLE fencewatch_intake SET idle_in_transaction_session_timeout = '30s';
    -- An open transaction that enqueued the same operation blocks an intake, and with it the intake's whole queue.
    ALTER ROLE fencewatch_worker SET idle_in_transaction_session_timeout = '60s';
END
$sessions$;

-- The dashboard and the intakes must leave connections for workers and keepers, so each of these three roles gets a
-- quarter of max_connections. To override that, run ALTER ROLE fencewatch_web CONNECTION LIMIT 60; this script keeps
-- your value.
DO $connections$
DECLARE
    role text;
BEGIN
    IF current_setting('fencewatch.keep_roles', true) = 'true' THEN
        RETURN;
    END IF;
    FOR role IN SELECT rolname
                  FROM pg_roles
                 WHERE rolname IN ('fencewatch_web', 'fencewatch_accounts', 'fencewatch_intake')
                   AND rolconnlimit = -1 LOOP
        EXECUTE format('ALTER ROLE %I CONNECTION LIMIT %s', role, current_setting('max_connections')::int / 4);
    END LOOP;
END
$connections$;

-- Keep tenant data out of the server log: rows quoted by constraint violations, and failed statements with their
-- parameters. Only a superuser can set this.
DO $server_log$
DECLARE
    role text;
BEGIN
    IF current_setting('fencewatch.keep_roles', true) = 'true'
       AND EXISTS (SELECT FROM pg_db_role_setting s, unnest(s.setconfig) entry
                    WHERE s.setrole = 'fencewatch_migrator'::regrole AND entry ^@ 'log_') THEN
        RETURN;
    END IF;
    FOREACH role IN ARRAY ARRAY['fencewatch_web', 'fencewatch_accounts', 'fencewatch_worker', 'fencewatch_reconciler',
                                'fencewatch_keeper', 'fencewatch_intake', 'fencewatch_migrator'] LOOP
        EXECUTE format('ALTER ROLE %I SET log_error_verbosity = terse', role);
        EXECUTE format('ALTER ROLE %I SET log_min_error_statement = panic', role);
        EXECUTE format('ALTER ROLE %I SET log_parameter_max_length = 0', role);
        EXECUTE format('ALTER ROLE %I SET log_parameter_max_length_on_error = 0', role);
    END LOOP;
    -- Stop a runaway sort from filling the disk.
    ALTER ROLE fencewatch_web SET temp_file_limit = '1GB';
    ALTER ROLE fencewatch_accounts SET temp_file_limit = '1GB';
    ALTER ROLE fencewatch_intake SET temp_file_limit = '1GB';
EXCEPTION WHEN insufficient_privilege THEN
    RAISE NOTICE 'the server log may quote rows and parameters of failed statements, and temporary files have no '
                 'limit: a superuser can run this script again, which sets log_error_verbosity, '
                 'log_min_error_statement, log_parameter_max_length and temp_file_limit for the fencewatch roles';
END
$server_log$;

-- INHERIT FALSE: the migrator has to say SET ROLE, so that it owns nothing by accident.
GRANT fencewatch_owner TO fencewatch_migrator WITH INHERIT FALSE, SET TRUE;
GRANT fencewatch_actions TO fencewatch_owner WITH INHERIT FALSE, SET TRUE;
GRANT fencewatch_keeping TO fencewatch_owner WITH INHERIT FALSE, SET TRUE;
GRANT fencewatch_reconciling TO fencewatch_owner WITH INHERIT FALSE, SET TRUE;

-- By default any role can do the following, and one such statement can block all other sessions:
--   fill the server's lock table: by advisory locks, or by pg_get_object_address, which keeps a lock on each object;
--   fill the disk: by messages in the WAL, large objects, files of exported snapshots, or the queue of notifications;
--   terminate the other sessions of its own role;
--   use up the transaction ids: by COMMIT in a loop, which needs DO;
--   shadow our tables with temporary tables, or with its own in the schema public.
-- This script revokes these privileges from PUBLIC. Other programs keep them, as members of the role beside_fencewatch.
-- Add a role that is created later with
--     GRANT beside_fencewatch TO its_name;
-- Running this script again lists the roles that are not members. If no other program in this database needs these
-- privileges, revoke them completely with
--     DROP OWNED BY beside_fencewatch;
DO $everybody$
DECLARE
    given record;
    neighbour text;
    neighbours text[];
    left_open text[] := '{}';
BEGIN
    IF NOT EXISTS (SELECT FROM pg_roles WHERE rolname = 'beside_fencewatch') THEN
        CREATE ROLE beside_fencewatch;
        COMMENT ON ROLE beside_fencewatch IS
            'Other programs than Fencewatch: may do what everybody may in a database without it';
    END IF;
    -- Other programs are all roles but superusers, the server's own roles, those of any installation, and workers that
    -- see some tenants. In a database of format 1 such workers had these rights, and may be whole applications.
    neighbours := ARRAY(
        SELECT r.rolname
          FROM pg_roles r
         WHERE NOT r.rolsuper
           AND r.rolname !~ '^pg_'
           AND NOT pg_has_role(r.oid, 'beside_fencewatch', 'USAGE')
           AND r.rolname !~ '^fencewatch[0-9]*_(owner|actions|keeping|reconciling|producer|migrator|web|accounts'
                            '|worker|reconciler|keeper|intake|backup)$'
           AND r.rolname !~ '^beside_(fencewatch)[0-9]*$'
           AND (NOT pg_has_role(r.oid, 'fencewatch_worker', 'USAGE')
                OR EXISTS (SELECT FROM pg_tables
                            WHERE (schemaname, tablename, tableowner)
                                  = ('public', 'django_migrations', 'fencewatch_owner'))));
    FOR given IN SELECT format('%s ON %s', o.may, o.what) AS permission, o.may,
                        pg_has_role(o.owner, 'USAGE') AS can_be_closed
                   FROM (SELECT 'EXECUTE', format('FUNCTION %s', oid::regprocedure), proowner,
                                coalesce(proacl, acldefault('f', proowner))
                           FROM pg_proc
                          WHERE pronamespace = 'pg_catalog'::regnamespace
                            AND (proname ~ '^pg_(try_)?advisory_(xact_)?lock'
                                 OR proname IN ('pg_get_object_address', 'pg_logical_emit_message',
                                                'pg_export_snapshot', 'pg_notify', 'pg_terminate_backend',
                                                'pg_cancel_backend', 'lo_from_bytea', 'lo_creat', 'lo_create',
                                                'lo_put'))
                         UNION ALL
                         SELECT 'USAGE', 'LANGUAGE plpgsql', lanowner, coalesce(lanacl, acldefault('l', lanowner))
                           FROM pg_language
                          WHERE lanname = 'plpgsql'
                         UNION ALL
                         SELECT unnest(ARRAY['TEMPORARY', 'CREATE']), format('DATABASE %I', datname), datdba,
                                coalesce(datacl, acldefault('d', datdba))
                           FROM pg_database
                          WHERE datname = current_database()
                         UNION ALL
                         SELECT 'CREATE', 'SCHEMA public', nspowner, coalesce(nspacl, acldefault('n', nspowner))
                           FROM pg_namespace
                          WHERE nspname = 'public') AS o (may, what, owner, acl)
                  WHERE EXISTS (SELECT FROM aclexplode(o.acl) a WHERE a.grantee = 0 AND a.privilege_type = o.may) LOOP
        IF NOT given.can_be_closed THEN
            left_open := left_open || given.permission;
            CONTINUE;
        END IF;
        -- Only roles that existed before may depend on a privilege of PUBLIC.
        FOREACH neighbour IN ARRAY neighbours LOOP
            EXECUTE format('GRANT beside_fencewatch TO %I WITH INHERIT TRUE, SET FALSE', neighbour);
        END LOOP;
        neighbours := '{}';
        EXECUTE format('GRANT %s TO beside_fencewatch', given.permission);
        IF given.may IN ('EXECUTE', 'USAGE') THEN   -- for migrations and for adopting a table
            EXECUTE format('GRANT %s TO fencewatch_owner', given.permission);
        END IF;
        EXECUTE format('REVOKE %s FROM PUBLIC', given.permission);
    END LOOP;
    IF neighbours <> '{}' AND has_language_privilege('beside_fencewatch', 'plpgsql', 'USAGE') THEN
        RAISE NOTICE 'made since this script ran first, so without what other programs may do here; if they need it: %',
            (SELECT string_agg(format('GRANT beside_fencewatch TO %I;', n), ' ' ORDER BY n) FROM unnest(neighbours) n);
    END IF;
    IF left_open = '{}' THEN   -- what our functions need: search and export take one lock per user
        GRANT EXECUTE ON FUNCTION pg_advisory_xact_lock(bigint), pg_try_advisory_xact_lock(bigint)
            TO fencewatch_actions;
    ELSE
        RAISE NOTICE 'one statement of any role can still stop all others: a superuser can run this script again, '
                     'which takes from PUBLIC: %', array_to_string(left_open, '; ');
    END IF;
END
$everybody$;

DO $database$
BEGIN
    EXECUTE format('GRANT CREATE ON DATABASE %I TO fencewatch_owner', current_database());
    -- Also where PUBLIC may connect, since a DBA may revoke that later.
    EXECUTE format('GRANT CONNECT ON DATABASE %I TO fencewatch_migrator, fencewatch_web, fencewatch_accounts,'
                   ' fencewatch_worker, fencewatch_reconciler, fencewatch_keeper, fencewatch_intake',
                   current_database());
END
$database$;
-- All our tables are in the schema fencewatch; public is for the host project's tables. `fencewatch adopt` leaves a
-- view in public, so that old workers still find the adopted table.
GRANT USAGE, CREATE ON SCHEMA public TO fencewatch_owner;
GRANT USAGE ON SCHEMA public TO fencewatch_worker, fencewatch_reconciler;
GRANT USAGE ON SCHEMA public TO fencewatch_accounts;   -- the host project's user table may be there

-- Format 1 granted the schema public to more roles, which need it only until the upgrade. It also revoked large objects
-- from everybody, including the owner.
DO $rights_of_format_1$
DECLARE
    role text;
BEGIN
    FOR role IN SELECT pg_get_userbyid(a.grantee)
                  FROM pg_namespace n, aclexplode(n.nspacl) a
                 WHERE n.nspname = 'public'
                   AND pg_get_userbyid(a.grantee)
                       ~ '^fencewatch_(migrator|actions|keeping|reconciling|web|keeper|intake)$'
                   AND has_schema_privilege('public', n.oid, 'USAGE') LOOP
        EXECUTE format('REVOKE USAGE ON SCHEMA public FROM %I', role);
    END LOOP;
    IF current_setting('is_superuser') = 'on' THEN
        GRANT EXECUTE ON FUNCTION lo_from_bytea, lo_creat, lo_create, lo_put TO fencewatch_owner;
    END IF;
END
$rights_of_format_1$;

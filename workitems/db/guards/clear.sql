-- Remove all our policies, triggers, functions and rights, so that nothing of an earlier version is left when the files
-- after this one are run. Both happen in one transaction, so nobody sees the state in between.

-- All this locks the tables. The work table comes first, since workers lock it before the others. In another order, a
-- worker would wait for us, and we for the worker. For the work table this waits until the transactions that have it
-- are over, while later ones queue up. For each of the others it waits less than a second, after which PostgreSQL would
-- look for deadlocks and end somebody's statement. The caller tries again after a timeout.
SET LOCAL lock_timeout = '3s';
LOCK TABLE fencewatch.work_item;
SET LOCAL lock_timeout = '300ms';
DO $lock$
BEGIN
    -- This only locks them. For LOCK TABLE, PostgreSQL 16 wants a right to write, which the owner gave up for some.
    EXECUTE (SELECT coalesce(string_agg(format('ALTER TABLE %s OWNER TO fencewatch_owner', c.oid::regclass), '; '
                                        ORDER BY c.relname), 'SELECT')
               FROM pg_class c
              WHERE c.relkind IN ('r', 'p')
                AND pg_get_userbyid(c.relowner) = 'fencewatch_owner'
                AND c.relnamespace = 'fencewatch'::regnamespace
                AND (EXISTS (SELECT FROM pg_policy p WHERE p.polrelid = c.oid)
                     OR EXISTS (SELECT FROM pg_trigger t WHERE t.tgrelid = c.oid AND NOT t.tgisinternal)));
END
$lock$;

DO $clear$
DECLARE
    keeps_functions boolean := coalesce(current_setting('fencewatch.keeps_functions', true), '') = 'on';
    found record;
    role text;
BEGIN
    FOR found IN SELECT p.polname, c.oid::regclass AS tab
                   FROM pg_policy p
                   JOIN pg_class c ON c.oid = p.polrelid
                  WHERE pg_get_userbyid(c.relowner) = 'fencewatch_owner' LOOP
        EXECUTE format('DROP POLICY %I ON %s', found.polname, found.tab);
    END LOOP;
    FOR found IN SELECT t.tgname, c.oid::regclass AS tab
                   FROM pg_trigger t
                   JOIN pg_class c ON c.oid = t.tgrelid
                  WHERE NOT t.tgisinternal
                    AND t.tgparentid = 0   -- that of a partition goes with that of its table
                    AND pg_get_userbyid(c.relowner) = 'fencewatch_owner' LOOP
        EXECUTE format('DROP TRIGGER %I ON %s', found.tgname, found.tab);
    END LOOP;
    -- The owner of a schema may drop everything in it. This has to be one statement: functions depend on each other, so
    -- that dropping one would also drop others that the list still names.
    EXECUTE (SELECT coalesce('DROP FUNCTION ' || string_agg(p.oid::regprocedure::text, ', ') || ' CASCADE', 'SELECT')
               FROM pg_proc p
              WHERE p.pronamespace = 'fencewatch'::regnamespace
                AND NOT (keeps_functions AND pg_get_userbyid(p.proowner) = 'fencewatch_owner'));
    DROP TYPE IF EXISTS fencewatch.press CASCADE;
    -- A session that waits for a table may be calling one of the others at this moment. It goes on if the function is
    -- replaced, and fails if it is dropped. So these only lose their rights and get a mark, which they keep if no file
    -- replaces them. Then they are dropped at the end.
    FOR found IN SELECT p.oid::regprocedure AS called,
                        (SELECT string_agg(DISTINCT CASE a.grantee WHEN 0 THEN 'PUBLIC'
                                                    ELSE quote_ident(pg_get_userbyid(a.grantee)) END, ', ')
                           FROM aclexplode(p.proacl) a
                          WHERE a.grantee <> p.proowner) AS callers
                   FROM pg_proc p
                  WHERE p.pronamespace = 'fencewatch'::regnamespace LOOP
        EXECUTE format('ALTER FUNCTION %s SET application_name = ''former''', found.called);
        IF found.callers IS NOT NULL THEN
            EXECUTE format('REVOKE ALL ON FUNCTION %s FROM %s CASCADE', found.called, found.callers);
        END IF;
    END LOOP;
    FOREACH role IN ARRAY ARRAY['fencewatch_web', 'fencewatch_worker', 'fencewatch_reconciler', 'fencewatch_keeper',
                                'fencewatch_keeping', 'fencewatch_actions', 'fencewatch_reconciling',
                                'fencewatch_accounts', 'fencewatch_intake', 'fencewatch_producer', 'public'] LOOP
        FOR found IN SELECT c.oid::regclass AS tab
                       FROM pg_class c
                      WHERE c.relkind IN ('r', 'p', 'v')
                        AND pg_get_userbyid(c.relowner) = 'fencewatch_owner'
                        AND c.relnamespace = 'fencewatch'::regnamespace LOOP
            EXECUTE format('REVOKE ALL ON %s FROM %s', found.tab, role);   -- %I would quote PUBLIC as a role's name
        END LOOP;
        EXECUTE format('REVOKE ALL ON SCHEMA fencewatch FROM %s', role);
    END LOOP;
END
$clear$;

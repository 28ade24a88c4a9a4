-- Remove all our policies, triggers, functions and privileges, so that nothing of an earlier version survives an
-- install. The other files run in the same transaction, so no session sees the intermediate state.

-- Lock the work table first, as workers do; any other order could deadlock with a worker. This waits for the
-- transactions that hold the work table, while later ones queue. The wait for each other table is under a second,
-- because after that PostgreSQL would check for deadlocks and abort a statement. The caller retries after a timeout.
SET LOCAL lock_timeout = '3s';
LOCK TABLE fencewatch.work_item;
SET LOCAL lock_timeout = '300ms';
DO $lock$
BEGIN
    -- This only takes the locks. In PostgreSQL 16, LOCK TABLE needs a write privilege, which the owner lacks on some
    -- tables.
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
                    AND t.tgparentid = 0   -- a partition's trigger is dropped with its parent's
                    AND pg_get_userbyid(c.relowner) = 'fencewatch_owner' LOOP
        EXECUTE format('DROP TRIGGER %I ON %s', found.tgname, found.tab);
    END LOOP;
    -- A schema's owner may drop everything in it. Use one statement, because CASCADE would otherwise drop functions
    -- that are still on the list.
    EXECUTE (SELECT coalesce('DROP FUNCTION ' || string_agg(p.oid::regprocedure::text, ', ') || ' CASCADE', 'SELECT')
               FROM pg_proc p
              WHERE p.pronamespace = 'fencewatch'::regnamespace
                AND NOT (keeps_functions AND pg_get_userbyid(p.proowner) = 'fencewatch_owner'));
    DROP TYPE IF EXISTS fencewatch.press, fencewatch.read_row, fencewatch.followed_item, fencewatch.renamed_item,
        fencewatch.finished_group, fencewatch.retrying_group, fencewatch.verb_rule CASCADE;
    -- A blocked session may be inside one of the remaining functions. It survives a replacement, but fails after a
    -- drop. So only revoke their privileges and mark them. install.py finally drops those that no file has replaced.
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

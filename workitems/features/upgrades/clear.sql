-- Locks the tables of format 1 and drops its policies, triggers and functions. No CASCADE, so user objects are safe.
SET LOCAL lock_timeout = '5s';
LOCK TABLE public.work_item;   -- first, as workers do
DO $clear$
DECLARE
    found record;
BEGIN
    FOR found IN SELECT c.oid, c.oid::regclass AS name
                   FROM pg_class c
                  WHERE c.relnamespace IN ('public'::regnamespace, 'fencewatch'::regnamespace)
                    AND c.relname = ANY (current_setting('fencewatch.format_1_tables')::text[]) LOOP
        EXECUTE format('ALTER TABLE %1$s DISABLE ROW LEVEL SECURITY, NO FORCE ROW LEVEL SECURITY;'
                       ' GRANT ALL ON %1$s TO fencewatch_owner;', found.name)
                || concat((SELECT string_agg(format('DROP POLICY %I ON %s;', polname, found.name), '')
                             FROM pg_policy WHERE polrelid = found.oid),
                          (SELECT string_agg(format('DROP TRIGGER %I ON %s;', tgname, found.name), '')
                             FROM pg_trigger WHERE tgrelid = found.oid AND NOT tgisinternal));
    END LOOP;
    -- A DBA may have raised fence_base(). The install of the rules keeps its value.
    EXECUTE (SELECT 'DROP FUNCTION ' || string_agg(oid::regprocedure::text, ', ')
               FROM pg_proc
              WHERE pronamespace = 'fencewatch'::regnamespace AND proname <> 'fence_base');
    DELETE FROM fencewatch.installed;

    -- The set-up of format 2 left Django's tables here a second time when it failed on format 1.
    IF to_regclass('fencewatch.auth_user') IS NOT NULL THEN
        IF EXISTS (SELECT FROM fencewatch.auth_user) THEN
            RAISE EXCEPTION 'both public.auth_user and fencewatch.auth_user have users'
                USING HINT = 'Delete those in fencewatch.auth_user, and add them again after the upgrade.';
        END IF;
    END IF;
    DROP TABLE IF EXISTS
        fencewatch.auth_user, fencewatch.auth_group, fencewatch.auth_permission, fencewatch.auth_user_groups,
        fencewatch.auth_user_user_permissions, fencewatch.auth_group_permissions, fencewatch.django_content_type,
        fencewatch.django_session, fencewatch.django_migrations;
END
$clear$;

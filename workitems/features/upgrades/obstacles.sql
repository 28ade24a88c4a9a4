-- One message for each object that an upgrade from format 1 would lose or break. The parameters come from names.py.
-- PostgreSQL itself rejects the other obstacles: views on dropped columns, and name clashes.
WITH ours AS (
    SELECT name, c.oid, c.relowner
      FROM unnest(%(tables)s::text[]) name
      LEFT JOIN pg_class c
        ON c.relname = name
       AND c.relkind = 'r'
       AND c.relnamespace = CASE WHEN name IN ('adoption', 'context_key', 'installed', 'tenant_key', 'worker_scope')
                                 THEN 'fencewatch' ELSE 'public' END::regnamespace),
owned AS (
    SELECT oid FROM pg_class WHERE relowner = 'fencewatch_owner'::regrole),
others AS (
    SELECT oid, rolname FROM pg_roles WHERE rolname !~ '^fencewatch_')
SELECT format('The table %%s is missing, or does not belong to fencewatch_owner.', name)
  FROM ours
 WHERE relowner IS DISTINCT FROM 'fencewatch_owner'::regrole
UNION ALL
SELECT 'Its adoption is not finished. Run `manage.py adopt` of format 1 again.'
  FROM fencewatch.adoption
 WHERE finished_at IS NULL
UNION ALL
SELECT DISTINCT format('The app %%s has migrations in public.django_migrations, which moves to the schema fencewatch'
                       ' with users and sessions. Give that app a project of its own, and delete its rows there.',
                       app)
  FROM public.django_migrations
 WHERE app NOT IN ('auth', 'contenttypes', 'sessions', 'workitems')
UNION ALL
SELECT format('The trigger %%I on %%s would be dropped. Drop it, or give a table of your own another owner.',
              t.tgname, t.tgrelid::regclass)
  FROM pg_trigger t
  JOIN pg_proc p ON p.oid = t.tgfoid
 WHERE t.tgrelid IN (SELECT oid FROM owned)
   AND NOT t.tgisinternal
   AND NOT (t.tgname = ANY (%(triggers)s::text[]) AND p.pronamespace = 'fencewatch'::regnamespace)
UNION ALL
SELECT format('The policy %%I on %%s would be dropped. Drop it, or give a table of your own another owner.',
              p.polname, p.polrelid::regclass)
  FROM pg_policy p
 WHERE p.polrelid IN (SELECT oid FROM owned)
   AND (p.polname <> ALL (%(policies)s::text[])
        OR p.polrelid NOT IN (SELECT oid FROM ours)
        OR p.polroles && ARRAY(SELECT oid FROM others))
UNION ALL
SELECT format('The function %%s would be dropped. Move it to another schema.', p.oid::regprocedure)
  FROM pg_proc p
 WHERE p.pronamespace = 'fencewatch'::regnamespace
   AND (p.proname <> ALL (%(functions)s::text[]) OR p.proowner IN (SELECT oid FROM others))
UNION ALL
SELECT DISTINCT format('The role %%I would lose its right to call fencewatch.%%I. Revoke it. Afterwards, let the'
                       ' role enqueue by: GRANT fencewatch_producer TO %%1$I', o.rolname, p.proname)
  FROM pg_proc p
 CROSS JOIN aclexplode(p.proacl) a
  JOIN others o ON o.oid = a.grantee AND o.oid <> p.proowner
 WHERE p.pronamespace = 'fencewatch'::regnamespace AND NOT pg_has_role(o.oid, 'fencewatch_worker', 'USAGE')
UNION ALL
-- The history table is replaced. The view under a table's old name needs SELECT on all of its columns.
SELECT DISTINCT format('The role %%I would lose its rights on %%s. Revoke them, and grant them afterwards.',
                       o.rolname, t.name)
  FROM ours t
 CROSS JOIN LATERAL (SELECT relacl FROM pg_class WHERE oid = t.oid AND t.name = 'work_event'
                     UNION ALL
                     SELECT attacl FROM pg_attribute WHERE attrelid = t.oid) AS given (acl)
 CROSS JOIN aclexplode(given.acl) a
  JOIN others o ON o.oid = a.grantee
UNION ALL
-- Objects that depend on the history table, or on one of the three columns that format 2 lacks.
SELECT DISTINCT format('The %%s depends on %%s, which is replaced. Drop it, and make it again afterwards.',
                       regexp_replace(object, '^rule _RETURN on ', ''), t.name || coalesce('.' || gone.name, ''))
  FROM (VALUES ('work_event', NULL), ('job_type', 'synced_at'), ('action_token', 'batch'),
               ('second_person_request', 'batch')) AS gone (of_table, name)
  JOIN ours t ON t.name = gone.of_table
  LEFT JOIN pg_attribute c ON c.attrelid = t.oid AND c.attname = gone.name
  JOIN pg_depend d
    ON d.refclassid = 'pg_class'::regclass AND d.refobjid = t.oid AND (gone.name IS NULL OR d.refobjsubid = c.attnum)
 CROSS JOIN pg_describe_object(d.classid, d.objid, 0) object
 WHERE d.deptype <> 'i'
   AND object !~ '^(policy|trigger|default value|function fencewatch\.|constraint (work_event_pkey|\w+_not_null) )'
   AND object !~ '^index public\.(work_event_recent|action_token_of_batch)$'
UNION ALL
SELECT format('The column work_event.%%I would be lost, since the history gets a new table. Drop it.', attname)
  FROM pg_attribute
 WHERE attrelid = to_regclass('public.work_event') AND attnum > 13 AND NOT attisdropped
ORDER BY 1

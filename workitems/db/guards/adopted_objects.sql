-- Lists the objects that an adopted table brought with it, which are not drift. Names match those of catalog.sql.
WITH work AS (
    SELECT t.oid, t.relacl, v.oid AS view, w.oid AS rule
      FROM pg_class t, pg_class v
      JOIN pg_rewrite w ON w.ev_class = v.oid
     WHERE t.relname = 'work_item' AND t.relnamespace = to_regnamespace('fencewatch')
       AND v.relname = 'work_item' AND v.relnamespace = to_regnamespace('public') AND v.relowner = t.relowner),
viewed AS (
    SELECT a.attname, a.attnum
      FROM work
      JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = work.rule AND d.refobjid = work.oid
      JOIN pg_attribute a ON a.attrelid = work.oid AND a.attnum = d.refobjsubid),
on_ours AS (   -- objects that use a column which the view does not show
    SELECT d.objid
      FROM work JOIN pg_depend d ON d.refclassid = 'pg_class'::regclass AND d.refobjid = work.oid
     WHERE d.refobjsubid > 0 AND d.refobjsubid NOT IN (SELECT attnum FROM viewed)),
theirs AS (
    SELECT oid, rolname FROM pg_roles WHERE NOT rolname ^@ 'fencewatch_'),
numbers AS (
    SELECT c.relname, c.relacl
      FROM work
      JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.refobjid = work.oid
      JOIN pg_class c ON c.oid = d.objid AND c.relkind = 'S'
     WHERE d.refobjsubid IN (SELECT attnum FROM viewed))
SELECT 'column work_item.' || attname FROM viewed
UNION ALL
SELECT 'index ' || i.relname || ' on work_item'
  FROM work JOIN pg_index x ON x.indrelid = work.oid JOIN pg_class i ON i.oid = x.indexrelid
 WHERE i.oid NOT IN (SELECT objid FROM on_ours)
UNION ALL
SELECT 'constraint ' || k.conname || ' on work_item'
  FROM work JOIN pg_constraint k ON k.conrelid = work.oid
 WHERE k.oid NOT IN (SELECT objid FROM on_ours)
UNION ALL
SELECT 'sequence ' || relname FROM numbers
UNION ALL
SELECT 'rights of ' || r.rolname || ' on ' || relname
  FROM numbers, aclexplode(relacl) a JOIN theirs r ON r.oid = a.grantee
UNION ALL
SELECT 'view ' || w.ev_class::regclass || ' over work_item'
  FROM work
  JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.refobjid = work.oid
  JOIN pg_rewrite w ON w.oid = d.objid
 WHERE NOT has_any_column_privilege('fencewatch_web', w.ev_class, 'SELECT')
UNION ALL
-- privileges on the view's columns, and DELETE, of roles that have the same privilege on the view
SELECT 'rights of ' || r.rolname || ' on work_item'
  FROM work,
       LATERAL (SELECT work.relacl, 0 UNION ALL
                SELECT attacl, attnum FROM pg_attribute
                 WHERE attrelid = work.oid AND NOT attisdropped) AS given (acl, attnum),
       aclexplode(given.acl) a
  JOIN theirs r ON r.oid = a.grantee
 GROUP BY r.rolname
HAVING bool_and(NOT a.is_grantable
                AND CASE WHEN given.attnum IN (SELECT attnum FROM viewed)
                         THEN has_any_column_privilege(r.oid, work.view, a.privilege_type)
                         ELSE a.privilege_type = 'DELETE' AND has_table_privilege(r.oid, work.view, 'DELETE') END)
UNION ALL
SELECT 'policy adopted_readers on work_item'
  FROM work JOIN pg_policy p ON p.polrelid = work.oid AND p.polname = 'adopted_readers'
 WHERE p.polcmd = 'r' AND p.polroles <@ ARRAY(SELECT oid FROM theirs)
UNION ALL
SELECT 'rights of PUBLIC on function ' || name FROM work, unnest('{worker_tenants(), scoped_tenants()}'::text[]) name

-- Subquery of checks.sql: one message for each obstacle to the adoption that the catalog shows.
--
-- No message may advise a step after which a role reads more than before. The readers and workers of an adopted table
-- see every row, so a table that limits a role's rows is refused without any advice on how to change it.
WITH found AS (   -- the table in its old place, where an adoption that was stopped has moved it, or in another schema
    SELECT c.*, n.nspname, n.nspname = 'fencewatch' AS is_moved, n.nspname IN ('fencewatch', 'public') AS is_in_place
      FROM pg_class c
      JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE c.relname = 'work_item' AND NOT only_roles
       AND (n.nspname IN ('fencewatch', 'public') OR c.relkind IN ('r', 'p'))
       AND NOT EXISTS (SELECT FROM pg_constraint k WHERE k.conrelid = c.oid AND k.conname = 'adoption_was_undone')
     ORDER BY is_moved DESC, is_in_place DESC, n.nspname
     LIMIT 1),
judged AS (
    SELECT f.*,
           CASE WHEN relrowsecurity OR EXISTS (SELECT FROM pg_policy p WHERE p.polrelid = f.oid)
                THEN 'has row security of its own, and the readers and workers of an adopted table see every tenant'
                -- A view, a partition or a child table can limit a role to some rows too.
                WHEN relkind <> 'r' OR relispartition OR reloftype <> 0
                     OR EXISTS (SELECT FROM pg_inherits i WHERE f.oid IN (i.inhparent, i.inhrelid))
                THEN 'is not an ordinary table by itself'
                WHEN NOT is_in_place
                     AND EXISTS (SELECT FROM pg_roles r
                                  WHERE has_any_column_privilege(r.oid, f.oid, 'SELECT')
                                    AND NOT has_schema_privilege(r.oid, f.relnamespace, 'USAGE'))
                THEN 'is not in the schema public, and its schema keeps out roles that could read it there'
           END AS why_never
      FROM found f),
work AS (
    SELECT * FROM judged WHERE is_in_place AND why_never IS NULL),
live AS (
    SELECT a.*, format_type(a.atttypid, NULL) AS type
      FROM work
      JOIN pg_attribute a ON a.attrelid = work.oid AND a.attnum > 0 AND NOT a.attisdropped),
worker AS (
    SELECT w.name, r.* FROM jsonb_array_elements_text(given -> 'workers') w (name)
      LEFT JOIN pg_roles r ON r.rolname = w.name),
writer AS (   -- the roles that may write the table, and are not named as workers
    SELECT DISTINCT r.name,
           (SELECT bool_and(has_column_privilege(r.role, work.oid, attnum, 'SELECT')) FROM live) AS reads_all
      FROM work,
           LATERAL (SELECT work.relacl UNION ALL SELECT attacl FROM live) AS rights (acl),
           aclexplode(rights.acl) a
      LEFT JOIN pg_roles g ON g.oid = a.grantee,
           LATERAL (SELECT coalesce(g.rolname::text, 'PUBLIC'), coalesce(g.rolname, 'public')) AS r (name, role)
     WHERE a.privilege_type IN ('INSERT', 'UPDATE', 'DELETE', 'TRUNCATE') AND a.grantee <> work.relowner
       AND NOT given -> 'workers' ? r.name AND NOT r.name ^@ 'fencewatch_')
SELECT format('There is no table public.work_item to adopt in the database %I. `fencewatch setup` makes a new one.',
              current_database())
 WHERE NOT EXISTS (SELECT FROM found) AND NOT only_roles
UNION ALL
SELECT format('%I.work_item cannot be adopted: it %s. Leave it as it is: `fencewatch attach` acts on a table without'
              ' altering it.', nspname, why_never)
  FROM judged WHERE why_never IS NOT NULL
UNION ALL
SELECT format('work_item is in the schema %1$I, and only public.work_item can be adopted. Your programs go on if'
              ' you move it: ALTER TABLE %1$I.work_item SET SCHEMA public; CREATE VIEW %1$I.work_item WITH'
              ' (security_invoker) AS TABLE public.work_item;', nspname)
  FROM judged WHERE NOT is_in_place AND why_never IS NULL
UNION ALL
SELECT 'public.work_item is unlogged, so a crash would empty it. Run this first: ALTER TABLE work_item SET LOGGED;'
  FROM work WHERE relpersistence <> 'p'
UNION ALL
SELECT 'column ' || c.key
       || CASE WHEN live.type IS NULL THEN format(' is missing: add it with the type %s.', c.value)
               WHEN live.type <> c.value THEN format(' is %s: change it to %s first.', live.type, c.value)
               WHEN live.attgenerated <> '' OR live.attidentity <> '' THEN ' is generated: make it a plain column.'
               WHEN live.attnotnull THEN ' is NOT NULL, and the guard empties it: drop NOT NULL first.'
               ELSE ' may be null: fill it and set NOT NULL first.' END
  FROM work, jsonb_each_text(given -> 'columns') c
  LEFT JOIN live ON live.attname = c.key
 WHERE live.type IS DISTINCT FROM c.value OR live.attgenerated <> '' OR live.attidentity <> ''
    OR live.attnotnull = (given -> 'may_be_null' ? c.key)
UNION ALL
SELECT format('column %1$s is to be renamed to own_%1$s, which is taken too: rename one.', live.attname)
  FROM work, live
 WHERE NOT is_moved AND NOT given -> 'columns' ? live.attname
   AND EXISTS (SELECT FROM live other WHERE other.attname = 'own_' || live.attname)
UNION ALL
SELECT 'the primary key is not (tenant_id, operation_id): make it so, it is an operation''s identity.'
  FROM work
 WHERE NOT EXISTS (SELECT FROM pg_constraint k
                    WHERE k.conrelid = work.oid
                      AND pg_get_constraintdef(k.oid) = 'PRIMARY KEY (tenant_id, operation_id)')
UNION ALL
SELECT o.name || ' is on public.work_item: drop it, the guard decides alone what a write becomes.'
  FROM work,
       LATERAL (SELECT 'trigger ' || t.tgname
                  FROM pg_trigger t
                  JOIN pg_proc p ON p.oid = t.tgfoid
                 WHERE t.tgrelid = work.oid AND NOT t.tgisinternal
                   AND p.pronamespace IS DISTINCT FROM to_regnamespace('fencewatch')
                UNION ALL SELECT 'rule ' || rulename FROM pg_rewrite WHERE ev_class = work.oid) AS o (name)
UNION ALL
-- Indexes and sequences move with their table.
SELECT format('%1$s %2$I has a name that Fencewatch needs. Rename it: ALTER %3$s %2$I RENAME TO own_%2$s;',
              k.kind, c.relname, upper(k.kind))
  FROM work, pg_class c, LATERAL (SELECT CASE c.relkind WHEN 'S' THEN 'sequence' ELSE 'index' END) AS k (kind)
 WHERE NOT is_moved AND given -> 'relations' ? c.relname
   AND (c.oid IN (SELECT indexrelid FROM pg_index WHERE indrelid = work.oid AND NOT indisprimary)
        OR c.relkind = 'S' AND c.oid IN (SELECT objid FROM pg_depend
                                          WHERE classid = 'pg_class'::regclass AND refobjid = work.oid))
UNION ALL
SELECT format('constraint %1$I has a name that Fencewatch needs. Rename it: ALTER TABLE work_item RENAME CONSTRAINT'
              ' %1$I TO own_%1$s;', k.conname)
  FROM work
  JOIN pg_constraint k ON k.conrelid = work.oid
 WHERE NOT is_moved AND k.contype <> 'p' AND given -> 'constraints' ->> k.conname <> pg_get_constraintdef(k.oid)
UNION ALL
SELECT DISTINCT pg_describe_object(d.classid, d.objid, d.objsubid)
       || ' uses the row type of work_item, which gains columns: name the columns instead, as in RETURNS TABLE (...).'
  FROM work
  JOIN pg_type t ON t.oid = work.reltype
  JOIN pg_depend d ON d.refclassid = 'pg_type'::regclass AND d.refobjid IN (t.oid, t.typarray) AND d.deptype = 'n'
 WHERE NOT is_moved
   AND NOT EXISTS (SELECT FROM pg_proc p
                    WHERE (d.classid, d.objid) = ('pg_proc'::regclass, p.oid)
                      AND p.pronamespace = to_regnamespace('fencewatch'))
UNION ALL
SELECT format('there is no role %s: name the role that the old workers sign in as.', name) FROM worker WHERE oid IS NULL
UNION ALL
SELECT format('%s %s, so the guard would not bind it: give the old workers a role of their own.', name,
              CASE WHEN rolsuper THEN 'is a superuser' WHEN rolbypassrls THEN 'has BYPASSRLS'
                   ELSE 'is a member of fencewatch_owner' END)
  FROM worker
 WHERE rolsuper OR rolbypassrls OR pg_has_role(oid, to_regrole('fencewatch_owner'), 'MEMBER')
UNION ALL
SELECT string_agg(name, ', ' ORDER BY name) || ' may write the table too'
       || CASE WHEN reads_all THEN ': add --worker ROLE for each role that does, or revoke its privileges on it.'
               ELSE ', but not read all of it, as the workers of an adopted table do. Revoke its privileges on the'
                    ' table, or use `fencewatch attach`, which leaves them as they are.' END
  FROM writer
 GROUP BY reads_all
UNION ALL
SELECT 'this server is a standby: name the primary.' WHERE pg_is_in_recovery()

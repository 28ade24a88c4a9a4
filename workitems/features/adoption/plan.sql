-- One row (section of the plan, message) for each database object or role that an adoption affects.
WITH work AS (
    SELECT c.*, d.datdba, d.datacl FROM pg_class c, pg_database d
     WHERE c.oid = 'public.work_item'::regclass AND d.datname = current_database()),
worker AS (
    SELECT oid, rolname FROM pg_roles WHERE rolname = ANY (%(workers)s)),
other AS (
    SELECT r.oid, r.rolname FROM pg_roles r
     WHERE NOT r.rolsuper AND r.rolname !~ '^(pg|fencewatch)_'
       AND NOT EXISTS (SELECT FROM worker w WHERE pg_has_role(r.oid, w.oid, 'USAGE')))
SELECT 'database', format('%%s stays the owner of the database. It can still drop the database, change its settings,'
                          ' and drop the view if it owns the schema public. It cannot change the table or the audit'
                          ' log.', datdba::regrole)
  FROM work WHERE NOT (SELECT rolsuper FROM pg_roles WHERE oid = datdba)
UNION ALL
SELECT 'database', format('%%s gains %%s on the table.', w.rolname, string_agg(may, ' and '))
  FROM work, worker w, unnest('{SELECT,INSERT,UPDATE}'::text[]) may
 WHERE NOT has_table_privilege(w.oid, work.oid, may)
 GROUP BY w.rolname
UNION ALL
SELECT 'database', 'The roles of Fencewatch get CONNECT, which PUBLIC has not.'
 WHERE NOT has_database_privilege('public', current_database(), 'CONNECT')
UNION ALL
SELECT 'table', format('Its owner changes from %%s to fencewatch_owner.', relowner::regrole)
  FROM work WHERE pg_get_userbyid(relowner) <> 'fencewatch_owner'
UNION ALL
SELECT 'table', format('Its primary key %%I is renamed to work_item_pkey, also in error messages.', k.conname)
  FROM work JOIN pg_constraint k ON k.conrelid = work.oid AND k.contype = 'p' AND k.conname <> 'work_item_pkey'
UNION ALL
SELECT 'table', format('The column %%I is NOT NULL without a default, so only your own INSERTs can add rows.', attname)
  FROM work JOIN pg_attribute a ON a.attrelid = work.oid
 WHERE attnum > 0 AND attnotnull AND NOT (attisdropped OR atthasdef OR attidentity <> '' OR attname = ANY (%(known)s))
UNION ALL
SELECT 'table', 'Its rows are never archived, because of your own columns or a foreign key that references it.'
  FROM work
 WHERE EXISTS (SELECT FROM pg_constraint WHERE confrelid = work.oid)
    OR EXISTS (SELECT FROM pg_attribute
                WHERE attrelid = work.oid AND attnum > 0 AND NOT attisdropped AND attname <> ALL (%(known)s))
UNION ALL
SELECT 'table', format('The sequence %%I moves with it. Defaults still use it, and its old name finds nothing.',
                       c.relname)
  FROM work
  JOIN pg_depend d ON d.classid = 'pg_class'::regclass AND d.refobjid = work.oid
  JOIN pg_class c ON c.oid = d.objid AND c.relkind = 'S'
UNION ALL
SELECT 'table', 'Your indexes and constraints stay: ' || string_agg(DISTINCT quote_ident(own.name), ', ') || '.'
  FROM work,
       LATERAL (SELECT c.relname FROM pg_index x JOIN pg_class c ON c.oid = x.indexrelid
                 WHERE x.indrelid = work.oid AND NOT x.indisprimary
                UNION ALL
                SELECT conname FROM pg_constraint
                 WHERE conrelid = work.oid AND contype = 'c'
                   AND pg_get_constraintdef(oid) <> ALL (%(checks)s)) own (name)
HAVING count(*) > 0
UNION ALL
SELECT 'others', format('%%s owns the table and is not named as a worker: it can only read from now on.', o.rolname)
  FROM work JOIN other o ON o.oid = work.relowner
UNION ALL
SELECT 'others', format('%%s goes on reading all rows.', o.rolname)
  FROM work, other o
 WHERE o.oid <> work.relowner
   AND o.oid IN (SELECT (aclexplode(work.relacl)).grantee
                 UNION ALL SELECT (aclexplode(attacl)).grantee FROM pg_attribute
                            WHERE attrelid = work.oid AND NOT attisdropped
                 UNION ALL SELECT member FROM pg_auth_members WHERE roleid = 'pg_read_all_data'::regrole)
UNION ALL
SELECT 'others', 'PUBLIC may read the table. From now on that holds for the members of beside_fencewatch.'
  FROM work WHERE has_any_column_privilege('public', work.oid, 'SELECT')
UNION ALL
SELECT 'others', format('%%s writes by pg_write_all_data, and will be refused', o.rolname)
       || CASE WHEN has_table_privilege(o.oid, work.oid, 'SELECT') THEN ': name it as a worker.'
               ELSE '. As a worker it would read every row, which it cannot now.' END
  FROM work, other o WHERE pg_has_role(o.oid, 'pg_write_all_data', 'USAGE')
UNION ALL
SELECT 'others', format('The foreign key %%I of %%s stays.', k.conname, k.conrelid::regclass)
       || CASE WHEN k.conrelid = work.oid AND k.confdeltype = 'c'
               THEN ' Its ON DELETE CASCADE fails where it reaches a row that has not finished.'
               WHEN k.conrelid = work.oid AND k.confupdtype = 'c'
               THEN ' Its ON UPDATE CASCADE cannot change the identity or the payload of a row.'
               ELSE '' END
  FROM work JOIN pg_constraint k ON k.contype = 'f' AND work.oid IN (k.conrelid, k.confrelid)
UNION ALL
SELECT DISTINCT 'others', format('The view %%s follows the table, and goes on working.', w.ev_class::regclass)
  FROM work
  JOIN pg_depend d ON d.refobjid = work.oid AND d.classid = 'pg_rewrite'::regclass
  JOIN pg_rewrite w ON w.oid = d.objid
UNION ALL
SELECT 'others', format('The publication %%I will send the table as fencewatch.work_item, with the new columns.'
                        ' Subscribers that lack it stop.', p.pubname)
       || CASE WHEN p.puballtables THEN ' It will also send all other tables of Fencewatch, with their keys.'
               ELSE '' END
  FROM pg_publication p
 WHERE p.puballtables OR p.oid IN (SELECT prpubid FROM work JOIN pg_publication_rel r ON r.prrelid = work.oid)
UNION ALL
SELECT 'others', format('The publication %%I of the schema public will no longer send the table.', p.pubname)
  FROM pg_publication p
  JOIN pg_publication_namespace n ON n.pnpubid = p.oid AND n.pnnspid = 'public'::regnamespace
UNION ALL
SELECT 'others', format('%%s.%%I is %%s. If it holds fences, make it bigint first.', c.oid::regclass, a.attname,
                        a.atttypid::regtype)
  FROM pg_class c
  JOIN pg_attribute a ON a.attrelid = c.oid AND a.attname ~* 'fenc(e|ing)'
 WHERE c.relkind IN ('r', 'p') AND a.atttypid IN ('int2'::regtype, 'int4'::regtype)
   AND pg_get_userbyid(c.relowner) <> 'fencewatch_owner'
UNION ALL
SELECT 'others', format('The function %%s names work_item and %%s, which may fail from now on.', p.oid::regprocedure,
                        upper(substring(lower(p.prosrc) FROM %(failing)s)))
  FROM pg_proc p
 WHERE p.prosrc ~* '\mwork_item\M' AND p.prosrc ~* %(failing)s AND pg_get_userbyid(p.proowner) !~ '^fencewatch_'

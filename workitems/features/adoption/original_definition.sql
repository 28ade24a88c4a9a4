-- The definition of the relation `work` and the related privileges, as one JSON object.
WITH acl (relation, attribute, acl) AS (
    SELECT c.relname, NULL::name, coalesce(c.relacl, acldefault(CASE c.relkind WHEN 'S' THEN 's' ELSE 'r' END::"char",
                                                                c.relowner))
      FROM pg_class c
     WHERE c.oid = work
        OR c.relkind = 'S' AND EXISTS (SELECT FROM pg_depend d
                                        WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid
                                          AND d.refclassid = 'pg_class'::regclass AND d.refobjid = work)
    UNION ALL
    SELECT 'work_item', a.attname, a.attacl FROM pg_attribute a WHERE a.attrelid = work AND NOT a.attisdropped)
SELECT jsonb_build_object(
    'owner', pg_get_userbyid(c.relowner),
    'settings', coalesce(c.reloptions, '{}'),
    'columns', (SELECT jsonb_agg(jsonb_build_object('name', a.attname, 'not_null', a.attnotnull,
                                                    'is_identity', a.attidentity <> '',
                                                    'default', pg_get_expr(d.adbin, d.adrelid)) ORDER BY a.attnum)
                  FROM pg_attribute a
                  LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
                 WHERE a.attrelid = work AND a.attnum > 0 AND NOT a.attisdropped),
    'constraints', ARRAY(SELECT jsonb_build_object('name', k.conname, 'kind', k.contype,
                                                   'definition', pg_get_constraintdef(k.oid),
                                                   'comment', obj_description(k.oid, 'pg_constraint'))
                           FROM pg_constraint k
                          WHERE k.conrelid = work AND k.contype IN ('c', 'p')),
    'indexes', ARRAY(SELECT i.relname FROM pg_index x JOIN pg_class i ON i.oid = x.indexrelid WHERE x.indrelid = work),
    'grants', ARRAY(SELECT jsonb_build_object('relation', g.relation, 'column', g.attribute,
                                              'role', CASE WHEN e.grantee <> 0 THEN pg_get_userbyid(e.grantee) END,
                                              'grantor', pg_get_userbyid(e.grantor), 'privilege', e.privilege_type,
                                              'is_grantable', e.is_grantable)
                      FROM acl g, aclexplode(g.acl) WITH ORDINALITY e
                     ORDER BY g.relation, g.attribute NULLS FIRST, e.ordinality),
    'schema_users', ARRAY(SELECT pg_get_userbyid(e.grantee)
                            FROM pg_namespace n, aclexplode(coalesce(n.nspacl, acldefault('n', n.nspowner))) e
                           WHERE n.nspname = 'public' AND e.privilege_type = 'USAGE' AND e.grantee <> 0),
    'temporary_users', ARRAY(SELECT pg_get_userbyid(e.grantee)
                               FROM aclexplode(coalesce(b.datacl, acldefault('d', b.datdba))) e
                              WHERE e.privilege_type = 'TEMPORARY' AND e.grantee <> 0),
    'members', ARRAY(SELECT pg_get_userbyid(m.member) FROM pg_auth_members m
                      WHERE m.roleid = 'fencewatch_worker'::regrole AND m.inherit_option)) AS definition
  FROM pg_class c, pg_database b
 WHERE c.oid = work AND b.datname = current_database()

-- Everything that the roles `names` are granted in this database, on objects that they do not own: one row for each
-- privilege, with the object's owner and the statements that grant and revoke it, up to the name of the role.
WITH object (before, what, owner, acl, columns) AS (
    SELECT '', format(CASE relkind WHEN 'S' THEN 'SEQUENCE %%s' ELSE 'TABLE %%s' END, oid::regclass), relowner,
           relacl, ''
      FROM pg_class
    UNION ALL
    SELECT '', format('TABLE %%s', c.oid::regclass), c.relowner, a.attacl, format(' (%%I)', a.attname)
      FROM pg_class c JOIN pg_attribute a ON a.attrelid = c.oid AND NOT a.attisdropped AND a.attacl IS NOT NULL
    UNION ALL
    SELECT '', format('ROUTINE %%s', oid::regprocedure), proowner, proacl, '' FROM pg_proc WHERE proacl IS NOT NULL
    UNION ALL
    SELECT '', format('TYPE %%s', oid::regtype), typowner, typacl, '' FROM pg_type WHERE typacl IS NOT NULL
    UNION ALL
    SELECT '', format('SCHEMA %%I', nspname), nspowner, nspacl, '' FROM pg_namespace
    UNION ALL
    SELECT '', format('LANGUAGE %%I', lanname), lanowner, lanacl, '' FROM pg_language
    UNION ALL
    SELECT '', format('DATABASE %%I', datname), datdba, datacl, '' FROM pg_database WHERE datname = current_database()
    UNION ALL
    SELECT format('ALTER DEFAULT PRIVILEGES FOR ROLE %%s ', defaclrole::regrole)
           || CASE defaclnamespace WHEN 0 THEN '' ELSE format('IN SCHEMA %%s ', defaclnamespace::regnamespace) END,
           CASE defaclobjtype WHEN 'r' THEN 'TABLES' WHEN 'S' THEN 'SEQUENCES' WHEN 'f' THEN 'FUNCTIONS'
                              WHEN 'T' THEN 'TYPES' WHEN 'n' THEN 'SCHEMAS' ELSE 'LARGE OBJECTS' END,
           defaclrole, defaclacl, ''
      FROM pg_default_acl)
SELECT r.rolname, pg_get_userbyid(o.owner),
       format('%%sGRANT %%s%%s ON %%s TO', o.before, a.privilege_type, o.columns, o.what),
       format('%%sREVOKE %%s%%s ON %%s FROM', o.before, a.privilege_type, o.columns, o.what)
  FROM object o
 CROSS JOIN aclexplode(o.acl) a
  JOIN pg_roles r ON r.oid = a.grantee
 WHERE r.rolname = ANY (%(names)s) AND a.grantee <> o.owner

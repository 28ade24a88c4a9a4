"""Privileges of the role fencewatch_backup, which exists only after `fencewatch backup allow`.

The role reads through row-level security policies, because not every administrator can grant BYPASSRLS.
"""

from typing import Any

from fencewatch.workitems.conf import role_names

ROLE = "fencewatch_backup"
POLICY = "backup_read"

# Roles are server-wide. USAGE on our schema shows that backups were allowed for this particular database.
_MISSING_GRANTS = f"""
SELECT concat_ws('; ',
           CASE WHEN NOT has_schema_privilege(b.oid, n.oid, 'USAGE')
                THEN format('GRANT USAGE ON SCHEMA %I TO {ROLE}', n.nspname) END,
           CASE WHEN NOT has_table_privilege(b.oid, c.oid, 'SELECT')
                THEN format('GRANT SELECT ON %I.%I TO {ROLE}', n.nspname, c.relname) END,
           CASE WHEN c.relrowsecurity
                     AND NOT EXISTS (SELECT FROM pg_policy p WHERE p.polrelid = c.oid AND p.polname = '{POLICY}')
                THEN format('CREATE POLICY {POLICY} ON %I.%I FOR SELECT TO {ROLE} USING (true)',
                            n.nspname, c.relname) END)
  FROM pg_roles b, pg_class c
  JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE b.rolname = '{ROLE}' AND has_schema_privilege(b.oid, 'fencewatch', 'USAGE')
   AND c.relowner = 'fencewatch_owner'::regrole AND c.relkind IN ('r', 'p', 'S')
   AND n.nspname IN ('fencewatch', 'fencewatch_original')
 ORDER BY c.relname
"""  # noqa: S608 - constants


def missing_grants(cursor: Any) -> list[str]:
    """Return the SQL that the tables' owner must still run so that the role fencewatch_backup can read every row."""
    cursor.execute(role_names.apply(_MISSING_GRANTS))
    return [statements for (statements,) in cursor.fetchall() if statements]


def is_expected(name: str, detail: str) -> bool:
    """Return whether a role, grant or policy is exactly as `fencewatch backup allow` creates it."""
    role = role_names.of("backup")
    if name.startswith(f"rights of {role} on "):
        return detail == ("USAGE" if " on schema " in name else "SELECT")
    if name.startswith(f"policy {POLICY} on "):
        return detail == f"SELECT to {role} using true"
    if name.startswith("membership of ") and name.endswith(f" in {role}"):
        return detail == "member, inherits" and not name.startswith(f"membership of {role_names.prefix()}_")
    return (name, detail) == (f"role {role}", "may not sign in")

"""Works out the GRANT statements that a profile needs, and that the role lacks."""

import re
from typing import NamedTuple

from fencewatch.workitems.features.mirror import sql_text
from fencewatch.workitems.features.mirror.source import Reads
from fencewatch.workitems.features.mirror.table import Table

_PART = r'"(?:[^"]|"")+"|\w+'
_RELATION = rf"\s+(?:({_PART})\.)?({_PART})"
_NAMED = """
WITH named AS (
    SELECT c.oid, format('%I.%I', n.nspname, c.relname) AS name
      FROM unnest($1::text[], $2::text[]) AS w (schema, name)
      JOIN pg_class c ON c.relname = w.name AND c.relkind IN ('r', 'p', 'v', 'm', 'f')
      JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE n.nspname = w.schema OR w.schema = '' AND pg_table_is_visible(c.oid))
"""
_TO_READ = _NAMED + "SELECT DISTINCT 'SELECT ON ' || name FROM named WHERE NOT has_any_column_privilege(oid, 'SELECT')"
_TO_INSERT = f"""{_NAMED}
SELECT 'INSERT ON ' || name FROM named WHERE NOT has_any_column_privilege(oid, 'INSERT')
 UNION
SELECT format('USAGE ON SEQUENCE %s.%I', s.relnamespace::regnamespace, s.relname)
  FROM named
  JOIN pg_attrdef a ON a.adrelid = named.oid
  JOIN pg_depend d ON d.classid = 'pg_attrdef'::regclass AND d.objid = a.oid AND d.refclassid = 'pg_class'::regclass
  JOIN pg_class s ON s.oid = d.refobjid
 WHERE CASE WHEN s.relkind = 'S' THEN NOT has_sequence_privilege(s.oid, 'USAGE, UPDATE') END
 ORDER BY 1
"""
# The code of the triggers that an UPDATE runs with the role's own privileges.
_TRIGGERS = """
SELECT p.prosrc FROM pg_trigger g JOIN pg_proc p ON p.oid = g.tgfoid
 WHERE g.tgrelid = $1::bigint::oid AND g.tgtype & 16 <> 0 AND g.tgenabled IN ('O', 'A') AND NOT p.prosecdef
"""


class Grants(NamedTuple):
    """GRANT statements, each with the first key of the profile that needs it."""

    to_read: dict[str, str]
    to_write: dict[str, str]


def missing_grants(source: Reads, table: Table) -> Grants:
    """Return what the role lacks for the table, for those that the profile names, and for those that triggers fill.

    Other tables are found by their names in the SQL, so one that a further function uses is missed.
    """
    profile, grants = table.profile, Grants({}, {})

    def need(of_kind: dict[str, str], key: str, *privileges: str) -> None:
        for statement in (f"GRANT {privilege} TO {table.relation.role};" for privilege in privileges):
            if statement not in grants.to_read:
                of_kind.setdefault(statement, key)

    if not table.relation.may_read:
        need(grants.to_read, "table", f"SELECT ON {table.name}")
    for name, sql in profile.read.items():
        need(grants.to_read, f"read.{name}", *_lacking(source, table, _TO_READ, "FROM|JOIN", sql))
    if table.is_view or not profile.write:
        return grants
    keys = ", ".join(f"write.{name}" for name in profile.write)
    if columns := [column.quoted for column in table.written if not column.may_update]:
        need(grants.to_write, keys, f"UPDATE ({', '.join(columns)}) ON {table.name}")
    for name, sql in profile.write.items():
        need(grants.to_write, f"write.{name}", *_lacking(source, table, _TO_READ, "FROM|JOIN", sql))
    triggers = "\n".join(code for (code,) in source.read(_TRIGGERS, [table.relation.oid]))
    need(grants.to_write, keys, *_lacking(source, table, _TO_INSERT, r"INSERT\s+INTO", triggers))
    return grants


def _lacking(source: Reads, table: Table, statement: str, keywords: str, sql: str) -> list[str]:
    named = re.findall(rf"\b(?:{keywords}){_RELATION}", sql, re.IGNORECASE)
    parts = [[sql_text.name_of(one[part]) for one in named] for part in (0, 1)]
    return [privilege for (privilege,) in source.read(statement, parts, table.settings)] if named else []

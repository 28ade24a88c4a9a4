"""Works out the GRANT and CREATE POLICY statements that a profile needs, and that the role lacks."""

import re
from collections.abc import Iterator
from typing import NamedTuple

from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.catalog import POLICIES
from fencewatch.workitems.mirror.table.connection import Reads
from fencewatch.workitems.mirror.table.table import Table

_PART = r'"(?:[^"]|"")+"|\w+'
_RELATION = rf"\s+(?:({_PART})\.)?({_PART})"
_KEYWORDS = {"SELECT": "FROM|JOIN|UPDATE", "INSERT": r"INSERT\s+INTO", "UPDATE": "UPDATE", "DELETE": r"DELETE\s+FROM"}
# The statements that let the role run the command $4 on the tables $2 of the schemas $1. A name without a schema is
# sought in the schema $3 first, because the search_path skips that schema until the role has USAGE on it.
_LACKING = f"""
WITH named AS (
    SELECT DISTINCT ON (w.schema, w.name) c.oid, c.relnamespace, format('%I.%I', n.nspname, c.relname) AS name
      FROM unnest($1::text[], $2::text[]) AS w (schema, name)
      JOIN pg_class c ON c.relname = w.name AND c.relkind IN ('r', 'p', 'v', 'm', 'f')
      JOIN pg_namespace n ON n.oid = c.relnamespace
     WHERE n.nspname = w.schema OR w.schema = '' AND (quote_ident(n.nspname) = $3 OR pg_table_is_visible(c.oid))
     ORDER BY w.schema, w.name, quote_ident(n.nspname) <> $3)
SELECT 1, format('GRANT USAGE ON SCHEMA %s TO %I;', relnamespace::regnamespace, current_user)
  FROM named WHERE NOT has_schema_privilege(relnamespace, 'USAGE')
 UNION
SELECT 2, format('GRANT %s ON %s TO %I;', $4::text, name, current_user)
  FROM named
 WHERE NOT CASE $4 WHEN 'DELETE' THEN has_table_privilege(oid, $4) ELSE has_any_column_privilege(oid, $4) END
 UNION
SELECT 3, format('GRANT USAGE ON SEQUENCE %s.%I TO %I;', s.relnamespace::regnamespace, s.relname, current_user)
  FROM named
  JOIN pg_attrdef a ON a.adrelid = named.oid
  JOIN pg_depend d ON d.classid = 'pg_attrdef'::regclass AND d.objid = a.oid AND d.refclassid = 'pg_class'::regclass
  JOIN pg_class s ON s.oid = d.refobjid
 WHERE $4 = 'INSERT' AND CASE WHEN s.relkind = 'S' THEN NOT has_sequence_privilege(s.oid, 'USAGE, UPDATE') END
 UNION
SELECT 4, format('CREATE POLICY %I ON %s FOR %s TO %I %s (true);', lower($4) || '_by_' || current_user, name, $4,
                 current_user, CASE $4 WHEN 'INSERT' THEN 'WITH CHECK' ELSE 'USING' END)
  FROM named c
 WHERE row_security_active(c.oid)
   AND NOT EXISTS ({POLICIES} AND p.polpermissive AND p.polcmd::text IN (
           '*', CASE $4 WHEN 'SELECT' THEN 'r' WHEN 'INSERT' THEN 'a' WHEN 'UPDATE' THEN 'w' ELSE 'd' END))
 ORDER BY 1, 2
"""
# The code of the triggers that an UPDATE runs with the role's own privileges. A partition needs no grant of its own.
_TRIGGERS = """
SELECT DISTINCT p.prosrc FROM pg_trigger g JOIN pg_proc p ON p.oid = g.tgfoid
 WHERE (g.tgrelid = $1::bigint::oid OR g.tgrelid IN (SELECT relid FROM pg_partition_tree($1::bigint::oid)))
   AND g.tgtype & 16 <> 0 AND g.tgenabled IN ('O', 'A') AND NOT p.prosecdef
"""
_POLICY = "CREATE POLICY"


class Grants(NamedTuple):
    """Statements for the tables' owner to run, each with the first key of the profile that needs it."""

    to_read: dict[str, str]
    to_write: dict[str, str]


def missing_grants(source: Reads, table: Table) -> Grants:
    """Return what the role lacks for the table, for those that the profile names, and for those that triggers use.

    Other tables are found by their names in the SQL, so a table that only a called function uses is missed. Policies
    are suggested only for a library's tables, because a team's own row security is there on purpose.
    """
    grants = Grants({}, {})
    for of_kind, needs in ((grants.to_read, _to_read(source, table)), (grants.to_write, _to_write(source, table))):
        for key, statements in needs:
            for statement in statements:
                if statement not in grants.to_read and (table.profile.library or not statement.startswith(_POLICY)):
                    of_kind.setdefault(statement, key)
    return grants


def missing_policies(source: Reads, table: Table, command: str) -> list[str]:
    """Return the CREATE POLICY statement without which SELECT or UPDATE reaches no row of the table, if any."""
    return [one for one in _lacking(source, table, command, f"UPDATE {table.name}") if one.startswith(_POLICY)]


def _to_read(source: Reads, table: Table) -> Iterator[tuple[str, list[str]]]:
    yield "table", _lacking(source, table, "SELECT", f"FROM {table.name}")
    if not table.relation.may_read:  # single columns do not suffice
        yield "table", [f"GRANT SELECT ON {table.name} TO {table.relation.role};"]
    for name, sql in table.profile.read.items():
        yield f"read.{name}", _lacking(source, table, "SELECT", sql)
    if library := table.profile.library:
        yield "version check", _lacking(source, table, "SELECT", library.known)
        yield "notes on the queue", _lacking(source, table, "SELECT", " ".join(library.notes))


def _to_write(source: Reads, table: Table) -> Iterator[tuple[str, list[str]]]:
    if table.is_view or not table.profile.write:
        return
    keys = ", ".join(f"write.{name}" for name in table.profile.write)
    if columns := [column.quoted for column in table.written if not column.may_update]:
        yield keys, [f"GRANT UPDATE ({', '.join(columns)}) ON {table.name} TO {table.relation.role};"]
    yield keys, missing_policies(source, table, "UPDATE")
    for name, sql in table.profile.write.items():
        yield f"write.{name}", _lacking(source, table, "SELECT", sql)
    triggers = "\n".join(code for (code,) in source.read(_TRIGGERS, [table.relation.oid]))
    for command in _KEYWORDS:
        yield keys, _lacking(source, table, command, triggers)


def _lacking(source: Reads, table: Table, command: str, sql: str) -> list[str]:
    named = re.findall(rf"\b(?:{_KEYWORDS[command]}){_RELATION}", sql, re.IGNORECASE)
    parts = [[sql_text.name_of(one[part]) for one in named] for part in (0, 1)]
    values = [*parts, table.relation.schema, command]
    return [statement for _, statement in source.read(_LACKING, values, table.settings)] if named else []

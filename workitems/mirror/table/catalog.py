"""Reads the columns, indexes and privileges of the team's table from PostgreSQL's catalog."""

import re
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import NamedTuple

import psycopg

from fencewatch.workitems.mirror.table import sql_text
from fencewatch.workitems.mirror.table.connection import CannotWatch, Reads

WITH_ZONE, WITHOUT_ZONE = "timestamp with time zone", "timestamp without time zone"
POLICIES = """
SELECT FROM pg_policy p
 WHERE p.polrelid = c.oid
   AND EXISTS (SELECT FROM unnest(p.polroles) r WHERE CASE r WHEN 0 THEN true ELSE pg_has_role(r, 'USAGE') END)"""
"""The policies `p` of the table `c` that apply to the role."""
_SEES_ALL = f"""
EXISTS ({POLICIES} AND p.polcmd IN ('r', '*') AND p.polpermissive AND pg_get_expr(p.polqual, c.oid) = 'true')
AND NOT EXISTS ({POLICIES} AND p.polcmd IN ('r', '*') AND NOT p.polpermissive)"""
# The versions of the catalog's rows about the table `c`. A privilege may also come from a role's membership.
_STAMP = """concat(
    c.oid, '/', c.xmin, pg_is_in_recovery(),
    ARRAY(SELECT (a.xmin, has_column_privilege(c.oid, a.attnum, 'UPDATE'),
                  ARRAY(SELECT e.xmin FROM pg_enum e WHERE e.enumtypid = a.atttypid ORDER BY e.enumsortorder))
            FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0 ORDER BY a.attnum),
    ARRAY(SELECT i.xmin FROM pg_index i WHERE i.indrelid = c.oid ORDER BY i.indexrelid),
    ARRAY(SELECT p.xmin FROM pg_policy p WHERE p.polrelid = c.oid ORDER BY p.polname))"""
STAMP_OF = f"SELECT {_STAMP} FROM pg_class c WHERE c.oid = to_regclass($1)"
"""The query for the present `stamp` of the table with a name. That differs if a migration has altered or replaced it."""
# The name is parsed as an SQL identifier first. If no such table exists, it is taken literally. A name with a schema is
# also passed as $3 (schema) and $4 (table), because to_regclass would need USAGE on that schema.
_FIND = f"""
SELECT format('%I.%I', n.nspname, c.relname), c.oid::bigint, c.relkind::text,
       (WITH RECURSIVE base (oid) AS (   -- the tables under a view
            SELECT c.oid
             UNION
            SELECT d.refobjid FROM base
              JOIN pg_rewrite w ON w.ev_class = base.oid
              JOIN pg_depend d ON d.classid = 'pg_rewrite'::regclass AND d.objid = w.oid
               AND d.refclassid = 'pg_class'::regclass)
        SELECT bool_or(CASE t.oid WHEN c.oid THEN row_security_active(t.oid) AND NOT ({_SEES_ALL})
                                  ELSE t.relrowsecurity END)
          FROM base JOIN pg_class t USING (oid)),
       has_table_privilege(c.oid, 'SELECT'), quote_ident(current_user), pg_is_in_recovery(),
       current_setting('search_path'), current_setting('server_encoding'),
       quote_ident(n.nspname), has_schema_privilege(n.oid, 'USAGE'), {_STAMP},
       CASE WHEN row_security_active(c.oid) AND NOT EXISTS ({POLICIES} AND p.polcmd IN ('w', '*') AND p.polpermissive)
            THEN format('CREATE POLICY %I ON %I.%I FOR UPDATE TO %I USING (true);', 'update_by_' || current_user,
                        n.nspname, c.relname, current_user) ELSE '' END,
       (SELECT json_agg(json_build_array(a.attname, quote_ident(a.attname), format_type(t.oid, -1), t.typcategory,
                                         a.attnotnull OR d.typnotnull,
                                         ARRAY(SELECT e.enumlabel FROM pg_enum e WHERE e.enumtypid = t.oid),
                                         format_type(a.atttypid, a.atttypmod), a.attgenerated <> '',
                                         has_column_privilege(c.oid, a.attnum, 'UPDATE'),
                                         CASE WHEN t.typtype = 'b' AND t.typelem = 0 AND NOT pg_type_is_visible(t.oid)
                                              THEN t.typnamespace::regnamespace::text END,
                                         has_schema_privilege(t.typnamespace, 'USAGE'))
                        ORDER BY a.attnum)
          FROM pg_attribute a
          JOIN pg_type d ON d.oid = a.atttypid
          JOIN pg_type t ON t.oid = coalesce(nullif(d.typbasetype, 0), d.oid)
         WHERE a.attrelid = c.oid AND a.attnum > 0 AND NOT a.attisdropped),
       (SELECT json_agg(json_build_array(
                   i.indisunique,
                   ARRAY(SELECT (SELECT a.attname FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum = k)
                           FROM unnest((i.indkey::int2[])[:i.indnkeyatts - 1]) k)) ORDER BY i.indexrelid)
          FROM pg_index i
         WHERE i.indrelid = c.oid AND i.indisvalid AND i.indpred IS NULL)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.oid = coalesce((SELECT r.oid FROM pg_class r JOIN pg_namespace s ON s.oid = r.relnamespace
                          WHERE s.nspname = $3::text::name AND r.relname = $4::text::name),
                        (SELECT to_regclass($1)), to_regclass(quote_ident($2)))
"""
_PART = r'(?:"(?:[^"]|"")+"|[^\s."]+)'


@dataclass(frozen=True)
class Column:
    """A column of the team's table. `labels` holds its values if it is an enum."""

    name: str
    quoted: str
    type: str  # without a length, and without a domain
    category: str
    is_not_null: bool
    labels: Sequence[str]
    full_type: str
    is_generated: bool
    may_update: bool
    hidden_schema: str | None  # of an extension's type and its operators, if the role's search_path lacks it
    may_use_type: bool


class Relation(NamedTuple):
    """The catalog's description of a table or a view."""

    name: str  # with its schema, quoted for SQL
    oid: int
    kind: str
    hides_rows: bool
    may_read: bool
    role: str  # quoted for SQL
    is_standby: bool
    search_path: str
    encoding: str
    schema: str  # quoted for SQL
    may_use_schema: bool
    stamp: str  # it changes with the table's columns, indexes, policies and privileges
    lacking_policy: str  # the CREATE POLICY without which the role can update no row, if any
    columns: Mapping[str, Column]
    indexes: Sequence[tuple[bool, Sequence[str | None]]]  # whether it is unique, and its columns

    @property
    def is_view(self) -> bool:
        """True for a view, a materialized view or a foreign table."""
        return self.kind not in ("r", "p")


def find(source: Reads, table: str, *, time_zone: str = "") -> Relation | None:
    """Describe the table or view with this name, or return None. Raises CannotWatch or psycopg.Error."""
    relation = describe(source, table, time_zone=time_zone)
    if relation and not relation.may_use_schema:
        raise _needs_usage(relation.role, relation.schema, table)
    return relation


def _needs_usage(role: str, schema: str, table: str) -> CannotWatch:
    return CannotWatch(
        f"the role {role} may not use the schema {schema}. It needs: GRANT USAGE ON SCHEMA {schema} TO {role};"
        f" GRANT SELECT ON {table} TO {role};"
    )


def describe(source: Reads, table: str, *, time_zone: str = "") -> Relation | None:
    """Return what `find` does, also in a schema that the role may not use."""
    with_schema = re.fullmatch(rf"({_PART})\.({_PART})", table)
    parts = map(sql_text.name_of, with_schema.groups() if with_schema else ("", ""))
    as_sql = table if re.fullmatch(rf"{_PART}(\.{_PART})?", table) else None
    try:
        found = source.read(_FIND, [as_sql, table, *parts], {"TimeZone": time_zone} if time_zone else {})
    except psycopg.errors.InvalidParameterValue:
        raise CannotWatch(f"--time-zone {time_zone} is not known to the database.") from None
    except psycopg.errors.InsufficientPrivilege:
        ((role,),) = source.read("SELECT quote_ident(current_user)")
        raise _needs_usage(role, re.findall(_PART, table)[0], table) from None
    if not found or found[0][2] not in "rpvmf":
        return None
    *about, described, indexes = found[0]
    return Relation(*about, {one[0]: Column(*one) for one in described or ()}, indexes or ())  # type: ignore[call-arg]

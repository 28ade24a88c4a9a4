"""Recognises the tables of a queue library that has a built-in profile. It reads only the catalog."""

import re
from collections.abc import Iterator
from dataclasses import replace
from typing import NamedTuple

from fencewatch.workitems.features.mirror import sql_text
from fencewatch.workitems.features.mirror.catalog import find
from fencewatch.workitems.features.mirror.profile import Profile
from fencewatch.workitems.features.mirror.profile_file import built_in_names, read_profile
from fencewatch.workitems.features.mirror.source import CannotWatch, Reads

# The tables named $1 whose schema has each column $3 of the table $2.
_FITTING = """
SELECT format('%I.%I', n.nspname, c.relname), pg_table_is_visible(c.oid)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relname = $1 AND c.relkind IN ('r', 'p') AND c.relpersistence <> 't'
   AND NOT EXISTS (SELECT FROM unnest($2::text[], $3::text[]) AS used (relname, attname)
                    WHERE NOT EXISTS (SELECT FROM pg_class r JOIN pg_attribute a ON a.attrelid = r.oid
                                       WHERE r.relnamespace = n.oid AND r.relname = used.relname::name
                                         AND a.attname = used.attname::name))
 ORDER BY 1
"""


class _Found(NamedTuple):
    profile: Profile
    is_on_search_path: bool


def recognise(source: Reads, table: str = "") -> Profile | None:
    """Return the built-in profile that fits `table`, or else any table of the database, with that table's full name.

    Of several tables it takes the one on the role's search_path. Raises CannotWatch or psycopg.Error.
    """
    found = [one for name in built_in_names() for one in _fitting(source, read_profile(name)[0])]
    if found and table:
        named = find(source, table)
        found = [one for one in found if named and one.profile.table == named.name]
    found = [one for one in found if one.is_on_search_path] or found
    if len(found) > 1:
        tables = ", ".join(one.profile.table for one in found)
        raise CannotWatch(f"the database has several queues: {tables}. Name one by --table.")
    return found[0].profile if found else None


def _fitting(source: Reads, profile: Profile) -> Iterator[_Found]:
    tables, columns = zip(*set(_columns_used(profile)), strict=True)
    for name, is_visible in source.read(_FITTING, [profile.table, list(tables), list(columns)]):
        yield _Found(replace(profile, table=name), is_visible)


def _columns_used(profile: Profile) -> Iterator[tuple[str, str]]:
    """Yield each table and column. A built-in profile names no schema, and has an alias before each column it reads."""
    written = (column for sql in profile.write.values() for column in sql_text.assignments(sql))
    yield from ((profile.table, column) for column in (*profile.key, *written))
    for sql in (*profile.read.values(), *profile.write.values()):
        tables = {"t": profile.table} | {alias: name for name, alias in re.findall(r"(?:FROM|JOIN) (\w+) (\w+)", sql)}
        yield from ((tables[alias], column) for alias, column in re.findall(r"(\w+)\.(\w+)", sql) if alias in tables)

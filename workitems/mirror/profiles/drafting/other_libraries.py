"""Tells whether a table that is about to be drafted belongs to a queue library. It needs no privilege.

A library's workers rely on more than one table shows, so none of its tables gets drafted writes.
"""

import contextlib
import re
import tomllib
from collections.abc import Iterator, Sequence
from pathlib import Path
from typing import Any, NamedTuple

import psycopg

from fencewatch.workitems.mirror.profiles.drafting.vocabulary import plain
from fencewatch.workitems.mirror.profiles.profile_file import built_in_names, read_profile
from fencewatch.workitems.mirror.table.connection import Reads

_DATA = Path(__file__).with_suffix(".toml")
_TABLES = """
SELECT quote_ident(n.nspname), format('%I.%I', n.nspname, c.relname), lower(c.relname), c.relkind IN ('r', 'p'),
       ARRAY(SELECT lower(a.attname) FROM pg_attribute a WHERE a.attrelid = c.oid AND a.attnum > 0)
  FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p', 'v') AND NOT c.relispartition AND n.nspname !~ '^(pg_|information_schema$|fencewatch$)'
 ORDER BY pg_table_is_visible(c.oid) DESC, 2 LIMIT 5000
"""


class _Table(NamedTuple):
    schema: str
    full_name: str
    name: str
    is_table: bool
    columns: list[str]


class Installed(NamedTuple):
    """A library's tables in one schema, by their full names."""

    name: str
    jobs: str
    tables: Sequence[str]  # also `jobs`
    about: str  # sentences that name the library, and say why it gets no writes
    upgrade: str = ""


def installed_libraries(source: Reads) -> list[Installed]:
    """Return the libraries whose tables the database has. Raises psycopg.Error."""
    tables = [_Table(*row) for row in source.read(_TABLES)]
    return [*_without_profile(source, tables), *_with_profile(tables)]


def _without_profile(source: Reads, tables: Sequence[_Table]) -> Iterator[Installed]:
    for library in tomllib.loads(_DATA.read_text())["library"]:
        for jobs in tables:
            fits = jobs.is_table and re.fullmatch(library["table"], jobs.name)
            if fits and set(library["columns"]) <= set(jobs.columns) and library.get("lacks") not in jobs.columns:
                named = " ".join(filter(None, (library["name"], _version(source, library, jobs.schema))))
                verdict = "which is too old" if "upgrade" in library else "which Fencewatch does not support"
                about = f"{named}, {verdict}. {library['why']}"
                own = _beside(jobs, tables, library["beside"])
                yield Installed(library["name"], jobs.full_name, own, about, library.get("upgrade", ""))


def _with_profile(tables: Sequence[_Table]) -> Iterator[Installed]:
    """Yield the libraries that have a built-in profile, also if their table has another name or lacks a column."""
    for name in built_in_names():
        profile, _ = read_profile(name)
        columns = {one.split()[0].lower() for one in profile.library.columns} if profile.library else set()
        prefix = profile.table.partition("_")[0]
        is_own_prefix = bool(prefix) and plain(name).startswith(prefix) and prefix != profile.table
        for jobs in tables:
            if columns <= set(jobs.columns) or (is_own_prefix and jobs.name == profile.table):
                about = f"{name}, whose built-in profile does not fit it. A guess from one table could lose a job."
                pattern = f"{re.escape(_stem(profile.table, name))}_.+" if is_own_prefix else ""
                own = _beside(jobs, tables, ".+" if plain(jobs.schema) == plain(name) else pattern)
                yield Installed(name, jobs.full_name, own, about)


def _stem(table: str, library: str) -> str:
    """Return the first words of a table's name that the library's name has too, such as `solid_queue`."""
    words = table.split("_")
    stems = ("_".join(words[:count]) for count in range(len(words), 0, -1))
    return next(stem for stem in stems if plain(library).startswith(plain(stem)))


def _beside(jobs: _Table, tables: Sequence[_Table], pattern: str) -> list[str]:
    others = [one.full_name for one in tables if one.schema == jobs.schema and re.fullmatch(pattern, one.name)]
    return [jobs.full_name, *others]


def _version(source: Reads, library: dict[str, Any], schema: str) -> str:
    """Return the installed version in words, or "" if the database or the role's privileges do not tell it."""
    if "version" in library:
        with contextlib.suppress(psycopg.ProgrammingError):
            ((version,),) = source.read(library["version"], (), {"search_path": schema})
            return str(version or "")
    return ""

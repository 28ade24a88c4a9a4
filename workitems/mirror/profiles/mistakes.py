"""Finds all mistakes of a profile at once, by asking the team's server about each key. It writes nothing."""

import contextlib
import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import replace
from functools import partial

import psycopg

from fencewatch.workitems.mirror.profiles.built_in import locate
from fencewatch.workitems.mirror.profiles.privileges import missing_grants
from fencewatch.workitems.mirror.profiles.profile_file import harmful_copies, read_profile, writes_for_its_name_only
from fencewatch.workitems.mirror.table import row_errors, sql_text
from fencewatch.workitems.mirror.table.catalog import describe
from fencewatch.workitems.mirror.table.connection import CannotWatch, Reads, cause_of, is_of_rows
from fencewatch.workitems.mirror.table.hidden_rows import hidden_states
from fencewatch.workitems.mirror.table.mapping import TYPES
from fencewatch.workitems.mirror.table.profile import CONDITION, READ, WHY_NOT, Mistake, Profile
from fencewatch.workitems.mirror.table.statements import Statement, set_lists_of, statements_of
from fencewatch.workitems.mirror.table.table import (
    Table,
    has_known_schema,
    inspect,
    key_mistakes,
    relation_of,
    with_unknown_schema,
)

SAMPLE_ROWS = 2_000
_TYPES: Mapping[str, Sequence[str]] = {**TYPES, CONDITION: ("boolean",)}
_PASSING = ("08", "40", "53", "55P03", "57")  # SQLSTATE prefixes of errors that say nothing about the SQL
_SLOW = (psycopg.errors.QueryCanceled, psycopg.errors.LockNotAvailable)


class BadProfile(CannotWatch):
    """A profile has `mistakes`. The message has a line for each, and ends with the GRANTs, to be pasted."""

    def __init__(self, profile: Profile, mistakes: Sequence[Mistake], grants: Mapping[str, str] | None = None) -> None:
        lines = [*map(str, mistakes), *(f"{grant}  -- {key}" for grant, key in (grants or {}).items())]
        problems = ["has mistakes"] if mistakes else []
        if grants:
            problems.append("needs privileges that the role lacks")
        what = " and ".join(problems)
        subject = f"the profile {profile.source}" if profile.source else f"the mapping of {profile.table}"
        super().__init__("\n  ".join((f"{subject} {what}:", *lines)))
        self.lacks_only_grants = bool(grants) and not mistakes
        self.mistakes = [*mistakes, *(Mistake(key, f"needs {grant}") for grant, key in (grants or {}).items())]


class UnfitSchema(BadProfile):
    """A library's schema is of an untested version, and the SQL of the library's `profile` fails on it."""

    def __init__(self, profile: Profile, mistakes: Sequence[Mistake], *, about_schema: str) -> None:
        super().__init__(profile, mistakes)
        self.profile, self.about_schema = profile, about_schema

    def __str__(self) -> str:
        cause = f"{self.about_schema}, and {self.profile.source} does not fit {self.profile.table}:"
        return "\n  ".join((cause, *map(str, self.mistakes)))


def check_profile(
    source: Reads, profile: Profile, of_file: Sequence[Mistake] = (), *, acts: bool, accepted: Mapping[str, str] = {}
) -> Table:
    """Inspect the table, or raise BadProfile with the mistakes `of_file` and all others. Raises psycopg.Error too.

    The writes are checked only if `acts` is true. A missing privilege that only they need is not an error: the table
    is then read-only until it is granted. A key of `[read]` may fail on some rows, and on all if its SQL is that of the
    `accepted` profile: scans then set those rows aside.
    """
    mistakes = list(of_file)
    if not profile.table:
        raise BadProfile(profile, mistakes)
    profile = locate(source, profile)
    try:
        relation = describe(source, profile.table, time_zone=profile.time_zone) or relation_of(source, profile)
    except CannotWatch as error:
        raise BadProfile(profile, [*mistakes, Mistake("table", str(error))]) from None
    of_key = list(key_mistakes(relation, profile)) if profile.key else []
    checked = replace(profile, key=() if of_key else profile.key, write=profile.write if acts else {})
    table = Table(relation=relation, profile=checked)
    grants = missing_grants(source, table)
    if not relation.may_use_schema:
        raise BadProfile(profile, [*mistakes, *of_key], grants.to_read | grants.to_write)
    mistakes += [
        *of_key,
        *_of_reads(source, table, accepted, is_granted=not grants.to_read),
        *_of_writes(source, table),
    ]
    if mistakes and not (of_file or grants.to_read or has_known_schema(source, table)):
        raise UnfitSchema(profile, mistakes, about_schema=with_unknown_schema(source, table).unknown_schema)
    mistakes += [*_of_table_name(table), *_of_copies(table.profile), *_of_zones(table)]
    if mistakes or grants.to_read:
        raise BadProfile(profile, mistakes, grants.to_read | grants.to_write)
    # Store the zone, so that the ids stay the same if the server's default changes.
    if table.times_in_ids and not profile.time_zone:
        ((zone,),) = source.read("SELECT current_setting('TimeZone')")
        profile = replace(profile, time_zone=zone)
    table = inspect(source, profile)
    return replace(table, profile=profile.for_schema(is_known=table.is_known))


def _of_reads(source: Reads, table: Table, accepted: Mapping[str, str], *, is_granted: bool) -> Iterator[Mistake]:
    sound = set()
    for name, sql in table.profile.read.items():
        try:
            # Repeating the expression in WHERE rejects aggregates and set-returning functions. The CASE turns a domain
            # into its base type.
            of_no_row = f"SELECT CASE WHEN true THEN ({sql}) END FROM {table.name} t WHERE false AND ({sql}) IS NULL"
            ((found,),) = source.read(f"SELECT pg_typeof(({of_no_row}))::text", (), table.settings)
            if sql.upper() != "NULL" and found not in _TYPES.get(READ[name], [found]):
                yield Mistake(f"read.{name}", f"has the type {found}, but must be {READ[name]}{_advice(name, found)}")
                continue
            if accepted.get(name) != sql:
                _require_readable(source, table, sql)
            sound.add(name)
        except psycopg.Error as error:
            if is_granted or not isinstance(error, psycopg.errors.InsufficientPrivilege):
                yield Mistake(f"read.{name}", _cause(error))
    if "state" in sound:
        read = {name: sql for name, sql in table.profile.read.items() if name in sound}  # `state` may use other keys
        try:
            yield from _of_states(source, replace(table, profile=replace(table.profile, read=read)), sound)
        except psycopg.Error as error:
            if not isinstance(error, _SLOW) and not is_of_rows(error):
                raise


def _require_readable(source: Reads, table: Table, sql: str) -> None:
    """Raise psycopg.Error if the expression fails on the table's first rows, and on each row of a sample too."""
    is_null = f"({sql}) IS NULL"
    try:
        first = f"SELECT {is_null} AS value FROM {table.name} t LIMIT {SAMPLE_ROWS}"
        source.read(f"SELECT count(value) FROM ({first}) s", (), table.settings)
    except _SLOW:
        pass
    except psycopg.Error as error:
        read = partial(row_errors.read_value, source, table, is_null)
        if not is_of_rows(error) or row_errors.reads_none(row_errors.sample(source, table), read):
            raise


def _of_states(source: Reads, table: Table, sound: set[str]) -> Iterator[Mistake]:
    """Yield the ways in which the sample's rows make `unfinished` or `claimable` disagree with `state`."""
    read = table.profile.read
    if "claimable" in sound:
        is_wrong = f"({read['state']})::text = 'succeeded' AND ({read['claimable']})"
        sample = f"SELECT {is_wrong} AS is_wrong FROM {table.name} t LIMIT {SAMPLE_ROWS}"
        if source.read(f"SELECT bool_or(is_wrong) FROM ({sample}) s", (), table.settings) == [(True,)]:
            yield Mistake("read.claimable", "is true for rows that have succeeded. Give the whole WHERE of your claim")
    if "unfinished" in sound and (states := " or ".join(hidden_states(source, table, f"LIMIT {SAMPLE_ROWS}"))):
        yield Mistake("read.unfinished", f"is not true for rows that are {states}, so no scan would see them")


def _of_writes(source: Reads, table: Table) -> Iterator[Mistake]:
    profile = table.profile
    kept = (profile.read.get(name, "") for name in ("tenant_id", "operation_id", "payload", "payload_hash"))
    fixed = {*profile.key, *(sql_text.name_of(sql_text.without_alias(sql)) for sql in kept)}
    for name, write in profile.write.items():
        for column, value in (one for text in set_lists_of(write) for one in sql_text.assignments(text).items()):
            known = table.relation.columns.get(column)
            if column in fixed:
                yield Mistake(f"write.{name}", f"sets {column}, but no action may change the key or the payload")
            elif known and known.is_not_null and value.upper() == "(NULL)":
                yield Mistake(f"write.{name}", f"sets {column} to NULL, which that column does not take")
        tried = [("", f"UPDATE {table.name} t SET {write}")] if isinstance(write, str) else []
        for number, one in enumerate(statements_of(write), start=1):
            if _is_guarded(profile, name, one):
                continue
            tried += [(f"statement {number}: ", one.texts(table=table.name, key="true")[1])]
            if one.when:
                tried += [(f"`when` of statement {number}: ", f"SELECT FROM {table.name} t WHERE ({one.when})")]
        for place, sql in () if table.is_view else tried:
            try:
                # The server checks privileges last, so EXPLAIN finds other mistakes even without them.
                with contextlib.suppress(psycopg.errors.InsufficientPrivilege, *_SLOW):
                    source.read(f"EXPLAIN {sql}", (), table.settings)
            except psycopg.Error as error:
                if not table.relation.is_standby:
                    yield Mistake(f"write.{name}", place + _cause(error))


def _is_guarded(profile: Profile, name: str, statement: Statement) -> bool:
    """Return True for a library's own statement on another table, in a write that has the library's `why_not_…`.

    Some installations lack that table. The reason then refuses the write, and the profile still serves for the rest.
    """
    if not profile.library or statement.is_of_own_row or name not in WHY_NOT:
        return False
    built_in = read_profile(profile.library.name)[0]
    reason = built_in.read.get(WHY_NOT[name])
    return statement in built_in.statements and reason is not None and reason == profile.read.get(WHY_NOT[name])


def _of_table_name(table: Table) -> Iterator[Mistake]:
    """Yield a mistake for each write that a table with another name has from its library, and that needs the name."""
    if not (library := table.profile.library):
        return
    built_in = read_profile(library.name)[0]
    if table.name == f"{table.relation.schema}.{built_in.table}":
        return
    for name in writes_for_its_name_only(library.name):
        if table.profile.write.get(name) == built_in.write[name]:
            yield Mistake(
                f"write.{name}",
                f"could lose a job, because it is written for a table named {built_in.table}. In a file with"
                f' extends = "{library.name}", give your own under [write], or remove it by {name} = ""',
            )


def _of_copies(profile: Profile) -> Iterator[Mistake]:
    """Yield a mistake for each write that is a copy of a harmful one, which its library's profile once had."""
    for name, copy in harmful_copies(profile.library.name).items() if profile.library else ():
        if copy["sign"] in str(profile.write.get(name, "")):
            yield Mistake(
                f"write.{name}",
                f"is a copy of an earlier built-in write, which {copy['harm']}. Remove it, so that your profile"
                " inherits the present one. docs/reference/queues.md says how to adapt that",
            )


def _of_zones(table: Table) -> Iterator[Mistake]:
    """Yield a mistake for the first use of a timestamp without a zone, unless the profile names the zone.

    The server's own zone is no guide, because a worker's driver may set another one.
    """
    profile = table.profile
    used = [(f"read.{name}", sql) for name, sql in profile.read.items()]
    for name, write in profile.write.items():
        texts = [write] if isinstance(write, str) else [text for one in write for text in (one.when, one.sql)]
        used += [(f"write.{name}", text) for text in texts]
    for key, sql in used:
        columns = table.without_zone(re.sub(r'(?i)(\w+|"[^"\']+") (IS (NOT )?NULL|= \(NULL\))', "", sql))
        if columns and not profile.time_zone and not {"zone", "timezone"} & sql_text.names_in(sql):
            yield Mistake(
                key, f"{columns[0]} has no time zone. Name the one in which your workers write it: --time-zone UTC"
            )
            return


def _advice(name: str, found: str) -> str:
    is_epoch = name.endswith("_at") and found in ("integer", "bigint", "numeric", "double precision")
    return ". For Unix seconds, write to_timestamp(…)" if is_epoch else ""


def _cause(error: psycopg.Error) -> str:
    """Return the server's message about a key's SQL. Connection errors and other transient ones are raised again."""
    if (error.sqlstate or "08").startswith(_PASSING):
        raise error
    if isinstance(error, psycopg.errors.ReadOnlySqlTransaction):
        return "writes, but reads run in a read-only transaction"
    hint = error.diag.message_hint if isinstance(error, psycopg.errors.UndefinedColumn) else None
    return f"{cause_of(error)}. {hint}" if hint else cause_of(error)

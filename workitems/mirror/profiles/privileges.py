"""Works out the GRANT and CREATE POLICY statements that a profile needs, and that the role lacks."""

import re
from collections.abc import Iterator
from typing import NamedTuple

from fencewatch.workitems.mirror.table.connection import Reads
from fencewatch.workitems.mirror.table.grants import COMMANDS, POLICY, Need, lacking, needs_in, needs_of
from fencewatch.workitems.mirror.table.statements import statements_of
from fencewatch.workitems.mirror.table.table import Table

# The code of the triggers that an UPDATE runs with the role's own privileges. A partition needs no grant of its own.
_TRIGGERS = """
SELECT DISTINCT p.prosrc FROM pg_trigger g JOIN pg_proc p ON p.oid = g.tgfoid
 WHERE (g.tgrelid = $1::bigint::oid OR g.tgrelid IN (SELECT relid FROM pg_partition_tree($1::bigint::oid)))
   AND g.tgtype & 16 <> 0 AND g.tgenabled IN ('O', 'A') AND NOT p.prosecdef
"""
# A query in a string runs only if its expression has found that the role may run it. So no scan needs its tables.
_OPTIONAL_QUERY = re.compile(r"query_to_xml\(format\('[^']*'")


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
    for of_kind, lacks in (
        (grants.to_read, _lacks_to_read(source, table)),
        (grants.to_write, _lacks_to_write(source, table)),
    ):
        for key, statements in lacks:
            for statement in statements:
                if statement not in grants.to_read and (table.profile.library or not statement.startswith(POLICY)):
                    of_kind.setdefault(statement, key)
    return grants


def missing_policies(source: Reads, table: Table, command: str) -> list[str]:
    """Return the CREATE POLICY statement without which SELECT or UPDATE reaches no row of the table, if any."""
    statements = lacking(source, table.relation, needs_in(f"UPDATE {table.name}", command), table.settings)
    return [one for one in statements if one.startswith(POLICY)]


def all_needs(source: Reads, table: Table) -> list[Need]:
    """Return each privilege that reading and acting take, whether or not the role has it. Raises psycopg.Error."""
    return [need for _, needs in (*_to_read(table), *_to_write(source, table)) for need in needs]


def _lacks_to_read(source: Reads, table: Table) -> Iterator[tuple[str, list[str]]]:
    role = table.relation.role
    for key, needs in _to_read(table):
        yield key, lacking(source, table.relation, needs, table.settings)
    if not table.relation.may_read:  # single columns do not suffice
        yield "table", [f"GRANT SELECT ON {table.name} TO {role};"]
    for column in table.key:
        if column.hidden_schema and not column.may_use_type:
            yield "key", [f"GRANT USAGE ON SCHEMA {column.hidden_schema} TO {role};"]


def _lacks_to_write(source: Reads, table: Table) -> Iterator[tuple[str, list[str]]]:
    for key, needs in _to_write(source, table):
        yield key, lacking(source, table.relation, needs, table.settings)


def _to_read(table: Table) -> Iterator[tuple[str, list[Need]]]:
    yield "table", needs_in(f"FROM {table.name}", "SELECT")
    for name, sql in table.profile.read.items():
        yield f"read.{name}", needs_in(_OPTIONAL_QUERY.sub("", sql), "SELECT")
    if library := table.profile.library:
        yield "version check", needs_in(library.known, "SELECT")
        yield "notes on the queue", needs_in(" ".join(library.notes), "SELECT")


def _to_write(source: Reads, table: Table) -> Iterator[tuple[str, list[Need]]]:
    if table.is_view or not table.profile.write:
        return
    keys = "actions" if table.mapped else ", ".join(f"write.{name}" for name in table.profile.write)
    columns = [column.name for column in table.written]
    yield keys, [own._replace(columns=columns) for own in needs_in(f"UPDATE {table.name}", "UPDATE")]
    for name, write in table.profile.write.items():
        if isinstance(write, str):
            yield f"write.{name}", needs_in(write, "SELECT")
        for statement in statements_of(write):
            yield f"write.{name}", [*needs_of(statement, table.relation), *needs_in(statement.when, "SELECT")]
    for name, sql in table.profile.read.items():
        yield f"read.{name}", needs_in(" ".join(_OPTIONAL_QUERY.findall(sql)), "SELECT")
    triggers = "\n".join(code for (code,) in source.read(_TRIGGERS, [table.relation.oid]))
    for command in COMMANDS:
        yield keys, needs_in(triggers, command)

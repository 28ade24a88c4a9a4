"""Works out the GRANT and CREATE POLICY statements that a profile needs, and that the role lacks."""

from collections.abc import Iterator
from typing import NamedTuple

from fencewatch.workitems.mirror.table.connection import Reads
from fencewatch.workitems.mirror.table.grants import COMMANDS, POLICY, lacking, lacks_of, needs_in
from fencewatch.workitems.mirror.table.statements import statements_of
from fencewatch.workitems.mirror.table.table import Table

# The code of the triggers that an UPDATE runs with the role's own privileges. A partition needs no grant of its own.
_TRIGGERS = """
SELECT DISTINCT p.prosrc FROM pg_trigger g JOIN pg_proc p ON p.oid = g.tgfoid
 WHERE (g.tgrelid = $1::bigint::oid OR g.tgrelid IN (SELECT relid FROM pg_partition_tree($1::bigint::oid)))
   AND g.tgtype & 16 <> 0 AND g.tgenabled IN ('O', 'A') AND NOT p.prosecdef
"""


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
                if statement not in grants.to_read and (table.profile.library or not statement.startswith(POLICY)):
                    of_kind.setdefault(statement, key)
    return grants


def missing_policies(source: Reads, table: Table, command: str) -> list[str]:
    """Return the CREATE POLICY statement without which SELECT or UPDATE reaches no row of the table, if any."""
    return [one for one in _lacking(source, table, command, f"UPDATE {table.name}") if one.startswith(POLICY)]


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
    for name, write in table.profile.write.items():
        if isinstance(write, str):
            yield f"write.{name}", _lacking(source, table, "SELECT", write)
        for lack in lacks_of(source, table.relation, statements_of(write), table.settings).values():
            yield f"write.{name}", list(lack.grants)
    triggers = "\n".join(code for (code,) in source.read(_TRIGGERS, [table.relation.oid]))
    for command in COMMANDS:
        yield keys, _lacking(source, table, command, triggers)


def _lacking(source: Reads, table: Table, command: str, sql: str) -> list[str]:
    return lacking(source, table.relation, needs_in(sql, command), table.settings)

"""Drafts a profile for a table that has no profile or mapping yet, and gives the next steps."""

import contextlib
from collections.abc import Callable, Iterator, Sequence

import psycopg

from fencewatch.dashboard.embedded.table_notes import on_row_security
from fencewatch.workitems.mirror.profiles.drafting.draft import Draft, draft_of
from fencewatch.workitems.mirror.profiles.drafting.draft_file import as_toml, printable, save
from fencewatch.workitems.mirror.profiles.drafting.other_libraries import Installed, installed_libraries
from fencewatch.workitems.mirror.profiles.drafting.roles import likely_tables
from fencewatch.workitems.mirror.profiles.drafting.set_lists import ASK
from fencewatch.workitems.mirror.table.catalog import describe, find
from fencewatch.workitems.mirror.table.connection import CannotWatch, Reads, cause_of
from fencewatch.workitems.mirror.table.names import USUAL_TABLE, Names
from fencewatch.workitems.mirror.table.table import relation_of

MOST_TABLES = 8
POLICY_ERRORS = (psycopg.errors.UndefinedObject, psycopg.DataError)  # when a policy's setting has no value


def offer_draft(source: Reads, names: Names, *, acts: bool, command: Callable[[Sequence[str]], str]) -> Iterator[str]:
    """Draft a profile of the table in `names`, or else of the likeliest. Yield the lines to print.

    `command` returns the command line with further options. Raises psycopg.Error.
    """
    libraries = installed_libraries(source)
    likely = _likely_tables(source, libraries)
    table = names.table or (USUAL_TABLE if find(source, USUAL_TABLE) else "".join(likely[:1]))
    if not table:
        ((database,),) = source.read("SELECT current_database()::text")
        yield f"no table in the database {database} looks like a work table. Name yours by --table."
        yield "If your queue has a database of its own, as in Rails 8, give the URL of that one."
        return
    listed = ", ".join(likely[:MOST_TABLES]) + f" and {len(likely) - MOST_TABLES} more" * (len(likely) > MOST_TABLES)
    tables = [f"Likely work tables: {printable(listed)}. --table chooses another."] * bool(likely)
    library = _library_of(source, table, libraries)
    if library:
        yield printable(f"{table} looks like a table of {library.about}")
    if library and library.upgrade:
        yield f"{library.upgrade} Then run:\n\n{command([])}\n"
        yield "Until then, a draft can read the table."
    try:
        relation = relation_of(source, Names(table=table, time_zone=names.time_zone))
        if not relation.may_read:
            raise CannotWatch(
                f"the role {relation.role} may not read {relation.name}. Repeat this command after:"
                f" GRANT SELECT ON {relation.name} TO {relation.role};"
            )
        no_writes = f"It looks like a table of {library.about}" if library else ""
        draft = draft_of(source, relation, time_zone=names.time_zone, no_writes=no_writes)
    except CannotWatch as refusal:
        yield from (str(refusal), *tables)
        return
    except POLICY_ERRORS as error:
        yield f"{relation.name} cannot be read: {cause_of(error)}."
        yield from (*on_row_security(source, relation), *tables)
        return
    text, file = as_toml(draft), "profile.toml"
    try:
        file = str(save(text))
    except OSError as error:
        yield f"{relation.name} needs a profile. No file can be written here ({error.strerror}), so save this as {file}:"
        yield f"\n{text}"
    else:
        yield f"{relation.name} needs a profile. A draft is in {file}."
        if file != "profile.toml":
            yield "profile.toml is left as it was. To use that one, write --profile profile.toml."
    yield from () if names.table else tables
    yield from on_row_security(source, relation)
    yield from _findings(draft, acts=acts)
    zone = ["--time-zone", draft.profile.time_zone] if draft.profile.time_zone else []
    yield f"\nCheck the draft, and then run:\n\n{command(['--profile', file, *zone])}"


def _likely_tables(source: Reads, libraries: Sequence[Installed]) -> list[str]:
    """Return the likely work tables. Of a library's tables, only that with the jobs counts."""
    jobs_of = {table: library.jobs for library in reversed(libraries) for table in library.tables}
    jobs_of |= {library.jobs: library.jobs for library in libraries}
    return list(dict.fromkeys(jobs_of.get(table, table) for table in (*likely_tables(source), *jobs_of)))


def _library_of(source: Reads, table: str, libraries: Sequence[Installed]) -> Installed | None:
    with contextlib.suppress(CannotWatch):  # the draft reports why the table cannot be found
        if relation := describe(source, table):
            return next((library for library in libraries if relation.name in library.tables), None)
    return None


def _findings(draft: Draft, *, acts: bool) -> Iterator[str]:
    if draft.counts:
        yield f"\n{'A sample of its' if draft.is_sample else 'Its'} rows, as the draft reads them:"
        yield from (f"  {state:<16}{rows:>10,}" for state, rows in draft.counts.items())
    else:
        yield "\nIts rows could not be counted."
    if draft.doubts:
        yield "\nWhat the table does not tell:"
        yield from (f"  - {printable(doubt)}" for doubt in draft.doubts)
    if draft.no_writes:
        yield "\nThe draft has no writes, so no action changes a row."
    if acts and draft.left_empty:
        yield "\nThe table does not show that these writes would work, so they are left empty:"
        yield from (f"  - write.{name}: {printable(reason)}" for name, reason in draft.left_empty.items())
        yield ASK
    if acts and draft.profile.write:
        yield "\nNo action changes a row until you uncomment the lines under [write]." + " They need:" * bool(
            draft.grants
        )
        yield from (f"  {grant}" for grant in draft.grants)

"""Start-up messages about an accepted table: what the dashboard cannot show, do or guarantee."""

import contextlib
from collections.abc import Iterator

import psycopg

from fencewatch.workitems.mirror.profiles.built_in import other_queues
from fencewatch.workitems.mirror.profiles.drafting.draft_file import printable
from fencewatch.workitems.mirror.profiles.privileges import missing_grants, missing_policies
from fencewatch.workitems.mirror.table.catalog import Relation
from fencewatch.workitems.mirror.table.connection import Reads, cause_of
from fencewatch.workitems.mirror.table.hidden_rows import hidden_states, may_hide_rows
from fencewatch.workitems.mirror.table.profile import Library, Profile
from fencewatch.workitems.mirror.table.table import Table

SEARCHED_ROWS = 100_000  # for one that `unfinished` hides. Scans search the others
_LATE_WRITES = {
    "accepted": "an old worker can overwrite or requeue a row that was taken from it",
    "rejected while parked": "an old worker cannot change a row that was taken from it, until that row is queued again",
    "rejected": "an old worker cannot change a row that was taken from it",
}
_WITHOUT = {
    "park": "no row can be taken from its worker, and no queued row can be cancelled",
    "requeue": "nothing can be run again or approved",
    "succeed": '"It happened" is recorded only in Fencewatch',
}
_POLICY_SETTINGS = r"""
SELECT DISTINCT found[1] FROM pg_policy p,
       regexp_matches(pg_get_expr(p.polqual, p.polrelid), 'current_setting\(''(\w+(?:\.\w+)+)''', 'g') AS found
 WHERE p.polrelid = $1::bigint::oid AND coalesce(current_setting(found[1], true), '') = '' ORDER BY 1
"""


def notes_on(source: Reads, table: Table, *, acts: bool) -> Iterator[str]:
    """Yield the lines to print. Raises psycopg.Error."""
    if table.mapped:
        yield from _on_mapping(source, table)
    else:
        yield f"It is read by the profile {table.profile.source}."
    if table.profile.library:
        yield from _on_library(source, table, table.profile.library)
    yield from _on_hidden_rows(source, table)
    yield from on_row_security(source, table.relation)
    for policy in missing_policies(source, table, "SELECT") if table.relation.hides_rows else ():
        yield f"No policy lets it see any row. To show it all of them: {policy}"
    if not acts:
        return
    if table.read_only:
        yield f"The pages are read-only: {table.read_only}{'' if table.read_only.endswith(';') else '.'}"
    if table.mapped or table.is_view:
        return
    if grants := missing_grants(source, table).to_write:
        yield "All that the role lacks for actions:"
        yield from (f"  {grant}  -- {keys}" for grant, keys in grants.items())
    yield _on_writes(table.profile)


def on_row_security(source: Reads, relation: Relation) -> Iterator[str]:
    """Yield a warning if policies may hide rows, and how to give the role the settings that they read."""
    if relation.hides_rows:
        yield f"It has row security, so the role {relation.role} may not see all rows."
        for (setting,) in source.read(_POLICY_SETTINGS, [relation.oid]):
            yield f"""A policy reads {setting}. To give it a value: ALTER ROLE {relation.role} SET "{setting}" = '…';"""


def _on_library(source: Reads, table: Table, library: Library) -> Iterator[str]:
    if others := other_queues(source, table.name):
        yield f"The database also has {others}."
    yield "For another table, run this with --table in another folder."
    if library.unseen and not library.may_keep_failures:
        yield f"This is only a part of the queue. The dashboard cannot see {library.unseen}."
    if not table.is_known:
        yield f"Warning: {table.unknown_schema}, so jobs may be shown wrongly."
    if not library.has_lease:
        yield "Its workers send no heartbeat, so a lost job looks like a slow one: both show as claimed for long."
    for note in library.notes:
        try:
            ((text,),) = source.read(f"SELECT ({note})::text", (), table.settings)
        except psycopg.Error as error:
            text = f"Warning: the queue may rerun or delete stuck jobs. A check of that failed: {cause_of(error)}."
        if text:
            yield printable(text)


def _on_hidden_rows(source: Reads, table: Table) -> Iterator[str]:
    with contextlib.suppress(psycopg.Error):
        if may_hide_rows(table) and (states := hidden_states(source, table, f"LIMIT {SEARCHED_ROWS}", seconds=1)):
            yield f"Warning: read.unfinished is not true for rows that are {' or '.join(states)}, so no scan sees them."


def _on_mapping(source: Reads, table: Table) -> Iterator[str]:
    if table.absent:
        yield f"It has no column for {', '.join(table.absent)}. Map columns with other names by --column."
    if not table.profile.time_zone and (columns := table.without_zone(" ".join(table.profile.read.values()))):
        ((zone,),) = source.read("SHOW TimeZone")
        yield (
            f"Warning: {columns[0]} has no time zone, and is read as {zone}. In which zone do your workers write it? If in"
            " another, live claims look stalled, or stalled ones live. Name it by --time-zone."
        )


def _on_writes(profile: Profile) -> str:
    lacking = [f"Without write.{name}, {lost}." for name, lost in _WITHOUT.items() if name not in profile.write]
    promise = f'late_writes is "{profile.late_writes}": {_LATE_WRITES[profile.late_writes]}. Nothing stops its call.'
    return " ".join((promise, *lacking))

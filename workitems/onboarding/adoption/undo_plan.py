"""The report that lists what an undo changes and what it keeps."""

from typing import Any

from fencewatch.workitems.onboarding.adoption import undo_grants, undo_table
from fencewatch.workitems.onboarding.adoption.original import Original
from fencewatch.workitems.onboarding.adoption.plan import section

_LOG = (
    "The schema fencewatch, with the audit log, users, tenants, job types and tombstones. `fencewatch audit verify`"
    " checks the log, and `fencewatch web` shows and exports it."
)


def plan(cursor: Any, original: Original, *, is_moved: bool, keeps_log: bool) -> str:
    """Return the undo plan as readable text, with one line for each change."""
    _, memberships = undo_grants.of_database(cursor, original, keeps_log=keeps_log)
    parts = {
        "The table": _table(cursor, original, is_moved=is_moved, keeps_log=keeps_log),
        "There is no complete record of the table before its adoption. This is assumed": original["assumed"],
        "Your programs": _programs(cursor, original, keeps_log=keeps_log) if is_moved else [],
        "The database": [
            "PUBLIC gets back the rights that the script of the roles took from it.",
            "The workers lose the rights and memberships that the adoption gave them.",
            "The history of single items, their look-ups and their open requests are deleted."
            if keeps_log
            else "The schema fencewatch is dropped. The adoption had not finished, so there is no audit log.",
        ],
        "What stays": [
            *([_LOG] if keeps_log else []),
            "The roles fencewatch_*, which belong to the whole server, and fencewatch.env.",
            *memberships,
        ],
    }
    return "\n".join(section(title, lines) for title, lines in parts.items() if lines)


def _table(cursor: Any, original: Original, *, is_moved: bool, keeps_log: bool) -> list[str]:
    lines = [f"It belongs to {original['owner']} again, with its former grants. Later workers and readers keep theirs."]
    if not is_moved:
        return lines
    lines += [
        "It replaces the view public.work_item, with its former columns, defaults, constraints, indexes and settings.",
        "Its rows keep their present values: their states, their fences, and what the adoption has corrected.",
    ]
    if keeps_log and (rows := undo_table.archived(cursor)):
        lines.append(f"Rows that come back from the archive: {rows:,}. Columns of your own get their defaults in them.")
    return lines


def _programs(cursor: Any, original: Original, *, keeps_log: bool) -> list[str]:
    lines = ["They go on with their statements. Those that name fencewatch.work_item have to name public.work_item."]
    if not keeps_log:
        return lines
    cursor.execute(
        "SELECT string_agg(DISTINCT role::text, ', ') FROM fencewatch.worker_scope WHERE role <> ALL (%s::name[])",
        [[*original["workers"], *(grant["role"] or "" for grant in original["grants"])]],
    )
    if later := cursor.fetchone()[0]:
        lines.append(f"These roles were only named to `fencewatch worker_scope`, and lose their access: {later}.")
    cursor.execute("SELECT count(*) FROM fencewatch.tombstone WHERE NOT item_stays")
    (removed,) = cursor.fetchone()
    return [
        *lines,
        "Nothing checks their writes any more, and each of them sees every tenant.",
        "Fencewatch's own workers and producers find no work here, and can enqueue none.",
        f"Tombstones of deleted rows ({removed:,}) no longer refuse an INSERT: these operations can run again.",
    ]

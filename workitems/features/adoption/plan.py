"""Builds the reports that list, in advance, every change that `fencewatch adopt` or `adopt --undo` would make."""

import textwrap
from collections import defaultdict
from collections.abc import Iterable, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any

import psycopg
from django.conf import settings

from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards import sql
from fencewatch.workitems.features.adoption import inspection, undo_grants, undo_schema, undo_table
from fencewatch.workitems.features.adoption.original import Original
from fencewatch.workitems.features.adoption.rows import NORMALISED

ADDED_BYTES_A_ROW = 600  # new columns, index entries and the row in item_key
OWN_BYTES = 10 * 2**20  # the empty tables of Fencewatch
FAILING = r"on\s+conflict\s+on\s+constraint|\mctid\M|\mxmax\M|\mtruncate\M"  # SQL that fails against the view


def plan(cursor: Any, *, workers: Sequence[str]) -> str:
    """Describe what adopting the work table would change. It must have passed the adoption checks. Scans every row."""
    asked = {
        "workers": list(workers),
        "known": list(inspection.COLUMNS),
        "checks": list(inspection.our_constraints().values()),
        "failing": FAILING,
    }
    found: dict[str, list[str]] = defaultdict(list)
    cursor.execute(role_names.apply(sql("features/adoption/plan.sql")), asked)
    for part, sentence in cursor.fetchall():
        found[part].append(sentence)
    found["others"] += _recorded_statements(cursor)
    rows, corrections = count_corrections(cursor)
    parts = {
        "The database": [*map(role_names.apply, _database(workers)), *found["database"]],
        "The table public.work_item": [*found["table"], *_table(cursor, rows=rows)],
        f"Its {rows:,} rows": [
            "Each is written once, in small batches, while your workers go on.",
            "Fencewatch deletes none until somebody sets a rule.",
            *(f"{count:,} to correct: {what}" for what, count in corrections.items()),
            *([] if corrections else ["None has to be corrected."]),
        ],
        "Other roles and objects": found["others"]
        or ["No other role, view, foreign key or publication uses the table."],
    }
    sections = [_section(title, lines) for title, lines in parts.items()]
    return "\n".join([*sections, sql("features/adoption/programs.txt")])


def count_corrections(cursor: Any) -> tuple[int, dict[str, int]]:
    """Return the work table's row count, and the number of rows that adoption would repair, by kind of repair."""
    counts = ", ".join(f"count(*) FILTER (WHERE {changed})" for changed in NORMALISED.values())
    cursor.execute(f"SELECT count(*), {counts} FROM public.work_item b, LATERAL (SELECT {inspection.CORRECTED}) w")
    rows, *changed = cursor.fetchone()
    return rows, {what: count for what, count in zip(NORMALISED, changed, strict=True) if count}


def _recorded_statements(cursor: Any) -> list[str]:
    """Warn of up to ten statements in pg_stat_statements that may fail once a view has replaced public.work_item."""
    cursor.execute("SELECT extnamespace::regnamespace::text FROM pg_extension WHERE extname = 'pg_stat_statements'")
    for (schema,) in cursor.fetchall():
        # The extension may be installed without its library being loaded.
        with suppress(psycopg.errors.ObjectNotInPrerequisiteState), cursor.connection.transaction():
            cursor.execute(
                "SELECT userid::regrole::text, calls, left(query, 300)"
                f"  FROM {schema.replace('%', '%%')}.pg_stat_statements"
                " WHERE dbid = (SELECT oid FROM pg_database WHERE datname = current_database())"
                r"  AND query ~* '\mwork_item\M' AND query ~* %s AND query !~ 'fencewatch'"
                " ORDER BY calls DESC LIMIT 10",
                [FAILING],
            )
            return [
                f"This statement of {role} (calls: {calls:,}) may fail from now on: {' '.join(query.split())}"
                for role, calls, query in cursor.fetchall()
            ]
    return []


def _database(workers: Sequence[str]) -> list[str]:
    return [
        f"The server gets the roles beside_fencewatch and {len(role_names.ROLES)} named fencewatch_*, unless it has them.",
        "The database gets the schema fencewatch with Fencewatch's tables, and fencewatch_original for an undo.",
        (
            f"The workers ({', '.join(workers)}) become members of fencewatch_worker: they may read, insert and"
            " update the rows of all tenants. Their passwords, settings and other tables stay as they are."
        ),
        (
            "PUBLIC loses TEMPORARY and CREATE on the database, CREATE on the schema public, DO blocks and new PL/pgSQL"
            " functions, advisory locks, pg_notify, large objects, and a few more functions with which one role can"
            " stop all others. Every role that exists now keeps them, and CONNECT stays. A later role needs:"
            " GRANT beside_fencewatch TO its_name;"
        ),
    ]


def _table(cursor: Any, *, rows: int) -> list[str]:
    names = inspection.columns(cursor)
    added = inspection.added_columns()
    own = [name for name in names if name not in inspection.COLUMNS]
    renamed = [inspection.hidden(name) for name in own if inspection.hidden(name) != name]
    indexes = [name for name in inspection.names_of_ours("index") if name.endswith(" on work_item")]
    cursor.execute(
        "SELECT pg_size_pretty(size), pg_size_pretty(size + %s::bigint)"
        "  FROM pg_total_relation_size('public.work_item') size",
        [rows * ADDED_BYTES_A_ROW + OWN_BYTES],
    )
    size, needed = cursor.fetchone()
    return [
        (
            "It moves to the schema fencewatch. A view keeps its name, its columns and their defaults, so your"
            " statements still find it."
        ),
        f"It gets {len(added)} columns that the view does not show: {', '.join(added)}.",
        *([f"Your own columns stay, and your programs write them as before: {', '.join(own)}."] if own else []),
        *([f"Outside the view, also in error messages, these get new names: {', '.join(renamed)}."] if renamed else []),
        (
            f"It gets {len(indexes) - 1} indexes, {len(inspection.our_constraints()) - 1} constraints,"
            " fillfactor 70, more frequent autovacuum, row security, and triggers that check each write"
            " and record its history."
        ),
        f"It takes {size} of disk. The adoption needs about {needed} more, and writes at least as much WAL.",
        "It is locked a few times for a moment. A statement waits a second at most, or five among long transactions.",
    ]


def undo_plan(cursor: Any, original: Original, *, is_moved: bool, keeps_log: bool, folder: Path) -> str:
    """Return the changes that `fencewatch adopt --undo` would make, as readable text with one line for each."""
    _, memberships = undo_grants.of_database(cursor, original)
    parts = {
        "The table": _restored_table(cursor, original, is_moved=is_moved, keeps_log=keeps_log),
        "There is no complete record of the table before its adoption. This is assumed": original["assumed"],
        "Your programs": _programs(cursor, original, keeps_log=keeps_log) if is_moved else [],
        "The database": [
            "PUBLIC gets back the privileges that the roles script revoked.",
            "The workers lose the privileges and memberships that the adoption gave them.",
            *(
                _saved_data(folder)
                if keeps_log
                else ["The schema fencewatch is dropped. The adoption had not finished, so there is no audit log."]
            ),
        ],
        "What stays": [
            "The roles fencewatch_*, which belong to the whole server, and fencewatch.env.",
            *memberships,
        ],
    }
    return "\n".join(_section(title, lines) for title, lines in parts.items() if lines)


def _saved_data(folder: Path) -> list[str]:
    lines = [
        "The history of single items, their lookups and their open requests are deleted.",
        (
            "The audit log, users, tenants, job types, tombstones and all other tables of Fencewatch are saved in"
            f" {folder / undo_schema.FILES}. The script in that file checks the log."
        ),
        (
            "Then the schema fencewatch is dropped, so that pg_dump works under your own roles again. The dashboard"
            " stops working, and a later adoption starts a new audit log."
        ),
    ]
    if settings.AUDIT_PUBLISH:
        lines.append("Before a later adoption, change FENCEWATCH_AUDIT_PUBLISH: this log's seals would suspend it.")
    return lines


def _restored_table(cursor: Any, original: Original, *, is_moved: bool, keeps_log: bool) -> list[str]:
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
    (removed,) = cursor.execute("SELECT count(*) FROM fencewatch.tombstone WHERE NOT item_stays").fetchone()
    return [
        *lines,
        "Nothing checks their writes any more, and each of them sees every tenant.",
        "Fencewatch's own workers and producers find no work here, and can enqueue none.",
        f"Tombstones of deleted rows ({removed:,}) no longer refuse an INSERT: these operations can run again.",
    ]


def _section(title: str, lines: Iterable[str]) -> str:
    """Format a heading followed by a wrapped bullet list."""
    wrapped = (
        textwrap.fill(line, 116, initial_indent="  - ", subsequent_indent="    ", break_on_hyphens=False)
        for line in lines
    )
    return "\n".join([f"{title}:", *wrapped, ""])

"""Online conversion of an existing work table into Fencewatch's work table (docs/migrate/adoption.md).

Start with `adopt` below; `undo` reverses it. The table moves into the schema fencewatch, and a view keeps the old name.
Columns are added without a table rewrite, and are filled by a trigger and a batched backfill. Indexes are built
concurrently. The table then matches migration 0001, so the later migrations run as usual. Finally, one short
transaction (the switchover) installs the triggers, policies and privileges. Then the constraints are validated.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime

from django.core.management import call_command
from django.db import connections
from django.db.migrations.recorder import MigrationRecorder

from fencewatch.workitems.db.guards import formats, install
from fencewatch.workitems.db.statements import execute, fetch_row, fetch_value
from fencewatch.workitems.features.adoption import inspection, steps, undo_placeholder
from fencewatch.workitems.features.adoption import rows as conversion
from fencewatch.workitems.features.adoption.hand_over import NAME_WORKERS, script
from fencewatch.workitems.features.adoption.inspection import CannotAdopt
from fencewatch.workitems.features.adoption.locks import Say, adoption_lock
from fencewatch.workitems.features.adoption.switchover import switch_over

__all__ = ["CannotAdopt", "Report", "adopt", "report", "script"]
NOTHING_TO_ADOPT = "The work table is Fencewatch's already: there is nothing to adopt."
FIRST_MIGRATION = "0001_tables"


@dataclass(frozen=True, kw_only=True)
class Report:
    """The progress of an adoption."""

    started_at: datetime
    flipped_at: datetime | None
    finished_at: datetime | None
    workers: tuple[str, ...]
    rows: int  # the number of rows converted
    normalised: dict[str, int]  # the number of invalid rows repaired, by kind of repair


def report(*, using: str = "owner") -> Report | None:
    """Return the progress of this database's adoption, or None if no adoption has begun."""
    query = "SELECT started_at, flipped_at, finished_at, workers::text[], rows, normalised FROM fencewatch.adoption"
    has_table = "SELECT EXISTS (SELECT FROM pg_tables WHERE schemaname = 'fencewatch' AND tablename = 'adoption')"
    found = fetch_row(query, using=using) if fetch_value(has_table, using=using) else None
    if found is None:
        return None
    started_at, flipped_at, finished_at, workers, rows, normalised = found
    return Report(
        started_at=started_at,
        flipped_at=flipped_at,
        finished_at=finished_at,
        workers=tuple(workers),
        rows=rows,
        normalised=conversion.counted(normalised),
    )


def adopt(*, workers: Iterable[str], using: str = "owner", say: Say = print) -> Report:
    """Adopt public.work_item, or resume an interrupted adoption. Does nothing if the adoption has finished.

    `workers` are the login roles of the table's workers and producers; they become members of fencewatch_worker. `say`
    receives progress messages. Raises CannotAdopt with the reasons; completed steps are kept for the next run.
    """
    named = tuple(dict.fromkeys(workers))
    with connections[using].cursor() as cursor:
        if wrong_format := formats.why_not_migrate(cursor):
            raise CannotAdopt(wrong_format)
        cursor.execute("SET statement_timeout = 0")  # the database may set a timeout for all roles
    with adoption_lock(using=using, say=say):
        so_far = report(using=using)
        if so_far is None or so_far.flipped_at is None:
            _convert(named or (so_far.workers if so_far else ()), using=using, say=say)
        if so_far is None or so_far.finished_at is None:
            execute("SELECT fencewatch.recount_waiting()", using=using)
            steps.validate(using=using, say=say)
            execute("UPDATE fencewatch.adoption SET finished_at = clock_timestamp()", using=using)
    found = report(using=using)
    assert found is not None
    return found


def _convert(workers: tuple[str, ...], *, using: str, say: Say) -> None:
    if not workers:
        raise CannotAdopt(NAME_WORKERS)
    with connections[using].cursor() as cursor:
        if inspection.stage(cursor) == "own":
            raise CannotAdopt(NOTHING_TO_ADOPT)
        inspection.require_handed_over(cursor, workers=workers)
        say("reading each row once before the table is converted")
        inspection.inspect(cursor, workers=workers)
        (maximum,) = cursor.execute("SELECT coalesce(max(max_attempts), 1) FROM public.work_item").fetchone()
        others = inspection.readers(cursor, workers=workers)
        if extra := [name for name in inspection.columns(cursor) if name not in inspection.COLUMNS]:
            say(f"columns that stay, although Fencewatch does not use them: {', '.join(extra)}")
    is_again = undo_placeholder.remove(using=using)
    steps.move(using=using, say=say)
    # If a later migration has run, repeating the steps that lead to migration 0001 would undo it.
    is_past_first = _has_later_migrations(using=using)
    if not is_past_first:
        _migrate("workitems", FIRST_MIGRATION, using=using)
    execute(
        "INSERT INTO fencewatch.adoption (workers, most_attempts) VALUES (%s::name[], %s)"
        " ON CONFLICT (only_row) DO UPDATE SET workers = excluded.workers, most_attempts = excluded.most_attempts",
        [list(workers), maximum],
        using=using,
    )
    if is_again or not is_past_first:
        steps.add_columns(using=using, say=say)
        conversion.add_tenants(using=using)
        conversion.backfill(using=using, say=say)
        steps.add_indexes(using=using, say=say)
        steps.finish_rows(using=using, say=say)
        steps.add_constraints(using=using, say=say)
    if is_again:
        undo_placeholder.catch_up(using=using)
    _migrate(using=using)
    switch_over(using=using, say=say, workers=workers, others=others)
    say("guard, policies and privileges are installed: from now on the database enforces the rules")


def _has_later_migrations(*, using: str) -> bool:
    applied = MigrationRecorder(connections[using]).applied_migrations()
    return any(app == "workitems" and name != FIRST_MIGRATION for app, name in applied)


def _migrate(*target: str, using: str) -> None:
    execute("SELECT set_config(%s, 'on', false)", [install.ADOPTING], using=using)
    try:
        # Django creates the tables before it records the migration. An earlier run may have been killed in between.
        call_command("migrate", *target, database=using, interactive=False, verbosity=0, fake_initial=True)
    finally:
        execute("SELECT set_config(%s, '', false)", [install.ADOPTING], using=using)

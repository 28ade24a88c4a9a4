"""Adoption: an existing work table becomes Fencewatch's in place, while its workers go on (docs/migrate/adoption.md).

The table moves into our schema, and a view keeps its old name. Columns are added without rewriting the table. A trigger
fills them and corrects each written row, and batches do the same for the old rows. Indexes are built while workers
write. Now the table is that of migration 0001, and the later migrations run as on any other. Then one short
transaction installs the guard, the policies and the rights, and at last the constraints are validated.
"""

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import datetime

from django.core.management import call_command
from django.db import connections
from django.db.migrations.recorder import MigrationRecorder

from fencewatch.workitems.db.guards import formats, install
from fencewatch.workitems.onboarding.adoption import inspection, steps, undo_placeholder
from fencewatch.workitems.onboarding.adoption import rows as conversion
from fencewatch.workitems.onboarding.adoption.hand_over import NAME_WORKERS, script
from fencewatch.workitems.onboarding.adoption.inspection import CannotAdopt
from fencewatch.workitems.onboarding.adoption.locks import Say, one_at_a_time
from fencewatch.workitems.onboarding.adoption.switchover import flip

__all__ = ["CannotAdopt", "Report", "adopt", "report", "script"]
NOTHING_TO_ADOPT = "The work table is Fencewatch's already: there is nothing to adopt."
FIRST_MIGRATION = "0001_tables"


@dataclass(frozen=True, kw_only=True)
class Report:
    """What an adoption did: the count of rows that it converted, and how many of them it corrected in which way."""

    started_at: datetime
    flipped_at: datetime | None
    finished_at: datetime | None
    workers: tuple[str, ...]
    rows: int
    normalised: dict[str, int]


def report(*, using: str = "owner") -> Report | None:
    """What the adoption of this database's work table did so far; None if the table was not adopted."""
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT EXISTS (SELECT FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace"
            " WHERE n.nspname = 'fencewatch' AND c.relname = 'adoption')"
        )
        if not cursor.fetchone()[0]:
            return None
        cursor.execute(
            "SELECT started_at, flipped_at, finished_at, workers::text[], rows, normalised FROM fencewatch.adoption"
        )
        found = cursor.fetchone()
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
    """Adopt public.work_item, or continue an adoption that was stopped.

    After it has finished, another run changes nothing. `workers` are the roles with which the table's workers and
    producers sign in; they become members of fencewatch_worker. `say` gets a line about the progress now and then.
    Raises CannotAdopt with the reasons. Then either nothing was changed, or everything done so far is kept for the next
    run.
    """
    named = tuple(dict.fromkeys(workers))
    with connections[using].cursor() as cursor:
        if wrong_format := formats.why_not_migrate(cursor):
            raise CannotAdopt(wrong_format)
        cursor.execute("SET statement_timeout = 0")  # the database may have a limit for all its roles
    with one_at_a_time(using=using, say=say):
        so_far = report(using=using)
        if so_far is None or so_far.flipped_at is None:
            _convert(named or (so_far.workers if so_far else ()), using=using, say=say)
        if so_far is None or so_far.finished_at is None:
            with connections[using].cursor() as cursor:
                cursor.execute("SELECT fencewatch.recount_waiting()")
            steps.validate(using=using, say=say)
            with connections[using].cursor() as cursor:
                cursor.execute("UPDATE fencewatch.adoption SET finished_at = clock_timestamp()")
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
        cursor.execute("SELECT coalesce(max(max_attempts), 1) FROM public.work_item")
        (most,) = cursor.fetchone()
        others = inspection.readers(cursor, workers=workers)
        if extra := [name for name in inspection.columns(cursor) if name not in inspection.COLUMNS]:
            say(f"columns that stay, although Fencewatch does not use them: {', '.join(extra)}")
    is_again = undo_placeholder.take_away(using=using)
    steps.move(using=using, say=say)
    # Once a later migration has run, the steps that lead to the first one would undo it.
    is_past_first = _has_later_migrations(using=using)
    if not is_past_first:
        _migrate("workitems", FIRST_MIGRATION, using=using)
    with connections[using].cursor() as cursor:
        cursor.execute(
            "INSERT INTO fencewatch.adoption (workers, most_attempts) VALUES (%s::name[], %s)"
            " ON CONFLICT (only_row) DO UPDATE SET workers = excluded.workers, most_attempts = excluded.most_attempts",
            [list(workers), most],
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
    flip(using=using, say=say, workers=workers, others=others)
    say("guard, policies and rights are installed: from now on the database enforces the rules")


def _has_later_migrations(*, using: str) -> bool:
    applied = MigrationRecorder(connections[using]).applied_migrations()
    return any(app == "workitems" and name != FIRST_MIGRATION for app, name in applied)


def _migrate(*target: str, using: str) -> None:
    with connections[using].cursor() as cursor:
        cursor.execute("SELECT set_config(%s, 'on', false)", [install.ADOPTING])
        try:
            # Django creates the tables before it records the migration. An earlier run may have been killed in between.
            call_command("migrate", *target, database=using, interactive=False, verbosity=0, fake_initial=True)
        finally:
            cursor.execute("SELECT set_config(%s, '', false)", [install.ADOPTING])

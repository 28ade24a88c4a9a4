"""The checks of `fencewatch doctor` and of other commands that are about restores."""

import os

from django.core.management.base import CommandError
from django.db import connections, transaction

from fencewatch.workitems.alerting.notifications.descriptions import EVERYWHERE, SUSPENDED
from fencewatch.workitems.db import shards
from fencewatch.workitems.db.restore import mark_file, marks, status
from fencewatch.workitems.readiness.doctor.findings import Finding, Findings


def restore() -> Findings:
    """Compare the high-water marks with the database, and look whether this machine can keep them."""
    with transaction.atomic(using="owner"), connections["owner"].cursor() as cursor:
        cursor.execute("SET TRANSACTION READ ONLY")  # the doctor changes nothing, so it does not suspend either
        because = marks.check_in(using="owner", advance=False, force=True)
    if because:
        trouble = EVERYWHERE[SUSPENDED]
        says = f"{trouble.title}. {status.explain(because)} Read this first:"
        yield Finding("WRONG", says, f"fencewatch runbook {trouble.runbook}")
    if shards.current_shard() == shards.MAIN and (fault := _file_fault()):
        yield Finding(
            "note",
            f"{fault} So a restored base backup or snapshot may go unnoticed. Let FENCEWATCH_MARK_FILE name a file that"
            " workers can write, on a disk that is not restored with the database.",
        )


def _file_fault() -> str:
    """This creates no file: one of the doctor's user might be closed to the workers."""
    file = mark_file.path()
    if file is None or os.path.exists(file):
        return mark_file.MarkFile("", creates=False).error
    return "" if os.access(file.parent, os.W_OK) else f"{file} cannot be created."


def refuse_if_suspended() -> None:
    """For commands that reach other systems. Raises: CommandError."""
    if because := marks.check_in(using="worker", advance=False, force=True):
        raise CommandError(f"the database is suspended, so no other system is asked. {status.explain(because)}")

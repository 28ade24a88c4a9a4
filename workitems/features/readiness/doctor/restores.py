"""Checks for a database that was restored from a backup, and so is suspended until an administrator resumes it."""

import os

from django.core.management.base import CommandError
from django.db import connections, transaction

from fencewatch.workitems.db.restore import mark_file, marks, status
from fencewatch.workitems.features.alerting.notifications.descriptions import SUSPENDED
from fencewatch.workitems.features.alerting.notifications.health import HealthProblem
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.readiness.doctor.findings import Finding, Findings


def restore() -> Findings:
    """Report whether the database is suspended after a restore, and whether this host could detect a restore.

    Detection compares the database with its high-water marks: records of how far it had advanced, one of them in a file
    that this host must be able to write.
    """
    with transaction.atomic(using="owner"), connections["owner"].cursor() as cursor:
        cursor.execute("SET TRANSACTION READ ONLY")  # so that the doctor cannot suspend the database
        because = marks.check_in(using="owner", advance=False, force=True)
    if because:
        problem = HealthProblem(kind=SUSPENDED, since=None, because=because)
        says = f"{problem.title}. {status.explain(because)} Read this first:"
        yield Finding("WRONG", says, f"fencewatch runbook {problem.runbook}")
    if shards.current_shard() == shards.MAIN and (fault := _file_fault()):
        yield Finding(
            "note",
            f"{fault} So a restored base backup or snapshot may go unnoticed. Let FENCEWATCH_MARK_FILE name a file that"
            " workers can write, on a disk that is not restored with the database.",
        )


def _file_fault() -> str:
    """Return why this host's high-water mark file, used to detect restores, is unusable, or "". Does not create it."""
    file = mark_file.path()  # if we created it, workers might not be allowed to write it
    if file is None or os.path.exists(file):
        return mark_file.MarkFile("", creates=False).error
    return "" if os.access(file.parent, os.W_OK) else f"{file} cannot be created."


def refuse_if_suspended() -> None:
    """Raise CommandError if the database is suspended. For commands that call external systems."""
    if because := marks.check_in(using="worker", advance=False, force=True):
        raise CommandError(f"the database is suspended, so no external system is called. {status.explain(because)}")

"""`fencewatch sync_job_types`: store the job types that the project's code defines in the database."""

from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError
from django.db import connections

from fencewatch.workitems.conf.options import is_own_project
from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.features.project import pairing
from fencewatch.workitems.features.project.host import NO_JOBS, job_modules
from fencewatch.workitems.jobs.registration.job_type_table import STILL_A_TASK, Difference, difference, sync
from fencewatch.workitems.jobs.registration.registry import load
from fencewatch.workitems.management.cross_shard import MainShardCommand
from fencewatch.workitems.text.spelling import did_you_mean


class Command(MainShardCommand):
    help = "Copy the job types of the code to the job_type table. Until then, workers do not claim them."
    expected_errors = (BadJobType,)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--check", action="store_true", help="only compare; exits with 1 if there are differences")
        parser.add_argument("--reason", default="", help="why, for the audit log")
        parser.add_argument("--database", default="owner", help="the database alias (default: owner)")

    def get_check_kwargs(self, options: dict[str, Any]) -> dict[Any, Any]:
        """Run all system checks in a host project, where they include those of its jobs."""
        return super().get_check_kwargs(options) if is_own_project() else {}

    def handle(self, *args: Any, check: bool, database: str, reason: str, **options: Any) -> None:
        if database != "owner" and database not in connections.settings:
            raise CommandError(f"there is no such database alias.{did_you_mean(database, connections.settings)}")
        pairing.require(database)
        job_types = load(job_modules())
        found = difference(job_types, using=database) if check else sync(job_types, reason=reason, using=database)
        self._report(found, done=not check)
        if found.refused:
            raise CommandError(" ".join(STILL_A_TASK % name for name in found.refused))
        if check and not found.is_none:
            raise CommandError("The code and the job_type table differ. Run `fencewatch sync_job_types`.")

    def _report(self, found: Difference, *, done: bool) -> None:
        for name in found.added:
            self.stdout.write(f"{'added' if done else 'to add'}: {name}")
        for name in found.changed:
            self.stdout.write(f"{'changed' if done else 'to change'}: {name}")
        for name in found.unchanged:
            self.stdout.write(f"unchanged: {name}")
        for name in found.gone:
            self.stdout.write(f"not in the code, kept: {name}")
        if not (found.added or found.changed or found.unchanged or found.gone or found.refused):
            self.stdout.write(NO_JOBS)

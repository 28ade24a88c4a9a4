"""`fencewatch readiness`: check every job type now, and print which are safe to run."""

import json
import sys
from argparse import ArgumentParser
from collections.abc import Iterator, Sequence
from typing import Any

from django.core.management.base import CommandError

from fencewatch.workitems.db.guards import install, versions
from fencewatch.workitems.errors import BadJobType, JobTypesDiffer
from fencewatch.workitems.features.project import pairing
from fencewatch.workitems.features.project.host import NO_JOBS, job_modules
from fencewatch.workitems.features.readiness.board import MEANS, MEANS_NOT, Readiness, board
from fencewatch.workitems.features.readiness.checks import check
from fencewatch.workitems.features.readiness.doctor.restores import refuse_if_suspended
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.registration import job_type_table, registry
from fencewatch.workitems.management.terminal import PlainCommand


class Command(PlainCommand):
    help = (
        "Check the job types of this project now, and say for each one whether it is safe to run: GO or NO-GO. Exits with"
        " 1 if any is a NO-GO. Run it in a worker's environment; it is safe while workers run."
    )
    requires_system_checks: list[str] = []
    expected_errors = (BadJobType, JobTypesDiffer)  # with differing job types, the evidence would be about other code

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("job_type", nargs="?", help="check only this job type")
        parser.add_argument("--json", action="store_true", help="print all controls and their evidence as JSON")

    def handle(self, *args: Any, job_type: str | None, **options: Any) -> None:
        if versions.is_newer(using="worker"):
            raise CommandError(f"{versions.NEWER} Run this command with the newer version.")
        if not install.is_current(using="worker"):
            raise CommandError("this database belongs to another version. Run `fencewatch migrate` first.")
        pairing.require("worker")
        refuse_if_suspended()
        jobs = _jobs(job_type)
        check(jobs.values())
        found = [one for one in board(job_type=job_type, using="worker") if one.name in jobs]
        if options["json"]:
            self.stdout.write(json.dumps(as_json(found), indent=2, default=str))
        else:
            for line in _lines(found):
                self.stdout.write(line)
        if not all(one.is_go for one in found):
            sys.exit(1)


def _jobs(name: str | None) -> dict[str, JobType]:
    """Return the definitions of all job types in the code, or only of `name`. Raise CommandError if there is none."""
    jobs = registry.load(job_modules())
    if not jobs:
        raise CommandError(NO_JOBS)
    if name is not None and name not in jobs:
        raise CommandError(f"there is no such job type. The code has {', '.join(jobs)}.")
    return {job.name: job_type_table.require(job) for job in jobs.values() if name in (None, job.name)}


def as_json(found: Sequence[Readiness]) -> list[dict[str, Any]]:
    """Return each job type's readiness (go or no-go, with the evidence) as JSON-compatible values."""
    return [
        {
            "job_type": one.name,
            "go": one.is_go,
            "controls": [
                {
                    "number": cell.control.number,
                    "title": cell.control.title,
                    "standing": cell.standing,
                    "evidence": [vars(evidence) for evidence in cell.evidence],
                }
                for cell in one.cells
            ],
        }
        for one in found
    ]


def _lines(found: Sequence[Readiness]) -> Iterator[str]:
    for one in found:
        yield f"{'GO   ' if one.is_go else 'NO-GO'}  {one.name}"
        steps: dict[str, None] = {}  # an ordered set: several controls may need the same step
        for cell in one.open:
            yield f"  {cell.control.number}. {cell.control.title}"
            for evidence in cell.open:
                yield f"     {evidence.title}: {evidence.says}"
                steps[evidence.next_step] = None
        yield from (f"  → {step}" for step in steps)
    yield ""
    yield MEANS
    yield MEANS_NOT

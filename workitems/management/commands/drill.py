"""`fencewatch drill`: inject faults into a job type in staging, and record the result in production."""

import os
import signal
import sys
from argparse import SUPPRESS, ArgumentParser
from pathlib import Path
from typing import Any

from django.core.management.base import CommandError
from django.db import connections

from fencewatch.workitems.errors import BadJobType, JobTypesDiffer
from fencewatch.workitems.features.project import pairing
from fencewatch.workitems.features.readiness.controls import FAULTS
from fencewatch.workitems.features.readiness.doctor.restores import refuse_if_suspended
from fencewatch.workitems.features.readiness.drill import evidence as evidence_files
from fencewatch.workitems.features.readiness.drill.failover import fail_over
from fencewatch.workitems.features.readiness.drill.preparation import find_sample, use_test_database
from fencewatch.workitems.features.readiness.drill.processes import CannotDrill
from fencewatch.workitems.features.readiness.drill.samples import Sample
from fencewatch.workitems.features.readiness.drill.sandbox import sandbox
from fencewatch.workitems.features.readiness.drill.scenario import Scenario
from fencewatch.workitems.features.readiness.drill.verdicts import Result, judge
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.management.cross_shard import decided
from fencewatch.workitems.management.terminal import PlainCommand

NEEDS = ("worker", "keeper", "owner")


class Command(PlainCommand):
    help = (
        "Inject faults into a job type, with its real handler and target. Run it in staging, because the effects are"
        " real. With --record, store the result from another environment in this database."
    )
    requires_system_checks: list[str] = []
    expected_errors = (BadJobType, JobTypesDiffer, evidence_files.BadEvidence)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("job_type", nargs="?", help="the name of the job type, such as billing.pay_back")
        parser.add_argument(
            "--place", default="", help="the name of this environment, such as staging; never production"
        )
        parser.add_argument("--yes", action="store_true", help="do not ask before real effects happen")
        parser.add_argument(
            "--failover", default="", metavar="COMMAND", help="also test a failover, triggered by this command"
        )
        parser.add_argument("--output", type=Path, metavar="FILE", help="write the result, for --record in production")
        parser.add_argument("--record", type=Path, metavar="FILE", help="store a result from another environment")
        parser.add_argument("--reason", default="", help="why it is recorded, for the audit log")
        parser.add_argument("--test-database", default="", metavar="NAME", help=SUPPRESS)  # for drill_tests.py

    def handle(self, *args: Any, job_type: str | None, record: Path | None, **given: Any) -> None:
        if (job_type is None) == (record is None):
            raise CommandError("name a job type to drill, or a file to --record.")
        missing = [alias for alias in NEEDS if alias not in connections.settings]
        if missing and record is None:
            names = ", ".join(f"FENCEWATCH_{alias.upper()}_DATABASE_URL" for alias in missing)
            raise CommandError(f"{names} is missing. `fencewatch setup` writes it to fencewatch.env.")
        if record is not None:
            pairing.require("owner")
            self._record(record, reason=given["reason"])
            return
        place = given["place"].strip()
        if not place or place.lower().startswith("prod"):
            raise CommandError(
                "A drill has real effects at the target, and injects faults. Run it in staging, and say so:"
                " --place staging."
            )
        if given["output"] and not _can_be_written(given["output"]):
            raise CommandError(f"{given['output']} cannot be written, so nothing happened. Name another file.")
        signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))  # so that the drill's clean-up runs
        if given["test_database"]:
            use_test_database(given["test_database"])
        pairing.require("worker")
        refuse_if_suspended()
        sample = find_sample(str(job_type))
        self._confirm(sample.definition, place=place, is_agreed=given["yes"])
        try:
            results = self._drill(sample, failover=given["failover"])
        except CannotDrill as error:
            raise CommandError(f"The drill showed nothing: {error}") from None
        self._keep(sample.definition, results, place=place, file=given["output"])
        if not all(result.passed for result in results):
            sys.exit(1)

    def _confirm(self, job: JobType, *, place: str, is_agreed: bool) -> None:
        database = connections["worker"].settings_dict
        where = f"at {job.api.client.base_url.netloc.decode()}" if job.api else "wherever its code acts"
        self.stdout.write(
            f"This drills {job.name} in {place}, with the database {database['NAME']} at {database['HOST']}. About six"
            f" operations of two test tenants act {where}. These effects are real, and stay there."
        )
        try:
            if not is_agreed and input(f"Write {place} to go on: ").strip() != place:
                raise CommandError("Nothing happened.")
        except EOFError:
            raise CommandError("Nobody answered, so nothing happened. In a script, add --yes.") from None

    def _drill(self, sample: Sample, *, failover: str) -> list[Result]:
        with sandbox(sample.definition) as made:
            scenario = Scenario(sample=sample, sandbox=made, say=lambda line: self.stdout.write(f"  {line}"))
            trials = scenario.run()
            if failover:
                fail_over(scenario, failover)
        results = [judge(fault, trials[fault], sample.definition) for fault in FAULTS if fault in trials]
        for result in results:
            self.stdout.write(f"{'passed' if result.passed else 'FAILED'}  {FAULTS[result.fault]}. {result.says}")
        return results

    def _keep(self, job: JobType, results: list[Result], *, place: str, file: Path | None) -> None:
        found = evidence_files.evidence_of(job, results, place=place)
        with decided(self.stderr.write):
            evidence_files.record(found, reason=f"drilled in {place}")
        if file is not None:
            evidence_files.write(found, file)
            self.stdout.write(f"In production: fencewatch drill --record {file} --reason=...")

    def _record(self, file: Path, *, reason: str) -> None:
        if not reason.strip():
            raise CommandError("enter a reason: --reason.")
        found = evidence_files.read(file)
        with decided(self.stderr.write):
            evidence_files.record(found, reason=reason)
        self.stdout.write(f"The drill of {found.job_type} in {found.place} is on record.")


def _can_be_written(file: Path) -> bool:
    if file.exists():
        return not file.is_dir() and os.access(file, os.W_OK)
    return file.parent.is_dir() and os.access(file.parent, os.W_OK)

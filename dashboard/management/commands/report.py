"""`fencewatch report`: compare a provider's file with unknown items. The token says which person does it."""

from argparse import ArgumentParser
from pathlib import Path
from typing import Any

from django.conf import settings
from django.core.management.base import BaseCommand, CommandError

from fencewatch.dashboard.management.caller import Caller
from fencewatch.dashboard.pages.report_findings import findings_of
from fencewatch.dashboard.people.access import TooSlow
from fencewatch.workitems.operations.sentences import why
from fencewatch.workitems.queries.figures import BadFilter, Filters
from fencewatch.workitems.reports import reports
from fencewatch.workitems.reports.columns import read
from fencewatch.workitems.reports.provider_file import ENCODINGS, describe
from fencewatch.workitems.reports.table import BadFile
from fencewatch.workitems.states import State


class Command(BaseCommand):
    help = (
        "Compare a provider's CSV file with the unknown items of a job type, and say what it proves. FENCEWATCH_TOKEN or a"
        " file contains your token (`fencewatch token add`). Run it on a host that serves the pages."
    )

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("file", type=Path)
        parser.add_argument("--job-type", required=True)
        parser.add_argument("--encoding", choices=[name for name in ENCODINGS if name], default="")
        parser.add_argument("--prepare", action="store_true", help="make a batch of the verdicts; nothing changes yet")
        parser.add_argument("--token-file", type=Path, help="file with the token, instead of FENCEWATCH_TOKEN")

    def handle(self, *args: Any, **options: Any) -> None:
        caller = Caller(options["token_file"])
        try:
            unknown = Filters(states=(State.UNKNOWN,), job_types=(options["job_type"],))
        except BadFilter as error:
            raise CommandError(str(error)) from None
        with caller.where_items(unknown):
            self._compare(caller, options)

    def _compare(self, caller: Caller, options: dict[str, Any]) -> None:
        try:
            with options["file"].open("rb") as file:
                described = describe(file, encoding=options["encoding"])
                with caller.context(writes=True):
                    report = reports.keep(file, described, job_type=options["job_type"], tenant=None)
                    columns = reports.remembered(options["job_type"], described)
                if report is None:
                    raise CommandError(why("not_permitted"))
                if columns is None:
                    raise CommandError(f"say what its columns mean, once: {settings.URL}/reports/{report}/")
                lines = read(file, described, columns)
            with caller.context(writes=True):
                reports.compare(report, lines, columns, lines.covers)
                found, kept = findings_of(report), reports.find(report)
                batch = reports.make_batch(kept) if kept and options["prepare"] else None
        except (OSError, BadFile, TooSlow, reports.NoBatch) as error:
            raise CommandError(str(error)) from None
        self.stdout.write("\n".join(f"{one.count:>8,}  {one.title}. {one.meaning}" for one in found))
        if batch:
            self.stdout.write(f"Nothing has changed yet. Next: fencewatch batch start {batch} --reason …")

"""`fencewatch restored`: resume a database after a restore, a copy or a move."""

import re
from argparse import ArgumentParser, ArgumentTypeError
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from django.core.management.base import CommandError

from fencewatch.workitems.conf.databases import NAME_PATTERN
from fencewatch.workitems.db.guards import versions
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.restores import epochs
from fencewatch.workitems.features.restores.resuming import resume
from fencewatch.workitems.maintenance.per_shard import served
from fencewatch.workitems.management import embedded
from fencewatch.workitems.management.terminal import PlainCommand
from fencewatch.workitems.text.times import duration_in, parse_time

MAX_HOURS = 24 * 90
MAX_REASON = 2000


class Command(PlainCommand):
    help = (
        "Start a new epoch after a restore, a copy or a move of the database (as the owner role). Unless the high-water"
        " mark proves that nothing was lost, open work is then in doubt: it is looked up at its target, or waits for an"
        " operator. Stop the old server first."
    )
    expected_errors = (FencewatchError,)

    def add_arguments(self, parser: ArgumentParser) -> None:
        parser.add_argument("--reason", default="", help="why, for the audit log")
        parser.add_argument(
            "--resend-hours",
            type=_hours,
            default=epochs.RESEND_HOURS,
            metavar="HOURS",
            help="how long producers may resend lost operations; until then new ones are in doubt too (default: 24)",
        )
        parser.add_argument(
            "--since",
            type=_moment,
            metavar="TIME",
            help="when the backup was made, such as 2026-03-01T02:00Z (default: the last check-in in the backup)",
        )
        parser.add_argument(
            "--without",
            action="append",
            default=[],
            type=_database,
            metavar="DATABASE",
            help="do not query this shard for tenant locations, because it is gone or this is a staging copy",
        )
        how = parser.add_mutually_exclusive_group()
        for flag, text in (
            ("--lost", "assume that work was lost, whatever the high-water mark says"),
            (
                "--nothing-lost",
                "after a planned move that no mark can verify: resume once two users attest that nothing was lost",
            ),
            ("--suspend", "suspend the database, such as a file-level copy on staging"),
            ("--end-resend", "end the resend period now"),
        ):
            how.add_argument(flag, action="store_true", help=text)

    def handle(self, *args: Any, **options: Any) -> None:
        if len(served()) > 1:
            raise CommandError(f"name the database that was restored, as in `fencewatch --in {served()[-1]} restored`.")
        if len(options["reason"]) > MAX_REASON:
            raise CommandError(f"the reason has more than {MAX_REASON:,} characters.")
        embedded.require_own_database(say=self.stdout.write)
        with embedded.database():
            self._run(options)

    def _run(self, options: dict[str, Any]) -> None:
        if why_not := versions.why_not_run("owner"):
            raise CommandError(why_not)
        if options["suspend"]:
            epochs.suspend(reason=options["reason"])
            self.stdout.write("Suspended. Nothing acts until `fencewatch restored`.")
        elif options["end_resend"]:
            ended = epochs.end_resend_period(reason=options["reason"])
            self.stdout.write("New operations count as new from now on." if ended else "No resend period runs.")
        else:
            flags = ("reason", "lost", "nothing_lost", "since", "resend_hours", "without")
            resume(say=self.stdout.write, **{flag: options[flag] for flag in flags})


def _database(text: str) -> str:
    if not re.fullmatch(NAME_PATTERN, text):
        raise ArgumentTypeError("must be the name of a database, such as east")
    return text


def _hours(text: str) -> float:
    with suppress(ArgumentTypeError):
        if 0 <= (hours := duration_in("hours", example=24, whole=False)(text)) <= MAX_HOURS:
            return hours
    raise ArgumentTypeError(f"must be a number from 0 to {MAX_HOURS}, such as 24 or 24h")


def _moment(text: str) -> datetime:
    try:
        moment = parse_time(text)
    except ValueError:
        moment = None
    if moment is None or moment.tzinfo is None or not datetime(2000, 1, 1, tzinfo=UTC) < moment < datetime.now(UTC):
        raise ArgumentTypeError("must be a past time with its time zone, such as 2026-03-01T02:00Z")
    return moment

"""The flag `--until` of the commands that give roles and teams."""

import datetime
from argparse import ArgumentParser
from typing import Any

from django.core.management.base import CommandError

from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.text.times import in_utc, pasted_time


def add_until(parser: ArgumentParser) -> None:
    """Add the flag `--until` to a subcommand."""
    parser.add_argument(
        "--until",
        metavar="DATE",
        help="when it ends: a day (at 00:00 UTC) or a time (default: never, also if it had an end)",
    )


def end_of(options: dict[str, Any]) -> datetime.datetime | None:
    """Return the time in `--until`, or None. Raises CommandError unless it is in the database's future."""
    if options.get("until") is None:
        return None
    try:
        until = pasted_time(options["until"])
    except ValueError:
        raise CommandError("--until takes a day such as 2027-03-01, or a time such as 2027-03-01T18:00Z.") from None
    if not fetch_value("SELECT fencewatch.in_force(%s)", [until], using="owner"):
        raise CommandError("the time in --until has passed. A day means its beginning, 00:00 UTC.")
    return until


def until_words(until: datetime.datetime | None) -> str:
    """Return `, until 2027-03-01 00:00 UTC`, or "" if there is no end."""
    return f", until {in_utc(until):%Y-%m-%d %H:%M} UTC" if until else ""

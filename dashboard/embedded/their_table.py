"""The options and first steps that `fencewatch attach` and `watch` share: naming the team's table, and checking it."""

import contextlib
import os
import re
import shlex
import threading
from argparse import ArgumentParser
from collections.abc import Mapping, Sequence
from dataclasses import dataclass
from typing import Any
from urllib.parse import unquote

import psycopg
from psycopg.conninfo import make_conninfo

from fencewatch.dashboard.embedded.serving import Say
from fencewatch.workitems.features.mirror import proposal
from fencewatch.workitems.features.mirror.names import USUAL_TABLE, Names, names_of
from fencewatch.workitems.features.mirror.reader import Reader, Scan
from fencewatch.workitems.features.mirror.source import CannotWatch, Source, cause_of, parse_url
from fencewatch.workitems.features.mirror.table import Table
from fencewatch.workitems.text.times import duration_in

LONGEST_CLAIM_SECONDS = 300
YEAR_SECONDS = 365 * 24 * 60 * 60
_SECRETS = ("password", "sslpassword")
_SESSION_VARIABLES = ("PGTZ", "PGDATESTYLE", "PGGEQO")  # libpq applies them to each connection, and has no keyword


class Unreadable(CannotWatch):
    """The team's database gave no answer, or an error."""


def add_mapping_options(parser: ArgumentParser) -> None:
    """Add the options that describe the team's table."""
    repeated: dict[str, Any] = {"action": "append", "default": []}
    add = parser.add_argument
    add("--table", default="", metavar="NAME", help=f"the table, as SQL names it (default: {USUAL_TABLE})")
    add("--column", metavar="NAME=YOURS", help="your name for a column, such as operation_id=id", **repeated)
    add("--state", metavar="NAME=YOURS", help="your name for a state, such as claimed=running", **repeated)
    add("--time-zone", default="", metavar="ZONE", help="zone of naive timestamps (default: the database's)")
    add(
        "--longest-claim",
        type=duration_in("seconds", example=LONGEST_CLAIM_SECONDS),
        metavar="SECONDS",
        help=f"a claim that is held for longer counts as stalled, despite heartbeats (default: {LONGEST_CLAIM_SECONDS})",
    )


@dataclass(frozen=True, kw_only=True)
class Given:
    """The command-line options for the team's table. `others` holds all its options but the mapping, as pairs."""

    command: str
    names: Names
    longest_claim_seconds: int | None
    others: Sequence[tuple[str, str]]

    @classmethod
    def parse(cls, command: str, options: Mapping[str, Any], *, others: Sequence[str]) -> "Given":
        """Read the parsed `options` of `command`, whose further flags are `others`. Raises CannotWatch."""
        if options["longest_claim"] is not None and not 1 <= options["longest_claim"] <= YEAR_SECONDS:
            raise CannotWatch(f"--longest-claim takes seconds, from 1 to {YEAR_SECONDS}.")
        values = {name.replace("_", "-"): options[name] for name in (*others, "longest_claim")}
        return cls(
            command=command,
            names=names_of(
                options["table"], columns=options["column"], states=options["state"], time_zone=options["time_zone"]
            ),
            longest_claim_seconds=options["longest_claim"],
            others=[
                (f"--{name}", str(one))
                for name, value in values.items()
                for one in (value if isinstance(value, list) else [value])
                if one is not None
            ],
        )

    def check(self, address: Mapping[str, str], *, stored: Names | None = None, acts: bool) -> Table:
        """Inspect the table under the `stored` mapping, as changed by this one. Raises CannotWatch or Unreadable."""
        with contextlib.closing(Source(address, ends=threading.Event())) as source:
            source.is_in_a_hurry = True
            try:
                table = proposal.check(source, self.names.over(stored or Names()), acts=acts)
                if acts and table.resolved != stored:
                    _try_scan(source, table)
            except proposal.NeedsMapping as refusal:
                raise CannotWatch(f"{refusal}\n{self._proposing(refusal.proposed)}") from None
            except psycopg.Error as error:
                raise Unreadable(f"the database cannot be read: {cause_of(error)}.") from None
        return table

    def _proposing(self, proposed: Names) -> str:
        """Return this command line with the mapping `proposed`, and without passwords."""
        words, notes = ["fencewatch", self.command], ""
        for flag, value in self.others:
            shown = _without_password(value) if flag.endswith("url") else value
            words += [f"{flag}={shown}"] if shown.startswith("-") else [flag, shown]
            if shown != value:
                where = "Put it back, or set PGPASSWORD" if flag == "--url" else "Put it back"
                notes += f"\nThe password of {flag} is left out. {where}."
        words += proposed.options
        for usual, yours in self.names.columns.items():
            words += ["--column", f"{usual}={yours}"] if usual == yours else []  # it may undo a stored name
        return f"This mapping seems to fit. Check it, and then run:\n\n  {shlex.join(words)}\n{notes}".rstrip()


def _try_scan(source: Source, table: Table) -> None:
    """Read the first slice of a scan, which raises most of what a whole one would."""
    with contextlib.suppress(psycopg.errors.QueryCanceled, psycopg.errors.LockNotAvailable):
        next(Reader(source).read(Scan(table=table)))


def _without_password(url: str) -> str:
    parts = parse_url(url)
    kept = {name: value for name, value in parts.items() if name not in _SECRETS}
    if kept == parts:
        return url
    start, _, query = re.sub(r"^(\w+://[^:@/]*):[^@/]*@", r"\1@", url).partition("?")
    query = "&".join(pair for pair in query.split("&") if unquote(pair.partition("=")[0]) not in _SECRETS)
    short = f"{start}?{query}" if query else start
    with contextlib.suppress(CannotWatch):
        if parse_url(short) == kept:
            return short
    return make_conninfo(**kept)


def describe(table: Table, *, say: Say) -> None:
    """Say what the dashboard cannot show of this table."""
    if table.absent:
        say(f"It has no column for {', '.join(table.absent)}. Map columns with other names by --column.")
    if table.relation.hides_rows:
        say(f"It has row security, so the role {table.relation.role} may not see all rows.")


def take_libpq_variables() -> dict[str, str]:
    """Remove and return libpq's variables, such as PGPASSWORD, so that they apply only to the team's database."""
    for variable in _SESSION_VARIABLES:
        os.environ.pop(variable, None)
    options = psycopg.pq.Conninfo.get_defaults()
    named = {option.keyword.decode(): option.envvar.decode() for option in options if option.envvar}
    return {keyword: os.environ.pop(variable) for keyword, variable in named.items() if variable in os.environ}

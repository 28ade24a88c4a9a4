"""The options and first steps that `fencewatch attach` and `watch` share: naming the team's table, and checking it."""

import contextlib
import os
import shlex
import threading
from argparse import ArgumentParser
from collections.abc import Callable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from pathlib import Path
from typing import Any, NamedTuple

import psycopg

from fencewatch.dashboard.embedded import queue_database, url_schema
from fencewatch.dashboard.embedded.chosen_mapping import NamesLeftOut, check_names, require_grants, require_time_zone
from fencewatch.dashboard.embedded.chosen_profile import Chosen, choose, is_spelling
from fencewatch.dashboard.embedded.first_draft import POLICY_ERRORS, offer_draft
from fencewatch.dashboard.embedded.table_notes import notes_on
from fencewatch.workitems.mirror.profiles import built_in
from fencewatch.workitems.mirror.profiles.drafting.draft_file import printable
from fencewatch.workitems.mirror.profiles.mistakes import UnfitSchema, check_profile
from fencewatch.workitems.mirror.scanning.reader import Reader
from fencewatch.workitems.mirror.scanning.scan import Scan
from fencewatch.workitems.mirror.table.catalog import find
from fencewatch.workitems.mirror.table.client_urls import read_url
from fencewatch.workitems.mirror.table.connection import CannotWatch, Source, cause_of
from fencewatch.workitems.mirror.table.names import USUAL_TABLE, Names, names_of
from fencewatch.workitems.mirror.table.profile import Description
from fencewatch.workitems.mirror.table.table import Table, inspect
from fencewatch.workitems.mirror.table.url_syntax import as_url
from fencewatch.workitems.text.times import duration_in

LONGEST_CLAIM_SECONDS = 300
PROFILE_CLAIM_SECONDS = 6 * 60 * 60  # such queues run long jobs, and their leases tell of a dead worker
YEAR_SECONDS = 365 * 24 * 60 * 60
_SESSION_VARIABLES = ("PGTZ", "PGDATESTYLE", "PGGEQO")  # libpq applies them to each connection, and has no keyword


class Unreadable(CannotWatch):
    """The team's database gave no answer, or an error."""


class Checked(NamedTuple):
    """An accepted table, and the lines to print about it."""

    table: Table
    notes: Sequence[str]


def add_mapping_options(parser: ArgumentParser) -> None:
    """Add the options that describe the team's table."""
    repeated: dict[str, Any] = {"action": "append", "default": []}
    add = parser.add_argument
    add(
        "--profile",
        default="",
        metavar="FILE",
        help="how to read and write the table: a TOML file, or the name of a built-in profile",
    )
    add(
        "--table",
        default="",
        metavar="NAME",
        help=f"the table, as SQL names it (default: the profile's, or {USUAL_TABLE})",
    )
    add("--column", metavar="NAME=YOURS", help="your name for a column, such as operation_id=id", **repeated)
    add("--state", metavar="NAME=YOURS", help="your name for a state, such as claimed=running", **repeated)
    add("--time-zone", default="", metavar="ZONE", help="the zone in which workers write timestamps that have none")
    add(
        "--longest-claim",
        type=duration_in("seconds", example=LONGEST_CLAIM_SECONDS),
        metavar="SECONDS",
        help=f"a claim that is held for longer counts as stalled, despite heartbeats (default: {LONGEST_CLAIM_SECONDS},"
        f" or {PROFILE_CLAIM_SECONDS} with a profile)",
    )


@dataclass(frozen=True, kw_only=True)
class Given:
    """The command-line options for the team's table. `others` holds all its options but the mapping, as pairs."""

    command: str
    profile: str
    names: Names
    longest_claim_seconds: int | None
    others: Sequence[tuple[str, str]]
    is_table_guessed: bool = False  # among the tables in the URL's schema

    @classmethod
    def parse(cls, command: str, options: Mapping[str, Any], *, others: Sequence[str]) -> Given:
        """Read the parsed `options` of `command`, whose further flags are `others`. Raises CannotWatch."""
        if options["longest_claim"] is not None and not 1 <= options["longest_claim"] <= YEAR_SECONDS:
            raise CannotWatch(f"--longest-claim takes seconds, from 1 to {YEAR_SECONDS}.")
        values = {name.replace("_", "-"): options[name] for name in (*others, "longest_claim")}
        return cls(
            command=command,
            profile=options["profile"],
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

    def check(
        self,
        address: Mapping[str, str],
        *,
        schemas: Sequence[str] = (),
        stored: Description | None = None,
        folder: Path = Path(),
        acts: bool,
    ) -> Checked:
        """Inspect the table as these options change what is `stored` in `folder`. Raises CannotWatch or Unreadable.

        A table is sought in the URL's `schemas` first.
        """
        chosen = choose(self.profile, self.names, stored, folder=folder)
        with reading(address) as source:
            schemas = url_schema.existing(source, schemas)
            sought = schemas or url_schema.of_attached(self.names.table, stored.table if stored else "")
            given = self._in_schemas(source, sought, chosen) if stored is None or self.names.table else self
            if given is not self:
                chosen = choose(given.profile, given.names, stored, folder=folder)
            if stored is None and not (self.names.columns or self.names.states):
                self._refuse_if_elsewhere(source, chosen.profile.table if chosen else given.names.table)
            table, notes = given._inspect(source, chosen, stored, acts=acts)
            return Checked(table, [*url_schema.note_on(table.name, schemas), *notes])

    def _in_schemas(self, source: Source, schemas: Sequence[str], chosen: Chosen | None) -> Given:
        """Return these options with the full name of their table, if one of the `schemas` has it."""
        name = chosen.profile.table if chosen else self.names.table
        if not name and (self.names.columns or self.names.states):
            name = USUAL_TABLE
        table = url_schema.table_named(source, name, schemas) if name else url_schema.likeliest_table(source, schemas)
        return replace(self, names=replace(self.names, table=table), is_table_guessed=not name) if table else self

    def _refuse_if_elsewhere(self, source: Source, table: str) -> None:
        """Raise CannotWatch, with the command to run instead, if the queue is in another database of the server."""
        if not (found := queue_database.find(source, table)):
            return
        flags = {"--profile": self.profile, "--table": self.names.table, "--time-zone": self.names.time_zone}
        options = [word for flag, value in flags.items() if value for word in (flag, value)]
        others = [(flag, value) for flag, value in self.others if flag != "--url"]
        lines = ["the URL's database has no queue that Fencewatch knows."]
        for address, finding in found:
            command = replace(self, others=[*others, ("--url", as_url(address))])._command(options)
            lines.append(f"{printable(finding)} To use that database, run:\n\n{command}\n")
        raise CannotWatch("\n".join((*lines, "If your jobs are in the URL's database, name their table by --table.")))

    def _inspect(self, source: Source, chosen: Chosen | None, stored: Description | None, *, acts: bool) -> Checked:
        notes: list[str] = []
        try:
            if chosen:
                table = chosen.check(source, acts=acts, say=notes.append)
            else:
                mapping = stored if isinstance(stored, Names) else None
                table = self._without_profile(source, mapping, acts=acts, say=notes.extend)
        except UnfitSchema as unfit:
            names = Names(table=unfit.profile.table, time_zone=unfit.profile.time_zone)
            draft = offer_draft(source, names, acts=acts, command=self._command)
            raise CannotWatch("\n".join((str(unfit), *draft))) from None
        if acts and table.resolved != stored:
            _try_scan(source, table)
        return Checked(table, [*notes, *notes_on(source, table, acts=acts)])

    def changes(self, stored: Description, *, folder: Path) -> bool:
        """Return whether these options change `stored`, as far as can be told without the team's database."""
        if chosen := choose(self.profile, self.names, stored, folder=folder):
            return chosen.changes(stored)
        wanted = self.names.over(stored) if isinstance(stored, Names) else stored
        return not is_spelling(wanted.table, of=stored.table) or replace(wanted, table=stored.table) != stored

    def claim_seconds(self, table: Table) -> int:
        """Return --longest-claim, or its default for this table."""
        return self.longest_claim_seconds or (LONGEST_CLAIM_SECONDS if table.mapped else PROFILE_CLAIM_SECONDS)

    def _without_profile(
        self, source: Source, stored: Names | None, *, acts: bool, say: Callable[[list[str]], None]
    ) -> Table:
        """Accept the table by a built-in profile or a mapping. If neither fits and none is given, draft a profile."""
        is_given = bool(stored or self.names.columns or self.names.states)
        may_be_library = not is_given and (self.names.table or not find(source, USUAL_TABLE))
        if may_be_library and (profile := built_in.recognise(source, self.names.table)):
            return check_profile(
                source, replace(profile, time_zone=self.names.time_zone or profile.time_zone), acts=acts
            )
        require_grants(source, self.names.over(stored or Names()), acts=acts)
        try:
            table = inspect(source, self.names.over(stored or Names()))
            if table.resolved != stored:  # no guess stops a mapping that has been accepted
                say(check_names(source, table, acts=acts))
        except (CannotWatch, *POLICY_ERRORS) as refusal:
            if not is_given:
                cause = [str(refusal)] if isinstance(refusal, NamesLeftOut) else []
                draft = offer_draft(source, self.names, acts=acts, command=self._command)
                raise CannotWatch("\n".join((*cause, *draft))) from None
            if stored or not isinstance(refusal, CannotWatch):
                raise
            raise CannotWatch(f"{refusal}\nWithout --column and --state, this command drafts a profile.") from None
        if acts:
            require_time_zone(source, table)
        return table

    def _command(self, options: Sequence[str]) -> str:
        """Return this command line with these `options` for the table, and without passwords."""
        words, notes = ["fencewatch", self.command], ""
        for flag, value in self.others:
            shown = _without_password(value) if flag.endswith("url") else value
            words += [f"{flag}={shown}"] if shown.startswith("-") else [flag, shown]
            if shown != value:
                where = "Put it back, or set PGPASSWORD" if flag == "--url" else "Put it back"
                notes += f"\nThe password of {flag} is left out. {where}."
        if self.is_table_guessed:
            notes += "\nThis is the likeliest table in the URL's schema. --table chooses another."
        return f"  {shlex.join([*words, *options])}\n{notes}".rstrip()


@contextlib.contextmanager
def reading(address: Mapping[str, str]) -> Iterator[Source]:
    """Connect to the team's database for the checks of a start. Its errors are raised as Unreadable."""
    with contextlib.closing(Source(address, ends=threading.Event())) as source:
        source.is_in_a_hurry = True
        try:
            yield source
        except psycopg.Error as error:
            raise Unreadable(f"the database cannot be read: {cause_of(error)}.") from None


def _try_scan(source: Source, table: Table) -> None:
    """Read the first slice of a scan, which raises most of what a whole one would."""
    with contextlib.suppress(psycopg.errors.QueryCanceled, psycopg.errors.LockNotAvailable):
        next(Reader(source).read(Scan(table=table)))


def _without_password(url: str) -> str:
    read = read_url(url)
    if read.faults:  # then it is unknown where its password is
        return "URL"
    return read.without_secrets if read.has_secret else url


def libpq_variables() -> dict[str, str]:
    """Return the connection parameters that libpq's variables, such as PGPASSWORD, give."""
    return {keyword: os.environ[variable] for keyword, variable in _libpq_names().items() if variable in os.environ}


def take_libpq_variables() -> dict[str, str]:
    """Remove and return libpq's variables, so that they apply only to the team's database."""
    taken = libpq_variables()
    for variable in (*_SESSION_VARIABLES, *_libpq_names().values()):
        os.environ.pop(variable, None)
    return taken


def _libpq_names() -> dict[str, str]:
    named = {one.keyword.decode(): one.envvar.decode() for one in psycopg.pq.Conninfo.get_defaults() if one.envvar}
    return {keyword: variable for keyword, variable in named.items() if variable not in _SESSION_VARIABLES}

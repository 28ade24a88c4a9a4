"""`fencewatch attach`, which mirrors an existing work table into a lasting installation, and serves its dashboard.

The installation is described by fencewatch.env. Its database is embedded, in the folder beside that file, or is the
one that --admin-url named.
"""

import contextlib
import os
import re
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from pathlib import Path
from urllib.parse import urlsplit

from django.conf import settings
from django.db import connections
from psycopg.conninfo import make_conninfo

from fencewatch.compat.variables import without_old
from fencewatch.dashboard.embedded import LASTING_DATABASE, LITTLE_HASHERS, lasting_database, postgres, their_table
from fencewatch.dashboard.embedded.installation import locked, require_port
from fencewatch.dashboard.embedded.processes import ServerFailed, why_not_bound
from fencewatch.dashboard.embedded.programs import DEFAULTS, programs
from fencewatch.dashboard.embedded.serving import Say, become_supervisor, until_signal
from fencewatch.dashboard.embedded.their_table import Checked, Given, Unreadable
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.foreign import job_types
from fencewatch.workitems.features.foreign.attached_rows import columns_of
from fencewatch.workitems.features.mirror import attachment, identities
from fencewatch.workitems.features.mirror.names import Names
from fencewatch.workitems.features.mirror.profile import Description
from fencewatch.workitems.features.mirror.source import parse_url
from fencewatch.workitems.features.project import database_setup, environment_file, setup_checks, urls
from fencewatch.workitems.features.project.urls import OWNER
from fencewatch.workitems.features.retention.announcements import of_defaults
from fencewatch.workitems.features.setup.setup_mirror import DATA, MirrorSetup, require_empty, user_names
from fencewatch.workitems.features.setup.setup_steps import ATTACHED, ON_THIS_MACHINE, place_of
from fencewatch.workitems.maintenance.config_files import bad_files, warn_of_names

BIND, URL, JOB_TYPES = "FENCEWATCH_BIND", "FENCEWATCH_URL", "FENCEWATCH_JOB_TYPES"
_LONGEST_CLAIM = "SELECT progress_seconds FROM fencewatch.job_type WHERE name = 'legacy'"
ORPHAN_SECONDS = 10  # for the dashboard of a killed command to give up its port


@dataclass(frozen=True, kw_only=True)
class Attach:
    """One run of `fencewatch attach`. The fields are the command's flags."""

    given: Given
    url: str | None
    admin_url: str | None
    users: Sequence[str]
    port: int | None
    job_types: str | None
    say: Say

    def run(self) -> None:
        """Create or upgrade the installation, and serve it until Ctrl-C. Raises FencewatchError or ServerFailed."""
        users, libpq = user_names(self.users), their_table.take_libpq_variables()
        with until_signal(), self._folder() as (folder, lock), contextlib.ExitStack() as stack:
            known = environment_file.read()
            is_embedded = self._is_embedded(known, folder / DATA)
            changes = self._changes(known, libpq)
            if is_embedded or OWNER not in known:
                _forget_other_installation()
            inherited = without_old(os.environ)
            bind = ({**ON_THIS_MACHINE, **known, **inherited} | changes)[BIND]
            _require_free(bind, seconds=ORPHAN_SECONDS if ATTACHED in known else 0)
            # Without a stored mapping, nothing is created before the table is accepted.
            is_new = ATTACHED not in known and not postgres.has_data(folder / DATA)
            checked = self._check(changes, known, stored=None) if is_new else None
            admin_url, child = self.admin_url, None
            if checked and admin_url:
                require_empty(admin_url, checked.table, owner_url=known.get(OWNER))
            if is_embedded:
                self.say("Starting the database and the dashboard, which can take half a minute ...")
                server = stack.enter_context(lasting_database.running(folder / DATA, known))
                admin_url, child = server.url(database=LASTING_DATABASE), (server.process.pid, server.log)
                settings.PASSWORD_HASHERS = LITTLE_HASHERS
            setup = MirrorSetup.of(admin_url, is_embedded=is_embedded, say=self.say)
            setup.run_with({} if ATTACHED in known else changes)
            self._attach(checked, changes, known)
            environment_file.write(_changed(environment_file.read(), changes))
            setup.add_users(users)
            if ATTACHED in known:  # before its first scan, a mirror knows no names
                warn_of_names(attaches=True)
            connections.close_all()
            variables = _changed({**DEFAULTS, **environment_file.read(), **inherited}, changes)
            url = variables.get(URL) or f"http://{bind}"
            welcome = f"\nThe dashboard is at {url if urlsplit(url).path else f'{url}/'}\nCtrl-C stops it."
            become_supervisor(programs(variables), bind=bind, welcome=welcome, lock=lock, postgres=child)

    @contextlib.contextmanager
    def _folder(self) -> Iterator[tuple[Path, int]]:
        """Yield the folder of fencewatch.env, and the descriptor that locks it against a second run."""
        if not environment_file.path().exists():
            environment_file.require_writable()
        folder = environment_file.path().absolute().parent
        with contextlib.ExitStack() as held:
            try:
                lock = held.enter_context(locked(folder, waits=False))
            except BlockingIOError:
                raise FencewatchError(
                    f"`fencewatch attach` runs in {folder} already. Stop it first, or use another folder."
                ) from None
            yield folder, lock

    def _is_embedded(self, known: Mapping[str, str], data: Path) -> bool:
        """Return whether the database is embedded. Refuse a fencewatch.env, `known`, of another installation."""
        file, has_data = environment_file.path(), postgres.has_data(data)
        setup_checks.require_valid(known)
        database = urls.parts(known.get(OWNER, "")).get("dbname")
        named = place_of(self.admin_url)["dbname"] if self.admin_url else None
        is_set_up = any(name in known for name in database_setup.VARIABLES.values())
        # `fencewatch setup` may have prepared the database, which --admin-url must then name.
        is_prepared = named is not None and named == database and "FENCEWATCH_PROJECT" not in known
        if is_set_up and ATTACHED not in known and not is_prepared:
            raise FencewatchError(f"{file} belongs to another installation. Run this in an empty folder.")
        if named and (has_data or database not in (None, named)):
            raise FencewatchError(
                f"this folder has an installation already, in {data.name if has_data else f'the database {database}'}."
                " Leave out --admin-url, or run this in an empty folder."
            )
        if database == LASTING_DATABASE and not has_data:
            raise FencewatchError(
                f"the data of {file} is missing from {data}. Restore it from a backup. To start anew, with other digests"
                f" and an empty audit log, delete {file} and {data.name}."
            )
        return not named and database in (None, LASTING_DATABASE)

    def _changes(self, known: Mapping[str, str], libpq: Mapping[str, str]) -> dict[str, str]:
        """Return the variables that the flags set. An empty one is to be removed."""
        if self.url is None and ATTACHED not in known:
            raise FencewatchError("name the database of your work table: --url postgresql://role@host/shop")
        url = known[ATTACHED] if self.url is None else self.url
        # A stored URL is complete, and PGHOST or PGPORT of another day must not redirect it.
        more = libpq if self.url else {name: value for name, value in libpq.items() if name == "password"}
        address = {**more, **parse_url(url)}
        changes = {ATTACHED: url if address == parse_url(url) else make_conninfo(**address)}
        if self.port is not None:
            require_port(self.port)
            former = {**ON_THIS_MACHINE, **known}
            host, _, port = former[BIND].rpartition(":")
            changes[BIND] = f"{host if port.isdecimal() else '127.0.0.1'}:{self.port}"
            if former[URL].startswith("http://"):  # with https, it is a proxy's
                changes[URL] = re.sub(r":\d+(?=/|$)", f":{self.port}", former[URL], count=1)
        if self.job_types is not None:
            is_beside = environment_file.path().absolute().parent == Path.cwd()  # then the folder stays movable
            changes[JOB_TYPES] = self.job_types if is_beside or not self.job_types else os.path.abspath(self.job_types)
        return changes

    def _check(
        self, changes: Mapping[str, str], known: Mapping[str, str], *, stored: Description | None
    ) -> Checked | None:
        """Check the team's table and the configured files. Return None if a table that is attached is out of reach."""
        checked, folder = None, environment_file.path().absolute().parent
        try:
            checked = self.given.check(parse_url(changes[ATTACHED]), stored=stored, folder=folder, acts=True)
        except Unreadable as error:
            if stored is None or changes[ATTACHED] != known.get(ATTACHED) or self.given.changes(stored, folder=folder):
                raise
            self.say(f"For now, {error} The pages show what was read last.")
        described = checked.table.resolved if checked else stored
        if file := changes.get(JOB_TYPES, os.environ.get(JOB_TYPES)):
            by_name = bool(described and described.stored["columns"].get("job_type"))
            job_types.require_fit(declared := job_types.read(Path(file), by_name=by_name), described)
            if checked:
                for job in declared:
                    job.require_columns(columns_of(checked.table))
        for why in bad_files():
            raise FencewatchError(why)
        return checked

    def _attach(self, checked: Checked | None, changes: Mapping[str, str], known: Mapping[str, str]) -> None:
        """Store how the table is read. Unless it is `checked`, check what is stored, as changed by the flags."""
        connections["owner"].ensure_connection()
        connection = connections["owner"].connection
        stored, seconds = attachment.stored_names(connection), self.given.longest_claim_seconds
        if checked is None or stored:
            checked = self._check(changes, known, stored=stored)
        if checked is None:
            attachment.set_longest_claim(connection, seconds=seconds)
            return
        table, notes = checked
        has_default = connection.execute(_LONGEST_CLAIM).fetchone() == (their_table.LONGEST_CLAIM_SECONDS,)
        if stored is None or (isinstance(stored, Names) and not table.mapped and has_default):
            seconds = self.given.claim_seconds(table)
        with their_table.reading(parse_url(changes[ATTACHED])) as source, connection.transaction():
            identities.follow(connection, source, table)
            attachment.attach(connection, table, longest_claim_seconds=seconds)
        self.say("\n".join((f"Attached to {table.name}.", *notes)))
        if stored is None:
            self.say(of_defaults())


def _changed(variables: Mapping[str, str], changes: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in {**variables, **changes}.items() if value or name not in changes}


def _forget_other_installation() -> None:
    """Remove the variables by which the caller's environment names the database, keys or users of an installation."""
    names = (*database_setup.VARIABLES.values(), "FENCEWATCH_SECRET_KEY", "FENCEWATCH_CONTEXT_KEY")
    others = ("OTHER_DATABASES", "REPLICAS", "PROJECT", "PEOPLE_TABLE", "PEOPLE_COLUMNS")
    for name in (*names, *(f"FENCEWATCH_{other}" for other in others)):
        os.environ.pop(name, None)


def _require_free(bind: str, *, seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while why_not := why_not_bound(bind):
        if time.monotonic() >= deadline:
            raise ServerFailed(f"{bind} cannot be used ({why_not}). Choose another port by --port.")
        time.sleep(0.1)

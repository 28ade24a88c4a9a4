"""`fencewatch attach`, which mirrors an existing work table into a lasting installation, and serves its dashboard.

The installation is described by fencewatch.env. Its database is embedded, in the folder beside that file, or is the
one that --admin-url named. Exported variables override the file, and with a database on a server they can replace it.
"""

import contextlib
import os
import re
import tempfile
import time
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from django.conf import settings
from django.db import connections

from fencewatch.compat.variables import without_old
from fencewatch.dashboard.embedded import (
    LASTING_DATABASE,
    LITTLE_HASHERS,
    chat_url,
    lasting_database,
    own_urls,
    postgres,
    second_table,
    their_role,
    their_table,
)
from fencewatch.dashboard.embedded.installation import locked, require_port
from fencewatch.dashboard.embedded.job_types_in_profile import file_in_place_of
from fencewatch.dashboard.embedded.processes import ServerFailed, why_not_bound
from fencewatch.dashboard.embedded.programs import DEFAULTS, programs
from fencewatch.dashboard.embedded.serving import Say, become_supervisor, until_signal
from fencewatch.dashboard.embedded.table_notes import as_list, kind_of
from fencewatch.dashboard.embedded.their_table import Checked, Given, Unreadable
from fencewatch.dashboard.embedded.their_url import OF_APPLICATION, TheirUrl
from fencewatch.dashboard.embedded.welcome import program, welcome
from fencewatch.workitems.conf import environment
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.foreign import job_types
from fencewatch.workitems.features.foreign.attached_rows import columns_of
from fencewatch.workitems.features.project import database_setup, environment_file, urls
from fencewatch.workitems.features.project.urls import OWNER
from fencewatch.workitems.features.retention.announcements import of_defaults
from fencewatch.workitems.features.setup.setup_mirror import (
    DATA,
    MirrorSetup,
    active_users,
    is_mirror,
    require_empty,
    user_names,
)
from fencewatch.workitems.features.setup.setup_steps import ATTACHED, ON_THIS_MACHINE, TWO_PEOPLE, place_of
from fencewatch.workitems.maintenance.config_files import bad_files, warn_of_names
from fencewatch.workitems.mirror.store import attachment, identities
from fencewatch.workitems.mirror.table.database_name import name_of
from fencewatch.workitems.mirror.table.names import Names, names_of
from fencewatch.workitems.mirror.table.profile import Description

BIND, URL, JOB_TYPES = "FENCEWATCH_BIND", "FENCEWATCH_URL", "FENCEWATCH_JOB_TYPES"
OPTIONS = "FENCEWATCH_ATTACH_OPTIONS"
_LONGEST_CLAIM = "SELECT progress_seconds FROM fencewatch.job_type WHERE name = 'legacy'"
ORPHAN_SECONDS = 10  # for the dashboard of a killed command to give up its port


class FolderInUse(FencewatchError):
    """Another command has locked the installation's folder."""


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
        """Create or upgrade the installation, and serve it until Ctrl-C. Raises FencewatchError or ServerFailed.

        If another run serves it already, and --user is the only option, add those users and return.
        """
        users, libpq = user_names(self.users), their_table.take_libpq_variables()
        exported = own_urls.take(environment_file.read(), say=self.say)
        try:
            self._serve(users, libpq, exported)
        except FolderInUse:
            if not self._add_to_running(users, exported):
                raise

    def _add_to_running(self, users: Sequence[str], exported: own_urls.Exported) -> bool:
        """Return False if there is more to do than to add users, or if the other run is not ready for them."""
        flags = {flag for flag, _ in self.given.others}
        if flags != {"--user"} or self.given.profile or self.given.names != names_of(""):
            return False
        is_embedded = postgres.has_data(environment_file.path().absolute().parent / DATA)
        setup = MirrorSetup.of(None, is_embedded=is_embedded, say=self.say)
        if not setup.under(exported.variables, replaces_file=False).connect_to_running():
            return False
        if is_embedded:
            settings.PASSWORD_HASHERS = LITTLE_HASHERS
        if not (logins := setup.add_users(users)):
            raise FencewatchError(
                "`fencewatch attach` runs here already, and each --user exists. `fencewatch changepassword NAME` sets a"
                " new password."
            )
        self.say("\n".join((*logins, "A new user may operate and approve in all tenants, and needs no restart.")))
        return True

    def _serve(self, users: Sequence[str], libpq: Mapping[str, str], exported: own_urls.Exported) -> None:
        has_file = not exported.replaces_file
        _require_temporary_folder()
        with until_signal(), self._folder(has_file=has_file) as (folder, lock), contextlib.ExitStack() as stack:
            in_file = environment_file.read() if has_file else {}
            known = {**in_file, **exported.variables}
            is_embedded = has_file and self._is_embedded(known, folder / DATA)
            theirs = TheirUrl.choose(
                flag=self.url,
                exported=environment.text(ATTACHED),
                stored=in_file.get(ATTACHED),
                of_application=os.environ.get(OF_APPLICATION),
                libpq=libpq,
            )
            for note in theirs.notes:
                self.say(note)
            changes, inherited = self._changes(known), without_old(os.environ)
            bind = ({**ON_THIS_MACHINE, **known, **inherited} | changes)[BIND]
            _require_free(bind, seconds=ORPHAN_SECONDS if ATTACHED in known else 0)
            # Without a stored mapping, nothing is created before the table is accepted.
            is_new = _is_new(known, in_file, folder / DATA)
            checked = self._check(theirs, changes, stored=None) if is_new else None
            admin_url, child = self.admin_url, None
            if checked and not is_embedded:
                require_empty(admin_url or known[OWNER], checked.table, owner_url=known.get(OWNER))
            if is_embedded:
                self.say("Starting Fencewatch's own database and the dashboard, which can take half a minute ...")
                server = stack.enter_context(lasting_database.running(folder / DATA, known))
                admin_url, child = server.url(database=LASTING_DATABASE), (server.process.pid, server.log)
                settings.PASSWORD_HASHERS = LITTLE_HASHERS
            setup = MirrorSetup.of(admin_url, is_embedded=is_embedded, say=self.say)
            setup = setup.under(exported.variables, replaces_file=exported.replaces_file)
            setup.run_with({} if ATTACHED in known else {ATTACHED: theirs.url, **changes})
            was_read = self._attach(checked, theirs, changes)
            if has_file:
                environment_file.write(_changed(environment_file.read(), changes))
                chat_url.remember(say=self.say)
                if was_read:  # so that a wrong password never replaces a right one
                    self._store(theirs)
            logins, names = setup.add_users(users), active_users()
            if len(names) == 1 and logins:
                self.say(f"\nThere is only one user. {TWO_PEOPLE}")
            if ATTACHED in known and not is_new:  # before its first scan, a mirror knows no names
                warn_of_names(attaches=True)
            connections.close_all()
            variables = _of_programs(inherited, changes | {ATTACHED: theirs.url, BIND: bind})
            url = variables.get(URL) or f"http://{bind}"
            text = welcome(url, logins=logins, users=names, has_file=has_file)
            become_supervisor(programs(variables), bind=bind, welcome=text, lock=lock, postgres=child)

    @contextlib.contextmanager
    def _folder(self, *, has_file: bool) -> Iterator[tuple[Path, int]]:
        """Yield the folder of fencewatch.env, and the descriptor that locks it against a second run."""
        if not has_file:  # then several runs share nothing in the folder
            with open(os.devnull) as nothing:
                yield Path.cwd(), nothing.fileno()
            return
        if not environment_file.path().exists():
            environment_file.require_writable()
        folder = environment_file.path().absolute().parent
        with contextlib.ExitStack() as held:
            try:
                lock = held.enter_context(locked(folder, waits=False))
            except BlockingIOError:
                raise FolderInUse(
                    f"`fencewatch attach` or `backup` runs in {folder} already. Let it end, or use another folder."
                    " To add a user to a running dashboard, give no option but --user."
                ) from None
            lasting_database.require_whole(folder)
            yield folder, lock

    def _is_embedded(self, known: Mapping[str, str], data: Path) -> bool:
        """Return whether the database is embedded. Refuse a fencewatch.env, `known`, of another installation."""
        file, has_data = environment_file.path(), postgres.has_data(data)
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
                " Leave out --admin-url. To move it with its users and its audit log, run `fencewatch backup create FILE`"
                " here, and `fencewatch backup restore FILE --admin-url URL` in an empty folder."
            )
        if database == LASTING_DATABASE and not has_data:
            raise FencewatchError(
                f"the data of {file} is missing from {data}. Restore it from a backup, by `fencewatch backup restore FILE`"
                f" in an empty folder. To start anew, with other digests and an empty audit log, delete {file} and"
                f" {data.name}."
            )
        return not named and database in (None, LASTING_DATABASE)

    def _changes(self, known: Mapping[str, str]) -> dict[str, str]:
        """Return the variables that --port and --job-types set. An empty one is to be removed."""
        changes = {}
        if self.port is not None:
            require_port(self.port)
            former = {**ON_THIS_MACHINE, **known, **os.environ}
            host, _, port = former[BIND].rpartition(":")
            changes[BIND] = f"{host if port.isdecimal() else '127.0.0.1'}:{self.port}"
            is_plain = URL in os.environ or OWNER not in known or environment.flag("FENCEWATCH_INSECURE_HTTP")
            if is_plain and former[URL].startswith("http://"):  # with https, it is a proxy's
                changes[URL] = re.sub(r":\d+(?=/|$)", f":{self.port}", former[URL], count=1)
        if self.job_types is not None:
            is_beside = environment_file.path().absolute().parent == Path.cwd()  # then the folder stays movable
            changes[JOB_TYPES] = self.job_types if is_beside or not self.job_types else os.path.abspath(self.job_types)
        return changes

    def _store(self, theirs: TheirUrl) -> None:
        """Keep the URL for later starts and other commands. One from the environment can do without that."""
        try:
            environment_file.write(environment_file.read() | {ATTACHED: theirs.url})
        except FencewatchError as error:
            if self.url:
                raise
            self.say(f"{error} So other commands and later starts need the same variables.")
            return
        if theirs.url != theirs.stored and "password" in theirs.address:
            self.say(
                f"\nYour database's URL, with its password, is kept in {environment_file.path()}, which only your"
                " user may read. `fencewatch backup create` leaves the password out."
            )

    def _check(self, theirs: TheirUrl, changes: dict[str, str], *, stored: Description | None) -> Checked | None:
        """Check the team's table and the configured files. Return None if a table that is attached is out of reach.

        If the profile declares job types, `changes` gets it as the job types file.
        """
        checked, folder = None, environment_file.path().absolute().parent
        try:
            check = partial(
                self.given.check, theirs.address, schemas=theirs.schemas, stored=stored, folder=folder, acts=True
            )
            checked = their_role.once_granted(check, say=self.say)
        except Unreadable as error:
            if stored is None or theirs.needs_proof or self.given.changes(stored, folder=folder):
                raise Unreadable(f"{error} {theirs.origin}") from None
            self.say(f"For now, {error} {theirs.origin} The pages show what was read last.")
        described = checked.table.resolved if checked else stored
        if own := file_in_place_of(changes.get(JOB_TYPES, os.environ.get(JOB_TYPES)), described, folder=folder):
            changes[JOB_TYPES] = own
        if file := changes.get(JOB_TYPES, os.environ.get(JOB_TYPES)):
            by_name = bool(described and described.stored["columns"].get("job_type"))
            job_types.require_fit(declared := job_types.read(Path(file), by_name=by_name), described)
            if checked:
                for job in declared:
                    job.require_columns(columns_of(checked.table))
        for why in bad_files():
            raise FencewatchError(why)
        return checked

    def _attach(self, checked: Checked | None, theirs: TheirUrl, changes: dict[str, str]) -> bool:
        """Store how the table is read, and return whether it could be reached.

        Unless it is `checked`, check what is stored, as changed by the flags.
        """
        connections["owner"].ensure_connection()
        connection = connections["owner"].connection
        stored, seconds = attachment.stored_names(connection), self.given.longest_claim_seconds
        if stored and self.given.names.table:  # before the check advises on how to map a second table
            with contextlib.suppress(Unreadable):
                second_table.refuse(connection, theirs, self.given.names.table)
        if checked is None or stored:
            checked = self._check(theirs, changes, stored=stored)
        if checked is None:
            attachment.set_longest_claim(connection, seconds=seconds)
            return False
        table, notes = checked
        if stored:
            second_table.refuse(connection, theirs, table.name)
        has_default = connection.execute(_LONGEST_CLAIM).fetchone() == (their_table.LONGEST_CLAIM_SECONDS,)
        if stored is None or (isinstance(stored, Names) and not table.mapped and has_default):
            seconds = self.given.claim_seconds(table)
        is_new_role = stored is None or their_role.has_changed(connection, theirs)
        with their_table.reading(theirs.address) as source:
            on_role = their_role.on_wide_role(source, table, program=program()) if is_new_role else ""
            with connection.transaction():
                identities.follow(connection, source, table)
                attachment.attach(connection, table, longest_claim_seconds=seconds)
        self.say(f"\nAttached to {table.name} in {name_of(theirs.address)}. {kind_of(table)}")
        if stored is None:
            notes = [*notes, f"Nothing is installed in your database. {of_defaults()}"]
        for paragraph in filter(None, ("\n".join(as_list(notes)), on_role)):
            self.say(f"\n{paragraph}")
        return True


def _changed(variables: Mapping[str, str], changes: Mapping[str, str]) -> dict[str, str]:
    return {name: value for name, value in {**variables, **changes}.items() if value or name not in changes}


def _is_new(known: Mapping[str, str], in_file: Mapping[str, str], data: Path) -> bool:
    """Return whether this is the first start. Refuse an exported URL that leads a later one to no mirror."""
    if known.get(OWNER) == in_file.get(OWNER):
        return ATTACHED not in known and not postgres.has_data(data)
    is_new = not is_mirror(known[OWNER])
    if is_new and ATTACHED in environment_file.read():
        raise FencewatchError(
            f"the exported {OWNER} overrides {environment_file.path()}, but its database mirrors no table. Unset the"
            " variables of that installation, or run this in another folder."
        )
    return is_new


def _of_programs(inherited: Mapping[str, str], changes: Mapping[str, str]) -> dict[str, str]:
    """Return the variables for the dashboard and the keeper: fencewatch.env, under the environment, under `changes`."""
    stored = environment_file.read()
    # The options may hold an administrator's URL.
    variables = _changed({**DEFAULTS, **stored, **inherited}, {**changes, OPTIONS: ""})
    is_default_url = URL not in environment.EXPORTED and variables.get(URL) == f"http://{stored.get(BIND)}"
    if is_default_url and (port := variables[BIND].rpartition(":")[2]).isdecimal():  # it follows an exported port
        variables[URL] = f"{variables[URL].rpartition(':')[0]}:{port}"
    return variables


def _require_temporary_folder() -> None:
    try:
        tempfile.gettempdir()
    except FileNotFoundError:
        raise FencewatchError("no folder takes temporary files. Name one in TMPDIR, such as /dev/shm.") from None


def _require_free(bind: str, *, seconds: float) -> None:
    deadline = time.monotonic() + seconds
    while why_not := why_not_bound(bind):
        if time.monotonic() >= deadline:
            raise ServerFailed(f"{bind} cannot be used ({why_not}). Choose another port by --port.")
        time.sleep(0.1)

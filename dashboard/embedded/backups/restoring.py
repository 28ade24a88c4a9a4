"""`fencewatch backup restore` of a file of `backup create`, into a new embedded database or an empty one of a server.

The roles and all data are one transaction, and fencewatch.env is written last. Until then, the file UNFINISHED keeps
`fencewatch attach` out, and tells a repeated restore what the killed one has left.
"""

import contextlib
import json
import os
import subprocess
import zipfile
from collections.abc import Iterator, Mapping
from dataclasses import dataclass
from pathlib import Path
from typing import Any

import psycopg

from fencewatch.dashboard.embedded import LASTING_DATABASE, lasting_database, postgres
from fencewatch.dashboard.embedded.backups import archive, durable, loading, named_files, passwords, trial
from fencewatch.dashboard.embedded.backups.named_files import OUTSIDE, PROFILE, PUBLISH
from fencewatch.dashboard.embedded.installation import FENCEWATCH, locked
from fencewatch.dashboard.embedded.lasting_database import UNFINISHED
from fencewatch.dashboard.embedded.serving import Say
from fencewatch.workitems.conf import role_names
from fencewatch.workitems.db.guards.versions import SCHEMA
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import database_setup, environment_file, installations, urls
from fencewatch.workitems.features.project.environment_lines import PREFIX, lines_of, spelled, variables_of
from fencewatch.workitems.features.project.restoring import BACKUP_ROLE
from fencewatch.workitems.features.setup.setup_mirror import DATA
from fencewatch.workitems.features.setup.setup_steps import ATTACHED, place_of
from fencewatch.workitems.mirror.table.connection import parse_url
from fencewatch.workitems.mirror.table.url_syntax import as_url

NEXT = """
This copy changes no row until you let it. To try it beside the original, on its own port and without notifications:

  {trial}

To replace the original, stop that for good first, or the two keep separate audit logs.

  fencewatch attach                  serves it
  fencewatch restored --reason WHY   lets it act, whether or not it is served"""
_ONE_AT_A_TIME = "SELECT pg_advisory_lock(hashtext('fencewatch backup restore'))"
_SCHEMA_ID = "SELECT oid::bigint FROM pg_namespace WHERE nspname = 'fencewatch'"
_ANY_TABLE = """
SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
 WHERE c.relkind IN ('r', 'p') AND n.nspname !~ '^(pg_|information_schema$)'
   AND NOT EXISTS (SELECT FROM pg_depend d WHERE (d.classid, d.objid, d.deptype) = (c.tableoid, c.oid, 'e'))
"""


def restore(file: Path, *, admin_url: str | None, say: Say) -> None:
    """Restore a backup into the folder of fencewatch.env. Raises FencewatchError or psycopg.Error."""
    folder = environment_file.path().absolute().parent
    at = place_of(admin_url) if admin_url is not None else None
    if at and at["dbname"] == LASTING_DATABASE:
        raise FencewatchError(f"the name {LASTING_DATABASE} is kept for embedded databases. Choose another one.")
    environment_file.require_writable()
    with lasting_database.explained("the restore is not finished"), contextlib.ExitStack() as stack:
        packed, manifest = stack.enter_context(archive.opened(file, name=file))
        if manifest.schema_version > SCHEMA:
            raise FencewatchError(
                f"{file} has schema {manifest.schema_version}, and this release only {SCHEMA}. Restore it with a newer one."
            )
        try:
            stack.enter_context(locked(folder, waits=False))
        except BlockingIOError:
            raise FencewatchError(f"another command runs in {folder}. Restore into an empty folder.") from None
        _Restore(folder, packed, manifest, say).run(at)
    say(f"Restored the installation as of {manifest.made_at}.")
    for note in manifest.notes:
        say(f"  note: {note}")
    if missing := [name for name in manifest.passwords if name not in parse_url(environment_file.read()[ATTACHED])]:
        say(f"  note: {passwords.how_to_add(missing)}")
    if stale := [name for name, value in environment_file.read().items() if os.environ.get(name, value) != value]:
        say(f"  note: remove these from the environment, which beats {environment_file.path()}: {', '.join(stale)}")
    say(NEXT.format(trial=trial.command(environment_file.read(), folder=folder)))


@dataclass(frozen=True)
class _Restore:
    folder: Path
    packed: zipfile.ZipFile
    manifest: archive.Manifest
    say: Say

    def run(self, at: Mapping[str, str] | None) -> None:
        self._require_room()
        text = self.packed.read(archive.VARIABLES).decode()
        secrets = passwords.ask_for(self.manifest.passwords, variables_of(text).get(ATTACHED, ""), administrator=at)
        self._erase_data()
        with contextlib.nullcontext(at) if at else self._embedded() as administrator:
            addresses = self._load(administrator)
            self._upgrade(addresses)
        self._write_files(text, addresses, secrets)
        (self.folder / UNFINISHED).unlink(missing_ok=True)
        durable.sync_folder(self.folder)

    def _require_room(self) -> None:
        """Refuse to replace anything but the database of an unfinished restore."""
        ours = [environment_file.path(), *([] if lasting_database.is_unfinished(self.folder) else [self.folder / DATA])]
        for path in filter(os.path.lexists, ours):
            raise FencewatchError(f"this folder has an installation already ({path.name}). Restore into an empty one.")
        for name in self.manifest.files:
            if (self.folder / name).exists() and (self.folder / name).read_bytes() != self._content(name):
                raise FencewatchError(f"{name} differs from the backup's. Move it away, or use an empty folder.")

    def _content(self, name: str) -> bytes:
        return self.packed.read(archive.FILES + name)

    def _erase_data(self) -> None:
        postgres.await_exit(folder=self.folder / DATA)
        postgres.erase_postgres(folder=self.folder / DATA)

    @contextlib.contextmanager
    def _embedded(self) -> Iterator[Mapping[str, str]]:
        """Yield the superuser of a new embedded database, which is removed again if the block fails."""
        lasting_database.forget_libpq_variables()
        durable.write(self.folder / UNFINISHED, b"{}")
        self.say("Starting a new database ...")
        try:
            with lasting_database.running(self.folder / DATA, {}) as server:
                yield urls.parts(server.url(database=LASTING_DATABASE))
        except BaseException:
            self._erase_data()
            (self.folder / UNFINISHED).unlink()
            raise
        durable.sync_folder(self.folder / DATA)

    def _load(self, at: Mapping[str, str]) -> dict[str, str]:
        """Make new roles and load the dump, unless a killed restore has committed that. Return the roles' URLs."""
        with database_setup.administrator({**at, "client_encoding": "UTF8"}) as connection:
            place = {"host": connection.info.host, "port": str(connection.info.port)}  # which PGHOST may have given
            place |= urls.direct_place(at, None, say=self.say)
            connection.execute(_ONE_AT_A_TIME)  # the server may still be committing for a killed command
            file = self.folder / UNFINISHED
            left = json.loads(file.read_bytes()) if file.exists() else {}
            if left.get("load") != self._load_id(connection):
                _require_empty(connection)
                left = {"prefix": installations.survey(connection).free(), "passwords": database_setup.passwords({})}
                with role_names.overridden(left["prefix"]):
                    self._commit(connection, left)
        return database_setup.addresses(place, left["passwords"], known={}, prefix=left["prefix"])

    def _load_id(self, connection: psycopg.Connection[Any]) -> str:
        """Return what tells this backup in this database from any other schema fencewatch."""
        schema = connection.execute(_SCHEMA_ID).fetchone()
        return f"{self.packed.getinfo(archive.DUMP).CRC} {connection.info.dbname} {schema}"

    def _commit(self, connection: psycopg.Connection[Any], roles: Mapping[str, Any]) -> None:
        def load() -> None:
            with self.packed.open(archive.DUMP) as dump:
                profile = self.manifest.places.get(PROFILE)
                loading.load(connection, dump, former=self.manifest.role_prefix, profile=profile)
            # Before the commit, so that no password is lost.
            durable.write(self.folder / UNFINISHED, json.dumps({**roles, "load": self._load_id(connection)}).encode())

        owner = database_setup.check(connection, knows_passwords=True)
        self.say(f"Making the roles {role_names.prefix()}_* and loading the data, in one transaction ...")
        scripts = [*database_setup.statements(None, {}, database=connection.info.dbname), role_names.apply(BACKUP_ROLE)]
        database_setup.commit(connection, scripts, as_member_of=owner, passwords=roles["passwords"], before_commit=load)

    def _upgrade(self, addresses: Mapping[str, str]) -> None:
        """Check that the roles can sign in, and migrate what an earlier release or other roles have installed."""
        prefix = role_names.prefix(addresses)
        try:
            for address in addresses.values():
                database_setup.connect(address).close()
        except psycopg.OperationalError as error:
            raise FencewatchError(
                f"the new roles cannot sign in. Let pg_hba.conf accept passwords of the roles {prefix}_*, and repeat this:"
                f" {' '.join(str(error).split())}"
            ) from None
        if (self.manifest.schema_version, self.manifest.role_prefix) == (SCHEMA, prefix):
            return
        self.say("Bringing the tables up to date ...")
        inherited = {name: value for name, value in os.environ.items() if not name.startswith(PREFIX)}
        done = subprocess.run(
            [*FENCEWATCH, "migrate", "--verbosity=0"],
            env={**inherited, **addresses, "FENCEWATCH_ENV_FILE": str(environment_file.path())},
            capture_output=True,
            text=True,
            check=False,
        )
        if done.returncode:
            raise FencewatchError(f"the restored tables could not be upgraded: {done.stderr.strip()[-1000:]}")

    def _write_files(self, text: str, addresses: Mapping[str, str], secrets: Mapping[str, str]) -> None:
        """Write the backup's files, and its fencewatch.env, `text`, with the new roles and the application's secrets."""
        places, names = dict(self.manifest.places), self.manifest.files
        if store := self._surviving_store():
            names = [name for name in names if not self._is_seal(name)]
            places[PUBLISH] = str(store)
            self.say(f"  note: seals stay published to {store}.")
        elif PUBLISH in places:
            (self.folder / places[PUBLISH]).mkdir(mode=0o700, parents=True, exist_ok=True)
            self.say(f"  note: seals are published to {places[PUBLISH]}. Copy later ones there, if any have survived.")
        for name in names:
            durable.write(self.folder / name, self._content(name))
        variables = named_files.relocated(variables_of(text), places, folder=self.folder) | dict(addresses)
        if secrets:
            variables[ATTACHED] = as_url({**parse_url(variables[ATTACHED]), **secrets})
        heading, *others = (str(line) for line in lines_of(text) if not line.name.startswith(PREFIX))
        ours = (f"{name}={spelled(value)}\n" for name, value in variables.items())
        durable.write(environment_file.path().absolute(), "".join([heading, *ours, *others]).encode())

    def _is_seal(self, name: str) -> bool:
        return name.startswith(f"{self.manifest.places[PUBLISH]}/") and name.endswith(".note")

    def _surviving_store(self) -> Path | None:
        """Return the original's outside folder of seals if it is here. Its later seals show what the backup lacks."""
        place = self.manifest.places.get(PUBLISH, "")
        if not place.startswith(f"{OUTSIDE}/") or not os.path.isdir(place.removeprefix(OUTSIDE)):
            return None
        seals = [name.removeprefix(OUTSIDE) for name in self.manifest.files if self._is_seal(name)]
        return Path(place.removeprefix(OUTSIDE)) if all(map(os.path.exists, seals)) else None


def _require_empty(connection: psycopg.Connection[Any]) -> None:
    name = connection.info.dbname
    if connection.execute(_SCHEMA_ID).rowcount:
        raise FencewatchError(f"the database {name} has a schema fencewatch. Restore into a new, empty one.")
    if table := connection.execute(_ANY_TABLE).fetchone():
        raise FencewatchError(f"--admin-url must name an empty database, but {name} has {table[0]}.")
    if (encoding := connection.info.parameter_status("server_encoding")) != "UTF8":
        raise FencewatchError(f"the database {name} has the encoding {encoding}. Create it with ENCODING 'UTF8'.")

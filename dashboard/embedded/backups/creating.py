"""`fencewatch backup create`, which writes an attached installation to one file, whether or not it runs."""

import contextlib
import os
import shlex
import zipfile
from collections.abc import Collection, Iterator, Mapping
from datetime import UTC
from pathlib import Path

from fencewatch.dashboard.embedded import LASTING_DATABASE, lasting_database, own_urls, their_table
from fencewatch.dashboard.embedded.backups import archive, dumping, durable, passwords
from fencewatch.dashboard.embedded.backups.named_files import JOB_TYPES, PUBLISH, NamedFiles
from fencewatch.dashboard.embedded.serving import Say
from fencewatch.dashboard.embedded.their_url import TheirUrl, place
from fencewatch.version import __version__
from fencewatch.workitems.conf import environment, role_names
from fencewatch.workitems.conf.private_file import read_private
from fencewatch.workitems.db.guards import versions
from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.project import database_setup, environment_file, unknown_settings, urls
from fencewatch.workitems.features.project.environment_lines import (
    HEADING,
    PREFIX,
    is_earlier_heading,
    lines_of,
    spelled,
    variables_of,
)
from fencewatch.workitems.features.project.urls import OWNER
from fencewatch.workitems.features.setup.setup import CONTEXT_KEY, SECRET_KEY
from fencewatch.workitems.features.setup.setup_steps import ATTACHED, place_of

# These belong to this host, this shell or this database server. A copy must not reach the original through them.
_LEFT_OUT = {
    *database_setup.VARIABLES.values(),
    *(PREFIX + name for name in ("ENV_FILE", "MARK_FILE", "STATIC_ROOT", "PYTHON", "RELEASE", "IN", "TOKEN")),
    *(PREFIX + name for name in ("SUPERUSER_URL", "REPLICAS", "OTHER_DATABASES", "PROJECT", "PEOPLE_TABLE")),
    "FENCEWATCH_ATTACH_OPTIONS",  # the installation has stored their effect, and they may name its former server
}
_FACTS = """
SELECT coalesce(e.installation::text, ''), e.number, (SELECT coalesce(max(entry_id), 0) FROM fencewatch.audit_entry),
       now(), coalesce(a.names ->> 'source', ''), (SELECT coalesce(max(seal_id), 0) FROM fencewatch.audit_seal),
       EXISTS (SELECT FROM fencewatch.audit_publication),
       EXISTS (SELECT FROM fencewatch.job_type WHERE operation_prefix IS NOT NULL)
  FROM fencewatch.attachment a, fencewatch.epoch e ORDER BY e.number DESC LIMIT 1
"""
# A restore of the team's table suspends too, but casts no doubt on this database.
_IS_SUSPENDED = """
SELECT FROM (SELECT identity FROM fencewatch.epoch ORDER BY number DESC LIMIT 1) e
 WHERE e.identity <> fencewatch.database_identity() OR fencewatch.suspension() <> 'table_restored'
"""


def create(file: Path, *, admin_url: str | None, say: Say) -> None:
    """Write the backup. An earlier one stays until the new one is whole. Raises FencewatchError or psycopg.Error."""
    folder = environment_file.path().absolute().parent
    lasting_database.require_whole(folder)
    own_urls.require_same_installation(environment_file.read(), _exported(), say=say)
    variables = _variables()
    url, notes = their_url()
    variables[ATTACHED], secrets = passwords.taken_from(url)
    text, omitted = _as_text({name: variables[name] for name in variables if name not in _LEFT_OUT}, secrets.values())
    files = NamedFiles(folder, variables_of(text))
    files.notes += [*notes, *omitted, *_about_environment(variables)]
    with lasting_database.explained("no backup was made"):
        if not file.absolute().parent.is_dir():
            raise FencewatchError(f"the folder {file.parent} does not exist.")
        seals = files.seals()
        with _reader(variables, admin_url) as at, dumping.snapshot(at) as snapshot:
            manifest = _manifest(snapshot, files, seals=seals, prefix=role_names.prefix(variables))
            # An exported URL may get its password from a PGPASSWORD that this shell lacks.
            manifest.passwords = list(secrets) or ([] if ATTACHED in environment_file.read() else ["password"])
            _require_replaceable(file, manifest, owner_url=_variables()[OWNER])  # an embedded port may have changed
            _write(file, manifest, snapshot, files, variables=text)
    held = ", ".join(["the database", "the settings and keys", *manifest.places.values()])
    say(f"Wrote {file} ({file.stat().st_size / 1e6:,.1f} MB) as of {manifest.made_at}, with {held}.")
    for note in manifest.notes:
        say(f"  note: {note}")
    if manifest.passwords:
        say("It leaves out the password of your application's database. A restore asks for that.")
    say(f"Keep it private. To restore it, in an empty folder: fencewatch backup restore {shlex.quote(file.name)}")


def _exported() -> dict[str, str]:
    ours = {*environment_file.read(), *(PREFIX + name for name in unknown_settings.KNOWN)}
    return {name: value for name, value in os.environ.items() if name in ours and name in environment.EXPORTED}


def _overridden_keys(variables: Mapping[str, str]) -> dict[str, str]:
    """Return the keys of fencewatch.env that `variables` replace. Stored data may be encrypted under either."""
    known = environment_file.read()
    return {name: known[name] for name in (SECRET_KEY, CONTEXT_KEY) if name in known and known[name] != variables[name]}


def _about_environment(variables: Mapping[str, str]) -> Iterator[str]:
    """Yield notes on what was exported, because this shell need not have the variables of the running service."""
    taken = {name for name, value in _exported().items() if variables.get(name) == value} - _LEFT_OUT
    yield (
        f"Of the environment, the backup has {', '.join(sorted(taken)) or 'no setting'}. If `fencewatch attach` is"
        " started with other variables, keep them and the files that they name."
    )
    for name in _overridden_keys(variables):
        yield f"The exported {name} differs from the stored one, which the backup's fencewatch.env has as a comment."


def _variables() -> dict[str, str]:
    """Return the installation's variables as `fencewatch attach` would take them. Raises FencewatchError."""
    known = environment_file.read()
    variables = known | _exported()
    if urls.names(known.get(OWNER), LASTING_DATABASE):  # exported keys are another installation's
        variables |= {name: known[name] for name in (OWNER, SECRET_KEY, CONTEXT_KEY) if name in known}
    if missing := [name for name in (ATTACHED, OWNER, SECRET_KEY, CONTEXT_KEY) if not variables.get(name)]:
        raise FencewatchError(
            f"{missing[0]} is not set. Run this in the folder of `fencewatch attach`, with the variables that it gets."
            " Any other installation is backed up with pg_dump: see `fencewatch backup allow --help`."
        )
    if unfit := [name for name, value in variables.items() if not environment_file.can_hold(value)]:
        raise FencewatchError(f"a backup cannot hold {unfit[0]}, which is not one line of text.")
    return variables


def their_url() -> tuple[str, list[str]]:
    """Return the table's URL for the backup, and notes on it. A stored one comes first: a start has proved it."""
    stored = environment_file.read().get(ATTACHED)
    exported = environment.text(ATTACHED) if ATTACHED in environment.EXPORTED else None
    if stored:
        ignored = f"The backup has the {ATTACHED} of {environment_file.path()}. The exported one leads elsewhere."
        return stored, [ignored] if exported and place(exported) != place(stored) else []
    return TheirUrl.choose(flag=None, exported=exported, stored=None, libpq=their_table.libpq_variables()).url, []


@contextlib.contextmanager
def _reader(variables: Mapping[str, str], admin_url: str | None) -> Iterator[dict[str, str]]:
    """Yield the libpq parameters of the role that dumps."""
    owner = urls.parts(variables[OWNER])
    if owner.get("dbname") == LASTING_DATABASE:
        if admin_url:
            raise FencewatchError("this installation's database is embedded. Leave out --admin-url.")
        with lasting_database.reachable() as superuser:
            yield superuser
        return
    if not admin_url:
        raise FencewatchError(f"this installation's database is on a server. {dumping.WHO_MAY}")
    at = place_of(admin_url, database=owner["dbname"])
    with database_setup.administrator(at) as theirs, database_setup.connect(variables[OWNER]) as ours:
        if len({one.execute("SELECT pg_postmaster_start_time()").fetchone() for one in (theirs, ours)}) > 1:
            raise FencewatchError(f"--admin-url leads to another server than {OWNER}.")
    yield at


def _manifest(snapshot: dumping.Snapshot, files: NamedFiles, *, seals: set[Path], prefix: str) -> archive.Manifest:
    version = versions.read(snapshot.connection.cursor())
    if not version or not (facts := snapshot.connection.execute(_FACTS).fetchone()):
        raise FencewatchError("no table is attached yet. Let `fencewatch attach` finish its first start.")
    installation, epoch, newest_entry, at, profile, newest_seal, has_published, has_job_types = facts
    files.add_configuration(profile=profile)
    files.add_seals(earlier=seals, newest=newest_seal)
    unset = [
        f"The installation has used {name}, which was not set for the backup. Its files are left out."
        for name, is_used in ((PUBLISH, has_published), (JOB_TYPES, has_job_types))
        if is_used and not files.variables.get(name)
    ]
    return archive.Manifest(
        format=archive.FORMAT,
        release=__version__,
        schema_version=version.schema,
        installation=installation,
        epoch=epoch,
        newest_entry=newest_entry,
        made_at=f"{at.astimezone(UTC):%Y-%m-%d %H:%M:%S} UTC",
        role_prefix=prefix,
        files=list(files.paths),
        places=files.places,
        notes=files.notes + unset,
    )


def _require_replaceable(file: Path, manifest: archive.Manifest, *, owner_url: str) -> None:
    if not file.exists() or (file.is_file() and not file.stat().st_size):
        return
    former = archive.manifest_of(file) if file.is_file() else None
    if not former or former.installation != manifest.installation:
        raise FencewatchError(f"{file} exists, and is not a backup of this installation. Name another file.")
    if (former.epoch, former.newest_entry) > (manifest.epoch, manifest.newest_entry):
        raise FencewatchError(
            f"{file} has newer data (epoch {former.epoch}, audit entry {former.newest_entry}) than this installation"
            f" (epoch {manifest.epoch}, audit entry {manifest.newest_entry}). Name another file."
        )
    with database_setup.connect(owner_url) as connection, database_setup.as_owner(connection):
        if connection.execute(_IS_SUSPENDED).rowcount:  # the role for dumps may not ask that
            raise FencewatchError(
                f"this installation is suspended, as a restored copy is, so it does not replace {file}."
                " Name another file."
            )


def _write(
    file: Path, manifest: archive.Manifest, snapshot: dumping.Snapshot, files: NamedFiles, *, variables: str
) -> None:
    with durable.replacing(file.resolve()) as new:
        with zipfile.ZipFile(new, "w", zipfile.ZIP_DEFLATED, compresslevel=3) as packed:
            packed.writestr(archive.MANIFEST, manifest.model_dump_json(indent=1))
            packed.writestr(archive.VARIABLES, variables)
            for name, path in files.paths.items():
                packed.writestr(archive.FILES + name, path.read_bytes())
            with packed.open(archive.DUMP, "w", force_zip64=True) as dump:
                snapshot.dump(dump)
        with archive.opened(new, name=file):
            pass  # which has read it back


def _as_text(variables: Mapping[str, str], secrets: Collection[str]) -> tuple[str, list[str]]:
    """Return a fencewatch.env with `variables`, and with the comments and other programs' lines of the present one.

    A line that the user has added is left out if it has a database password, such as one of the `secrets`. The second
    result has a note on those lines.
    """
    file = environment_file.path()
    lines = [(name, f"{name}={spelled(value)}\n") for name, value in variables.items()]
    lines += [(name, f"# {name}={spelled(value)}\n") for name, value in _overridden_keys(variables).items()]
    lines += [
        (line.name, str(line))
        for line in lines_of(read_private(file) if file.exists() else "")
        if not (line.name.startswith(PREFIX) or line.before == HEADING or is_earlier_heading(line))
    ]
    settings = {PREFIX + name for name in unknown_settings.KNOWN}
    omitted = {
        line: name or "a comment" for name, line in lines if name not in settings and passwords.is_in(line, secrets)
    }
    text = "".join([f"{HEADING}\n", *(line for _, line in lines if line not in omitted)])
    named = ", ".join(dict.fromkeys(omitted.values()))
    return text, [f"These lines of {file.name} hold a password, so they are left out: {named}."] if named else []

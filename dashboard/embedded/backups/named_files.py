"""Finds the files that an installation's settings name, and points the settings of a restored one to their copies."""

import os
import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from pathlib import Path

from fencewatch.workitems.features.foreign.toml_file import BadFile, Table
from fencewatch.workitems.features.setup.setup_steps import ATTACHED
from fencewatch.workitems.mirror.profiles.profile_file import built_in_names
from fencewatch.workitems.mirror.table.connection import parse_url
from fencewatch.workitems.mirror.table.url_syntax import as_url

PROFILE = "profile"  # its path is in the database
JOB_TYPES, PUBLISH, KEY_FILE = "FENCEWATCH_JOB_TYPES", "FENCEWATCH_AUDIT_PUBLISH", "FENCEWATCH_AUDIT_KEY_FILE"
NOTICES, MESSAGES = "FENCEWATCH_NOTICES", "FENCEWATCH_MESSAGES"
OUTSIDE = "fencewatch-files"  # holds what lay outside the installation's folder, under its full path
_OF_URL = ("sslrootcert", "sslcrl", "sslcert", "sslkey")


@dataclass
class NamedFiles:
    """The files to back up. Their names are those in a restored folder."""

    folder: Path
    variables: Mapping[str, str]
    paths: dict[str, Path] = field(default_factory=dict)  # by name
    places: dict[str, str] = field(default_factory=dict)  # names, by setting
    notes: list[str] = field(default_factory=list)

    def add_configuration(self, *, profile: str) -> None:
        """Add all but the published seals. `profile` is the source of the stored profile, if there is one."""
        if profile and profile not in built_in_names():
            self._add(PROFILE, self._path(str(self.folder / profile)))
        for name, value in parse_url(self.variables[ATTACHED]).items():
            if name in _OF_URL and value not in ("", "system"):
                self._add_unless_key(name, self._path(value))
        for name in (NOTICES, MESSAGES):
            if self.variables.get(name):
                self._add(name, self._path(self.variables[name]))
        if self.variables.get(KEY_FILE):
            key = self._path(self.variables[KEY_FILE])
            following = Path(f"{key}.next")  # of an unfinished rotation
            self._add(KEY_FILE, key, beside=[following] if following.exists() else [])
        if self.variables.get(JOB_TYPES):
            file = self._path(self.variables[JOB_TYPES])
            self._add(JOB_TYPES, file, beside=self._needed_by_job_types(file))

    def seals(self) -> set[Path]:
        """Return the files that are in the folder of published seals now. Raises OSError."""
        store = self._store()
        days = [day for day in store.iterdir() if day.name != "lost+found"] if store and store.is_dir() else []
        return {path for day in days if day.is_dir() for path in day.iterdir() if path.suffix == ".note"}

    def add_seals(self, *, earlier: set[Path], newest: int) -> None:
        """Add the published seals as of the dump: those that were there `earlier`, and all up to its `newest`."""
        if store := self._store():
            later = {
                path
                for path in self.seals() - earlier
                if not (found := re.fullmatch(r"seal-(\d+)", path.stem)) or int(found[1]) <= newest
            }
            self._add(PUBLISH, store, beside=sorted(earlier | later))

    def _store(self) -> Path | None:
        address = self.variables.get(PUBLISH, "")
        return self._path(address) if address and not address.startswith("s3://") else None

    def _path(self, value: str) -> Path:
        return Path(os.path.abspath(value if os.path.exists(value) else self.folder / value))

    def _add_unless_key(self, setting: str, path: Path) -> None:
        """Add a file of the application's URL. A client's key is left out, because it serves as a password."""
        if setting == "sslkey" or (path.is_file() and b"PRIVATE KEY" in path.read_bytes()):
            self.notes.append(f"{path} ({setting}) is a key to your database, so it is left out. Keep your own copy.")
        else:
            self._add(setting, path)

    def _add(self, setting: str, path: Path, *, beside: Iterable[Path] = ()) -> None:
        """Add what a setting names. The files `beside` it keep their places relative to it."""
        group = [path, *beside]
        is_inside = all(one.is_relative_to(self.folder) for one in group)
        for one in group:
            name = str(one.relative_to(self.folder)) if is_inside else f"{OUTSIDE}{one}"
            if one.is_file():
                self.paths[name] = one
            elif not (setting == PUBLISH and one.is_dir()):
                self.notes.append(f"{one} ({setting}) was missing, so it is not in the backup.")
                continue
            if one == path:
                self.places[setting] = name

    def _needed_by_job_types(self, file: Path) -> Iterator[Path]:
        """Yield the schemas that a file of job types names. Parsing it fully would need its variables."""
        try:
            top = Table.read(file)
        except BadFile as error:
            self.notes.append(f"No payload schemas are in the backup, because {error}")
            return
        texts = list(_texts(top.values))
        if names := {name for _, text in texts for name in re.findall(r"\$\{(\w+)", text)} - self.variables.keys():
            self.notes.append(f"{file.name} needs these in the environment, as before: {', '.join(sorted(names))}.")
        for keys, text in texts:
            if keys[2:] == ("payloads", "schema") and not text.lstrip().startswith("{"):
                if os.path.isabs(text):
                    self.notes.append(f"{file.name} needs {text} at that very path. The backup has a copy.")
                yield Path(os.path.abspath(file.parent / text))


def _texts(value: object, keys: tuple[str, ...] = ()) -> Iterator[tuple[tuple[str, ...], str]]:
    if isinstance(value, str):
        yield keys, value
    elif isinstance(value, Mapping):
        for key, inner in value.items():
            yield from _texts(inner, (*keys, key))


def relocated(variables: Mapping[str, str], places: Mapping[str, str], *, folder: Path) -> dict[str, str]:
    """Return `variables` with the paths that their files have in the restored `folder`."""
    base = Path() if folder == Path.cwd() else folder  # relative paths keep the folder movable. PUBLISH takes none
    paths = {setting: str((folder if setting == PUBLISH else base) / name) for setting, name in places.items()}
    changed = {name: paths.get(name, value) for name, value in variables.items()}
    if of_url := {name: paths[name] for name in _OF_URL if name in paths}:
        changed[ATTACHED] = as_url(parse_url(variables[ATTACHED]) | of_url)
    return changed

"""The file of a backup: a ZIP archive with a manifest, a plain SQL dump, fencewatch.env and the other files.

Later releases must read what this one writes. A change that an earlier release would misread raises FORMAT.
"""

import contextlib
import lzma
import zipfile
import zlib
from collections.abc import Iterator
from pathlib import Path
from typing import IO, Annotated

from pydantic import AfterValidator, BaseModel, Field, ValidationError

from fencewatch.workitems.errors import FencewatchError

FORMAT = 1
MANIFEST, DUMP, VARIABLES, FILES = "fencewatch-backup.json", "database.sql", "fencewatch.env", "files/"
# What zipfile raises for damaged bytes.
_DAMAGE = (zipfile.BadZipFile, zlib.error, lzma.LZMAError, EOFError, OSError, RuntimeError, ValueError, OverflowError)


class BadBackup(FencewatchError):
    """A file is no backup that this release can restore."""


def _inside(name: str) -> str:
    if not name or "\0" in name or Path(name).is_absolute() or ".." in Path(name).parts:
        raise ValueError("leads out of the folder")
    return name


type Name = Annotated[str, AfterValidator(_inside)]  # relative to the installation's folder


class _Header(BaseModel):
    format: int


class Manifest(_Header):
    """The table of contents of a backup."""

    release: str
    schema_version: int
    installation: str
    epoch: int
    newest_entry: int  # of the audit log
    made_at: str
    role_prefix: str = Field(pattern=r"^fencewatch\d*$")
    files: list[Name]
    places: dict[str, Name]  # for each setting that names a file or folder, where a restore puts that
    notes: list[str]  # about what the backup lacks
    passwords: list[str] = []  # libpq's names of the secrets that were taken out of the application's URL


@contextlib.contextmanager
def opened(file: Path | IO[bytes], *, name: Path) -> Iterator[tuple[zipfile.ZipFile, Manifest]]:
    """Open a backup, after reading all of it against its checksums. Raises BadBackup."""
    with contextlib.ExitStack() as stack:
        try:
            archive = stack.enter_context(zipfile.ZipFile(file))
            manifest = _manifest(archive, name)
            for member in (DUMP, VARIABLES, *(FILES + one for one in manifest.files)):
                with archive.open(member) as content:
                    while content.read(1 << 20):
                        pass
        except ValidationError:
            raise BadBackup(f"{name} is damaged: its {MANIFEST} is not valid.") from None
        except (KeyError, *_DAMAGE) as error:
            raise BadBackup(f"{name} is cut off or damaged ({str(error)[:200]}). Use another copy.") from None
        yield archive, manifest


def manifest_of(path: Path) -> Manifest | None:
    """Return the manifest of a backup, or None for any other file."""
    with contextlib.suppress(BadBackup, *_DAMAGE), zipfile.ZipFile(path) as archive:
        return _manifest(archive, path)
    return None


def _manifest(archive: zipfile.ZipFile, name: Path) -> Manifest:
    if MANIFEST not in archive.namelist():
        raise BadBackup(f"{name} is damaged, or not a file of `fencewatch backup create`: it has no {MANIFEST}.")
    text = archive.read(MANIFEST)
    if _Header.model_validate_json(text).format > FORMAT:
        raise BadBackup(f"a newer release of Fencewatch made {name}. Restore it with that release.")
    return Manifest.model_validate_json(text)

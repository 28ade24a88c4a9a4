"""The hatch build hook that assembles the package `fencewatch` from the repository's directories.

In a checkout the package holds symlinks to them, but a source zip or a clone without symlinks has small text files
instead. So the build never follows the links, and reads each directory from its real location.
"""

import os
import runpy
from collections.abc import Iterator
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGE = Path("deploy/package/fencewatch")
STAMP_FILE = PACKAGE / "commit.txt"
# The name of each link in the package, and its folder.
LINKS = {
    "dashboard": Path("dashboard"),
    "demo": Path("deploy/demo"),
    "monitoring": Path("deploy/monitoring"),
    "runbooks": Path("docs/runbooks"),
    "static": Path("static"),
    "templates": Path("templates"),
    "workitems": Path("workitems"),
}


class WholePackage(BuildHookInterface[Any]):
    """A hook that selects the files of a wheel or sdist. An sdist keeps the repository's layout, without symlinks."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Add the package's files to the build. Raises: RuntimeError if the package would be incomplete."""
        files = sorted(self._files())  # so that the same source gives the same archive
        if version == "editable":
            self._restore_links()
            return
        # The built package has no git to ask for its version, so its commit.txt is filled in.
        self._generated = TemporaryDirectory()
        stamp = Path(self._generated.name, STAMP_FILE.name)
        stamp.write_text(runpy.run_path(str(self.root / PACKAGE / "version.py"))["STAMP"] + "\n")
        for source, installed in files:
            target = source if self.target_name == "sdist" else PACKAGE.name / installed
            build_data["force_include"][str(stamp if source == STAMP_FILE else self.root / source)] = target.as_posix()

    def finalize(self, version: str, build_data: dict[str, Any], artifact_path: str) -> None:
        """Remove the generated file."""
        if version != "editable":
            self._generated.cleanup()

    def _files(self) -> Iterator[tuple[Path, Path]]:
        """Yield each file's path in the repository and its path in the package."""
        sources, ignored = dict(LINKS), self.build_config.exclude_spec  # bytecode, and what .gitignore names
        for entry in Path(self.root, PACKAGE).iterdir():
            if entry.name not in LINKS:
                if entry.is_symlink() or (entry.is_file() and "." not in entry.name):
                    raise RuntimeError(f"{PACKAGE / entry.name} is a link that deploy/hatch_build.py does not list.")
                sources[entry.name] = PACKAGE / entry.name
        for name, source in sources.items():
            files = [file for file in self._below(source) if not ignored.match_file(file)]
            if name in LINKS and not files:
                raise RuntimeError(f"The package would be incomplete: the folder {source} is missing or empty.")
            yield from ((file, name / file.relative_to(source)) for file in files)

    def _below(self, source: Path) -> list[Path]:
        path = Path(self.root, source)
        return [found.relative_to(self.root) for found in (path, *path.rglob("*")) if found.is_file()]

    def _restore_links(self) -> None:
        """Recreate missing symlinks, through which an editable install imports from the checkout."""
        for name, folder in LINKS.items():
            link = Path(self.root, PACKAGE, name)
            if not link.is_dir():
                link.unlink(missing_ok=True)
                link.symlink_to(os.path.relpath(folder, PACKAGE), target_is_directory=True)

"""
The build hook that puts the folders of the repository into the package `fencewatch`.

In a checkout the package has symbolic links to them. A source zip, or a clone without symbolic links, has small text
files instead. So a build never reads the links, and takes each folder from its real place.
"""

import os
from collections.abc import Iterator
from pathlib import Path
from typing import Any

from hatchling.builders.hooks.plugin.interface import BuildHookInterface

PACKAGE = Path("deploy/package/fencewatch")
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
    """Select the files of a wheel or an sdist. An sdist keeps the layout of the repository, without the links."""

    def initialize(self, version: str, build_data: dict[str, Any]) -> None:
        """Raise RuntimeError if the package would be incomplete."""
        files = sorted(self._files())  # so that the same source gives the same archive
        if version == "editable":
            self._restore_links()
            return
        for source, installed in files:
            target = source if self.target_name == "sdist" else PACKAGE.name / installed
            build_data["force_include"][str(self.root / source)] = target.as_posix()

    def _files(self) -> Iterator[tuple[Path, Path]]:
        """Each file's path in the repository, and in the package."""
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
        """An editable install imports from the checkout, through the links."""
        for name, folder in LINKS.items():
            link = Path(self.root, PACKAGE, name)
            if not link.is_dir():
                link.unlink(missing_ok=True)
                link.symlink_to(os.path.relpath(folder, PACKAGE), target_is_directory=True)

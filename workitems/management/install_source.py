"""Detection of the source that Fencewatch was installed from, through the installer's `direct_url.json` (PEP 610).

Extras are installed from that same source, never by the bare name `fencewatch`, which on a package index may be
somebody else's package.
"""

import hashlib
import json
import os
from dataclasses import dataclass, replace
from importlib.metadata import distributions
from pathlib import Path
from typing import Any
from urllib.parse import parse_qs, unquote, urlencode, urlsplit, urlunsplit
from urllib.request import urlopen

import fencewatch

PLACEHOLDER = "/path/to/fencewatch"


@dataclass(frozen=True, kw_only=True)
class Source:
    """An install source: a path, or a URL without credentials. It is pinned if a commit or a hash fixes its content."""

    location: str
    is_pinned: bool = False
    is_editable: bool = False

    def requirement(self, extras: str) -> str:
        """Return the requirement string that installs this source with extras such as `web,traces`."""
        if "://" in self.location:
            return f"fencewatch[{extras}] @ {self.location}"
        return f"{self.location}[{extras}]"

    def verified(self, folder: Path) -> Source:
        """If this source is an archive with a known hash, download it into `folder`, verify it, and return the copy.

        `uv tool` would not check the hash itself. Other sources are returned unchanged. Raises OSError if the download
        or the check fails.
        """
        url = urlsplit(self.location)
        wanted = parse_qs(url.fragment).get("sha256")
        copy = folder / Path(unquote(url.path)).name
        if wanted and not copy.exists():
            with urlopen(self.location, timeout=60) as archive:  # noqa: S310  # a file is a valid source
                content = archive.read()
            if [hashlib.sha256(content).hexdigest()] != wanted:
                raise OSError(f"{copy.name} has changed since Fencewatch was installed from it.")
            partial = folder / f"partial-{os.getpid()}"
            partial.write_bytes(content)
            partial.replace(copy)
        return replace(self, location=f"{copy.as_uri()}#{url.fragment}") if wanted else self


def find() -> Source:
    """Return the path or URL that Fencewatch was installed from, or the placeholder `/path/to/fencewatch`."""
    package = Path(fencewatch.__file__).resolve().parent
    if package.parts[-3:-1] == ("deploy", "package"):
        return Source(location=str(package.parents[2]), is_editable=True)
    # Only beside the package: another Fencewatch may be installed further down the import path.
    for installed in distributions(name="fencewatch", path=[str(Path(fencewatch.__file__).parents[1])]):
        if recorded := installed.read_text("direct_url.json"):
            return from_record(json.loads(recorded))
    return Source(location=PLACEHOLDER)


def from_record(record: dict[str, Any]) -> Source:
    """Return the source that the content of a `direct_url.json` names."""
    url = _without_credentials(record["url"])
    path = Path(unquote(urlsplit(url).path)) if url.startswith("file:") else None
    if path and not path.exists():
        return Source(location=PLACEHOLDER)
    subdirectory = record.get("subdirectory", "")
    if vcs := record.get("vcs_info"):
        url = f"{vcs['vcs']}+{url}@{vcs['commit_id']}"
        return Source(location=_with_fragment(url, subdirectory=subdirectory), is_pinned=vcs["vcs"] == "git")
    if path and path.is_dir():
        return Source(location=str(path / subdirectory))
    digest = _sha256(record.get("archive_info", {}))
    if path and digest != hashlib.sha256(path.read_bytes()).hexdigest():
        digest = ""
    return Source(location=_with_fragment(url, sha256=digest, subdirectory=subdirectory), is_pinned=bool(digest))


def _sha256(archive: dict[str, Any]) -> str:
    """Return the SHA-256 in the `archive_info` of a `direct_url.json`, or "". Reads the older key `hash` too."""
    algorithm, _, digest = archive.get("hash", "").partition("=")
    return str(archive.get("hashes", {}).get("sha256") or (digest if algorithm == "sha256" else ""))


def _with_fragment(url: str, **fields: str) -> str:
    fragment = urlencode({name: value for name, value in fields.items() if value}, safe="/")
    return f"{url}#{fragment}" if fragment else url


def _without_credentials(url: str) -> str:
    """Remove a URL's password, query and username, any of which may be an access token. An ssh URL keeps its user."""
    parts = urlsplit(url)
    host = parts.netloc.rpartition("@")[2]
    user = f"{parts.username}@" if parts.scheme == "ssh" and parts.username else ""
    return urlunsplit((parts.scheme, user + host, parts.path, "", ""))

"""The version of this release, which is derived from its commit (docs/reference/compatibility.md).

The build runs this file by itself, so it imports only the standard library.
"""

import re
import subprocess
import zlib
from datetime import UTC, datetime
from pathlib import Path

_SERIES = "0.3"
_PACKAGE = Path(__file__).resolve().parent
_ROOT = _PACKAGE.parent.parent.parent  # of the source tree; an installed package does not use it
_SOURCES = ("dashboard", "deploy", "docs", "static", "templates", "workitems")
# A Unix time, and the commit's hash or the word "copy" with a checksum.
_STAMP = re.compile(r"(\d+) ([0-9a-f]{40,}|copy[0-9a-f]{8})")


def _recorded_stamp() -> str | None:
    """Return the stamp that `git archive` or the build has written into commit.txt. A clone has a placeholder."""
    found = _STAMP.match((_PACKAGE / "commit.txt").read_text())
    return found[0] if found else None


def _stamp_of_clone() -> str | None:
    """Return the stamp of the commit that is checked out, or None without git or a repository."""
    # With --git-dir, git never takes an enclosing project's repository, and also reads a clone of another user.
    command = ["git", f"--git-dir={_ROOT / '.git'}", "rev-list", "--timestamp", "--max-count=1", "HEAD", "--"]
    try:
        done = subprocess.run(command, stdin=subprocess.DEVNULL, capture_output=True, text=True, check=False)
    except OSError:
        return None
    found = _STAMP.match(done.stdout)
    return found[0] if found else None


def _stamp_of_copy() -> str:
    """Return a stamp with the time of the newest file, for a copy that has no record of its commit."""
    folders = [_PACKAGE, *(_ROOT / name for name in _SOURCES)]
    files = sorted(file for folder in folders for file in folder.rglob("*") if file.is_file() and file.suffix != ".pyc")
    checksum = zlib.crc32(b"".join(file.read_bytes() for file in files))  # some builds give all files one fixed time
    return f"{int(max(file.stat().st_mtime for file in files))} copy{checksum:08x}"


def _version_of(stamp: str) -> str:
    seconds, commit = stamp.split()
    at = datetime.fromtimestamp(int(seconds), UTC)
    origin = commit if commit.startswith("copy") else f"g{commit[:8]}"
    return f"{_SERIES}.{at:%Y%m%d}.{int(f'{at:%H%M%S}')}+{origin}"  # installers drop leading zeros


STAMP = _recorded_stamp() or _stamp_of_clone() or _stamp_of_copy()
__version__ = _version_of(STAMP)

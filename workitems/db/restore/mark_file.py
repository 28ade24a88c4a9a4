"""The file that records each database's latest known position (its high-water mark), so that a restore is noticed.

It has one fixed-length line per database. All processes on a host share it without locking, because a frozen process
would hold a lock forever. A line is replaced with a single write, which adds a few microseconds to a claim.
"""

import hashlib
import os
import re
import secrets
import time
from contextlib import suppress
from pathlib import Path
from typing import NamedTuple

from fencewatch.workitems.conf import environment

LINE_BYTES = 512  # one sector, which a disk writes atomically
MAX_BYTES = 4 * 2**20
_LINE = re.compile(
    rb"([0-9a-f-]{36}) (\d{1,18}) (\d{1,18}) (\d{1,18}) ([0-9a-f]{32}) (\d{1,20}) (\d{1,17})"
    rb" ([0-9a-f]{64}|-) (\d{1,19}) (\d{1,12})( *\r?\n?)"
)
_BOOT = Path("/proc/sys/kernel/random/boot_id")
_PROCESS = secrets.token_hex(16)


class Mark(NamedTuple):
    """A high-water mark: the latest database position that a process has seen. A database behind it was restored.

    `item` and `fence` identify the last claim. See marks.sql for the other fields.
    """

    installation: str
    timeline: int
    run: int
    serial: int
    signature: str
    lsn: int
    at: int
    item: str = ""
    fence: int = 0


def _mark_of(line: re.Match[bytes]) -> Mark:
    name, timeline, run, serial, signature, lsn, at, item, fence, *_ = map(bytes.decode, line.groups())
    return Mark(name, int(timeline), int(run), int(serial), signature, int(lsn), int(at), item.strip("-"), int(fence))


def path() -> Path | None:
    """Return where high-water marks are stored: FENCEWATCH_MARK_FILE, else a file next to fencewatch.env, else None."""
    if named := environment.text("FENCEWATCH_MARK_FILE"):
        return None if named == "none" else Path(named)
    beside = Path(os.environ.get("FENCEWATCH_ENV_FILE") or "fencewatch.env")
    return beside.absolute().with_suffix(".mark") if beside.is_file() else None


class MarkFile:
    """One database's line in the file of high-water marks, the last known database positions that reveal a restore.

    `marks` holds the marks found on opening. `host` identifies this particular file on this machine. `is_original` is
    true if the file has not been copied or restored since its last mark was written. If the file is unusable, writes
    are ignored and `error` says why.
    """

    def __init__(self, installation: str, *, creates: bool) -> None:
        self.marks: list[Mark] = []
        self.host, self.is_original, self.error = _PROCESS, False, ""
        self._descriptor, self._offset = -1, -1
        self._path = path()
        if self._path is None:
            self.error = "FENCEWATCH_MARK_FILE names no file, and there is no fencewatch.env to keep one beside."
            return
        try:
            self._open(self._path, creates=creates)
            self._read(installation)
        except OSError as error:
            if creates or not isinstance(error, FileNotFoundError):
                self._fail(error)

    def __del__(self) -> None:
        if self._descriptor >= 0:  # close no earlier, because another thread may still be writing
            os.close(self._descriptor)

    def read(self) -> Mark | None:
        """Reread this database's high-water mark from disk, since other processes update it. Return None if absent."""
        with suppress(OSError):
            if self._offset >= 0 and (line := _LINE.match(os.pread(self._descriptor, LINE_BYTES, self._offset))):
                return _mark_of(line)
        return None

    def write(self, mark: Mark, *, syncs: bool = False) -> None:
        """Save `mark` on disk as this database's high-water mark. With `syncs`, also call fsync."""
        if self.error or self._descriptor < 0:
            return
        words = (*mark._replace(item=mark.item or "-"), int(time.time()))  # noqa: TID251 (the clock of files)
        line = " ".join(map(str, words)).ljust(LINE_BYTES - 1).encode() + b"\n"
        try:
            if self._offset < 0:
                self._offset = self._append(line)
            else:
                os.pwrite(self._descriptor, line, self._offset)
            if syncs:
                os.fsync(self._descriptor)
        except OSError as error:
            self._fail(error)

    def _open(self, file: Path, *, creates: bool) -> None:
        try:
            self._descriptor = os.open(file, os.O_RDWR | (os.O_CREAT if creates else 0), 0o600)
        except OSError as error:
            self._descriptor = (
                os.open(file, os.O_RDONLY) if file.is_file() else -1
            )  # a read-only file still provides marks
            if self._descriptor < 0:
                raise
            self._fail(error)

    def _read(self, installation: str) -> None:
        found = os.fstat(self._descriptor)
        boot = ""
        with suppress(OSError):
            boot = _BOOT.read_text(encoding="ascii")
        self.host = hashlib.sha256(f"{boot} {found.st_dev} {found.st_ino}".encode()).hexdigest()
        newest = 0
        for line in _LINE.finditer(os.pread(self._descriptor, min(found.st_size, MAX_BYTES), 0)):
            newest = max(newest, int(line[10]))
            if line[1].decode() == installation:
                self.marks.append(_mark_of(line))
                self._offset = line.start() if len(line[0]) == LINE_BYTES else -1  # an editor may have trimmed it
        self.is_original = abs(found.st_ctime - newest) < 2

    def _append(self, line: bytes) -> int:
        assert self._path is not None
        with self._path.open("ab", buffering=0) as file:
            file.write(line)
            return file.tell() - LINE_BYTES

    def _fail(self, error: OSError) -> None:
        self.error = f"{self._path} cannot be written: {error.strerror}."

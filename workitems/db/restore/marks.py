"""Restore detection. Each process keeps the latest database position it has seen (high-water mark), also in a file.

The process sends its marks to the database on each new connection and every few seconds. A database that is behind a
mark must have been restored, and suspends itself (marks.sql).
"""

import json
import logging
import time
from dataclasses import dataclass, field
from typing import Any
from weakref import WeakKeyDictionary

from django.db import connections

from fencewatch.workitems.db.restore import mark_file, status
from fencewatch.workitems.db.restore.mark_file import Mark, MarkFile

log = logging.getLogger(__name__)

CHECK_IN_SECONDS = 5.0


@dataclass(slots=True)
class _Known:
    """One database's high-water mark (latest known position) and suspension state, shared by this process's threads."""

    mark: Mark | None = None
    file: MarkFile | None = None
    run: int = 0
    suspension: str | None = None
    checked_at: float = field(default=-CHECK_IN_SECONDS)
    clock_offset: int = 0  # microseconds from the monotonic clock to that of the database

    def is_due(self) -> bool:
        return time.monotonic() - self.checked_at >= CHECK_IN_SECONDS


_by_installation: dict[str, _Known] = {}
_by_connection: WeakKeyDictionary[Any, tuple[_Known, int]] = WeakKeyDictionary()  # with the run of its server


def check_in(*, using: str, advance: bool = True, force: bool = False, when_due: bool = True) -> str | None:
    """Have the database check whether it was restored. Return why it is suspended, or None if it is not.

    The check sends the high-water mark, the latest database position that this process has seen. It also updates the
    mark, unless `advance` is false or a transaction is open. The result is cached for five seconds per database.
    `force` bypasses the cache. With `when_due=False`, the cached result is used until the connection changes.
    """
    wrapper = connections[using]
    wrapper.ensure_connection()
    known, run = _by_connection.get(wrapper.connection, (None, 0))
    if known is not None and not (force or (when_due and known.is_due())):
        return known.suspension
    advance = advance and not wrapper.in_atomic_block
    with wrapper.cursor() as cursor:
        # A connection stays with its run of the server, and the new mark will confirm the installation.
        assumed = known.mark.installation if known and known.mark and advance and not force else None
        installation, suspension = assumed, None
        if assumed is None:
            cursor.execute("SELECT * FROM fencewatch.this_run()")
            installation, run, suspension = cursor.fetchone()
        known = _by_installation.get(installation or "") or _Known()
        if force or assumed or (when_due and known.is_due()) or (known.run, known.suspension) != (run, suspension):
            file = MarkFile(installation or "", creates=advance)
            shown = json.dumps([mark._asdict() for mark in (known.mark, *file.marks) if mark])
            cursor.execute(
                "SELECT suspension, mark::text FROM fencewatch.check_in(%s::jsonb, %s)",
                [shown, file.host if advance else None],
            )
            suspension, given = cursor.fetchone()
            if not advance:
                return suspension  # type: ignore[no-any-return]
            if given is not None:
                mark = Mark(**json.loads(given))
                if assumed not in (None, mark.installation):
                    return check_in(using=using, force=True)
                _keep(known, mark, file)
            if suspension not in (None, known.suspension):
                log.error("nothing is claimed. %s", status.explain(suspension))
            known.run, known.suspension, known.checked_at = run, suspension, time.monotonic()
            if name := known.mark.installation if known.mark else installation:
                _by_installation[name] = known
    _by_connection[wrapper.connection] = known, run
    return known.suspension


def _keep(known: _Known, mark: Mark, file: MarkFile) -> None:
    if last := max((one for one in (known.mark, *file.marks) if one), key=lambda one: one.at, default=None):
        mark = mark._replace(item=last.item, fence=last.fence)
    is_news = known.mark is None or known.mark.signature != mark.signature
    file.write(mark, syncs=is_news)
    if file.error and mark_file.path() and file.error != (known.file and known.file.error):
        log.warning("a restore may go unnoticed. %s", file.error)
    known.mark, known.file, known.clock_offset = mark, file, mark.at - time.monotonic_ns() // 1000


def note(lsn: int, *, using: str, item: bytes = b"", fence: int = 0) -> None:
    """Raise the high-water mark to `lsn`, the WAL position of a committed claim or `begin`, before the job acts."""
    known, run = _by_connection.get(connections[using].connection, (None, 0))
    if known is None or known.mark is None or known.file is None or known.mark.run != run:
        return
    mark = known.mark._replace(lsn=max(lsn, known.mark.lsn), at=time.monotonic_ns() // 1000 + known.clock_offset)
    known.mark = mark._replace(item=item.hex(), fence=fence) if item else mark
    known.file.write(_merged(known.mark, known.file.read(), is_claim=bool(item)))


def _merged(own: Mark, filed: Mark | None, *, is_claim: bool) -> Mark:
    """Merge this process's high-water mark (`own`) with the one on disk (`filed`), keeping the progress of both."""
    if filed is None or (filed.installation, filed.timeline, filed.run) != (own.installation, own.timeline, own.run):
        return own
    newest, claim = max(own, filed, key=lambda mark: mark.serial), own if is_claim else filed
    # Keep the newer check-in and the last claim. Otherwise an old dump could look complete.
    return newest._replace(lsn=max(own.lsn, filed.lsn), at=own.at, item=claim.item, fence=claim.fence)


def forget() -> None:
    """Discard the high-water marks (last known database positions) in this process's memory, but not those on disk."""
    _by_installation.clear()
    _by_connection.clear()

"""The audit log export: a streamed ZIP file with entries, seals (Merkle checkpoints), a manifest and a verifier.

Only one chunk is in memory at a time. Each chunk is read in its own transaction, because an `operator_context` expires
after 30 seconds. The manifest follows the data files because it contains their hashes.
"""

import hashlib
import json
import threading
import weakref
import zipfile
from collections.abc import Generator, Iterator
from contextlib import closing, contextmanager
from typing import Any

from fencewatch.dashboard.people.access import Person, operator_context
from fencewatch.dashboard.people.names import names_of
from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.features.audit import exports
from fencewatch.workitems.features.audit.entries import EntryFilters, keys, position_of, rows_of
from fencewatch.workitems.features.audit.exports import Export
from fencewatch.workitems.features.audit.proofs import restores, sealed
from fencewatch.workitems.features.cluster import shards

ENTRIES_AT_A_TIME = 500
SEALS_AT_A_TIME = 5_000
CHECKER = "check_audit.py"
EXPORTS_AT_ONCE = 2  # in each process, because each export occupies a thread until it is sent

_slots = threading.BoundedSemaphore(EXPORTS_AT_ONCE)


class Slot:
    """A permit that limits concurrent audit exports. If nobody releases it, it ends when this object is deleted."""

    def __init__(self) -> None:
        self.release = weakref.finalize(self, _slots.release)  # it acts only once
        self.is_handed_over = False


@contextmanager
def export_slot() -> Iterator[Slot | None]:
    """Acquire an export slot, or yield None if all are in use. Release it unless an `ExportFile` has taken it over."""
    slot = Slot() if _slots.acquire(blocking=False) else None
    try:
        yield slot
    finally:
        if slot and not slot.is_handed_over:
            slot.release()


class ExportFile:
    """The bytes of an audit log export's ZIP file, iterable once. An aborted download is recorded in the audit log."""

    def __init__(
        self, export: Export, filters: EntryFilters, *, form: str, reason: str, person: Person, slot: Slot
    ) -> None:
        self._slot, slot.is_handed_over = slot, True
        self._export, self._filters, self._form, self._reason = export, filters, form, reason
        self._user_id, self._username = person.user_id, person.username
        self._database = shards.current_shard()  # `close` runs after the request's shard selection has ended
        self._rows = 0
        self._first_seal: int | None = None
        self._files: dict[str, dict[str, Any]] = {}
        self._sink = _Sink()
        self._zip = zipfile.ZipFile(self._sink, "w", zipfile.ZIP_DEFLATED)  # type: ignore[call-overload]
        self._digest = hashlib.sha256()
        self._is_ended = False
        self._stream = self._bytes()

    def __iter__(self) -> Iterator[bytes]:
        return self._stream

    def close(self) -> None:
        """End this audit log export. The WSGI server always calls this method, even if no bytes were sent."""
        self._stream.close()
        self._end(whole=False)

    def _bytes(self) -> Generator[bytes]:
        """Yield the export's ZIP file in chunks, then record in the audit log whether the client received it all."""
        whole = False
        try:
            with closing(self._zip):
                manifest = yield from self._contents()
                self._add("manifest.json", (json.dumps(manifest, indent=1, ensure_ascii=False) + "\n").encode())
                self._add(CHECKER, (options.ROOT / "workitems/audit" / CHECKER).read_bytes())
            yield self._sink.take()
            whole = True
        finally:
            self._end(whole=whole)

    def _contents(self) -> Generator[bytes, None, dict[str, Any]]:
        """Write the data files, and return the manifest."""
        yield from self._write(f"entries.{self._form}", self._entries(), self._digest)
        return (yield from self._chain())

    def _chain(self) -> Generator[bytes, None, dict[str, Any]]:
        """Write the seals from the first that an entry needs to the checkpoint, and return the manifest."""
        with self._context():
            published, note = exports.covering_checkpoint(self._export.up_to_seal)
            last = max(self._export.up_to_seal, published or 0)
            restored = [line for line in restores(using=DASHBOARD) if line["seal"] <= last]
        first = min(last, published or last, self._first_seal or last, *(line["seal"] for line in restored))
        previous: list[str] = []
        yield from self._write("seals.jsonl", self._seals(first, last, previous), hashlib.sha256())
        return self._manifest(previous=previous[0], note=note, restored=restored)

    def _as_jsonl(self, lines: list[dict[str, Any]]) -> str:
        return exports.as_jsonl(lines)

    def _end(self, *, whole: bool) -> None:
        self._slot.release()
        if self._is_ended:
            return
        with self._context(writes=True):
            exports.end(self._export, rows=self._rows, sha256=self._digest.digest(), whole=whole)
        self._is_ended = True

    def _write(self, name: str, parts: Iterator[str], digest: Any) -> Iterator[bytes]:
        size = 0
        with self._zip.open(self._named(name), "w", force_zip64=True) as file:
            for part in parts:
                data = part.encode()
                digest.update(data)
                size += len(data)
                file.write(data)
                yield self._sink.take()
        self._files[name] = {"sha256": digest.hexdigest(), "bytes": size}

    def _entries(self) -> Iterator[str]:
        if self._form == "csv":
            yield exports.csv_headings()
        position = None
        while True:
            with self._context():
                exports.require_permissions(self._export)
                found = keys(
                    self._export.scope,
                    self._filters,
                    position,
                    take=ENTRIES_AT_A_TIME,
                    ascending=True,
                    up_to_seal=self._export.up_to_seal,
                )
                numbers = [number for _, number in found]
                rows = rows_of(numbers) if self._form == "csv" else ()
                names = names_of(user for row in rows for user in (row.actor, row.second_person))
                lines = sealed(numbers, using=DASHBOARD) if self._form == "jsonl" else []
            seals = [*(row.seal_id for row in rows if row.seal_id), *(line["seal"] for line in lines)]
            self._first_seal = min((*seals, *([self._first_seal] if self._first_seal else [])), default=None)
            self._rows += len(found)
            if found:
                yield exports.as_csv(rows, names) if rows else self._as_jsonl(lines)
            if len(found) < ENTRIES_AT_A_TIME:
                return
            position = position_of(found[-1])

    def _seals(self, first: int, last: int, previous: list[str]) -> Iterator[str]:
        while True:
            with self._context():
                found = exports.seals(first, last, take=SEALS_AT_A_TIME)
            if found and not previous:
                previous.append(found[0][1])
            yield "".join(json.dumps(row) + "\n" for row, _ in found)
            if len(found) < SEALS_AT_A_TIME:
                return
            first = found[-1][0][0] + 1

    def _manifest(self, *, previous: str, note: str | None, restored: list[dict[str, Any]]) -> dict[str, Any]:
        scope = self._export.scope
        return {
            "format": exports.MANIFEST,
            "export": str(self._export.export_id),
            "by": {"user": self._user_id, "name": self._username},
            "reason": self._reason,
            "began": self._export.at.isoformat(),
            "filter": self._filters.text,
            "tenants": "every" if scope.sees_all else [tenant.hex() for tenant in scope.tenants],
            "rows": self._rows,
            "files": self._files,
            "newest_seal": self._export.up_to_seal,
            "previous": previous,
            "note": note,
            **({"restores": restored} if restored else {}),
            "at": "times in entries.jsonl are microseconds since 1970, UTC",
            "check": f"python3 {CHECKER} THIS.zip --key PUBLIC-LINE",
        }

    def _add(self, name: str, data: bytes) -> None:
        self._zip.writestr(self._named(name), data)

    def _named(self, name: str) -> zipfile.ZipInfo:
        info = zipfile.ZipInfo(name, date_time=self._export.at.timetuple()[:6])
        info.compress_type = zipfile.ZIP_DEFLATED
        info.external_attr = 0o644 << 16
        return info

    @contextmanager
    def _context(self, *, writes: bool = False) -> Iterator[None]:
        with shards.on_shard(self._database), operator_context(self._user_id, username=self._username, writes=writes):
            yield


class _Sink:
    """A write-only file for the ZIP module. `take` returns the bytes written since the last call."""

    def __init__(self) -> None:
        self._parts: list[bytes] = []

    def write(self, data: bytes) -> int:
        self._parts.append(bytes(data))
        return len(data)

    def flush(self) -> None:
        """Do nothing, because nothing is buffered."""

    def take(self) -> bytes:
        data, self._parts = b"".join(self._parts), []
        return data

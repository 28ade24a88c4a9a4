"""The evidence bundle of a review: an export of a period, with its marks, sign-offs, rights and a printable summary.

The dashboard has no signing key. It logs the hash of the manifest, which has the hashes of all files, and waits until
the keeper has signed that entry. The entry's proof is the bundle's last file, the receipt.
"""

import hashlib
import itertools
import json
from collections.abc import Generator, Iterator, Sequence
from contextlib import closing
from dataclasses import replace
from time import monotonic, sleep
from typing import Any

from fencewatch.dashboard.pages.audit.export import CHECKER, ENTRIES_AT_A_TIME, SEALS_AT_A_TIME, ExportFile, Slot
from fencewatch.dashboard.people.access import Person
from fencewatch.dashboard.people.names import names_of
from fencewatch.workitems.audit import check_audit
from fencewatch.workitems.conf import options
from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.features.audit import bundles, exports
from fencewatch.workitems.features.audit.entries import EntryFilters
from fencewatch.workitems.features.audit.periods import Period
from fencewatch.workitems.features.audit.proofs import sealed
from fencewatch.workitems.features.audit.reviews import review_entries
from fencewatch.workitems.features.audit.rights_history import rights_csv, rights_during
from fencewatch.workitems.features.audit.seal_status import seal_status
from fencewatch.workitems.features.audit.sign_offs import sign_offs
from fencewatch.workitems.features.cluster import shards

_CHECKER: Any = check_audit  # has no annotations, because it runs with any Python 3
WAIT_SECONDS = options.SEAL_EVERY_SECONDS + 35  # for the next seal of a busy keeper, within a proxy's usual minute
_POLL_SECONDS = 0.5


class BundleFile(ExportFile):
    """The bytes of a bundle's ZIP file. The checker's own code writes the summary, so that it can compare every byte."""

    def __init__(self, export: exports.Export, period: Period, *, reason: str, person: Person, slot: Slot) -> None:
        filters = EntryFilters(since=period.since, until=period.until)
        super().__init__(export, filters, form="jsonl", reason=reason, person=person, slot=slot)
        self._period, self._person, self._shard = period, person, shards.shown_name()
        self._review: Any = None
        self._can_be_proved = False

    def _bytes(self) -> Generator[bytes]:
        try:
            with closing(self._zip):
                checker = (options.ROOT / "workitems/audit" / CHECKER).read_bytes()
                manifest = (yield from self._contents()) | {"checker": hashlib.sha256(checker).hexdigest()}
                self._add("manifest.json", _as_json(manifest))
                self._add(CHECKER, checker)
                yield self._sink.take()
                self._add(check_audit.RECEIPT, _as_json(self._receipt(manifest)))
            yield self._sink.take()
        finally:
            self._end(whole=False)  # writes nothing after the receipt

    def _receipt(self, manifest: dict[str, Any]) -> dict[str, Any]:
        """Log the end of the export with the manifest's hash, and return the proof of that entry."""
        with self._context(writes=True):
            exports.require_permissions(self._export)
            exports.end(self._export, rows=self._rows, sha256=_CHECKER.hash_of_manifest(manifest), whole=True)
            entry = bundles.end_entry(self._export.export_id)
        self._is_ended = True
        if self._can_be_proved:
            self._await_publication([entry])
        with self._context():
            exports.require_permissions(self._export)
            return bundles.receipt(entry)

    def _await_publication(self, entries: Sequence[int]) -> bool:
        """Wait until a signed checkpoint covers these entries, outside any transaction. Return False if none does.

        Nobody waits for a keeper that has never published, or that is late already.
        """
        deadline = monotonic() + WAIT_SECONDS
        while True:
            with self._context():
                if bundles.are_published(entries):
                    return True
                status = seal_status()
            if status.published_seal is None or status.alarm or monotonic() >= deadline:
                return False
            sleep(_POLL_SECONDS)

    def _contents(self) -> Generator[bytes, None, dict[str, Any]]:
        lines = self._marks_and_sign_offs()
        self._review = review = _CHECKER.Review(self._period.code, lines, self._export.scope.sees_all)
        yield from self._write("entries.jsonl", self._entries(), self._digest)
        yield from self._write("review.jsonl", (exports.as_jsonl([line]) for line in lines), hashlib.sha256())
        yield from self._write("neighbours.jsonl", self._neighbours(), hashlib.sha256())
        needed = (self._first_seal, *review.signed_seals, *(line["seal"] for line in lines))
        self._first_seal = min(filter(None, needed), default=None)
        manifest = yield from self._chain()
        signed_for = (line["entry"]["tenant_digest"] for line, _ in review.sign_offs)
        with self._context():
            exports.require_permissions(self._export)
            labels = self._person.labels([*self._export.scope.tenants, *map(bytes.fromhex, filter(None, signed_for))])
            names = names_of(int(actor) for actor in review.people if actor)
            rights = self._rights()
        manifest |= {
            "format": check_audit.BUNDLE,
            "period": self._period.code,
            "database": self._shard,
            **({"other_databases": [name for name in shards.names() if name != self._shard]} if self._shard else {}),
            "names": {str(user): name for user, name in names.items()},
            "labels": {digest.hex(): label for digest, label in labels.items()},
        }
        yield from self._write("rights.csv", iter([rights]), hashlib.sha256())
        yield from self._write("summary.html", iter([review.summary(manifest)]), hashlib.sha256())
        return manifest | {"files": self._files}

    def _as_jsonl(self, lines: list[dict[str, Any]]) -> str:
        # In the order of time, by which the checker finds a repeated entry without remembering all.
        lines = sorted(lines, key=lambda line: (int(line["entry"]["at"]), int(line["entry"]["entry_id"])))
        for line in lines:
            self._review.add(line)
        return exports.as_jsonl(lines)

    def _marks_and_sign_offs(self) -> list[dict[str, Any]]:
        """Return the period's marks and sign-offs, and extend the export to their seals, which may be still to come."""
        with self._context():
            numbers = review_entries(self._export.scope, self._period)
            signed = {month for one in sign_offs(self._export.scope) for month in one.entries}
        self._can_be_proved = not signed.isdisjoint(self._period.months) and self._await_publication(numbers)
        with self._context():
            self._export = replace(self._export, up_to_seal=max(self._export.up_to_seal, bundles.newest_seal()))
        lines = []
        for some in itertools.batched(numbers, ENTRIES_AT_A_TIME):
            with self._context():
                lines += bundles.with_any_proofs(some, up_to_seal=self._export.up_to_seal)
        return lines

    def _neighbours(self) -> Iterator[str]:
        """Yield the other entries of the period's seals and of the seals around it, which show that none is missing.

        An auditor of some tenants gets none, because seals have the entries of all.
        """
        if not self._export.scope.sees_all:
            return
        with self._context():
            edges = [*bundles.seals_around(self._period, up_to_seal=self._export.up_to_seal), *self._review.by_seal]
        first, last = min(edges, default=1), max(edges, default=0)
        self._first_seal = first
        while first <= last:
            with self._context():
                seals = [row for row, _ in exports.seals(first, last, take=SEALS_AT_A_TIME)]
            for seal, entries, *_ in seals:
                if self._review.by_seal[seal] < entries:
                    yield from self._neighbours_in(seal)
            first = seals[-1][0] + 1

    def _neighbours_in(self, seal: int) -> Iterator[str]:
        with self._context():
            numbers = bundles.neighbours(self._period, seal)
        for some in itertools.batched(numbers, ENTRIES_AT_A_TIME):
            with self._context():
                lines = sealed(some, using=DASHBOARD)
            yield exports.as_jsonl([line | {"text": None} for line in lines])

    def _rights(self) -> str:
        scope, rights = self._export.scope, rights_during(self._period.since, self._period.until)
        if not scope.sees_all:  # the user may read more tenants than export
            roles = (span for span in rights.roles if span.tenant_digest in (None, *scope.tenants))
            rights = replace(rights, roles=tuple(roles))
        return rights_csv(rights, names_of(rights.user_ids))


def _as_json(document: dict[str, Any]) -> bytes:
    return (json.dumps(document, indent=1, ensure_ascii=False) + "\n").encode()

"""An evidence bundle in the hands of somebody who lacks the signing key, but redoes every hash."""

import hashlib
import json
import zipfile
from contextlib import suppress
from datetime import UTC, datetime
from itertools import groupby
from pathlib import Path
from typing import Any

from fencewatch.workitems.audit import check_audit
from fencewatch.workitems.features.audit.checkpoints import Seal
from fencewatch.workitems.features.audit.seals import Tree
from fencewatch.workitems.features.audit.signing_keys import SigningKey


class Forgery:
    """A bundle's files by name: JSON files parsed, the others as lists of lines."""

    def __init__(self, bundle: Path) -> None:
        with zipfile.ZipFile(bundle) as archive:
            self.files: dict[str, Any] = {name: _parse(name, archive.read(name)) for name in archive.namelist()}

    @property
    def manifest(self) -> Any:
        return self.files["manifest.json"]

    def bytes_of(self, name: str) -> bytes:
        """Return a file as the dashboard writes it, so that an untouched one keeps its hash."""
        content = self.files[name]
        if name.endswith(".json"):
            return (json.dumps(content, indent=1, ensure_ascii=False) + "\n").encode()
        if name.endswith(".jsonl"):
            return "".join(json.dumps(line, ensure_ascii=False) + "\n" for line in content).encode()
        return "".join(content).encode()

    def save(self, file: Path) -> Path:
        with zipfile.ZipFile(file, "w") as archive:
            for name in self.files:
                archive.writestr(name, self.bytes_of(name))
        return file

    def redo_summary(self) -> None:
        review = self._review()
        self.manifest["rows"] = review.entries
        self.files["summary.html"] = review.summary(self.manifest).splitlines(keepends=True)

    def redo_manifest(self) -> None:
        listed = [name for name in self.manifest["files"] if name in self.files]
        self.manifest["files"] = {
            name: {"sha256": _hash(self.bytes_of(name)), "bytes": len(self.bytes_of(name))} for name in listed
        }
        if "checker" in self.manifest:
            self.manifest["checker"] = _hash(self.bytes_of(check_audit.CHECKER))

    def redo_counts(self) -> None:
        """Make each sign-off count the entries and marks that are left, and take it out of its seal."""
        review = self._review()
        for line, facts in review.sign_offs:
            for month in review.months:
                entries = review.sealed_by(facts["seal"], line["entry"]["tenant_digest"], month)
                facts["by_month"][month] = {"entries": entries, "marks": 0}
            line["entry"]["subject"], line["seal"] = json.dumps(facts), None

    def redo_receipt(self, *, key: SigningKey | None = None) -> None:
        """Write the manifest's hash into the receipt, in a new seal: signed by `key`, or behind the real checkpoint."""
        receipt = self.files[check_audit.RECEIPT]
        receipt["entry"]["subject"] = json.dumps({"sha256": check_audit.hash_of_manifest(self.manifest).hex()})
        number, _, total, _ = receipt["chain"][-1]
        receipt |= {"seal": number + 1, "place": 1, "of": 1, "path": []}
        receipt["chain"].append([number + 1, 1, total + 1, _leaf(receipt).hex()])
        if key:
            receipt["note"] = _sealed(receipt["previous"], receipt["chain"]).note(key)

    def redo_seals(self, key: SigningKey) -> None:
        """Seal what is left in a new chain, bind the sign-offs to it, and sign it with `key`."""
        self.redo_counts()
        chain: list[list[Any]] = []
        counted = sorted(self.files["entries.jsonl"] + self.files["neighbours.jsonl"], key=lambda line: line["seal"])
        for _, batch in groupby(counted, key=lambda line: line["seal"]):
            _seal(list(batch), chain)
        bound = {"seal": len(chain), "chained": _sealed("00" * 32, chain).chained.hex()}
        for line in self.files["review.jsonl"]:
            if line["entry"]["verb"] == "sign_off":
                line["entry"]["subject"] = json.dumps(json.loads(line["entry"]["subject"]) | bound)
            _seal([line], chain)
        self.files["seals.jsonl"] = chain
        self.manifest.update(previous="00" * 32, note=_sealed("00" * 32, chain).note(key))

    def pass_as_first_format(self) -> None:
        del self.files[check_audit.RECEIPT]
        self.manifest["format"] = check_audit.FIRST_BUNDLE

    def pass_as_export(self) -> None:
        del self.files["summary.html"], self.files[check_audit.RECEIPT], self.manifest["period"]
        self.manifest.update(format="fencewatch-export 1", rows=len(self.files["entries.jsonl"]))

    def attempt(self, step: str, **arguments: Any) -> None:
        """Run one of the methods above as far as the damaged files allow."""
        with suppress(check_audit.Wrong, *check_audit.DAMAGED):
            getattr(self, step)(**arguments)

    def _review(self) -> Any:
        review = check_audit.Review(
            self.manifest["period"],
            self.files["review.jsonl"],
            self.manifest["tenants"] == "every",
            self.manifest["format"],
        )
        for line in self.files["entries.jsonl"]:
            review.add(line)
        return review


def _parse(name: str, data: bytes) -> Any:
    if name.endswith(".json"):
        return json.loads(data)
    if name.endswith(".jsonl"):
        return [json.loads(line) for line in data.splitlines()]
    return data.decode().splitlines(keepends=True)


def _hash(data: bytes) -> str:
    return hashlib.sha256(data).hexdigest()


def _leaf(line: dict[str, Any]) -> bytes:
    return bytes(check_audit.leaf_of(line["entry"]))


def _root(leaves: list[bytes]) -> bytes:
    tree = Tree()
    for leaf in leaves:
        tree.add(leaf)
    return tree.root


def _path(leaves: list[bytes], index: int) -> list[str]:
    if len(leaves) == 1:
        return []
    half = 1 << (len(leaves) - 1).bit_length() - 1
    if index < half:
        return [*_path(leaves[:half], index), _root(leaves[half:]).hex()]
    return [*_path(leaves[half:], index - half), _root(leaves[:half]).hex()]


def _seal(lines: list[dict[str, Any]], chain: list[list[Any]]) -> None:
    leaves = [_leaf(line) for line in lines]
    chain.append([len(chain) + 1, len(lines), (chain[-1][2] if chain else 0) + len(lines), _root(leaves).hex()])
    for index, line in enumerate(lines):
        line |= {"seal": len(chain), "place": index + 1, "of": len(lines), "path": _path(leaves, index)}


def _sealed(start: str, chain: list[list[Any]]) -> Seal:
    previous = chained = bytes.fromhex(start)
    for number, entries, total, root in chain:
        previous, chained = chained, check_audit.chained_of(chained, number, entries, total, bytes.fromhex(root))
    number, entries, total, root = chain[-1]
    return Seal(
        seal_id=number,
        sealed_at=datetime(2026, 1, 1, tzinfo=UTC),
        entries=entries,
        entries_total=total,
        root=bytes.fromhex(root),
        previous=previous,
        chained=chained,
    )

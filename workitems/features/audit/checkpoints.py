"""Checkpoints: seals (Merkle roots) of the audit log, written as signed notes for publication outside the database.

A note holds every input of the seal's hash, so the hash can be recomputed from the note alone. Signing is
deterministic: publishing a seal twice gives the same note. When the signing key is replaced, a rotation note signed by
both keys lets verifiers trust the new one.
"""

import datetime
import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from fencewatch.workitems.db.statements import fetch_row
from fencewatch.workitems.features.audit.signed_notes import PLAIN, Note, read_notes, signed
from fencewatch.workitems.features.audit.signing_keys import PublicKey, SigningKey, read_public

SEAL = "fencewatch-checkpoint 2"
ROTATION = "fencewatch-key-rotation 1"
_SEAL_FIELDS = ("seal", "entries", "entries-total", "root", "previous", "chained", "time")
_ROTATION_FIELDS = ("from", "to", "after-seal", "time")


@dataclass(frozen=True, kw_only=True)
class Checkpoint:
    """A published state of the audit log: a seal's number, the running total of entries, and the chained hash.

    `sealed_at` is None for a checkpoint that was read from an unsigned line.
    """

    seal_id: int
    entries_total: int
    chained: bytes
    sealed_at: datetime.datetime | None = field(default=None, compare=False)

    @property
    def line(self) -> str:
        """The checkpoint as an unsigned line: `fencewatch-checkpoint 1 <seal> <entries> <hash>`."""
        return f"{PLAIN} {self.seal_id} {self.entries_total} {self.chained.hex()}"


@dataclass(frozen=True, kw_only=True)
class Seal:
    """A Merkle checkpoint over a batch of audit entries: one row of audit_seal. `sealed_at` is database time."""

    seal_id: int
    sealed_at: datetime.datetime
    entries: int
    entries_total: int
    root: bytes
    previous: bytes
    chained: bytes

    @property
    def checkpoint(self) -> Checkpoint:
        """This seal's number, entry total, hash and time, for comparison with a checkpoint that was published."""
        return Checkpoint(
            seal_id=self.seal_id, entries_total=self.entries_total, chained=self.chained, sealed_at=self.sealed_at
        )

    @property
    def is_consistent(self) -> bool:
        """True if the seal's stored chained hash equals the one recomputed from its other fields."""
        return self.chained == chained_of(
            previous=self.previous,
            seal_id=self.seal_id,
            entries=self.entries,
            entries_total=self.entries_total,
            root=self.root,
        )

    def note(self, key: SigningKey) -> str:
        """Return this seal as a text for publication: a C2SP signed note, signed with `key`."""
        hashes = (self.root.hex(), self.previous.hex(), self.chained.hex())
        values = (self.seal_id, self.entries, self.entries_total, *hashes, _time(self.sealed_at))
        lines = [key.name, SEAL, *(f"{name} {value}" for name, value in zip(_SEAL_FIELDS, values, strict=True))]
        return signed("\n".join(lines) + "\n", key)


@dataclass(frozen=True, kw_only=True)
class Rotation:
    """A note, signed by both keys, that audit signing key `new` replaces `old` after the seal number `after_seal`."""

    old: PublicKey
    new: PublicKey
    after_seal: int
    note: Note


@dataclass(frozen=True, kw_only=True)
class Published:
    """Everything published outside the database for an audit log: signed seals, key rotations, unsigned checkpoints."""

    seals: tuple[tuple[Seal, Note], ...] = ()
    rotations: tuple[Rotation, ...] = ()
    plain: tuple[Checkpoint, ...] = ()

    @property
    def checkpoints(self) -> tuple[Checkpoint, ...]:
        """All signed and unsigned checkpoints, sorted by seal number."""
        found = (*(seal.checkpoint for seal, _ in self.seals), *self.plain)
        return tuple(sorted(found, key=lambda checkpoint: checkpoint.seal_id))


def chained_of(*, previous: bytes, seal_id: int, entries: int, entries_total: int, root: bytes) -> bytes:
    """Compute a seal's chained hash, which depends on all earlier seals through `previous`."""
    numbers = b"".join(number.to_bytes(8, "big") for number in (seal_id, entries, entries_total))
    return hashlib.sha256(previous + numbers + root).digest()


def seal_of(row: Sequence[Any]) -> Seal:
    """Build a Seal from a row of audit_seal: number, time, entries, total, root, previous, chained."""
    seal_id, sealed_at, entries, total, root, previous, chained = row
    return Seal(
        seal_id=seal_id,
        sealed_at=sealed_at,
        entries=entries,
        entries_total=total,
        root=bytes(root),
        previous=bytes(previous),
        chained=bytes(chained),
    )


def numbered(seal_id: int | None = None, *, using: str = "keeper") -> Seal | None:
    """Return the audit log's seal (Merkle checkpoint) with this number, by default the newest, or None."""
    sql = "SELECT seal_id, sealed_at, entries, entries_total, root, previous, chained FROM fencewatch.seal_numbered(%s)"
    row = fetch_row(sql, [seal_id], using=using)
    return None if row is None else seal_of(row)


def rotation(*, old: SigningKey, new: SigningKey, after_seal: int, at: datetime.datetime) -> str:
    """Return a note, signed by both keys, which says that `new` replaces `old` after seal number `after_seal`."""
    values = (old.public.line, new.public.line, after_seal, _time(at))
    lines = [old.name, ROTATION, *(f"{name} {value}" for name, value in zip(_ROTATION_FIELDS, values, strict=True))]
    return signed("\n".join(lines) + "\n", old, new)


def read_published(texts: Iterable[str]) -> Published:
    """Parse signed notes and unsigned checkpoint lines, in any order. Raise ValueError for any other text."""
    seals, rotations, plain = [], [], []
    for part in (part for text in texts for part in read_notes(text)):
        if not isinstance(part, Note):
            plain.append(_read_plain(*part))
        elif part.lines[1:2] == [SEAL]:
            seals.append((read_seal(part), part))
        elif part.lines[1:2] == [ROTATION]:
            rotations.append(_read_rotation(part))
        else:
            raise ValueError(f"the note that begins with “{part.lines[0][:60]}” is not from this log.")
    return Published(seals=tuple(seals), rotations=tuple(rotations), plain=tuple(plain))


def check_signatures(published: Published, trusted: Iterable[PublicKey]) -> list[str]:
    """Verify published signatures against the `trusted` keys and their successors. Return a sentence per failure."""
    keys = dict.fromkeys(trusted)  # key -> the last seal that it may sign
    faults, unchecked = [], sorted(published.rotations, key=lambda change: change.after_seal)
    while checkable := [change for change in unchecked if change.old in keys]:
        for change in checkable:
            unchecked.remove(change)
            old, new = change.old, change.new
            if change.note.signed_by(old) and change.note.signed_by(new) and old.name == new.name:
                keys.setdefault(new, None)
                keys[old] = change.after_seal
            else:
                faults.append(f"the rotation to key {new.mark.hex()} is not signed by both keys")
    faults += [
        f"key {change.old.mark.hex()}, which key {change.new.mark.hex()} replaces, is not trusted"
        for change in unchecked
    ]
    for seal, note in sorted(published.seals, key=lambda pair: pair[0].seal_id):
        signer = note.signer(keys)
        last = keys[signer] if signer else None
        if signer is None:
            faults.append(f"the checkpoint of seal {seal.seal_id} is signed by no key that is trusted")
        elif note.lines[0] != signer.name:
            faults.append(f"the checkpoint of seal {seal.seal_id} is of another log")
        elif last is not None and seal.seal_id > last:
            faults.append(
                f"the checkpoint of seal {seal.seal_id} is signed by key {signer.mark.hex()},"
                f" which ended with seal {last}"
            )
    return faults


def read_seal(note: Note) -> Seal:
    """Parse a published signed note into a Seal. Raise ValueError for a missing or invalid field, or a wrong hash."""
    fields = _fields(note, _SEAL_FIELDS)
    try:
        found = Seal(
            seal_id=int(fields["seal"]),
            sealed_at=datetime.datetime.fromisoformat(fields["time"]),
            entries=int(fields["entries"]),
            entries_total=int(fields["entries-total"]),
            root=bytes.fromhex(fields["root"]),
            previous=bytes.fromhex(fields["previous"]),
            chained=bytes.fromhex(fields["chained"]),
        )
        if found.is_consistent:
            return found
    except ValueError, OverflowError:
        pass
    raise ValueError(f"the checkpoint of seal {fields['seal'][:20]} contradicts itself.")


def _read_rotation(note: Note) -> Rotation:
    fields = _fields(note, _ROTATION_FIELDS)
    return Rotation(
        old=read_public(fields["from"]), new=read_public(fields["to"]), after_seal=int(fields["after-seal"]), note=note
    )


def _fields(note: Note, names: tuple[str, ...]) -> dict[str, str]:
    pairs = [line.partition(" ") for line in note.lines[2:]]
    if tuple(name for name, _, _ in pairs) != names:
        raise ValueError(f"the note “{note.lines[1][:60]}” does not have the right fields.")
    return {name: value for name, _, value in pairs}


def _read_plain(number: int, line: str) -> Checkpoint:
    parts = line.removeprefix(PLAIN).split()
    try:
        if line.startswith(PLAIN + " ") and len(parts) == 3 and len(parts[2]) == 64:
            return Checkpoint(seal_id=int(parts[0]), entries_total=int(parts[1]), chained=bytes.fromhex(parts[2]))
    except ValueError:
        pass
    raise ValueError(f"line {number} is no checkpoint: `fencewatch audit checkpoint` prints one.")


def _time(at: datetime.datetime) -> str:
    return at.astimezone(datetime.UTC).isoformat(timespec="microseconds")

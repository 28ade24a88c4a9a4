"""Checkpoints: a checkpoint is a seal as a signed note, published outside the database.

The note holds everything that the seal's hash is made of, so that the hash can be computed from the note alone.
One seal and one key always give the same text, so publishing it twice does no harm. Rotation notes lead a verifier from
the first key to the current one.
"""

import datetime
import hashlib
from collections.abc import Iterable, Sequence
from dataclasses import dataclass, field
from typing import Any

from fencewatch.workitems.audit.signed_notes import PLAIN, Note, read_notes, signed
from fencewatch.workitems.audit.signing_keys import PublicKey, SigningKey, read_public
from fencewatch.workitems.db.statements import fetch_row

SEAL = "fencewatch-checkpoint 2"
ROTATION = "fencewatch-key-rotation 1"
_SEAL_FIELDS = ("seal", "entries", "entries-total", "root", "previous", "chained", "time")
_ROTATION_FIELDS = ("from", "to", "after-seal", "time")


@dataclass(frozen=True, kw_only=True)
class Checkpoint:
    """A point to compare the log with: a seal's number, the count of entries up to its end, and its chained hash.

    Only a signed note has a time.
    """

    seal_id: int
    entries_total: int
    chained: bytes
    sealed_at: datetime.datetime | None = field(default=None, compare=False)

    @property
    def line(self) -> str:
        """The checkpoint as a line of text without a signature: `fencewatch-checkpoint 1 <seal> <entries> <hash>`."""
        return f"{PLAIN} {self.seal_id} {self.entries_total} {self.chained.hex()}"


@dataclass(frozen=True, kw_only=True)
class Seal:
    """A row of audit_seal. `sealed_at` is by the database's clock."""

    seal_id: int
    sealed_at: datetime.datetime
    entries: int
    entries_total: int
    root: bytes
    previous: bytes
    chained: bytes

    @property
    def checkpoint(self) -> Checkpoint:
        """The part of the seal that `verify` compares."""
        return Checkpoint(
            seal_id=self.seal_id, entries_total=self.entries_total, chained=self.chained, sealed_at=self.sealed_at
        )

    @property
    def is_consistent(self) -> bool:
        """Whether the chained hash follows from the other fields."""
        return self.chained == chained_of(
            previous=self.previous,
            seal_id=self.seal_id,
            entries=self.entries,
            entries_total=self.entries_total,
            root=self.root,
        )

    def note(self, key: SigningKey) -> str:
        """The signed note of this seal."""
        hashes = (self.root.hex(), self.previous.hex(), self.chained.hex())
        values = (self.seal_id, self.entries, self.entries_total, *hashes, _time(self.sealed_at))
        lines = [key.name, SEAL, *(f"{name} {value}" for name, value in zip(_SEAL_FIELDS, values, strict=True))]
        return signed("\n".join(lines) + "\n", key)


@dataclass(frozen=True, kw_only=True)
class Rotation:
    """A signing key is replaced by the next: both sign the note. The old key signs no seal after `after_seal`."""

    old: PublicKey
    new: PublicKey
    after_seal: int
    note: Note


@dataclass(frozen=True, kw_only=True)
class Published:
    """What a publication target holds: seals with their notes, rotations, and checkpoint lines without a signature."""

    seals: tuple[tuple[Seal, Note], ...] = ()
    rotations: tuple[Rotation, ...] = ()
    plain: tuple[Checkpoint, ...] = ()

    @property
    def checkpoints(self) -> tuple[Checkpoint, ...]:
        """Every checkpoint that the log can be compared with, sorted by seal."""
        found = (*(seal.checkpoint for seal, _ in self.seals), *self.plain)
        return tuple(sorted(found, key=lambda checkpoint: checkpoint.seal_id))


def chained_of(*, previous: bytes, seal_id: int, entries: int, entries_total: int, root: bytes) -> bytes:
    """The chained hash of a seal. Through `previous` it depends on every seal before it."""
    numbers = b"".join(number.to_bytes(8, "big") for number in (seal_id, entries, entries_total))
    return hashlib.sha256(previous + numbers + root).digest()


def seal_of(row: Sequence[Any]) -> Seal:
    """A seal from a row of audit_seal: number, time, entries, total, root, previous, chained."""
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
    """The seal with this number, or without a number the newest one; None where there is none."""
    sql = "SELECT seal_id, sealed_at, entries, entries_total, root, previous, chained FROM fencewatch.seal_numbered(%s)"
    row = fetch_row(sql, [seal_id], using=using)
    return None if row is None else seal_of(row)


def rotation(*, old: SigningKey, new: SigningKey, after_seal: int, at: datetime.datetime) -> str:
    """The note by which an old key is replaced by a new key of the same name."""
    values = (old.public.line, new.public.line, after_seal, _time(at))
    lines = [old.name, ROTATION, *(f"{name} {value}" for name, value in zip(_ROTATION_FIELDS, values, strict=True))]
    return signed("\n".join(lines) + "\n", old, new)


def read_published(texts: Iterable[str]) -> Published:
    """Read published texts: signed notes and lines without a signature, in any order.

    Raises: ValueError that quotes the text which is neither.
    """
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
    """Check the signatures with the trusted keys and the keys that replaced them; returns each fault as a sentence."""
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
    """Read the seal of a note.

    Raises: ValueError when a field is missing or wrong, or when the hash does not follow from the other fields.
    """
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
    except (ValueError, OverflowError):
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

"""Remembers what a scan has read of each row, by the row's stamp (a cheap hash, see scan.py)."""

import struct
from collections import defaultdict
from collections.abc import Iterable

type Entry = tuple[int, int, int]
"""A row's version, the number of its group (limits.py), and its `updated_at` in Unix seconds or else 0."""

MISSING: Entry = (0, 0, 0)
_STAMP_BYTES = 8
_ENTRY = struct.Struct("=qII")
_SIZE = _STAMP_BYTES + _ENTRY.size


def as_bigints(stamps: bytes) -> list[int]:
    """Decode stamps from the output of int8send: eight big-endian bytes each."""
    return [stamp for (stamp,) in struct.iter_unpack(">q", stamps)]


class Stamped:
    """A map from stamps to entries, in packed buckets, because a dict would take seven times the memory.

    Each scan hands the map to the next, because rebuilding it would be most of a scan's work.
    """

    def __init__(self) -> None:
        self._buckets: defaultdict[bytes, bytearray] = defaultdict(bytearray)
        self.added = 0  # also counts the entries of rows that have changed or gone since

    def add(self, stamps: bytes | None, entries: Iterable[Entry]) -> None:
        """Add rows. `stamps` has eight bytes for each, as int8send gives them."""
        for (stamp,), entry in zip(struct.iter_unpack("8s", stamps or b""), entries, strict=True):
            self._buckets[stamp[:2]] += stamp + _ENTRY.pack(*entry)
            self.added += 1

    def find(self, stamps: bytes | None) -> list[Entry]:
        """Return the entry that was added last for each stamp, or MISSING."""
        found: list[Entry] = []
        for (stamp,) in struct.iter_unpack("8s", stamps or b""):
            bucket = self._buckets[stamp[:2]]
            at = bucket.rfind(stamp)
            found.append(MISSING if at % _SIZE else _ENTRY.unpack_from(bucket, at + _STAMP_BYTES))
        return found

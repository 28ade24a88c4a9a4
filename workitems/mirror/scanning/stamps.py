"""Maps the stamp of each stuck row that a scan has read (a cheap hash, see scan.py) to the row's version."""

import struct
from collections.abc import Collection, Iterable

SLACK = 1.5  # how many entries per mirrored row may build up before pruning
_BUCKETS = 4096
_ENTRY = struct.Struct("8sq")  # a stamp and a version


class Stamped:
    """A map from stamps to versions, in packed buckets, because a dict would take seven times the memory.

    Each scan hands the map to the next, because rebuilding it would be most of a scan's work.
    """

    def __init__(self) -> None:
        self._buckets = [bytearray() for _ in range(_BUCKETS)]

    def add(self, stamps: bytes | None, versions: Iterable[int]) -> None:
        """Add rows. `stamps` has eight bytes for each, as int8send gives them."""
        for (stamp,), version in zip(struct.iter_unpack("8s", stamps or b""), versions, strict=True):
            self._buckets[hash(stamp) % _BUCKETS] += _ENTRY.pack(stamp, version)

    def find(self, stamps: bytes | None) -> list[int]:
        """Return the version that was added last for each stamp, or 0 if there is none."""
        found = []
        for (stamp,) in struct.iter_unpack("8s", stamps or b""):
            bucket = self._buckets[hash(stamp) % _BUCKETS]
            at = bucket.rfind(stamp)
            found.append(0 if at % _ENTRY.size else _ENTRY.unpack_from(bucket, at)[1])
        return found

    def prune(self, mirrored: Collection[int]) -> None:
        """Once there are too many entries, drop those whose version is not in `mirrored`."""
        most = SLACK * len(mirrored) * _ENTRY.size
        if sum(map(len, self._buckets)) > most:
            for bucket in self._buckets:
                newest = dict(_ENTRY.iter_unpack(bytes(bucket)))
                bucket[:] = b"".join(_ENTRY.pack(*entry) for entry in newest.items() if entry[1] in mirrored)
        # Under a mapping, a write may change the stamp but keep the version, so stale entries survive pruning.
        if sum(map(len, self._buckets)) > most:
            for bucket in self._buckets:
                bucket.clear()

"""The versions of the stuck rows that a scan has met, by their stamps (scan.py)."""

import struct
from array import array
from bisect import bisect_left
from collections.abc import Iterable


class Stamped:
    """A map from stamps to versions. It is two arrays, because a dict would take seven times the memory."""

    def __init__(self) -> None:
        self._stamps, self._versions = array("q"), array("q")

    def __len__(self) -> int:
        return len(self._stamps)

    def add(self, stamps: bytes | None, versions: Iterable[int]) -> None:
        """Add rows. `stamps` has eight bytes for each, as int8send gives them."""
        self._stamps.extend(_unpacked(stamps))
        self._versions.extend(versions)

    def sort(self) -> None:
        """Prepare for `find`, after the last `add`."""
        order = sorted(range(len(self)), key=self._stamps.__getitem__)
        self._stamps, self._versions = (
            array("q", map(one.__getitem__, order)) for one in (self._stamps, self._versions)
        )

    def find(self, stamps: bytes | None) -> list[int]:
        """Return the version for each stamp, or 0 for one that was not added."""
        places = ((bisect_left(self._stamps, stamp), stamp) for stamp in _unpacked(stamps))
        return [self._versions[at] if stamp in self._stamps[at : at + 1] else 0 for at, stamp in places]


def _unpacked(stamps: bytes | None) -> tuple[int, ...]:
    return struct.unpack(f">{len(stamps) // 8}q", stamps) if stamps else ()

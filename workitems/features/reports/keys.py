"""Hashing of the ids in a provider report, in the spellings by which they may name an item."""

import hashlib
import re
from collections.abc import Iterator, Sequence

from fencewatch.workitems.text.invisible import visible

_IN_CAPITALS = re.compile(r"[0-9A-F]{64}|[0-9A-F]{8}(-[0-9A-F]{4}){3}-[0-9A-F]{12}")
# An idempotency key, with or without hyphens. The 4 and the 8 are fixed by `fencewatch.key_in`.
_OUR_KEY = re.compile(
    r"(?<![0-9a-f])([0-9a-f]{8})-?([0-9a-f]{4})-?(4[0-9a-f]{3})-?(8[0-9a-f]{3})-?([0-9a-f]{12})(?![0-9a-f])",
    re.IGNORECASE,
)
_BARE_LENGTH = 32


def hash_of_key(text: str) -> bytes:
    """Hash a payment's id from a report, to match it with items. Return empty bytes for an empty cell."""
    text = text.strip() if text.isascii() else visible(text)
    if len(text) == _BARE_LENGTH and (found := _OUR_KEY.fullmatch(text)):
        text = _with_hyphens(found)
    elif len(text) in (36, 64) and _IN_CAPITALS.fullmatch(text):
        text = text.lower()
    return _hash(text) if text else b""


def literal_hashes(cells: Sequence[str]) -> Iterator[tuple[int, bytes]]:
    """Yield index and hash, as written, of the cells to which `hash_of_key` adds hyphens. They may be a provider's."""
    for place, cell in enumerate(cells):
        text = cell.strip() if cell.isascii() else visible(cell)
        if len(text) == _BARE_LENGTH and _OUR_KEY.fullmatch(text):
            yield place, _hash(text)


def hashes_within(cells: Sequence[str]) -> Iterator[tuple[int, bytes]]:
    """Yield index and hash for everything in the cells that has the form of an idempotency key."""
    for place, text in enumerate(cells):
        if len(text) >= _BARE_LENGTH:
            yield from ((place, _hash(_with_hyphens(found))) for found in _OUR_KEY.finditer(text))


def _with_hyphens(found: re.Match[str]) -> str:
    return "-".join(found.groups()).lower()


def _hash(text: str) -> bytes:
    return hashlib.sha256(text.encode()).digest()

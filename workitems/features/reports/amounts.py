"""Parsing of the sign of amounts in provider reports. Their size is never needed, so it is not parsed."""

import re
import unicodedata
from functools import lru_cache

from fencewatch.workitems.text.invisible import visible

PLUS, MINUS, ZERO, NO_AMOUNT = 1, -1, 0, 2
_AMOUNT = re.compile(r"(\D{0,10}?)([.,]?\d(?:[\d.,'’\s]*\d)?)(?:[eE][-+]?\d{1,3}|[.,][-–—]{1,2})?(\D{0,12})")
_ALIKE = bytes.maketrans(b"23456789", b"1" * 8)  # normalises digits so that the cache sees few distinct inputs
_MINUS = re.compile(r"[-−–—‐‑－(△▲]")  # -1.00, 1.00-, (1.00), EUR -1.00
_DEBIT = re.compile(r"(d|dr|db|dbit|d[eé]bito?|debet|s|soll|af|out|ausgang)\.*", re.IGNORECASE)  # 1.00 DR


def sign_of(text: str) -> int:
    """Return the sign of an amount such as `25`, `1.234,50 €`, `(12.50)` or `12.50 DR`, or `NO_AMOUNT`."""
    return _sign_of_shape(text.encode(errors="replace").translate(_ALIKE)) if len(text) <= 60 else NO_AMOUNT


@lru_cache(maxsize=4096)
def _sign_of_shape(shape: bytes) -> int:
    found = _AMOUNT.fullmatch(visible(unicodedata.normalize("NFKC", shape.decode())))
    if found is None or found[1].startswith("#"):  # a spreadsheet's error, such as #DIV/0!
        return NO_AMOUNT
    before, digits, after = found.groups()
    if not re.search("[1-9]", digits):
        return ZERO
    is_debit = any(map(_DEBIT.fullmatch, after.split()))
    return MINUS if is_debit or _MINUS.search(before + after) else PLUS

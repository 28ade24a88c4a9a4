"""Removal of the punctuation that comes along when an id is copied from a chat, a mail or a ticket."""

import unicodedata

from fencewatch.workitems.text.invisible import plain

_MOST_MARKS = 4  # at each end, as in `("id").`


def bare_of(text: str) -> str:
    """Return a text without any whitespace, punctuation and symbols at its ends."""
    start, end = _inside(text := plain(text))
    return text[start:end]


def trimmed(text: str) -> list[str]:
    """Return the ids that a text may hold between punctuation. An id may itself begin or end with some.

    Those that are most likely come first: without all of it, then with one mark more of it at a time.
    """
    start, end = _inside(text := plain(text))
    before, after = range(min(start, _MOST_MARKS) + 1), range(min(len(text) - end, _MOST_MARKS) + 1)
    kept = sorted(((left, right) for left in before for right in after), key=sum)
    return [text[start - left : end + right] for left, right in kept] if start < end else []


def _inside(text: str) -> tuple[int, int]:
    start, end = 0, len(text)
    while start < end and _is_mark(text[start]):
        start += 1
    while start < end and _is_mark(text[end - 1]):
        end -= 1
    return start, end


def _is_mark(character: str) -> bool:
    return unicodedata.category(character)[0] in "PSZC"

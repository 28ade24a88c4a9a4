"""Suggestions for misspelt names."""

from collections.abc import Iterable
from difflib import get_close_matches


def nearest(name: str, known: Iterable[str]) -> str | None:
    """Return the other known name that is most like `name`, ignoring case. Return None if none is close."""
    others = {one.lower(): one for one in known if one != name}
    close = get_close_matches(name.lower()[:300], others, n=1, cutoff=0.7)
    return others[close[0]] if close else None


def did_you_mean(name: str, known: Iterable[str]) -> str:
    """Return ` Did you mean …?` with the nearest known name, to follow a sentence. Return "" if none is close."""
    close = nearest(name, known)
    return f" Did you mean {close}?" if close else ""


def suggest(normalised: str, known: Iterable[str], *, prefix: str = "") -> str:
    """Return `Did you mean …?`, or "". Normalising may have corrected the name, so an equal one is suggested too."""
    names = list(known)
    close = normalised if normalised in names else nearest(normalised, names)
    return f"Did you mean {prefix}{close}?" if close else ""

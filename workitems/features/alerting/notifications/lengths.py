"""The limits that services set on a message's length. Apprise would cut anywhere, also in a link, and not say so."""

import re
import sys
from typing import Any

import apprise

_JOINT = 16  # what apprise reserves between a title and a body that share a limit
_LINK = re.compile(r"(What to do: )?https?://\S+")


def fitting_title(service: Any, title: str) -> str:
    """Shorten a title to the service's limit, and to half of a limit that it shares with the body."""
    if service.overflow_mode == apprise.OverflowMode.SPLIT:
        return title
    own = service.title_maxlen if service.title_maxlen > 0 else sys.maxsize
    return _cut(title, min(own, service.body_maxlen // 2) if _shares_limit(service) else own)


def room(service: Any, title: str = "") -> int:
    """Return how many characters a body under this title may have. A URL with `overflow=split` has no limit."""
    if service.overflow_mode == apprise.OverflowMode.SPLIT:
        return sys.maxsize
    return int(service.body_maxlen) - (len(fitting_title(service, title)) + _JOINT) * _shares_limit(service)


def shortened(body: str, length: int) -> str:
    """Shorten a body to `length` characters. Links stay whole as long as they take at most half, or else go."""
    if len(body) <= length:
        return body
    words, links = [], ""
    for line in body.split("\n"):
        if not _LINK.fullmatch(line):
            words.append(line)
        elif len(links) + len(line) < length // 2:
            links += f"\n{line}"
    return _cut("\n".join(words), length - len(links)) + links


def _shares_limit(service: Any) -> bool:
    return bool(service.title_maxlen <= 0 or service.overflow_amalgamate_title)


def _cut(text: str, length: int) -> str:
    return text if len(text) <= length else f"{text[: max(0, length - 3)]}..."  # an SMS's alphabet has no ellipsis

"""Sanitising of untrusted text for notifications.

Discord, Telegram, Teams, Mattermost and others interpret markup, and each has its own escaping. So the characters that
start markup or a mention are replaced, and all channels get the same text.
"""

import re
from urllib.parse import quote

from fencewatch.workitems.queries.common.type_labels import type_label
from fencewatch.workitems.text.invisible import visible

_BRACKETS = str.maketrans("<>[]", "()()")
# Underscores are emphasis unless one stands alone inside a word. `&` may begin an entity.
_MARKUP = re.compile(r"(?:[*`~|\\\x00-\x1f\x7f-\x9f]|(?<![^\W_])_|_(?![^\W_])|&(?=#?\w+;))+")
# The @ in an email address is kept, unless a broadcast mention such as `everyone` follows it.
_MENTION = re.compile(r"(?<![A-Za-z0-9])@|@(?=everyone|here|channel|all\b|room\b)", re.IGNORECASE)


def plain_words(text: str) -> str:
    """Return free text, such as an owner's name, on one line and without markup or mentions."""
    line = " ".join(visible(text).split()).translate(_BRACKETS)
    return _MENTION.sub("(at)", _MARKUP.sub("?", line))


def printable(job_type: str) -> str:
    """Return a job type's name without special characters. Producers can send any name, registered or not."""
    if (label := type_label(job_type)) != job_type:
        return label
    return plain_words(re.sub(r"[^\w.:-]+", "?", job_type, flags=re.ASCII)[:100])


def plain_cause(words: str) -> str:
    """Strip markup characters from a failure description, which may quote an outcome code of an untrusted program."""
    return plain_words(re.sub(r"(?:[^\w .,:/'()-]|//)+", "?", words, flags=re.ASCII)[:100])


def plain_url(address: str) -> str:
    """Percent-encode the characters of a URL that a chat service could interpret as markup."""
    start = re.match(r"https?://(\[[0-9A-Fa-f:.]+\])?|", address)  # keep the brackets of an IPv6 host
    end = start.end() if start else 0
    rest = quote(address[end:], safe="%/:?#&=+,;!$").replace("~", "%7E")
    return address[:end] + re.sub(r"(?<![^\W_])_|_(?![^\W_])", "%5F", rest)

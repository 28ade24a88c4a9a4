"""Other people's text in a notice.

Discord, Telegram, Teams, Mattermost and others read markup in whatever they get, and each escapes it in another way. So
the characters that begin markup or a mention are replaced, and all channels get the same text.
"""

import re
from urllib.parse import quote

from fencewatch.workitems.text.invisible import visible

_BRACKETS = str.maketrans("<>[]", "()()")
# Underscores are emphasis unless one stands alone inside a word. `&` may begin an entity.
_MARKUP = re.compile(r"(?:[*`~|\\\x00-\x1f\x7f-\x9f]|(?<![^\W_])_|_(?![^\W_])|&(?=#?\w+;))+")
# An address of mail keeps its sign, unless it is followed by a word that calls everybody.
_MENTION = re.compile(r"(?<![A-Za-z0-9])@|@(?=everyone|here|channel|all\b|room\b)", re.IGNORECASE)


def plain_words(text: str) -> str:
    """Free text, such as the name of an owner, on one line and without markup or mentions."""
    line = " ".join(visible(text).split()).translate(_BRACKETS)
    return _MENTION.sub("(at)", _MARKUP.sub("?", line))


def printable(job_type: str) -> str:
    """A job type's name without special characters. Any producer can name one that no code has registered."""
    return plain_words(re.sub(r"[^\w.:-]+", "?", job_type, flags=re.ASCII)[:100])


def plain_cause(words: str) -> str:
    """A cause in words. Codes may come from programs that nobody knows, so only harmless characters stay."""
    return plain_words(re.sub(r"(?:[^\w .,:/'()-]|//)+", "?", words, flags=re.ASCII)[:100])


def plain_url(address: str) -> str:
    """The same address, with percent signs for what a chat could read as markup."""
    start = re.match(r"https?://(\[[0-9A-Fa-f:.]+\])?|", address)  # the brackets of IPv6 must stay
    end = start.end() if start else 0
    rest = quote(address[end:], safe="%/:?#&=+,;!$").replace("~", "%7E")
    return address[:end] + re.sub(r"(?<![^\W_])_|_(?![^\W_])", "%5F", rest)

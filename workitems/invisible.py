"""Characters that nobody sees, which copying from a page, a PDF or a spreadsheet brings along."""

import re

# Unicode's default ignorable code points: soft hyphen, zero-width and direction marks, fillers, selectors, tags.
_INVISIBLE = re.compile(
    "[\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f\u202a-\u202e\u2060-\u206f\u3164\ufe00-\ufe0f"
    "\ufeff\uffa0\ufff0-\ufff8\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U000e0fff]"
)


def visible(text: str) -> str:
    """The text without invisible characters, and without spaces of any kind around it."""
    return (text if text.isascii() else _INVISIBLE.sub("", text)).strip()

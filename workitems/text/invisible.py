"""Handling of invisible and look-alike characters, as found in text pasted from a web page, PDF or spreadsheet."""

import re
import unicodedata

# Unicode's default ignorable code points: soft hyphen, zero-width and direction marks, fillers, selectors, tags.
_INVISIBLE = re.compile(
    "[\u00ad\u034f\u061c\u115f\u1160\u17b4\u17b5\u180b-\u180f\u200b-\u200f\u202a-\u202e\u2060-\u206f\u3164\ufe00-\ufe0f"
    "\ufeff\uffa0\ufff0-\ufff8\U0001bca0-\U0001bca3\U0001d173-\U0001d17a\U000e0000-\U000e0fff]"
)
_SPACES = "\u00a0\u1680\u2000\u2001\u2002\u2003\u2004\u2005\u2006\u2007\u2008\u2009\u200a\u202f\u205f\u2800\u3000"
_HYPHENS = "\u2010\u2011\u2012\u2013\u2014\u2015\u2212\ufe58\ufe63\uff0d"
_PLAIN = str.maketrans(dict.fromkeys(_SPACES, " ") | dict.fromkeys(_HYPHENS, "-"))
# Also matches unusual spaces, control characters, line separators and replacement characters.
_HIDDEN = re.compile(f"{_INVISIBLE.pattern}|[{_SPACES}\x00-\x1f\x7f-\x9f\u2028\u2029\ufff9-\ufffd]")
_QUOTES = "\"'`\u00ab\u00bb\u2018\u2019\u201a\u201c\u201d\u201e"


def visible(text: str) -> str:
    """Remove invisible characters, and strip surrounding whitespace."""
    return (text if text.isascii() else _INVISIBLE.sub("", text)).strip()


def as_typed(text: str) -> str:
    """Remove invisible characters, and convert Unicode spaces and dashes to ASCII."""
    return visible(text).translate(_PLAIN)


def plain(text: str) -> str:
    """Remove invisible characters and enclosing quotation marks, and convert Unicode spaces and dashes to ASCII."""
    seen = as_typed(text)
    return (seen[1:-1] if len(seen) > 2 and seen[0] in _QUOTES and seen[-1] in _QUOTES else seen).strip()


def hidden_in(text: str) -> str:
    """Describe the first invisible character in `text`, as in "an invisible character, U+200B …", or return ""."""
    found = _HIDDEN.search(text)
    return f"an invisible character, {_named(found)}" if found else ""


def with_codes(text: str) -> str:
    """Replace invisible characters with their code points, such as `<U+200B>`. The result is safe for a terminal."""
    return _HIDDEN.sub(lambda found: f"<U+{ord(found[0]):04X}>", text)


def misleading_in(text: str) -> str:
    """Describe the first invisible or misleading character in a pasted id, such as "a second line", or return "".

    The character is reported instead of removed: a program may have stored the id with it, and the cleaned id would
    then wrongly look unused.
    """
    if "\n" in text or "\r" in text:
        return "a second line"
    if hidden := hidden_in(text):
        return hidden
    if hyphen := re.search(f"[{_HYPHENS}]", text):
        return f"a dash that looks like a hyphen, {_named(hyphen)}"
    if text.startswith((*_QUOTES, '="')):
        return "a quotation mark at its beginning"
    return "a separator at its end" if text.endswith((",", ";")) else ""


def _named(found: re.Match[str]) -> str:
    name = {"\ufeff": "byte order mark", "\t": "tab"}.get(found[0], unicodedata.name(found[0], "control character"))
    return f"U+{ord(found[0]):04X} ({name.lower()}), at position {found.start() + 1}"

"""Makes the regular expression that finds a text in payloads, however a library's JSON has spelled it."""

import json
import re
from collections import defaultdict
from collections.abc import Sequence
from functools import cache

_BACKSLASHES = r"\\+"  # JSON inside a JSON string has more than one
_OPTIONAL_SPACE = re.compile(r'(?:(?<=":)|(?<=,)) *')
_LETTER = re.compile("(?s)[sS]{2}|.")  # "SS" is the capital of "ß"
_RARE = ("\u017f", "\u212a")  # the long s and the Kelvin sign. As cases of "s" and "k", they would slow most searches
_AFTER_CASED = 0x1F000  # no letter from this code point on has a case


def pattern_for(texts: Sequence[str], *, encoding: str, is_bytea: bool) -> str:
    """Return a regular expression of PostgreSQL's that matches any of these texts, whatever its case.

    `encoding` is that of the team's database. A bytea is matched as encode(…, 'escape') writes it.
    """

    def of_piece(piece: str) -> str:
        return "".join(_of_letter(one, encoding, is_bytea=is_bytea) for one in _LETTER.findall(piece))

    return "(?i)" + "|".join(r"\s*".join(map(of_piece, _OPTIONAL_SPACE.split(text))) for text in dict.fromkeys(texts))


def is_storable(text: str, encoding: str) -> bool:
    """Return whether a database with this encoding can hold the text."""
    if encoding in ("UTF8", "SQL_ASCII"):
        return True
    codec = encoding.replace("WIN", "cp").replace("ISO_8859_", "iso8859-").replace("KOI8", "koi8-")
    try:
        return text.encode(codec, "ignore").decode(codec) == text
    except LookupError:
        return True


def _of_letter(letter: str, encoding: str, *, is_bytea: bool) -> str:
    """Return the pattern for a letter in each of its cases, or for another character."""
    folded = _folded(letter)
    cases = _cases().get(folded, [] if letter.isascii() else [letter])
    ways = [way for one in cases for way in _ways_to_write(one, encoding, is_bytea=is_bytea)]
    if folded.isascii():
        ways += [folded] if folded.isalnum() or folded == " " else _ways_to_write(folded, encoding, is_bytea=is_bytea)
    return f"(?:{'|'.join(ways)})" if len(ways) > 1 else ways[0]


def _ways_to_write(character: str, encoding: str, *, is_bytea: bool) -> list[str]:
    """Return the patterns for a character other than an ASCII letter or digit: as it is, and as JSON escapes it."""
    if character.isascii():  # JSON may put a backslash before a quote, a slash or a backslash
        literal = rf"\\*\{character}" if character in '"/\\' else f"\\{character}"
        return [literal, f"{_BACKSLASHES}u{ord(character):04x}"]
    escaped = json.dumps(character)[1:-1].replace("\\", _BACKSLASHES)
    if is_bytea:
        return ["".join(rf"\\{byte:03o}" for byte in character.encode()), escaped]
    return [character, escaped] if is_storable(character, encoding) else [escaped]


def _folded(letter: str) -> str:
    """Return what all cases of a letter have in common. Turkish pairs the four forms of "i" in its own way."""
    return letter if letter in _RARE else letter.replace("İ", "i").upper().casefold()


@cache
def _cases() -> dict[str, list[str]]:
    """Return the cased letters beyond ASCII by their folded form. The "C" collation knows only the cases of ASCII."""
    cases = defaultdict(list)
    for letter in map(chr, range(128, _AFTER_CASED)):
        if letter.lower() != letter or letter.upper() != letter:
            cases[_folded(letter)].append(letter)
    return dict(cases)

"""Makes the regular expression that finds a text in payloads, however a library's JSON has spelled it."""

import json
import re
from collections.abc import Sequence

_BACKSLASHES = r"\\+"  # JSON inside a JSON string has more than one
_AFTER_KEY = re.compile(r'(?<=":) *')


def pattern_for(texts: Sequence[str], *, encoding: str, is_bytea: bool) -> str:
    """Return a regular expression of PostgreSQL's that matches any of these texts, whatever its case.

    `encoding` is that of the team's database. A bytea is matched as encode(…, 'escape') writes it.
    """

    def of_piece(piece: str) -> str:
        return "".join(_of_character(one, encoding, is_bytea=is_bytea) for one in piece)

    return "(?i)" + "|".join(r"\s*".join(map(of_piece, _AFTER_KEY.split(text))) for text in dict.fromkeys(texts))


def is_storable(text: str, encoding: str) -> bool:
    """Return whether a database with this encoding can hold the text."""
    if encoding in ("UTF8", "SQL_ASCII"):
        return True
    codec = encoding.replace("WIN", "cp").replace("ISO_8859_", "iso8859-").replace("KOI8", "koi8-")
    try:
        return text.encode(codec, "ignore").decode(codec) == text
    except LookupError:
        return True


def _of_character(character: str, encoding: str, *, is_bytea: bool) -> str:
    if character == " " or (character.isascii() and character.isalnum()):
        return character
    ways = []
    for one in dict.fromkeys(cased for cased in (character, character.lower(), character.upper()) if len(cased) == 1):
        if one.isascii():  # JSON may put a backslash before a quote, a slash or a backslash
            ways.append(rf"\\*\{one}" if one in '"/\\' else f"\\{one}")
        elif is_bytea:
            ways.append("".join(rf"\\{byte:03o}" for byte in one.encode()))
        elif is_storable(one, encoding):
            ways.append(one)
        escaped = rf"\u{ord(one):04x}" if one.isascii() else json.dumps(one)[1:-1]
        ways.append(escaped.replace("\\", _BACKSLASHES))
    return f"(?:{'|'.join(ways)})"

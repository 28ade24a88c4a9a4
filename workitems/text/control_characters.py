"""Escaping of control characters, so that untrusted text is safe to print in a terminal."""

import re

# C0 without tab and line feed, DEL, C1, line separators, direction marks, and surrogates, which may become raw bytes.
_CONTROLS = re.compile(r"[\x00-\x08\x0b-\x1f\x7f-\x9f\u061c\u200e\u200f\u2028-\u202e\u2066-\u2069\ud800-\udfff]")


def escaped(text: str) -> str:
    r"""Escape control characters, such as ESC as `\u001b`. The escapes are valid JSON, so JSON text keeps its values."""
    return _CONTROLS.sub(lambda found: f"\\u{ord(found[0]):04x}", text.replace("\r\n", "\n"))


def one_line(text: str) -> str:
    """Escape control characters and also line feeds, so that a value cannot forge a line of a list or a log."""
    return escaped(text).replace("\n", "\\n")

"""Reader for accepted.toml, the list of SQL conditions that can be removed without changing any result."""

import tomllib
from pathlib import Path

FILE = Path(__file__).with_name("accepted.toml")


def accepted(text: str | None = None) -> set[tuple[str, str, str]]:
    """Return (file, definition, condition) for every entry that gives a reason."""
    files = tomllib.loads(FILE.read_text(encoding="utf-8") if text is None else text)
    return {
        (file, name, condition)
        for file, entries in files.items()
        for entry in entries
        if entry.get("reason")
        for name in entry["definitions"]
        for condition in entry["conditions"]
    }

"""Readers of files that hold secrets and must be readable by their owner only. Errors never quote the content."""

import re
from collections.abc import Callable, Mapping
from pathlib import Path
from typing import Any

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.text import toml as toml_text
from fencewatch.workitems.text.files import BadText, read_path

MAX_BYTES = 1 << 20


class BadFile(FencewatchError):
    """A file of secrets is invalid. The message is meant to follow the file's name, and quotes no URL from the file."""


def read_private(path: Path, *, most_bytes: int = MAX_BYTES) -> str:
    """Return a file's text. Raise BadFile if it is unreadable, too large, or accessible to other users."""
    try:
        text = read_path(path, most_bytes=most_bytes)
    except BadText as error:
        raise BadFile(str(error)) from None
    if path.stat().st_mode & 0o077:
        raise BadFile("holds secrets and is open to others: `chmod 600` it.")
    return text


def read_toml(path: Path) -> dict[str, Any]:
    """Parse a private TOML file. Raise BadFile as `read_private` does, and for invalid TOML."""
    try:
        return toml_text.parse(read_private(path))
    except toml_text.BadToml as error:
        place = f"line {error.line}, column {error.column}" if error.line else "end of document"
        raise BadFile(f"is not valid TOML at {place}. {error}") from None


def named_entries[T](
    entries: list[Mapping[str, Any]],
    make: Callable[[Mapping[str, Any]], T],
    *,
    kind: str,
    name_is: re.Pattern[str],
    maximum: int,
) -> tuple[T, ...]:
    """Convert each table of a TOML array with `make`. Each needs a unique `name` that matches `name_is`.

    Raise BadFile for a missing or duplicate name, and for more than `maximum` entries. A BadFile from `make` is raised
    again with the entry's number and name. `kind` is the word for an entry in these messages.
    """
    if len(entries) > maximum:
        raise BadFile(f"has more than {maximum} {kind}s.")
    names: list[str] = []
    made: list[T] = []
    for number, entry in enumerate(entries, start=1):
        name = entry.get("name")
        known = isinstance(name, str) and name_is.fullmatch(name) is not None
        try:
            if not known:
                raise BadFile("needs a name of 1 to 40 small letters, digits and hyphens.")
            if name in names:
                raise BadFile("has the name of an earlier one.")
            names.append(str(name))
            made.append(make(entry))
        except BadFile as error:
            raise BadFile(f"is wrong in {kind} {number}{f' ({name})' if known else ''}: it {error}") from None
    return tuple(made)

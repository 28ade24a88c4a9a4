"""Reads the table in docs/internals/mutation.md. It lists the conditions that may be removed without an effect, and the reasons."""

import re
from pathlib import Path

FILE = Path(__file__).parents[2] / "docs/internals/mutation.md"
ROW = re.compile(r"^\| `([^`]+)` \| (`.+`) \| (`.+`) \| [^\s|]", re.MULTILINE)


def accepted(text: str | None = None) -> set[tuple[str, str, str]]:
    """
    The file, definition and condition of every row with a reason. A row may name several definitions and conditions.
    """
    found = ROW.findall(FILE.read_text(encoding="utf-8") if text is None else text)
    return {
        (file, name, condition.replace("\\|", "|"))
        for file, names, conditions in found
        for name in re.findall(r"`([^`]+)`", names)
        for condition in re.findall(r"`([^`]+)`", conditions)
    }

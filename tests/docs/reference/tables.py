"""The tables and their columns, from the catalog of a fresh database. `tables.toml` has the purpose of each."""

import re
import tomllib
from pathlib import Path

from fencewatch.workitems.db.guards.drift import MANIFEST
from tests.docs.reference import table

PURPOSES: dict[str, dict[str, str]] = tomllib.loads(Path(__file__).with_suffix(".toml").read_text())
PUBLIC = ("work_item", "payload")
_OF_DJANGO_OR_PARTITION = re.compile(r"auth_(?!user$).*|django_(?!session$).*|work_event_\d+")


def names() -> set[str]:
    found = re.findall(r"^table (\w+) ::", MANIFEST.read_text(), re.MULTILINE)
    return {name for name in found if not _OF_DJANGO_OR_PARTITION.fullmatch(name)}


def markdown() -> str:
    parts = []
    for name in PUBLIC:
        rows = [(f"`{column}`", f"`{definition}`") for column, definition in _columns(name)]
        parts += [f"## Columns of `{name}`", table(("column", "definition"), rows)]
    for title, purposes in PURPOSES.items():
        rows = [(f"`{name}`", purpose, _listed(name)) for name, purpose in purposes.items()]
        parts += [f"## {title}", table(("table", "contents", "columns"), rows)]
    return "\n\n".join(parts) + "\n"


def _columns(name: str) -> list[tuple[str, str]]:
    return re.findall(rf"^column {name}\.(\w+) :: (.*)", MANIFEST.read_text(), re.MULTILINE)


def _listed(name: str) -> str:
    return f"[above](#columns-of-{name})" if name in PUBLIC else ", ".join(column for column, _ in _columns(name))

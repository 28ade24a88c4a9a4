"""The result type of the checks that `fencewatch doctor` runs, and helpers that those checks share."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from fencewatch.workitems.db.statements import fetch_row

NAMED = 5  # the most names in one message
PLACE = "SELECT current_database()::text, pg_postmaster_start_time()"  # equal for two connections to one database


@dataclass(frozen=True)
class Finding:
    """One line of `fencewatch doctor` output: a status, a message, and optionally a command that fixes the problem."""

    mark: Literal["ok", "note", "WRONG", "-"]  # a note is not urgent; `-` means skipped
    says: str
    run: str = ""


type Findings = Iterator[Finding]


def some(names: Sequence[str]) -> str:
    """Join the first few names with commas, and count the rest."""
    return ", ".join(names[:NAMED]) + (f" and {len(names) - NAMED} more" if len(names) > NAMED else "")


def ask(statement: str) -> Any:
    """Run a query as the owner role, and return its first row."""
    return fetch_row(statement, using="owner")

"""A finding of `fencewatch doctor`, and the way in which its checks ask the database."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any, Literal

from django.db import connections

NAMED = 5  # names in one sentence
PLACE = "SELECT current_database()::text, pg_postmaster_start_time()"  # equal for two connections to one database


@dataclass(frozen=True)
class Finding:
    """The result of one check, and the next step."""

    mark: Literal["ok", "note", "WRONG", "-"]  # a note needs nobody at night; `-`: it was not looked at
    says: str
    run: str = ""  # a command or a statement to copy


type Findings = Iterator[Finding]


def some(names: Sequence[str]) -> str:
    """The first of these names, and the number of the others."""
    return ", ".join(names[:NAMED]) + (f" and {len(names) - NAMED} more" if len(names) > NAMED else "")


def ask(statement: str) -> Any:
    """Run a query as the owner, and return its first row."""
    with connections["owner"].cursor() as cursor:
        cursor.execute(statement)
        return cursor.fetchone()

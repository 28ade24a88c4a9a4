"""What people did about causes: who has taken them, and how the last batch of the same items ended."""

import datetime
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from uuid import UUID

from fencewatch.workitems.db.statements import statements
from fencewatch.workitems.queries.reading import run

COUNTED = 10_000  # the items of a larger batch are not counted each time
_SQL = Path(__file__).with_name("causes.sql")

type Key = tuple[str, str, str, str]
"""What a cause is: the state, the job type, the outcome code and the fault."""


@dataclass(frozen=True, kw_only=True)
class Mark:
    """A person has taken a cause. `is_whole`: for every tenant that the reader sees.

    `is_replaced`: another person has taken it over, and only the note still counts.
    """

    person: int
    at: datetime.datetime
    later_until: datetime.datetime | None
    note: str
    is_whole: bool
    is_replaced: bool = False


@dataclass(frozen=True, kw_only=True)
class LastTime:
    """The last finished batch for a list. `done`: how many items have a good outcome; None: not counted."""

    batch_id: UUID
    verb: str
    ended_at: datetime.datetime
    items: int
    done: int | None


@dataclass(frozen=True, kw_only=True)
class OpenBatch:
    """A batch for a list that has begun and has not ended."""

    batch_id: UUID
    made_by: int
    stage: str


def marks() -> Mapping[Key, list[Mark]]:
    """Who has taken which causes, as far as this person may know, the newest first."""
    found = defaultdict(list)
    for name, state, because, fault, person, at, later_until, note, is_whole in run(statements(_SQL)["taken"], {}):
        mark = Mark(person=person, at=at, later_until=later_until, note=note, is_whole=is_whole)
        found[state, name, because, fault].append(mark)
    return found


def valid_marks(
    found: Iterable[Mark], *, since: datetime.datetime, at: datetime.datetime
) -> tuple[tuple[Mark, ...], bool]:
    """The marks that still count for a cause, and whether it stands at the end of the overview.

    A mark for every tenant of the reader replaces older ones, of which only the notes stay. A mark ends with the items
    that its person saw: if all of them are new, nobody has taken them, unless the person wanted to see the cause later.
    """
    shown: list[Mark] = []
    stands_later = is_replaced = False
    for mark in found:
        is_later = mark.later_until is not None and mark.later_until > at
        if (mark.at < since and not is_later) or (is_replaced and not mark.note):
            continue
        shown.append(replace(mark, is_replaced=is_replaced))
        if mark.is_whole and not is_replaced:
            is_replaced, stands_later = True, is_later
    return tuple(shown), stands_later


def open_batches(queries: Iterable[str]) -> Mapping[str, OpenBatch]:
    """The newest open batches for these lists, by the query string of the list."""
    rows = run(statements(_SQL)["open_batches"], {"queries": sorted(set(queries))})
    return {query: OpenBatch(batch_id=found, made_by=person, stage=stage) for query, found, person, stage in rows}


def last_times(queries: Iterable[str]) -> Mapping[str, LastTime]:
    """The last finished batches for these lists, by the query string of the list."""
    rows = run(statements(_SQL)["last_times"], {"queries": sorted(set(queries)), "counted": COUNTED})
    return {
        query: LastTime(batch_id=batch_id, verb=verb, ended_at=ended_at, items=items, done=done)
        for query, batch_id, verb, ended_at, items, done in rows
    }

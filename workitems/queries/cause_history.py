"""Operator activity on each cause (a group of items with the same problem): who handles it, and its batches."""

import datetime
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, replace
from pathlib import Path
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, statements

COUNTED = 10_000  # results are not counted for batches larger than this
_SQL = Path(__file__).with_name("causes.sql")

type Key = tuple[str, str, str, str]
"""The identity of a cause: state, job type, outcome code and fault."""


@dataclass(frozen=True, kw_only=True)
class Assignment:
    """The record that a user is handling a cause: a group of items with the same problem, as the overview shows it."""

    person: int
    at: datetime.datetime
    later_until: datetime.datetime | None
    note: str
    is_whole: bool  # it covers every tenant that the viewer sees
    is_replaced: bool = False  # another user has taken over, so only the note is shown


@dataclass(frozen=True, kw_only=True)
class LastBatch:
    """The last finished batch that was started from one of the dashboard's filtered item lists."""

    batch_id: UUID
    verb: str
    ended_at: datetime.datetime
    items: int
    done: int | None  # the number of successes; None if the batch has more than `COUNTED` items


@dataclass(frozen=True, kw_only=True)
class OpenBatch:
    """An unfinished batch that was started from one of the dashboard's filtered item lists."""

    batch_id: UUID
    made_by: int
    stage: str


def marks() -> Mapping[Key, list[Assignment]]:
    """Return who is handling each cause (a group of items with the same problem), newest assignment first."""
    found = defaultdict(list)
    rows = fetch_all(statements(_SQL)["taken"], using=DASHBOARD)
    for name, state, because, fault, person, at, later_until, note, is_whole in rows:
        mark = Assignment(person=person, at=at, later_until=later_until, note=note, is_whole=is_whole)
        found[state, name, because, fault].append(mark)
    return found


def active_assignments(
    found: Iterable[Assignment], *, since: datetime.datetime, at: datetime.datetime
) -> tuple[tuple[Assignment, ...], bool]:
    """Return the assignments of users to a cause that still apply at time `at`, and whether the cause is snoozed.

    A cause is a group of items with the same problem. `since` is the time of its oldest item.
    An assignment made before `since` has lapsed, unless it snoozed the cause until after `at`.
    An assignment for all of the viewer's tenants replaces older ones. Replaced ones are kept only if they have a note.
    """
    shown: list[Assignment] = []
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
    """Map item lists to the newest unfinished batch started from each. A list is named by its URL query string."""
    rows = fetch_all(statements(_SQL)["open_batches"], {"queries": sorted(set(queries))}, using=DASHBOARD)
    return {query: OpenBatch(batch_id=found, made_by=person, stage=stage) for query, found, person, stage in rows}


def last_batches(queries: Iterable[str]) -> Mapping[str, LastBatch]:
    """Map item lists to the last finished batch started from each. A list is named by its URL query string."""
    rows = fetch_all(
        statements(_SQL)["last_times"], {"queries": sorted(set(queries)), "counted": COUNTED}, using=DASHBOARD
    )
    return {
        query: LastBatch(batch_id=batch_id, verb=verb, ended_at=ended_at, items=items, done=done)
        for query, batch_id, verb, ended_at, items, done in rows
    }

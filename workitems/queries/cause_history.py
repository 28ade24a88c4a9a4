"""Operator activity on the overview's causes: who is assigned to each, and its open and last finished batch."""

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
    """A user's assignment to a cause on the overview."""

    person: int
    at: datetime.datetime
    later_until: datetime.datetime | None
    note: str
    is_whole: bool  # it covers every tenant that the viewer sees
    is_replaced: bool = False  # another user has taken over, so only the note is shown


@dataclass(frozen=True, kw_only=True)
class LastBatch:
    """The last finished batch for an item list. `done` counts its successes, or is None if the batch is too large."""

    batch_id: UUID
    verb: str
    ended_at: datetime.datetime
    items: int
    done: int | None


@dataclass(frozen=True, kw_only=True)
class OpenBatch:
    """A started, unfinished batch for an item list."""

    batch_id: UUID
    made_by: int
    stage: str


def marks() -> Mapping[Key, list[Assignment]]:
    """Return the assignments that this user may see, by cause, newest first."""
    found = defaultdict(list)
    rows = fetch_all(statements(_SQL)["taken"], using=DASHBOARD)
    for name, state, because, fault, person, at, later_until, note, is_whole in rows:
        mark = Assignment(person=person, at=at, later_until=later_until, note=note, is_whole=is_whole)
        found[state, name, because, fault].append(mark)
    return found


def active_assignments(
    found: Iterable[Assignment], *, since: datetime.datetime, at: datetime.datetime
) -> tuple[tuple[Assignment, ...], bool]:
    """Return the assignments that still apply to a cause, and whether the cause is snoozed.

    An assignment that covers all the viewer's tenants supersedes older ones, of which only the notes remain. An
    assignment older than all current items has lapsed, unless its snooze is still running.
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
    """Return the newest unfinished batch of each item list, keyed by the list's query string."""
    rows = fetch_all(statements(_SQL)["open_batches"], {"queries": sorted(set(queries))}, using=DASHBOARD)
    return {query: OpenBatch(batch_id=found, made_by=person, stage=stage) for query, found, person, stage in rows}


def last_batches(queries: Iterable[str]) -> Mapping[str, LastBatch]:
    """Return the last finished batch of each item list, keyed by the list's query string."""
    rows = fetch_all(
        statements(_SQL)["last_times"], {"queries": sorted(set(queries)), "counted": COUNTED}, using=DASHBOARD
    )
    return {
        query: LastBatch(batch_id=batch_id, verb=verb, ended_at=ended_at, items=items, done=done)
        for query, batch_id, verb, ended_at, items, done in rows
    }

"""Operator activity on each cause (a group of items with the same problem): who handles it, and its batches."""

import datetime
from collections import defaultdict
from collections.abc import Iterable, Mapping, Set
from dataclasses import dataclass, field, replace
from pathlib import Path
from uuid import UUID

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.db.statements import fetch_all, fetch_row, statements

COUNTED = 10_000  # results are not counted for batches larger than this
ONE_URL = "/"  # joins a channel's name and the digest of a notified URL, while its other URLs are retried
BY_MAIL = "own mail"  # stands for the assignee's address among those notified; no channel can have this name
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
    tenants: frozenset[bytes] | None = field(repr=False)  # None: all
    assigned_by: int | None = None  # the colleague who handed it over; the next three are about its notification
    notified: tuple[str, ...] = ()  # names of channels, and `BY_MAIL`
    is_unsent: bool = False
    failure: str | None = None
    is_whole: bool = True  # it covers every tenant in which the viewer sees items of the cause
    is_replaced: bool = False  # another user has taken over, so only the note is shown

    @property
    def is_mailed(self) -> bool:
        """True if the assignee has been sent a mail about the hand-over."""
        return BY_MAIL in self.notified

    @property
    def channels(self) -> list[str]:
        """The names of the channels that have been told of the hand-over."""
        return list(dict.fromkeys(name.partition(ONE_URL)[0] for name in self.notified if name != BY_MAIL))


@dataclass(frozen=True, kw_only=True)
class Assignees:
    """The colleagues to whom this user may hand a cause over."""

    may_assign: bool
    people: tuple[int, ...]
    has_channels: bool  # False: nobody can be notified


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
    for name, state, because, fault, tenants, person, at, later_until, note, by, notified, is_unsent, failure in rows:
        mark = Assignment(
            person=person,
            at=at,
            later_until=later_until,
            note=note,
            tenants=None if tenants is None else frozenset(tenants),
            assigned_by=by,
            notified=tuple(notified),
            is_unsent=is_unsent,
            failure=failure,
        )
        found[state, name, because, fault].append(mark)
    return found


def assignees(key: Key) -> Assignees:
    """Return the colleagues who may act on a cause in all the tenants for which this user may assign it."""
    params = dict(zip(("state", "job_type", "because", "fault"), key, strict=True))
    may_assign, people, has_channels = fetch_row(statements(_SQL)["assignees"], params, using=DASHBOARD)
    return Assignees(may_assign=may_assign, people=tuple(people), has_channels=has_channels)


def active_assignments(
    found: Iterable[Assignment], *, tenants: Set[bytes], since: datetime.datetime, at: datetime.datetime
) -> tuple[tuple[Assignment, ...], bool]:
    """Return the assignments of users to a cause that still apply at time `at`, and whether the cause is snoozed.

    A cause is a group of items with the same problem. It affects `tenants`, and its oldest item dates from `since`.
    An assignment made before `since` has lapsed, unless it snoozed the cause until after `at`.
    An assignment for all of these tenants replaces older ones. Replaced ones are kept only if they have a note.
    """
    shown: list[Assignment] = []
    stands_later = is_replaced = False
    for mark in found:
        is_later = mark.later_until is not None and mark.later_until > at
        if (mark.at < since and not is_later) or (is_replaced and not mark.note):
            continue
        is_whole = mark.tenants is None or mark.tenants >= tenants
        shown.append(replace(mark, is_whole=is_whole, is_replaced=is_replaced))
        if is_whole and not is_replaced:
            is_replaced, stands_later = True, is_later
    return tuple(shown), stands_later


def batches_of(queries: Iterable[str]) -> tuple[Mapping[str, OpenBatch], Mapping[str, LastBatch]]:
    """Map item lists to their newest unfinished batch, and to their last finished one. A list is its query string."""
    params = {"queries": sorted(set(queries)), "counted": COUNTED}
    unfinished, finished = {}, {}
    for query, batch_id, person, stage, verb, ended_at, items, done in fetch_all(
        statements(_SQL)["batches"], params, using=DASHBOARD
    ):
        if stage == "ended":
            finished[query] = LastBatch(batch_id=batch_id, verb=verb, ended_at=ended_at, items=items, done=done)
        else:
            unfinished[query] = OpenBatch(batch_id=batch_id, made_by=person, stage=stage)
    return unfinished, finished

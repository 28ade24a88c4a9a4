"""Causes: what went wrong for items of one job type, how many wait for it, who is next, and who has taken it.

An outage has many faces: some calls time out, others get an error. So all unknown items of a job type are one cause, and
`kinds` says what went wrong for how many of them.
"""

import datetime
import functools
import hashlib
from collections import Counter, defaultdict
from collections.abc import Container, Mapping, Sequence
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any
from urllib.parse import urlencode

from fencewatch.workitems.db import shards
from fencewatch.workitems.db.statements import statements
from fencewatch.workitems.queries.cause_history import (
    LastTime,
    Mark,
    OpenBatch,
    last_times,
    marks,
    open_batches,
    valid_marks,
)
from fencewatch.workitems.queries.cause_labels import went_wrong
from fencewatch.workitems.queries.item import NextAsk
from fencewatch.workitems.queries.job_facts import JobFacts, facts_of, registered_types
from fencewatch.workitems.queries.reading import Parts, run
from fencewatch.workitems.queries.scope import Filters
from fencewatch.workitems.queries.waiting import FEW, Tally
from fencewatch.workitems.states import SideEffect, State
from fencewatch.workitems.verbs import VERBS

SHOWN = 30  # causes on the overview
STALLED = "stalled"
_IN_FLIGHT = ("lapsed", "without_progress")
_BY_ITSELF = 7  # the urgency of claims that a worker takes over
_SOON = datetime.timedelta(minutes=1)  # most claims whose lease ran out are taken over within this time

_SQL = Path(__file__).with_name("causes.sql")
_query_of = functools.lru_cache(maxsize=1024)(urlencode)  # a page asks for each of them many times


@dataclass(frozen=True, kw_only=True)
class Cause:
    """What went wrong for items of one job type.

    `state` is a state or `stalled`. `because` is an outcome code, `-` for none, or empty for all of them.
    """

    facts: JobFacts
    state: str
    because: str
    fault: str

    @property
    def words(self) -> str:
        """What went wrong, such as `the call timed out`."""
        if self.state == State.UNKNOWN and not self.because:
            return "it is not known whether they took effect"
        return went_wrong(self.state, self.because, self.fault, target=self.facts.target)

    @property
    def verb(self) -> str:
        """What a person can do for all of these items; empty: nothing."""
        match self.state:
            case State.UNKNOWN:
                return "redrive" if self.facts.reconciles else "verdict"
            case State.QUARANTINED:
                return "approve"
            case "stalled":
                return "revoke"
        return ""

    @property
    def filters(self) -> Mapping[str, str]:
        """The filters of the list that has exactly these items."""
        if self.state == STALLED:
            return {"stalled": "yes", "type": self.facts.name}
        named = {"state": self.state, "type": self.facts.name, "because": self.because, "fault": self.fault}
        return {name: value for name, value in named.items() if value}

    @property
    def key(self) -> str:
        """A short text that differs for each cause."""
        return hashlib.sha256(self.query.encode()).hexdigest()[:20]

    @property
    def query(self) -> str:
        """The query string of that list."""
        return _query_of(tuple(self.filters.items()))


@dataclass(frozen=True, kw_only=True)
class Kind(Cause):
    """How many items of a cause have the same outcome code and fault."""

    count: int


@dataclass(frozen=True, kw_only=True)
class Waiting(Cause):
    """The items that wait because of one cause. `kinds`: the most frequent first.

    `is_mine`: this person can do something for them. `next_ask`: when the schedule asks about the first of them.
    `left_to_people`: it no longer asks about the oldest. `in_decision`: it does not ask while a request or a batch
    waits. `last_time`: how the last batch of the whole cause ended. `open_batch`: one that is under way.
    """

    count: int
    is_cut: bool
    since: datetime.datetime
    latest: datetime.datetime
    begun: int
    of_tenants: frozenset[bytes]
    oldest: tuple[bytes, ...]  # the digests of a few of them
    kinds: tuple[Kind, ...]
    urgency: int
    is_mine: bool = False
    next_ask: NextAsk | None = None
    left_to_people: bool | None = None  # None: that took too long to find out
    in_decision: bool = False
    marks: tuple[Mark, ...] = ()
    is_later: bool = False
    last_time: LastTime | None = None
    open_batch: OpenBatch | None = None
    database: str = field(default_factory=shards.shown_name)

    @property
    def count_text(self) -> str:
        """`67`, or `67+` if there may be more."""
        return f"{self.count:,}{'+' if self.is_cut else ''}"

    @property
    def tenants(self) -> int:
        """How many tenants have such items."""
        return len(self.of_tenants)

    @property
    def shown(self) -> tuple[object, ...]:
        """What pages say about it, for their stamp."""
        numbers = (self.count_text, self.begun, self.tenants, [(kind.because, kind.count) for kind in self.kinds])
        schedule = (self.next_ask, self.left_to_people, self.in_decision)
        people = (self.marks, self.is_later, self.last_time, self.open_batch)
        return self.database, self.query, self.since, self.latest, self.urgency, numbers, schedule, people

    @property
    def people(self) -> list[int]:
        """Who has taken it, or clears it with a batch."""
        return [*(mark.person for mark in self.marks), *([self.open_batch.made_by] if self.open_batch else [])]

    @property
    def next_owner(self) -> str:
        """Who owns the next step."""
        if self.state != STALLED:
            return self.facts.next_owner(State(self.state))
        return self.facts.next_owner(State.CLAIMED) if self.urgency == _BY_ITSELF else "On-call"


def causes(
    tallies: Sequence[Tally], *, cut: Container[str], at: datetime.datetime, parts: Parts
) -> tuple[Waiting, ...]:
    """The causes of everything that waits, the most urgent first. `cut`: the states that have more than the tallies."""
    groups: dict[tuple[str, str, str, str], list[Tally]] = defaultdict(list)
    for tally in tallies:
        kind = ("", "") if tally.condition == State.UNKNOWN else (tally.because, tally.fault)
        groups[_state_of(tally), tally.job_type, *kind].append(tally)
    if not groups:
        return ()
    names = {tally.job_type for tally in tallies}
    registered = registered_types(names)
    facts = {name: facts_of(name, registered.get(name)) for name in names}
    taken = parts.read("who has taken what", marks) or {}
    found = [
        _waiting(
            Cause(facts=facts[key[1]], state=key[0], because=key[2], fault=key[3]),
            group,
            at=at,
            is_cut=key[0] in cut and key[0] in (STALLED, State.UNKNOWN),  # only these add up several tallies
            taken=taken.get(key, []),
        )
        for key, group in groups.items()
    ]
    found.sort(key=lambda one: (one.is_later, one.urgency, one.since, one.query))
    scheduled = parts.read("what Fencewatch asks next", lambda: _scheduled(found)) or found
    return tuple(parts.read("batches", lambda: _with_batches(scheduled)) or scheduled)


def for_person(found: Sequence[Waiting]) -> tuple[Waiting, ...]:
    """The same causes, first those for which the person of the signed context can do something."""

    def right(cause: Cause) -> tuple[str, str]:
        """A verb, and the job type if its team decides."""
        return cause.verb, cause.facts.name if VERBS[cause.verb].by_team else ""

    asked = sorted({right(cause) for cause in found if cause.verb})
    params = {"verbs": [verb for verb, _ in asked], "job_types": [name for _, name in asked]}
    open_to = {(verb, name): tenants for verb, name, tenants in (_run("open_to", params) if asked else [])}

    def is_mine(cause: Waiting) -> bool:
        if not cause.verb or cause.urgency == _BY_ITSELF:
            return False
        tenants = open_to[right(cause)]
        return tenants is None or not cause.of_tenants.isdisjoint(tenants)

    own = [replace(cause, is_mine=True) if is_mine(cause) else cause for cause in found]
    return tuple(sorted(own, key=lambda one: (one.is_later, not one.is_mine)))


def cause_of(filters: Filters) -> Cause | None:
    """The cause whose items a list with these filters shows; None if it shows others too."""
    if len(filters.job_types) != 1 or filters.closed or filters.pending:
        return None
    if filters.stalled:
        state, because = STALLED, "-"
    elif filters.states == (State.UNKNOWN,) or (len(filters.states) == 1 and filters.because is not None):
        state, because = filters.states[0].value, filters.because or ""
    else:
        return None
    (name,) = filters.job_types
    facts = facts_of(name, registered_types([name]).get(name))
    return Cause(facts=facts, state=state, because=because, fault=filters.fault or "")


def _state_of(tally: Tally) -> str:
    return STALLED if tally.condition in _IN_FLIGHT else tally.condition


def _waiting(
    cause: Cause,
    tallies: Sequence[Tally],
    *,
    at: datetime.datetime,
    is_cut: bool,
    taken: Sequence[Mark],
) -> Waiting:
    urgency = min(_urgency(tally, cause.facts) for tally in tallies)
    since = min(tally.since for tally in tallies)
    if cause.state == STALLED and at - since < _SOON:
        urgency = _BY_ITSELF
    valid, is_later = valid_marks(taken, since=since, at=at)
    return Waiting(
        **vars(cause),
        count=sum(tally.count for tally in tallies),
        is_cut=is_cut,
        since=since,
        latest=max(tally.latest for tally in tallies),
        begun=sum(tally.begun for tally in tallies),
        of_tenants=frozenset(tenant for tally in tallies for tenant in tally.tenants),
        oldest=tuple(item for tally in tallies for item in tally.oldest)[:FEW],
        kinds=_kinds(cause, tallies),
        urgency=urgency,
        marks=valid,
        is_later=is_later,
    )


def _kinds(cause: Cause, tallies: Sequence[Tally]) -> tuple[Kind, ...]:
    sums = Counter[tuple[str, str]]()
    for tally in tallies:
        sums[tally.because, tally.fault] += tally.count
    return tuple(
        Kind(facts=cause.facts, state=cause.state, because=because, fault=fault, count=count)
        for (because, fault), count in sums.most_common()
    )


def _urgency(tally: Tally, facts: JobFacts) -> int:
    """1 is the most urgent: an effect that may have happened and that nobody can take back."""
    match tally.condition, tally.begun > 0:
        case "unknown", True:
            return 1 if facts.side_effect in ("", SideEffect.IRREVERSIBLE) else 4
        case "lapsed", True:
            return 2
        case "without_progress", _:
            return 3
        case "quarantined", _:
            return 5
        case "unknown", _:
            return 6
        case "lapsed", _:
            return _BY_ITSELF
    return 8


def _scheduled(shown: Sequence[Waiting]) -> list[Waiting]:
    """Add what the schedule does by itself."""
    asked = {one.key: one.oldest for one in shown if one.state == State.UNKNOWN and one.facts.reconciles}
    due = _next_asks([item for items in asked.values() for item in items])

    def scheduled(one: Waiting) -> Waiting:
        items = asked.get(one.key, ())
        asks = [due[item] for item in items if item in due]
        first = min((ask for ask in asks if ask), key=lambda ask: ask.due_at, default=None)
        return replace(one, next_ask=first, left_to_people=len(asks) < len(items), in_decision=None in asks)

    return [scheduled(one) for one in shown]


def _with_batches(shown: Sequence[Waiting]) -> list[Waiting]:
    """Add the batch for the same cause that is under way, and how the last one ended."""
    queries = [one.query for one in shown]
    ended, begun = last_times(queries), open_batches(queries)
    return [replace(one, last_time=ended.get(one.query), open_batch=begun.get(one.query)) for one in shown]


def _next_asks(items: list[bytes]) -> dict[bytes, NextAsk | None]:
    """When the schedule asks about these items next. None: not before a person has decided."""
    rows = _run("next_asks", {"items": items}) if items else []
    return {
        bytes(item): None if at is None else NextAsk(due_at=at, number=number, at_most=most)
        for item, at, number, most in rows
    }


def _run(name: str, params: dict[str, Any]) -> list[tuple[Any, ...]]:
    return run(statements(_SQL)[name], params)

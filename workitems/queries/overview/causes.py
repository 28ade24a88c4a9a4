"""The overview's causes: groups of items of one job type that need attention for the same reason.

All unknown items of a job type form a single cause, whatever their outcome codes, because one outage produces several
codes (some calls time out, others get an error). The cause's `kinds` break it down by code. In a mirror, each kind of
error is a cause of its own: a queue gives up for any reason, and a person gives one verdict for a whole cause.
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

from fencewatch.workitems.conf.databases import DASHBOARD
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.db.current_database import shown_name
from fencewatch.workitems.db.statements import fetch_all, statements
from fencewatch.workitems.jobs.classification.advice import classify_for
from fencewatch.workitems.queries.common.cause_labels import (
    ENDED_BY_PERSON,
    error_kind,
    is_decline,
    is_given_up,
    went_wrong,
)
from fencewatch.workitems.queries.common.job_facts import JobFacts, facts_of, registered_types
from fencewatch.workitems.queries.common.reading import Parts
from fencewatch.workitems.queries.common.rows import AFTER_PAUSE
from fencewatch.workitems.queries.common.scope import Filters
from fencewatch.workitems.queries.common.waiting import FEW, Retries, Tally
from fencewatch.workitems.queries.overview.cause_history import (
    Assignment,
    Key,
    LastBatch,
    OpenBatch,
    active_assignments,
    batches_of,
    marks,
)
from fencewatch.workitems.queries.work.item import NextReconcile
from fencewatch.workitems.states import RAN_OUT, RETRYING, SideEffect, State
from fencewatch.workitems.text.error_kinds import without_text
from fencewatch.workitems.verbs import VERBS

SHOWN = 30  # causes on the overview
NEWEST_FAILURES = 10  # are there in any case, since failures sort last
STALLED = "stalled"
_IN_FLIGHT = ("lapsed", "without_progress")
_BY_ITSELF = 7  # the urgency of claims that another worker will take over unaided
_SOON = datetime.timedelta(minutes=1)  # most expired leases are taken over within this time

_SQL = Path(__file__).with_name("causes.sql")


@dataclass(frozen=True, kw_only=True)
class Cause:
    """A problem shared by items of one job type.

    `state` is an item state, `stalled` or `retrying`. `because` is an outcome code, `-` for no code, or empty for any code.
    """

    facts: JobFacts
    state: str
    because: str
    fault: str

    @property
    def words(self) -> str:
        """The cause's readable label, such as `the call timed out`."""
        if self.state == STALLED and not self.facts.has_lease:
            return "claimed for long"
        if self.state == State.UNKNOWN and not self.because and not self.fault:
            return "it is not known whether they took effect"
        return went_wrong(self.state, self.because, self.fault, target=self.facts.target)

    @property
    def error_kind(self) -> str | None:
        """The kind of error that its items share, if they do."""
        return error_kind(self.state, without_text(self.because) or self.fault)

    @property
    def settled_by(self) -> str:
        """The `classify=` that would make the reply of these unknown items a success. Empty if there is none."""
        return classify_for(self.because) if self.state == State.UNKNOWN else ""

    @property
    def verb(self) -> str:
        """The operator action to suggest for this whole group of items, such as `redrive`; empty if none suits."""
        match self.state:
            case State.UNKNOWN:
                is_wanted = self.facts.is_safe_to_repeat and self.because not in ENDED_BY_PERSON
                if not (self.facts.reconciles or is_wanted):
                    return "verdict"
                return "abandon" if is_decline(self.fault or self.because) else "redrive"
            case State.QUARANTINED:
                return "approve"
            case "stalled":
                return "revoke"
        return "redrive" if self.ran_out and self.facts.redrive_failed else ""

    @property
    def shown_state(self) -> str:
        """The state or condition that its badge shows."""
        return "dead" if self.state == State.UNKNOWN and is_given_up(self.fault or self.because) else self.state

    @property
    def has_failed(self) -> bool:
        """True if its items have failed. Such a cause takes no assignee."""
        return self.state == State.FAILED_TERMINAL

    @property
    def ran_out(self) -> bool:
        """True if its items are those of a Python job, and have failed because their attempts ran out."""
        return self.has_failed and self.because in RAN_OUT and not self.facts.is_foreign

    @property
    def filters(self) -> Mapping[str, str]:
        """The filters of the dashboard's item list that select exactly the items with this problem."""
        return filters_of(*self.identity)

    @property
    def identity(self) -> Key:
        """The state, job type, outcome code and payload error."""
        return self.state, self.facts.name, self.because, self.fault

    @property
    def key(self) -> str:
        """A short hash that identifies this group of items, computed from its list filters."""
        return _names_of(self.identity)[1]

    @property
    def query(self) -> str:
        """The URL query string of the dashboard's list of the items with this problem."""
        return _names_of(self.identity)[0]


@dataclass(frozen=True, kw_only=True)
class Kind(Cause):
    """A count of the items within a cause (a group with one problem) that share an outcome code and payload error."""

    count: int


@dataclass(frozen=True, kw_only=True)
class Waiting(Cause):
    """A cause (a group of items with one problem) with the overview's data on it, such as counts and assignees."""

    count: int
    is_cut: bool
    since: datetime.datetime
    latest: datetime.datetime
    begun: int
    denied: int = 0  # those of `begun` of which a valid answer says that they did not happen
    is_paused: bool = False  # all are expired claims that no worker takes over until a pause ends
    has_paused: bool = False  # some are
    key_is_over: bool = False  # they wait until the job type's key record is renewed
    of_tenants: frozenset[bytes]
    oldest: tuple[bytes, ...]  # digests of the oldest few items
    kinds: tuple[Kind, ...]  # most frequent first
    urgency: int
    retries: Retries | None = None  # only for retrying items
    is_mine: bool = False  # this user may act on the items
    next_ask: NextReconcile | None = None  # the earliest scheduled reconcile of the oldest items
    left_to_people: bool | None = None  # an old item has no scheduled reconcile; None if the query timed out
    in_decision: bool = False  # an open request or batch suspends scheduled reconciles
    marks: tuple[Assignment, ...] = ()
    is_later: bool = False  # snoozed
    last_time: LastBatch | None = None
    open_batch: OpenBatch | None = None
    database: str = field(default_factory=shown_name)

    @property
    def count_text(self) -> str:
        """The count for display: `67`, or `67+` if there may be more."""
        return f"{self.count:,}{'+' if self.is_cut else ''}"

    @property
    def needs_attention(self) -> bool:
        """False for the final failures of other programs' workers, and for retries after one or two recent failures."""
        if self.retries:
            return self.retries.lasting > 0
        return not (self.has_failed and self.facts.is_foreign)

    @property
    def may_have_acted(self) -> int:
        """The number of items that may have had an effect, as far as is known now."""
        return max(self.begun - self.denied, 0)

    @property
    def has_not_acted(self) -> int:
        """The number of items that never began, or did not happen according to a valid answer."""
        return self.count - self.may_have_acted

    @property
    def words(self) -> str:
        """The cause's readable label. A pause explains expired claims better than their workers do."""
        return "the lease expired, and a pause prevents the takeover" if self.is_paused else super().words

    @property
    def tenants(self) -> int:
        """The number of affected tenants."""
        return len(self.of_tenants)

    @property
    def shown(self) -> tuple[object, ...]:
        """The values that the overview displays for this group of items, which are hashed to detect changes."""
        numbers = (
            self.count_text,
            self.may_have_acted,
            self.tenants,
            [(kind.because, kind.count) for kind in self.kinds],
        )
        schedule = (self.next_ask, self.left_to_people, self.in_decision, self.is_paused, self.next_owner, self.retries)
        people = (self.marks, self.is_later, self.last_time, self.open_batch)
        return self.database, self.query, self.since, self.latest, self.urgency, numbers, schedule, people

    @property
    def people(self) -> list[int]:
        """The ids of the users who are assigned to this group of items, have assigned it or run a batch on it."""
        named = [person for mark in self.marks for person in (mark.person, mark.assigned_by) if person is not None]
        return [*named, *([self.open_batch.made_by] if self.open_batch else [])]

    def is_assigned_to(self, person: int | None) -> bool:
        """Return whether this user has taken the cause, or a colleague has handed it over to this user."""
        return any(mark.person == person and not mark.is_replaced for mark in self.marks)

    @property
    def next_owner(self) -> str:
        """The party that must act next on these items, such as on-call or the producer team."""
        if self.state == RETRYING:
            return "On-call" if self.needs_attention else self.facts.next_owner(State.QUEUED)
        if self.state != STALLED:
            return self.facts.next_owner(State(self.state))
        if self.key_is_over:
            return self.facts.next_owner(State.FAILED_TERMINAL)
        if self.is_paused:
            return AFTER_PAUSE
        if self.urgency != _BY_ITSELF:
            return "On-call"
        return (
            "Workers; for paused tenants after the pause" if self.has_paused else self.facts.next_owner(State.CLAIMED)
        )


def causes(
    tallies: Sequence[Tally], *, cut: Container[str], at: datetime.datetime, parts: Parts
) -> tuple[Waiting, ...]:
    """Group item counts (`tallies`) into the overview's causes, one per problem, most urgent first."""
    # `cut` names the states whose tallies were truncated, so that their counts are lower bounds.
    groups: dict[tuple[str, str, str, str], list[Tally]] = defaultdict(list)
    for tally in tallies:
        groups[_identity(_state_of(tally), tally.job_type, tally.because, tally.fault)].append(tally)
    if not groups:
        return ()
    names = {tally.job_type for tally in tallies}
    registered = registered_types(names)
    facts = {name: facts_of(name, registered.get(name)) for name in names}
    taken = parts.read("who has taken each cause", marks) or {}
    found = [
        _waiting(
            Cause(facts=facts[key[1]], state=key[0], because=key[2], fault=key[3]),
            group,
            at=at,
            is_cut=key[0] in cut and key[0] in (STALLED, State.UNKNOWN),  # only these add up several tallies
            taken=_taken(key, taken),
        )
        for key, group in groups.items()
    ]
    found.sort(key=lambda one: (one.is_later, one.urgency, one.since, one.query))
    if any(one.state == State.UNKNOWN and one.begun for one in found):
        found = parts.read("answers about unknown items", lambda: _with_denials(found, at=at)) or found
    scheduled = parts.read("scheduled reconciles", lambda: _scheduled(found)) or found
    return tuple(parts.read("batches", lambda: _with_batches(scheduled)) or scheduled)


def for_person(found: Sequence[Waiting], person: int | None = None) -> tuple[Waiting, ...]:
    """Flag the causes on which this user may act, and sort them after those assigned to `person`. Snoozed ones are last."""

    def right(cause: Cause) -> tuple[str, str]:
        """Return the action and job type to check permission for. The type is empty if no team limits the action."""
        return cause.verb, cause.facts.name if VERBS[cause.verb].by_team else ""

    asked = sorted({right(cause) for cause in found if cause.verb})
    params = {"verbs": [verb for verb, _ in asked], "job_types": [name for _, name in asked]}
    open_to = {(verb, name): tenants for verb, name, tenants in (_query("open_to", params) if asked else [])}

    def is_mine(cause: Waiting) -> bool:
        if not cause.verb or (cause.urgency == _BY_ITSELF and not cause.is_assigned_to(person)):
            return False
        tenants = open_to[right(cause)]
        return tenants is None or not cause.of_tenants.isdisjoint(tenants)

    own = [replace(cause, is_mine=True) if is_mine(cause) else cause for cause in found]
    return tuple(sorted(own, key=lambda one: (one.is_later, not one.is_assigned_to(person), not one.is_mine)))


def verbs_open_to(cause: Waiting, verbs: Sequence[str]) -> set[str]:
    """Return those of these actions that this user may take in some tenant of a cause, and that the table allows."""
    params = {"verbs": list(verbs), "job_types": [cause.facts.name if VERBS[verb].by_team else "" for verb in verbs]}
    found = _query("open_to", params)
    return {verb for verb, _, tenants in found if tenants is None or not cause.of_tenants.isdisjoint(tenants)}


def on_overview(found: Sequence[Waiting]) -> tuple[Waiting, ...]:
    """Return the first causes, and those of the newest failures, in the given order."""
    failed = [place for place, one in enumerate(found) if one.has_failed]
    newest = sorted(failed, key=lambda place: found[place].latest)[-NEWEST_FAILURES:]
    return tuple(one for place, one in enumerate(found) if place < SHOWN or place in newest)


def filters_of(state: str, job_type: str, because: str, fault: str) -> dict[str, str]:
    """Return the filters of the work list that select a cause's items. They also name the cause's own page."""
    if state == STALLED:
        return {"stalled": "yes", "type": job_type}
    condition = {RETRYING: "yes"} if state == RETRYING else {"state": state}
    named = condition | {"type": job_type, "because": because, "fault": fault}
    return {name: value for name, value in named.items() if value}


def cause_of(filters: Filters) -> Cause | None:
    """Return the cause (group of items with one problem) whose items are exactly those `filters` select, or None."""
    cause = named_by(filters)
    if cause is None:
        return None
    name = cause.facts.name
    return replace(cause, facts=facts_of(name, registered_types([name]).get(name)))


def named_by(filters: Filters) -> Cause | None:
    """Return `cause_of` without a query, and so with only the name of its job type."""
    if len(filters.job_types) != 1 or filters.closed or filters.pending or filters.dead:
        return None
    if filters.stalled:
        state, because = STALLED, "-"
    elif filters.retrying:
        if filters.states or filters.because or not filters.fault:
            return None
        state, because = RETRYING, ""
    elif filters.states == (State.UNKNOWN,) or (
        len(filters.states) == 1 and (filters.because is not None or filters.fault)
    ):
        state, because = filters.states[0].value, filters.because or ""
    else:
        return None
    (name,) = filters.job_types
    return Cause(facts=facts_of(name, None), state=state, because=because, fault=filters.fault or "")


@functools.lru_cache(maxsize=1024)  # one request asks for them many times
def _names_of(identity: Key) -> tuple[str, str]:
    """Return a cause's query string, and a short hash of it."""
    query = urlencode(filters_of(*identity))
    return query, hashlib.sha256(query.encode()).hexdigest()[:20]


def _identity(state: str, job_type: str, because: str, fault: str) -> Key:
    is_whole = state == State.UNKNOWN and not is_mirror()
    return (state, job_type, "", "") if is_whole else (state, job_type, because, fault)


def _taken(key: Key, taken: Mapping[Key, list[Assignment]]) -> list[Assignment]:
    """Return the assignments to a cause, and to all of its job type's items in its state, newest first."""
    found = (mark for one in {key, (*key[:2], "", "")} for mark in taken.get(one, ()))
    return sorted(found, key=lambda mark: mark.at, reverse=True)


def _state_of(tally: Tally) -> str:
    return STALLED if tally.condition in _IN_FLIGHT else tally.condition


def _waiting(
    cause: Cause, tallies: Sequence[Tally], *, at: datetime.datetime, is_cut: bool, taken: Sequence[Assignment]
) -> Waiting:
    urgency = min(_urgency(tally, cause.facts) for tally in tallies)
    since = min(tally.since for tally in tallies)
    if cause.state == STALLED and at - since < _SOON:
        urgency = _BY_ITSELF
    if urgency == _BY_ITSELF and is_mirror():  # nobody knows whether the team's workers take over
        urgency -= 1
    tenants = frozenset(tenant for tally in tallies for tenant in tally.tenants)
    retries = tallies[0].retries  # a retrying cause has one tally
    lapsed = [tally for tally in tallies if tally.condition == "lapsed"]
    paused = sum(tally.paused for tally in lapsed)
    valid, is_later = active_assignments(taken, tenants=tenants, since=since, at=at)
    return Waiting(
        **vars(cause),
        count=sum(tally.count for tally in tallies),
        is_cut=is_cut or bool(retries and retries.is_cut),
        retries=retries,
        since=since,
        latest=max(tally.latest for tally in tallies),
        begun=sum(tally.begun for tally in tallies),
        is_paused=paused == sum(tally.count for tally in tallies),
        has_paused=paused > 0,
        key_is_over=len(lapsed) == len(tallies) and cause.facts.key_is_over(at),
        of_tenants=tenants,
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
    """Rank a group of items by urgency, from 1 (an irreversible effect may have happened) to 8 (least urgent)."""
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
        case "retrying", _ if tally.retries and tally.retries.lasting:
            return 5
    return 8


def _with_denials(shown: Sequence[Waiting], *, at: datetime.datetime) -> list[Waiting]:
    """Return the overview's item groups with the number of unknown items that are known not to have happened."""
    denied = Counter[Key]()
    for job_type, because, fault, count in _query("denied", {"at": at}):
        denied[_identity(State.UNKNOWN, job_type, because, fault)] += count
    return [replace(one, denied=denied[one.identity]) if one.identity in denied else one for one in shown]


def _scheduled(shown: Sequence[Waiting]) -> list[Waiting]:
    """Return the overview's item groups with the time of their next automatic reconcile filled in."""
    asked = {one.key: one.oldest for one in shown if one.state == State.UNKNOWN and one.facts.reconciles}
    due = _next_asks([item for items in asked.values() for item in items])

    def scheduled(one: Waiting) -> Waiting:
        items = asked.get(one.key, ())
        asks = [due[item] for item in items if item in due]
        first = min((ask for ask in asks if ask), key=lambda ask: ask.due_at, default=None)
        return replace(one, next_ask=first, left_to_people=len(asks) < len(items), in_decision=None in asks)

    return [scheduled(one) for one in shown]


def _with_batches(shown: Sequence[Waiting]) -> list[Waiting]:
    """Return the overview's item groups with their unfinished batch and last finished batch filled in."""
    begun, ended = batches_of(one.query for one in shown)
    return [replace(one, last_time=ended.get(one.query), open_batch=begun.get(one.query)) for one in shown]


def _next_asks(items: list[bytes]) -> dict[bytes, NextReconcile | None]:
    """Return each item's next scheduled reconcile, or None for an item that awaits a user's decision."""
    rows = _query("next_asks", {"items": items}) if items else []
    return {
        bytes(item): None if at is None else NextReconcile(due_at=at, number=number, at_most=maximum)
        for item, at, number, maximum in rows
    }


def _query(name: str, params: dict[str, Any]) -> list[tuple[Any, ...]]:
    return fetch_all(statements(_SQL)[name], params, using=DASHBOARD)

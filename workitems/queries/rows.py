"""Items as lists show them: each with its job type, its durations, and a sentence about its situation."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Any

from fencewatch.workitems.causes import went_wrong
from fencewatch.workitems.faults import quarantined_because
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.queries.job_facts import JobFacts, facts_of, held_words
from fencewatch.workitems.queries.stored import stored_items
from fencewatch.workitems.states import AWAY, State, Target

LONG_DUE = 300  # seconds: from then on pages say that no worker has claimed the item
_TWIN = "It has the same payload as an earlier operation, so it was probably sent twice. It waits for approval."
_ENDED = {
    "rejected": "A person rejected it",
    "superseded": "A person replaced it with a new operation",
    "abandoned": "A person abandoned it",
}


@dataclass(frozen=True, kw_only=True)
class Row:
    """An item as a list shows it. Durations are in seconds, by the database's clock."""

    stored: Any = field(compare=False, repr=False)  # every column that pages may read, and `archived_at` or None
    digest: bytes
    full: str
    short: str
    tenant_digest: bytes
    tenant_label: str
    job_type: str
    facts: JobFacts
    state: State
    lapsed: bool
    without_progress: bool
    waiting: bool
    foreign_claimed: bool
    failed_over: bool
    effect_fence: int | None
    effect_at: datetime.datetime | None
    since: datetime.datetime
    age_seconds: float
    due_in_seconds: float | None
    fence: int
    attempts: int  # those that count
    max_attempts: int
    unspent: int  # claims that do not count as attempts
    lease_owner: str | None
    lease_expires_at: datetime.datetime | None
    lease_left_seconds: float | None
    progress: int
    progress_at: datetime.datetime | None
    silent_seconds: float | None
    outcome_code: str | None
    fault: str
    awaits_approval: bool
    closed: bool  # a person closed it: as unresolved, or by reject, replace or abandon. This is not a failure
    held: bool  # its job type is on hold: no worker claims it before the hold ends
    updated_at: datetime.datetime
    enqueued_at: datetime.datetime
    next_owner: str
    reason: str
    acted: str  # a sentence: whether it may have acted, and since when

    @property
    def went_wrong(self) -> str:
        """What went wrong for an unknown, quarantined or failed item."""
        return went_wrong(self.state, self.outcome_code, self.fault, target=self.facts.target)

    @property
    def stalled(self) -> bool:
        """Whether it is claimed, and its lease ran out or its worker makes no progress."""
        return self.lapsed or self.without_progress

    @property
    def waits_for_hold(self) -> bool:
        """Whether a worker would claim it, if its job type were not on hold."""
        return self.held and (self.lapsed or (self.state is State.QUEUED and not self.awaits_approval))

    @property
    def is_overdue(self) -> bool:
        """Whether it is due for so long that a worker should have claimed it."""
        return self.state is State.QUEUED and self.age_seconds >= LONG_DUE

    @property
    def begun(self) -> bool:
        """Whether the item may have acted."""
        return self.effect_fence is not None or self.foreign_claimed or self.started or self.failed_over

    @property
    def started(self) -> bool:
        """Whether a handler of target D runs: after that, nobody can tell whether it acted."""
        return self.state is State.CLAIMED and self.facts.target == Target.D and not self.waiting

    @property
    def waits_for_producer(self) -> bool:
        """Whether a producer team has to decide: it is quarantined, or its first run waits for approval."""
        return self.state is State.QUARANTINED or self.awaits_approval

    @property
    def is_held_twin(self) -> bool:
        """Whether it waits for approval only because an item with the same payload came shortly before."""
        return self.awaits_approval and self.facts.holds_twins

    @property
    def ended_by_person(self) -> bool:
        """Whether a person rejected, replaced or abandoned it. This is not a failure."""
        return self.closed and self.state is State.FAILED_TERMINAL

    @property
    def condition(self) -> str:
        """What pages and commands add to the state, such as `stalled` or `on hold`; empty for an ordinary item."""
        if self.without_progress:
            return "without_progress"
        if self.lapsed:
            return "stalled"
        if self.waiting:
            return "waiting"
        if self.closed:
            return "closed"
        if not self.facts.registered and self.state is State.QUEUED:
            return "unregistered"
        if self.awaits_approval:
            return "awaits approval"
        if self.waits_for_hold:
            return "on hold"
        return "not due" if self.due_in_seconds is not None else ""


def spell(seconds: float) -> str:
    """A duration in words of two parts at most: `45 s`, `12 min`, `3 h 5 min`, `2 d 4 h`."""
    whole = max(0, int(seconds))
    if whole < 60:
        return f"{whole} s"
    minutes, hours, days = whole // 60, whole // 3600, whole // 86_400
    if hours == 0:
        return f"{minutes} min"
    if days == 0:
        return f"{hours} h {minutes % 60} min" if minutes % 60 else f"{hours} h"
    return f"{days} d {hours % 24} h" if hours % 24 else f"{days} d"


def rows_of(digests: Sequence[bytes], *, at: datetime.datetime) -> tuple[Row, ...]:
    """The rows of these digests, in this order. Items that are gone or hidden from this person are left out.

    They may be in the work table or in the archive. `at` is the database's clock.
    """
    items = stored_items(digests, at=at)
    types = {item.job_type: item.registered for item in items}
    facts = {name: facts_of(name, row) for name, row in types.items()}
    by_digest = {item.op_digest: Row(**_fields(item, facts[item.job_type])) for item in items}
    return tuple(by_digest[digest] for digest in digests if digest in by_digest)


def _fields(item: Any, facts: JobFacts) -> dict[str, Any]:
    state = State(item.state)
    lapsed = state is State.CLAIMED and item.lease_left is not None and item.lease_left < 0
    return {
        "stored": item,
        "digest": bytes(item.op_digest),
        "full": full(item.op_digest),
        "short": show(item.op_digest),
        "tenant_digest": bytes(item.tenant_digest),
        "tenant_label": item.label or show(item.tenant_digest, prefix="tn"),
        "job_type": item.job_type,
        "facts": facts,
        "state": state,
        "lapsed": lapsed,
        "without_progress": item.is_without_progress,
        "waiting": item.waiting_in_worker,
        "foreign_claimed": item.foreign_claimed,
        "failed_over": item.failed_over,
        "effect_fence": item.effect_fence,
        "effect_at": item.effect_at,
        "since": item.since,
        "age_seconds": max(0.0, item.age),
        "due_in_seconds": -item.age if state is State.QUEUED and item.age < 0 else None,
        "fence": item.fence,
        "attempts": item.attempts - item.unspent_attempts,
        "max_attempts": item.max_attempts - item.unspent_attempts,
        "unspent": item.unspent_attempts,
        "lease_owner": item.lease_owner,
        "lease_expires_at": item.lease_expires_at,
        "lease_left_seconds": item.lease_left,
        "progress": item.progress,
        "progress_at": item.progress_at,
        "silent_seconds": item.silent_for,
        "outcome_code": item.outcome_code,
        "fault": item.fault,
        "awaits_approval": item.start_when_approved is not None,
        "closed": item.closed,
        "held": _is_held(item),
        "updated_at": item.updated_at,
        "enqueued_at": item.enqueued_at,
        "next_owner": _next_owner(item, state=state, facts=facts, lapsed=lapsed),
        "reason": _reason(item, state=state, facts=facts, lapsed=lapsed),
        "acted": _acted(item),
    }


def _is_held(item: Any) -> bool:
    return (
        item.registered is not None
        and item.registered.held_until is not None
        and item.registered.held_until > item.clock
    )


def _next_owner(item: Any, *, state: State, facts: JobFacts, lapsed: bool) -> str:
    if item.closed:
        return "Nobody"
    if item.start_when_approved is not None:
        return facts.next_owner(State.QUARANTINED)
    if facts.key_is_over(item.clock) and (lapsed or state is State.QUEUED):
        return facts.next_owner(State.FAILED_TERMINAL)  # no worker takes it before the owner renews the key record
    return facts.next_owner(state)


def _acted(item: Any) -> str:
    if item.state == State.SUCCEEDED:
        return "it is done"
    if item.effect_at is not None:
        return f"it may have acted since {item.effect_at:%H:%M:%S} UTC on {item.effect_at:%d %B}"
    if item.foreign_claimed:
        return "a worker of another program had it, so it may have acted"
    if (
        item.state == State.CLAIMED
        and not item.waiting_in_worker
        and item.registered
        and item.registered.target == Target.D
    ):
        return "its handler has started, so it may have acted"
    if item.failed_over:
        return "a failover may have lost one of its claims, so it may have acted"
    if item.registered is not None and item.registered.target == Target.A:
        return "it has not acted: its effect is saved together with its outcome"
    return "it has not acted"


def _reason(item: Any, *, state: State, facts: JobFacts, lapsed: bool) -> str:
    match state:
        case State.CLAIMED:
            return _claimed_reason(item, facts=facts, lapsed=lapsed)
        case State.UNKNOWN if item.closed:
            return f"Closed as unresolved. Nobody knows whether the effect happened; {_acted(item)}."
        case State.UNKNOWN:
            return f"Nobody knows whether the effect happened; {_acted(item)}."
        case State.QUARANTINED:
            return f"{quarantined_because(item.outcome_code, item.fault)}."
        case State.FAILED_TERMINAL if item.closed:
            return f"{_ENDED.get(item.outcome_code, 'A person ended it')}. This is not a failure."
        case State.FAILED_TERMINAL:
            return f"Failed: {item.outcome_code or 'no outcome on record'}. To try again, enqueue a new operation."
        case State.SUCCEEDED:
            return f"Done{f': {item.outcome_code}' if item.outcome_code else ''}."
        case State.QUEUED:
            return _queued_reason(item, facts=facts)


def _queued_reason(item: Any, *, facts: JobFacts) -> str:
    if not facts.registered:
        return "No worker can claim it: no job type of this name is registered."
    if item.start_when_approved is not None:
        return _TWIN if facts.holds_twins else "Its first run waits for approval."
    if facts.key_is_over(item.clock):
        return f"No worker claims it: {_key_is_over(facts)}"
    if _is_held(item):
        return f"{held_words(facts)} After that, a worker claims it automatically."
    if item.outcome_code in AWAY:
        when = f"in {spell(-item.age)}" if item.age < 0 else "as soon as a worker is free"
        return f"{AWAY[item.outcome_code]}, so it did not run. It runs again {when}. This does not count as an attempt."
    if item.age < 0:
        return f"Due in {spell(-item.age)}."
    if item.age < LONG_DUE:
        return f"Waiting for a worker for {spell(item.age)}."
    return f"Waiting for {spell(item.age)}, and no worker has claimed it."


def _key_is_over(facts: JobFacts) -> str:
    return (
        f"the key record of its job type expired on {facts.key_expires_on}. {facts.owner} must check the provider's"
        " promise and renew the record. Then workers continue automatically."
    )


def _claimed_reason(item: Any, *, facts: JobFacts, lapsed: bool) -> str:
    if lapsed:
        blocked = f" {held_words(facts)} No worker takes it over before that." if _is_held(item) else ""
        if facts.key_is_over(item.clock):
            blocked = f" No worker takes it over: {_key_is_over(facts)}"
        return f"Its lease ran out {spell(-item.lease_left)} ago; {_acted(item)}.{blocked}"
    if item.is_without_progress:
        return (
            f"Its worker is alive, but made no progress for {spell(item.silent_for)}"
            f" (limit {spell(facts.progress_seconds or 0)}); {_acted(item)}."
        )
    if item.waiting_in_worker:
        return "Claimed, but its handler has not started."
    return f"A worker is on it. Its lease runs out in {spell(item.lease_left or 0)}."

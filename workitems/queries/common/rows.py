"""The display row of an item, with its job type, derived durations and status text."""

import datetime
from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from typing import Any

from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.identifiers import full, show
from fencewatch.workitems.jobs.classification.advice import classify_for
from fencewatch.workitems.protocol.lease import FOREIGN
from fencewatch.workitems.queries.common import situations
from fencewatch.workitems.queries.common.cause_labels import is_decline, is_given_up, went_wrong
from fencewatch.workitems.queries.common.job_facts import JobFacts, facts_of
from fencewatch.workitems.queries.common.situations import duration_in_words as duration_in_words
from fencewatch.workitems.queries.common.stored import stored_items
from fencewatch.workitems.states import RETRYING, UNREADABLE, MirrorState, State, Target, state_of

AFTER_PAUSE = "Workers, after the pause"
_UNCHANGED = (  # the columns that a Row copies from the stored item
    *("job_type", "foreign_claimed", "failed_over", "effect_fence", "effect_at", "since"),
    *("fence", "lease_owner", "lease_expires_at", "progress", "progress_at", "outcome_code"),
    *("fault", "closed", "is_pending", "updated_at", "enqueued_at", "priority"),
)


@dataclass(frozen=True, kw_only=True)
class Row:
    """An item as lists show it. Durations are in seconds, by the database clock."""

    stored: Any = field(compare=False, repr=False)  # all columns that the dashboard may read, plus `archived_at`
    digest: bytes
    full: str
    short: str
    tenant_digest: bytes
    tenant_label: str
    job_type: str
    facts: JobFacts
    state: State | MirrorState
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
    priority: int | None  # None for an archived item
    fence: int
    attempts: int  # excluding claims that do not count as attempts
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
    closed: bool  # closed as unresolved, rejected, replaced, abandoned or cancelled; not a failure
    held: bool  # its job type is paused, for all tenants or for its own; `facts` has the pause that ends last
    is_pending: bool  # pending at the provider since `since`, even while a worker polls, unless that claim has stalled
    waits_for_pause: bool  # delayed by the provider's rate limit
    updated_at: datetime.datetime
    enqueued_at: datetime.datetime
    next_owner: str

    @property
    def reason(self) -> str:
        """The text that explains the item's current state."""
        return situations.reason(self.stored, state=self.state, facts=self.facts, lapsed=self.lapsed)

    @property
    def acted(self) -> str:
        """A clause that says whether the item may have acted, and since when."""
        return situations.acted(self.stored)

    @property
    def went_wrong(self) -> str:
        """The readable label for the problem of an unknown, quarantined or failed item."""
        return went_wrong(self.state, self.outcome_code, self.fault, target=self.facts.target)

    @property
    def is_retrying(self) -> bool:
        """True if the item's last attempt has failed, and it is queued for another or runs again."""
        return self.stored.failing_since is not None

    @property
    def last_failure(self) -> str:
        """The readable label for the error of a retrying item's last attempt."""
        return went_wrong(RETRYING, self.stored.failed_with)

    @property
    def is_dead(self) -> bool:
        """True if the item is unknown because an attached table's queue has failed it."""
        return self.state is State.UNKNOWN and is_given_up(self.outcome_code)

    @property
    def is_unread(self) -> bool:
        """True if the item stands for an attached table's row that no scan has been able to read."""
        return self.state is MirrorState.GONE and self.outcome_code == UNREADABLE

    @property
    def cause(self) -> str:
        """The label for what went wrong with an unknown or failed item. Empty if its outcome code has no label."""
        has_words = self.outcome_code and self.went_wrong != self.outcome_code
        is_wrong = self.state in (State.UNKNOWN, State.FAILED_TERMINAL) and not self.ended_by_person
        return self.went_wrong if is_wrong and has_words else ""

    @property
    def settled_by(self) -> str:
        """The `classify=` that would make an unknown item's reply a success. Empty if there is none."""
        return classify_for(self.outcome_code or "") if self.state is State.UNKNOWN else ""

    @property
    def key_window_left_seconds(self) -> float | None:
        """The seconds until the provider forgets this item's idempotency key: negative once it has, None if no key."""
        return situations.key_window_left(self.stored, self.facts)

    @property
    def has_own_key(self) -> bool:
        """True if the item may have reached its provider under an idempotency key that Fencewatch does not know."""
        return self.facts.target == Target.C and self.stored.effect_system == FOREIGN and not self.facts.is_foreign

    @property
    def may_send_again(self) -> bool:
        """True if requeueing this item could repeat its effect, as the target is not known to deduplicate calls."""
        is_forgotten = self.has_own_key or (self.facts.forgets_keys and self.foreign_claimed)
        return self.facts.target == Target.D or self.facts.drops_repeats is False or is_forgotten

    @property
    def was_declined(self) -> bool:
        """True if its queue has given up on it after an error that says no, which another run would meet again."""
        return self.state is State.UNKNOWN and is_decline(self.stored.fault or self.outcome_code)

    @property
    def duplicate_risk(self) -> str:
        """A sentence that says what, if anything, prevents a duplicate effect for this item."""
        if self.has_own_key:
            return "It may have acted without a key that the provider knows. A retry may send it again"
        if (self.key_window_left_seconds or 1) <= 0:
            return "The provider may have forgotten its key. A retry may send it again"
        return self.facts.duplicate_risk

    @property
    def next_ask_at(self) -> datetime.datetime | None:
        """The time of a pending item's next poll. None if it is not pending, is being polled, or cannot be polled."""
        item = self.stored
        if not self.is_pending or self.state is State.CLAIMED or not self.can_ask:
            return None
        times = (item.available_at, item.paused_until, self.facts.held_until)
        return max(filter(None, times))

    @property
    def can_ask(self) -> bool:
        """True if a worker can poll the provider for this item's status while it is pending."""
        return situations.can_ask(self.stored, self.facts)

    @property
    def has_no_lease(self) -> bool:
        """True if this is a mirrored claim whose row has no lease."""
        return situations.has_no_lease(self.stored)

    @property
    def may_be_unclaimed(self) -> bool:
        """True if this is a mirrored item that counts as begun, although nothing shows that a worker had it."""
        return situations.may_be_unclaimed(self.stored)

    @property
    def stalled(self) -> bool:
        """True if the item is claimed and its lease has expired or its worker makes no progress."""
        return self.lapsed or self.without_progress

    @property
    def needs_taking(self) -> bool:
        """True if the item is stalled, and a person should take it from its worker rather than wait for a takeover."""
        return situations.needs_taking(self.stored, self.facts)

    @property
    def waits_for_hold(self) -> bool:
        """True if a worker could claim this item, except that its job type is on hold (paused)."""
        return self.held and (self.lapsed or (self.state is State.QUEUED and not self.awaits_approval))

    @property
    def is_overdue(self) -> bool:
        """True if the item has been due for so long that a worker should have claimed it."""
        if self.state is not State.QUEUED or self.is_pending or self.waits_for_limit or is_mirror():
            return False
        return situations.waited_for_worker(self.stored) >= situations.LONG_DUE

    @property
    def is_claimable(self) -> bool:
        """True if the item is queued and due, and nothing but a limit or a lack of workers keeps it from running."""
        is_stopped = self.awaits_approval or self.held or self.waits_for_pause or self.is_pending
        if self.state is not State.QUEUED or is_stopped or self.due_in_seconds is not None:
            return False
        return self.facts.registered and not self.facts.key_is_over(self.stored.clock)

    @property
    def waits_for_limit(self) -> bool:
        """True if the item is queued, and a limit of its job type is what keeps it from running."""
        return situations.waits_for_limit(self.stored) and self.is_claimable

    @property
    def begun(self) -> bool:
        """True if the item may have had an effect on its target. Approving it then needs two users."""
        return bool(self.stored.begun) or self.state is MirrorState.GONE

    @property
    def may_have_acted(self) -> bool:
        """True if the item has `begun`, unless a valid answer rules its effect out, also by a call that is under way."""
        return self.begun and not self.stored.is_denial_final

    @property
    def unbegun_words(self) -> str:
        """The label for the effect of an item that has not `begun`."""
        return "May have run" if situations.may_have_run_harmlessly(self.stored) else "Has not acted"

    @property
    def started(self) -> bool:
        """True if the handler of a type D (plain external system) item is running, and so may already have acted."""
        return self.state is State.CLAIMED and self.facts.target == Target.D and not self.waiting

    @property
    def waits_for_producer(self) -> bool:
        """True if the item awaits its producer team: it is quarantined, or needs approval before it first runs."""
        return self.state is State.QUARANTINED or self.awaits_approval

    @property
    def is_held_twin(self) -> bool:
        """True if the item awaits approval only because it is a suspected duplicate."""
        return self.awaits_approval and self.facts.holds_twins

    @property
    def ended_by_person(self) -> bool:
        """True if the item was rejected, replaced, abandoned or cancelled, which does not count as a failure."""
        return self.closed and self.state is State.FAILED_TERMINAL and not situations.is_closed_failure(self.stored)

    @property
    def ran_out(self) -> bool:
        """True if the item has failed only because its attempts ran out, so that its job type may allow a redrive."""
        return situations.ran_out(self.stored, self.facts)

    @property
    def condition(self) -> str:
        """A qualifier shown beside the state, such as `stalled` or `on hold`; empty for an ordinary item."""
        if self.without_progress:
            return "without_progress"
        if self.lapsed:
            return "stalled"
        if self.is_pending:
            return "pending"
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
        if self.waits_for_pause:
            return "paused"
        if self.waits_for_limit:
            return "limited"
        return "not due" if self.due_in_seconds is not None else ""


def rows_of(digests: Sequence[bytes], *, at: datetime.datetime) -> tuple[Row, ...]:
    """Load live or archived items as rows, in the order of `digests`, skipping any missing or hidden from this user."""
    items = stored_items(digests, at=at)
    types = {item.job_type: item.registered for item in items}
    facts = {name: facts_of(name, row) for name, row in types.items()}
    by_digest = {item.op_digest: Row(**_fields(item, facts[item.job_type])) for item in items}
    return tuple(by_digest[digest] for digest in digests if digest in by_digest)


def _fields(item: Any, facts: JobFacts) -> dict[str, Any]:
    state = state_of(item.state)
    if item.tenant_held_until and (facts.held_until is None or facts.held_until < item.tenant_held_until):
        facts = replace(
            facts,
            held_until=item.tenant_held_until,
            held_reason=item.tenant_held_reason,
            held_by=item.tenant_held_by,
            is_held_for_tenant=True,
        )
    lapsed = item.is_lapsed
    unspent = item.unspent_attempts
    asks = item.is_pending and state is State.CLAIMED  # such a claim counts only if it ends the item
    return {
        **{name: getattr(item, name) for name in _UNCHANGED},
        "stored": item,
        "digest": bytes(item.op_digest),
        "full": full(item.op_digest),
        "short": show(item.op_digest),
        "tenant_digest": bytes(item.tenant_digest),
        "tenant_label": item.label or show(item.tenant_digest, prefix="tn"),
        "facts": facts,
        "state": state,
        "lapsed": lapsed,
        "without_progress": item.is_without_progress,
        "waiting": item.waiting_in_worker,
        "age_seconds": max(0.0, item.age),
        "due_in_seconds": -item.age if state is State.QUEUED and item.age < 0 else None,
        "attempts": item.attempts - unspent - asks,
        "max_attempts": item.max_attempts - unspent,
        "unspent": unspent,
        "lease_left_seconds": item.lease_left,
        "silent_seconds": item.silent_for,
        "awaits_approval": item.start_when_approved is not None,
        "held": situations.is_held(item),
        "waits_for_pause": situations.waits_for_pause(item),
        "next_owner": _next_owner(item, state=state, facts=facts, lapsed=lapsed),
    }


def _next_owner(item: Any, *, state: State | MirrorState, facts: JobFacts, lapsed: bool) -> str:
    if item.closed or state is MirrorState.GONE:
        return "Nobody"
    if situations.needs_taking(item, facts):
        return "On-call"
    if item.start_when_approved is not None:
        return facts.next_owner(State.QUARANTINED)
    if facts.key_is_over(item.clock) and (lapsed or state is State.QUEUED):
        return facts.next_owner(State.FAILED_TERMINAL)  # no worker takes it before the owner renews the key record
    if item.is_pending:
        return "The provider"
    if (lapsed or state is State.QUEUED) and (situations.is_held(item) or item.paused_until is not None):
        return AFTER_PAUSE
    return facts.next_owner(state)

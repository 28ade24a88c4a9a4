"""Status text and status predicates for an item, as loaded by `stored.stored_items`."""

import datetime
import math
from typing import Any

from django.utils.timezone import get_current_timezone

from fencewatch.workitems.conf.abilities import abilities
from fencewatch.workitems.conf.mirror import is_mirror
from fencewatch.workitems.jobs.payloads.explanations import quarantined_because
from fencewatch.workitems.protocol.lease import FOREIGN
from fencewatch.workitems.queries.common.cause_labels import is_given_up, went_wrong
from fencewatch.workitems.queries.common.job_facts import JobFacts, held_words
from fencewatch.workitems.queries.common.outcome_labels import outcome_label
from fencewatch.workitems.states import (
    AWAY,
    CANCELLED,
    DEAD_LETTER,
    RAN_OUT,
    RATE_LIMITED,
    RETRY,
    RETRYING,
    UNREADABLE,
    MirrorState,
    State,
    Target,
)
from fencewatch.workitems.text.zones import abbreviation, in_zone
from fencewatch.workitems.worker.provider_steps import REPEAT_PENDING_SECONDS

LONG_DUE = 300  # seconds after which an unclaimed due item is shown as overdue
TAKEOVER_SECONDS = 60  # most expired leases are taken over within this time
_NEXT_CLAIM = 30  # seconds in which a worker is expected to fill a place that came free
_TWIN = "It has the same payload as an earlier operation, so it was probably sent twice. It waits for approval."
_GONE = (
    "Its row is no longer seen: it was deleted, row security hides it, or its state is not mapped. How it ended is not"
    " known."
)
_UNREAD = "Fencewatch has not been able to read its row, so its state is not known."
_NO_LEASE = datetime.timedelta(milliseconds=1)  # the sync dates a missing lease this long before the row's last change
_ENDED = {
    "rejected": "A person rejected it",
    "superseded": "A person replaced it with a new operation",
    "abandoned": "A person cancelled it",
    CANCELLED: "The application cancelled it before it began",
}


def duration_in_words(seconds: float) -> str:
    """Format a duration with at most two units: `45 s`, `12 min`, `3 h 5 min`, `2 d 4 h`."""
    whole = max(0, int(seconds))
    if whole < 60:
        return f"{whole} s"
    minutes, hours, days = whole // 60, whole // 3600, whole // 86_400
    if hours == 0:
        return f"{minutes} min"
    if days == 0:
        return f"{hours} h {minutes % 60} min" if minutes % 60 else f"{hours} h"
    return f"{days} d {hours % 24} h" if hours % 24 else f"{days} d"


def is_held(item: Any) -> bool:
    """Return whether an item's job type is paused, for all tenants or for the item's."""
    ends = (item.registered and item.registered.held_until, item.tenant_held_until)
    return any(until is not None and until > item.clock for until in ends)


def needs_taking(item: Any, facts: JobFacts) -> bool:
    """Return whether a person should take a stalled item from its worker, rather than wait for a takeover."""
    if not item.is_lapsed:
        return bool(item.is_without_progress)
    if facts.is_foreign or not abilities().run_jobs:  # their takeover, if there is one, may repeat the call
        return not is_held(item)
    if is_held(item) or item.paused_until is not None or facts.key_is_over(item.clock):
        return False
    return bool(item.begun and -item.lease_left >= TAKEOVER_SECONDS)


def waits_for_pause(item: Any) -> bool:
    """Return whether a queued item is delayed by a pause that its provider's rate limit imposes."""
    if item.paused_until is None or item.state != State.QUEUED or item.is_pending:
        return False
    return bool(item.available_at <= item.paused_until or item.outcome_code == RATE_LIMITED)


def waits_for_limit(item: Any) -> bool:
    """Return whether a due item waits for a limit: one is full, or was a moment ago and a claim is about to follow."""
    wait = item.limit_wait
    if wait is None:
        return False
    return wait.full is not None or (_was_limited(item) and waited_for_worker(item) < _NEXT_CLAIM)


def waited_for_worker(item: Any) -> float:
    """Return the seconds for which a due item has waited since its limits last kept it back, or else since it is due."""
    return float((item.clock - item.limit_wait.drained_at).total_seconds() if _was_limited(item) else item.age)


def _was_limited(item: Any) -> bool:
    drained_at = item.limit_wait and item.limit_wait.drained_at
    return bool(drained_at and drained_at > (item.lease_expires_at if item.is_lapsed else item.available_at))


def ran_out(item: Any, facts: JobFacts) -> bool:
    """Return whether an item of a Python job has failed only because its attempts ran out, and is still open."""
    is_open = item.state == State.FAILED_TERMINAL and not item.closed and not facts.is_foreign
    return bool(is_open and item.outcome_code in RAN_OUT and item.attempts >= item.max_attempts)


def is_closed_failure(item: Any) -> bool:
    """Return whether an item had failed before a person closed it. It then keeps the outcome code of its failure."""
    return item.state == State.FAILED_TERMINAL and item.closed and item.outcome_code not in _ENDED and not is_mirror()


def may_be_unclaimed(item: Any) -> bool:
    """Return whether a mirrored item counts as begun, although nothing shows that a worker had it."""
    was_held = item.attempts or item.lease_owner or item.outcome_code == "revoked"
    return bool(item.foreign_claimed and not was_held and is_mirror())


def acted(item: Any) -> str:
    """Return a clause that says whether an item may have had an effect, and since when."""
    if item.state == State.SUCCEEDED:
        return "it is done"
    if item.state == MirrorState.GONE:
        return f"its row is {'not read' if item.outcome_code == UNREADABLE else 'gone'}, so it may have acted"
    if item.pending_since is not None and item.state != State.FAILED_TERMINAL:
        return f"the provider has called it pending since {_moment(item.pending_since)}"
    if item.effect_at is not None:
        return f"it may have acted since {_moment(item.effect_at)}"
    if item.state == State.UNKNOWN and is_given_up(item.outcome_code):
        return "its queue gave up, but it may have acted"
    if may_be_unclaimed(item):
        return "its row does not rule out an earlier attempt, so it may have acted"
    if item.foreign_claimed:
        return f"{'one of your workers' if is_mirror() else 'a worker of another program'} had it, so it may have acted"
    target = item.registered and item.registered.target
    if item.state == State.CLAIMED and not item.waiting_in_worker and target == Target.D:
        return "its handler has started, so it may have acted"
    if item.failed_over:
        return "a failover or a restore may have lost one of its claims, so it may have acted"
    if target == Target.A:
        return "it has not acted: its effect is saved together with its outcome"
    return "it may have run, and is harmless" if may_have_run_harmlessly(item) else "it has not acted"


def may_have_run_harmlessly(item: Any) -> bool:
    """Return whether a worker has had an item of a harmless job. Nothing records how far such a job got."""
    return bool(item.attempts and item.registered and item.registered.target == Target.E)


def reason(item: Any, *, state: State | MirrorState, facts: JobFacts, lapsed: bool) -> str:
    """Return the text that explains an item's current state."""
    if item.is_pending:
        return _pending_reason(item, facts=facts)
    match state:
        case MirrorState.GONE:
            return _UNREAD if item.outcome_code == UNREADABLE else _GONE
        case State.QUEUED if is_mirror():
            return _last_failure(item) + _mirrored_queue_reason(item)
        case State.CLAIMED if is_mirror():
            return _mirrored_claim_reason(item, facts=facts)
        case State.CLAIMED:
            return _claimed_reason(item, facts=facts, lapsed=lapsed)
        case State.UNKNOWN if item.closed:
            return f"Closed as unresolved. Nobody knows whether the effect happened; {acted(item)}."
        case State.UNKNOWN if item.is_denied:
            late = "" if item.is_denial_final else " An earlier call may still arrive."
            return f"It did not happen, as the latest answer says.{late}"
        case State.UNKNOWN if is_given_up(item.outcome_code):
            return f"Failed: {went_wrong(state, item.outcome_code)}. Its queue gave up, but it may have acted."
        case State.UNKNOWN:
            return f"Nobody knows whether the effect happened; {acted(item)}."
        case State.QUARANTINED:
            return f"{quarantined_because(item.outcome_code, item.fault)}."
        case State.FAILED_TERMINAL if item.closed and not is_closed_failure(item):
            return f"{_ENDED.get(item.outcome_code, 'A person ended it')}. This is not a failure."
        case State.FAILED_TERMINAL:
            failed = f"Failed: {_outcome(item, facts) or 'no outcome on record'}."
            return f"{failed} A person has closed it." if item.closed else failed
        case State.SUCCEEDED:
            return f"Done{f': {_outcome(item, facts)}' if item.outcome_code else ''}."
        case State.QUEUED:
            return ("" if item.outcome_code in AWAY else _last_failure(item)) + _queued_reason(item, facts=facts)


def _last_failure(item: Any) -> str:
    """Return the sentence about a retrying item's failures, with a space after it. It is empty for other items."""
    if item.failing_since is None:
        return ""
    error = went_wrong(RETRYING, item.failed_with)
    return f"Its last attempt failed: {error}. It has been failing since {_moment(item.failing_since)}. "


def _mirrored_queue_reason(item: Any) -> str:
    if item.outcome_code == DEAD_LETTER:
        return "A dead letter: your queue's copy of a job that has failed. It runs only if a worker fetches it."
    if item.age < 0:
        return f"Due in {duration_in_words(-item.age)}."
    return f"Queued for your workers. Its row last changed {duration_in_words(item.age)} ago."


def _outcome(item: Any, facts: JobFacts) -> str:
    return (outcome_label(item.outcome_code, target=facts.target) or item.outcome_code) if item.outcome_code else ""


def _queued_reason(item: Any, *, facts: JobFacts) -> str:
    if not facts.registered:
        return "No worker can claim it: no job type of this name is registered."
    if item.start_when_approved is not None:
        return _TWIN if facts.holds_twins else "Its first run waits for approval."
    if facts.key_is_over(item.clock):
        return f"No worker claims it: {_key_is_over(facts)}"
    if is_held(item):
        return f"{held_words(facts)} After that, a worker claims it automatically."
    free = " This does not count as an attempt." if item.outcome_code == RATE_LIMITED else ""
    if waits_for_pause(item):
        return f"{_paused(item)} After that, a worker claims it automatically.{free}"
    if waits_for_limit(item):
        return f"Waiting for a limit for {duration_in_words(item.age)}. {_limit(item)}"
    when = f"in {duration_in_words(-item.age)}" if item.age < 0 else "as soon as a worker is free"
    if item.outcome_code == RATE_LIMITED:
        return f"The provider has asked for a pause. It runs again {when}.{free}"
    if item.outcome_code == RETRY and item.age < LONG_DUE:
        return f"An attempt ended without an outcome; {acted(item)}. It is retried {when}."
    if item.outcome_code in AWAY:
        return f"{AWAY[item.outcome_code]}, so it did not run. It runs again {when}. This does not count as an attempt."
    if item.age < 0:
        return (
            f"Due in {duration_in_words(-item.age)}.{' It backs off after its last attempt.' if item.attempts else ''}"
        )
    if _was_limited(item):
        in_all, for_worker = duration_in_words(item.age), duration_in_words(waited_for_worker(item))
        return f"Queued for {in_all}: first for a limit, and for {for_worker} for a worker."
    if item.age < LONG_DUE:
        return f"Queued for {duration_in_words(item.age)}."
    return f"Queued for {duration_in_words(item.age)}, and no worker has claimed it."


def _limit(item: Any) -> str:
    wait = item.limit_wait
    if wait.full is None:
        return "A place has just come free, and goes to the next item in line."
    room = (
        f" It has room again in {duration_in_words(max(1, (wait.opens_at - item.clock).total_seconds()))}."
        if wait.opens_at
        else ""
    )
    return f"The limit of {wait.full} is full.{room}"


def _key_is_over(facts: JobFacts) -> str:
    return (
        f"the key record of its job type expired on {facts.key_expires_on}. {facts.owner} must check the provider's"
        " promise and renew the record. Then workers continue automatically."
    )


def has_no_lease(item: Any) -> bool:
    """Return whether an item is a mirrored claim whose row has no lease. Such a claim counts as stalled."""
    return item.lease_expires_at == item.available_at - _NO_LEASE and is_mirror()


def _mirrored_claim_reason(item: Any, *, facts: JobFacts) -> str:
    if not facts.has_lease:
        if item.is_lapsed or item.is_without_progress:
            return f"It has been claimed for long, and its queue does not tell whether the worker lives; {acted(item)}."
        return "Claimed by one of your workers."
    if has_no_lease(item):
        return f"Its row is claimed, but has no lease; {acted(item)}."
    if item.is_lapsed:
        return f"Its lease ran out {duration_in_words(-item.lease_left)} ago; {acted(item)}."
    if item.is_without_progress:
        limit = duration_in_words(facts.progress_seconds or 0)
        return f"Its lease is valid, but it seems to be claimed for longer than the limit of {limit}; {acted(item)}."
    return f"Claimed by one of your workers. Its lease runs out in {duration_in_words(item.lease_left)}."


def _claimed_reason(item: Any, *, facts: JobFacts, lapsed: bool) -> str:
    if lapsed:
        blocked = f" {held_words(facts)} No worker takes it over before that." if is_held(item) else ""
        if not blocked and item.paused_until is not None:
            blocked = f" {_paused(item)} No worker takes it over before that."
        if not blocked and item.limit_wait and item.limit_wait.full:
            blocked = f" Its takeover waits for a limit. {_limit(item)}"
        if facts.key_is_over(item.clock):
            blocked = f" No worker takes it over: {_key_is_over(facts)}"
        return f"Its lease ran out {duration_in_words(-item.lease_left)} ago; {acted(item)}.{blocked}"
    if item.is_without_progress:
        return (
            f"Its worker is alive, but made no progress for {duration_in_words(item.silent_for)}"
            f" (limit {duration_in_words(facts.progress_seconds or 0)}); {acted(item)}."
        )
    if item.waiting_in_worker:
        return "Claimed, but its handler has not started."
    return f"A worker is on it. Its lease runs out in {duration_in_words(item.lease_left or 0)}."


def key_window_left(item: Any, facts: JobFacts) -> float | None:
    """Return the seconds until the provider forgets an item's idempotency key (negative once it has), or None."""
    if facts.forgets_keys:  # as fencewatch.key_is_forgotten
        return -math.inf if item.foreign_claimed else None
    if facts.is_foreign and facts.key_window_seconds is not None and item.foreign_claimed:
        return float(facts.key_window_seconds - (item.clock - item.enqueued_at).total_seconds())
    if facts.key_window_seconds is None or item.first_effect_at is None or item.effect_system == FOREIGN:
        return None
    return float(facts.key_window_seconds - (item.clock - item.first_effect_at).total_seconds())


def can_ask(item: Any, facts: JobFacts) -> bool:
    """Return whether a worker can poll the provider about a pending item: by a lookup, or by repeating the call."""
    # Repeating is an option only early on, and while the provider deduplicates the call.
    asked_at = item.clock if item.state == State.CLAIMED else max(item.available_at, item.clock)
    is_early = (asked_at - item.since).total_seconds() < REPEAT_PENDING_SECONDS
    return facts.reconciles or bool(facts.drops_repeats and is_early and (key_window_left(item, facts) or 0) > 0)


def _pending_reason(item: Any, *, facts: JobFacts) -> str:
    since = f"Pending at the provider since {_moment(item.pending_since)}."
    if not can_ask(item, facts):
        return f"{since} Fencewatch cannot ask about it, and waits for a webhook."
    return f"{since} {_next_ask(item, facts=facts)} A webhook can settle it sooner."


def _next_ask(item: Any, *, facts: JobFacts) -> str:
    if item.state == State.CLAIMED:
        return "Fencewatch is asking now."
    if facts.key_is_over(item.clock):
        return f"Nobody asks about it: {_key_is_over(facts)}"
    if is_held(item):
        return f"{held_words(facts)} After that, Fencewatch asks again."
    if waits_for_limit(item):
        return f"The next poll waits for a limit. {_limit(item)}"
    due_in = (max(item.available_at, item.paused_until or item.clock) - item.clock).total_seconds()
    return f"Fencewatch asks again in {duration_in_words(due_in)}." if due_in >= 1 else "The next poll is due."


def _paused(item: Any) -> str:
    since, until = (in_zone(at, get_current_timezone()) for at in (item.paused_since, item.paused_until))
    began = f"{since:%H:%M:%S}" if since.date() == until.date() else _moment(since)
    return f"The provider has asked for a pause, from {began} until {_moment(until)}."


def _moment(at: datetime.datetime) -> str:
    when = in_zone(at, get_current_timezone())
    return f"{when:%H:%M:%S} {abbreviation(when)} on {when:%d %B}"

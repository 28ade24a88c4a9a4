"""Rules for how an API job's claim (target C) ends if the provider refuses, is still processing, or rate-limits."""

import logging

from django.db import DatabaseError, InterfaceError

from fencewatch.workitems.errors import OwnershipLost, Terminal
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs import pauses
from fencewatch.workitems.jobs.definition import PENDING_FOR
from fencewatch.workitems.jobs.reconcile import Answer, earlier_effect_possible, may_send_again
from fencewatch.workitems.jobs.work import Work, is_code, kind_of
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import PENDING, RATE_LIMITED, Target

log = logging.getLogger(__name__)

PENDING_TOO_LONG = "pending_too_long"
# Pending operations are polled by resending only this long. If the provider forgot keys sooner than declared, later
# resends would duplicate every one of them.
REPEAT_PENDING_SECONDS = 1_800


def after_answer(answer: Answer, work: Work) -> Write | None:
    """Return the write that ends an API job's claim after the lookup `answer`, or None to use the general rules.

    The item fails if the provider refused the operation, and is retried later if it is pending or rate-limited.
    """
    if work.job.target != Target.C:
        return None
    pauses.begin(work.claim, work.call, using=work.using)
    if answer.is_refusal:
        return Write(Verb.FAIL, work.claim, answer.outcome_code)
    if work.call.found_doubt:
        return Write(Verb.PARK, work.claim, f"ambiguous:{work.call.found_doubt}"[:100])
    if answer.is_pending or was_pending(work):
        return pending(work)
    return rate_limited(work) if work.call.is_lookup_limited else None


def after_error(error: Exception, work: Work) -> Write | None:
    """Return the write that ends an API job's claim after its handler raised `error`, or None to use the general rules.

    If the provider has certainly done nothing, also undo the claim's `begin` stamp. Raises: OwnershipLost.
    """
    call = work.call
    kind = call.outcome.kind if call.outcome else None
    if isinstance(error, pauses.Paused):
        return pending(work) if was_pending(work) else rate_limited(work)
    if call.only_shows:
        for reference in work.noted.calls:
            work.refer_to(reference)
        return pending(work)
    pauses.begin(work.claim, work.call, using=work.using)
    if kind == "try_later" and call.stamps == 1 and not call.is_unseen:
        _withdraw_stamp(work)
    elif call.lost_key:
        _stamp_as_keyless(work)
    if isinstance(error, Terminal) and is_code(error.outcome_code) and (last := _after_terminal(error, work)):
        return last
    if kind == "pending" or (was_pending(work) and call.found is None and kind != "succeeded"):
        return pending(work)
    if call.retry_after is not None and not isinstance(error, Terminal) and (not work.has_begun or may_repeat(work)):
        return rate_limited(work)
    return None


def runs_to_show_call(work: Work) -> bool:
    """Return whether a pending item's handler is to run up to its call, because its lookup lacks that call's account."""
    work.call.only_shows &= work.job.reach.is_only_work and was_pending(work)
    if work.call.only_shows:
        work.act_before = 0.0  # no effect may begin
    return work.call.only_shows


def before_quarantine(work: Work) -> None:
    """Prepare an item for quarantine: undo its `begin` stamp if the handler cannot have called its API yet."""
    if work.call.is_unseen and not work.call.stamps and not work.job.reach.has_client_before_call:
        _withdraw_stamp(work)


def _withdraw_stamp(work: Work) -> None:
    try:
        work.send(Write(Verb.WITHDRAW, work.claim))
    except OwnershipLost:
        work.lose(Verb.RELEASE)
        raise
    except (DatabaseError, InterfaceError) as error:  # the stamp stays, and with it the doubt
        log.warning("the stamp of %s was not withdrawn", show(work.claim.op_digest), exc_info=error)
        return
    work.has_begun = work.call.is_unseen = False


def _stamp_as_keyless(work: Work) -> None:
    """Tell later claims that the call had no idempotency key. A database error ends this claim without an outcome."""
    try:
        work.send(Write(Verb.BEGIN, work.claim, is_unseen=True))
    except OwnershipLost:
        work.lose(Verb.RELEASE)
        raise


def _after_terminal(error: Terminal, work: Work) -> Write | None:
    call, api = work.call, work.job.api
    kind = call.outcome.kind if call.outcome else None
    # The provider has one operation per key, so its response also covers earlier calls.
    is_one = (api is None or api.drops_repeats) and not work.claim.held_by_others
    if call.is_unseen and error is call.error:  # the refusal does not cover what the job did without `work`
        return Write(Verb.PARK, work.claim, f"ambiguous:{error.outcome_code}"[:100])
    if call.is_by_webhook:  # the job may have judged the outdated response
        return contested(error, work)
    has_answer = (call.is_returned and kind != "refused") or bool(call.outcome and call.outcome.conclusive)
    if has_answer and is_one and kind != "pending" and call.found is None:
        return Write(Verb.FAIL, work.claim, error.outcome_code)
    is_open = work.has_begun and call.error is not None and kind != "refused" and not call.is_returned
    if error is not call.error and (
        kind == "pending" or (api is not None and (is_open or earlier_effect_possible(work)))
    ):
        return contested(error, work)
    return None


def contested(error: Terminal, work: Work) -> Write:
    """Return the write that marks an item unknown because its handler raised Terminal after a possible effect."""
    return Write(Verb.PARK, work.claim, f"contested:{error.outcome_code if is_code(error.outcome_code) else ''}"[:100])


def asks_by_repeat(work: Work) -> bool:
    """Return whether a job that has no status lookup may resend its API call to learn the operation's status."""
    age = work.claim.pending_seconds
    return (age is None or (age < REPEAT_PENDING_SECONDS and work.job.reach.is_only_work)) and may_send_again(work)


def may_repeat(work: Work) -> bool:
    """Return whether the next attempt may resend this API call. This does not check the idempotency key's expiry."""
    api, call = work.job.api, work.call
    has_key = api is not None and api.drops_repeats and call.takes_key and not call.is_unseen
    return has_key and (not call.outcome or call.outcome.repeat)


def is_asked_to_wait(work: Work) -> bool:
    """Return whether the provider responded that the operation is pending or rate-limited. Neither is an error."""
    outcome = work.call.outcome
    return outcome is not None and (outcome.kind == "pending" or outcome.pauses)


def was_pending(work: Work) -> bool:
    """Return whether the job type's current provider told an earlier claim that the operation is pending."""
    return work.claim.pending_seconds is not None and work.job.target == Target.C and not work.claim.acted_elsewhere


def pending(work: Work) -> Write:
    """Return the write that schedules a pending item's next poll, with backoff, or makes it unknown at its deadline."""
    age = work.claim.pending_seconds or 0.0
    left = (PENDING_FOR if work.job.api is None else work.job.api._pending_limit(work)).total_seconds() - age
    if left <= 0:
        return Write(Verb.PARK, work.claim, PENDING_TOO_LONG)
    return Write(Verb.DEFER, work.claim, PENDING, seconds=min(max(age, work.job.backoff, 1), left))


def retry(error: Exception, work: Work) -> Write:
    """Return the write that requeues an item with its stamp after `error`, or makes it unknown without attempts left."""
    return Write(Verb.RETRY, work.claim, f"ambiguous:{kind_of(error)}")


def rate_limited(work: Work) -> Write:
    """Return the write that defers the item for as long as the provider asked, without costing an attempt."""
    return Write(Verb.DEFER, work.claim, RATE_LIMITED, seconds=work.call.retry_after or 0)

"""Reconciliation, which queries the target system to find out whether an earlier attempt had its effect."""

import json
import time
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from datetime import time as clock_time
from typing import Any

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import fetch_value
from fencewatch.workitems.errors import OwnershipLost
from fencewatch.workitems.jobs import handler_errors
from fencewatch.workitems.jobs.runtime import cycle
from fencewatch.workitems.jobs.runtime.raised import is_from_signal, ordinary
from fencewatch.workitems.jobs.sql import SQL
from fencewatch.workitems.jobs.work import Work, is_code, kind_of
from fencewatch.workitems.protocol import providers
from fencewatch.workitems.states import State, Target, Verdict
from fencewatch.workitems.telemetry import traces

_EVIDENCE_CHARS = 4_000

type Evidence = Mapping[str, str | int | float | bool | None]
type Reconciler = Callable[[Work], Answer]


@dataclass(frozen=True, kw_only=True, slots=True)
class Answer:
    """A reconciler's result: the verdict, an outcome code and the evidence.

    Evidence must identify nobody, because everyone who sees the item can read it. Use facts such as a status or a
    count, and pass the provider's id to `Work.refer_to`. `is_pending` means that the target has the operation but has
    not finished it.
    """

    verdict: Verdict
    outcome_code: str = ""
    evidence: Evidence = field(default_factory=dict)
    is_pending: bool = False

    @property
    def is_refusal(self) -> bool:
        """Return whether this is a permanent refusal: the verdict "did not happen" with an outcome code."""
        return self.verdict == Verdict.DID_NOT_HAPPEN and bool(self.outcome_code)


def happened(outcome_code: str, **evidence: str | int | float | bool | None) -> Answer:
    """Report from a reconciler that the effect happened. The item succeeds with this outcome code."""
    return Answer(verdict=Verdict.HAPPENED, outcome_code=outcome_code, evidence=evidence)


def did_not_happen(**evidence: str | int | float | bool | None) -> Answer:
    """Report from a reconciler that the effect did not happen, and that no call still in flight can duplicate it."""
    return Answer(verdict=Verdict.DID_NOT_HAPPEN, evidence=evidence)


def cannot_tell(**evidence: str | int | float | bool | None) -> Answer:
    """Report from a reconciler that there is no certain answer. The item stays unknown until an operator decides."""
    return Answer(verdict=Verdict.CANNOT_TELL, evidence=evidence)


def ask(reconciler: Reconciler, work: Work) -> Answer:
    """Run a job type's reconciler, and record its verdict in the item's history under this claim.

    The verdict is "cannot tell" if the reconciler fails, or if it finds nothing but the provider may already have
    forgotten the idempotency key.

    Raises: OwnershipLost.

    See docs/start/concepts.md, "Ask before acting again".
    """
    with traces.reconcile(work) as span:
        answer = answer_of(reconciler, work)
        traces.note(span, verdict=answer.verdict)
        try:
            protocol.note_reconcile(work.claim, verdict=answer.verdict, evidence=answer.evidence, using=work.using)
        except OwnershipLost:
            _keep_late(answer, work)
            raise
    return answer


def _keep_late(answer: Answer, work: Work) -> None:
    """Report a final answer that came after the claim was lost, because it may contradict a webhook."""
    if answer.verdict == Verdict.HAPPENED or answer.is_refusal:
        said = State.FAILED_TERMINAL if answer.is_refusal else State.SUCCEEDED
        providers.note_late_answer(work.claim, said=said, outcome_code=answer.outcome_code, using=work.using)


def earlier_effect_possible(work: Work) -> bool:
    """Return whether an earlier claim's effect may exist or still arrive. If so, the item must not be marked failed."""
    # Without a reconciler, an operator's verdict allowed this claim to run, but nobody raised the fence at the store.
    if work.job.target == Target.B:
        return work.claim.cleared and work.job.reconcile is None
    # An earlier call may arrive after a lookup that found nothing. The idempotency key makes a redrive safe, but not a
    # final failure: a 422 may only mean that the key was already used with another payload.
    return work.job.target == Target.C and (work.claim.must_reconcile or work.claim.cleared)


def answer_of(reconciler: Reconciler, work: Work) -> Answer:
    """Run a job type's reconciler, and return a verdict that is safe to act on, without recording it.

    "Did not happen" becomes "cannot tell" if the lookup could have missed the effect: the job type has changed
    providers, a foreign worker or the handler may have used another idempotency key, or the provider earlier reported
    the operation as pending and has not refused it.

    Raises: OwnershipLost if the target has seen a higher fence.
    """
    if work.claim.acted_elsewhere and not work.has_begun:
        return cannot_tell(error="the job type acts at another system now")
    answer = _within_key_window(_answer_or_doubt(reconciler, work), work)
    if answer.verdict == Verdict.DID_NOT_HAPPEN:
        if work.claim.pending_seconds is not None:
            answer = answer if answer.is_refusal else cannot_tell(**{**answer.evidence, "earlier": "pending"})
        elif work.call.is_unseen or (work.claim.held_by_others and not work.has_begun):
            who = "a worker of another kind" if work.job.reach.is_only_work else "code that acts past `work`"
            answer = cannot_tell(**{**answer.evidence, "held_by": f"{who}, under a key of its own"})
    return replace(answer, evidence=_fit_for_record(answer.evidence, work))


def clearance_holds(work: Work) -> bool:
    """Return False if an earlier "did not happen" verdict is too old to act on without a new lookup, otherwise True.

    A verdict ages only at target C, where it holds while the provider remembers the idempotency key. The time at which
    the provider may forget the key is stored in `work.act_before`.
    """
    key, first = work.job.key, work.claim.window_from
    # `first` is None if no earlier claim can have acted, so the key's window has not started.
    if not work.claim.cleared or work.job.target != Target.C or key is None or first is None:
        return True
    if work.job.api is not None and not work.job.api.drops_repeats:  # cleared by an operator's verdict, not by the key
        return True
    asked_at = time.monotonic()
    left = key.window.total_seconds() - _seconds_since(first, work)
    work.act_before = asked_at + left
    return left > work.claim.lease_seconds


def may_send_again(work: Work) -> bool:
    """Return whether a job's API call may be resent without a lookup, because the provider would deduplicate it.

    That is so while the provider remembers the idempotency key, if no earlier claim used another key or provider.
    """
    if work.job.api is None or work.claim.acted_elsewhere or work.claim.held_by_others:
        return False
    return _within_key_window(did_not_happen(), work).verdict == Verdict.DID_NOT_HAPPEN


def _answer_or_doubt(reconciler: Reconciler, work: Work) -> Answer:
    try:
        answer: object = cycle.run(reconciler, work)
    except OwnershipLost:
        raise
    except BaseException as error:  # a reconciler that fails cannot tell
        if is_from_signal(error):
            raise
        handler_errors.keep(ordinary(error), work, reconciler)
        work.call.is_unanswered = True
        return cannot_tell(error=kind_of(error))
    if not isinstance(answer, Answer):
        return cannot_tell(error="reconciler returned no Answer")
    if (answer.verdict == Verdict.HAPPENED or answer.is_refusal) and not is_code(answer.outcome_code):
        return cannot_tell(error="reconciler named no outcome code")
    return answer


def _within_key_window(answer: Answer, work: Work) -> Answer:
    key, first = work.job.key, work.claim.window_from
    if answer.verdict != Verdict.DID_NOT_HAPPEN or answer.is_refusal or work.job.target != Target.C or key is None:
        return answer
    if work.job.api is not None and not work.job.api.drops_repeats:  # the key does not stop a late call
        return cannot_tell(**{**answer.evidence, "repeats": "nobody has said that the provider drops them"})
    if first is None and not work.claim.must_reconcile:  # this claim itself began, and reconciled afterwards
        return answer
    if first is None:
        return cannot_tell(**{**answer.evidence, "key_window": "unknown"})
    if key.expires_on and _seconds_since(datetime.combine(key.expires_on, clock_time.min, UTC), work) >= 0:
        # The key record has expired, so the provider may have forgotten this key.
        return cannot_tell(**{**answer.evidence, "key_record": "ran out"})
    asked_at = time.monotonic()
    age = _seconds_since(first, work)
    # The next call must also arrive within the window, so a whole lease has to fit into the time left.
    left = key.window.total_seconds() - age
    if left > work.claim.lease_seconds:
        work.act_before = asked_at + left
        return answer
    return cannot_tell(**{**answer.evidence, "key_window": "over", "seconds_since_first_effect": round(age)})


def _seconds_since(moment: datetime, work: Work) -> float:
    """Return the time since a moment on the database's clock. It is never too short."""
    claim = work.claim
    if claim.claimed_at is not None and claim.claimed_at.tzinfo is not None:  # saves each retry a statement
        since_claim = time.monotonic() - (claim.deadline - claim.lease_seconds)
        return claim.claimed_at.timestamp() - moment.timestamp() + since_claim
    return float(fetch_value(SQL["seconds_since"], {"moment": moment}, using=work.using))


def _fit_for_record(evidence: Evidence, work: Work) -> Mapping[str, Any]:
    """Return a reconciler's `evidence` if it is short JSON without identifiers, or else a note on why it is omitted."""
    try:
        text = json.dumps(dict(evidence), ensure_ascii=False, allow_nan=False)
        text.encode()
    except UnicodeEncodeError:
        return {"withheld": "the evidence is not text"}
    except TypeError, ValueError:
        return {"withheld": "the evidence is no plain JSON"}
    if "\\u0000" in text:  # jsonb cannot hold NUL, and the verdict has to be kept
        return {"withheld": "the evidence is not text"}
    if len(json.dumps(dict(evidence))) > _EVIDENCE_CHARS:
        return {"withheld": "the evidence is too long"}
    secrets = (work.claim.tenant_id, work.claim.operation_id, work.claim.payload_ref, *work.noted.known)
    if any(json.dumps(secret, ensure_ascii=False)[1:-1] in text for secret in secrets):
        return {"withheld": "the evidence held an identifier"}
    return dict(evidence)

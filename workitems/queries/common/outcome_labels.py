"""Readable labels for the outcome codes that Fencewatch itself writes. A job's own codes have none."""

from fencewatch.workitems.jobs.payloads.explanations import quarantined_because
from fencewatch.workitems.queries.common.cause_labels import is_given_up, went_wrong
from fencewatch.workitems.states import AWAY, CANCELLED, PENDING, RATE_LIMITED, RETRY, QuarantineReason, State

_SENTENCES = {**AWAY, **{str(reason): quarantined_because(reason, "") for reason in QuarantineReason}}
_LABELS = {
    **{code: sentence[0].lower() + sentence[1:] for code, sentence in _SENTENCES.items()},
    PENDING: "pending at the provider",
    RATE_LIMITED: "the provider asked for a pause",
    RETRY: "no outcome, queued for a retry",
    CANCELLED: "the application cancelled it",
    "revoked": "a person took it from its worker",
    "abandoned": "a person cancelled it",
    "rejected": "a person rejected it",
    "superseded": "a person replaced it",
    "recorded_by_person": "a person recorded that it happened",
    "happened": "it happened",
    "did_not_happen": "it did not happen",
    "refused_by_target": "the other system refused a late write",
}


def outcome_label(code: str, *, is_own: bool = False, target: str = "") -> str:
    """Return a clause for an outcome code, such as `the call timed out`, or "" if the code is the job's own.

    A job can end with an everyday word too, such as `revoked` for a licence, so a single word has a label only if
    `is_own` says that Fencewatch wrote it. `target` is the job type's target type, if known.
    """
    if not code or ((code.isalpha() or is_given_up(code)) and not is_own):
        return ""
    if is_given_up(code):
        return f"failed with {own}" if (own := code.partition(":")[2]) else "failed"
    if code in _LABELS:
        return _LABELS[code]
    if code.startswith("away:"):
        return f"the worker could not reach “{code.removeprefix('away:')}”"
    causes = (went_wrong(state, code, target=target) for state in (State.UNKNOWN, State.FAILED_TERMINAL))
    return next((cause for cause in causes if cause != code), "")

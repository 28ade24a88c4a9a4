"""Readable labels for items' outcome codes and payload errors, shared by the dashboard, notifications and commands."""

import functools
import re

from fencewatch.workitems.jobs.payloads.explanations import quarantined_because
from fencewatch.workitems.states import AWAY, GAVE_UP, RETRYING, State, Target
from fencewatch.workitems.text.error_kinds import NO_CODE as NO_CODE

ENDED_BY_PERSON = ("abandoned", "rejected", "superseded")
_NO_ERRORS = (NO_CODE, GAVE_UP, "revoked", *ENDED_BY_PERSON)
_SYSTEM = {Target.A: "database", Target.B: "store", Target.C: "API"}
_CODES = {
    NO_CODE: "the worker disappeared",
    "cannot_tell": "no answer about it",
    "revoked": "a person ended the claim",
    "no_reconciler": "an earlier try may have acted",
    "late_success": "a worker reported late that it happened",
    "late_outcome": "a worker reported its outcome late",
    "contested:replaced_one_acted": "the operation that it replaces may have happened after all",
    "restored": "it may have run before the database was restored",
    "pending_too_long": "too long pending at the provider",
    "returned_without_begin": "the job did not say whether it made the call",
    **dict.fromkeys(ENDED_BY_PERSON, "a person ended it, but it may have acted"),
}
_DECLINE = re.compile(r"declin|insufficient.?funds|expired.?card|card.?error|\b402\b", re.IGNORECASE)
_NO_ERROR = "no error on record"
_OF_WORKERS = {code: sentence[0].lower() + sentence[1:] for code, sentence in AWAY.items()}
_FAILED = {
    NO_CODE: "no reason on record",
    "never_begun": "no worker began it",
    "attempts_used_up": "all attempts are used up",
    "refused_by_webhook": "a webhook said that it failed",
}
# Patterns for the suffix of `ambiguous:` codes, which is the handler's exception class or the target's response.
_KINDS = (
    (r"http_(\d+)", "the {system} answered {}"),
    (r"refused_(.+)", "the {system} refused it ({}), but an earlier call may have acted"),
    (r"reply_too_large", "the reply of the {system} was too large to read"),
    (r"unparseable_reply", "the reply of the {system} could not be read"),
    (r"unreadable_sdk_result", "the result of the SDK could not be read"),
    (r"no_status", "the reply of the {system} had no status"),
    (r"unknown_status:(.+)", "the reply of the {system} had the status “{}”, which nobody has declared"),
    (r"unclear_status:(.+)", "the reply of the {system} had the status “{}”, which is neither success nor failure"),
    (
        r"undeclared_failure:(.+)",
        "the {system} shows it as “{}”, which the job’s Api does not list as refused, so it may be retried",
    ),
    (r"parts_differ", "one part of it succeeded, and another failed"),
    (r"takes_no_key", "an earlier call may have acted, and this one takes no idempotency key"),
    (r"not_transient:?(.*)", "the {system} answered with an error that a repeat would not mend ({})"),
    (r"pages_missing", "the {system} did not list all parts of it"),
    (r"unknown_status", "the reply of the {system} had a status that the classifier does not know"),
    (r"mixed_statuses", "the reply of the {system} had statuses that disagree"),
    (r"error_in_reply", "the {system} answered with success, but its reply held an error"),
    (r"key_was_used", "the {system} said that the key was used before"),
    (r"cancelled", "the {system} said that it is cancelled"),
    (r"pending", "the {system} had not finished it"),
    (r"classifier_returned_no_outcome", "the classifier of replies returned no outcome"),
    (r"classifier_(.+)", "the classifier of replies raised {}"),
    (r".*(?:ConnectError|ConnectTimeout|EndpointConnection|ConnectionRefused).*", "the {system} could not be reached"),
    (r".*Timeout.*", "the call timed out"),
    (r".*(?:Connection|ReadError|WriteError|ProtocolError|BrokenPipe|Disconnected).*", "the connection broke"),
    (r"StoodStill", "the worker stood still"),
    (r"(.*)", "the job ended with {}"),
)


def is_given_up(code: str | None) -> bool:
    """Return whether an outcome code is that of a mirrored dead letter."""
    return (code or "").partition(":")[0] == GAVE_UP


def is_decline(code: str | None) -> bool:
    """Return whether a dead letter's outcome code, or the kind of its error, says that the other system declined it."""
    return is_given_up(code) and bool(_DECLINE.search(code or ""))


def error_kind(state: str, shown_code: str | None) -> str | None:
    """Return the kind of an unknown, quarantined, failed or retrying item's error, given its outcome code as pages show it."""
    if state not in (State.UNKNOWN, State.QUARANTINED, State.FAILED_TERMINAL, RETRYING) or shown_code in _NO_ERRORS:
        return None
    return (shown_code or "").removeprefix(f"{GAVE_UP}:").removeprefix("ambiguous:") or None


@functools.lru_cache(maxsize=1024)  # the rows of a list share few errors
def went_wrong(state: str, code: str | None, fault: str = "", *, target: str = "") -> str:
    """Return a readable label for what went wrong with an item, such as `the call timed out`.

    `state` is its state, `stalled` or `retrying`, `code` its outcome code, `fault` its payload's validation error, and
    `target` its target type (A to F).
    An unrecognised code is returned unchanged. With the code "", `fault` is an error's kind.
    """
    if state == "stalled":
        return "the worker stopped or stands still"
    if code == "":
        code, fault = fault, ""
    if state == State.QUARANTINED:
        return quarantined_because(None if code == NO_CODE else code, fault)
    code = code or NO_CODE
    if state == RETRYING:
        return _NO_ERROR if code == NO_CODE else _OF_WORKERS.get(code, code)
    if state == State.FAILED_TERMINAL:
        is_refusal = target == Target.C and code.startswith("refused_")
        return _FAILED.get(code, f"the API refused it ({code.removeprefix('refused_')})" if is_refusal else code)
    if is_given_up(code):
        return code.partition(":")[2] or _NO_ERROR
    if code.startswith("contested:") and code not in _CODES:
        return f"the job gave up ({code.removeprefix('contested:')}), but its call may have acted"
    kind = code.removeprefix("ambiguous:")
    if kind == code:
        return _CODES.get(code, code)
    system = _SYSTEM.get(Target(target), "other system") if target else "other system"
    found = ((re.fullmatch(pattern, kind, re.DOTALL), words) for pattern, words in _KINDS)
    return next(words.format(*match.groups(), system=system) for match, words in found if match)

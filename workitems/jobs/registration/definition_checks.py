"""Validation of job type definitions. Each message says what to change."""

import inspect
import re
from collections.abc import Iterator
from datetime import UTC, date, datetime, timedelta

from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs import signatures
from fencewatch.workitems.jobs.definition import JobType
from fencewatch.workitems.jobs.payloads.schemas import schema_faults
from fencewatch.workitems.protocol.enqueue import PRIORITY_RULE, is_priority
from fencewatch.workitems.states import LEGACY, NAMELESS, SideEffect, Target
from fencewatch.workitems.verbs import TAKES_TWO

_NAME = re.compile(r"[a-z][a-z0-9_]*(\.[a-z][a-z0-9_]*)*")
# No spaces, quotes, angle brackets or control characters, and no user name, which could pose as the host.
_URL = re.compile(r"""https?://[\w.:\[\]-]+(/[^\s"'<>\\`]*)?([?#][^\s"'<>\\`]*)?""", re.ASCII)
_RESERVED = frozenset({LEGACY, NAMELESS})
_DAY = 86_400
_TEXT_CHARS = 200


def check(job: JobType) -> None:
    """Raise BadJobType if a definition is invalid. The message names the job type, the field and the fix."""
    for field, sentence in _faults(job):
        raise BadJobType(f"{job.name or 'a job type without a name'}: {field} {sentence}")


def _faults(job: JobType) -> Iterator[tuple[str, str]]:
    yield from _faults_of_names(job)
    yield from _faults_of_limits(job)
    yield from _faults_of_callables(job)
    yield from _faults_of_target(job)
    yield from _faults_of_key(job)
    for sentence in schema_faults(job.schema):
        yield "schema", sentence
    yield from _faults_of_options(job)


def _faults_of_names(job: JobType) -> Iterator[tuple[str, str]]:
    if not _is_name(job.name):
        yield "name", "must be words of a-z, 0-9 and _, joined by dots, 100 characters at most, as in billing.refund."
    if job.name in _RESERVED:
        yield "name", "is reserved for rows without a registered job type; choose another."
    if not all(_is_name(name) and name not in _RESERVED for name in job.former_names):
        yield "former_names", "must list whole names of job types, as in billing.refund."
    elif len(set(job.names)) != len(job.names):
        yield "former_names", "must list each name once, and not the present one."
    if not _is_a(Target, job.target) or job.target == Target.F:  # only `instead_of` sets F
        yield "target", "must be one of Target.A, Target.B, Target.C, Target.D, Target.E."
    if not _is_a(SideEffect, job.side_effect):
        yield "side_effect", "must be one of SideEffect.REVERSIBLE, SideEffect.IDEMPOTENT, SideEffect.IRREVERSIBLE."
    for field in ("owner", "producer_team", "system_owner"):
        if not _is_line(getattr(job, field)):
            yield field, f"must name who owns the next step, in one line of 1 to {_TEXT_CHARS} characters."
    if job.runbook != "" and not is_address(job.runbook):
        yield "runbook", f"must be an http:// or https:// URL of at most {_TEXT_CHARS} characters."
    if not _is_line(job.system):
        yield "system", f"must say where the effects happen, in one line of 1 to {_TEXT_CHARS} characters."


def _faults_of_options(job: JobType) -> Iterator[tuple[str, str]]:
    if len(job.reasons) > 12 or not all(_is_line(reason) for reason in job.reasons):
        yield "reasons", f"must be at most 12 lines of 1 to {_TEXT_CHARS} characters: the reasons that forms suggest."
    if len(set(job.second_person)) != len(job.second_person) or not set(job.second_person) <= set(TAKES_TWO):
        yield "second_person", f"must list distinct actions from {', '.join(TAKES_TWO)}."
    for field in ("approve_first_run", "publish_outcomes", "redrive_failed", "together", "only_through_work"):
        if not _is_a(bool, getattr(job, field)):
            yield field, "must be True or False."
    if job.approve_first_run and job.foreign_claims:
        yield "approve_first_run", "cannot be enforced for foreign workers; leave foreign_claims out."
    if job.limits is not None:
        yield from (("limits", sentence) for sentence in job.limits.faults(job.schema))
        if job.foreign_claims:
            yield "limits", "cannot be enforced for foreign workers; leave foreign_claims out."
    if job.hold_twins is not None:
        yield from _faults_of_hold_twins(job)
    recent: object = job.recent_sign_in
    if recent is not None and not (
        isinstance(recent, timedelta) and timedelta(minutes=1) <= recent <= timedelta(hours=8)
    ):
        yield "recent_sign_in", "must be a timedelta from one minute to eight hours, such as timedelta(minutes=5)."


def _faults_of_hold_twins(job: JobType) -> Iterator[tuple[str, str]]:
    held: object = job.hold_twins
    if not isinstance(held, timedelta) or not timedelta(seconds=1) <= held <= timedelta(days=1):
        yield "hold_twins", "must be a timedelta from one second to one day, such as timedelta(hours=1)."
    if job.target == Target.E:
        yield "hold_twins", "is of no use for target E, where a repeat does no harm; leave it out."
    if job.foreign_claims:
        yield "hold_twins", "cannot be enforced for foreign workers; leave foreign_claims out."


def _is_a(kind: type, value: object) -> bool:
    return isinstance(value, kind)


def _is_name(name: object) -> bool:
    return isinstance(name, str) and len(name) <= 100 and _NAME.fullmatch(name) is not None


def _is_whole(number: object, *, low: int, high: int) -> bool:
    return isinstance(number, int) and not isinstance(number, bool) and low <= number <= high


def _is_line(text: object) -> bool:
    return isinstance(text, str) and bool(text.strip()) and len(text) <= _TEXT_CHARS and text.isprintable()


def is_address(text: object) -> bool:
    """Return whether the text is an HTTP(S) URL that is safe to link to."""
    return isinstance(text, str) and len(text) <= _TEXT_CHARS and _URL.fullmatch(text) is not None


def _faults_of_limits(job: JobType) -> Iterator[tuple[str, str]]:
    limits = {
        "lease": (1, _DAY),
        "progress": (1, _DAY),
        "max_attempts": (1, 1_000),
        "attempts_ceiling": (1, 1_000),
        "auto_redrives": (0, 100),
        "backoff": (0, _DAY),
        "answer_valid": (1, 30 * _DAY),
        "settle": (0, 30 * _DAY),
        "batch": (1, 1_000),
    }
    for field, (low, high) in limits.items():
        if not _is_whole(getattr(job, field), low=low, high=high):
            yield field, f"must be a whole number from {low:,} to {high:,}."
    if not is_priority(job.priority):
        yield "priority", f"{PRIORITY_RULE}."
    if job.redrive_failed and job.attempts_ceiling == job.max_attempts:
        yield "attempts_ceiling", "leaves no attempt for redrive_failed; set it above max_attempts."
    if job.attempts_ceiling < job.max_attempts:
        yield (
            "attempts_ceiling",
            "is below max_attempts; it limits the attempts that operators can grant, so set it no lower.",
        )


def _faults_of_callables(job: JobType) -> Iterator[tuple[str, str]]:
    if not _takes_one_argument(job.handler):
        yield "handler", "must be a plain function that takes one argument, the Work, and returns an outcome code."
    if job.reconcile is not None and not _takes_one_argument(job.reconcile):
        yield "reconcile", "must be a plain function that takes one argument, the Work, and returns an Answer."


def _takes_one_argument(function: object) -> bool:
    if not callable(function) or inspect.isgeneratorfunction(function):
        return False
    try:
        signatures.signature(function).bind(object())
    except TypeError, ValueError:
        return False
    return not inspect.isasyncgenfunction(function)


def _faults_of_target(job: JobType) -> Iterator[tuple[str, str]]:
    if job.target == Target.A and job.is_async:
        yield "handler", "must be an ordinary function for target A: its transaction belongs to one thread."
    if job.no_reconciler_because and not _is_line(job.no_reconciler_because):
        yield "no_reconciler_because", f"must be one line of at most {_TEXT_CHARS} characters."
    if job.together and job.target != Target.A:
        yield "together", "is for target A only: other targets have no transaction that items can share; leave it out."
    if job.target == Target.A and job.reconcile is not None:
        yield "reconcile", "has nothing to ask for target A, where effect and completion are one commit; leave it out."
    if job.target == Target.E and job.reconcile is not None:
        yield "reconcile", "has nothing to ask for target E, where a repeat does no harm; leave it out."
    if job.target == Target.E and job.side_effect == SideEffect.IRREVERSIBLE:
        yield "target", "E is for work that may run twice without harm, and this one is irreversible; choose another."
    if job.target in (Target.B, Target.C) and job.reconcile is None and not job.no_reconciler_because.strip():
        yield (
            "reconcile",
            f"is missing for target {job.target}; give one, or say in no_reconciler_because why there is none.",
        )
    if job.reconcile is not None and job.no_reconciler_because:
        yield "no_reconciler_because", "contradicts reconcile; leave one of them out."
    if job.target == Target.D:
        yield from _faults_of_plain_external(job)


def _faults_of_plain_external(job: JobType) -> Iterator[tuple[str, str]]:
    if job.reconcile is not None:
        yield "reconcile", "is not for target D. If the system has idempotency keys and a lookup, the target is C."
    if job.max_attempts != 1:
        yield "max_attempts", "must be 1 for target D: a second attempt is an operator's decision."
    if job.auto_redrives != 0:
        yield "auto_redrives", "must be 0 for target D: every redrive is an operator's decision."
    if job.batch != 1:
        yield "batch", "must be 1 for target D, which is claimed one at a time."


def _faults_of_key(job: JobType) -> Iterator[tuple[str, str]]:
    if job.key is None:
        if job.target == Target.C:
            yield "key", "is missing for target C; give a KeyRecord of what the provider promises about its keys."
        return
    if job.target != Target.C:
        yield "key", f"is for target C only, not for target {job.target}; leave it out."
    if not _is_a(timedelta, job.key.window) or job.key.window < timedelta(seconds=1):
        yield "key.window", "must be a timedelta of a second or more: how long the provider remembers a key."
    for field in ("scope", "mismatch", "source"):
        if not _is_line(getattr(job.key, field)):
            yield f"key.{field}", f"must be one line of 1 to {_TEXT_CHARS} characters."
    if job.key.verified_on is job.key.expires_on is None and job.key.verified_by == "":
        return  # an unverified key record is allowed, and the dashboard marks it
    if not _is_line(job.key.verified_by):
        yield (
            "key.verified_by",
            f"must be one line of 1 to {_TEXT_CHARS} characters: who read what the provider promises.",
        )
    for field in ("verified_on", "expires_on"):
        if type(getattr(job.key, field)) is not date:
            yield f"key.{field}", "must be a date, such as date(2026, 3, 1)."
    if job.key.verified_on is None or job.key.expires_on is None:  # the loop above has refused it
        return
    if job.key.verified_on > datetime.now(UTC).date():
        yield "key.verified_on", "lies in the future; give the day on which the provider's promise was read."
    # A past date is valid: workers then stop claiming this job type (fencewatch.held_types).
    if job.key.expires_on <= job.key.verified_on:
        yield "key.expires_on", "must be after verified_on: it is the day on which the verification expires."

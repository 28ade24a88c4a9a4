"""Waiting for the release that understands an item, during a deploy or after a rollback.

Such an item is released without an attempt. Its backoff ends when the job type's schemas change
(jobs/registration/deploys.sql). If no release has run it after about a day, it is quarantined like any invalid payload.
"""

import logging
import time
from collections.abc import Mapping
from contextlib import suppress

from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.payloads import JsonSchema, NotUnderstood
from fencewatch.workitems.jobs.work import PayloadRefused, Work
from fencewatch.workitems.protocol import Verb, Write
from fencewatch.workitems.states import QuarantineReason
from fencewatch.workitems.worker.final_write import ClaimOutcome, write

log = logging.getLogger(__name__)

CLAIMS = 400  # about a day, since the backoff grows to between 2.5 and 5 minutes
LOG_SECONDS = 60.0

_KEYWORDS = {"type", "properties", "required", "additionalProperties"}
_OF_ARGUMENTS = {"required", "additionalProperties", "minItems", "maxItems"}
_logged_at: dict[str, float] = {}


def may_understand(work: Work, fault: NotUnderstood) -> bool:
    """Return whether another release may understand a refused payload, and the item has not waited too long for it.

    That holds for the version after the newest known one, and for arguments that do not fit a function's signature.
    """
    if work.has_started or work.claim.attempts >= CLAIMS or work.claim.job_type.endswith(" (drill)"):
        return False
    if fault.reason == QuarantineReason.UNKNOWN_VERSION:
        return bool(fault.detail.get("found") == max(work.job.schema) + 1)
    if fault.reason != QuarantineReason.SCHEMA_INVALID or fault.detail.get("rule") not in _OF_ARGUMENTS:
        return False
    return _is_signature(work.job.schema[fault.detail["version"]])


def _is_signature(schema: JsonSchema) -> bool:
    """Return whether a schema was made from a function's signature, by `@job` or for a task of django.tasks."""
    properties: Mapping[str, object] = schema.get("properties", {})
    has_rules = any(rule != {} for name, rule in properties.items() if name != "version")
    return "@task" in properties or (not has_rules and schema.keys() == _KEYWORDS)


def wait_if_unread(work: Work) -> ClaimOutcome | None:
    """Let the item wait if its payload needs another release, as a lookup may too. Otherwise return None."""
    with suppress(Exception):  # the caller's own decision stands
        try:
            _ = work.payload
        except PayloadRefused as refused:
            if may_understand(work, refused.fault):
                return wait(work, refused.fault)
    return None


def wait(work: Work, fault: NotUnderstood) -> ClaimOutcome:
    """Release the item without spending an attempt, and log that at most once a minute for each job type."""
    now = time.monotonic()
    if now - _logged_at.get(work.job.name, -LOG_SECONDS) >= LOG_SECONDS:
        _logged_at[work.job.name] = now
        log.warning(
            "%s of %s waits for another release, because %s. If no deploy is under way, change the code to accept it."
            " After about a day it is quarantined.",
            show(work.claim.op_digest),
            work.job.name,
            _because(fault),
        )
    ended = write(work, Write(Verb.RELEASE, work.claim, away="release"))
    # Many AWAY in a row would pause the job type, and with it the items that this release can run.
    return ClaimOutcome.RELEASED if ended == ClaimOutcome.AWAY else ended


def _because(fault: NotUnderstood) -> str:
    if fault.reason == QuarantineReason.UNKNOWN_VERSION:
        return f"this one has no schema for version {fault.detail['found']}"
    if fault.detail["rule"] == "minItems":
        return "it lacks an argument"
    if fault.detail["rule"] == "required":
        return f"it lacks the argument {fault.detail.get('wanted', '')}".rstrip()
    return "it has an argument that the function does not take"

"""Reports from workers that have lost their claim. The database stores them as evidence, not as the item's outcome."""

import logging

from django.db import DatabaseError, InterfaceError

from fencewatch.workitems import protocol
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.functions.function_handler import DONE
from fencewatch.workitems.jobs.http.http_request import refusal_code
from fencewatch.workitems.jobs.work import Work, is_code

log = logging.getLogger(__name__)


def keep_loss(work: Work) -> None:
    """Record in the database how a worker lost its claim: its write was rejected, or the target saw a newer fence."""
    if work.lost_at == protocol.Verb.PROCEED:
        keep(work, *_replied(work))
        return
    if work.lost_at:
        keep(work, work.lost_at)
    elif work.refused_by_target:
        keep(work, "park", "refused_by_target")
        return
    # Only this worker knows that its call was still running until now.
    if work.has_begun and work.lost_at != protocol.Verb.BEGIN and not work.has_reported:
        keep(work, "park", "ambiguous:OwnershipLost")


def _replied(work: Work) -> tuple[str, str]:
    """Return the write and the outcome code that the provider's reply stands for, although the job did not go on."""
    outcome = work.call.outcome
    if outcome is None or outcome.kind == "succeeded":  # None: a lookup found the success
        return protocol.Verb.COMPLETE, DONE
    if outcome.kind == "refused":
        return protocol.Verb.FAIL, refusal_code(outcome)
    return protocol.Verb.PARK, "ambiguous:OwnershipLost"


def keep_write(work: Work, last: protocol.Write) -> None:
    """Record, as evidence for operators, the outcome that a worker could not write because its claim was lost."""
    if last.verb == protocol.Verb.RETRY:  # its call may have acted, and may have run until now
        keep(work, protocol.Verb.PARK, last.outcome_code)
    else:
        keep(work, protocol.Verb.RELEASE if last.verb == protocol.Verb.DEFER else last.verb, last.outcome_code)


def keep(work: Work, tried: str, code: object = None) -> None:
    """Record that a stale worker's write (`tried`, with outcome `code`) was rejected. Never raise database errors."""
    if not tried:
        return
    try:
        protocol.note_rejected(
            work.claim, tried=tried, outcome_code=str(code) if is_code(code) else None, using=work.using
        )
    except (DatabaseError, InterfaceError) as error:
        log.warning("could not record the late report for %s", show(work.claim.op_digest), exc_info=error)

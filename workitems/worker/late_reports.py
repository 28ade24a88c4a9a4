"""Evidence: reports of workers whose claim is over. The database keeps them, but not as an outcome."""

import logging

from django.db import DatabaseError, InterfaceError

from fencewatch.workitems import protocol
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.work import Work, is_code

log = logging.getLogger(__name__)


def keep_loss(work: Work) -> None:
    """Keep how the claim was lost: a verb found no row, or the target has seen a higher fence."""
    if work.lost_at:
        keep(work, work.lost_at)
    elif work.refused_by_target:
        keep(work, "park", "refused_by_target")
        return
    # Nobody else knows that its call has ended only now.
    if work.has_begun and work.lost_at != protocol.Verb.BEGIN and not work.has_reported:
        keep(work, "park", "ambiguous:OwnershipLost")


def keep_write(work: Work, last: protocol.Write) -> None:
    """Keep the last write of a claim, which found no row."""
    keep(work, protocol.Verb.RELEASE if last.verb == protocol.Verb.DEFER else last.verb, last.outcome_code)


def keep(work: Work, tried: str, code: object = None) -> None:
    """Keep the verb that found no row, and its outcome code if it had one. If this fails, nothing else changes."""
    if not tried:
        return
    try:
        protocol.note_rejected(
            work.claim, tried=tried, outcome_code=str(code) if is_code(code) else None, using=work.using
        )
    except (DatabaseError, InterfaceError) as error:
        log.warning("late evidence on %s was not kept", show(work.claim.op_digest), exc_info=error)

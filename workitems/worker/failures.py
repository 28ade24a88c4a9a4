"""ERROR log records for items that need a person, so that Sentry and Django's `mail_admins` report them."""

import logging

from fencewatch.workitems.errors import InDoubt
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Swept, Verb, Write
from fencewatch.workitems.states import State

log = logging.getLogger(__name__)

_WORDS = {State.FAILED_TERMINAL: "failed", State.UNKNOWN: "is unknown", State.QUARANTINED: "is quarantined"}
_NAMED = 10  # items in one record of a sweep


def report(work: Work, last: Write, state: State) -> None:
    """Log an error if the write `last` has left the item failed, unknown or quarantined."""
    if state in _WORDS:
        code = "attempts_used_up" if last.verb in (Verb.RELEASE, Verb.RETRY) else last.outcome_code
        _log(work, f"{_WORDS[state]} ({code})")


def report_left(work: Work) -> None:
    """Log an error if the last attempt raised and is left to expire. The sweep that ends it lacks the exception."""
    if work.error is not None and work.claim.attempts >= work.job.max_attempts:
        _log(work, "raised in its last attempt")


def report_swept(swept: Swept) -> None:
    """Log one error for the items that a sweep has failed, and one for those that it has made unknown."""
    for state in (State.FAILED_TERMINAL, State.UNKNOWN):
        if digests := swept.digests.get(state):
            named = ", ".join(map(show, digests[:_NAMED])) + (", …" if len(digests) > _NAMED else "")
            log.error("the sweep moved items without an outcome to %s: %s (%d in all)", state, named, len(digests))


def _log(work: Work, ending: str) -> None:
    error: BaseException | None = work.error
    while isinstance(error, InDoubt) and error.__cause__ is not None:  # error trackers group by the job's own exception
        error = error.__cause__
    item, job = show(work.claim.op_digest), work.job.name
    log.error("%s of %s %s", item, job, ending, exc_info=error, extra={"item": item, "job_type": job})

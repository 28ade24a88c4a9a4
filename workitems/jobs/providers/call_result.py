"""Conversion of an API call's classified response into the job's return value, or into Terminal or InDoubt."""

import httpx

from fencewatch.compat import own_judges
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.http.http_request import error_of
from fencewatch.workitems.jobs.providers.api_lookup import reference_of
from fencewatch.workitems.jobs.work import Work


def raise_unless_success(work: Work, reply: httpx.Response, cause: Exception | None) -> None:
    """Raise Terminal or InDoubt unless the provider's response is a success."""
    call = work.call
    assert call.outcome is not None
    if own_judges.accepts_status(work.job, reply, call.outcome):
        call.outcome = Outcome.succeeded(reference=call.outcome.reference)
    call.error = error_of(call.outcome, reply)
    if call.error is not None and not own_judges.takes_reply(work.job, reply, call.outcome):
        raise call.error from cause


def named_reference(work: Work, reply: httpx.Response) -> str | None:
    """Return the provider's id for the effect of a classified call. An empty one means: record none."""
    named = work.call.outcome.reference if work.call.outcome else None
    return reference_of(reply) if named is None else named

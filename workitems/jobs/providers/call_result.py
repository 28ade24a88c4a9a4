"""What a job gets from its classified API call: the response, or an exception."""

import httpx

from fencewatch.workitems.jobs.classification import classifier
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.http_request import error_of
from fencewatch.workitems.jobs.providers.api_lookup import reference_of
from fencewatch.workitems.jobs.work import Work


def raise_unless_success(work: Work, reply: httpx.Response, cause: Exception | None) -> None:
    """Raise Terminal or InDoubt unless the provider's response is a success.

    Some handlers inspect the response and raise Terminal themselves. For such a handler, a 2xx response that reports a
    failure raises nothing here. The error is raised after the handler returns.
    """
    call = work.call
    assert call.outcome is not None
    if _knows_status(work, reply, call.outcome):
        call.outcome = Outcome.succeeded(reference=call.outcome.reference)
    call.error = error_of(call.outcome)
    if call.error is None:
        return
    is_readable = reply.is_success and call.outcome.kind != "pending" and classifier.json_of(reply) is not None
    if not (is_readable and work.job.reach.judges_reply):
        raise call.error from cause


def _knows_status(work: Work, reply: httpx.Response, outcome: Outcome) -> bool:
    """Return whether the handler interprets this response's `status` itself, so that the default classifier is ignored.

    This is assumed if the handler's code contains that status as a string and can raise Terminal after its API call.
    """
    reach = work.job.reach
    if not reach.judges_reply or "classify" in work.job.api.usage or outcome.kind in ("succeeded", "refused"):
        return False
    body = classifier.json_of(reply) if reply.is_success else None
    word = str(classifier.at(body, "status") or classifier.at(body, "state")).lower()
    return word in reach.words and (outcome.code == "unknown_status" or word in ("approved", "created", "open"))


def named_reference(work: Work, reply: httpx.Response) -> str | None:
    named = work.call.outcome.reference if work.call.outcome else None
    return reference_of(reply) if named is None else named  # an empty reference means: record none

"""The handler that runs a `@job` function, and turns its return value into an outcome code."""

import inspect
from collections.abc import Callable
from functools import update_wrapper
from typing import Any, cast

from fencewatch.workitems.errors import InDoubt
from fencewatch.workitems.jobs.classification.classifier import classify_quietly
from fencewatch.workitems.jobs.classification.sdk import http_reply, reply_of_result
from fencewatch.workitems.jobs.functions.lazy_results import finishing, is_async
from fencewatch.workitems.jobs.http.http_request import error_of, is_plainly_no_success, judge
from fencewatch.workitems.jobs.payloads.arguments import arguments_of
from fencewatch.workitems.jobs.producer import tenant_is
from fencewatch.workitems.jobs.work import BadHandler, is_code
from fencewatch.workitems.states import Target

DONE = "done"


def handler_of(function: Callable[..., Any], target: Target) -> Callable[[Any], Any]:
    """Wrap a `@job` function as a job type's handler, which takes a `Work` and returns an outcome code."""
    begins = target == Target.D  # the whole function counts as the effect, since nobody can tell later what it did
    call = finishing(function)

    def handle(work: Any) -> str:
        with tenant_is(work.tenant_id):
            if not begins:
                return _end(work, call(work, **arguments_of(function, work)))
            with work.effect():
                return _end(work, call(work, **arguments_of(function, work)))

    async def handle_async(work: Any) -> str:
        with tenant_is(work.tenant_id):
            if not begins:
                return _end(work.sync, await call(work, **arguments_of(function, work)))
            async with work.effect():
                return _end(work.sync, await call(work, **arguments_of(function, work)))

    chosen: Any = handle_async if is_async(function) else handle
    update_wrapper(chosen, function)
    chosen.function = function  # for `JobType.reach`
    # For `Work.start`. A decorator that copies the attribute is not this handler, and may act before it.
    chosen.begins_at_once = handle if begins else None
    chosen.__signature__ = inspect.Signature([inspect.Parameter("work", inspect.Parameter.POSITIONAL_ONLY)])
    return cast("Callable[[Any], Any]", chosen)


def _end(work: Any, returned: object) -> str:
    """Return the outcome code of a job function: its return value if that is a valid code, otherwise `done`.

    If its API call failed, raise that error even if the function caught it, so that the item cannot succeed by mistake.
    Raise BadHandler if the call was not awaited.
    """
    if work.call.error is not None:
        raise work.call.error
    if work.call.is_asked and not work.call.is_made:
        raise BadHandler("the function did not await work.post, so nothing was sent.")
    if is_code(returned):
        return str(returned)
    if returned is not None and not work.call.is_made:
        _refuse_error_reply(work, returned)
    return DONE


def _refuse_error_reply(work: Any, returned: object) -> None:
    """Raise InDoubt or Terminal if a job function sent its own HTTP request and returned a failed response."""
    api = work.job.api
    reply = http_reply(returned) if api is None else reply_of_result(returned)
    if reply is None:
        return
    outcome = judge(reply, classify_quietly if api is None else api.classify, work)
    if not is_plainly_no_success(reply, outcome):
        return
    if api is None:  # the function may have done more than this call, so a refusal is no proof either
        raise InDoubt(f"http_{reply.status_code}" if not reply.is_success else outcome.code or outcome.kind)
    work.call.outcome = outcome
    raise error_of(outcome, reply) or InDoubt(outcome.code)

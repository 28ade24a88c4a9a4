"""The one call that a job makes to its `Api`, from the request to the return into the job's code."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from typing import Any

import httpx

from fencewatch.workitems.errors import BadHandler
from fencewatch.workitems.jobs.providers.call_result import named_reference, raise_unless_success
from fencewatch.workitems.jobs.work import Work

type Got = tuple[httpx.Response, Exception | None]  # a response, and the SDK exception that carried it


def once(work: Work, call: Callable[[], Got]) -> httpx.Response:
    """Send a job's API request by running `call`, unless a lookup found its effect. Return the successful response."""
    with _only_call(work) as reply:
        if reply is None:
            reply, cause = call()
            if reference := named_reference(work, reply):
                work.refer_to(reference)
            raise_unless_success(work, reply, cause)
        work.call.is_returned = True
        if work.job.reach.clients:  # the rest of the handler may act without our idempotency key
            work.begin()
        return reply


async def once_async(work: Any, call: Callable[[], Awaitable[Got]]) -> httpx.Response:
    with _only_call(work.sync) as reply:
        if reply is None:
            reply, cause = await call()
            if reference := named_reference(work.sync, reply):
                await work.refer_to(reference)
            raise_unless_success(work.sync, reply, cause)
        work.sync.call.is_returned = True
        if work.sync.job.reach.clients:
            await work.begin()
        return reply


@contextmanager
def _only_call(work: Work) -> Iterator[httpx.Response | None]:
    """Wrap the job's single API call, and record any error so that the handler cannot swallow it.

    Yield the response of a lookup that found the call already done, or None. Raise BadHandler on a second call.
    """
    call = work.call
    try:
        if call.is_made:
            raise BadHandler(
                "a job calls its API once, because the API would drop a second call with the same key. Enqueue another"
                " job for it."
            )
        call.is_made = True
        yield call.found
    except Exception as error:
        call.error = error
        raise

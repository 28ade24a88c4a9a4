"""The one call that a job makes to its `Api`, from the request to the return into the job's code.

A webhook may finish the item during the call, and its view then does what the rest of the job would have done. So the
job goes on only after the fenced write `proceed`. Webhooks that come later wait for it (protocol/webhooks.sql).
"""

import logging
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, suppress
from dataclasses import replace
from typing import Any

import httpx
from django.db import DatabaseError, InterfaceError, connections

from fencewatch.workitems.db.statements import is_cut_off
from fencewatch.workitems.errors import BadHandler, OwnershipLost
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.providers.call_result import named_reference, raise_unless_success
from fencewatch.workitems.jobs.work import Work
from fencewatch.workitems.protocol import Verb, Write

log = logging.getLogger(__name__)

type Got = tuple[httpx.Response, Exception | None]  # a response, and the SDK exception that carried it

# Of `proceed`, after database errors. Then the job goes on without it, or an outage would put every success in doubt.
_TRIES = 2


def once(work: Work, call: Callable[[], Got]) -> httpx.Response:
    """Send a job's API request by running `call`, unless a lookup found its effect. Return the successful response."""
    with _only_call(work) as reply:
        reference = None
        if reply is None:
            reply, cause = call()
            reference = named_reference(work, reply)
            if reference and _kind(work) != "succeeded":
                work.refer_to(reference)
            if reference and _is_undecided(work, reply):
                with _success_by_webhook(work) as write:
                    work.send(write)
            raise_unless_success(work, reply, cause)
        _proceed(work, reference)
        work.call.is_returned = True
        if work.job.reach.clients:  # the rest of the handler may act without our idempotency key
            work.begin()
        return reply


async def once_async(work: Any, call: Callable[[], Awaitable[Got]]) -> httpx.Response:
    with _only_call(work.sync) as reply:
        reference = None
        if reply is None:
            reply, cause = await call()
            reference = named_reference(work.sync, reply)
            if reference and _kind(work.sync) != "succeeded":
                await work.refer_to(reference)
            if reference and _is_undecided(work.sync, reply):
                with _success_by_webhook(work.sync) as write:
                    await work._ask(write)
            raise_unless_success(work.sync, reply, cause)
        await _proceed_async(work, reference)
        work.sync.call.is_returned = True
        if work.sync.job.reach.clients:
            await work.begin()
        return reply


def _kind(work: Work) -> str | None:
    return work.call.outcome.kind if work.call.outcome else None


def _is_undecided(work: Work, reply: httpx.Response) -> bool:
    return reply.is_success and _kind(work) in ("pending", "doubt")


@contextmanager
def _success_by_webhook(work: Work) -> Iterator[Write]:
    """Yield the write that asks whether a webhook has overtaken the reply. If it applies, the call has succeeded.

    That webhook's view was told `kept`, so the rest of the job must run, and there may never be another response for it.
    """
    with suppress(OwnershipLost, DatabaseError, InterfaceError):
        yield Write(Verb.PROCEED, work.claim, if_webhook=True)
        work.call.outcome, work.call.is_by_webhook = Outcome.succeeded(), True


def _proceed(work: Work, reference: str | None) -> None:
    """Record the reference, and that the job goes on. Raise OwnershipLost if it must not."""
    for _ in range(_TRIES):
        try:
            work._own(_proceed_write(work, reference))
        except OwnershipLost:
            if reference:
                work.refer_to(reference)
            raise
        except (DatabaseError, InterfaceError) as error:
            _log_unrecorded(work, error)
            if is_cut_off(error):
                connections[work.using].close()
        else:
            return


async def _proceed_async(work: Any, reference: str | None) -> None:
    for _ in range(_TRIES):
        try:
            await work._own(_proceed_write(work.sync, reference))
        except OwnershipLost:
            if reference:
                await work.refer_to(reference)
            raise
        except (DatabaseError, InterfaceError) as error:
            _log_unrecorded(work.sync, error)
        else:
            return


def _proceed_write(work: Work, reference: str | None) -> Write:
    if reference:
        with work.noted.only_logged():
            return replace(work.noted.write(reference), verb=Verb.PROCEED)
    return Write(Verb.PROCEED, work.claim)


def _log_unrecorded(work: Work, error: Exception) -> None:
    log.warning("the reply to %s was not recorded: %s", show(work.claim.op_digest), type(error).__name__)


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

"""Type C, idempotent API: the provider drops repeats of a key within its window.

This drops repeats, but does not fence.
"""

from collections.abc import Callable, Collection
from functools import partial
from typing import Any

import httpx

from fencewatch.workitems.errors import BadHandler, InDoubt
from fencewatch.workitems.jobs.async_work import AsyncWork
from fencewatch.workitems.jobs.classification import classifier
from fencewatch.workitems.jobs.classification.outcome import Classifier
from fencewatch.workitems.jobs.http_request import (
    Exchange,
    error_of,
    is_plainly_no_success,
    judge,
    request_of,
    with_key,
)
from fencewatch.workitems.jobs.reconcile import Answer, Reconciler, did_not_happen
from fencewatch.workitems.jobs.targets.sent_once import async_http, http, refuse_repeats
from fencewatch.workitems.jobs.work import Work

__all__ = [
    "FINAL",
    "KEY_HEADER",
    "async_http",
    "async_idempotent_call",
    "http",
    "idempotent_call",
    "look_up",
    "look_up_by_key",
]

KEY_HEADER = "Idempotency-Key"
# Answers which mean that the request was refused and nothing was done. Other 4xx answers may mean "under way" or "who
# are you?".
FINAL = frozenset({400, 422})
# These ask to try again later, or say that the first call is still under way. So do redirects and 5xx answers.
_NEVER_FINAL = frozenset({408, 409, 425, 429})


def idempotent_call(
    work: Work,
    *,
    client: httpx.Client,
    url: str,
    json: Any = None,
    method: str = "POST",
    header: str = KEY_HEADER,
    final: Collection[int] = FINAL,
    classify: Classifier | None = None,
    **options: Any,
) -> httpx.Response:
    """Stamp `begin`, then call once with the operation's key. `options` are those of httpx, such as `data`.

    All attempts have the same key, and tenants have different ones.
    Returns a 2xx answer, for the handler to read. If it says pending or failed, the item does not succeed, whatever the
    handler returns. `classify` can judge otherwise (docs/guides/providers.md).
    `final` holds answers that mean that the request was refused for good and nothing was done; 402 always does. Add to
    FINAL the codes for which the provider's documentation says this: often 403, 404, 410, 413 and 415.
    Raises: Terminal(`refused_<status>`) for a final answer. InDoubt for any other answer, and for none. BadHandler,
    before `begin`, for a client that is set to repeat requests (see `sent_once`), and for a `final` that no answer can
    be.
    """
    exchange = _exchange(work, client, method, url, header, final, json=json, **options)
    with work.effect(), exchange.noting_unsent(work):
        return _judged(work, exchange.send(client), final, classify)


async def async_idempotent_call(
    work: AsyncWork,
    *,
    client: httpx.AsyncClient,
    url: str,
    json: Any = None,
    method: str = "POST",
    header: str = KEY_HEADER,
    final: Collection[int] = FINAL,
    classify: Classifier | None = None,
    **options: Any,
) -> httpx.Response:
    """As `idempotent_call`, for `async def` handlers."""
    exchange = _exchange(work.sync, client, method, url, header, final, json=json, **options)
    async with work.effect():
        with exchange.noting_unsent(work.sync):
            return _judged(work.sync, await exchange.send_async(client), final, classify)


def _exchange(
    work: Work, client: Any, method: str, url: str, header: str, final: Collection[int], **options: Any
) -> Exchange:
    refuse_repeats(client)
    refuse_final(final)
    headers = with_key(options.pop("headers", None), header, work.identity_key)
    return Exchange(request_of(client, method, url, headers=headers, **options))


def _judged(work: Work, reply: httpx.Response, final: Collection[int], classify: Classifier | None) -> httpx.Response:
    outcome = work.call.outcome = judge(reply, classify or partial(classifier.classify, final={*final, 402}), work)
    error = error_of(outcome)
    if error is not None and not reply.is_success:
        raise error
    if classify is not None or is_plainly_no_success(reply, outcome):
        work.call.error = error  # the worker raises it when the handler has ended
    return reply


def refuse_final(final: Collection[int]) -> None:
    """Raises: BadHandler if one of these statuses cannot be a refusal for good."""
    if any(status not in range(400, 500) or status in _NEVER_FINAL for status in final):
        raise BadHandler("final takes answers of the 400s that nobody is asked to repeat: not 408, 409, 425 or 429.")


def look_up(*, client: httpx.Client, url: str) -> httpx.Response | None:
    """Ask the provider by key what became of an operation. Returns its answer, or None if it knows of none (404).

    The key is the door: within its window, a late first call and a redrive can only be one effect.
    Raises: InDoubt for any other answer; httpx.HTTPError for none. BadHandler for a client that follows redirects,
    since the page at another address, such as a sign-in, says nothing about the operation.
    """
    refuse_repeats(client)
    response = Exchange(request_of(client, "GET", url)).send(client)
    if response.status_code == httpx.codes.NOT_FOUND:
        return None
    if not response.is_success:
        raise InDoubt(f"http_{response.status_code}")
    return response


def look_up_by_key(
    *, client: httpx.Client, url: Callable[[Work], str], verdict: Callable[[httpx.Response], Answer]
) -> Reconciler:
    """A reconciler that asks the provider by the operation's key. The key is the door, so it only has to look.

    `url` gives the address to ask, usually with `work.identity_key`. 404 means that it did not happen; the worker
    believes this only within the window of the key. `verdict` reads a 2xx answer. With any other answer, or if
    `verdict` fails, it cannot tell.
    See docs/start/concepts.md, "Fence the target before the lookup".
    """

    def ask_by_key(work: Work) -> Answer:
        found = look_up(client=client, url=url(work))
        return did_not_happen(asked="by key", status=404) if found is None else verdict(found)

    return ask_by_key

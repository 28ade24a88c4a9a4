"""Target C, an idempotent API: the provider deduplicates calls by key within a time window, but does not fence."""

from collections.abc import Callable, Collection
from functools import partial
from typing import Any

import httpx

from fencewatch.workitems.errors import BadHandler, InDoubt
from fencewatch.workitems.jobs.async_work import AsyncWork
from fencewatch.workitems.jobs.classification import classifier
from fencewatch.workitems.jobs.classification.outcome import Classifier
from fencewatch.workitems.jobs.http.http_request import (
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
# Statuses that mean a refusal with nothing done. Other 4xx statuses may mean "in progress" or "not authenticated".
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
    """Call `begin`, then send one request with the operation's idempotency key, and return a 2xx response.

    Every attempt sends the same key, and tenants never share one. `options` go to httpx, such as `data`. If the
    response says pending or failed, the item does not succeed, whatever the handler returns; `classify` overrides this
    (docs/guides/providers.md). `final` lists the statuses that mean a permanent refusal with nothing done; 402 always
    does. Extend FINAL by those that the provider documents, often 403, 404, 410, 413 and 415.

    Raises: Terminal(`refused_<status>`) for a final status. InDoubt for any other error, or no response. BadHandler,
    before `begin`, if the client may resend requests (see `sent_once`) or `final` is invalid.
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
    """Send one request with the idempotency key from an `async def` handler. See `idempotent_call`."""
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
    default = partial(classifier.classify_quietly, final={*final, 402})  # the handler judges what this cannot
    outcome = work.call.outcome = judge(reply, classify or default, work)
    error = error_of(outcome, reply)
    if error is not None and not reply.is_success:
        raise error
    if classify is not None or is_plainly_no_success(reply, outcome):
        work.call.error = error  # the worker raises it when the handler has ended
    return reply


def refuse_final(final: Collection[int]) -> None:
    """Raise BadHandler unless every HTTP status in `final` is a 4xx status that can mean a permanent refusal."""
    if any(status not in range(400, 500) or status in _NEVER_FINAL for status in final):
        raise BadHandler("final takes answers of the 400s that nobody is asked to repeat: not 408, 409, 425 or 429.")


def look_up(*, client: httpx.Client, url: str) -> httpx.Response | None:
    """Query the provider for an operation by its idempotency key. Return the response, or None for a 404.

    A 404 makes a retry safe while the provider remembers the key: it deduplicates the first call if that arrives late.

    Raises: InDoubt for any other status; httpx.HTTPError if there is no response. BadHandler if the client follows
    redirects, because another page, such as a sign-in form, says nothing about the operation.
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
    """Return a reconciler that queries the provider by the operation's idempotency key.

    `url` builds the URL, usually from `work.identity_key`. `verdict` interprets a 2xx response. A 404 means "did not
    happen", which the worker trusts only while the provider remembers the key. Any other status, or an error in
    `verdict`, means "cannot tell".

    See docs/start/concepts.md, "Fence the target before the lookup".
    """

    def ask_by_key(work: Work) -> Answer:
        found = look_up(client=client, url=url(work))
        return did_not_happen(asked="by key", status=404) if found is None else verdict(found)

    return ask_by_key

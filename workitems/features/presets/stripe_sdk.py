"""Observes the requests of Stripe's SDK, whose results do not say what they answer.

A `canceled` payment is the success of a cancellation and the failure of a payment, so only the request can decide. The
SDK has no hook, so two methods of `stripe.HTTPClient` are wrapped. They send and return what they did before. If an
SDK lacks them, nothing is observed, and its results are judged by their objects.
"""

import json
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from contextvars import ContextVar
from functools import cache, wraps
from importlib import import_module
from threading import Lock
from typing import Any

import httpx

from fencewatch.workitems.jobs.classification.json_replies import json_of
from fencewatch.workitems.jobs.classification.sdk import UNKNOWN_REQUEST

ACCOUNT_HEADERS = ("Stripe-Account", "Stripe-Context", "Stripe-Version")

type _Exchange = tuple[tuple[Any, ...], Any]  # the arguments of a wrapped method, and its result

_exchanges: ContextVar[list[_Exchange]] = ContextVar("stripe_exchanges")
_wrapping = Lock()


@contextmanager
def observed() -> Iterator[None]:
    """Note the requests that Stripe's SDK makes within the block, in this thread or task."""
    with _wrapping:
        _wrap_client()
    token = _exchanges.set([])
    try:
        yield
    finally:
        _exchanges.reset(token)


def request_answered_by(reply: httpx.Response) -> httpx.Request | None:
    """Return the observed request, without its secret, if it was the only one but GETs and `reply` answers it."""
    with suppress(LookupError, TypeError, ValueError, AttributeError):  # there are several, or the SDK has changed
        (write,) = (one for one in _exchanges.get() if one[0][0].upper() != "GET")
        (method, url, headers, form, *_), (body, *_) = write
        if json.loads(body) == json_of(reply):
            given = httpx.Headers(headers)
            account = {name: given[name] for name in ACCOUNT_HEADERS if name in given}
            address = UNKNOWN_REQUEST.url.copy_with(path=httpx.URL(url).path)
            return httpx.Request(method, address, headers=account, content=form)
    return None


@cache
def _wrap_client() -> None:
    try:
        client = import_module("stripe").HTTPClient
        send, send_async = client.request_with_retries, client.request_with_retries_async
    except ImportError, AttributeError:
        return

    @wraps(send)
    def noting(self: Any, *arguments: Any, **options: Any) -> Any:
        return _noted(arguments, send(self, *arguments, **options))

    @wraps(send_async)
    async def noting_async(self: Any, *arguments: Any, **options: Any) -> Any:
        return _noted(arguments, await send_async(self, *arguments, **options))

    client.request_with_retries, client.request_with_retries_async = noting, noting_async


def _noted(arguments: tuple[Any, ...], result: Any) -> Any:
    _exchanges.get([]).append((arguments, result))
    return result

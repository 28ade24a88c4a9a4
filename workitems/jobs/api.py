"""Api: a system that is reached over HTTP and drops repeats of a key, such as a payment provider."""

import re
from collections.abc import Callable, Collection, Iterator
from contextlib import contextmanager
from datetime import timedelta
from functools import cached_property, partial
from typing import Any
from urllib.parse import quote

import httpx

from fencewatch.workitems.errors import BadJobType
from fencewatch.workitems.jobs.definition import KeyRecord
from fencewatch.workitems.jobs.reconcile import Answer, cannot_tell, did_not_happen, happened
from fencewatch.workitems.jobs.targets.idempotent_api import (
    FINAL,
    KEY_HEADER,
    async_http,
    async_idempotent_call,
    http,
    idempotent_call,
    look_up,
)
from fencewatch.workitems.jobs.work import BadHandler, Work
from fencewatch.workitems.states import Verdict

FOUND = "found_by_look_up"
"""The outcome of a job that was unknown until its effect was found. What follows its call has not run."""


# What a `status` may say if the effect has happened. Any other one may mean that it is under way, or that it failed.
SUCCESS = frozenset(
    {"accepted", "complete", "completed", "delivered", "done", "ok", "paid", "processed", "refunded"}
) | {
    *("sent", "succeeded", "success", "successful"),
}


def read_found(found: httpx.Response) -> Answer:
    """What a look-up tells, unless `Api` gets another reader: an object with an `id` is the effect.

    Anything else tells nothing, such as an empty list, or a `status` that is not plainly a success.
    """
    if reference_in(found) is None:
        return cannot_tell(answer="it has no id")
    status = found.json().get("status", "ok")
    return happened(FOUND) if str(status).lower() in SUCCESS else cannot_tell(answer="its status is no plain success")


def reference_in(response: httpx.Response) -> str | None:
    """The provider's own reference: the `id` of a JSON object."""
    try:
        body = response.json()
    except ValueError:
        return None
    found = body.get("id") if isinstance(body, dict) else None
    return str(found) if isinstance(found, str | int) and not isinstance(found, bool) and found != "" else None


class Api:
    """An API that takes an idempotency key with each call, and does nothing if it knows the key already.

    `look_up`: the path at which the API says what became of a key, as in `/refunds/by-key/{key}`. 404 means that it did
    not happen. Without it, the same call is sent again after a lost answer, as long as the API remembers its key.
    `read`: turns another successful answer of the look-up into `happened`, `did_not_happen` or `cannot_tell`.
    `remembers_keys`: how long the API remembers a key. After that time nothing is sent again by itself. An hour is less
    than what most providers promise.
    `checked`: what the provider promises in detail, and who has read it. This replaces `remembers_keys`.
    `final`: the answers by which it refuses a request for good.
    All other options are those of httpx.Client, such as `headers` and `auth`. Each request is sent once.
    """

    def __init__(
        self,
        base_url: str,
        *,
        look_up: str | None = None,
        read: Callable[[httpx.Response], Answer] = read_found,
        remembers_keys: timedelta = timedelta(hours=1),
        checked: KeyRecord | None = None,
        key_header: str = KEY_HEADER,
        final: Collection[int] = FINAL,
        timeout: float = 10.0,
        **of_client: Any,
    ) -> None:
        if not re.match("https?://.", base_url):
            raise BadJobType(f"Api: {base_url} is no address; write it as in https://payments.example.")
        if look_up is not None and "{key}" not in look_up:
            raise BadJobType("Api: look_up must contain {key}, as in /refunds/by-key/{key}.")
        self.key = checked or KeyRecord(window=remembers_keys, source=base_url)
        # A part of the definition of its jobs. The address is left out, since staging may have another one.
        self.usage = {"key_header": key_header, "look_up": look_up, "final": sorted(final)}
        self._call: dict[str, Any] = {"header": key_header, "final": final}
        self._of_client: dict[str, Any] = {"base_url": base_url, "timeout": timeout, **of_client}
        self.reconcile = None if look_up is None else partial(self._ask, look_up, read)

    @cached_property
    def client(self) -> httpx.Client:
        """For ordinary handlers."""
        return http(**self._of_client)

    @cached_property
    def async_client(self) -> httpx.AsyncClient:
        """For `async def` handlers."""
        return async_http(**self._of_client)

    def send(self, work: Work, method: str, url: str, json: Any) -> httpx.Response:
        """Call the API once with the operation's key, and keep the `id` in its answer. See `idempotent_call`.

        If the effect happened already, this sends nothing and returns what the look-up has found. So the handler can
        run again to its end.
        """
        with _only_call(work) as found:
            if found is not None:
                return found
            response = idempotent_call(work, client=self.client, url=url, json=json, method=method, **self._call)
        if (reference := reference_in(response)) is not None:
            work.refer_to(reference)
        return response

    async def send_async(self, work: Any, method: str, url: str, json: Any) -> httpx.Response:
        """As `send`, for `async def` handlers."""
        with _only_call(work.sync) as found:
            if found is not None:
                return found
            response = await async_idempotent_call(
                work, client=self.async_client, url=url, json=json, method=method, **self._call
            )
        if (reference := reference_in(response)) is not None:
            await work.refer_to(reference)
        return response

    def _ask(self, path: str, read: Callable[[httpx.Response], Answer], work: Work) -> Answer:
        """The reconciler: what became of the operation's key. The key is the door, so this only has to look."""
        found = look_up(client=self.client, url=path.replace("{key}", quote(work.identity_key)))
        if found is None:
            return did_not_happen(asked="by key", status=404)
        if (reference := reference_in(found)) is not None:
            work.refer_to(reference)
        answer = read(found)
        work.call.found = found if answer.verdict == Verdict.HAPPENED else None
        return answer


@contextmanager
def _only_call(work: Work) -> Iterator[httpx.Response | None]:
    """Run the block, which makes the call, and keep its error, so that a handler cannot hide it.

    Gives what is known of the effect already. Raises: BadHandler for a second call.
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

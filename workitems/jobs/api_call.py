"""The call that a job makes to its API: how a handler asks for it, and what the worker knows of it."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.jobs.classification.outcome import Outcome


@dataclass(slots=True)
class ApiCall:
    """The call of one claim."""

    is_asked: bool = False  # the handler has called `post`
    is_made: bool = False  # and has awaited it, if it is `async def`
    is_unseen: bool = False  # the handler may have acted under a key of its own
    stamps: int = 0  # how often the handler has begun
    outcome: Outcome | None = None  # what the reply said
    is_returned: bool = False  # the handler got the reply
    error: Exception | None = None  # how it failed
    retry_after: float | None = None  # the provider has asked for a pause of so many seconds
    found: Any = None  # what the API says of an effect that happened; `post` returns it instead of acting
    is_unanswered: bool = False  # the look-up got no answer, so the API is asked again later
    is_lookup_limited: bool = False  # the look-up got a 429
    found_nothing: bool = False  # the look-up said nothing about this operation
    only_asks: bool = False  # a reconcile run, which cannot repeat the call


class Calls(ABC):
    """The ways from a handler to the API of its job. `async def` handlers await them.

    A job makes one call, and every attempt sends the same idempotency key. Each method returns the reply of a success,
    as an httpx.Response. Otherwise it raises: Terminal if the API refuses for good, and InDoubt if the operation is
    pending, has to wait, or is in doubt. Do not catch them. BadHandler: the job names no API.
    """

    __slots__ = ()

    def post(self, url: str, *, json: Any = None, method: str = "POST", **options: Any) -> Any:
        """Call the API. `options` are those of httpx, such as `data`, `params`, `headers` and `files`."""
        return self._call_api("send", method, url, json, **options)

    def put(self, url: str, **options: Any) -> Any:
        """As `post`, with the method PUT."""
        return self.post(url, method="PUT", **options)

    def patch(self, url: str, **options: Any) -> Any:
        """As `post`, with the method PATCH."""
        return self.post(url, method="PATCH", **options)

    def delete(self, url: str, **options: Any) -> Any:
        """As `post`, with the method DELETE."""
        return self.post(url, method="DELETE", **options)

    def call_sdk(self, function: Callable[[str], Any]) -> Any:
        """Call the API by its SDK. `function` gets the idempotency key, passes it on, and returns what the SDK returns.

        Turn the SDK's own retries off.
        """
        return self._call_api("call_sdk", function)

    @abstractmethod
    def _call_api(self, way: str, /, *arguments: Any, **options: Any) -> Any:
        """Call the method `way` of the job's Api, or its async twin."""

"""The base class of the `work` object that handlers receive, and the state of a handler's API call."""

from abc import ABC, abstractmethod
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any

from fencewatch.workitems.identifiers import identity_key
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.protocol import Claim


@dataclass(slots=True)
class ApiCall:
    """The progress and result of the one provider API call that a handler may make during a claim."""

    is_asked: bool = False  # the handler has called `post`
    is_made: bool = False  # and has awaited it, if it is `async def`
    is_unseen: bool = False  # the handler may have acted without our idempotency key
    takes_key: bool = True  # False: a preset does not know that the provider deduplicates this call
    lost_key: bool = False  # only the call's own request has shown that its SDK sent no key
    stamps: int = 0  # number of `begin` calls
    outcome: Outcome | None = None  # the classifier's verdict on the response
    is_read: bool = False  # the provider has answered the call with a 2xx status
    record: Any = None  # a preset's CallRecord of the call, which an earlier claim may have made
    is_by_webhook: bool = False  # the success is a kept webhook's, and the response says less
    is_returned: bool = False  # the handler received the response
    error: Exception | None = None  # the exception that the call raised
    retry_after: float | None = None  # seconds for which the provider asked us to pause
    found: Any = None  # the lookup's response about a completed effect; `post` returns it without sending
    is_unanswered: bool = False  # the lookup failed, and is retried later
    is_lookup_limited: bool = False  # the lookup got a 429
    found_nothing: bool = False  # the lookup said nothing about this operation
    found_doubt: str = ""  # the code of a doubt that the lookup found, and that no later one will remove
    only_shows: bool = False  # the handler of a pending item may run up to its call, which is recorded and not sent
    only_asks: bool = False  # this is a reconcile run, which cannot repeat the call


class BaseWork(ABC):
    """The base of the `work` object that handlers receive. It has the item's ids, and methods to call the job's API."""

    __slots__ = ()

    claim: Claim

    @property
    def tenant_id(self) -> str:
        """Return the item's real tenant id, not its digest. Send it to the target if needed, but never log it."""
        return self.claim.tenant_id

    @property
    def operation_id(self) -> str:
        """Return the item's real operation id, not its digest. Send it to the target if needed, but never log it."""
        return self.claim.operation_id

    @property
    def fence(self) -> int:
        """Return the fencing token, which every write to the target must carry."""
        return self.claim.fence

    @property
    def identity_key(self) -> str:
        """Return the idempotency key, which all attempts share: a UUID, or 64 hex digits in upgraded installations."""
        return self.claim.idempotency_key or identity_key(tenant_id=self.tenant_id, operation_id=self.operation_id)

    def post(self, url: str, *, json: Any = None, method: str = "POST", **options: Any) -> Any:
        """Send the job's one request with its idempotency key, and return the successful httpx.Response.

        `options` go to httpx, such as `data`, `params`, `headers` and `files`. `async def` handlers await the call.

        Raises: Terminal if the API refuses permanently, and InDoubt if the operation is pending, rate-limited or in
        doubt; do not catch either. BadHandler if the job has no API, or on a second call.
        """
        return self._call_api("send", method, url, json, **options)

    def put(self, url: str, **options: Any) -> Any:
        """Send the job's request with the method PUT. See `post`."""
        return self.post(url, method="PUT", **options)

    def patch(self, url: str, **options: Any) -> Any:
        """Send the job's request with the method PATCH. See `post`."""
        return self.post(url, method="PATCH", **options)

    def delete(self, url: str, **options: Any) -> Any:
        """Send the job's request with the method DELETE. See `post`."""
        return self.post(url, method="DELETE", **options)

    def call_sdk(self, function: Callable[[str], Any]) -> Any:
        """Call the API through its SDK. Turn off the SDK's own retries.

        `function` receives the idempotency key, must pass it to the SDK, and returns the SDK's result.
        """
        return self._call_api("call_sdk", function)

    @abstractmethod
    def _call_api(self, way: str, /, *arguments: Any, **options: Any) -> Any:
        """Call the method named `way` (`send` or `call_sdk`) on the job's `Api`. Async handlers get its async form."""

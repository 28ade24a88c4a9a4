"""The preset for PayPal's REST APIs."""

import base64
import re
import time
from collections.abc import AsyncGenerator, Callable, Generator, Mapping
from datetime import timedelta
from typing import Any, ClassVar

import httpx

from fencewatch.workitems.features.presets import paypal_operations as known
from fencewatch.workitems.features.presets.operations import Body, Resource
from fencewatch.workitems.features.presets.preset import Preset, with_code
from fencewatch.workitems.jobs.classification.json_replies import at, json_of, list_at
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.definition import KeyRecord

_RENEWED_EARLY = 60  # seconds before a token expires
_TRY_LATER = (401, 403, 429)
_LIKELY = (known.REFUND, known.CAPTURE, known.ORDER)


class PayPal(Preset):
    """The `Api` preset for PayPal, which authenticates with an app's credentials.

    The other options are those of `Api`. See docs/guides/providers.md, "Presets".
    """

    promise = KeyRecord(
        window=timedelta(hours=6),  # that of orders; refunds and captures have 45 days
        source="https://developer.paypal.com/api/rest/reference/idempotency",
    )
    source = f"{promise.source}, stored copy read on 2026-12-25; the window is from paypal-server-sdk 2.4"

    _table = known.OPERATIONS
    _usage: ClassVar = {"classify": "classify_paypal", "look_up": "/v2/payments/refunds/{reference}"}
    _usual_pending_for = timedelta(days=21)  # an eCheck may take two weeks to clear
    _account_headers = ("PayPal-Auth-Assertion",)

    def __init__(
        self, client_id: str, secret: str, *, sandbox: bool = False, base_url: str | None = None, **options: Any
    ) -> None:
        base_url = base_url or ("https://api-m.sandbox.paypal.com" if sandbox else "https://api-m.paypal.com")
        login = f"{self._secret('client_id', client_id)}:{self._secret('secret', secret)}"
        own = {
            "auth": _Token(f"{base_url.rstrip('/')}/v1/oauth2/token", login),
            "key_header": "PayPal-Request-Id",
        }
        super().__init__(base_url, **{**own, **options})

    def prepare(self, options: dict[str, Any], key: str) -> dict[str, Any]:
        """Add the header `Prefer: return=representation`, because PayPal's default response hides declined payments."""
        headers = httpx.Headers(options.get("headers"))
        headers.setdefault("Prefer", "return=representation")
        prepared = {**options, "headers": headers}
        # The Payouts API deduplicates by this field.
        if isinstance(batch := at(options, "json", "sender_batch_header"), Mapping):
            prepared["json"] = {**options["json"], "sender_batch_header": {"sender_batch_id": key, **batch}}
        return prepared

    def _of_error(self, response: httpx.Response, outcome: Outcome) -> Outcome:
        return with_code(outcome, at(json_of(response), "details", 0, "issue"))

    def _resource_of(self, body: Body) -> Resource | None:
        if "batch_header" in body:
            return known.BATCH
        if "purchase_units" in body or "intent" in body:
            return known.ORDER
        own = next((at(link, "href") for link in list_at(body, "links") if at(link, "rel") == "self"), None)
        by_link = self._table.resource_at(re.sub(r"^https://[^/]*|\?.*", "", str(own)))
        if by_link or known.has_link(body, "void"):
            return by_link or known.AUTHORIZATION
        # The statuses that these share mean the same in each.
        return next((one for one in _LIKELY if body.get("status") in one.statuses.split()), None)

    def _paths_for(self, reference: str) -> list[str]:
        return [str(one.path) for one in (*_LIKELY, known.AUTHORIZATION, known.BATCH)]  # an id does not tell its kind


class _Token(httpx.Auth):
    """OAuth authentication that renews its token when it expires or is rejected.

    If the token request gets a 401, 403 or 429, the API request is not sent. After any other response without a token,
    the API request is sent without one. The resulting 401 proves that PayPal did nothing.
    """

    def __init__(self, url: str, login: str) -> None:
        self._url, self._login = url, base64.b64encode(login.encode()).decode()
        self._held = ("", 0.0)  # the token and its monotonic expiry, in one value because threads share it

    # Not `auth_flow`, with which httpx would read every response in full, whatever its size.
    def sync_auth_flow(self, request: httpx.Request) -> Generator[httpx.Request, httpx.Response]:
        def trace(event: str, info: Any) -> None:
            if event.endswith(".failed") and "trace" in request.extensions:
                request.extensions["trace"](event, info)

        if (token := self._valid()) and (yield _signed(request, token)).status_code != 401:
            return
        reply = yield self._asking(request, trace)
        if reply.status_code not in _TRY_LATER:
            reply.read()
            yield _signed(request, self._keep(reply))

    async def async_auth_flow(self, request: httpx.Request) -> AsyncGenerator[httpx.Request, httpx.Response]:
        async def trace(event: str, info: Any) -> None:
            if event.endswith(".failed") and "trace" in request.extensions:
                await request.extensions["trace"](event, info)

        if (token := self._valid()) and (yield _signed(request, token)).status_code != 401:
            return
        reply = yield self._asking(request, trace)
        if reply.status_code not in _TRY_LATER:
            await reply.aread()
            yield _signed(request, self._keep(reply))

    def _valid(self) -> str:
        token, ends = self._held
        return token if time.monotonic() < ends else ""

    def _asking(self, request: httpx.Request, trace: Callable[..., Any]) -> httpx.Request:
        """Build the request for the OAuth token that the API call `request` needs.

        `trace` is an httpx hook that reports a failed connection, which proves that `request` was not sent.
        """
        return httpx.Request(
            "POST",
            self._url,
            data={"grant_type": "client_credentials"},
            headers={"Authorization": f"Basic {self._login}"},
            extensions={**request.extensions, "trace": trace},
        )

    def _keep(self, reply: httpx.Response) -> str:
        body = json_of(reply)
        token, seconds = at(body, "access_token"), at(body, "expires_in")
        if not (isinstance(token, str) and token.isascii() and token.isprintable()):
            token = ""
        lasts = min(seconds, 86_400) - _RENEWED_EARLY if isinstance(seconds, int) else 0
        self._held = (token.strip(), time.monotonic() + lasts)
        return token.strip()


def _signed(request: httpx.Request, token: str) -> httpx.Request:
    request.headers["Authorization"] = f"Bearer {token}".strip()
    return request

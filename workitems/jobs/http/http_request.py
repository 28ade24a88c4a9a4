"""HTTP requests to providers: sending each once, limiting the response size, and classifying the response."""

import logging
import re
from collections.abc import Iterator, Mapping
from contextlib import contextmanager, suppress
from datetime import UTC, datetime
from email.utils import parsedate_to_datetime
from typing import Any

import httpx

from fencewatch.workitems.errors import BadHandler, InDoubt, Terminal
from fencewatch.workitems.jobs.classification.advice import classify_for, with_status
from fencewatch.workitems.jobs.classification.classifier import status_in
from fencewatch.workitems.jobs.classification.outcome import Classifier, Outcome
from fencewatch.workitems.jobs.work import Work

log = logging.getLogger(__name__)

MAX_REPLY_BYTES = 1024 * 1024
_TOO_LARGE = "reply_too_large"
LONGEST_PAUSE = 3600.0  # seconds; the database has the same limit


def request_of(client: httpx.Client | httpx.AsyncClient, method: str, url: str, **options: Any) -> httpx.Request:
    """Build an httpx request that keeps both the query string of `url` and `params`. httpx would drop the former."""
    if (query := httpx.URL(url).params) and (client.params or options.get("params")):
        options["params"] = query.merge(options.get("params"))
    request = client.build_request(method, url, **options)
    for name, value in request.headers.items():
        if value != value.strip() or "\n" in value or "\r" in value:  # httpx's error would quote a secret
            raise BadHandler(f"the header {name} has a line end or a space at its end; strip its value.")
    return request


class Once:
    """An httpx trace hook that raises InDoubt if a request is resent. `again_after_401` allows one resend on a 401."""

    def __init__(self, *, again_after_401: bool = False) -> None:
        self._again_after_401 = again_after_401
        self._is_sent = self._failed_to_connect = False

    def __call__(self, event: str, info: Mapping[str, Any]) -> None:
        if event.endswith(".send_request_headers.started") and info["request"].method != b"CONNECT":
            if self._is_sent:  # CONNECT only opens a proxy tunnel
                raise InDoubt("sent_again")
            self._is_sent = True
        elif event.endswith(".receive_response_headers.complete"):
            if self._again_after_401 and httpx.codes.UNAUTHORIZED in info["return_value"][:2]:  # HTTP/2, HTTP/1.1
                self._again_after_401 = self._is_sent = False
        elif event.endswith((".connect_tcp.failed", ".start_tls.failed")):
            self._failed_to_connect = True

    async def of_async(self, event: str, info: Mapping[str, Any]) -> None:
        """Check a trace event of httpx.AsyncClient for a resent request. That client needs an async hook."""
        self(event, info)

    @property
    def never_connected(self) -> bool:
        """Return whether connecting failed, so that the provider cannot have received the request."""
        return self._failed_to_connect and not self._is_sent


class Exchange:
    """One HTTP request that is sent once. An httpx.Auth may resend it only after a 401, with a new token."""

    def __init__(self, request: httpx.Request, *, limit: int = MAX_REPLY_BYTES, auth: Any = httpx.USE_CLIENT_DEFAULT):
        self._request, self._limit, self._auth = request, limit, auth
        self._once = Once(again_after_401=True)
        self._body = bytearray()

    def send(self, client: httpx.Client) -> httpx.Response:
        """Send the request and return the response. Raise InDoubt if it is too large, or httpx.HTTPError."""
        self._request.extensions["trace"] = self._once
        reply = client.send(self._request, auth=self._auth, stream=True)
        try:
            for part in reply.iter_bytes():
                self._add(part)
        finally:
            reply.close()
        return self._whole(reply)

    async def send_async(self, client: httpx.AsyncClient) -> httpx.Response:
        """Send the request through an async client. See `send`."""
        self._request.extensions["trace"] = self._once.of_async
        reply = await client.send(self._request, auth=self._auth, stream=True)
        try:
            async for part in reply.aiter_bytes():
                self._add(part)
        finally:
            await reply.aclose()
        return self._whole(reply)

    @contextmanager
    def noting_unsent(self, work: Work) -> Iterator[None]:
        """Wrap the block that sends this request. If connecting fails, note on `work` that the provider did nothing.

        Raises: InDoubt, before the block, if an earlier claim may have sent it and the provider would act again.
        """
        work.call.outcome = None
        if work.claim.must_reconcile and not work.call.takes_key:  # as after a release that took the key for granted
            work.call.outcome = Outcome.doubt("takes_no_key", repeat=False)
            raise InDoubt(work.call.outcome.code)
        try:
            yield
        except InDoubt as doubt:
            if doubt.kind == _TOO_LARGE:
                work.call.outcome = Outcome.doubt(doubt.kind, repeat=False)
            raise
        except (httpx.ConnectError, httpx.ConnectTimeout) as error:
            if self._once.never_connected:
                work.call.outcome = Outcome.try_later(type(error).__name__, pauses=False)
            raise

    def _add(self, part: bytes) -> None:
        if len(self._body) + len(part) > self._limit:
            raise InDoubt(_TOO_LARGE)
        self._body += part

    def _whole(self, reply: httpx.Response) -> httpx.Response:
        reply._content = bytes(self._body)  # what `read` does; httpx has no way to read within a limit
        return reply


def judge(reply: httpx.Response, classify: Classifier, work: Work) -> Outcome:
    """Classify a provider's response, and note any Retry-After on `work`. If `classify` fails, return "in doubt"."""
    try:
        outcome: object = classify(reply)
    except Exception as error:  # noqa: BLE001 - it is foreign code, and the response may be anything
        log.warning("the classifier of %s raised %s", work.job.name, type(error).__name__)
        outcome = Outcome.doubt(f"classifier_{type(error).__name__}", repeat=not reply.is_success)
    if not isinstance(outcome, Outcome):
        outcome = Outcome.doubt("classifier_returned_no_outcome", repeat=not reply.is_success)
    asked = None if reply.is_success or outcome.kind == "refused" else retry_after(reply.headers)
    if asked is not None or outcome.pauses:
        work.call.retry_after = min(max(work.job.backoff if asked is None else asked, 1), LONGEST_PAUSE)
    return outcome


def retry_after(headers: Mapping[str, str]) -> float | None:
    """Return the Retry-After header (a number or a date, RFC 9110) in seconds, or None if it is missing or invalid."""
    given = headers.get("Retry-After", "").strip()
    if re.fullmatch(r"[0-9]+(\.[0-9]+)?", given):
        return float(given)
    with suppress(ValueError, TypeError, OverflowError):
        now = parsedate_to_datetime(headers["Date"]) if "Date" in headers else datetime.now(UTC)  # the provider's clock
        return (parsedate_to_datetime(given) - now).total_seconds()
    return None


def error_of(outcome: Outcome, reply: httpx.Response) -> Exception | None:
    """Return the exception that an API call raises for a classified response: Terminal, InDoubt, or None on success."""
    if outcome.kind == "refused":
        return Terminal(refusal_code(outcome))
    if outcome.kind == "succeeded":
        return None
    code = doubt_code(outcome, reply)
    error = InDoubt(code)
    if option := classify_for(code):
        error.args = (f"{error}. If such a reply means success, declare that in this job's Api: {option}",)
    return error


def doubt_code(outcome: Outcome, reply: httpx.Response) -> str:
    """Return the code for a response that is no success, with its status if no classifier knows that."""
    return (
        with_status(outcome.code, status_in(reply))
        if outcome.code == "unknown_status"
        else outcome.code or outcome.kind
    )


def refusal_code(outcome: Outcome) -> str:
    """Return the outcome code for an item that the provider has refused."""
    return re.sub(r"[^A-Za-z0-9_.:-]", "_", f"refused_{outcome.code}")[:80]


def is_plainly_no_success(reply: httpx.Response, outcome: Outcome) -> bool:
    """Return whether a response is clearly an error, a refusal or pending. An unrecognised 2xx response is not."""
    return (
        outcome.kind in ("refused", "pending")
        or outcome.code == "error_in_reply"
        or (outcome.kind != "succeeded" and not reply.is_success)
        or (outcome.kind != "succeeded" and "html" in reply.headers.get("Content-Type", ""))
    )


def with_key(headers: Any, name: str, key: str) -> httpx.Headers:
    """Return `headers` with the header `name` set to `key`. Raise BadHandler if it already has another value."""
    all_of_them = httpx.Headers(headers)
    if all_of_them.setdefault(name, key) != key:
        raise BadHandler(f"the header {name} is set by the worker, with the same key for every attempt; leave it out.")
    return all_of_them

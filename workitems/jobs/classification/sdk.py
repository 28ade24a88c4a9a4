"""Conversion of SDK results and exceptions back into HTTP responses, for the classifier.

No SDK is imported. Each is recognised by the package of its classes, so that another library's error with a `status`
attribute is never mistaken for the provider's refusal.
"""

import json
from collections.abc import Callable, Mapping
from contextlib import suppress
from typing import Any

import httpx

UNKNOWN_REQUEST = httpx.Request("POST", "https://sdk.invalid/")
"""A placeholder request for responses whose SDK does not expose what it sent."""

# These headers describe the bytes on the wire, which the SDK has already decoded.
_OF_THE_WIRE = frozenset({"content-encoding", "content-length", "transfer-encoding"})
_NO_SECRETS = frozenset(
    {"idempotency-key", "paypal-request-id", "paypal-auth-assertion", "stripe-account", "stripe-context"}
)
# AWS reports most rate limits with the HTTP status 400.
_THROTTLED = ("Throttl", "TooManyRequests", "RequestLimitExceeded", "ProvisionedThroughputExceeded", "SlowDown")

type _Reader = Callable[[Any], httpx.Response | None]


def reply_of_result(result: Any) -> httpx.Response | None:
    """Return the HTTP response behind an SDK's result, or None if its form is not recognised."""
    return _read(result, _of_package(result, _RESULTS), _of_client, _of_data)


def reply_of_error(error: Exception) -> httpx.Response | None:
    """Return the HTTP response behind an SDK's exception, or None if it carries none."""
    return _read(error, _of_package(error, _ERRORS) or (lambda raised: _of_client(raised.response)))


def request_behind(value: Any) -> httpx.Request | None:
    """Return the request of an SDK's result or exception, also of one that got no response. None if it is hidden."""
    for holder in (value, getattr(value, "response", None), getattr(value, "__cause__", None)):
        with suppress(Exception):  # httpx raises if it has none
            if (request := _request(holder.request)) is not UNKNOWN_REQUEST:  # type: ignore[union-attr]
                return request
    return None


def http_reply(value: Any) -> httpx.Response | None:
    """Convert the response of an HTTP client such as requests to an httpx.Response. Return None for other values."""
    return _read(value, _of_client)


def _read(value: Any, *readers: _Reader | None) -> httpx.Response | None:
    for reader in filter(None, readers):
        try:
            if (reply := reader(value)) is not None:
                return reply
        except Exception:  # noqa: BLE001, S112 - other SDK versions may differ; no response means doubt
            continue
    return None


def _of_package(value: Any, readers: Mapping[str, _Reader]) -> _Reader | None:
    packages = (str(kind.__module__).partition(".")[0] for kind in type(value).__mro__)
    return next((readers[package] for package in packages if package in readers), None)


def _reply(status: Any, body: Any, headers: Any = None, request: Any = None) -> httpx.Response | None:
    if not isinstance(status, int) or not 100 <= status < 600:
        return None
    kept = [
        (str(name).encode(), str(value).encode())
        for name, value in (headers or {}).items()
        if str(name).lower() not in _OF_THE_WIRE
    ]
    content = body if isinstance(body, str | bytes | None) else json.dumps(body, default=str)
    return httpx.Response(status, headers=kept, content=content, request=_request(request))


def _request(sent: Any) -> httpx.Request:
    """Return an httpx.Request with the method, path, key and account of an SDK's request. The rest may hold a secret."""
    method = getattr(sent, "method", None) or getattr(sent, "http_method", None)
    url = getattr(sent, "url", None) or getattr(sent, "query_url", None)
    if sent is UNKNOWN_REQUEST or not (isinstance(method, str) and url):
        return UNKNOWN_REQUEST
    headers = getattr(sent, "headers", None) or {}
    kept = {name: value for name, value in headers.items() if str(name).lower() in _NO_SECRETS and value}
    return httpx.Request(method, UNKNOWN_REQUEST.url.copy_with(path=httpx.URL(str(url)).path), headers=kept)


def _of_client(reply: Any) -> httpx.Response | None:
    """Convert a response object of httpx, requests, urllib3 or PayPal's SDK to an httpx.Response."""
    status = getattr(reply, "status_code", None) or reply.status
    headers = reply.headers
    try:  # the body is `content` in httpx and requests, `text` at PayPal, `data` in urllib3
        bodies = (getattr(reply, name, None) for name in ("content", "text", "body", "data"))
        body = next(body for body in bodies if isinstance(body, str | bytes))
    except StopIteration, RuntimeError:
        body = "unread"  # a stream, as from urllib or aiohttp; its status can still show a failure
    return _reply(status, body, headers, getattr(reply, "request", None))


def _of_data(result: Any) -> httpx.Response | None:
    """Convert an SDK's dict or pydantic result to an httpx.Response, assuming success: such SDKs raise on errors."""
    if hasattr(result, "model_dump"):  # Square and Mollie
        result = result.model_dump(mode="json", by_alias=True, exclude_none=True, warnings=False)
    if not isinstance(result, Mapping):
        return None
    if "ResponseMetadata" not in result:
        return _reply(200, dict(result))
    about = result["ResponseMetadata"]
    body = {name: value for name, value in result.items() if name != "ResponseMetadata"}
    # Most AWS responses have neither an id nor a status. A request id shows that AWS responded, not a proxy.
    status = 201 if about.get("RequestId") else about["HTTPStatusCode"]
    return _reply(status, body, about.get("HTTPHeaders"))


def _of_stripe(result: Any) -> httpx.Response | None:
    account = {"Stripe-Account": result.stripe_account} if result.stripe_account else {}
    sent = result.last_response
    headers = {name: value for name, value in sent.headers.items() if name.lower() != "stripe-account"}
    return _reply(sent.code, sent.body, headers | account)


def _of_gocardless(result: Any) -> httpx.Response | None:
    return _reply(result.api_response.status_code, result.api_response.body, result.api_response.headers)


def _of_twilio(result: Any) -> httpx.Response | None:
    instance = result.data if hasattr(result, "status_code") else result  # `create_with_http_info` wraps it
    return _reply(200, {name: value for name, value in vars(instance).items() if not name.startswith("_")})


def _of_square(result: Any) -> httpx.Response | None:
    return _of_data(result.data if hasattr(result, "status_code") else result)  # `with_raw_response` wraps it


def _of_gocardless_error(error: Any) -> httpx.Response | None:
    # After a 409 the SDK fetches the existing resource. An error in that fetch says nothing about the effect.
    if type(error.__context__).__name__ == "IdempotentCreationConflictError":
        error = error.__context__
    if hasattr(error, "error"):
        return _reply(error.code, {"error": error.error})
    return _reply(error.status_code, error.response)


def _of_mollie_error(error: Any) -> httpx.Response | None:
    if hasattr(error, "raw_response"):  # mollie-api-py
        return _of_client(error.raw_response)
    return _reply(error.status, {"status": error.status, "detail": str(error), "field": error.field})


def _of_twilio_error(error: Any) -> httpx.Response | None:
    message = getattr(error, "msg", None) or getattr(error, "detail", None)
    return _reply(error.status, {"status": error.status, "code": error.code, "message": message})


def _of_boto_error(error: Any) -> httpx.Response | None:
    about, said = error.response["ResponseMetadata"], error.response["Error"]
    if about.get("RetryAttempts"):
        return None  # this is only the last of several responses, and an earlier request may have acted
    is_throttled = any(word in str(said.get("Code")) for word in _THROTTLED)
    return _reply(429 if is_throttled else about["HTTPStatusCode"], {"Error": said}, about.get("HTTPHeaders"))


_RESULTS: dict[str, _Reader] = {
    "Adyen": lambda result: _reply(result.status_code, result.raw_response),
    "gocardless_pro": _of_gocardless,
    "square": _of_square,
    "stripe": _of_stripe,
    "twilio": _of_twilio,
}
_ERRORS: dict[str, _Reader] = {
    "Adyen": lambda error: _reply(error.status_code, error.raw_response, error.headers),
    "botocore": _of_boto_error,
    "gocardless_pro": _of_gocardless_error,
    "mollie": _of_mollie_error,
    "square": lambda error: _reply(error.status_code, error.body, error.headers),
    "stripe": lambda error: _reply(error.http_status, error.http_body, error.headers),
    "twilio": _of_twilio_error,
}

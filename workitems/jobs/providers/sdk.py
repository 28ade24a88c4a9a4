"""SDKs: turn what an official SDK returns or raises back into the provider's HTTP reply, for the classifier."""

import json
from collections.abc import Mapping
from typing import Any

import httpx

_REQUEST = httpx.Request("POST", "https://sdk.invalid/")


def reply_of_result(result: Any) -> httpx.Response | None:
    """The reply behind what an SDK returned. None: it has no form that is known here."""
    if (reply := http_reply(result)) is not None:
        return reply
    if (last := getattr(result, "last_response", None)) is not None:  # stripe
        return _reply(last.code, last.body, last.headers)
    return _reply(200, result, {}) if isinstance(result, Mapping) else None


def reply_of_error(error: Exception) -> httpx.Response | None:
    """The reply behind what an SDK raised. None: there was none, or the error does not have it."""
    raised: Any = error
    if isinstance(getattr(error, "http_status", None), int):  # stripe
        return _reply(raised.http_status, raised.http_body, raised.headers)
    return http_reply(getattr(error, "response", None))


def http_reply(value: Any) -> httpx.Response | None:
    """The value as a reply of httpx, if it is the reply of an HTTP client such as httpx or requests."""
    if isinstance(getattr(value, "status_code", None), int) and isinstance(getattr(value, "content", None), bytes):
        return _reply(value.status_code, value.content, getattr(value, "headers", None))
    return None


def _reply(status: int, body: Any, headers: Any) -> httpx.Response:
    kept = {str(name): str(value) for name, value in dict(headers or {}).items() if name.lower() != "content-encoding"}
    content = body if isinstance(body, str | bytes | None) else json.dumps(body, default=str)
    return httpx.Response(status, headers=kept, content=content, request=_REQUEST)

"""Helpers that read a provider's JSON response, whatever its shape. None of them raises."""

import json
from collections.abc import Mapping
from typing import Any

import httpx

from fencewatch.workitems.jobs.classification.sdk import UNKNOWN_REQUEST

_REFERENCE_FIELDS = ("id", "pspReference", "sid", "payout_batch_id", "MessageId")
# In lower case. The last five are how AWS reports that a part of a call failed.
_ERROR_FIELDS = frozenset(
    {"error", "errors", "error_code", "errorcode", "errormessage"}
    | {"failed", "failedentrycount", "failedrecordcount", "functionerror", "unprocesseditems"}
)


def json_of(response: httpx.Response) -> Any:
    """Return the parsed JSON body, or None if the body is not JSON."""
    try:
        return json.loads(content_of(response))
    except ValueError, RecursionError:
        return None


def at(value: Any, *path: str | int) -> Any:
    """Return the value at a path of keys and indexes in parsed JSON, or None."""
    try:
        for step in path:
            value = value[step]
    except LookupError, TypeError:
        return None
    return value


def list_at(value: Any, *path: str | int) -> list[Any]:
    """Return the list at a path in parsed JSON, or an empty one."""
    found = at(value, *path)
    return found if isinstance(found, list) else []


def reference_in(resource: Mapping[str, Any]) -> str | None:
    """Return the id that a provider gave an object, from a field such as `id` or `pspReference`, or None."""
    for name in _REFERENCE_FIELDS:
        found = resource.get(name)
        if isinstance(found, str | int) and not isinstance(found, bool) and found != "":
            return str(found)
    return None


def names_an_error(layer: Mapping[str, Any]) -> bool:
    """Return whether a JSON object has a non-empty error field, or a flag such as `"success": false`."""
    has_field = any(value and value != "0" for name, value in layer.items() if name.lower() in _ERROR_FIELDS)
    return has_field or any(layer.get(name) is False for name in ("ok", "success", "approved"))


def content_of(message: httpx.Request | httpx.Response) -> bytes:
    """Return the body. That of an unread stream is neither empty nor JSON."""
    try:
        return message.content
    except httpx.StreamError:
        return b"?"


def request_of(response: httpx.Response) -> httpx.Request:
    """Return the request that a response answers, or UNKNOWN_REQUEST."""
    try:
        return response.request
    except RuntimeError:
        return UNKNOWN_REQUEST

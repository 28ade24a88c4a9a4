"""The default classifier for provider responses. It accepts only an unambiguous success as a success."""

import json
import re
from collections.abc import Collection, Mapping
from contextlib import suppress
from typing import Any

import httpx

from fencewatch.workitems.jobs.classification import statuses
from fencewatch.workitems.jobs.classification.outcome import Outcome
from fencewatch.workitems.jobs.classification.sdk import UNKNOWN_REQUEST

# HTTP statuses that mean a permanent refusal, unless the body says that the idempotency key was already used.
REFUSALS = frozenset({400, 402, 404, 405, 406, 410, 413, 414, 415, 422})

_STATUS_FIELDS = ("status", "state", "resultCode", "result", "outcome")
_REFERENCE_FIELDS = ("id", "pspReference", "sid", "payout_batch_id", "MessageId")
_NOT_DONE = statuses.PENDING | statuses.REFUSED
OF_ENVELOPES = frozenset({"ok", "success", "successful"})  # these may only say that the request was understood
_ENVELOPES = ("data", "result")
# In lower case. The last five are how AWS reports that a part of a call failed.
_ERROR_FIELDS = frozenset(
    {"error", "errors", "error_code", "errorcode", "errormessage"}
    | {"failed", "failedentrycount", "failedrecordcount", "functionerror", "unprocesseditems"}
)

# Only the start of an error body is searched. Every quantifier is bounded, so matching takes linear time.
_SEARCHED_BYTES = 2**16
_KEY_WAS_USED = re.compile(
    rb"idempoten|previous.request|request.already|duplicate.(?:batch|invoice|key|payment|refund|request|trans)"
    rb'|(?:key|batch.id|request.id)\b(?:\\"|[^"\\]){0,80}?(?:already|reused|was used)|"errorCode":\s{0,9}"?704\b',
    re.IGNORECASE,
)
_KEY_IS_MALFORMED = re.compile(rb"VALUE_TOO_LONG|MISSING_REQUIRED_PARAMETER|idempotency_key_too_long")
_IS_UNDER_WAY = re.compile(rb"in.progress", re.IGNORECASE)
_WAS_CREATED = re.compile(rb'"conflicting_resource_id":\s{0,9}"([\w-]{1,200})"')
_IS_RATE_LIMIT = re.compile(rb'"code":\s{0,9}"rate_limit"')
_SETS_STATUS = re.compile(rb'\b(?:status|state)(?:=|":\s{0,9}")(\w{1,40})', re.IGNORECASE)

type _Object = Mapping[str, Any]


def classify(
    response: httpx.Response,
    *,
    final: Collection[int] = REFUSALS,
    succeeded: Collection[str] = (),
    pending: Collection[str] = (),
    refused: Collection[str] = (),
) -> Outcome:
    """Classify a response by its HTTP status and JSON body.

    `final` lists the HTTP statuses that mean a permanent refusal. `succeeded`, `pending` and `refused` list further
    values of the body's status field, and override the built-in ones.
    """
    if not response.is_success:
        return _of_error(response, final)
    if response.status_code in (206, 207):
        return Outcome.doubt(f"http_{response.status_code}")  # these describe partial results
    content = _content_of(response).strip()
    if content.lower() == b"ok" and response.status_code != 202 and not _is_lookup(response):
        return Outcome.succeeded()
    is_empty = content in (b"", b"null") and response.status_code in (201, 202, 204)
    body = {} if is_empty else json_of(response)
    if body is None:
        return Outcome.doubt("unparseable_reply")
    if not isinstance(body, Mapping):
        return Outcome.doubt("no_status")
    given = {"succeeded": succeeded, "pending": pending, "refused": refused}
    return _of_body(response, body, {word.lower(): kind for kind, words in given.items() for word in words})


def json_of(response: httpx.Response) -> Any:
    """Return the parsed JSON body, or None if the body is not JSON."""
    try:
        return json.loads(_content_of(response))
    except (ValueError, RecursionError):
        return None


def reference_in(resource: Mapping[str, Any]) -> str | None:
    """Return the id that a provider gave an object, from a field such as `id` or `pspReference`, or None."""
    for name in _REFERENCE_FIELDS:
        found = resource.get(name)
        if isinstance(found, str | int) and not isinstance(found, bool) and found != "":
            return str(found)
    return None


def at(value: Any, *path: str | int) -> Any:
    """Return the value at a path of keys and indexes in parsed JSON, or None."""
    try:
        for step in path:
            value = value[step]
    except (LookupError, TypeError):
        return None
    return value


def _of_body(response: httpx.Response, body: _Object, words: Mapping[str, str]) -> Outcome:
    resource = _resource_in(body)
    layers = [body] if resource is body else [body, resource]
    reference = reference_in(resource)
    said = _statuses_of_parts(body) or [status for layer in layers for status in _statuses_in(layer)]
    kinds = {words.get(status) or _kind_of(status, response, body) for status in said}
    if kinds & {"asked_for", "ambiguous"}:
        reference = ""  # record none: a lookup would mistake what this call cancelled for a refusal
    if "ambiguous" in kinds:
        return Outcome.doubt("cancelled", reference=reference, repeat=False)
    if kinds == {"refused"}:
        # Without an id, the status may be about this request alone.
        if reference is None and (_is_lookup(response) or _KEY_WAS_USED.search(response.content[:_SEARCHED_BYTES])):
            return Outcome.doubt("error_in_reply")
        return Outcome.refused(said[-1], reference=reference, conclusive=reference is not None)
    if set(said) <= OF_ENVELOPES and _has_nested_failure(body):
        return Outcome.doubt("mixed_statuses", reference=reference)
    if said and set(said) <= OF_ENVELOPES and reference is None and _is_lookup(response):
        return Outcome.doubt("no_status")  # the lookup succeeded, but named no operation
    if any(map(names_an_error, layers)):
        return Outcome.doubt("error_in_reply", reference=reference)
    if not kinds:
        return _without_status(response, layers, reference)
    if "unknown" in kinds:
        return Outcome.doubt("unknown_status", reference=reference)
    if "refused" in kinds:
        return Outcome.doubt("mixed_statuses", reference=reference)
    return Outcome.pending(reference=reference) if "pending" in kinds else Outcome.succeeded(reference=reference)


def _has_nested_failure(value: Any, depth: int = 4) -> bool:
    """Return whether a provider's JSON `value` contains, within `depth` levels, a pending or refused status."""
    parts = value.values() if isinstance(value, Mapping) else _list(value)
    inner = [part for part in parts if isinstance(part, Mapping | list)] if depth else []
    is_said = any(status in _NOT_DONE for part in inner if isinstance(part, Mapping) for status in _statuses_in(part))
    return is_said or any(_has_nested_failure(part, depth - 1) for part in inner)


def _resource_in(body: _Object) -> _Object:
    """Return the object that a provider's JSON response describes, unwrapped if it comes as in {"refund": {...}}."""
    inner = {name: value for name, value in body.items() if isinstance(value, Mapping)}
    if reference_in(body) is None:
        with_id = [value for value in inner.values() if reference_in(value)]
        if len(with_id) == 1:
            return with_id[0]
    elif _statuses_in(body):
        return body
    with_status = [value for name, value in inner.items() if name in _ENVELOPES or len(body) == 1]
    return next((value for value in with_status if _statuses_in(value)), body)


def _statuses_in(layer: _Object) -> list[str]:
    """Return the first status in one JSON object of a provider's response, then its other recognised statuses."""
    found = [layer[name] for name in _STATUS_FIELDS if isinstance(layer.get(name), str)]
    words = [_word(value) for value in found or [layer[name] for name in layer if _is_status(name, layer[name])]]
    if _word(layer.get("response")).endswith("-received]"):  # Adyen's classic API: "[refund-received]"
        words.insert(0, "received")
    return words[:1] + [word for word in words[1:] if word in statuses.SUCCEEDED or word in _NOT_DONE]


def _is_status(name: str, value: Any) -> bool:
    """Return whether a response field holds a status in a non-standard form, such as `payment_status` or a number."""
    if name != "status":
        is_known = name.lower().endswith(("state", "result_code")) and _word(value) in _NOT_DONE
        return is_known or (name[-6:].lower() == "status" and isinstance(value, str))
    # Envelopes put `true` or the HTTP status here, which says nothing about the effect.
    return value is not True and not (isinstance(value, int) and 200 <= value < 300)


def _statuses_of_parts(body: _Object) -> list[str]:
    """Return the status of each payment in a PayPal order or payout batch, whose own status can hide a decline."""
    if at(body, "batch_header", "batch_status") == "SUCCESS":
        return [_word(at(item, "transaction_status")) for item in _list(body.get("items"))]
    if body.get("status") != "COMPLETED":
        return []
    payments = [at(unit, "payments") for unit in _list(body.get("purchase_units"))]
    parts = [part for of in payments for part in _list(at(of, "captures")) or _list(at(of, "authorizations"))]
    return ["authorized" if at(part, "status") == "CREATED" else _word(at(part, "status")) for part in parts]


def _word(value: Any) -> str:
    return value.lower() if isinstance(value, str) else "?"


def _list(value: Any) -> list[Any]:
    return value if isinstance(value, list) else []


def _kind_of(status: str, response: httpx.Response, body: _Object) -> str:
    is_of_adyen = "resultCode" in body and "pspReference" in body
    if is_of_adyen and status in ("cancelled", "error"):
        return "refused"
    if status == "requires_payment_method" and (body.get("last_payment_error") or body.get("last_setup_error")):
        return "refused"  # Stripe: it was tried, and declined
    if status in statuses.REFUSED:
        request = _request_of(response)
        if request is UNKNOWN_REQUEST:
            return "ambiguous" if status in statuses.CANCELLED else "refused"
        return "asked_for" if _asks_for(request, status) else "refused"
    if status in statuses.PENDING:
        return "pending"
    return "succeeded" if status in statuses.SUCCEEDED else "unknown"


def _asks_for(request: httpx.Request, status: str) -> bool:
    """Return whether `status` is the one that the request intended, such as `canceled` for POST /payments/7/cancel."""
    if request.method == "GET":
        return False
    verb = "cancel" if request.method == "DELETE" else request.url.path.rstrip("/").rpartition("/")[2]
    if status in statuses.ASKED_FOR.get(verb, ()):
        return True
    with suppress(httpx.RequestNotRead):
        sets = {word.decode().lower() for word in _SETS_STATUS.findall(request.content)}
        return status in sets and (status in statuses.CANCELLED or request.method in ("PATCH", "PUT"))
    return False


def names_an_error(layer: _Object) -> bool:
    """Return whether a JSON object has a non-empty error field, or a flag such as `"success": false`."""
    has_field = any(value and value != "0" for name, value in layer.items() if name.lower() in _ERROR_FIELDS)
    return has_field or any(layer.get(name) is False for name in ("ok", "success", "approved"))


def _without_status(response: httpx.Response, layers: list[_Object], reference: str | None) -> Outcome:
    if response.status_code == 202:
        return Outcome.pending(reference=reference)
    flags = [layer.get(name) for layer in layers for name in ("ok", "success", "paid")]
    if any(flag is False for flag in flags):
        return Outcome.doubt("error_in_reply", reference=reference)
    if _is_lookup(response):
        # A lookup also finds failed operations, and its `ok` refers to the lookup itself.
        has_happened = layers[-1].get("paid") is True
    else:
        has_happened = reference is not None or response.status_code in (201, 204) or any(f is True for f in flags)
    return Outcome.succeeded(reference=reference) if has_happened else Outcome.doubt("no_status", reference=reference)


def _of_error(response: httpx.Response, final: Collection[int]) -> Outcome:
    status, content, headers = response.status_code, _content_of(response)[:_SEARCHED_BYTES], response.headers
    if status == 429 or (status == 400 and _IS_RATE_LIMIT.search(content)):
        return Outcome.try_later("http_429")
    if status == 409 and (created := _WAS_CREATED.search(content)):
        return Outcome.pending(reference=created[1].decode())
    advice = headers.get("Stripe-Should-Retry") or headers.get("Transient-Error")  # the second is Adyen's
    if status in final:
        # A 402 quotes the declined payment, including arbitrary text from the project, so it is not searched.
        if status != 402 and _KEY_WAS_USED.search(content) and not _KEY_IS_MALFORMED.search(content):
            may_end = advice == "true" if advice else bool(_IS_UNDER_WAY.search(content))
            return Outcome.doubt("key_was_used", repeat=may_end)
        if advice != "true":
            return Outcome.refused(str(status), conclusive=headers.get("Idempotent-Replayed") == "true")
    if status in (401, 403):
        return Outcome.try_later(f"http_{status}", pauses="Retry-After" in headers)
    return Outcome.doubt(f"http_{status}", repeat=advice != "false")


def _content_of(response: httpx.Response) -> bytes:
    try:
        return response.content
    except httpx.ResponseNotRead:
        return b"?"  # neither empty nor JSON


def _request_of(response: httpx.Response) -> httpx.Request:
    try:
        return response.request
    except RuntimeError:
        return UNKNOWN_REQUEST


def _is_lookup(response: httpx.Response) -> bool:
    return _request_of(response).method == "GET"

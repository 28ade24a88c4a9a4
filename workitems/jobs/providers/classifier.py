"""The default classifier: it reads the reply of a call or a look-up, and takes only a plain success for one."""

import re
from collections.abc import Collection, Mapping
from typing import Any

import httpx

from fencewatch.workitems.jobs.providers.outcome import Outcome

# Replies that refuse a request for good, unless their body says that its key was used.
REFUSALS = frozenset({400, 402, 404, 405, 406, 410, 413, 414, 415, 422})

_STATUS_FIELDS = ("status", "state", "resultCode", "batch_status", "result", "outcome")
_REFERENCE_FIELDS = ("id", "pspReference", "sid", "payout_batch_id")
_FLAGS = ("ok", "success", "paid")
_SUCCEEDED = frozenset(
    [
        "authorised",
        "captured",
        "complete",
        "completed",
        "confirmed",
        "delivered",
        "done",
        "ok",
        "outgoing_payment_sent",
        "paid",
        "paid_out",
        "processed",
        "refunded",
        "sent",
        "settled",
        "succeeded",
        "success",
        "successful",
    ]
)
_PENDING = frozenset(
    [
        "accepted",
        "created",
        "funds_converted",
        "in_progress",
        "in_transit",
        "incoming_payment_waiting",
        "open",
        "pending",
        "pending_customer_approval",
        "pending_submission",
        "processing",
        "queued",
        "received",
        "requires_action",
        "scheduled",
        "sending",
        "submitted",
    ]
)
_REFUSED = frozenset(
    ["canceled", "cancelled", "declined", "denied", "failed", "failure", "refused", "rejected", "undelivered"]
)
_KEY_WAS_USED = re.compile(
    r'idempoten|duplicate.request|previous.request|request.already|"errorCode":\s*"?704', re.IGNORECASE
)


def classify(response: httpx.Response, *, final: Collection[int] = REFUSALS) -> Outcome:
    """Judge a reply by its HTTP status and its JSON body. `final`: the HTTP statuses that refuse for good."""
    if not response.is_success:
        return _of_error(response, final)
    if response.status_code in (201, 204) and response.content.strip() in (b"", b"null"):
        return _without_status(response, {})
    if response.status_code == 202 and not response.content.strip():
        return Outcome.pending()
    body = json_of(response)
    if body is None:
        return Outcome.doubt("unparseable_reply")
    if not isinstance(body, Mapping):
        return Outcome.doubt("no_status")
    if body.get("error") or body.get("errors"):
        return Outcome.doubt("error_in_reply")
    resource = _resource_in(body)
    status = next((resource[name] for name in _STATUS_FIELDS if isinstance(resource.get(name), str)), None)
    if status is None:
        return _without_status(response, resource)
    return _of_status(status.lower(), reference_in(resource))


def json_of(response: httpx.Response) -> Any:
    """The body as JSON, or None if it is none."""
    try:
        return response.json()
    except (ValueError, RecursionError):
        return None


def reference_in(resource: Mapping[str, Any]) -> str | None:
    """The provider's id in a JSON object."""
    for name in _REFERENCE_FIELDS:
        found = resource.get(name)
        if isinstance(found, str | int) and not isinstance(found, bool) and found != "":
            return str(found)
    return None


def _resource_in(body: Mapping[str, Any]) -> Mapping[str, Any]:
    """The object that the reply is about. Some providers wrap it, as in {"refund": {...}}."""
    inner = [value for value in body.values() if isinstance(value, Mapping) and reference_in(value)]
    return inner[0] if len(inner) == 1 and reference_in(body) is None else body


def _of_status(status: str, reference: str | None) -> Outcome:
    if status in _SUCCEEDED:
        return Outcome.succeeded(reference=reference)
    if status in _PENDING:
        return Outcome.pending(reference=reference)
    if status in _REFUSED:
        return Outcome.refused(status, reference=reference, conclusive=True)
    return Outcome.doubt("unknown_status", reference=reference)


def _without_status(response: httpx.Response, resource: Mapping[str, Any]) -> Outcome:
    reference, flags = reference_in(resource), [resource.get(name) for name in _FLAGS]
    if response.status_code == 202:
        return Outcome.pending(reference=reference)
    if any(flag is False for flag in flags):
        return Outcome.doubt("error_in_reply", reference=reference)
    # A look-up also finds operations that failed, so there an id alone is no success.
    is_made = response.request.method != "GET" and (reference is not None or response.status_code in (201, 204))
    if is_made or any(flag is True for flag in flags):
        return Outcome.succeeded(reference=reference)
    return Outcome.doubt("no_status", reference=reference)


def _of_error(response: httpx.Response, final: Collection[int]) -> Outcome:
    status = response.status_code
    if status == 429:
        return Outcome.try_later("http_429")
    if status == 409 and (created := re.search(r'"conflicting_resource_id":\s*"([\w-]{1,200})"', response.text)):
        return Outcome.pending(reference=created[1])
    if status in final:
        if _KEY_WAS_USED.search(response.text):
            return Outcome.doubt("key_was_used", repeat=False)
        return Outcome.refused(str(status), conclusive=response.headers.get("Idempotent-Replayed") == "true")
    if status in (401, 403):
        return Outcome.try_later(f"http_{status}", pauses="Retry-After" in response.headers)
    return Outcome.doubt(f"http_{status}", repeat=response.headers.get("Stripe-Should-Retry") != "false")

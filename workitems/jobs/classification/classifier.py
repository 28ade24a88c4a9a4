"""The default classifier for provider responses. It accepts only an unambiguous success as a success."""

import re
from collections.abc import Callable, Collection, Mapping
from dataclasses import replace
from typing import Any

import httpx

from fencewatch.compat import statuses as old_statuses
from fencewatch.workitems.jobs.classification import statuses
from fencewatch.workitems.jobs.classification.json_replies import (
    content_of,
    json_of,
    list_at,
    names_an_error,
    reference_in,
    request_of,
)
from fencewatch.workitems.jobs.classification.outcome import Outcome

# HTTP statuses that mean a permanent refusal, unless the body says that the idempotency key was already used.
REFUSALS = frozenset({400, 402, 404, 405, 406, 410, 413, 414, 415, 422})

OF_RECORD = "fencewatch.of_record"  # the extension that marks the response to an `Api`'s lookup

_STATUS_FIELDS = ("status", "state", "resultCode", "result", "outcome")
# These only add caution: a reply that has one of them anywhere is no plain success.
HEARD_OF = old_statuses.MEANINGS | statuses.MEANINGS
_NOT_DONE = {status for status, meaning in HEARD_OF.items() if meaning != "succeeded"}
OF_ENVELOPES = frozenset({"ok", "success", "successful"})  # these may only say that the request was understood
_ENVELOPES = ("data", "result")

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

type _Object = Mapping[str, Any]
type _Meaning = Callable[[str, httpx.Response, _Object], str]  # of a status that nobody has declared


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
    values of the body's status field, beyond `succeeded`, `paid`, `pending` and `failed`, and override those.
    A failure that a lookup finds is final only if `refused` lists it, because the provider may retry it.
    """
    words = _declared(succeeded=succeeded, pending=pending, refused=refused)
    outcome = _classify(response, final, words, old_statuses.meaning_with_warning)
    is_found_failure = outcome.kind == "refused" and response.is_success and response.extensions.get(OF_RECORD)
    if is_found_failure and outcome.code not in map(str.lower, refused):
        return Outcome.doubt(f"undeclared_failure:{outcome.code}", reference=outcome.reference, repeat=False)
    return outcome


def classify_quietly(
    response: httpx.Response, *, final: Collection[int] = REFUSALS, **given: Collection[str]
) -> Outcome:
    """Do what `classify` does, without its warnings, for a caller that has no `classify=` to declare statuses in."""
    return _classify(response, final, _declared(**given), old_statuses.meaning_of)


def classify_declared(response: httpx.Response, words: Mapping[str, str]) -> Outcome:
    """Classify a response by these statuses alone, each with the kind of its outcome. Any other is in doubt."""
    return _classify(response, REFUSALS, words, lambda *_: "unknown")


def classify_undeclared(response: httpx.Response) -> Outcome:
    """Classify a 2xx response about which a preset knows nothing: it is a success at any provider, or it is in doubt."""
    outcome = classify_declared(response, dict.fromkeys(statuses.SUCCEEDED, "succeeded"))
    return (
        Outcome.doubt("http_202", reference=outcome.reference, repeat=False) if outcome.kind == "pending" else outcome
    )


def status_in(response: httpx.Response) -> str:
    """Return the status of the object in a JSON response, in lower case, or "" if it has none."""
    body = json_of(response)
    found = _said(body) if isinstance(body, Mapping) else []
    return next((status for status in found if status not in HEARD_OF), found[-1] if found else "")


def resource_in(body: _Object) -> _Object:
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


def _declared(**given: Collection[str]) -> Mapping[str, str]:
    return statuses.MEANINGS | {word.lower(): kind for kind, words in given.items() for word in words}


def _classify(response: httpx.Response, final: Collection[int], words: Mapping[str, str], other: _Meaning) -> Outcome:
    if not response.is_success:
        return _of_error(response, final)
    outcome = _of_success(response, words, other)
    # The provider has answered, and a repeat could only get the same answer or act again.
    return replace(outcome, repeat=False) if outcome.kind == "doubt" else outcome


def _of_success(response: httpx.Response, words: Mapping[str, str], other: _Meaning) -> Outcome:
    if response.status_code in (206, 207):
        return Outcome.doubt(f"http_{response.status_code}")  # these describe partial results
    content = content_of(response).strip()
    if content.lower() == b"ok" and response.status_code != 202 and not _is_lookup(response):
        return Outcome.succeeded()
    is_empty = content in (b"", b"null") and response.status_code in (201, 202, 204)
    body = {} if is_empty else json_of(response)
    if body is None:
        return Outcome.doubt("unparseable_reply")
    if not isinstance(body, Mapping):
        return Outcome.doubt("no_status")
    return _of_body(response, body, {words.get(status) or other(status, response, body) for status in _said(body)})


def _layers(body: _Object) -> list[_Object]:
    resource = resource_in(body)
    return [body] if resource is body else [body, resource]


def _said(body: _Object) -> list[str]:
    return old_statuses.statuses_of_parts(body) or [status for layer in _layers(body) for status in _statuses_in(layer)]


def _of_body(response: httpx.Response, body: _Object, kinds: set[str]) -> Outcome:
    """Classify a JSON object whose statuses have the meanings `kinds`."""
    layers, said = _layers(body), _said(body)
    reference = reference_in(layers[-1])
    if kinds & {"asked_for", "ambiguous"}:
        reference = ""  # record none: a lookup would mistake what this call cancelled for a refusal
    if "ambiguous" in kinds:
        return Outcome.doubt("cancelled", reference=reference)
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
    parts = value.values() if isinstance(value, Mapping) else list_at(value)
    inner = [part for part in parts if isinstance(part, Mapping | list)] if depth else []
    is_said = any(status in _NOT_DONE for part in inner if isinstance(part, Mapping) for status in _statuses_in(part))
    return is_said or any(_has_nested_failure(part, depth - 1) for part in inner)


def _statuses_in(layer: _Object) -> list[str]:
    """Return the first status in one JSON object of a provider's response, then its other recognised statuses."""
    found = [layer[name] for name in _STATUS_FIELDS if isinstance(layer.get(name), str)]
    words = [_word(value) for value in found or [layer[name] for name in layer if _is_status(name, layer[name])]]
    said = _word(layer.get("response"))  # Adyen's classic API: "[refund-received]", or an error
    if said.endswith("-received]") or ("pspReference" in layer and "response" in layer):
        words.insert(0, "received" if said.endswith("-received]") else said)
    return words[:1] + [word for word in words[1:] if word in HEARD_OF]


def _is_status(name: str, value: Any) -> bool:
    """Return whether a response field holds a status in a non-standard form, such as `payment_status` or a number."""
    if name != "status":
        is_known = name.lower().endswith(("state", "result_code")) and _word(value) in _NOT_DONE
        return is_known or (name[-6:].lower() == "status" and isinstance(value, str))
    # Envelopes put `true` or the HTTP status here, which says nothing about the effect.
    return value is not True and not (isinstance(value, int) and 200 <= value < 300)


def _word(value: Any) -> str:
    return value.lower() if isinstance(value, str) else "?"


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
    status, content, headers = response.status_code, content_of(response)[:_SEARCHED_BYTES], response.headers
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


def _is_lookup(response: httpx.Response) -> bool:
    return request_of(response).method == "GET"

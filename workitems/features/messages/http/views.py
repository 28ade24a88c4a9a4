"""The views of the HTTP intake. `POST /intake/` stores one message, and responds after the commit.

The intake is a separate process (dashboard/intake_wsgi.py) without sessions, cookies or templates. A request needs a
producer's token and a signature (signatures.py). A 2xx, 403, 409 or 422 response is final, so resending changes
nothing. After a 503 the producer retries.
"""

import secrets
from collections.abc import Callable, Mapping
from contextlib import suppress
from functools import partial
from typing import Any

import structlog
from django.conf import settings
from django.db import DatabaseError, InterfaceError, connections
from django.http import HttpRequest, HttpResponseBase, JsonResponse
from django.utils import timezone

from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.messages.http import producers, shard_lookup, signatures
from fencewatch.workitems.features.messages.http.producers import Producer
from fencewatch.workitems.features.messages.http.request_body import CutShort, TooLarge, read_body
from fencewatch.workitems.features.messages.intake import Outcome, Received, Result, Unavailable, store_messages
from fencewatch.workitems.features.messages.message import LIMIT_BYTES
from fencewatch.workitems.identifiers import OPERATION_ID_BYTES, OPERATION_ID_CHARS, full, show
from fencewatch.workitems.jobs.payloads import LIMIT_DEPTH
from fencewatch.workitems.jobs.payloads.explanations import quarantined_because
from fencewatch.workitems.jobs.payloads.json_errors import first_fault
from fencewatch.workitems.states import State

RETRY_SECONDS = 5

_UNUSED_KEY = secrets.token_bytes(32)  # verifies requests with an unknown token, to equalise timing
_KEPT = "It is kept for its producer team; sending it again changes nothing."
_NO_JSON = "The body has to be strict JSON in UTF-8 (RFC 8259)"
# Advice for a rejected message, by the rule that it broke.
_ADVICE = {
    "other_tenant": "This token is for one tenant, and the message names another: send it with that tenant's token.",
    "other_job_type": "This token is for one job type, and the message names another:"
    " send it with that job type's token.",
    "operation_id": f"operation_id has to be a text of 1 to {OPERATION_ID_CHARS:,} characters,"
    f" {OPERATION_ID_BYTES:,} bytes at most, without NUL or half of a surrogate pair.",
    "object": "The body has to be one JSON object, with operation_id and payload.",
    "unique_keys": "tenant_id, operation_id or job_type occurs twice: write each once.",
    "depth": f"{_NO_JSON}, nested at most {LIMIT_DEPTH} levels deep.",
}
_NOT_ALLOWED = ("other_tenant", "other_job_type")

View = Callable[[HttpRequest], HttpResponseBase]


class Refused(Exception):
    """A request that is refused before its body is parsed, with the HTTP status, a reason code and advice."""

    def __init__(self, status: int, reason: str, detail: str, **headers: str) -> None:
        super().__init__(reason)
        self.status, self.reason, self.detail, self.headers = status, reason, detail, headers


class NeverStored:
    """Middleware that sets `Cache-Control: no-store` on every response."""

    def __init__(self, get_response: View) -> None:
        self.get_response = get_response

    def __call__(self, request: HttpRequest) -> HttpResponseBase:
        response = self.get_response(request)
        response.headers["Cache-Control"] = "no-store"
        return response


def take(request: HttpRequest) -> JsonResponse:
    """Store one message, and respond with its outcome after the commit."""
    return _serve(request, _take)


def where(request: HttpRequest) -> JsonResponse:
    """Respond with the name of the shard that holds the producer's tenant."""
    return _serve(request, lambda request, body: _response(200, database=_producer(request, body)[1]))


def _take(request: HttpRequest, body: bytes) -> JsonResponse:
    producer, home = _producer(request, body)
    structlog.contextvars.bind_contextvars(producer=producer.producer_id)
    received = Received(
        body=body,
        tenants=(producer.tenant_id,),
        job_types=(producer.job_type,),
        traceparent=request.headers.get("traceparent"),
    )
    store = partial(store_messages, [received], source=f"http:{producer.producer_id}")
    (result,) = shard_lookup.at(home, store) if shards.is_sharded() else store()
    return _response_for(result, body)


def _serve(request: HttpRequest, respond: Callable[[HttpRequest, bytes], JsonResponse]) -> JsonResponse:
    try:
        if request.method != "POST":
            raise Refused(405, "method", "Send messages with POST.", Allow="POST")
        body = _body(request)
        _require_https(request)
        _require_json(request)
        return shard_lookup.after_hand_over(partial(respond, request, body))
    except Refused as refused:
        return _response(
            refused.status, refused.headers, outcome="refused", reason=refused.reason, detail=refused.detail
        )
    except Unavailable:
        return _response(
            503,
            {"Retry-After": str(RETRY_SECONDS)},
            outcome="unavailable",
            detail="No message can be stored at this moment: send the same message again later, with a new signature.",
        )


def _body(request: HttpRequest) -> bytes:
    try:
        return read_body(request.META, maximum=LIMIT_BYTES)
    except TooLarge:
        detail = (
            f"A message has {LIMIT_BYTES:,} bytes at most:"
            " put a larger payload into the payload store, and send its payload_ref."
        )
        raise Refused(413, "too_large", detail) from None
    except CutShort:
        raise Refused(
            400, "cut_short", "The body does not have the length that its headers or chunks state: send it again."
        ) from None


def _require_https(request: HttpRequest) -> None:
    if request.is_secure() or settings.INSECURE_HTTP:
        return
    detail = (
        "Send it over https. Others on the network may have read this token: have it revoked, and ask for a new one."
    )
    raise Refused(403, "https_only", detail)


def _require_json(request: HttpRequest) -> None:
    parameters = {name.lower(): value for name, value in (request.content_params or {}).items()}
    if request.content_type != "application/json" or parameters.get("charset", "utf-8").lower() != "utf-8":
        raise Refused(415, "content_type", "The body has to be application/json, in UTF-8.")
    if request.headers.get("Content-Encoding", "identity").lower() != "identity":
        raise Refused(415, "content_encoding", "The body must not be compressed.")


def _producer(request: HttpRequest, body: bytes) -> tuple[Producer, str]:
    """Authenticate the request, and return its producer and the shard of the producer's tenant.

    An unknown token and a wrong signature take the same time and get the same response.
    """
    scheme, _, token = request.headers.get("Authorization", "").partition(" ")
    message_id = request.headers.get(signatures.ID_HEADER, "")
    timestamp = request.headers.get(signatures.TIMESTAMP_HEADER, "")
    signature = request.headers.get(signatures.SIGNATURE_HEADER, "")
    if scheme.lower() != "bearer" or not token.strip() or not (message_id and timestamp and signature):
        raise _unauthenticated(
            "headers",
            f"A request needs the headers Authorization: Bearer, {signatures.ID_HEADER}, {signatures.TIMESTAMP_HEADER}"
            f" and {signatures.SIGNATURE_HEADER} (www.standardwebhooks.com).",
        )
    if not signatures.is_message_id(message_id):
        raise _unauthenticated(
            "message_id", f"{signatures.ID_HEADER} has 1 to 200 visible ASCII characters, none of them a full stop."
        )
    _require_fresh(timestamp)
    producer, home = _producer_of(token.strip())
    key = producer.signing_key if producer else _UNUSED_KEY
    signed = signatures.is_signed(key=key, message_id=message_id, timestamp=timestamp, body=body, signatures=signature)
    if producer is None or not signed:
        raise _unauthenticated(
            "not_proven", "The token is not valid, or the signature was not made with its key for exactly this body."
        )
    return producer, home


def _require_fresh(timestamp: str) -> None:
    sent_at = signatures.seconds_of(timestamp)
    if sent_at is None:
        raise _unauthenticated(
            "timestamp", f"{signatures.TIMESTAMP_HEADER} is the time of sending in whole Unix seconds."
        )
    late = int(timezone.now().timestamp()) - sent_at
    if abs(late) <= signatures.TOLERANCE_SECONDS:
        return
    raise _unauthenticated(
        "timestamp",
        f"{signatures.TIMESTAMP_HEADER} is {abs(late):,} seconds {'behind' if late > 0 else 'ahead of'} this server's"
        f" clock; {signatures.TOLERANCE_SECONDS} are allowed, so that nobody who captured a request can send it again"
        " later. Make a new signature for each attempt, and set the sender's clock.",
    )


def _unauthenticated(reason: str, detail: str) -> Refused:
    return Refused(401, reason, detail, **{"WWW-Authenticate": "Bearer"})


def _producer_of(token: str) -> tuple[Producer | None, str]:
    try:
        return shard_lookup.find(token) if shards.is_sharded() else (producers.producer_of(token), shards.MAIN)
    except DatabaseError, InterfaceError:
        with suppress(Exception):
            connections["intake"].close()
        raise Unavailable from None


def _response_for(result: Result, body: bytes) -> JsonResponse:
    structlog.contextvars.bind_contextvars(outcome=str(result.outcome))
    if result.op_digest is None:
        status = 403 if result.reason in _NOT_ALLOWED else 422
        detail = f"{_ADVICE.get(result.reason, _NO_JSON + '.')}{_where(body)} {_KEPT}"
        return _response(status, outcome=result.outcome, reason=result.reason, detail=detail)
    structlog.contextvars.bind_contextvars(operation=show(result.op_digest))
    facts: dict[str, Any] = {"outcome": result.outcome, "operation": full(result.op_digest), "state": result.state}
    if result.outcome == Outcome.CONFLICT:
        other = "another payload" if result.state else "another job type"
        detail = f"This operation came before with {other}. Nothing changed. New work needs a new operation_id."
        return _response(409, **facts, detail=detail)
    if result.outcome == Outcome.REPLAY:
        stored = {"outcome_code": result.outcome_code} | ({"fault": result.fault} if result.fault else {})
        return _response(200, None, **facts, **stored)
    if result.state == State.QUARANTINED:
        detail = f"Quarantined: {quarantined_because(result.outcome_code, result.fault)}.{_where(body)} {_KEPT}"
        return _response(202, **facts, reason=result.outcome_code, fault=result.fault, detail=detail)
    return _response(201, **facts)


def _where(body: bytes) -> str:
    place = first_fault(body)
    return f" The body is not valid JSON at {place}." if place else ""


def _response(status: int, headers: Mapping[str, str] | None = None, **members: Any) -> JsonResponse:
    return JsonResponse(members, status=status, headers=headers)


def not_understood(request: HttpRequest, exception: Exception) -> JsonResponse:
    """Respond with 400 to a request that Django itself rejects, for example for an unknown host."""
    return _response(400, outcome="refused", reason="bad_request", detail="This is no request for this server.")


def not_here(request: HttpRequest, exception: Exception) -> JsonResponse:
    """Respond with 404 to a request for a URL that the HTTP intake does not serve."""
    return _response(404, outcome="refused", reason="not_found", detail="Send messages to POST /intake/.")


def failed(request: HttpRequest) -> JsonResponse:
    """Respond with 500 after an unhandled exception, telling the producer to retry."""
    return _response(
        500,
        outcome="unavailable",
        detail="This server failed, and may have stored the message or not. Send it again: the answer will say.",
    )

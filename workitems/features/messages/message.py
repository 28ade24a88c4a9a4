"""The format and parser of the messages with which producers enqueue work. Invalid ones are quarantined or rejected.

A message is a JSON object with `tenant_id`, `operation_id`, `job_type` and `payload`. Instead of `payload` it may give
`payload_ref` and `payload_sha256` of bytes that are already in the payload store. `available_at` delays the work, and
`traceparent` continues the sender's trace. A sender limited to one tenant or job type may omit that key.
"""

import hashlib
import json
from collections import Counter
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from typing import Any, NamedTuple

from fencewatch.workitems.errors import BadIdentifier, BadItem
from fencewatch.workitems.identifiers import (
    check_operation_id,
    check_reference,
    check_tenant_id,
    content_reference,
    is_storable,
)
from fencewatch.workitems.jobs import payloads
from fencewatch.workitems.jobs.payloads import Unparseable
from fencewatch.workitems.states import NAMELESS, QuarantineReason
from fencewatch.workitems.telemetry import traces

LIMIT_BYTES = payloads.LIMIT_BYTES + 16_384
"""The largest message that is parsed, in bytes: the largest payload, plus room for the other keys."""

KEYS = frozenset(
    {"tenant_id", "operation_id", "job_type", "payload", "payload_ref", "payload_sha256", "available_at", "traceparent"}
)
_IDENTITY = frozenset({"tenant_id", "operation_id", "job_type"})


@dataclass(frozen=True, kw_only=True, slots=True)
class Message:
    """A parsed message, ready to enqueue.

    `body` is the payload as canonical JSON (RFC 8785), or None if it is already stored under `payload_ref`. If `reason`
    is set, the item is quarantined with the whole message as its payload, and `fault` gives the validation error.
    """

    tenant_id: str
    operation_id: str
    job_type: str
    payload_ref: str
    payload_hash: bytes
    body: bytes | None
    available_at: datetime | None = None
    traceparent: str | None = None
    reason: QuarantineReason | None = None
    fault: str = ""

    def __repr__(self) -> str:
        return f"<Message of {self.job_type}>"  # no identifiers, because it may be logged


@dataclass(frozen=True, kw_only=True, slots=True)
class Unidentified:
    """An incoming message that is rejected because its identity (tenant and operation id) is not valid."""

    reason: str
    tenant_id: str | None = None  # this and `job_type` are set if they could be read
    job_type: str = ""


class _Identity(NamedTuple):
    tenant_id: str
    operation_id: str
    job_type: str


class _NotUnderstood(Exception):
    """A message has a valid identity but invalid content, so it is quarantined."""

    def __init__(self, reason: QuarantineReason, fault: str) -> None:
        super().__init__(str(reason))
        self.reason = reason
        self.fault = fault


class _Members(dict[str, Any]):
    """A JSON object that records its duplicate keys."""

    repeated: frozenset[str] = frozenset()


def read(body: bytes, *, tenants: Sequence[str] = (), job_types: Sequence[str] = ()) -> Message | Unidentified:
    """Parse a message from a sender that is limited to these tenants and job types (empty: any).

    Return Unidentified if the identity is missing, ambiguous or not allowed. If only the content is invalid, return a
    Message with a quarantine `reason`.
    """
    if len(body) > LIMIT_BYTES:
        return Unidentified(reason="too_large")
    broken_rule: str | None = None
    try:
        members = payloads.parse(body)
    except Unparseable as error:
        broken_rule = error.rule
        members = _parse_leniently(body)
    if not isinstance(members, dict):
        return Unidentified(reason=broken_rule or "object")
    if isinstance(members, _Members) and members.repeated & _IDENTITY:
        return Unidentified(reason="unique_keys")
    tenant_id = _member_or_default(members, "tenant_id", tenants)
    job_type = _member_or_default(members, "job_type", job_types)
    name = job_type if isinstance(job_type, str) and _is_name(job_type) else NAMELESS
    fault = _identity_error(members.get("operation_id"), tenant_id, job_type, tenants=tenants, job_types=job_types)
    if fault:
        # A sender must not get a message into the inbox of a tenant that it may not use.
        inbox = tenant_id if not tenants or tenant_id in tenants else tenants[0] if len(tenants) == 1 else None
        return Unidentified(reason=fault, tenant_id=_valid_tenant(inbox), job_type="" if name == NAMELESS else name)
    identity = _Identity(str(tenant_id), str(members["operation_id"]), name)
    trace = traces.valid(members.get("traceparent"))
    try:
        if broken_rule is not None:
            raise _NotUnderstood(QuarantineReason.UNPARSEABLE, broken_rule)
        return replace(_understood(members, identity), traceparent=trace)
    except _NotUnderstood as error:
        return replace(_with_payload(identity, body), reason=error.reason, fault=error.fault, traceparent=trace)


def _with_payload(identity: _Identity, body: bytes) -> Message:
    digest = hashlib.sha256(body).digest()
    reference = content_reference(operation_id=identity.operation_id, payload_hash=digest)
    return Message(**identity._asdict(), payload_ref=reference, payload_hash=digest, body=body)


def _parse_leniently(body: bytes) -> Any:
    """Parse non-strict JSON, only to find the message's identity. Return None if that fails too."""
    try:
        return json.loads(body.decode("utf-8", errors="strict"), object_pairs_hook=_with_repeated_keys)
    except ValueError, RecursionError:
        return None


def _with_repeated_keys(pairs: Sequence[tuple[str, Any]]) -> _Members:
    members = _Members(pairs)
    if len(members) != len(pairs):
        times = Counter(name for name, _ in pairs)
        members.repeated = frozenset(name for name in times if times[name] > 1)
    return members


def _member_or_default(members: Mapping[str, Any], key: str, allowed: Sequence[str]) -> object:
    """Return the message's value for `key`. If it has none and `allowed` holds exactly one value, return that."""
    return members.get(key, allowed[0] if len(allowed) == 1 else None)


def _valid_tenant(tenant_id: object) -> str | None:
    try:
        check_tenant_id(tenant_id)  # type: ignore[arg-type]  # the check refuses other types
    except BadIdentifier:
        return None
    return str(tenant_id)


def _identity_error(
    operation_id: object, tenant_id: object, job_type: object, *, tenants: Sequence[str], job_types: Sequence[str]
) -> str:
    if _valid_tenant(tenant_id) is None:
        return "tenant_id"
    if tenants and tenant_id not in tenants:
        return "other_tenant"
    if job_types and job_type not in job_types:
        return "other_job_type"
    try:
        check_operation_id(operation_id)  # type: ignore[arg-type]  # the check refuses other types
    except BadIdentifier:
        return "operation_id"
    return ""


def _is_name(job_type: str) -> bool:
    return 1 <= len(job_type) <= 100 and is_storable(job_type)


def _understood(members: Mapping[str, Any], identity: _Identity) -> Message:
    if identity.job_type == NAMELESS:
        raise _NotUnderstood(QuarantineReason.UNKNOWN_JOB_TYPE, "/job_type name")
    if set(members) - KEYS:
        raise _NotUnderstood(QuarantineReason.SCHEMA_INVALID, "/* additionalProperties")
    available_at = _available_at(members)
    if "payload" in members and not {"payload_ref", "payload_sha256"} & set(members):
        try:
            body = payloads.canonical(members["payload"])
        except BadItem:
            raise _NotUnderstood(QuarantineReason.UNPARSEABLE, "/payload canonical") from None
        return replace(_with_payload(identity, body), available_at=available_at)
    if "payload" in members:
        raise _NotUnderstood(QuarantineReason.SCHEMA_INVALID, "/payload oneOf")
    if "payload_ref" not in members:
        raise _NotUnderstood(QuarantineReason.PAYLOAD_MISSING, "/payload exists")
    reference, digest = _stored_reference(members), _stored_hash(members)
    return Message(
        **identity._asdict(), payload_ref=reference, payload_hash=digest, body=None, available_at=available_at
    )


def _stored_reference(members: Mapping[str, Any]) -> str:
    try:
        check_reference(members["payload_ref"])
    except BadIdentifier:
        raise _NotUnderstood(QuarantineReason.SCHEMA_INVALID, "/payload_ref reference") from None
    return str(members["payload_ref"])


def _stored_hash(members: Mapping[str, Any]) -> bytes:
    digest = members.get("payload_sha256")
    if not isinstance(digest, str) or len(digest) != 64 or set(digest) - set("0123456789abcdef"):
        raise _NotUnderstood(QuarantineReason.SCHEMA_INVALID, "/payload_sha256 hexadecimal")
    return bytes.fromhex(digest)


def _available_at(members: Mapping[str, Any]) -> datetime | None:
    text = members.get("available_at")
    if text is None:
        return None
    try:
        moment = datetime.fromisoformat(text)
    except TypeError, ValueError:
        moment = None
    if moment is None or moment.tzinfo is None or not 2000 < moment.year < 8999:
        raise _NotUnderstood(QuarantineReason.SCHEMA_INVALID, "/available_at date-time")
    return moment

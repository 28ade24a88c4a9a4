"""The core of the intake, which turns messages from brokers and HTTP producers into work items, a batch per commit.

The sender or broker is acknowledged only after the commit. An invalid message is stored as a quarantined item or a
rejected message, and is not redelivered. Any other failure changes nothing, and the message is retried. See
docs/guides/messages.md, "From a queue".
"""

import hashlib
import logging
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from enum import StrEnum

from django.db import DatabaseError, InterfaceError, connections, transaction

from fencewatch.workitems import protocol
from fencewatch.workitems.db.statements import execute, fetch_all, fetch_value, watch_replication
from fencewatch.workitems.errors import BadItem, FencewatchError, LivesElsewhere, UnknownTenant
from fencewatch.workitems.features.cluster import shards
from fencewatch.workitems.features.messages.message import Message, Unidentified, read
from fencewatch.workitems.identifiers import show
from fencewatch.workitems.jobs.payloads.json_errors import first_fault
from fencewatch.workitems.jobs.stores import PayloadStore, PostgresPayloads, StoreUnreachable, payload_store
from fencewatch.workitems.states import State
from fencewatch.workitems.telemetry import traces
from fencewatch.workitems.worker import tasks

log = logging.getLogger(__name__)

MAX_DELIVERIES = 10
"""The number of intake processes that may crash on one message before it is rejected as a poison message."""

# The SQLSTATE classes that a message itself can cause: invalid data, a constraint, a server limit, or our own guard.
# Other errors, such as a lost connection or a missing privilege, are retried.
_CAUSED_BY_MESSAGE = ("22", "23", "54", "FW")
_UNKNOWN_TENANT = "FW001"


class Unavailable(FencewatchError):
    """The database or the payload store is unreachable. Retry the message later; a repeat is harmless."""


class Moved(Unavailable):
    """The message's tenant lives on another shard. Retry the message; a repeat is harmless."""


class Outcome(StrEnum):
    """The possible results of turning one incoming message into a work item."""

    ENQUEUED = "enqueued"
    REPLAY = "replay"
    CONFLICT = "conflict"
    REJECTED = "rejected"


@dataclass(frozen=True, kw_only=True, slots=True)
class Received:
    """A raw message, with the tenants and job types that its sender may use (empty: any).

    `redelivered` is the broker's flag, `traceparent` the trace header, and `content` the cached result of `read_ahead`.
    """

    body: bytes = field(repr=False)
    tenants: tuple[str, ...] = field(default=(), repr=False)
    job_types: tuple[str, ...] = ()
    redelivered: bool = False
    traceparent: object = field(default=None, repr=False)
    content: Message | Unidentified | None = field(default=None, repr=False)

    @property
    def digest(self) -> bytes:
        """SHA-256 of the whole message."""
        return hashlib.sha256(self.body).digest()


@dataclass(frozen=True, kw_only=True, slots=True)
class Result:
    """The result of storing one incoming message as a work item."""

    outcome: Outcome
    # The item's state. A conflict has none if the operation id belongs to an item of another job type.
    state: State | None = None
    outcome_code: str | None = None
    fault: str = ""  # the payload's validation error
    op_digest: bytes | None = None
    reason: str = ""  # why the message was rejected


def store_messages(received: Sequence[Received], *, source: str, using: str = "intake") -> list[Result]:
    """Store each message as an item or a rejected message, commit, wake the workers, and return the results in order.

    A message that keeps crashing this process must not block the queue, so after MAX_DELIVERIES redeliveries it is
    rejected as `delivered_too_often`. If this raises Unavailable, none of the messages may be acknowledged.
    """
    if connections[using].in_atomic_block:
        raise RuntimeError(
            "store_messages() was called inside a transaction; senders are answered after its own commit."
        )
    connections[using].close_if_unusable_or_obsolete()
    counted = [message.digest for message in received if message.redelivered]
    try:
        too_often = _count_deliveries(counted, source=source, using=using)
        contents = [_read(message, too_often=too_often) for message in received]
        return _store(received, contents, counted=counted, source=source, using=using)
    except LivesElsewhere as error:
        if error.database not in shards.names():
            log.warning("intake is paused for %s: FENCEWATCH_OTHER_DATABASES lacks %s", source, error.database)
        _forget_deliveries(counted, source=source, using=using)
        raise Moved from None
    except (DatabaseError, InterfaceError) as error:
        log.warning("intake is paused for %s: %s", source, _sqlstate(error) or "the database is unreachable")
        with suppress(Exception):
            connections[using].close()
    except (StoreUnreachable, Unavailable) as error:
        log.warning("intake is paused for %s: %s", source, type(error).__name__)
    _forget_deliveries(counted, source=source, using=using)
    raise Unavailable


def read_ahead(message: Received, *, source: str, using: str = "intake") -> Message | Unidentified:
    """Parse an incoming message before it is stored, to learn its tenant and thus its shard. Raises Unavailable."""
    # Parsing could crash the process, so redeliveries count against MAX_DELIVERIES, as in `store_messages`.
    counted, source = [message.digest] if message.redelivered else [], f"{source}/read"
    try:
        content = _read(message, too_often=_count_deliveries(counted, source=source, using=using))
    except DatabaseError, InterfaceError:
        connections[using].close()
        raise Unavailable from None
    _forget_deliveries(counted, source=source, using=using)
    return content


def _forget_deliveries(digests: Sequence[bytes], *, source: str, using: str) -> None:
    """Reset these messages' redelivery counts, so that retries during an outage do not reach MAX_DELIVERIES."""
    if digests:
        with suppress(DatabaseError, InterfaceError):
            execute("SELECT fencewatch.forget_deliveries(%s, %s)", [source, list(digests)], using=using)


def _count_deliveries(digests: Sequence[bytes], *, source: str, using: str) -> set[bytes]:
    """Count a redelivery of each message, committing at once, and return the digests of those over the limit."""
    # Each count commits by itself, so that it survives a crash that the message causes.
    too_often = set()
    for digest in digests:
        if fetch_value("SELECT fencewatch.count_delivery(%s, %s)", [source, digest], using=using) > MAX_DELIVERIES:
            too_often.add(digest)
    return too_often


def _read(received: Received, *, too_often: set[bytes]) -> Message | Unidentified:
    tenants = received.tenants
    if too_often and received.digest in too_often:
        return Unidentified(reason="delivered_too_often", tenant_id=tenants[0] if len(tenants) == 1 else None)
    try:
        found = received.content or read(received.body, tenants=tenants, job_types=received.job_types)
    except Exception as error:
        log.error("a message could not be read", exc_info=error)
        return Unidentified(reason="not_readable")
    if isinstance(found, Message) and found.traceparent is None:
        return replace(found, traceparent=traces.valid(received.traceparent))
    return found


def _store(
    received: Sequence[Received],
    contents: Sequence[Message | Unidentified],
    *,
    counted: Sequence[bytes],
    source: str,
    using: str,
) -> list[Result]:
    try:
        return _commit(received, contents, counted=counted, source=source, using=using)
    except (DatabaseError, BadItem, UnknownTenant) as error:
        if isinstance(error, DatabaseError) and not (_sqlstate(error) or "").startswith(_CAUSED_BY_MESSAGE):
            raise
        if len(received) > 1:  # One message is invalid: store each in its own commit, to isolate it.
            return [
                _store([one], [content], counted=[one.digest] if one.redelivered else [], source=source, using=using)[0]
                for one, content in zip(received, contents, strict=True)
            ]
        is_unknown = isinstance(error, UnknownTenant) or _sqlstate(error) == _UNKNOWN_TENANT
        reason = "unknown_tenant" if is_unknown else "not_storable"
        job_type = contents[0].job_type
        log.warning("a message of %s cannot be stored: %s (%s)", source, reason, _sqlstate(error) or "payload")
        return _commit(
            received, [Unidentified(reason=reason, job_type=job_type)], counted=counted, source=source, using=using
        )


def _commit(
    received: Sequence[Received],
    contents: Sequence[Message | Unidentified],
    *,
    counted: Sequence[bytes],
    source: str,
    using: str,
) -> list[Result]:
    messages = [content for content in contents if isinstance(content, Message)]
    stored_elsewhere = _store_payloads_elsewhere(messages, using=using)
    with watch_replication(using) as watch, transaction.atomic(using=using):
        enqueued = iter(_enqueue(messages, stored_elsewhere=stored_elsewhere, using=using))
        results = [
            next(enqueued) if isinstance(content, Message) else _reject(message, content, source=source, using=using)
            for message, content in zip(received, contents, strict=True)
        ]
        if counted:
            execute("SELECT fencewatch.forget_deliveries(%s, %s)", [source, list(counted)], using=using)
        if any(result.state == State.QUEUED and result.outcome == Outcome.ENQUEUED for result in results):
            tasks.wake_on_commit(using=using)
    if watch.unreplicated:
        # The commit may not be replicated, so a failover could lose it. The sender must retry.
        raise Unavailable
    return results


def _store_payloads_elsewhere(messages: Sequence[Message], *, using: str) -> bool:
    """Write the messages' payloads to the external payload store and return True. Return False if there is none."""
    store: PayloadStore = payload_store(using)
    if isinstance(store, PostgresPayloads):
        return False
    for message in messages:
        if message.body is not None:
            store.put(tenant_id=message.tenant_id, payload_ref=message.payload_ref, body=message.body)
    return True


def _enqueue(messages: Sequence[Message], *, stored_elsewhere: bool, using: str) -> list[Result]:
    if not messages:
        return []
    with LivesElsewhere.if_told():
        rows = fetch_all(
            "SELECT outcome, state, outcome_code, fault, op_digest FROM fencewatch.take_in("
            "%s::text[], %s::text[], %s::bytea[], %s::text[], %s::text[], %s::timestamptz[], %s::bytea[], %s::text[],"
            " %s::text[], %s::text[]) ORDER BY place",
            [
                [message.tenant_id for message in messages],
                [message.operation_id for message in messages],
                [message.payload_hash for message in messages],
                [message.payload_ref for message in messages],
                [message.job_type for message in messages],
                [message.available_at for message in messages],
                [None if stored_elsewhere else message.body for message in messages],
                [message.reason and str(message.reason) for message in messages],
                [message.fault if message.reason else None for message in messages],
                [message.traceparent for message in messages],
            ],
            using=using,
        )
    results = [
        Result(
            outcome=Outcome(outcome),
            state=None if state is None else State(state),
            outcome_code=code,
            fault=fault,
            op_digest=bytes(digest),
        )
        for outcome, state, code, fault, digest in rows
    ]
    for result in results:
        if result.outcome == Outcome.CONFLICT and result.op_digest:
            log.info("%s came with another payload or job type; nothing changed", show(result.op_digest))
    return results


def _reject(message: Received, content: Unidentified, *, source: str, using: str) -> Result:
    protocol.reject_intake(
        message.body,
        source=source,
        reason=content.reason,
        tenant_id=content.tenant_id,
        job_type=content.job_type,
        using=using,
    )
    place = first_fault(message.body) if content.reason in ("json", "utf8") else None
    log.warning("a message of %s was rejected: %s%s", source, content.reason, f" at {place}" if place else "")
    return Result(outcome=Outcome.REJECTED, reason=content.reason)


def _sqlstate(error: Exception) -> str | None:
    """Return the error's SQLSTATE, or None if the database did not respond."""
    return getattr(error.__cause__, "sqlstate", None)

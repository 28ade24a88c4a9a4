"""The outbox relay, which sends outcomes to a broker at least once and deletes them when the broker confirms.

Leasing, sending and deleting are separate steps with no transaction open between them. If a relay crashes, its lease
expires and the outcomes are sent again.
"""

import json
import logging
import time
from collections.abc import Callable, Sequence
from contextlib import ExitStack, closing
from datetime import UTC, datetime
from functools import cache
from typing import Any

from django.db import connections

from fencewatch.workitems.db.statements import execute
from fencewatch.workitems.features.messages.configuration import Destination
from fencewatch.workitems.features.messages.destinations import Message, OpenDestination, open_destination

log = logging.getLogger(__name__)

AT_ONCE = 200
LEASE_SECONDS = 60  # longer than connecting, sending one batch and awaiting its confirms can take


def relay(destination: Destination, *, seconds: float, stop: Callable[[], bool], using: str = "keeper") -> int:
    """Publish work items' outcomes from the outbox table to a broker, oldest first, and return how many were sent.

    It runs until none is left, `seconds` have passed or `stop` returns true. If the broker does not confirm a whole
    batch, the run logs a warning and ends, and the outbox backs off. Database errors propagate.
    """
    if connections[using].in_atomic_block:
        raise RuntimeError("relay() was called inside a transaction; it needs its own commits.")
    until = time.monotonic() + seconds
    sent = 0
    with ExitStack() as stack:
        # Connect lazily, because the outbox is usually empty.
        connection = cache(lambda: stack.enter_context(closing(open_destination(destination))))
        while not stop() and time.monotonic() < until and (batch := _take(destination, using=using)):
            confirmed, failure = _send(batch, connection)
            sent += _record(batch, confirmed, using=using)
            if failure is not None:
                log.warning("%d outcomes are not sent yet: %s", len(batch) - len(confirmed), failure)
                break
            if len(batch) < AT_ONCE:
                break
    return sent


def _send(batch: Sequence[Message], connection: Callable[[], OpenDestination]) -> tuple[set[int], str | None]:
    """Publish a batch of outcome messages. Return the outbox ids that the broker confirmed, and any error's type.

    The error's text is not returned, because it may contain the broker's secret URL.
    """
    confirmed: set[int] = set()
    try:
        for message in connection().send(batch):
            confirmed.add(message.outbox_id)
    except Exception as error:  # noqa: BLE001 - whatever a broker's driver raises, the outcomes stay in the outbox
        return confirmed, type(error.__cause__ or error).__name__
    return confirmed, None


def _take(destination: Destination, *, using: str) -> list[Message]:
    with connections[using].cursor() as cursor:
        cursor.execute(
            "SELECT outbox_id, tenant_id, operation_id, op_digest, tenant_digest, job_type, state, outcome_code,"
            " fence, at"
            " FROM fencewatch.take_outcomes(%s, %s) ORDER BY outbox_id",
            [AT_ONCE, LEASE_SECONDS],
        )
        names = [column.name for column in cursor.description]
        rows = [dict(zip(names, row, strict=True)) for row in cursor.fetchall()]
    return [_message(row, identifiers=destination.identifiers) for row in rows]


def _record(batch: Sequence[Message], confirmed: set[int], *, using: str) -> int:
    left = [message.outbox_id for message in batch if message.outbox_id not in confirmed]
    if confirmed:
        execute("SELECT fencewatch.outcomes_sent(%s)", [sorted(confirmed)], using=using)
    if left:
        execute("SELECT fencewatch.outcomes_not_sent(%s)", [left], using=using)
    return len(confirmed)


def _message(row: dict[str, Any], *, identifiers: bool) -> Message:
    operation = bytes(row["op_digest"]).hex()
    at: datetime = row["at"]
    content = {
        "id": str(row["outbox_id"]),
        "operation": operation,
        "tenant": bytes(row["tenant_digest"]).hex(),
        "job_type": row["job_type"],
        "state": row["state"],
        "outcome_code": row["outcome_code"],
        "fence": row["fence"],
        "at": at.astimezone(UTC).isoformat(timespec="microseconds"),
    }
    if identifiers:
        content |= {"tenant_id": row["tenant_id"], "operation_id": row["operation_id"]}
    # An outbox id can be reused after a failover, but operation and fence identify an outcome permanently.
    return Message(
        outbox_id=row["outbox_id"], message_id=f"{operation}.{row['fence']}", body=json.dumps(content, allow_nan=False)
    )

"""Portions: which of the messages that a broker delivered are stored in one commit."""

from collections.abc import Iterator, Sequence

from fencewatch.workitems.messages.configuration import Source
from fencewatch.workitems.messages.intake import Received
from fencewatch.workitems.messages.sources import Delivery

AT_ONCE = 100
AT_ONCE_BYTES = 8 * 1_048_576


def batches(deliveries: Sequence[Delivery]) -> Iterator[list[Delivery]]:
    """Divide deliveries into commits: each has a limited size, and a message that was delivered before has its own."""
    batch: list[Delivery] = []
    for delivery in deliveries:
        size = len(delivery.body) + sum(len(earlier.body) for earlier in batch)
        if batch and (delivery.redelivered or batch[-1].redelivered or size > AT_ONCE_BYTES):
            yield batch
            batch = []
        batch.append(delivery)
    if batch:
        yield batch


def received_from(source: Source, delivery: Delivery) -> Received:
    """The message, with what its source may name."""
    return Received(
        body=delivery.body,
        redelivered=delivery.redelivered,
        traceparent=delivery.traceparent,
        tenants=source.tenants,
        job_types=source.job_types,
    )

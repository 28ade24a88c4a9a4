"""Grouping of a broker's deliveries into batches, each of which is stored in one commit."""

from collections.abc import Iterator, Sequence

from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.features.messages.intake import Received
from fencewatch.workitems.features.messages.sources import Delivery

AT_ONCE = 100
AT_ONCE_BYTES = 8 * 1_048_576


def batches(deliveries: Sequence[Delivery]) -> Iterator[list[Delivery]]:
    """Split broker messages into batches of at most AT_ONCE_BYTES. A redelivered message gets its own batch."""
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
    """Wrap a broker message with the tenants and job types that its source queue is allowed to enqueue for."""
    return Received(
        body=delivery.body,
        redelivered=delivery.redelivered,
        traceparent=delivery.traceparent,
        tenants=source.tenants,
        job_types=source.job_types,
    )

"""Clients for the broker queues from which work is enqueued: RabbitMQ, Redis and SQS. base.py has the interface."""

from dataclasses import replace

from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.features.messages.nodes import at_any_node, nodes_of
from fencewatch.workitems.features.messages.sources.base import Delivery, Queue, SourceUnreachable

__all__ = ["Delivery", "Queue", "SourceUnreachable", "open_queue"]


def open_queue(source: Source) -> Queue:
    """Connect to a source queue with the client for its URL scheme. Raises SourceUnreachable."""
    # Imported lazily, so that a process loads only the client library that it needs.
    match source.scheme:
        case "amqp" | "amqps":
            from fencewatch.workitems.features.messages.sources.rabbitmq import RabbitMQQueue

            several = len(nodes_of(source.url)) > 1
            return at_any_node(
                source.url, lambda node: RabbitMQQueue(replace(source, url=node), has_other_nodes=several)
            )
        case "redis" | "rediss":
            from fencewatch.workitems.features.messages.sources.redis_list import RedisList

            return RedisList(source)
        case _:
            from fencewatch.workitems.features.messages.sources.sqs import SQSQueue

            return SQSQueue(source)

"""Outcomes of items, and the queue through which a consumer gets them."""

import json
from typing import Any

import kombu
import pytest
from amqp.exceptions import NotFound

from fencewatch.workitems import protocol
from fencewatch.workitems.features.messages.configuration import Destination
from fencewatch.workitems.features.messages.relay import relay
from fencewatch.workitems.protocol import Verb
from tests.factories.items import HASH, JOB_TYPE, write_all
from tests.fixtures.brokers import Broker, RabbitMQ

QUEUE = "outcomes"
both_brokers = pytest.mark.parametrize("broker", ["rabbitmq", "redis_server"], indirect=True)


def destination(broker: Broker, **more: Any) -> Destination:
    return Destination(url=broker.url, queue=QUEUE, **more)


def run_relay(to: Destination, *, seconds: float = 60.0) -> int:
    """Send the waiting outcomes. Returns how many the broker confirmed."""
    return relay(to, seconds=seconds, stop=lambda: False)


def declare(rabbitmq: RabbitMQ, name: str, *, durable: bool, arguments: dict[str, Any]) -> None:
    """Make a queue with other settings than Fencewatch's."""
    with kombu.Connection(rabbitmq.url, connect_timeout=60) as connection:
        connection.channel().queue_declare(name, durable=durable, auto_delete=False, arguments=arguments)


def complete_items(tenant_id: str, number: int) -> None:
    """Complete `number` items of a job type that publishes outcomes, in one commit."""
    alike = {"tenant_id": tenant_id, "payload_hash": HASH, "payload_ref": "ref", "job_type": JOB_TYPE}
    protocol.enqueue_many([protocol.NewItem(operation_id=f"op-{position:03}", **alike) for position in range(number)])
    claims = protocol.claim(job_type=JOB_TYPE, worker="host/1/aaaa", limit=number)
    assert all(write_all(Verb.COMPLETE, claims, outcome_code="done"))
    assert len(claims) == number


def count_waiting(superuser: Any) -> int:
    """The number of outcomes in the outbox."""
    (count,) = superuser.execute("SELECT count(*) FROM outbox").fetchone()
    return int(count)


def end_leases(superuser: Any) -> None:
    """End every lease and every waiting time in the outbox."""
    superuser.execute("UPDATE outbox SET leased_until = clock_timestamp() - interval '1 second'")


def take_messages(broker: Broker) -> list[Any]:
    """Take every message from the queue, as kombu returns it."""
    messages: list[Any] = []
    with kombu.Connection(broker.url, connect_timeout=60) as connection:
        queue = kombu.Queue(QUEUE, no_declare=True)(connection.channel())
        try:
            while (message := queue.get(no_ack=True)) is not None:
                messages.append(message)
        except NotFound:
            pass
    return messages


def read_outcomes(broker: Broker) -> list[dict[str, Any]]:
    """Take every message from the queue. Returns their contents, oldest first."""
    return [json.loads(message.body) for message in take_messages(broker)]


def flush_queues(broker: Broker) -> None:
    """Make sure that the queue survives a kill of the broker that comes at once."""
    if isinstance(broker, RabbitMQ):
        broker.save_queues()

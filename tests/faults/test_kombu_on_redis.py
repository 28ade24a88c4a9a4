"""
Why the intake does not read from Redis by kombu: kombu takes a message off the list (BRPOP) before it notes the message
as unacknowledged. In between, only the consumer's memory has it.

A wake-up may get lost in this way, because the work table knows what is due. An intake must not lose a message.
"""

import contextlib
import signal
from typing import Any

import pytest
import redis
from kombu import Connection, Consumer, Queue

from tests.fixtures.brokers import Redis
from tests.fixtures.processes import wait_until
from tests.fixtures.warm import run_python

QUEUE = Queue("intake", routing_key="intake")
# Takes one message without acknowledging it, and is killed before or after kombu notes it.
CONSUMER = """
import os, signal, sys
from kombu import Connection, Consumer, Queue
from kombu.transport.redis import QoS
url, moment = sys.argv[1:]
note = QoS.append

def die(*arguments):
    if moment == "after":
        note(*arguments)
    os.kill(os.getpid(), signal.SIGKILL)

QoS.append = die
with Connection(url) as connection, Consumer(connection, [Queue("intake", routing_key="intake")], callbacks=[print]):
    connection.drain_events(timeout=60)
"""


def publish(server: Redis, body: str) -> None:
    with Connection(server.url) as connection:
        connection.Producer().publish(body, routing_key=QUEUE.name, declare=[QUEUE])


def take_and_die(server: Redis, *, moment: str) -> None:
    ended = run_python("-c", CONSUMER, server.url, moment)
    assert ended.returncode == -signal.SIGKILL


def held(server: Redis) -> dict[str, int]:
    """The number of messages in the list, and the number that kombu noted as unacknowledged."""
    with redis.Redis.from_url(server.url) as client:
        return {"list": int(client.llen(QUEUE.name)), "noted": int(client.hlen("unacked"))}


def test_kombu_loses_a_message_whose_consumer_dies_before_kombu_notes_it(
    redis_server: Redis,
) -> None:
    publish(redis_server, "taken")
    take_and_die(redis_server, moment="before")
    assert held(redis_server) == {"list": 0, "noted": 0}
    publish(redis_server, "noted")
    take_and_die(redis_server, moment="after")
    assert held(redis_server) == {"list": 0, "noted": 1}
    redis_server.kill()
    redis_server.start()

    received: list[str] = []

    def keep(body: str, message: Any) -> None:
        received.append(body)
        message.ack()

    options = {"visibility_timeout": 1, "unacked_restore_interval": 1, "unacked_restore_throttle": 1}
    with Connection(redis_server.url, transport_options=options) as connection:

        def receive() -> list[str]:
            with contextlib.suppress(TimeoutError):
                connection.drain_events(timeout=0.5)
            return received

        with Consumer(connection, [QUEUE], callbacks=[keep]):
            # This message was taken last. When it comes back, the other one would have come back too.
            wait_until(receive, what="the noted message received back after its visibility timeout")
            receive()

    assert received == ["noted"]
    assert held(redis_server) == {"list": 0, "noted": 0}


@pytest.mark.parametrize(
    ("body", "raised"), [("payout 17", ValueError), ('{"operation": "payout 17"}', KeyError)], ids=["text", "JSON"]
)
def test_kombu_loses_a_message_that_it_did_not_write_itself(
    redis_server: Redis, body: str, raised: type[Exception]
) -> None:
    with redis.Redis.from_url(redis_server.url) as producer:
        producer.lpush(QUEUE.name, body)

    with Connection(redis_server.url) as connection, Consumer(connection, [QUEUE], callbacks=[print]):
        with pytest.raises(raised):
            connection.drain_events(timeout=60)
        assert held(redis_server) == {"list": 0, "noted": 0}

    assert held(redis_server) == {"list": 0, "noted": 0}

"""The RabbitMQ and Redis clients that publish outcomes, through kombu and in kombu's message format.

Each sends a batch once and yields the messages that the broker confirmed. Only the relay retries, because a retry here
would hide how long the broker has been failing.
"""

import time
from collections.abc import Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Any, Protocol

import kombu
import redis

from fencewatch.workitems.errors import FencewatchError
from fencewatch.workitems.features.brokers import Connection, refused_certificate
from fencewatch.workitems.features.messages import quorum_queues
from fencewatch.workitems.features.messages.configuration import Destination
from fencewatch.workitems.features.messages.nodes import at_any_node, at_host

CONNECT_SECONDS, SEND_SECONDS = 5.0, 10.0
CONFIRM_SECONDS = 10.0  # for a whole batch
_PERSISTENT = 2


class NotAccepted(FencewatchError):
    """The broker rejected a message, because it was unroutable or the queue is full."""


class UntrustedCertificate(FencewatchError):
    """The broker's certificate is not trusted, has expired, or is for another host."""


@dataclass(frozen=True, kw_only=True, slots=True)
class Message:
    """A broker message that reports a work item's outcome. Consumers can deduplicate it by `message_id`."""

    outbox_id: int
    message_id: str
    body: str = field(repr=False)

    @property
    def properties(self) -> dict[str, Any]:
        """The keyword arguments for kombu's `publish`, common to all brokers."""
        return {
            "body": self.body,
            "content_type": "application/json",
            "content_encoding": "utf-8",
            "delivery_mode": _PERSISTENT,
            "message_id": self.message_id,
            "retry": False,
        }


class OpenDestination(Protocol):
    """An open connection to the broker that receives outcomes."""

    def send(self, messages: Sequence[Message]) -> Iterator[Message]:
        """Publish messages, and yield each once the broker confirms it. After any exception, discard the connection."""

    def close(self) -> None:
        """Close the connection, without raising or waiting for a failed broker."""


def open_destination(destination: Destination) -> OpenDestination:
    """Connect to the broker queue for outcomes, and ensure that it exists. An exception may quote its secret URL."""
    try:
        if destination.url.startswith("amqp"):
            return at_any_node(destination.url, lambda node: RabbitMQ(replace(destination, url=node)))
        try:
            return Redis(destination)
        except redis.exceptions.MovedError as moved:  # another cluster node owns the key
            return Redis(replace(destination, url=at_host(destination.url, moved.host, moved.port)))
    except Exception as error:
        if refusal := refused_certificate(error):
            raise UntrustedCertificate(refusal.verify_message) from None
        raise


class RabbitMQ:
    """A RabbitMQ publisher. The broker confirms a message once it is on disk, and returns an unroutable one."""

    def __init__(self, destination: Destination) -> None:
        self._queue = destination.queue
        self._published = 0
        self._waiting: dict[int, Message] = {}  # by delivery tag
        self._confirmed: list[Message] = []
        self._returned: set[str] = set()
        self._refused = 0
        self._is_healthy = False
        self._connection = _connection(destination, read_timeout=SEND_SECONDS, write_timeout=SEND_SECONDS)
        try:
            self._connection.ensure_connection(max_retries=0)
            quorum_queues.declare(self._connection, self._queue)
            channel: Any = self._connection.default_channel
            channel.confirm_select()
            channel.events["basic_ack"].add(self._acked)
            channel.events["basic_nack"].add(self._nacked)
            self._producer = kombu.Producer(channel, on_return=self._unroutable)
        except BaseException:
            self.close()
            raise
        self._is_healthy = True

    def send(self, messages: Sequence[Message]) -> Iterator[Message]:
        """Publish the whole batch before waiting for confirms, so that it takes one round trip."""
        self._is_healthy = False
        for message in messages:
            self._published += 1
            self._waiting[self._published] = message
            self._producer.publish(routing_key=self._queue, mandatory=True, **message.properties)
            yield from self._newly_confirmed()
        until = time.monotonic() + CONFIRM_SECONDS
        while self._waiting:
            left = until - time.monotonic()
            if left <= 0:
                raise TimeoutError
            self._connection.drain_events(timeout=left)
            yield from self._newly_confirmed()
        if self._refused:
            raise NotAccepted
        self._is_healthy = True

    def close(self) -> None:
        with suppress(Exception):
            if self._is_healthy:
                self._connection.release()
            else:
                self._connection.collect()

    def _newly_confirmed(self) -> Iterator[Message]:
        confirmed, self._confirmed = self._confirmed, []
        yield from confirmed

    def _answered(self, tag: int, multiple: bool) -> list[Message]:
        tags = [waiting for waiting in self._waiting if waiting <= tag] if multiple else [tag]
        return [self._waiting.pop(answered) for answered in tags if answered in self._waiting]

    def _acked(self, tag: int, multiple: bool) -> None:
        # The broker also confirms an unroutable message, but only after returning it.
        answered = self._answered(tag, multiple)
        accepted = [message for message in answered if message.message_id not in self._returned]
        self._refused += len(answered) - len(accepted)
        self._confirmed += accepted

    def _nacked(self, tag: int, multiple: bool) -> None:
        self._refused += len(self._answered(tag, multiple))

    def _unroutable(self, error: Exception, exchange: Any, routing_key: str, message: Any) -> None:
        self._returned.add(message.properties["message_id"])


class Redis:
    """A publisher to a Redis list. Redis's reply is the confirmation; durability depends on its settings."""

    def __init__(self, destination: Destination) -> None:
        self._queue = destination.queue
        self._connection = _connection(
            destination, socket_connect_timeout=CONNECT_SECONDS, socket_timeout=SEND_SECONDS, retry_on_timeout=False
        )
        try:
            channel: Any = self._connection.default_channel
            with suppress(redis.exceptions.NoPermissionError):
                channel.client.exists(self._queue)  # raises MovedError at the wrong node of a cluster
            self._producer = kombu.Producer(channel)
        except BaseException:
            self.close()
            raise

    def send(self, messages: Sequence[Message]) -> Iterator[Message]:
        """Publish the batch as a unit: either all of its messages are confirmed, or none."""
        producer: Any = self._producer
        with producer.batch(max_size=len(messages)):
            for message in messages:
                producer.publish(routing_key=self._queue, **message.properties)
        yield from messages

    def close(self) -> None:
        with suppress(Exception):
            self._connection.release()


def _connection(destination: Destination, **options: Any) -> Connection:
    return Connection(destination.url, connect_timeout=CONNECT_SECONDS, transport_options={"max_retries": 0, **options})

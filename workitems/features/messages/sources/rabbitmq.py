"""The intake's RabbitMQ client, through kombu. It creates a missing queue as a quorum queue.

Each lost connection counts as a delivery of every message that it held, and a quorum queue may drop a message at its
delivery limit. So a message with many deliveries is republished, which resets its count.
"""

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import islice
from typing import Any, cast

import amqp
import kombu

from fencewatch.workitems.features.brokers import Connection, kind_of
from fencewatch.workitems.features.messages import quorum_queues
from fencewatch.workitems.features.messages.configuration import Source
from fencewatch.workitems.features.messages.sources.base import Delivery, SourceUnreachable

log = logging.getLogger(__name__)

CONNECT_SECONDS, READ_SECONDS, HEARTBEAT_SECONDS = 5.0, 20.0, 30
CLUSTER_HEARTBEAT_SECONDS = 10  # after two missed heartbeats, the next node is tried
PREFETCH = 100
REPUBLISH_AFTER = 10  # deliveries: half of the default limit
_REPUBLISHED = "fencewatch-republished"
_NO_MORE_SECONDS = 0.01  # how long to wait for more messages after the first


class RabbitMQQueue:
    """A RabbitMQ consumer with manual acknowledgement, and a prefetch limit of PREFETCH messages."""

    def __init__(self, source: Source, *, has_other_nodes: bool = False) -> None:
        self._connection = Connection(
            source.url,
            connect_timeout=CONNECT_SECONDS,
            heartbeat=CLUSTER_HEARTBEAT_SECONDS if has_other_nodes else HEARTBEAT_SECONDS,
            transport_options={"read_timeout": READ_SECONDS, "write_timeout": READ_SECONDS},
        )
        self._waiting: list[Delivery] = []
        self._near_limit: list[Delivery] = []
        self._has_failed = False
        self._source = source
        self._unacknowledged: dict[int, None] = {}  # delivery tags, in order of arrival
        try:
            with self._translate_errors():
                self._connection.connect()
                quorum_queues.declare(self._connection, source.queue)
                self._channel = cast(Any, self._connection.channel())
                # Get the raw bytes, whatever encoding the sender declares.
                self._channel.auto_decode = False
                self._consumers = [self._consume()]
        except SourceUnreachable:
            self.close()
            raise

    def receive(self, *, limit: int, seconds: float) -> list[Delivery]:
        with self._translate_errors():
            self._connection.heartbeat_check()
            self._drain(lambda: not self._waiting and not self._near_limit, seconds=seconds)
            self._drain(lambda: len(self._waiting) < limit, seconds=_NO_MORE_SECONDS)
        self._republish()
        given, self._waiting = self._waiting[:limit], self._waiting[limit:]
        return given

    def acknowledge(self, deliveries: Sequence[Delivery]) -> None:
        """Acknowledge the messages, with one cumulative ack if no earlier message is outstanding."""
        tags = [delivery.handle for delivery in deliveries]
        are_first = tags == list(islice(self._unacknowledged, len(tags)))
        with self._translate_errors():
            for tag in tags[-1:] if are_first else tags:
                self._channel.basic_ack(tag, multiple=are_first)
        for tag in tags:
            del self._unacknowledged[tag]

    def make_room(self, *, held: int) -> None:
        """Adjust the number of consumers, so that `held` unacknowledged messages do not use up the prefetch limit."""
        # The prefetch limit of an existing consumer cannot be changed.
        with self._translate_errors():
            if len(self._consumers) * PREFETCH - held < PREFETCH // 2:
                self._consumers.append(self._consume())
            elif len(self._consumers) > 1 and not self._unacknowledged:
                self._consumers.pop().cancel()

    def keep_alive(self) -> None:
        """Respond to the broker's heartbeats."""
        with self._translate_errors():
            self._drain(lambda: True, seconds=_NO_MORE_SECONDS)
            self._connection.heartbeat_check()
        self._republish()

    def close(self) -> None:
        with suppress(Exception):
            if self._has_failed:
                self._connection.collect()  # a graceful close would wait for an unresponsive node
            else:
                self._connection.release()

    def _consume(self) -> kombu.Consumer:
        consumer = kombu.Consumer(
            self._channel,
            queues=[kombu.Queue(self._source.queue, no_declare=True)],
            on_message=self._on_message,
            prefetch_count=PREFETCH,
            auto_declare=False,
        )
        consumer.consume()
        return consumer

    def _on_message(self, message: Any) -> None:
        body = message.body.encode() if isinstance(message.body, str) else bytes(message.body)
        headers = message.headers or {}
        delivery = Delivery(
            body=body,
            redelivered=bool(message.delivery_info.get("redelivered")) or _REPUBLISHED in headers,
            traceparent=headers.get("traceparent"),
            handle=message.delivery_tag,
        )
        self._unacknowledged[message.delivery_tag] = None
        count = headers.get("x-delivery-count")
        (self._near_limit if isinstance(count, int) and count >= REPUBLISH_AFTER else self._waiting).append(delivery)

    def _republish(self) -> None:
        """Replace messages near RabbitMQ's delivery limit with copies, whose delivery count starts again."""
        due, self._near_limit = self._near_limit, []
        if not due:
            return
        copied = 0
        # Use a separate connection, because a broker that is low on memory blocks every connection that publishes.
        publisher: Any = Connection(
            self._source.url,
            connect_timeout=CONNECT_SECONDS,
            transport_options={"read_timeout": CONNECT_SECONDS, "write_timeout": CONNECT_SECONDS},
        )
        try:
            channel = publisher.connect().channel()
            for delivery in due:
                channel.basic_publish_confirm(
                    _copy_of(delivery), routing_key=self._source.queue, mandatory=True, timeout=CONNECT_SECONDS
                )
                copied += 1
            publisher.release()
        except Exception as error:  # noqa: BLE001 - whatever the driver raises, the broker still has the messages
            publisher.collect()
            log.warning(
                "%d messages of %s were delivered %d times or more, and could not be published again (%s). %s",
                *(len(due) - copied, self._source.name, REPUBLISH_AFTER, kind_of(error), quorum_queues.ADVICE),
            )
        self._waiting += due[copied:]  # messages that could not be copied are processed as they are
        self.acknowledge(due[:copied])

    def _drain(self, wanted: Callable[[], bool], *, seconds: float) -> None:
        while wanted():
            try:
                self._connection.drain_events(timeout=seconds)
            except TimeoutError:
                return

    @contextmanager
    def _translate_errors(self) -> Iterator[None]:
        gone: tuple[type[BaseException], ...] = (
            *self._connection.connection_errors,
            *self._connection.channel_errors,
            kombu.exceptions.OperationalError,
            OSError,
        )
        try:
            yield
        except gone as error:
            self._has_failed = True
            # Keep only the error's type, because its text may contain the URL.
            raise SourceUnreachable(f"RabbitMQ: {kind_of(error)}") from None


def _copy_of(delivery: Delivery) -> amqp.Message:
    """Return a persistent copy of a delivery, with its body and trace header, marked as republished."""
    trace = {"traceparent": delivery.traceparent} if isinstance(delivery.traceparent, str) else {}
    return amqp.Message(delivery.body, delivery_mode=2, application_headers={_REPUBLISHED: True, **trace})

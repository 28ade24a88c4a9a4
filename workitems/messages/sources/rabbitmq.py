"""A source in RabbitMQ, through kombu. A new queue is created as a quorum queue.

Each connection that ends counts as a delivery of all messages that it held, and a quorum queue may delete a message at
its delivery limit. So a message that was delivered often is published again, and the copy starts at zero.
"""

import logging
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, suppress
from itertools import islice
from typing import Any, cast

import amqp
import kombu

from fencewatch.workitems.conf.brokers import Connection, kind_of
from fencewatch.workitems.messages import quorum_queues
from fencewatch.workitems.messages.configuration import Source
from fencewatch.workitems.messages.sources.base import Delivery, SourceUnreachable

log = logging.getLogger(__name__)

CONNECT_SECONDS, READ_SECONDS, HEARTBEAT_SECONDS = 5.0, 20.0, 30
CLUSTER_HEARTBEAT_SECONDS = 10  # after two that are missed, the next node is tried
PREFETCH = 100
REPUBLISH_AFTER = 10  # deliveries: half of the default limit
_REPUBLISHED = "fencewatch-republished"
_NO_MORE_SECONDS = 0.01  # how long to wait for more messages after the first


class RabbitMQQueue:
    """A consumer that acknowledges by hand.

    The broker sends at most PREFETCH messages that are not acknowledged yet.
    """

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
        self._unacknowledged: dict[int, None] = {}  # in the order of their arrival
        try:
            with self._translate_errors():
                self._connection.connect()
                quorum_queues.declare(self._connection, source.queue)
                self._channel = cast(Any, self._connection.channel())
                # Get the exact bytes, whatever encoding the sender states.
                self._channel.auto_decode = False
                self._consumers = [self._consume()]
        except SourceUnreachable:
            self.close()
            raise

    def receive(self, *, limit: int, seconds: float) -> list[Delivery]:
        """See Queue."""
        with self._translate_errors():
            self._connection.heartbeat_check()
            self._drain(lambda: not self._waiting and not self._near_limit, seconds=seconds)
            self._drain(lambda: len(self._waiting) < limit, seconds=_NO_MORE_SECONDS)
        self._republish()
        given, self._waiting = self._waiting[:limit], self._waiting[limit:]
        return given

    def acknowledge(self, deliveries: Sequence[Delivery]) -> None:
        """See Queue. If no earlier message waits, one acknowledgement covers them all."""
        tags = [delivery.handle for delivery in deliveries]
        are_first = tags == list(islice(self._unacknowledged, len(tags)))
        with self._translate_errors():
            for tag in tags[-1:] if are_first else tags:
                self._channel.basic_ack(tag, multiple=are_first)
        for tag in tags:
            del self._unacknowledged[tag]

    def make_room(self, *, held: int) -> None:
        """See Queue. The limit of a consumer cannot be changed, so more consumers come and go."""
        with self._translate_errors():
            if len(self._consumers) * PREFETCH - held < PREFETCH // 2:
                self._consumers.append(self._consume())
            elif len(self._consumers) > 1 and not self._unacknowledged:
                self._consumers.pop().cancel()

    def keep_alive(self) -> None:
        """See Queue. Answers the broker's heartbeats."""
        with self._translate_errors():
            self._drain(lambda: True, seconds=_NO_MORE_SECONDS)
            self._connection.heartbeat_check()
        self._republish()

    def close(self) -> None:
        """See Queue."""
        with suppress(Exception):
            if self._has_failed:
                self._connection.collect()  # a goodbye would wait for a node that is silent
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
        """Replace messages near the limit by confirmed copies. One that cannot be copied is taken in as it is."""
        due, self._near_limit = self._near_limit, []
        if not due:
            return
        copied = 0
        # A connection of its own: a broker that is short of memory reads nothing more from one that publishes.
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
        self._waiting += due[copied:]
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
            # The text of the error may hold the address, so only its kind is kept.
            raise SourceUnreachable(f"RabbitMQ: {kind_of(error)}") from None


def _copy_of(delivery: Delivery) -> amqp.Message:
    """A persistent message with all that the intake reads of this one."""
    trace = {"traceparent": delivery.traceparent} if isinstance(delivery.traceparent, str) else {}
    return amqp.Message(delivery.body, delivery_mode=2, application_headers={_REPUBLISHED: True, **trace})

"""A Celery consumer that uses the broker only for wake-ups."""

from typing import Any

from celery.worker.consumer import Consumer
from kombu.transport import redis, virtual

_ALONE = {"without_gossip": True, "without_mingle": True, "without_heartbeat": True}
_DELAYED = "celery.worker.consumer.delayed_delivery:DelayedDelivery"


class WakeUpConsumer(Consumer):
    """Celery's consumer without gossip, mingle, heartbeat events or delayed delivery.

    Workers coordinate through the work table only. Delayed delivery would create 28 quorum queues and 29 exchanges, and
    wake-ups are never delayed.
    """

    class Blueprint(Consumer.Blueprint):  # type: ignore[valid-type, misc]  # its types call it a variable
        """The steps that Celery's consumer runs at start-up and at each reconnect, except delayed delivery."""

        default_steps = [step for step in Consumer.Blueprint.default_steps if step != _DELAYED]

    def __init__(self, *arguments: Any, **options: Any) -> None:
        options["worker_options"] = {**(options.get("worker_options") or {}), **_ALONE}
        super().__init__(*arguments, **options)


class _QoS(redis.QoS):
    """Kombu's prefetch accounting for Redis, fixed to free a message's slot even if its acknowledgement fails.

    Otherwise each Redis outage leaks slots, and once all are taken, the worker stops polling Redis for good.
    """

    def ack(self, delivery_tag: str) -> None:
        try:
            super().ack(delivery_tag)
        finally:
            virtual.QoS.ack(self, delivery_tag)


redis.Channel.QoS = _QoS
